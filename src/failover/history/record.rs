//! One change of primary, as log, page, history and notifications show it.
//! `primaries` notices it; nothing here decides anything.

use std::fmt;
use std::time::SystemTime;

use serde::{Serialize, Serializer};

use crate::patroni::{Requested, title};
use crate::probe::printable_if_any;
use crate::util::codes::codes;
use crate::util::format::{bytes, in_sentence, lsn, seconds};
use crate::util::logging::utc;

/// One change of primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Failover {
    /// Ascending within the cluster, across restarts of this witness.
    pub number: u64,
    /// Patroni's name of the PostgreSQL cluster.
    pub scope: String,
    /// Where its keys are: `/service/orders`.
    pub path: String,
    /// The former primary. None: `to` was the first primary that this witness
    /// knew, and nothing failed.
    pub from: Option<String>,
    /// The new primary.
    pub to: String,
    /// The timeline of the new primary, if it reported one.
    pub timeline: Option<u64>,
    /// When the new primary took the leader key, by the wall clock; RFC 3339 in JSON.
    #[serde(serialize_with = "rfc3339")]
    pub at: SystemTime,
    /// How long there was no primary, in milliseconds: from the last sign of the
    /// former one to the promotion of the new one. None if this witness was away.
    pub without_ms: Option<u64>,
    /// How the former primary lost the leader key.
    pub cause: FailoverCause,
    /// The event that made it give up the key, if that was observed.
    pub trigger: Option<Trigger>,
    /// True for the switchover of `pg-witness maintain`. It is not saved.
    #[serde(skip)]
    pub is_of_maintenance: bool,
    /// The commits that were lost.
    pub loss: Loss,
}

codes! {
    /// The event that began a change of primary.
    pub enum Trigger {
        /// An operator requested a switchover.
        Switchover = "switchover",
        /// An operator requested a failover.
        ManualFailover = "manual-failover",
        /// Patroni demoted its server without a request, as it does after a crash of PostgreSQL.
        Crash = "crash",
        /// Patroni was stopped, and shut PostgreSQL down.
        Shutdown = "shutdown",
        /// pg-witness deleted the leader key of a server that had not shown the mark, as after its reboot.
        MarkNotShown = "mark-not-shown",
        /// An operator ran `recover`. The primary may be the same as before.
        Recovery = "recovery",
    }
}

impl Trigger {
    /// Returns the trigger of a request that is due at `now`. A failover can precede a scheduled one.
    pub fn of_request(request: &Requested, now: SystemTime) -> Option<Self> {
        let kind = if request.from.is_some() {
            Self::Switchover
        } else {
            Self::ManualFailover
        };
        request.is_due(now).then_some(kind)
    }
}

codes! {
    /// The evidence for the data loss of a failover.
    #[derive(Default)]
    pub enum LossKind {
        /// The new primary was a synchronous standby, so no loss of a commit that waited for it is
        /// expected. A role or a session can still commit without waiting.
        Synchronous = "synchronous",
        /// The loss is estimated from the WAL positions of both servers.
        Estimated = "estimated",
        /// The failover was not observed, or was recorded by an older version.
        #[default]
        Unknown = "unknown",
    }
}

/// The data loss of a failover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Loss {
    /// The evidence.
    pub kind: LossKind,
    /// The observed gap between both positions. It is a lower bound, because the former primary may
    /// have written more after its last report.
    pub bytes: Option<u64>,
    /// The last position that the former primary reported.
    pub old_lsn: Option<u64>,
    /// The position at which the new primary was promoted.
    pub new_lsn: Option<u64>,
    /// The loss in words, such as `none expected (synchronous replication)`.
    pub text: String,
    /// The databases and roles that were known not to wait for a synchronous standby. `text` names them.
    #[serde(skip)]
    pub asynchronous: Option<String>,
}

impl Loss {
    /// The first entry of a list of committers, if logical replication did not wait for the standby.
    pub const LOGICAL_REPLICATION: &str = "logical replication";

