//! What is sent, whatever the target: an event of one cluster, with a title and a text. Pure.

use std::time::{Duration, SystemTime};

use crate::appliance::update::events::{UpdateEvent, UpdateStep};
use crate::util::logging::utc;

/// What has happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NotificationEvent {
    /// A failover would not work, or that is unknown.
    FailoverImpossible,
    /// A failover would work again.
    FailoverPossible,
    /// The database has accepted no writes for longer than a failover may take.
    WritesDown,
    /// The database accepts writes again.
    WritesResumed,
    /// A certificate expires within 30 days, or has expired.
    CertificateExpiring,
    /// No certificate does so any more.
    CertificateRenewed,
    /// An enabled protection has been unable to act for five minutes.
    ProtectionLapsed,
    /// Every enabled protection can act again.
    ProtectionRestored,
    /// The audit has raised an alarm.
    AuditAlarm,
    /// The audit has no alarm any more.
    AuditCleared,
    /// Another server has become the primary.
    Failover,
    /// The Raft leader lacks committed entries.
    Diverged,
    /// This board has got a new version of pg-witness, and waits for a moment to try it.
    UpdateOffered,
    /// This board tries a new version.
    UpdateOnTrial,
    /// A new version of pg-witness is installed on this board.
    UpdateInstalled,
    /// This board has refused a new version.
    UpdateRefused,
    /// Sent by `pg-witness notify --test`.
    Test,
}

impl NotificationEvent {
    const ALL: &[Self] = &[
        Self::FailoverImpossible,
        Self::FailoverPossible,
        Self::WritesDown,
        Self::WritesResumed,
        Self::CertificateExpiring,
        Self::CertificateRenewed,
        Self::ProtectionLapsed,
        Self::ProtectionRestored,
        Self::AuditAlarm,
        Self::AuditCleared,
        Self::Failover,
        Self::Diverged,
        Self::UpdateOffered,
        Self::UpdateOnTrial,
        Self::UpdateInstalled,
        Self::UpdateRefused,
        Self::Test,
    ];

    /// The events that begin and end each kind of problem.
    const PROBLEMS: &[(Self, Self)] = &[
        (Self::FailoverImpossible, Self::FailoverPossible),
        (Self::WritesDown, Self::WritesResumed),
        (Self::CertificateExpiring, Self::CertificateRenewed),
        (Self::ProtectionLapsed, Self::ProtectionRestored),
        (Self::AuditAlarm, Self::AuditCleared),
    ];

    /// Returns the event for which [`Self::as_str`] returns `name`.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|it| it.as_str() == name)
    }

    /// A hyphenated word that does not change between versions.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::FailoverImpossible => "failover-impossible",
            Self::FailoverPossible => "failover-possible",
            Self::WritesDown => "writes-down",
            Self::WritesResumed => "writes-resumed",
            Self::CertificateExpiring => "certificate-expiring",
            Self::CertificateRenewed => "certificate-renewed",
            Self::ProtectionLapsed => "protection-lapsed",
            Self::ProtectionRestored => "protection-restored",
            Self::AuditAlarm => "audit-alarm",
            Self::AuditCleared => "audit-cleared",
            Self::Failover => "failover",
            Self::Diverged => "diverged",
            Self::UpdateOffered => "update-offered",
            Self::UpdateOnTrial => "update-on-trial",
            Self::UpdateInstalled => "update-installed",
            Self::UpdateRefused => "update-refused",
            Self::Test => "test",
        }
    }

    /// Returns the event that began the problem which this one ends, or else this event.
    pub fn beginning(self) -> Self {
        let problem = Self::PROBLEMS.iter().find(|(_, end)| *end == self);
        problem.map_or(self, |(beginning, _)| *beginning)
    }

    /// Returns the event that ends the problem which this one begins, or else this event.
    pub fn end(self) -> Self {
        let problem = Self::PROBLEMS
            .iter()
            .find(|(beginning, _)| *beginning == self);
        problem.map_or(self, |(_, end)| *end)
    }

    /// Returns `true` for the beginning and the end of a problem, as opposed to a single occurrence.
    pub fn is_of_problem(self) -> bool {
        self.beginning() != self.end()
    }

    /// Whether an operator should look at it.
    pub fn is_warning(self) -> bool {
        matches!(
            self,
            Self::FailoverImpossible
                | Self::WritesDown
                | Self::CertificateExpiring
                | Self::ProtectionLapsed
                | Self::AuditAlarm
                | Self::Failover
                | Self::Diverged
                | Self::UpdateRefused
        )
    }
}

