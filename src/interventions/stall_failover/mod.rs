//! Describes the transfer of a stalled primary's leader key: S29 (stall failover). `failover::arming`
//! decides when it is due.
//!
//! The key is always handed over. A live Patroni would take a deleted key back, and its standby would not
//! race against a running primary.

use super::key_transfer::{KeyTransfer, Successor};
use crate::failover::FailoverCause;
use crate::failover::arming::Handover;
use crate::probe::write_check::StallCause;

mod task;

fn transfer(handover: &Handover) -> KeyTransfer {
    KeyTransfer {
        path: handover.path.clone(),
        primary: handover.primary.clone(),
        versions: handover.versions,
        successor: Some(Successor {
            name: handover.standby.clone(),
            ttl: handover.ttl,
        }),
        cause: match handover.stall.cause {
            StallCause::Disk => FailoverCause::StalledDisk,
            StallCause::Postmaster => FailoverCause::StalledPostmaster,
            StallCause::Silence => FailoverCause::StalledSilent,
        },
        detection: handover.stall.proven,
    }
}
