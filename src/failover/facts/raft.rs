//! The Raft group, as this member observes it.

use std::time::Duration;

use pysyncobj::utility::Latencies;
use serde::Serialize;

use super::DiskFault;
use crate::failover::{Reason, Remedy};
use crate::patroni::Name;
use crate::reactor::Instant;
use crate::util::codes::codes;
use crate::util::histogram::DurationHistogram;

codes! {
    /// This member's role in the Raft group.
    #[derive(Default)]
    pub enum RaftState {
        /// The cluster is configured, and its member has not started.
        NotStarted = "stopped",
        /// openraft is stopped.
        Stopped = "stopped",
        /// The member follows a leader, or waits for one.
        #[default]
        Follower = "follower",
        /// The member campaigns.
        Candidate = "candidate",
        /// The member is the Raft leader.
        Leader = "leader",
        /// The member follows no leader: see [`Reason::Diverged`].
        Diverged = "diverged",
        /// The member follows no leader: see [`Reason::Orphaned`].
        Orphaned = "orphaned",
    }
}

/// The state of the Raft group.
#[derive(Debug, Clone, Default)]
pub struct Raft {
    /// The address by which the members know this witness.
    pub self_addr: String,
    /// The zone of this witness, as configured.
    pub zone: Option<String>,
    /// This member's role.
    pub state: RaftState,
    /// Whether this witness votes and acknowledges.
    pub votes: bool,
    /// The cause of a missing vote, in words.
    pub why: Option<String>,
    /// The code of that cause.
    pub reason: Option<Reason>,
    /// The remedy for the missing vote.
    pub remedy: Option<Remedy>,
    /// The next step if the group has no quorum and `pg-witness recover` applies.
    pub recovery: Option<Remedy>,
    /// Another Raft group of this cluster, which exists only after a recovery.
    pub rival: Option<RivalGroup>,
    /// Whether nothing keeps it from ending by itself within seconds.
    pub vote_is_coming: bool,
    /// Whether this witness is connected as a read-only client, because the group does not count it.
    pub reads_only: bool,
    /// The current term.
    pub term: u64,
    /// The leader, if one was heard from lately.
    pub leader: Option<String>,
    /// How long ago the leader was heard from, in milliseconds; 0 if it is this witness.
    pub leader_heard_ms: Option<u64>,
    /// The silence that the leader has announced since then, in milliseconds.
    pub leader_pause_ms: u64,
    /// How long it has been known to lead, in milliseconds. Before that nobody may
    /// have been able to write.
    pub leader_since_ms: Option<u64>,
    /// The last committed log entry.
    pub commit_index: u64,
    /// The last applied log entry.
    pub applied_index: u64,
    /// The last log entry.
    pub last_index: u64,
    /// Whether this witness no longer follows the leader, or is far behind it, so that what it shows of
    /// PostgreSQL is old.
    pub store_outdated: bool,
    /// How far behind, if that is the cause, in milliseconds.
    pub store_behind_ms: Option<u64>,
    /// All members by address, this witness included.
    pub members: Vec<RaftMember>,
    /// The pairs of other members that have just said that they do not hear each other.
    pub cut_lines: Vec<[String; 2]>,
    /// `true` if this member leads because of a partition that may persist although neither side reports it.
    pub leads_for_cut_line: bool,
    /// How many members make a majority.
    pub needed: usize,
    /// How many members are connected, this witness included.
    pub reachable: usize,
    /// Whether a majority is connected and has a leader.
    pub quorum: bool,
    /// Whether a majority of votes would be left if any one member went.
    pub survives_one_more_loss: bool,
    /// Since the start.
    pub counters: Counters,
    /// The writes to the cluster's data directory.
    pub disk: Disk,
    /// The activity of etcd clients, if this member serves any.
    pub etcd3: Option<Etcd3Clients>,
    /// Whether Patroni is told of another member that serves it.
    pub has_other_store: bool,
}

/// A Raft group of the same cluster with another generation, as one of its members reports it.
#[derive(Debug, Clone)]
pub struct RivalGroup {
    /// The reporting member, as it is displayed.
    pub member: String,
    /// The key prefix and the name of each running primary.
    pub primaries: Vec<(Name, Name)>,
    /// Whether this member should join that group.
    pub yields: bool,
    /// The step that leaves one group.
    pub remedy: Remedy,
}

/// The store as it is served to Patroni's `etcd3:`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Etcd3Clients {
    /// Requests answered since the start.
    pub requests: u64,
    /// The requests that were refused, or whose outcome is not known.
    pub refused: u64,
    /// Leases granted, as of the last request.
    pub leases: u64,
    /// Clients that follow the changes of the store.
    pub watches: u64,
    /// The Patronis among those that do not use TLS.
    pub plain_patronis: u64,
    /// Why and when a request was last refused that Patroni needs.
    pub last_refusal: Option<(RefusalCause, Instant)>,
}

/// Why the store refuses a request that Patroni needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalCause {
    /// The store does not support the request.
    Unknown,
    /// The store has reached its quota.
    Full,
}

/// Counters since the start of the process.
#[derive(Debug, Clone, Copy, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Counters {
    /// Committed entries that stop Python nodes.
    pub poison_entries: u64,
    /// Keys that expired.
    pub keys_expired: u64,
    /// Connections refused: too many, or from a network that is not allowed.
    pub refused_connections: u64,
    /// Connections that sent an unreadable message.
    pub unreadable_connections: u64,
    /// Appends that the engine refused.
    pub refused_appends: u64,
    /// Rebuilds of the engine from disk.
    pub rebuilds: u64,
    /// Keys in the store.
    pub keys: u64,
    /// Memory that the store takes, in bytes.
    pub key_bytes: u64,
}

