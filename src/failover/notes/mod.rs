//! Notes: the findings that do not decide the verdict, or that it does not mention.

mod audit;
pub(super) mod cluster;
pub(super) mod configuration;
pub(super) mod tuning;
pub(super) mod zones;

use serde::{Serialize, Serializer};

use super::{Concern, Remedy};
use crate::util::codes::codes;

codes! {
    /// How severe something is.
    #[derive(Default, PartialOrd, Ord)]
    pub enum Level {
        /// For information.
        #[default]
        Advice = "advice",
        /// Look at it.
        Warning = "warning",
        /// Look at it now.
        Alarm = "alarm",
    }
}

impl From<Level> for log::Level {
    fn from(level: Level) -> Self {
        match level {
            Level::Advice => Self::Info,
            Level::Warning => Self::Warn,
            Level::Alarm => Self::Error,
        }
    }
}

codes! {
    /// The subject of a note about a PostgreSQL cluster or its settings.
    pub enum Topic {
        /// The clock of this host is not set.
        ClockNotSet = "clock-not-set",
        /// Another member reports a fault of its disk.
        MemberDisk = "member-disk",
        /// A replaced host could still join, because a member has not restarted with a new Raft password.
        UnfinishedReplacement = "unfinished-replacement",
        /// A host holds the maintenance lock.
        Maintenance = "maintenance",
        /// A host has held the maintenance lock for over 30 minutes.
        MaintenanceOverdue = "maintenance-overdue",
        /// The last run of `maintain` on a host has failed, has given up waiting, or was cut off.
        MaintenanceFailed = "maintenance-failed",
        /// A reload could not apply the configuration, so the previous settings stay in effect.
        ReloadRefused = "reload-refused",
        /// A file of `conf.d` is unusable, so its cluster is not served.
        FileSkipped = "file-skipped",
        /// Several clusters have the same host and port in `partner_addrs`.
        SharedPartner = "shared-partner",
        /// A member's PySyncObj forgets its vote at a restart.
        OldPysyncobj = "old-pysyncobj",
        /// A member runs a version of pg-witness before 0.10.0.
        OldVersion = "old-version",
        /// A server's Patroni can lose synchronous commits.
        OldPatroni = "old-patroni",
        /// Commits do not wait for the synchronous standby.
        SynchronousCommitOff = "synchronous-commit-off",
        /// Commits wait only for standbys in the primary's zone.
        SynchronousZone = "synchronous-zone",
        /// A standby has not streamed for a `ttl`, and may need a new copy of the database.
        CannotRejoin = "cannot-rejoin",
        /// The last primary is absent, and a forced failover would lose its latest commits.
        ForcedFailover = "forced-failover",
        /// A server may have the only copy of commits that a forced failover has left behind.
        ServerHeld = "server-held",
        /// The holder of the leader key accepts no connections.
        KeyHolderUnreachable = "key-holder-unreachable",
        /// A server without the leader key may be a primary.
        PrimaryWithoutKey = "primary-without-key",
        /// The REST API of the primary keeps failing, as seen from its own host.
        RestApiFails = "rest-api-fails",
        /// The certificate of a REST API is not verified.
        RestApiUnverified = "rest-api-unverified",
        /// A certificate expires within 30 days.
        CertificateExpiring = "certificate-expiring",
        /// A certificate has expired.
        CertificateExpired = "certificate-expired",
        /// The clocks disagree on whether a certificate has expired.
        CertificateUncertain = "certificate-uncertain",
        /// The probe cannot establish TLS.
        ProbeTlsFailed = "probe-tls-failed",
        /// `failsafe_mode` is off, and Patroni knows only one DCS member.
        NoFailsafeMode = "no-failsafe-mode",
        /// All commits wait because of `synchronous_mode_strict`.
        StrictWithoutStandby = "strict-without-standby",
        /// The section `pg_witness` is invalid.
        FastFailoverInvalid = "fast-failover-invalid",
        /// `pg_witness.stall_timeout` is invalid.
        StallTimeoutInvalid = "stall-timeout-invalid",
        /// A server has no free connection slot for applications.
        ConnectionsExhausted = "connections-exhausted",
        /// The write check has found a fault of the primary.
        WriteCheckFails = "write-check-fails",
        /// The write check cannot log in, or cannot run its statements.
        WriteCheckUnusable = "write-check-unusable",
        /// The sync check cannot log in, or cannot run its statements.
        SyncCheckUnusable = "sync-check-unusable",
        /// The cluster could use the sync check, and does not.
        NoSyncCheck = "no-sync-check",
        /// An enabled protection has been unable to act for five minutes.
        ProtectionLapsed = "protection-lapsed",
        /// A completed WAL segment waits, and the primary has archived none for five minutes, or a standby
        /// cannot check the archive.
        ArchivingStalled = "archiving-stalled",
        /// The WAL archive lacks a file that a restore of the latest backup needs.
        ArchiveGap = "archive-gap",
        /// The nightly backup has once succeeded, but not in the last 36 hours.
        BackupsStopped = "backups-stopped",
        /// For 30 minutes, the standby has had no usable copy of a logical slot.
        LogicalSlotAtRisk = "logical-slot-at-risk",
        /// A subscription or a consumer of logical replication does not wait for the standby.
        UnguardedLogicalReplication = "unguarded-logical-replication",
        /// A role that the cluster needs has expired, or lacks an attribute.
        RoleExpired = "role-expired",
        /// A new session cannot load a library.
        LibraryUnloadable = "library-unloadable",
        /// A server could not start with its `pg_hba.conf`.
        HbaInvalid = "hba-invalid",
        /// A disk with a server's data or WAL is at least 90 % full.
        DiskNearlyFull = "disk-nearly-full",
        /// A server has read pages whose checksums are wrong.
        ChecksumFailures = "checksum-failures",
        /// A standby has other settings, `pg_hba` records, extensions, locales or collation versions than
        /// the primary.
        StandbyDiffers = "standby-differs",
        /// A standby differs from the primary in the settings that size memory and workers.
        SizingDiffers = "sizing-differs",
        /// The commits of a database or role do not wait for the standby.
        AsynchronousCommits = "asynchronous-commits",
        /// The primary has lost WAL that it had reported.
        PrimaryReverted = "primary-reverted",
        /// `wal_sender_timeout` is long.
        WalSenderTimeout = "wal-sender-timeout",
        /// `maximum_lag_on_failover` can exclude a synchronous standby.
        LagLimit = "lag-limit",
        /// `maximum_lag_on_failover` does not limit the loss of an asynchronous failover.
        NoLagLimit = "no-lag-limit",
        /// `max_slot_wal_keep_size` is not set.
        NoSlotLimit = "no-slot-limit",
        /// `member_slots_ttl` is not set.
        MemberSlotsTtl = "member-slots-ttl",
        /// The settings keep too little WAL for `pg_rewind`.
        WalKeepSize = "wal-keep-size",
        /// The slot that keeps the WAL for `pg_rewind` is missing, or does not advance.
        RewindSlotStuck = "rewind-slot-stuck",
        /// `shared_buffers` is far too small for the memory of this host.
        SmallBuffers = "small-buffers",
        /// No connection slots are reserved for `pg_rewind` and the checks.
        NoReservedConnections = "no-reserved-connections",
        /// `primary_start_timeout` delays fast failover.
        PrimaryStartTimeout = "primary-start-timeout",
        /// `before_stop` does not run `watch-shutdown`.
        NoShutdownWatch = "no-shutdown-watch",
        /// The package's catch-up script has not run on a server.
        CatchUpDue = "catch-up-due",
        /// Patroni on a generated server reaches the `etcd3` port without TLS.
        StorePlainText = "store-plain-text",
        /// A cluster from before version 0.10.0 does not have the cluster's key yet.
        NoClusterKey = "no-cluster-key",
        /// Not every member has finished a change of the cluster's key.
        UnfinishedKeyChange = "unfinished-key-change",
        /// A promotion needs the password of the replication role.
        PromotionNeedsPassword = "promotion-needs-password",
        /// `pg_hba` or `pg_ident` rejects the login that Patroni needs for a promotion.
        PromotionLoginRejected = "promotion-login-rejected",
        /// Patroni's queries fail on a standby, because the default isolation level is `serializable`.
        SerializableStandby = "serializable-standby",
        /// `archive_command` has no time limit.
        UnboundedArchiver = "unbounded-archiver",
        /// A recent failover has not carried over the changes that PostgreSQL does not replicate.
        NotReplicated = "not-replicated",
        /// Patroni's `slots` lists a logical slot, whose consumer can diverge in a failover.
        LogicalSlots = "logical-slots",
    }
}