/// One notification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notification {
    /// What has happened.
    pub event: NotificationEvent,
    /// The configured name of the cluster; `pg-witness` for what concerns none.
    pub cluster: String,
    /// The host name of this machine.
    pub witness: String,
    /// One line.
    pub title: String,
    /// Why, and what to do: sentences.
    pub text: String,
    /// When it began, by the wall clock.
    pub since: SystemTime,
    /// When this notification was made, by the wall clock.
    pub at: SystemTime,
    /// When it ends unless another notification follows, by the wall clock. If it is over, a
    /// while before `at`, which is the past for a receiver whose clock is behind too.
    pub until: SystemTime,
    /// Distinguishes single occurrences of one event whose `since` is equal. The wall clock cannot:
    /// it may be stepped back, and the creation time of a leader key has whole seconds.
    pub sequence: u64,
}

/// How long an event without duration is an alert. Alertmanager does not report an alert
/// that ends before its `group_wait` and `group_interval`, some minutes.
const EVENT_TIME: Duration = Duration::from_secs(3_600);

impl Notification {
    /// What `pg-witness notify --test` sends.
    pub fn test(witness: &str, at: SystemTime) -> Self {
        let text = format!(
            "Sent by pg-witness notify --test on {witness}. This is only a test, and needs no action."
        );
        let (event, title) = (NotificationEvent::Test, "test notification");
        Self::of_host(event, title, text, witness, at)
    }

    /// What has become of a new version.
    pub fn of_update(update: &UpdateEvent, witness: &str, at: SystemTime) -> Self {
        let (event, title) = match update.step {
            UpdateStep::Offered => (NotificationEvent::UpdateOffered, "update offered"),
            UpdateStep::OnTrial => (NotificationEvent::UpdateOnTrial, "update on trial"),
            UpdateStep::Installed => (NotificationEvent::UpdateInstalled, "update installed"),
            UpdateStep::Refused => (NotificationEvent::UpdateRefused, "update refused"),
        };
        let title = format!("{witness}: {title}");
        Self {
            // PID 1 gives each step a different millisecond.
            sequence: u64::try_from(update.uptime.as_millis()).unwrap_or(u64::MAX),
            ..Self::of_host(event, &title, update.sentence.clone(), witness, at)
        }
    }

    /// Returns a single occurrence that concerns no cluster.
    pub fn of_host(
        event: NotificationEvent,
        title: &str,
        text: String,
        witness: &str,
        at: SystemTime,
    ) -> Self {
        Self {
            event,
            cluster: "pg-witness".into(),
            witness: witness.into(),
            title: title.into(),
            text,
            since: at,
            at,
            until: at.checked_add(EVENT_TIME).unwrap_or(at),
            sequence: 0,
        }
    }

    /// Returns the notification as it is sent at `now`. Alertmanager would discard an alert that has
    /// expired while it waited in the queue, so its end is postponed.
    pub fn sent_at(&self, now: SystemTime) -> Self {
        let mut sent = self.clone();
        if !self.is_end() {
            sent.until = self.until.max(now.checked_add(EVENT_TIME).unwrap_or(now));
        }
        sent
    }

    /// Whether it reports the end of a problem.
    pub fn is_end(&self) -> bool {
        self.event != self.event.beginning()
    }

    /// Returns the time and the sequence number of a single occurrence. Together they distinguish it
    /// from others of its kind. Receivers would otherwise take a second failover for a repetition of
    /// the first.
    pub fn occurrence(&self) -> Option<(String, String)> {
        (!self.event.is_of_problem()).then(|| (utc(self.since), self.sequence.to_string()))
    }

    /// Equal for the beginning and the end of the same problem (FNV-1a over event, cluster, witness
    /// and occurrence).
    pub fn fingerprint(&self) -> u64 {
        let (time, sequence) = self.occurrence().unwrap_or_default();
        let words = [
            self.event.beginning().as_str(),
            "\n",
            &self.cluster,
            "\n",
            &self.witness,
            &time,
            &sequence,
        ];
        let bytes = words.iter().flat_map(|word| word.bytes());
        bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        })
    }
}

/// The result of one attempt to send a notification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Delivery {
    /// The target accepted it, or it was sent where nothing confirms.
    Accepted,
    /// The target refused it for good: it is not sent again.
    Refused(String),
    /// A later attempt may succeed.
    Failed(String),
    /// Some recipients have the mail, and a later attempt may reach the others.
    Partial {
        /// Those who need no other attempt: they have it, or were refused for good.
        settled: Vec<String>,
        /// Why not all have it.
        why: String,
    },
}
