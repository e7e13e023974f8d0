//! Proves that a binary on trial votes. The leader of each cluster reports how much of the log this
//! member has acknowledged. That includes the previous binary's acknowledgements, so only entries
//! written since the trial began are proof. Patroni writes every `loop_wait`.

use std::fs;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use pg_witness::appliance::update::LEFT_OUT;
use pg_witness::config::ClusterConfig;
use pg_witness::driver::derive_keys;
use pg_witness::reactor::{self, Timer};
use pg_witness::transport::utility_client::ask_status;
use pg_witness::util::limits::STATUS_TIME_MAX;
use pysyncobj::Key;
use pysyncobj::address::Address;
use pysyncobj::utility::{NodeState, StatusReply};

use crate::background;

/// The interval between two rounds of `status` requests.
const ASK_PAUSE: Duration = Duration::from_secs(1);

/// A proof that a leader has not given yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingProof {
    /// The reason.
    pub why: String,
    /// The kind of cause.
    pub blame: FailureCause,
}

/// Why a proof is missing, from the weakest to the strongest evidence against the new binary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureCause {
    /// The keys of the Raft passwords are still being derived, here and in the witness.
    Keys,
    /// The leader is connected to this member, but the cluster has had no writes.
    Idleness,
    /// A member that could confirm it has not answered.
    Silence,
    /// The leader cannot rely on this member, or all members replied and none is the leader.
    Program,
}

impl FailureCause {
    fn because(self, why: impl Into<String>) -> MissingProof {
        MissingProof {
            why: why.into(),
            blame: self,
        }
    }
}

type SharedMissingProof = Arc<Mutex<Option<MissingProof>>>;

/// Queries the leaders on a separate thread until all have confirmed. Dropping it stops the thread.
pub struct VoteProof(SharedMissingProof);

impl VoteProof {
    /// Starts to query the leaders.
    pub fn begin(clusters: &[ClusterConfig]) -> Self {
        let clusters = without(&fs::read_to_string(LEFT_OUT).unwrap_or_default(), clusters);
        let missing = FailureCause::Keys.because("no Raft leader has been queried yet");
        let missing = Arc::new(Mutex::new(Some(missing)));
        let shared = missing.clone();
        background::spawn("proof", move || {
            reactor::block_on(ask_all(clusters, &shared))
        });
        Self(missing)
    }

    /// Returns the missing proof, or `None` once all leaders have confirmed.
    pub fn missing(&self) -> Option<MissingProof> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

/// Returns the clusters that are not `left_out`, or all if none would remain. A cluster that the update
/// itself has cut off is not among those, because the list precedes the trial.
fn without(left_out: &str, clusters: &[ClusterConfig]) -> Vec<ClusterConfig> {
    let is_kept = |cluster: &&ClusterConfig| left_out.lines().all(|it| it != cluster.name);
    let kept = Vec::from_iter(clusters.iter().filter(is_kept).cloned());
    if kept.is_empty() {
        clusters.into()
    } else {
        kept
    }
}

async fn ask_all(clusters: Vec<ClusterConfig>, missing: &SharedMissingProof) {
    let derivations = clusters
        .into_iter()
        .map(UnprovenCluster::new)
        .map(reactor::spawn);
    let mut open = Vec::new();
    for derivation in Vec::from_iter(derivations) {
        open.push(derivation.await);
    }
    let set = |it| *missing.lock().unwrap_or_else(PoisonError::into_inner) = it;
    set(Some(
        FailureCause::Silence.because("no Raft leader has replied yet"),
    ));
    loop {
        // By the first reply, all entries that the previous binary acknowledged are committed.
        Timer::after(ASK_PAUSE).await;
        if Arc::strong_count(missing) < 2 {
            return;
        }
        set(ask_each(&mut open).await);
        if open.is_empty() {
            return;
        }
    }
}

/// Queries all clusters concurrently, because each proof must wait for Patroni's next write. Leaves
/// the unconfirmed clusters in `open`. Returns the missing proof that is the strongest evidence
/// against the new binary.
async fn ask_each(open: &mut Vec<UnprovenCluster>) -> Option<MissingProof> {
    let asked: Vec<_> = open
        .drain(..)
        .map(|cluster| reactor::spawn(cluster.ask()))
        .collect();
    let mut missing = Vec::new();
    for answer in asked {
        if let Some((cluster, proof)) = answer.await {
            open.push(cluster);
            missing.push(proof);
        }
    }
    missing.into_iter().max_by_key(|proof| proof.blame)
}

/// A cluster whose leader has not confirmed yet.
struct UnprovenCluster {
    config: ClusterConfig,
    keys: Vec<Arc<Key>>,
    /// The last log index that the previous binary may have acknowledged.
    held_before: Option<u64>,
}

impl UnprovenCluster {
    async fn new(config: ClusterConfig) -> Self {
        Self {
            keys: derive_keys(config.password.clone()).await,
            config,
            held_before: None,
        }
    }

