//! The JSON objects of a Raft group. `image/monitoring/status.schema.json` describes the fields.

use serde::Serialize;

use crate::failover::{
    Counters, Disk, DiskFault, Etcd3Clients, Raft, RaftMember, RaftState, Remedy,
};
use crate::patroni::Name;

/// The object `raft`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct RaftJson<'a> {
    self_addr: &'a str,
    zone: Option<&'a str>,
    state: RaftState,
    votes: bool,
    why: Option<&'a str>,
    reason: Option<&'static str>,
    remedy: Option<&'a Remedy>,
    term: u64,
    leader: Option<&'a str>,
    leader_heard_ms: Option<u64>,
    leader_since_ms: Option<u64>,
    commit_index: u64,
    applied_index: u64,
    last_index: u64,
    store_outdated: bool,
    members: Vec<MemberJson<'a>>,
    cut_lines: &'a [[String; 2]],
    needed: usize,
    reachable: usize,
    quorum: bool,
    survives_one_more_loss: bool,
    counters: Counters,
    disk: DiskJson,
    #[serde(skip_serializing_if = "Option::is_none")]
    etcd3: Option<Etcd3Json>,
}

impl<'a> RaftJson<'a> {
    pub(super) fn of(raft: &'a Raft) -> Self {
        Self {
            self_addr: &raft.self_addr,
            zone: raft.zone.as_deref(),
            state: raft.state,
            votes: raft.votes,
            why: raft.why.as_deref(),
            reason: raft.reason_code(),
            remedy: raft.remedy.as_ref(),
            term: raft.term,
            leader: raft.leader.as_deref(),
            leader_heard_ms: raft.leader_heard_ms,
            leader_since_ms: raft.leader_since_ms,
            commit_index: raft.commit_index,
            applied_index: raft.applied_index,
            last_index: raft.last_index,
            store_outdated: raft.store_outdated,
            members: raft.members.iter().map(MemberJson::of).collect(),
            cut_lines: &raft.cut_lines,
            needed: raft.needed,
            reachable: raft.reachable,
            quorum: raft.quorum,
            survives_one_more_loss: raft.survives_one_more_loss,
            counters: raft.counters,
            disk: DiskJson::of(&raft.disk),
            etcd3: raft.etcd3.as_ref().map(Etcd3Json::of),
        }
    }
}

/// An element of `raft.members`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct MemberJson<'a> {
    address: &'a str,
    name: Option<&'a Name>,
    this: bool,
    leader: bool,
    connected: bool,
    slow: bool,
    no_vote: bool,
    disk_fault: Option<DiskFault>,
    version: Option<&'a str>,
    commit_index: Option<u64>,
    told_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    links_made: Option<u64>,
}

impl<'a> MemberJson<'a> {
    pub(super) fn of(member: &'a RaftMember) -> Self {
        Self {
            address: &member.address,
            name: member.name.as_ref(),
            this: member.this,
            leader: member.leader,
            connected: member.connected,
            slow: member.is_slow,
            no_vote: member.no_vote,
            disk_fault: member.disk,
            version: member.version.as_deref(),
            commit_index: member.commit_index,
            told_ms: member.told_ms,
            links_made: member.links_made,
        }
    }
}

/// The object `raft.disk`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct DiskJson {
    sectors_today: u64,
    written_bytes: u64,
    syncs: u64,
    sync_last_us: u64,
    sync_max_us: u64,
    waiting_ms: u64,
    slow: bool,
}

impl DiskJson {
    pub(super) fn of(disk: &Disk) -> Self {
        Self {
            sectors_today: disk.sectors_today,
            written_bytes: disk.written_bytes,
            syncs: disk.syncs,
            sync_last_us: disk.sync_last_us,
            sync_max_us: disk.sync_max_us,
            waiting_ms: disk.waiting_ms,
            slow: disk.slow,
        }
    }
}

/// The object `raft.etcd3`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Etcd3Json {
    requests: u64,
    refused: u64,
    leases: u64,
    watches: u64,
}

impl Etcd3Json {
    pub(super) fn of(clients: &Etcd3Clients) -> Self {
        Self {
            requests: clients.requests,
            refused: clients.refused,
            leases: clients.leases,
            watches: clients.watches,
        }
    }
}
