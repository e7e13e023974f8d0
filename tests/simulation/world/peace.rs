//! The checks and the membership changes that follow the end of all faults.

use std::time::Duration;

use pg_witness::reactor::simulated::{self, network};
use pysyncobj::address::Address;
use rand::RngExt as _;

use super::second::{COMMITS_WITHIN, Second};
use super::{WATCH, World, client_host};
use crate::cast::Kind;
use crate::client;
use crate::faults::LostFile;
use crate::incidents::Incident;
use crate::journal;
use crate::node::{Node, View};
use crate::oracle::{self, Violation, ensure};

/// S18: a healed majority leads and commits within this time.
const HEALED_TIME: Duration = Duration::from_secs(10);

/// The recovery limit if the quorum needs a connection between two PySyncObj nodes. It covers the
/// kernel's retransmission backoff of up to 64 s, during which PySyncObj does not redial (H22),
/// then the next dial and three elections.
const PYSYNCOBJ_HEALED_TIME: Duration = Duration::from_secs(64 + 5 + 5);

/// Returns the time that the client may need to find the leader: one lost write, and a timeout for
/// every other member.
const fn client_time(members: usize) -> Duration {
    Duration::from_millis(2_000 + 500 * (members as u64 - 1))
}

/// How long a member may take to be added or removed in a healthy cluster.
const CHANGE_TIME: Duration = Duration::from_secs(60);

/// The time limit for the witness to withdraw or offer its vote in a healthy cluster. An
/// interruption restarts the witness's timer.
const RULE_TIME: Duration = Duration::from_secs(180);

/// The time limit for all members to catch up, including non-voters.
const SETTLING_TIME: Duration = Duration::from_secs(120);

/// How long restarted witnesses are observed.
const RESTARTED_TIME: Duration = Duration::from_secs(10);

/// The time after the last write within which all members must agree. A partitioned candidate may
/// force another election, and the kernel may delay a PySyncObj node's dial by two minutes (H22).
const LEVEL_TIME: Duration = Duration::from_secs(150);

impl World {
    /// Ends all faults, and returns the time until the next commit.
    pub(super) fn heal(&mut self) -> Result<Duration, Violation> {
        journal::write("WORLD all is well from now on");
        network::heal();
        self.revive();
        self.correct_address();
        for n in 0..self.members.len() {
            self.mend(n);
            self.start(n);
        }
        let (healed, before) = (simulated::passed(), self.history.acknowledged.get());
        let history = self.history.clone();
        let mut bound = HEALED_TIME;
        let mut recovered = false;
        while !recovered && simulated::passed() < healed + PYSYNCOBJ_HEALED_TIME {
            let commits = || history.acknowledged.get() > before;
            // One PySyncObj node can crash another (H3).
            self.revive();
            recovered = self.nodes.run_until(WATCH, commits);
            self.look()?;
            if self.needs_pysyncobj() {
                bound = PYSYNCOBJ_HEALED_TIME;
            }
        }
        let took = simulated::passed().saturating_sub(healed);
        let bound = bound + client_time(self.members.len());
        let holds = recovered && took <= bound;
        let what = || {
            let verdict = if recovered { "late" } else { "never" };
            format!("S18: healed at {healed:?}, committed {verdict}, after {took:?}")
        };
        // H21: after a rollback without a voting witness, the leader's log may end before its
        // follower's snapshot. PySyncObj does not recover from that.
        match self.voting_witnesses() {
            0 => oracle::ensure_data(holds, what)?,
            _ => ensure(holds, what)?,
        }
        self.second_commits()?;
        Ok(took)
    }

    /// S12: the witness's faults do not stop the second cluster from committing.
    fn second_commits(&mut self) -> Result<(), Violation> {
        let acknowledged = |world: &Self| world.second.as_ref().map(Second::acknowledged);
        let (since, before) = (simulated::passed(), acknowledged(self));
        while before.is_some() && acknowledged(self) == before {
            self.pass(WATCH)?;
            ensure(simulated::passed() < since + COMMITS_WITHIN, || {
                format!("S12: the second cluster has committed nothing for {COMMITS_WITHIN:?}")
            })?;
        }
        Ok(())
    }

