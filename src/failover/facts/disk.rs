//! The state of a member's own disk. The member reports it to its peers, so that every status has it.

use super::RaftMember;
use crate::failover::{Diagnosis, Level};
use crate::util::codes::codes;

codes! {
    /// A fault of the disk that stores a member's Raft state, the mildest first.
    #[derive(PartialOrd, Ord)]
    pub enum DiskFault {
        /// The state is on a file system or an overlay in RAM.
        Volatile = "volatile",
        /// A recent write was slow.
        Slow = "slow",
        /// A recent write was so slow that a failover which needs this member may be late.
        Late = "late",
        /// A write has been pending for so long that the member cannot vote.
        Hangs = "hangs",
        /// The disk is full, read-only or failing, so the member cannot vote.
        Unusable = "unusable",
    }
}

impl DiskFault {
    /// Returns `true` if the member can neither vote nor acknowledge a write.
    pub fn stops_writes(self) -> bool {
        self >= Self::Hangs
    }

    /// Returns the severity.
    pub fn level(self) -> Level {
        if self.stops_writes() {
            Level::Alarm
        } else {
            Level::Warning
        }
    }

    /// Describes the fault on `host`, as a clause.
    pub fn diagnose(self, host: &str) -> Diagnosis {
        let relieve = format!("Reduce the I/O load on {host}, or repair its storage");
        match self {
            Self::Volatile => Diagnosis::new(
                format!("pg-witness on {host} stores its Raft state in RAM"),
                format!(
                    "While all members are up, set data_dir on {host} to a directory on a disk, and restart pg-witness there. If the cause is an overlay, see pg-witness help storage-that-a-reboot-resets"
                ),
            ),
            Self::Slow | Self::Late => {
                Diagnosis::new(format!("the disk of pg-witness on {host} is slow"), relieve)
            }
            Self::Hangs => {
                Diagnosis::new(format!("the disk of pg-witness on {host} hangs"), relieve)
            }
            Self::Unusable => Diagnosis::new(
                format!("pg-witness on {host} cannot write to its disk"),
                format!(
                    "Check whether the disk of {host} is full or read-only; the log of pg-witness there has the error"
                ),
            ),
        }
    }
}

impl RaftMember {
    /// Returns a name for the member's host.
    pub fn host(&self) -> String {
        if self.this && self.name.is_none() {
            "this host".into()
        } else if self.is_witness() {
            format!("the witness at {}", self.address)
        } else {
            self.label()
        }
    }

    /// Describes the fault of the member's disk, if that keeps it from voting.
    pub fn disk_diagnosis(&self) -> Option<Diagnosis> {
        let fault = self.disk.filter(|fault| fault.stops_writes())?;
        Some(fault.diagnose(&self.host()))
    }
}
