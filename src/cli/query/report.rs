//! Reads the fields of `/status.json` on which a command waits. Pure. The running pg-witness can be of
//! another version than the command.

use std::time::Duration;

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::failover::{FailoverAnswer, Topic, WritesAnswer, WritesReason};
use crate::util::format::in_sentence;
use crate::util::json::Object;

/// The state of one cluster, as the pg-witness on this host reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterReport {
    pub name: String,
    /// The verdict, unless it is Yes.
    pub no_failover: Option<String>,
    /// The sentence about writes, unless they are accepted.
    pub no_writes: Option<String>,
    /// True for a cluster that follows another one, and so never accepts writes.
    pub is_standby_cluster: bool,
    /// True if the alarm `library-unloadable` is raised, for whichever server.
    pub has_library_alarm: bool,
    /// The servers that have the alarm `checksum-failures`.
    pub damaged: Vec<String>,
    /// The servers whose last command in `maintain` has not succeeded.
    pub incomplete_updates: Vec<String>,
    /// The server whose host holds the lock of `maintain`.
    pub maintained: Option<String>,
    /// True if this host's member is the DCS of a Patroni.
    pub serves_patroni: bool,
    pub vote: VoteReport,
    /// The servers of all of its Patroni scopes.
    pub servers: Vec<ServerReport>,
}

/// The place of this host's member in its Raft group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VoteReport {
    pub votes: bool,
    /// True if a majority is connected and has a Raft leader. It is false during an election.
    pub has_quorum: bool,
    /// True if the quorum survives the loss of any one member.
    pub has_spare: bool,
    /// True if no other member is connected.
    pub is_isolated: bool,
}

/// One PostgreSQL server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServerReport {
    pub scope: String,
    pub name: String,
    pub state: ServerState,
    /// True if it shares its host with the reporting member.
    pub is_local: bool,
    /// True if a switchover of its scope is requested or scheduled.
    pub has_switchover: bool,
    pub has_library_error: bool,
    /// Set if it does not run, stream or answer, with the age of that fault if it is known.
    pub fault: Option<Option<Duration>>,
    /// The lag of a standby's replay, unless it is unknown.
    pub replay: Option<ReplayLag>,
    /// Patroni's `loop_wait` in its scope, which is the interval between two reports of that lag.
    pub loop_wait: Duration,
}

/// The WAL that a standby has yet to replay.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplayLag {
    pub bytes: u64,
    /// The age of that WAL, beyond `recovery_min_apply_delay`.
    pub time: Duration,
    /// The position up to which it has replayed.
    pub position: Option<u64>,
}

/// The part that a server can play.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ServerState {
    /// The server's Patroni does not report, or PostgreSQL does not run.
    #[default]
    Down,
    /// The server runs as a standby that would not be promoted.
    Standby,
    /// The server could take over now.
    Candidate,
    /// The server holds the leader key.
    Primary,
}