    /// Returns `true` if an election needs a connection between two PySyncObj nodes. That is so if
    /// the only witness has no vote (S2, S7, S13) or is not listed by all, or if, among four or
    /// more members, the best candidates reach no quorum through witnesses. During a membership
    /// change the members disagree on the quorum.
    fn needs_pysyncobj(&self) -> bool {
        self.faults.is_changing()
            || self.voting_witnesses() == 0
            || !self.wins_by_witnesses()
            || self.waits_for_pysyncobj()
    }

    /// Whether a PySyncObj node leads four or more. With the witness alone it has no majority,
    /// and keeps the witness from an election until it gives up after 30 s (spec 5.5).
    fn waits_for_pysyncobj(&self) -> bool {
        let mut members = self.members.iter();
        self.faults.present() > 3
            && members.any(|member| {
                !self.registry.is_witness(member.host())
                    && member.view().is_some_and(|view| view.leads.is_some())
            })
    }

    /// Returns the number of running, voting witnesses that all other members list.
    pub(super) fn voting_witnesses(&self) -> usize {
        let views = self.views();
        let listed = |address: &Address| views.iter().all(|view| view.members.contains(address));
        let voting = |member: &dyn Node| {
            listed(member.address()) && member.view().is_some_and(|view| view.votes)
        };
        let members = self.members.iter();
        let witnesses = members.filter(|member| self.registry.is_witness(member.host()));
        witnesses.filter(|member| voting(member.as_ref())).count()
    }

    /// Returns `true` if a member can be elected without a connection between two PySyncObj nodes,
    /// or if some members are still down.
    fn wins_by_witnesses(&self) -> bool {
        let members = self.members.iter().filter_map(|member| {
            let is_witness = self.registry.is_witness(member.host());
            member.view().map(|view| (is_witness, view))
        });
        let members: Vec<(bool, View)> = members.collect();
        let present = self.faults.present();
        let wins = |(is_witness, candidate): &(bool, View)| {
            // The voters include the candidate itself.
            let voters = members.iter().filter(|(witness, view)| {
                let linked = *is_witness || *witness || std::ptr::eq(view, candidate);
                linked && view.votes && view.end <= candidate.end
            });
            2 * voters.count() > present
        };
        members.len() < present || members.iter().any(wins)
    }

    /// Whether a witness, or else a PySyncObj node that knows who leads, holds the lease.
    fn holds_lease(&self, witness: bool) -> bool {
        let members = self.members.iter();
        let mut asked = members.filter(|m| self.registry.is_witness(m.host()) == witness);
        asked.any(|member| {
            let view = member.view();
            let holder = view.filter(|view| view.store.contains_key(client::LEASE));
            holder.is_some_and(|view| witness || !self.misses_leader(&view))
        })
    }

    /// Returns `true` if `other` does not list the PySyncObj leader, having lost its `add` (H15).
    /// It follows again once a listed member is elected. Its log lags during writes, so it must
    /// match the others only when the cluster is idle.
    fn misses_leader(&self, other: &View) -> bool {
        let members = self.members.iter();
        let mut data_nodes = members.filter(|m| !self.registry.is_witness(m.host()));
        data_nodes.any(|member| {
            let leads = member.view().is_some_and(|view| view.leads.is_some());
            leads && !other.members.contains(member.address())
        })
    }