    /// Queries the cluster's members. Returns `None` if the leader has confirmed.
    async fn ask(mut self) -> Option<(Self, MissingProof)> {
        let answer = confirmed(&self.config, &self.keys, &mut self.held_before).await;
        let mut missing = answer.err()?;
        missing.why = format!("{}: {}", self.config.name, missing.why);
        Some((self, missing))
    }
}

/// Checks whether the cluster's leader confirms this member's vote.
async fn confirmed(
    cluster: &ClusterConfig,
    keys: &[Arc<Key>],
    held_before: &mut Option<u64>,
) -> Result<(), MissingProof> {
    if cluster.partner_addrs.is_empty() {
        return Ok(());
    }
    let (mut of_leader, mut silent) = (None, None);
    for partner in &cluster.partner_addrs {
        let Ok(status) = ask_status(partner, keys, STATUS_TIME_MAX).await else {
            let why = format!("{partner}, which may be the Raft leader, does not answer");
            silent = Some(FailureCause::Silence.because(why));
            continue;
        };
        let held_before = match status.state {
            NodeState::Leader => *held_before.get_or_insert(status.commit_idx),
            _ => 0,
        };
        match judge(&status, &cluster.self_addr, held_before) {
            PartnerAnswer::Confirms => return Ok(()),
            PartnerAnswer::Denies(why) => {
                of_leader = Some(FailureCause::Program.because(format!("{partner} {why}")));
            }
            PartnerAnswer::LacksWrites => {
                of_leader.get_or_insert(
                    FailureCause::Idleness.because("the DCS has had no writes since it started"),
                );
            }
            PartnerAnswer::DoesNotLead => {}
        }
    }
    let missing = of_leader.or(silent);
    Err(missing.unwrap_or_else(|| FailureCause::Program.because("there is no Raft leader")))
}

/// The evidence about this member's vote in a partner's `status`.
#[derive(Debug, PartialEq, Eq)]
enum PartnerAnswer {
    /// The partner leads and confirms this member, or follows this member.
    Confirms,
    /// The partner leads and cannot rely on this member, for this reason.
    Denies(String),
    /// The partner leads, but has committed no entry that only the new binary can have
    /// acknowledged.
    LacksWrites,
    /// The partner is not the leader, so another one must be queried.
    DoesNotLead,
}

/// Evaluates a partner's `status`. `held_before` is the last log index that the previous binary may
/// have acknowledged.
fn judge(status: &StatusReply, me: &Address, held_before: u64) -> PartnerAnswer {
    if status.leader.as_ref() == Some(me) && status.has_quorum {
        // This member is the leader, so the others have elected it.
        return PartnerAnswer::Confirms;
    }
    if status.state != NodeState::Leader {
        return PartnerAnswer::DoesNotLead;
    }
    let us = status
        .partners
        .iter()
        .find(|partner| partner.address == *me);
    match us {
        // The group does not need our vote (`vote: auto`).
        None => PartnerAnswer::Confirms,
        Some(us) if !us.connected => {
            PartnerAnswer::Denies("is the Raft leader and is not connected to this member".into())
        }
        Some(us) if us.matched.unwrap_or(0) > held_before => PartnerAnswer::Confirms,
        Some(_) if status.commit_idx <= held_before => PartnerAnswer::LacksWrites,
        Some(us) => PartnerAnswer::Denies(format!(
            "is the Raft leader, and this member has acknowledged only {} of {} entries",
            us.matched.unwrap_or(0),
            status.commit_idx
        )),
    }
}

#[cfg(test)]
mod tests {
    use pg_witness::config::{self, ConfigSource, Env};
    use pysyncobj::ids::Term;
    use pysyncobj::utility::PartnerStatus;