codes! {
    /// The alarms that share a notification and an alert rule. Every alarm is in exactly one group.
    #[derive(PartialOrd, Ord)]
    pub enum AlarmGroup {
        /// The alarms that describe an outage for writes.
        Writes = "writes",
        /// The alarms about protections that have lapsed.
        Protections = "protections",
        /// The alarms of the audit.
        Audit = "audit",
        /// The alarms about the configuration of this host.
        Configuration = "configuration",
        /// All other alarms.
        General = "general",
    }
}

/// The kind of a note.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoteReason {
    /// A problem of this member or its connections.
    Member(Concern),
    /// A finding about a PostgreSQL cluster.
    Cluster(Topic),
}

impl NoteReason {
    /// Returns the code that appears in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Member(concern) => concern.as_str(),
            Self::Cluster(topic) => topic.as_str(),
        }
    }
}

impl From<Concern> for NoteReason {
    fn from(concern: Concern) -> Self {
        Self::Member(concern)
    }
}

impl From<Topic> for NoteReason {
    fn from(topic: Topic) -> Self {
        Self::Cluster(topic)
    }
}

impl Serialize for NoteReason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

/// A finding that an operator should know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// The severity.
    pub level: Level,
    /// The finding, as sentences.
    pub text: String,
    /// The kind, if it has a code.
    pub reason: Option<NoteReason>,
    /// The host, protection or file that tells this note from others of its kind.
    pub subject: Option<String>,
    /// The next step, if one is known.
    pub remedy: Option<Remedy>,
}