    /// Evaluates a failover from the last position of the former primary and the position of the
    /// promotion.
    pub fn new(was_synchronous: bool, old_lsn: Option<u64>, new_lsn: Option<u64>) -> Self {
        let positions = old_lsn.zip(new_lsn);
        let gap = positions.map(|(old, new)| old.saturating_sub(new));
        let at = positions
            .map(|(old, new)| format!("(last reported {}, promoted at {})", lsn(old), lsn(new)));
        let (kind, text) = match (was_synchronous, gap.zip(at)) {
            (true, None | Some((0, _))) => (
                LossKind::Synchronous,
                "none expected (synchronous replication)".into(),
            ),
            (true, Some((gap, at))) => (
                LossKind::Synchronous,
                format!(
                    "none expected of synchronous commits, but at least {} of WAL was not replicated {at}",
                    bytes(gap)
                ),
            ),
            (false, Some((0, at))) => (
                LossKind::Estimated,
                format!("any commits after the last report {at}"),
            ),
            (false, Some((gap, at))) => (
                LossKind::Estimated,
                format!("at least {} of WAL {at}", bytes(gap)),
            ),
            (false, None) => (
                LossKind::Unknown,
                "unknown (not observed by this host)".into(),
            ),
        };
        Self {
            kind,
            bytes: gap,
            old_lsn,
            new_lsn,
            text,
            asynchronous: None,
        }
    }

    /// Adds the exception for the databases and roles in `committers`, if no loss was expected.
    #[must_use]
    pub fn except_for(mut self, committers: Option<&str>) -> Self {
        let committers = committers.filter(|_| self.kind == LossKind::Synchronous);
        let Some(committers) = committers.and_then(printable_if_any) else {
            return self;
        };
        let gap = self.bytes.filter(|it| *it > 0);
        self.text = if committers.starts_with(Self::LOGICAL_REPLICATION) {
            let gap = gap.map(|it| format!("; at least {} of WAL was not replicated", bytes(it)));
            format!(
                "possibly changes of {committers}, which did not wait for the standby{}",
                gap.unwrap_or_default()
            )
        } else if gap.is_none() {
            format!(
                "possibly commits of {committers}, which did not wait for the standby; otherwise none expected"
            )
        } else {
            format!(
                "{}; commits of {committers} did not wait for the standby",
                self.text
            )
        };
        self.asynchronous = Some(committers.to_string());
        self
    }
}

impl Default for Loss {
    fn default() -> Self {
        Self::new(false, None, None)
    }
}

codes! {
    /// How a primary lost the leader key.
    #[derive(Default)]
    pub enum FailoverCause {
        /// The former primary did not refresh the key in time: a failover.
        Expired = "expired",
        /// The former primary gave the key up: a switchover, or PostgreSQL was stopped.
        Released = "released",
        /// Fast failover released the key, because the primary's host was unreachable.
        EarlyUnreachable = "early-unreachable",
        /// Fast failover released the key, because Patroni and PostgreSQL had exited.
        EarlyStopped = "early-stopped",
        /// Stall failover handed the key over, because commits waited for the primary's disk.
        StalledDisk = "stalled-disk",
        /// Stall failover handed the key over, because the postmaster did not respond.
        StalledPostmaster = "stalled-postmaster",
        /// Stall failover handed the key over, because PostgreSQL did not respond at all.
        StalledSilent = "stalled-silent",
        /// This witness did not see it.
        #[default]
        Unknown = "unknown",
    }
}

impl FailoverCause {
    /// Returns `true` if stall failover handed the key over.
    pub fn is_stall(self) -> bool {
        matches!(
            self,
            Self::StalledDisk | Self::StalledPostmaster | Self::StalledSilent
        )
    }

    /// Returns the evidence on which pg-witness released the key or handed it over, if it did.
    pub fn evidence(self) -> Option<&'static str> {
        match self {
            Self::EarlyUnreachable => Some("its host answered neither the standby nor the witness"),
            Self::EarlyStopped => Some("its Patroni and PostgreSQL had both exited"),
            Self::StalledDisk => Some("its commits were waiting for its disk"),
            Self::StalledPostmaster => {
                Some("its postmaster did not respond, and no session committed")
            }
            Self::StalledSilent => {
                Some("its PostgreSQL responded neither to the standby nor to the witness")
            }
            Self::Expired | Self::Released | Self::Unknown => None,
        }
    }
}