/// Disk statistics since the start of the process.
#[derive(Debug, Clone, Copy, Default)]
pub struct Disk {
    /// Sectors of 512 bytes written since midnight UTC.
    pub sectors_today: u64,
    /// Bytes written.
    pub written_bytes: u64,
    /// Syncs completed.
    pub syncs: u64,
    /// How long the last took, in microseconds.
    pub sync_last_us: u64,
    /// How long the slowest took, in microseconds.
    pub sync_max_us: u64,
    /// For how long the write under way has not ended, in milliseconds; 0 without one.
    pub waiting_ms: u64,
    /// Whether a write has not ended for 2 s, now or in the last minute.
    pub slow: bool,
    /// The time since that was last true of a write.
    pub slow_age: Option<Duration>,
    /// How long all of them took.
    pub sync_times: DurationHistogram,
}

/// One member of the Raft group.
#[derive(Debug, Clone, Default)]
pub struct RaftMember {
    /// The address by which the members know it.
    pub address: String,
    /// Patroni's name of the PostgreSQL server on its host, if there is one.
    pub name: Option<Name>,
    /// Whether the member is this witness.
    pub this: bool,
    /// Whether the member is known to be the Raft leader.
    pub leader: bool,
    /// Whether this witness has a connection to it; true for itself.
    pub connected: bool,
    /// Whether a link to it is open though it does not answer our questions.
    pub is_silent: bool,
    /// Whether the member counts as silent only because its replies are late.
    pub is_slow: bool,
    /// Whether the last lookup of its host name has failed.
    pub is_unresolved: bool,
    /// The speed of its disk and links, as the member has measured it.
    pub latencies: Latencies,
    /// Whether the member reports that it cannot vote.
    pub no_vote: bool,
    /// The fault of its disk. Only pg-witness reports one.
    pub disk: Option<DiskFault>,
    /// The software and version that it reported.
    pub version: Option<String>,
    /// The last entry that it had committed when it last reported.
    pub commit_index: Option<u64>,
    /// How long ago it reported, in milliseconds.
    pub told_ms: Option<u64>,
    /// The age of `commit_index`, in milliseconds.
    pub reported_ms: u64,
    /// Whether its log is current.
    pub log: LogState,
    /// How often it has been connected since this witness started: a line that comes and goes shows
    /// here. Not for this witness itself.
    pub links_made: Option<u64>,
    /// How long it took to answer.
    pub answer_times: DurationHistogram,
    /// The members to which it is not connected, if it has just said so.
    pub misses: Option<Vec<String>>,
    /// How it is removed, if it seems dead and the group can do without it.
    pub removal: Option<Remedy>,
}

/// The state of a member's Raft log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogState {
    /// The member has not reported its commit index lately.
    #[default]
    Unknown,
    /// The member has the entries that were committed some seconds before its report.
    Current,
    /// The member lacks older entries.
    Behind {
        /// The age of the oldest, in milliseconds.
        ms: u64,
        /// Whether its commit index has not advanced for some time.
        is_stalled: bool,
    },
}

impl Raft {
    /// Returns `true` if pg-witness runs on the servers, as Patroni's `etcd3:`.
    pub fn serves_etcd3(&self) -> bool {
        let mut versions = self.members.iter().filter_map(|it| it.version.as_deref());
        versions.any(|it| it.ends_with(pysyncobj::utility::SERVES_ETCD3))
    }

    /// Returns the code of the reason why this member does not vote.
    pub fn reason_code(&self) -> Option<&'static str> {
        let not_started = (self.state == RaftState::NotStarted).then_some("not-started");
        not_started.or(self.reason.map(Reason::name))
    }

    /// Whether we have left the group because it wants no vote of ours: then it is whole
    /// without us.
    pub fn has_withdrawn(&self) -> bool {
        self.reason == Some(Reason::NotWanted)
    }

    /// Returns the term for this process. On a database server it is not called a witness.
    pub fn subject(&self) -> &'static str {
        self.etcd3
            .map_or("this witness", |_| "the local pg-witness")
    }

    /// Returns `true` if the group has other members, and none of them is connected.
    pub fn is_isolated(&self) -> bool {
        self.members.len() > 1 && self.connected_others() == 0
    }

    /// Returns `true` if this member serves a Patroni, and reaches neither a leader nor enough votes.
    pub fn is_data_node_without_quorum(&self) -> bool {
        self.etcd3.is_some() && self.leader.is_none() && self.votes_there() < self.needed
    }

    /// Returns the running primary that another group has for the cluster below `path`.
    pub fn rival_primary(&self, path: &Name) -> Option<&Name> {
        let mut primaries = self.rival.as_ref()?.primaries.iter();
        primaries.find(|it| it.0 == *path).map(|(_, name)| name)
    }

    /// Members other than ourselves that we have a link to.
    pub fn connected_others(&self) -> usize {
        let others = self.members.iter().filter(|member| !member.this);
        others.filter(|member| member.connected).count()
    }

    /// Returns the number of other members that are present and vote.
    pub fn voting_others(&self) -> usize {
        let others = self.members.iter().filter(|member| !member.this);
        others.filter(|member| member.counts()).count()
    }

    /// Votes that can be given now, ours included.
    pub fn votes_there(&self) -> usize {
        self.voting_others() + usize::from(self.votes)
    }
}

impl RaftMember {
    /// Returns the name of the server on its host, or else its address.
    pub fn label(&self) -> String {
        let name = self.name.as_ref();
        name.map_or_else(|| self.address.clone(), ToString::to_string)
    }

    /// Whether another member is there with its vote.
    pub fn counts(&self) -> bool {
        self.connected && !self.no_vote
    }
}
