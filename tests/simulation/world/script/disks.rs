//! A slow disk causes only bounded delays (S23). An unwritable disk closes no connection (S14) and
//! demotes no primary (S31).

use std::time::Duration;

use rand::RngExt as _;

use super::releases::seconds;
use super::{Measured, Role, Rows, WRITE_TIME_MAX, World};
use crate::journal;
use crate::oracle::{Violation, ensure};

/// How long each sync of a worn card takes.
pub(super) const SYNCS_MS: [u64; 3] = [600, 1_200, 3_000];

/// How long the standby receives nothing before the Raft leader fails.
const MISSED_TIME: Duration = Duration::from_millis(600);

/// The witness's longest election timeout, and the election.
const WITNESS_ELECTION_TIME: Duration = Duration::from_secs(5);

/// The number of syncs in which the witness stores what a failed leader has sent.
const PENDING_SYNCS: u32 = 3;

/// How long a disk hangs.
const HANG: Duration = Duration::from_secs(30);

/// A sync that does not end by itself.
const FOR_EVER: Duration = Duration::from_secs(3_600);

/// How long after its start a witness with a slow disk may acknowledge nothing, in syncs.
const RETURN_SYNCS: u32 = 8;

/// How long a disk cannot be written.
const UNWRITABLE_TIME: Duration = Duration::from_secs(500);

/// The maximum number of log lines about an unwritable disk.
const UNWRITABLE_LINES_MAX: usize = 6;

impl World {
    /// Sets a member's sync latency, and waits for a few syncs.
    pub(super) fn slow_down(&mut self, n: usize, sync: Duration) -> Result<(), Violation> {
        self.members[n].disk().unwrap().set_delay(sync, sync);
        self.pass(Duration::from_secs(25))?;
        self.registry.patronis.take_longest_refresh();
        Ok(())
    }

    /// Measures the time to the next leader: from the power cut, or from the end of a hang.
    pub(super) fn leader_dies(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let syncs = SYNCS_MS.map(|ms| Some(Duration::from_millis(ms)));
        let sync = rows.pick(&[syncs[0], syncs[1], syncs[2], None]);
        let roles = self.stage(Role::Primary)?;
        let [dead, survivor, witness] = roles.0;
        let misses_write = sync.is_some() && rows.pick(&[false, true]);
        if misses_write {
            self.registry.patronis.loop_wait.set(MISSED_TIME / 2);
        }
        let loop_wait = self.registry.patronis.loop_wait.get();
        let row = match sync {
            Some(sync) if misses_write => format!("syncs of {sync:?}, the standby misses a write"),
            Some(sync) => format!("syncs of {sync:?}, loop_wait {loop_wait:?}"),
            None => format!("a hang of {HANG:?}"),
        };
        let row = self.begin_row(row);
        let mut limit = if let Some(sync) = sync {
            self.slow_down(witness, sync)?;
            if misses_write {
                self.set_cut([dead, survivor], [true; 2]);
                self.pass(MISSED_TIME)?;
            }
            self.stop(dead, true);
            Duration::from_secs(if sync.as_secs() < 3 { 2 } else { 5 })
        } else {
            let disk = self.members[witness].disk().unwrap();
            disk.set_delay(FOR_EVER, FOR_EVER);
            let before = self.rng.random_range(Duration::ZERO..HANG);
            self.pass(before)?;
            self.stop(dead, true);
            self.pass(HANG - before)?;
            self.mend(witness);
            Duration::from_secs(5)
        };
        let has_leader = |world: &Self| world.leader().is_some();
        let mut time = self.time_until(limit, has_leader)?;
        let log_end = |n: usize| self.members[n].view().map(|it| it.end);
        // Only the witness can win now. Its election timer starts when its pending writes are durable.
        if let Some(sync) = sync
            && !has_leader(self)
            && log_end(witness) > log_end(survivor)
        {
            limit = WITNESS_ELECTION_TIME + PENDING_SYNCS * sync;
            time += self.time_until(limit.saturating_sub(time), has_leader)?;
        }
        ensure(time <= limit, || {
            format!("S23: {row}: no leader after {limit:?}")
        })?;
        Ok(Measured {
            row,
            time,
            witness_led: usize::from(self.leader() == Some(witness)),
        })
    }