impl Failover {
    /// Returns a sentence that states why the primary changed, if that is known.
    pub fn explanation(&self) -> Option<String> {
        let from = in_sentence(self.from.as_ref()?);
        if let Some(evidence) = self.cause.evidence() {
            let action = if self.cause.is_stall() {
                "Stall failover handed over"
            } else {
                "Fast failover released"
            };
            return Some(format!("{action} the leader key of {from}: {evidence}."));
        }
        Some(match (self.trigger, self.cause) {
            _ if self.is_of_maintenance => {
                format!("This was a switchover, which pg-witness maintain requested on {from}.")
            }
            (Some(Trigger::Switchover), _) => {
                "This was a switchover, which an operator requested.".into()
            }
            (Some(Trigger::ManualFailover), _) => "An operator requested this failover.".into(),
            (Some(Trigger::Recovery), _) => {
                "An operator ran recover after the loss of the quorum.".into()
            }
            (Some(Trigger::MarkNotShown), _) => format!(
                "{from} lost the leader key, because it had restarted and could not show that it had all commits."
            ),
            (Some(Trigger::Crash), _) => format!(
                "Patroni on {from} gave up the leader key without a request, as it does when PostgreSQL crashes."
            ),
            (Some(Trigger::Shutdown), _) => {
                format!("Patroni on {from} was shut down, and released the leader key.")
            }
            (None, FailoverCause::Expired) => {
                format!("{from} failed or was cut off, and its leader key expired.")
            }
            (None, FailoverCause::Released) => {
                format!("Patroni on {from} released the leader key; the reason was not observed.")
            }
            (None, _) => return None,
        })
    }
}

/// The one line: `PRIMARY of orders: pg1 -> pg2, timeline 2, 18 s without a primary`.
impl fmt::Display for Failover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PRIMARY of {}: ", in_sentence(title(&self.path)))?;
        if let Some(from) = &self.from {
            write!(f, "{} -> ", in_sentence(from))?;
        }
        f.write_str(&in_sentence(&self.to))?;
        if let Some(timeline) = self.timeline {
            write!(f, ", timeline {timeline}")?;
        }
        match self.without_ms {
            Some(without) => write!(f, ", {} without a primary", seconds(without)),
            None => Ok(()),
        }
    }
}

fn rfc3339<S: Serializer>(time: &SystemTime, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&utc(*time))
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn synchronous_failover_shows_its_gap_and_only_expects_no_loss() {
        let gap = Loss::new(true, Some(0x302_0000), Some(0x300_0000));
        let text = "none expected of synchronous commits, but at least 131 kB of WAL was not replicated \
                    (last reported 0/3020000, promoted at 0/3000000)";
        assert_eq!((gap.bytes, &*gap.text), (Some(0x2_0000), text));
        for (new_lsn, bytes) in [(Some(9), Some(0)), (None, None)] {
            let loss = Loss::new(true, Some(8), new_lsn);
            let text = "none expected (synchronous replication)";
            assert_eq!((loss.bytes, &*loss.text), (bytes, text));
        }
    }

    #[test]
    fn expectation_of_no_loss_names_its_exception() {
        let text = |was_synchronous, old_lsn| {
            let loss = Loss::new(was_synchronous, Some(old_lsn), Some(8));
            loss.except_for(Some("database app")).text
        };
        assert_eq!(
            text(true, 8),
            "possibly commits of database app, which did not wait for the standby; otherwise none expected"
        );
        assert!(text(true, 9).ends_with("; commits of database app did not wait for the standby"));
        assert!(!text(false, 9).contains("app"));
    }

    #[test]
    fn a_failover_is_one_line() {
        let whole = Failover {
            number: 3,
            scope: "orders".into(),
            path: "/service/orders".into(),
            from: Some("pg1".into()),
            to: "pg2".into(),
            timeline: Some(2),
            at: UNIX_EPOCH,
            without_ms: Some(18_400),
            cause: FailoverCause::Expired,
            is_of_maintenance: false,
            trigger: None,
            loss: Default::default(),
        };
        let line = "PRIMARY of orders: pg1 -> pg2, timeline 2, 18 s without a primary";
        assert_eq!(whole.to_string(), line);
        let unseen = Failover {
            path: "/db/orders".into(),
            timeline: None,
            without_ms: None,
            ..whole.clone()
        };
        assert_eq!(unseen.to_string(), "PRIMARY of /db/orders: pg1 -> pg2");
        let first = Failover {
            from: None,
            ..unseen
        };
        assert_eq!(first.to_string(), "PRIMARY of /db/orders: pg2");
        let json = crate::util::json::encode(&whole).unwrap();
        assert!(
            json.contains("\"at\":\"1970-01-01T00:00:00.000Z\""),
            "{json}"
        );
        assert!(json.contains("\"cause\":\"expired\","), "{json}");
    }
}
