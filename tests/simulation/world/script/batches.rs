//! S32 (the resting witness): a witness syncs once for each batch, also beside a slow or distant server, yet a commit
//! that needs it hardly waits.

use std::collections::BTreeMap;
use std::time::Duration;

use pg_witness::reactor::simulated::{self, network};

use super::{Measured, Role, Roles, Rows, World};
use crate::oracle::{Violation, ensure};

const IDLE_TIME: Duration = Duration::from_secs(20);
const STEP: Duration = Duration::from_millis(10);

/// The time for which the leader waits for a late commit, and a few syncs.
const WRITE_TIME_MAX: Duration = Duration::from_millis(650);

/// Two syncs, and the steps of the measurement.
const FIRST_COMMIT_TIME_MAX: Duration = Duration::from_millis(100);

/// The time between two batches, with a margin.
const AGE_ERROR_MAX: Duration = Duration::from_millis(2_300);

/// The condition of the server that follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Follower {
    Prompt,
    /// The member's process is suspended for 0.25 s every 9 s.
    Pausing,
    /// A round trip to it takes 120 ms.
    Distant,
}

/// The fault after which a commit needs the witness.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    FollowerLosesPower,
    FollowerDiskIsSlow,
    LeaderDiskIsSlow,
    LeaderLosesPower,
}

impl World {
    pub(super) fn batches(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let need = rows.pick(&[
            Need::FollowerLosesPower,
            Need::FollowerDiskIsSlow,
            Need::LeaderDiskIsSlow,
            Need::LeaderLosesPower,
        ]);
        let delay = Duration::from_millis(rows.pick(&[150, 1]));
        let condition = rows.pick(&[Follower::Prompt, Follower::Pausing, Follower::Distant]);
        let roles = self.stage(Role::Primary)?;
        let [leader, follower, _] = roles.0;
        self.set_uplink(|line| line.delay = delay..=delay);
        let loop_wait = &self.registry.patronis.loop_wait;
        loop_wait.set(Duration::from_millis(700));
        self.pass(IDLE_TIME)?;
        let row = self.begin_row(format!("{need:?}, {delay:?} each way, {condition:?}"));
        self.check_idle(roles, delay, condition, &row)?;
        self.registry.patronis.take_longest_refresh();
        let slow = Duration::from_secs(2);
        match need {
            Need::FollowerLosesPower => self.stop(follower, true),
            Need::FollowerDiskIsSlow => {
                self.members[follower].disk().unwrap().set_delay(slow, slow)
            }
            Need::LeaderDiskIsSlow => self.members[leader].disk().unwrap().set_delay(slow, slow),
            Need::LeaderLosesPower => return self.first_commit(roles, delay, row),
        }
        self.pass(Duration::from_secs(10))?;
        // A write can wait for the reply to the append before it.
        let time = self.writes_within(WRITE_TIME_MAX + delay * 4, &row)?;
        Ok(Measured {
            row,
            time,
            witness_led: 0,
        })
    }

    /// Counts the witness's syncs. Its leader key must expire at most one batch later than the leader's did at the same
    /// log index.
    fn check_idle(
        &mut self,
        roles: Roles,
        delay: Duration,
        condition: Follower,
        row: &str,
    ) -> Result<(), Violation> {
        let ([leader, _, witness], [first, second, _]) = (roles.0, self.hosts_of(roles));
        let set_distance = |delay: Duration| {
            network::set_line(first, second, |line| line.delay = delay..=delay);
            network::set_line(second, first, |line| line.delay = delay..=delay);
        };
        if condition == Follower::Distant {
            set_distance(Duration::from_millis(60));
        }
        let disk = self.members[witness].disk().unwrap().clone();
        let (syncs, mut expiries) = (disk.syncs(), BTreeMap::new());
        let end = simulated::passed() + IDLE_TIME;
        for step in 0.. {
            if simulated::passed() >= end {
                break;
            } else if condition == Follower::Pausing && step % 180 == 20 {
                self.nodes.freeze(second);
                self.pass(Duration::from_millis(250))?;
                self.nodes.thaw(second);
            }
            self.pass(STEP * 5)?;
            let [ours, theirs] = [leader, witness].map(|n| self.members[n].view().unwrap());
            expiries.insert(ours.applied, self.leader_key_expiry(leader));
            if let Some(expiry) = expiries.get(&theirs.applied) {
                let error = (self.leader_key_expiry(witness) + STEP * 15).checked_sub(*expiry);
                ensure(
                    error.is_some_and(|it| it <= AGE_ERROR_MAX + STEP * 15 + delay),
                    || format!("S32: {row}: the age of the leader key is wrong by {error:?}"),
                )?;
            }
        }
        set_distance(Duration::from_millis(1));
        let syncs = disk.syncs() - syncs;
        ensure((9..=10).contains(&syncs), || {
            format!("S32: {row}: the witness has synced {syncs} times")
        })
    }

    fn leader_key_expiry(&mut self, n: usize) -> Duration {
        let host = self.members[n].host();
        let member = self.registry.witness(host).unwrap();
        let asks = self.nodes.spawn(host, async move {
            let cluster = member.assess(&[], Duration::ZERO);
            cluster.postgresql[0].scope.keys.leader_key?.expires_in_ms
        });
        assert!(self.nodes.run_until(STEP, || asks.is_finished()));
        simulated::passed() + Duration::from_millis(smol::block_on(asks).unwrap())
    }

    /// Checks that the next leader commits within one round trip, although the witness lacks a batch.
    fn first_commit(
        &mut self,
        roles: Roles,
        delay: Duration,
        row: String,
    ) -> Result<Measured, Violation> {
        let [leader, follower, _] = roles.0;
        self.stop(leader, true);
        let mut time = Duration::ZERO;
        for _ in 0..1_000 {
            self.pass(STEP)?;
            let view = self.members[follower].view().unwrap();
            match view.leads {
                Some(term) if view.end.0 == term && view.commit == view.end.1 => break,
                Some(_) => time += STEP,
                None => {}
            }
        }
        ensure(time <= FIRST_COMMIT_TIME_MAX + delay * 2, || {
            format!("S32: {row}: the new leader's first commit has taken {time:?}")
        })?;
        Ok(Measured {
            row,
            time,
            witness_led: usize::from(self.leader() != Some(follower)),
        })
    }
}
