//! PID 1's response to the last upload. The witness relays it unchanged to `update push`.

use std::fmt;
use std::str::FromStr;

use super::build::Fingerprint;
use super::events::UpdateEvent;

/// The file with the last receipt, which is initially empty.
pub const FILE: &str = "/run/appliance/update-receipt";

/// The first response to an upload, written `SIGNATURE EVENT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateReceipt {
    /// The fingerprint of the upload's signature.
    pub signature: Fingerprint,
    /// The outcome, whose time distinguishes two responses to the same signature.
    pub event: UpdateEvent,
}

impl fmt::Display for UpdateReceipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.signature, self.event)
    }
}

impl FromStr for UpdateReceipt {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (signature, event) = text.split_once(' ').ok_or(())?;
        Ok(Self {
            signature: signature.parse()?,
            event: event.parse()?,
        })
    }
}