impl ClusterReport {
    /// Returns the clusters of a status, or `None` if there are none or one is unreadable.
    pub fn all_in(status: &str) -> Option<Vec<Self>> {
        #[derive(Deserialize)]
        struct Document<T> {
            status: T,
        }
        #[derive(Deserialize)]
        struct Status<'a> {
            #[serde(borrow)]
            clusters: Vec<&'a RawValue>,
        }
        // With many clusters, the whole document exceeds the size limit of an `Object`.
        let Document::<Status<'_>> { status } = serde_json::from_str(status).ok()?;
        let read = |cluster: &&RawValue| Self::read(&Object::parse(cluster.get())?);
        let all: Option<Vec<_>> = status.clusters.iter().map(read).collect();
        all.filter(|it| !it.is_empty())
    }

    fn read(cluster: &Object<'_>) -> Option<Self> {
        let raft = cluster.object("raft")?;
        let unless = |field, answer: &str| {
            let found = cluster.object(field).unwrap_or_default();
            (text(&found, "answer") != answer).then(|| text(&found, "sentence"))
        };
        let notes = |topic: Topic| {
            let all = cluster.objects("notes");
            all.filter(move |it| text(it, "reason") == topic.as_str())
        };
        let scopes = cluster.objects("postgresql");
        let scopes = scopes.filter(|it| !flag(it, "abandoned"));
        let servers = Vec::from_iter(scopes.flat_map(|it| servers(&it, &raft)));
        let is_damaged = |name: &&String| {
            notes(Topic::ChecksumFailures).any(|it| text(&it, "subject") == in_sentence(name))
        };
        let damaged = servers.iter().map(|it| &it.name).filter(is_damaged);
        Some(Self {
            name: cluster.get(&["cluster"])?,
            no_failover: unless("failover", FailoverAnswer::Yes.as_str()),
            no_writes: unless("writes", WritesAnswer::Yes.as_str()),
            is_standby_cluster: text(&cluster.object("writes")?, "reason")
                == WritesReason::StandbyCluster.as_str(),
            has_library_alarm: notes(Topic::LibraryUnloadable).next().is_some(),
            damaged: damaged.cloned().collect(),
            incomplete_updates: cluster
                .objects("incomplete-updates")
                .map(|it| text(&it, "server"))
                .collect(),
            maintained: cluster.get(&["maintenance", "server"]),
            serves_patroni: raft.object("etcd3").is_some(),
            vote: VoteReport {
                votes: flag(&raft, "votes"),
                has_quorum: flag(&raft, "quorum"),
                has_spare: flag(&raft, "survives-one-more-loss"),
                is_isolated: raft.get::<u64>(&["reachable"]).is_some_and(|it| it <= 1),
            },
            servers,
        })
    }

    /// Returns `true` if a failover would work, and writes are accepted.
    pub fn is_ready(&self) -> bool {
        self.no_failover.is_none() && self.no_writes.is_none()
    }
}

/// A fault of this host's server.
#[derive(Debug, Clone, Copy)]
pub struct LocalFault {
    /// The time since the server was last seen without it. A fault that is older than the running pg-witness counts from its start.
    pub age: Duration,
    /// True if a server on another host is the primary, and accepts writes.
    pub has_other_primary: bool,
}

/// Returns the fault of this host's server, if it has one.
pub fn local_fault(status: &str) -> Option<LocalFault> {
    let clusters = ClusterReport::all_in(status)?;
    let mut local = clusters
        .iter()
        .flat_map(|it| &it.servers)
        .filter(|it| it.is_local);
    let age = match local.next() {
        Some(server) => server.fault?,
        // Its Patroni has not registered since the start.
        None => clusters
            .iter()
            .any(|it| it.serves_patroni)
            .then_some(None)?,
    };
    let (_, watcher) = status.split_once(r#""uptime-s":"#)?;
    let uptime_s = watcher.split([',', '}']).next()?.parse().ok();
    let is_other_primary = |it: &ServerReport| it.state == ServerState::Primary && !it.is_local;
    let mut writable = clusters
        .iter()
        .filter(|it| it.serves_patroni && it.no_writes.is_none());
    Some(LocalFault {
        age: age.or(uptime_s.map(Duration::from_secs))?,
        has_other_primary: writable.any(|it| it.servers.iter().any(is_other_primary)),
    })
}

fn servers(scope: &Object<'_>, raft: &Object<'_>) -> Vec<ServerReport> {
    let own = raft.objects("members").find(|it| flag(it, "this"));
    let own_name = own.and_then(|it| it.get::<String>(&["name"]));
    let own_address = text(raft, "self-addr");
    let server = |server: Object<'_>| {
        let name = text(&server, "name");
        let runs = matches!(&*text(&server, "state"), "running" | "streaming");
        ServerReport {
            scope: text(scope, "scope"),
            state: match server.get(&["candidacy", "ready"]) {
                _ if text(scope, "primary") == name => ServerState::Primary,
                _ if !runs || flag(&server, "stale") => ServerState::Down,
                Some(true) => ServerState::Candidate,
                _ => ServerState::Standby,
            },
            is_local: own_name.as_ref() == Some(&name)
                || own_address.starts_with(&(text(&server, "host") + ":")),
            has_switchover: scope.object("requested").is_some(),
            has_library_error: server.get::<String>(&["probe", "library-error"]).is_some(),
            fault: flag(&server, "faulty")
                .then(|| server.get(&["faulty-ms"]).map(Duration::from_millis)),
            replay: replay_lag(&server),
            loop_wait: Duration::from_secs(scope.get(&["loop-wait-s"]).unwrap_or(0)),
            name,
        }
    };
    scope.objects("members").map(server).collect()
}

