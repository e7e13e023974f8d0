//! S32 (the resting witness): a witness crashes with unwritten entries, and the servers' disks may be reverted or lost.
//! `sync_pair` checks that no commit is lost, and the oracle that each new Raft leader has all entries but those of
//! the stated window.

use std::time::Duration;

use pg_witness::reactor::simulated;

use super::releases::seconds;
use super::{Measured, Role, Roles, Rows, World};
use crate::node::Backup;
use crate::oracle::{Violation, ensure};
use crate::positions::Positions;
use crate::sync_pair::Position;

/// The time between two batches, a heartbeat, and a sync.
const BATCH_TIME: Duration = Duration::from_millis(2_250);

/// The time in which two members that can elect a leader have done so (S18).
const ELECTION_TIME: Duration = seconds(10);

/// The state in which the first server returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Intact,
    /// The server has lost its power first, so the last commits have needed the witness.
    Lagging,
    Reverted,
    Wiped,
}

/// The way in which the intact server is absent.
#[derive(Debug, Clone, Copy)]
enum Absence {
    PowerCut,
    /// The server's messages of the old term arrive when it returns.
    Partition,
    /// The server also believes that the Raft leader has not changed.
    Pause,
}

/// A server's disk at one time.
struct Snapshot(Backup, Position);

impl World {
    /// All hosts lose their power, and one server returns only after a minute. Measures the time from then to a commit.
    pub(super) fn resting_witness_crashes(
        &mut self,
        mut rows: Rows,
    ) -> Result<Measured, Violation> {
        let fate = rows.pick(&[Fate::Reverted, Fate::Intact, Fate::Lagging, Fate::Wiped]);
        let positions = rows.pick(&Positions::ALL);
        let role = rows.pick(&[Role::Primary, Role::Standby]);
        let leader = rows.pick(&[Role::Primary, Role::Standby]);
        let has_neighbour = rows.pick(&[false, true]);
        // A slow card also makes the witness reserve terms (S23).
        let sync = Duration::from_millis(rows.pick(&[15, 300]));
        self.registry.has_resting_neighbour.set(has_neighbour);
        self.start_pair(false);
        let roles = self.stage_pair(leader)?;
        let (first, witness) = (roles[role], roles[Role::Witness]);
        self.await_rest(witness)?;
        let earlier = Positions::read(self.members[witness].as_ref()).unwrap();
        self.stop(witness, false);
        self.members[witness].disk().unwrap().set_delay(sync, sync);
        self.start(witness);
        self.await_rest(witness)?;
        let row = self.begin_row(format!("{fate:?} server, {positions:?} positions"));

        let snapshot = self.snapshot(first);
        self.pass(self.registry.pair.settings.get().loop_wait + seconds(5))?;
        self.pass_between(seconds(0), seconds(20))?;
        // With several sites a position waits for the shared write, and a torn block costs one write more.
        let batches = 1 + u32::from(has_neighbour) + u32::from(positions == Positions::Torn);
        let before_window = self.oracle.completed.clone();
        self.pass(BATCH_TIME * batches + sync)?;
        if fate == Fate::Lagging {
            self.stop(first, true);
            self.pass_between(seconds(1), seconds(4))?;
        }
        roles.0.into_iter().for_each(|n| self.stop(n, true));
        positions.apply(self.members[witness].as_ref(), &earlier);
        match fate {
            Fate::Intact | Fate::Lagging => {}
            Fate::Reverted => {
                self.revert(first, &snapshot);
                self.oracle.completed = before_window;
            }
            Fate::Wiped => {
                self.members[first].disk().unwrap().wipe();
                self.forgets(first);
            }
        }
        [first, witness].into_iter().for_each(|n| self.start(n));
        let must_elect = positions.is_usable() && matches!(fate, Fate::Intact | Fate::Lagging);
        let time = self.time_until(ELECTION_TIME + sync * 10, |it| it.leader().is_some())?;
        ensure(self.leader().is_some() || !must_elect, || {
            format!("S32: {row}: no Raft leader after {time:?}")
        })?;
        self.pass(seconds(60))?;
        if self.leader().is_none() {
            for n in [first, witness] {
                let (_, status) = self.arming(n).unwrap_or_default();
                let advice = self.recovery_advice(n);
                ensure(advice.contains("pg-witness recover"), || {
                    format!("S32: {row}: member {n} advises {advice:?}; {status}")
                })?;
            }
        }
        let began = simulated::passed();
        // With only one voter left, the operator must recover.
        if positions.is_usable() || fate != Fate::Wiped {
            self.await_commit(roles, &row)?;
        }
        Ok(self.count_releases(row, simulated::passed() - began))
    }