    /// Runs without faults until all members agree.
    pub(super) fn settle(&mut self) -> Result<(), Violation> {
        let started = simulated::passed();
        let present = self.faults.present();
        let all_vote =
            |views: &[View]| views.len() == present && views.iter().all(|view| view.votes);
        let second_votes = |world: &Self| world.second.as_ref().is_none_or(Second::all_vote);
        let mut half = None;
        while !(all_vote(&self.views()) && second_votes(self)) {
            self.revive();
            self.pass(WATCH)?;
            if simulated::passed() >= started + SETTLING_TIME / 2 {
                half = half.or(Some(self.history.acknowledged.get()));
            }
            if simulated::passed() >= started + SETTLING_TIME {
                self.recovers_where_others_commit(half.unwrap_or_default())?;
            }
            oracle::ensure_data(simulated::passed() < started + SETTLING_TIME, || {
                format!(
                    "S7: not all vote {SETTLING_TIME:?} after all was well: {:?}",
                    self.views()
                )
            })?;
        }
        // The lease is left to expire.
        self.history.refreshing.set(false);
        let from = self.history.tried_refresh.get().unwrap_or_default();
        let until = from + oracle::lease_wait();
        let until = until.max(started + oracle::lease_wait());
        while self.holds_lease(true) || self.holds_lease(false) {
            self.revive();
            self.pass(WATCH)?;
            // A PySyncObj node may not even be connected until then (H22).
            let patience = match self.holds_lease(true) {
                true => Duration::ZERO,
                false => LEVEL_TIME,
            };
            oracle::ensure_data(simulated::passed() < until + patience, || {
                format!("S8: a key last refreshed at {from:?} is still there")
            })?;
        }
        self.history.refreshing.set(true);
        // Stop the writes, and let replication complete.
        self.nodes.freeze(client_host());
        self.set_writing(false);
        self.pass(Duration::from_secs(3))?;
        let silent = simulated::passed();
        let second_is_level = |world: &Self| world.second.as_ref().is_none_or(Second::are_level);
        while !(oracle::are_level(&self.views()) && second_is_level(self))
            && simulated::passed() < silent + LEVEL_TIME
        {
            self.pass(WATCH)?;
        }
        oracle::settled_connections(1 + usize::from(self.second.is_some()))?;
        oracle::settled(&self.views(), &self.history)?;
        if let Some(second) = &mut self.second {
            second.settled()?;
        }
        self.keep_backups();
        self.nodes.thaw(client_host());
        self.set_writing(true);
        self.faults.end();
        self.incidents.end();
        self.registry.end();
        self.oracle.end(&self.members);
        Ok(())
    }

    /// S7: a witness that all members list regains its vote if they have committed since `before`
    /// was acknowledged. The only excuse is a lost dump, without which the leader has no snapshot
    /// to send (H31).
    fn recovers_where_others_commit(&self, before: u64) -> Result<(), Violation> {
        let commit = self.history.acknowledged.get() > before;
        let views = self.views();
        let mut witnesses = self.members.iter().filter(|member| {
            let listed = |view: &View| view.members.contains(member.address());
            views.iter().all(listed) && member.view().is_some_and(|view| view.recovers)
        });
        let waits = witnesses.next().filter(|_| commit);
        let excused = self.incidents.has(&Incident::LostState);
        ensure(waits.is_none() || excused, || {
            let name = waits.map(|member| member.name());
            format!("S7: others commit, and {name:?} has no vote for {SETTLING_TIME:?}")
        })
    }

    fn set_writing(&self, writing: bool) {
        self.history.writing.set(writing);
        self.registry.ha.is_silent.set(!writing);
        self.registry.record.is_silent.set(!writing);
        if let Some(second) = &self.second {
            second.set_writing(writing);
        }
    }

    /// Restarts all witnesses, which must keep their durable state even after PySyncObj lost data.
    pub(super) fn restart_witnesses(&mut self) -> Result<(), Violation> {
        journal::write("WORLD the witnesses are started again");
        for n in 0..self.members.len() {
            if self.registry.is_witness(self.members[n].host()) {
                self.stop(n, false);
                self.start(n);
            }
        }
        self.pass(RESTARTED_TIME)
    }