fn replay_lag(server: &Object<'_>) -> Option<ReplayLag> {
    let number = |field| server.get::<u64>(&[field]);
    let delay_ms = number("apply-delay-ms").unwrap_or(0);
    Some(ReplayLag {
        bytes: number("replay-lag-bytes")?,
        time: Duration::from_millis(number("replay-lag-ms")?.saturating_sub(delay_ms)),
        position: number("replay-lsn"),
    })
}

fn text(object: &Object<'_>, field: &str) -> String {
    object.get(&[field]).unwrap_or_default()
}

fn flag(object: &Object<'_>, field: &str) -> bool {
    object.get(&[field]).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATUS: &str = r#"{"success":true,"status":{"watcher":{"uptime-s":7,"notes":["\"clusters\":["]},
        "clusters":[{"cluster":"orders","failover":{"answer":"yes"},
        "writes":{"answer":"no","reason":"read-only","sentence":"No. Read-only."},
        "raft":{"self-addr":"10.0.2.1:2222","votes":true,"quorum":true,"members":[{"this":true,"name":null}]},
        "notes":[{"reason":null},{"reason":"library-unloadable"}],
        "postgresql":[{"scope":"old","abandoned":true,"members":[{"name":"x"}]},
            {"scope":"orders","primary":"pg1","requested":null,"members":[
            {"name":"pg1","host":"10.0.2.11","state":"running","probe":{"library-error":null}},
            {"name":"pg2","host":"10.0.2.1","state":"streaming","candidacy":{"ready":true},
                "replay-lag-bytes":7,"replay-lag-ms":61000,"apply-delay-ms":60000,"probe":{"library-error":"x"}},
            {"name":"pg3","host":null,"state":"streaming","stale":true,"probe":null}]}]}]}}"#;

    #[test]
    fn status_is_read_despite_null_and_missing_fields() {
        let [cluster] = &*ClusterReport::all_in(STATUS).unwrap() else {
            panic!("one cluster");
        };
        assert_eq!(cluster.no_failover, None);
        assert_eq!(cluster.no_writes.as_deref(), Some("No. Read-only."));
        assert!(cluster.has_library_alarm && !cluster.is_ready() && !cluster.vote.has_spare);
        let lags = cluster.servers.iter().filter_map(|it| it.replay);
        assert_eq!(
            Vec::from_iter(lags.map(|it| (it.bytes, it.time.as_secs()))),
            [(7, 1)]
        );
        let servers = cluster.servers.iter();
        assert_eq!(
            Vec::from_iter(servers.map(|it| (it.state, it.is_local, it.has_library_error))),
            [
                (ServerState::Primary, false, false),
                (ServerState::Candidate, true, true),
                (ServerState::Down, false, false)
            ]
        );
    }

    #[test]
    fn status_without_a_readable_cluster_gives_no_report() {
        let (head, _) = STATUS.split_once(r#"[{"cluster""#).unwrap();
        for rest in ["[]}}", r#"[{"error":"too large to show"}]}}"#] {
            assert_eq!(ClusterReport::all_in(&format!("{head}{rest}")), None);
        }
        assert_eq!(ClusterReport::all_in("too busy"), None);
    }
}