    /// S13: the group has continued without the last batch. Measures the time until the intact server's member has the
    /// group's log.
    pub(super) fn intact_server_returns(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let absence = rows.pick(&[Absence::Pause, Absence::Partition, Absence::PowerCut]);
        let role = rows.pick(&[Role::Standby, Role::Primary]);
        let leader = rows.pick(&[Role::Primary, Role::Standby]);
        let longest_wait = rows.pick(&[seconds(1), seconds(20)]);
        self.start_pair(false);
        let roles = self.stage_pair(leader)?;
        let (first, witness) = (roles[role], roles[Role::Witness]);
        let (intact, snapshot) = (1 - first, self.snapshot(first));
        self.pass(self.registry.pair.settings.get().loop_wait + seconds(15))?;
        let row = format!("{role:?} reverted, {absence:?} of the other, Raft leader {leader:?}");
        let row = self.begin_row(row);
        // The witness misses more entries than the group commits until the intact server returns.
        self.isolate(roles, witness, true);
        self.pass(self.registry.pair.settings.get().loop_wait * 3)?;
        let last_term = self.members[intact].view().unwrap().end.0;
        self.stop(first, true);
        match absence {
            Absence::PowerCut => self.stop(intact, true),
            Absence::Partition => {}
            Absence::Pause => self.nodes.freeze(self.members[intact].host()),
        }
        self.isolate(roles, witness, false);
        self.isolate(roles, intact, true);
        self.revert(first, &snapshot);
        let missed = self.members[witness].view().unwrap().end;
        self.oracle.completed.clear();
        self.oracle.abandoned_term = last_term;
        self.start(first);
        let has_continued = |it: &Self, n: usize| {
            let view = it.members[n].view();
            view.is_some_and(|view| view.end.0 > missed.0 && view.commit > missed.1)
        };
        self.time_until(seconds(30), |it| has_continued(it, witness))?;
        self.pass_between(Duration::ZERO, longest_wait)?;
        self.heal_pair(roles);
        let follows = |it: &Self| has_continued(it, intact);
        let time = self.time_until(seconds(120), follows)?;
        ensure(time <= seconds(10), || {
            format!("S13: {row}: the intact server has followed after {time:?}")
        })?;
        self.await_commit(roles, &row)?;
        Ok(self.count_releases(row, time))
    }

    fn isolate(&self, roles: Roles, n: usize, is_cut: bool) {
        let others = roles.0.into_iter().filter(|other| *other != n);
        others.for_each(|other| self.set_cut([n, other], [is_cut; 2]));
    }

    fn await_rest(&mut self, witness: usize) -> Result<(), Violation> {
        let host = self.members[witness].host();
        let rests = |it: &Self| {
            let member = it.registry.witness(host);
            member.is_some_and(|it| it.local_state_for_tests().borrow().has_unwritten())
        };
        self.time_until(seconds(180), rests)?;
        ensure(rests(self), || "S32: the witness does not rest".into())
    }

    fn snapshot(&self, n: usize) -> Snapshot {
        let member = &self.members[n];
        Snapshot(
            member.backup(),
            self.registry.pair.server(member.host()).postgres.end,
        )
    }

    fn revert(&mut self, n: usize, Snapshot(backup, end): &Snapshot) {
        self.members[n].restore(backup);
        self.registry.pair.revert(self.members[n].host(), *end);
        self.forgets(n);
    }

    /// Returns what the status of a member without a quorum advises.
    fn recovery_advice(&mut self, n: usize) -> String {
        let host = self.members[n].host();
        let member = self.registry.witness(host).unwrap();
        let asks = self.nodes.spawn(host, async move {
            format!("{:?}", member.assess(&[], Duration::ZERO).raft.recovery)
        });
        assert!(self.nodes.run_until(seconds(1), || asks.is_finished()));
        smol::block_on(asks)
    }

    /// Ends all faults, and waits until PostgreSQL commits again and all members vote.
    fn await_commit(&mut self, roles: Roles, row: &str) -> Result<(), Violation> {
        self.heal_pair(roles);
        let pair = self.registry.pair.clone();
        let commits = pair.commits.get();
        let is_well = |it: &Self| {
            let votes = it.views().iter().filter(|view| view.votes).count();
            pair.commits.get() > commits && votes == 3
        };
        self.time_until(seconds(120), is_well)?;
        ensure(is_well(self), || {
            format!("S18: {row}: the cluster has not recovered")
        })
    }
}