    /// Adds or removes the third data node of a settled cluster. The witness's vote must follow.
    pub(super) fn change_members(&mut self) -> Result<(), Violation> {
        let Some(third) = self.third else {
            return Ok(());
        };
        // Sometimes leave the membership unchanged.
        if self.rng.random_bool(0.3) {
            return Ok(());
        }
        let comes = self.third_comes_or_goes(third);
        let address = self.members[third].address().clone();
        self.have_changed(&address, comes)?;
        // Sometimes start the next faults before the witness has reacted.
        if self.rng.random_bool(0.5) {
            self.await_rule()?;
        }
        Ok(())
    }

    /// Starts or permanently stops the third data node, and returns `true` if it started. The
    /// caller changes the membership.
    pub(super) fn third_comes_or_goes(&mut self, third: usize) -> bool {
        let comes = self.faults.absent().is_some();
        let what = if comes { "added" } else { "removed" };
        journal::write(&format!("WORLD {} is {what}", self.members[third].name()));
        if comes {
            self.faults.set_absent(None);
            self.start(third);
        } else {
            self.stop(third, false);
            self.members[third].loses(LostFile::All);
            self.faults.set_absent(Some(third));
        }
        comes
    }

    /// Removes and reinstalls the witness of a settled cluster, as after a lost SD card. The
    /// witness must rejoin.
    pub(super) fn renew_witness(&mut self) -> Result<(), Violation> {
        if self.kind != Kind::NewWitness || self.rng.random_bool(0.3) {
            return Ok(());
        }
        let witness = self.members.len() - 1;
        let name = self.members[witness].name();
        journal::write(&format!("WORLD {name} is removed and set up anew"));
        self.stop(witness, true);
        self.members[witness].disk().unwrap().wipe();
        self.backups[witness] = None;
        self.forgets(witness);
        let address = self.members[witness].address().clone();
        self.have_changed(&address, false)
    }

    /// The members without this one.
    pub(super) fn others(&self, address: &Address) -> Vec<Address> {
        let members = self.members.iter().map(|member| member.address());
        members.filter(|other| *other != address).cloned().collect()
    }

    /// A member is added or removed, by an operator.
    pub(super) fn have_changed(&mut self, who: &Address, comes: bool) -> Result<(), Violation> {
        let (registry, mut asked) = (self.registry.clone(), self.others(who));
        // A member that was added during the faults may be the leader by now.
        asked.extend(comes.then(|| who.clone()));
        let change = self.nodes.spawn(
            client_host(),
            client::change_members(registry, asked, who.clone(), comes),
        );
        let started = simulated::passed();
        while !change.is_finished() {
            self.revive();
            self.pass(WATCH)?;
            ensure(simulated::passed() < started + CHANGE_TIME, || {
                let what = if comes { "added" } else { "removed" };
                format!("S17: {who} cannot be {what}")
            })?;
        }
        Ok(())
    }

    /// Waits until the witness has joined or left, as the number of data nodes requires.
    fn await_rule(&mut self) -> Result<(), Violation> {
        let wanted = self.faults.absent().is_some();
        let witness = self.members.last().unwrap().address().clone();
        let started = simulated::passed();
        let follows = |views: &[View]| {
            let mut lists = views.iter().map(|view| view.members.contains(&witness));
            lists.all(|listed| listed == wanted)
        };
        while !follows(&self.views()) {
            self.revive();
            self.pass(WATCH)?;
            oracle::ensure_data(simulated::passed() < started + RULE_TIME, || {
                format!(
                    "vote: auto: the vote is wanted: {wanted}; {RULE_TIME:?} after all was well: {:?}",
                    self.views()
                )
            })?;
        }
        let followed = simulated::passed().saturating_sub(started);
        journal::write(&format!(
            "WORLD the witness has followed after {followed:?}"
        ));
        Ok(())
    }

    fn keep_backups(&mut self) {
        for (member, kept) in self.members.iter().zip(&mut self.backups) {
            if kept.is_none() || self.rng.random_bool(0.3) {
                let term = member.view().map_or(0, |view| view.end.0);
                *kept = Some((member.backup(), term));
            }
        }
    }
}