impl Note {
    /// Returns a note without a code or a remedy.
    pub fn new(level: Level, text: impl Into<String>) -> Self {
        Self {
            level,
            text: text.into(),
            reason: None,
            subject: None,
            remedy: None,
        }
    }

    /// Sets the kind.
    #[must_use]
    pub fn about(mut self, reason: impl Into<NoteReason>) -> Self {
        self.reason = Some(reason.into());
        self
    }

    /// Sets the subject.
    #[must_use]
    pub fn concerning(mut self, subject: &impl ToString) -> Self {
        self.subject = Some(subject.to_string());
        self
    }

    /// Sets the next step.
    #[must_use]
    pub fn with_remedy(mut self, remedy: impl Into<Option<Remedy>>) -> Self {
        self.remedy = remedy.into();
        self
    }

    /// Returns the code of the kind, or `other`.
    pub fn code(&self) -> &'static str {
        self.reason.map_or("other", NoteReason::as_str)
    }

    /// Returns the words that identify this note for as long as it lasts, such as `hba-invalid for pg2`.
    pub fn identity(&self) -> String {
        match &self.subject {
            Some(subject) => format!("{} for {subject}", self.code()),
            None => self.code().into(),
        }
    }

    /// Returns the text followed by the remedy, which may end with a command.
    pub fn with_next_step(&self) -> String {
        match &self.remedy {
            Some(remedy) => format!("{} {remedy}", self.text),
            None => self.text.clone(),
        }
    }

    /// Returns the group that reports this note if it is an alarm.
    pub fn alarm_group(&self) -> AlarmGroup {
        let Some(NoteReason::Cluster(topic)) = self.reason else {
            return AlarmGroup::General;
        };
        match topic {
            Topic::WriteCheckFails | Topic::StrictWithoutStandby => AlarmGroup::Writes,
            Topic::ProtectionLapsed => AlarmGroup::Protections,
            Topic::ReloadRefused | Topic::FileSkipped => AlarmGroup::Configuration,
            _ if audit::has_topic(topic) => AlarmGroup::Audit,
            _ => AlarmGroup::General,
        }
    }

    /// Returns `true` if the note is of this kind.
    pub fn is_about(&self, reason: impl Into<NoteReason>) -> bool {
        self.reason == Some(reason.into())
    }
}
