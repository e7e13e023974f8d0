//! The content of a notification for any target: an event of one cluster, with a title and a text.
//! Pure.

use std::time::{Duration, SystemTime};

use crate::appliance::update::events::{UpdateEvent, UpdateStep};
use crate::util::logging::utc;

/// The event that a notification reports.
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
    /// No certificate needs renewal any more.
    CertificateRenewed,
    /// An enabled protection has been unable to act for five minutes.
    ProtectionLapsed,
    /// A lapsed protection can act again.
    ProtectionRestored,
    /// The audit has raised an alarm.
    AuditAlarm,
    /// An alarm of the audit has ended.
    AuditCleared,
    /// The cluster has an alarm that no other event reports.
    Alarm,
    /// An alarm that no other event reports has ended.
    AlarmCleared,
    /// A reload was refused, or a file of `conf.d` was skipped.
    ConfigurationRefused,
    /// An error of the configuration has been corrected.
    ConfigurationAccepted,
    /// Another server has become the primary.
    Failover,
    /// The Raft leader lacks committed entries.
    Diverged,
    /// This appliance has received an update, and waits until it is safe to start the trial.
    UpdateOffered,
    /// This appliance runs an update on trial.
    UpdateOnTrial,
    /// An update is installed on this appliance.
    UpdateInstalled,
    /// This appliance has refused an update.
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
        Self::Alarm,
        Self::AlarmCleared,
        Self::ConfigurationRefused,
        Self::ConfigurationAccepted,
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
        (Self::ConfigurationRefused, Self::ConfigurationAccepted),
        (Self::CertificateExpiring, Self::CertificateRenewed),
        (Self::ProtectionLapsed, Self::ProtectionRestored),
        (Self::AuditAlarm, Self::AuditCleared),
        (Self::Alarm, Self::AlarmCleared),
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
            Self::Alarm => "alarm",
            Self::AlarmCleared => "alarm-cleared",
            Self::ConfigurationRefused => "configuration-refused",
            Self::ConfigurationAccepted => "configuration-accepted",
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

    /// Returns `true` if the event needs an operator's attention.
    pub fn is_warning(self) -> bool {
        matches!(
            self,
            Self::FailoverImpossible
                | Self::WritesDown
                | Self::ConfigurationRefused
                | Self::CertificateExpiring
                | Self::ProtectionLapsed
                | Self::AuditAlarm
                | Self::Alarm
                | Self::Failover
                | Self::Diverged
                | Self::UpdateRefused
        )
    }
}

/// Identifies a problem among those of its cluster or host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProblemKey {
    /// The event that begins the problem.
    pub event: NotificationEvent,
    /// See [`Notification::alarm`].
    pub alarm: String,
}

impl From<NotificationEvent> for ProblemKey {
    fn from(event: NotificationEvent) -> Self {
        Self {
            event,
            alarm: String::new(),
        }
    }
}

/// One notification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notification {
    /// The reported event.
    pub event: NotificationEvent,
    /// The identity of the alarm, such as `hba-invalid for pg2`. It is empty unless the event is an alarm's.
    pub alarm: String,
    /// The configured name of the cluster, or `pg-witness` if the event concerns no cluster.
    pub cluster: String,
    /// The name of this host.
    pub witness: String,
    /// A one-line summary.
    pub title: String,
    /// The cause and the remedy, in sentences.
    pub text: String,
    /// The wall-clock time at which the event began.
    pub since: SystemTime,
    /// When this notification was made, by the wall clock.
    pub at: SystemTime,
    /// The wall-clock time at which the alert ends unless another notification follows. For a
    /// resolved problem it is some time before `at`, so that it is in the past even for a receiver
    /// whose clock is behind.
    pub until: SystemTime,
    /// Distinguishes single occurrences of one event whose `since` is equal. The wall clock cannot:
    /// it may be stepped back, and the creation time of a leader key has whole seconds.
    pub sequence: u64,
}

/// How long the alert for a single occurrence lasts. Alertmanager does not report an alert that
/// ends before its `group_wait` and `group_interval`, which are some minutes.
const EVENT_TIME: Duration = Duration::from_secs(3_600);

impl Notification {
    /// Returns the notification that `pg-witness notify --test` sends.
    pub fn test(witness: &str, at: SystemTime) -> Self {
        let text = format!(
            "Sent by pg-witness notify --test on {witness}. This is only a test, and needs no action."
        );
        let (event, title) = (NotificationEvent::Test, "test notification");
        Self::of_host(event, title, text, witness, at)
    }

    /// Returns the notification of one step of an update.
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
            alarm: String::new(),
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

    /// Returns `true` if the notification opens no incident: it reports the end of a problem, or an
    /// occurrence that was planned, and is therefore over when it is reported.
    pub fn is_end(&self) -> bool {
        let is_planned = self.event == NotificationEvent::Failover && self.until == self.since;
        self.event != self.event.beginning() || is_planned
    }

    /// Returns the problem that the notification begins, repeats or ends.
    pub fn problem(&self) -> ProblemKey {
        ProblemKey {
            event: self.event.beginning(),
            alarm: self.alarm.clone(),
        }
    }

    /// Returns `true` if the notification needs an operator's attention.
    pub fn is_warning(&self) -> bool {
        self.event.is_warning() && !self.is_end()
    }

    /// Returns the time and the sequence number of a single occurrence. Together they distinguish it
    /// from others of its kind. Receivers would otherwise take a second failover for a repetition of
    /// the first.
    pub fn occurrence(&self) -> Option<(String, String)> {
        (!self.event.is_of_problem()).then(|| (utc(self.since), self.sequence.to_string()))
    }

    /// Equal for the beginning and the end of the same problem (FNV-1a over event, cluster, witness,
    /// alarm and occurrence).
    pub fn fingerprint(&self) -> u64 {
        let (time, sequence) = self.occurrence().unwrap_or_default();
        let words = [
            self.event.beginning().as_str(),
            "\n",
            &self.cluster,
            "\n",
            &self.witness,
            &self.alarm,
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
    /// The target accepted the notification, or it was sent over a protocol without
    /// acknowledgments.
    Accepted,
    /// The target rejected the notification permanently, so it is not sent again.
    Refused(String),
    /// A later attempt may succeed.
    Failed(String),
    /// Some recipients have the mail, and a later attempt may reach the others.
    Partial {
        /// The recipients that need no further attempt: they have the mail, or were rejected
        /// permanently.
        settled: Vec<String>,
        /// The reason why some recipients do not have the mail.
        why: String,
    },
}
