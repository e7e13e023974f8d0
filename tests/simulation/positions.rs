//! Damages the file in which a resting witness keeps its position: S32 (the resting witness).

use std::path::PathBuf;

use crate::node::Node;

const BLOCK: usize = 4096;

/// The state of that file after a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Positions {
    Intact,
    /// The newer block is torn or unreadable, so the position is one write older.
    Torn,
    Missing,
    /// The file is a copy from an earlier run of the process.
    Outdated,
}

impl Positions {
    pub const ALL: [Self; 4] = [Self::Intact, Self::Torn, Self::Missing, Self::Outdated];

    fn path(witness: &dyn Node) -> PathBuf {
        format!("/data/{}/positions", witness.name()).into()
    }

    /// Returns the file, if the witness has ever rested.
    pub fn read(witness: &dyn Node) -> Option<Vec<u8>> {
        witness.disk()?.bytes(&Self::path(witness))
    }

    /// Gives the file of a witness that has lost its power this state. `earlier` is the outdated copy.
    pub fn apply(self, witness: &dyn Node, earlier: &[u8]) {
        let Some(mut bytes) = Self::read(witness).filter(|it| it.len() == 2 * BLOCK) else {
            return;
        };
        match self {
            Self::Intact => return,
            Self::Torn => {
                let number =
                    |at: &usize| u64::from_le_bytes(bytes[at + 8..at + 16].try_into().unwrap());
                let newer = [0, BLOCK].into_iter().max_by_key(number).unwrap();
                bytes[newer + 20] ^= 1;
            }
            Self::Missing => bytes.clear(),
            Self::Outdated => bytes = earlier.into(),
        }
        witness.disk().unwrap().put(&Self::path(witness), &bytes);
    }

    /// Returns `true` if the witness still finds its position.
    pub fn is_usable(self) -> bool {
        matches!(self, Self::Intact | Self::Torn)
    }
}
