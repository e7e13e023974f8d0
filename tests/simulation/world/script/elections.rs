//! S22: a group without PySyncObj members replaces a lost Raft leader within one election timeout.

use std::time::Duration;

use rand::RngExt as _;

use super::{Measured, Role, Rows, World};
use crate::oracle::{Violation, ensure};

/// The default `max_timeout`, and a few round trips.
const ELECTION_TIME_MAX: Duration = Duration::from_millis(1_500);

/// How long the election is awaited, so that a violation reports its duration.
const PATIENCE: Duration = Duration::from_secs(10);

/// Attempts to cut a line at the moment of a write.
const CUTS_MAX: usize = 5_000;

/// How the leader is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loss {
    PowerCut,
    Kill,
    Partition,
    /// A power cut after an entry has reached only the witness, so that the standby cannot win.
    PowerCutAmidWrite,
}

impl World {
    /// Measures the time from the loss of the primary's member, which leads, to the next leader.
    pub(super) fn store_leader_dies(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let loss = rows.pick(&[
            Loss::PowerCut,
            Loss::Kill,
            Loss::Partition,
            Loss::PowerCutAmidWrite,
        ]);
        let roles = self.stage(Role::Primary)?;
        let [lost, standby, witness] = Role::ALL.map(|role| roles[role]);
        let row = self.begin_row(format!("{loss:?}"));
        let before = self.leadership();
        match loss {
            Loss::PowerCut => self.stop(lost, true),
            Loss::Kill => self.stop(lost, false),
            Loss::Partition => {
                self.set_cut([lost, standby], [true; 2]);
                self.set_cut([lost, witness], [true; 2]);
            }
            Loss::PowerCutAmidWrite => {
                self.deliver_entry_only_to(witness, [lost, standby])?;
                self.stop(lost, true);
            }
        }
        let time = self.time_until(PATIENCE, |world| world.leadership() > before)?;
        // A split vote costs another term and another timeout. The standby's term is lost if it cannot win.
        let [from, to] = [before, self.leadership()].map(|it| it.map_or(0, |(term, _)| term));
        let lost_terms = u64::from(loss == Loss::PowerCutAmidWrite);
        let rounds = if to > from + lost_terms + 1 { 2 } else { 1 };
        ensure(time <= ELECTION_TIME_MAX * rounds, || {
            format!("S22: {row}: the election has taken {time:?}")
        })?;
        Ok(Measured {
            row,
            time,
            witness_led: usize::from(self.leader() == Some(witness)),
        })
    }

    /// Cuts `line`, from the leader to a follower, for 50 ms at a time until only `receiver` has got an
    /// entry meanwhile. The line then stays cut.
    pub(super) fn deliver_entry_only_to(
        &mut self,
        receiver: usize,
        line: [usize; 2],
    ) -> Result<(), Violation> {
        for _ in 0..CUTS_MAX {
            self.set_cut(line, [true; 2]);
            self.pass(Duration::from_millis(50))?;
            let [ahead, behind] = [receiver, line[1]].map(|n| self.members[n].view().unwrap().end);
            if ahead > behind {
                return Ok(());
            }
            self.set_cut(line, [false; 2]);
            let pause = Duration::from_millis(self.rng.random_range(400..600));
            self.pass(pause)?;
        }
        Err(Violation::always("the script gets no write".into()))
    }
}
