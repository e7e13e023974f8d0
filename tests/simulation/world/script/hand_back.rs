//! S22: with `etcd3`, the witness returns the Raft leadership to the primary's member once the cluster
//! is healthy. The bug `witness-keeps-leadership` gives the figures without that transfer.

use std::time::Duration;

use pg_witness::reactor::simulated;
use rand::RngExt as _;

use super::releases::{Outage, seconds};
use super::{Measured, Role, Rows, World};
use crate::oracle::{Violation, ensure};

/// A minute, less the interval between two assessments and a margin.
const HEALTHY_TIME_MIN: Duration = seconds(45);

/// The return of a server, a healthy minute, and one postponed attempt.
const HAND_BACK_TIME_MAX: Duration = seconds(180);

/// The time for which the link between the servers keeps failing.
const FLAPPING_TIME: Duration = seconds(900);

/// A longer time without a commit is an interruption.
const GAP_MIN: Duration = seconds(1);

/// A fault that begins shortly before the transfer would be due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    None,
    Primary(Outage),
    StandbyPatroniDown,
    CutLink,
}

impl World {
    /// Measures the time from the end of the fault to the transfer.
    pub(super) fn hand_back(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let obstacle = rows.pick(&[
            Obstacle::None,
            Obstacle::Primary(Outage::Killed),
            Obstacle::Primary(Outage::PowerCut),
            Obstacle::StandbyPatroniDown,
            Obstacle::CutLink,
        ]);
        let delay = Duration::from_millis(rows.pick(&[75, 1, 150]));
        self.set_uplink(|line| line.delay = delay..=delay);
        self.start_pair(false);
        let roles = self.stage_pair(Role::Standby)?;
        let [primary, standby, witness] = Role::ALL.map(|role| roles[role]);
        self.await_leader(|leader| leader == witness)?;
        let row = self.begin_row(format!("{obstacle:?}, {delay:?}"));
        let (pair, hosts) = (self.registry.pair.clone(), self.hosts_of(roles));
        let before = self.leadership();
        if obstacle != Obstacle::None {
            for (wait_s, is_on) in [(20, true), (100, false)] {
                self.pass(seconds(wait_s))?;
                match obstacle {
                    Obstacle::None => {}
                    Obstacle::Primary(outage) => self.set_outage(roles, outage, is_on),
                    Obstacle::StandbyPatroniDown => {
                        pair.change(hosts[1], |it| it.is_patroni_down = is_on)
                    }
                    Obstacle::CutLink => self.set_cut([primary, standby], [is_on; 2]),
                }
            }
        }
        let holder = pair.holder();
        let time = self.time_until(HAND_BACK_TIME_MAX, |world| world.leadership() > before)?;
        ensure(
            (HEALTHY_TIME_MIN..=HAND_BACK_TIME_MAX).contains(&time),
            || format!("S22: {row}: the witness has led a healthy cluster for {time:?}"),
        )?;
        let gaps = self.pass_with_gaps(seconds(10), &mut Duration::default())?;
        let leader = self.leader().map(|n| self.members[n].host());
        ensure(
            leader == holder && pair.holder() == holder && gaps.is_empty(),
            || {
                format!(
                    "S22: {row}: {leader:?} leads, the primary was {holder:?}, interruptions {gaps:?}"
                )
            },
        )?;
        Ok(Measured {
            row,
            time,
            witness_led: 0,
        })
    }

    /// Measures the time without commits. A failure of the link interrupts synchronous commits once,
    /// whichever member leads. A transfer or a takeover must not add an interruption.
    pub(super) fn flapping_pair(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let calm_max_s = rows.pick(&[200, 60, 12]);
        self.start_pair(false);
        let roles = self.stage_pair(rows.pick(&Role::ALL))?;
        let row = self.begin_row(format!("calm for up to {calm_max_s} s"));
        let (pair, line) = (
            self.registry.pair.clone(),
            [roles[Role::Primary], roles[Role::Standby]],
        );
        let primary = self.hosts_of(roles)[0];
        let (promoted, end) = (
            pair.first_commit(primary),
            simulated::passed() + FLAPPING_TIME,
        );
        let (mut gaps, mut waiting, mut cuts, mut witness_led) = (Vec::new(), Duration::ZERO, 0, 0);
        while simulated::passed() < end {
            let before = self.leadership();
            for (is_cut, range) in [(true, 2..20), (false, calm_max_s / 3..calm_max_s)] {
                self.set_cut(line, [is_cut; 2]);
                let time = seconds(self.rng.random_range(range));
                gaps.extend(self.pass_with_gaps(time, &mut waiting)?);
                witness_led += usize::from(is_cut && self.leadership() != before);
            }
            cuts += 1;
            ensure(
                gaps.len() <= cuts && pair.first_commit(primary) == promoted,
                || {
                    format!(
                        "S22: {row}: {cuts} failures have caused a demotion, or the interruptions {gaps:?}"
                    )
                },
            )?;
        }
        Ok(Measured {
            row: format!("{row}, {cuts} failures, {} interruptions", gaps.len()),
            time: gaps.iter().sum::<Duration>() + waiting,
            witness_led,
        })
    }

    /// Lets time pass, and returns the interruptions that have ended. `waiting` is the time since the
    /// last commit.
    fn pass_with_gaps(
        &mut self,
        time: Duration,
        waiting: &mut Duration,
    ) -> Result<Vec<Duration>, Violation> {
        let (end, step, mut gaps) = (simulated::passed() + time, GAP_MIN / 4, Vec::new());
        while simulated::passed() < end {
            let before = self.registry.pair.commits.get();
            self.pass(step)?;
            *waiting += step;
            if self.registry.pair.commits.get() > before {
                gaps.extend(Some(std::mem::take(waiting)).filter(|it| *it > GAP_MIN));
            }
        }
        Ok(gaps)
    }
}