    /// Measures how long after its start the witness holds what the leader had committed then.
    pub(super) fn witness_returns(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let sync = Duration::from_millis(rows.pick(&SYNCS_MS));
        let (how, power) = rows.pick(&[("power cut", true), ("kill", false)]);
        let leader = rows.pick(&[Role::Primary, Role::Standby]);
        let roles = self.stage(leader)?;
        let witness = roles[Role::Witness];
        let row = self.begin_row(format!("syncs of {sync:?}, {how}"));
        self.slow_down(witness, sync)?;
        let before = self.leadership();
        self.stop(witness, power);
        let away = Duration::from_millis(self.rng.random_range(0..40_000));
        self.pass(away)?;
        let commit = self.members[roles[leader]].view().unwrap().commit;
        self.start(witness);
        let limit = Duration::from_secs(10) + sync * RETURN_SYNCS;
        let time = self.time_until(limit, |world| {
            let view = world.members[witness].view();
            view.is_some_and(|view| view.votes && view.commit > commit)
        })?;
        self.pass(Duration::from_secs(30))?;
        ensure(self.leadership() == before, || {
            format!("S23: {row}: the witness has unseated the leader")
        })?;
        ensure(time <= limit, || {
            format!("S23: {row}: the witness does not follow after {limit:?}")
        })?;
        // The witness must be able to vote again.
        self.stop(roles[leader], true);
        let limit = Duration::from_secs(5);
        let elected = self.time_until(limit, |world| world.leader().is_some())?;
        ensure(elected <= limit, || {
            format!("S23: {row}: no leader {limit:?} after the last one has died")
        })?;
        Ok(Measured {
            row,
            time,
            witness_led: 0,
        })
    }

    /// The primary keeps its key through a member without a disk, also after an election. That member and
    /// one other are no quorum. Measures the time from the repair to its vote.
    pub(super) fn store_without_disk(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let (leader, is_full) = (rows.pick(&Role::ALL), rows.pick(&[false, true]));
        self.start_pair(false);
        let roles = self.stage_pair(leader)?;
        let row = self.begin_row(format!("full: {is_full}, Raft leader {leader:?}"));
        let [victim, others @ ..] = roles.0;
        let (pair, primary) = (self.registry.pair.clone(), self.members[victim].host());
        let disk = self.members[victim].disk().unwrap();
        if is_full {
            disk.fill()
        } else {
            disk.fail()
        }
        self.pass(seconds(40))?;
        for next in others {
            self.await_leader(|now| now == next)?;
            self.pass(seconds(40))?;
            ensure(pair.holder() == Some(primary), || {
                format!("S31: {row}: the primary has lost its key")
            })?;
        }

        let commit = |world: &Self, n: usize| world.members[n].view().map_or(0, |it| it.commit);
        let [follower, leader] = others;
        self.stop(follower, true);
        self.pass(seconds(1))?;
        let before = commit(self, leader);
        self.pass(seconds(15))?;
        ensure(commit(self, leader) <= before, || {
            format!("S31: {row}: an entry was committed with one disk")
        })?;

        self.mend(victim);
        let time = self.time_until(seconds(60), |world| commit(world, victim) > before)?;
        ensure(time < seconds(60), || {
            format!("S31: {row}: the repaired member completes no quorum")
        })?;
        self.heal_pair(roles);
        Ok(self.count_releases(row, time))
    }

    /// Measures the primary's longest wait for a write.
    pub(super) fn unwritable_disk(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let how = rows.pick(&["is full", "is worn out", "hangs"]);
        let roles = self.stage(Role::Standby)?;
        let witness = &self.members[roles[Role::Witness]];
        let (name, disk) = (format!(" {}: ", witness.name()), witness.disk().unwrap());
        match how {
            "is full" => disk.fill(),
            "is worn out" => disk.fail(),
            _ => disk.set_delay(FOR_EVER, FOR_EVER),
        }
        let row = self.begin_row(format!("the disk {how}"));
        self.pass(UNWRITABLE_TIME)?;
        let log = journal::end();
        let (_, since) = log.split_once(&row).unwrap_or(("", &log));
        let lines: Vec<&str> = since.lines().filter(|line| line.contains(&name)).collect();
        let is_quiet = lines.len() <= UNWRITABLE_LINES_MAX;
        ensure(is_quiet && !since.contains("disconnected"), || {
            format!("S14: {row}: it costs a link, or is told again and again: {lines:#?}")
        })?;
        let time = self.writes_within(WRITE_TIME_MAX, &row)?;
        self.mend(roles[Role::Witness]);
        self.pass(Duration::from_secs(15))?;
        self.stop(roles[Role::Standby], true);
        self.pass(Duration::from_secs(15))?;
        self.writes_within(WRITE_TIME_MAX, &row)?;
        Ok(Measured {
            row,
            time,
            witness_led: 0,
        })
    }
}