    use super::*;

    #[test]
    fn each_cluster_is_asked_in_each_round() {
        let env: Env = [("HOME", "/")].into_iter().collect();
        let config = config::load(&ConfigSource::default(), &env).unwrap();
        let cluster = |name: &str, partners: &[&str]| {
            let partners = partners.iter().map(|partner| partner.parse().unwrap());
            reactor::block_on(UnprovenCluster::new(ClusterConfig {
                name: name.into(),
                partner_addrs: partners.collect(),
                ..config.clusters[0].clone()
            }))
        };
        // Nobody listens there.
        let silent = ["127.0.0.1:1"];
        let mut open = vec![
            cluster("a", &silent),
            cluster("b", &[]),
            cluster("c", &silent),
        ];
        let missing = reactor::block_on(ask_each(&mut open)).unwrap();
        assert!(missing.why.ends_with("does not answer") && missing.blame == FailureCause::Silence);
        let left: Vec<_> = open.iter().map(|it| it.config.name.as_str()).collect();
        assert_eq!(left, ["a", "c"]);
        open.clear();
        assert_eq!(reactor::block_on(ask_each(&mut open)), None);
    }

    #[test]
    fn at_least_one_cluster_must_prove_the_vote() {
        let env: Env = [("HOME", "/")].into_iter().collect();
        let config = config::load(&ConfigSource::default(), &env).unwrap();
        let clusters = ["a", "ab"].map(|name| ClusterConfig {
            name: name.into(),
            ..config.clusters[0].clone()
        });
        for (left_out, expected) in [("", "a ab"), ("a\n", "ab"), ("a\nab\n", "a ab")] {
            let names = without(left_out, &clusters).into_iter().map(|it| it.name);
            assert_eq!(Vec::from_iter(names).join(" "), expected);
        }
    }

    fn address(name: &str) -> Address {
        format!("{name}:2222").parse().unwrap()
    }

    /// Returns the `status` of `a`, which leads `b` and `c` and reports the same progress for both.
    fn leads(connected: bool, matched: Option<u64>, commit_idx: u64) -> StatusReply {
        let partner = |name| PartnerStatus {
            address: address(name),
            connected,
            next: None,
            matched,
        };
        StatusReply {
            version: "0.3.17".into(),
            this: Some(address("a")),
            state: NodeState::Leader,
            leader: None,
            has_quorum: true,
            has_vote: true,
            leader_is_silent: false,
            disk_fault: None,
            missing_passwords: Default::default(),
            etcd3: None,
            partners: vec![partner("b"), partner("c")],
            readonly: Vec::new(),
            log_len: 9,
            last_applied: commit_idx,
            commit_idx,
            raft_term: Term::ZERO,
            leader_commit_idx: None,
            uptime_s: 0,
            self_code_version: 0,
            enabled_code_version: 0,
        }
    }

    #[test]
    fn only_new_entries_prove_the_vote() {
        let follows = StatusReply {
            state: NodeState::Follower,
            ..leads(true, Some(9), 9)
        };
        for (status, expected) in [
            (leads(true, Some(8), 9), "Confirms"),
            // The leader still reports the previous binary's acknowledgements.
            (leads(true, Some(7), 7), "LacksWrites"),
            (leads(true, Some(7), 8), "Denies"),
            (leads(true, None, 8), "Denies"),
            (leads(false, Some(8), 9), "Denies"),
            (follows, "DoesNotLead"),
        ] {
            let told = format!("{:?}", judge(&status, &address("c"), 7));
            assert!(told.starts_with(expected), "{told}, not {expected}");
        }
    }
}
