//! Yes, no, or unknown from here.

use crate::util::codes::codes;

codes! {
    /// Whether something is so, as far as it is seen from here.
    #[derive(PartialOrd, Ord)]
    pub enum Seen {
        /// The condition does not hold.
        No = "no",
        /// This witness cannot tell.
        Unknown = "unknown",
        /// The condition holds.
        Yes = "yes",
    }
}

impl Seen {
    /// What holds whichever of several cases is the real one.
    pub fn of_all(mut cases: impl Iterator<Item = Self>) -> Option<Self> {
        let first = cases.next()?;
        let agree = cases.all(|case| case == first);
        Some(if agree { first } else { Self::Unknown })
    }
}

impl From<bool> for Seen {
    fn from(is_so: bool) -> Self {
        if is_so { Self::Yes } else { Self::No }
    }
}
