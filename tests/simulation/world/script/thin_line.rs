//! A witness behind a slow link catches up after an absence, with entries or with a snapshot.

use std::time::Duration;

use rand::RngExt as _;
use rand::distr::Alphanumeric;

use super::releases::seconds;
use super::{Measured, Role, Rows, World};
use crate::client::set_at;
use crate::oracle::{Violation, ensure};

const DROPOUT: Duration = seconds(40);

const CATCH_UP_TIME_MAX: Duration = seconds(20);

/// The delay of the link in one direction.
const DELAY: Duration = Duration::from_millis(30);

/// The size of a written value, which is about that of Patroni's member key.
const VALUE_BYTES: usize = 400;

/// The writes that the witness misses, besides those of the two Patronis.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Missed {
    /// More than one batch of similar entries.
    Entries,
    /// So many that the leader compacts its log.
    Snapshot,
    /// A batch that takes longer than the usual reply timeout even when it is compressed.
    RandomEntries,
}

impl World {
    /// Measures the time from the return of the link until the witness has the missed writes.
    pub(super) fn thin_line(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let missed = rows.pick(&[Missed::Entries, Missed::Snapshot, Missed::RandomEntries]);
        let kbit = rows.pick(&[64, 128]);
        self.start_pair(true);
        let roles = self.stage_pair(Role::Primary)?;
        let [primary, standby, witness] = Role::ALL.map(|role| roles[role]);
        let row = self.begin_row(format!("{missed:?}, {kbit} kbit/s"));
        let view = |world: &Self, n: usize| world.members[n].view().unwrap();
        let before = self.leadership();
        self.set_uplink(|line| line.cut = true);
        self.write_missed(primary, missed);
        self.pass(DROPOUT)?;
        let (leader, held) = (view(self, primary), view(self, witness).end.1);
        let is_compacted = leader.end.1 - held > leader.log_len as u64;
        ensure(is_compacted == (missed == Missed::Snapshot), || {
            format!("E11: {row}: the leader retains {} entries", leader.log_len)
        })?;
        self.set_uplink(|line| {
            (line.cut, line.delay, line.bytes_per_s) = (false, DELAY..=DELAY, Some(kbit * 125));
        });
        let has_all = |world: &Self| view(world, witness).applied >= leader.commit;
        let time = self.time_until(CATCH_UP_TIME_MAX, has_all)?;
        ensure(has_all(self) && self.leadership() == before, || {
            format!("S18: {row}: the witness has not caught up, or has caused an election")
        })?;
        // Only the witness can now complete a quorum.
        self.stop(standby, true);
        let end = view(self, primary).end.1;
        let commits = |world: &Self| view(world, primary).commit > end;
        self.time_until(CATCH_UP_TIME_MAX, commits)?;
        ensure(commits(self), || {
            format!("S18: {row}: the witness does not count for the quorum")
        })?;
        Ok(Measured {
            row,
            time,
            witness_led: 0,
        })
    }

    /// Starts the writes through the member `n`.
    fn write_missed(&mut self, n: usize, missed: Missed) {
        let (count, random_bytes) = match missed {
            Missed::Entries => (150, 8),
            Missed::Snapshot => (1_100, 8),
            Missed::RandomEntries => (150, VALUE_BYTES),
        };
        let host = self.members[n].host();
        for _ in 0..count {
            let random = (0..random_bytes).map(|_| char::from(self.rng.sample(Alphanumeric)));
            let value = format!("{:VALUE_BYTES$}", random.collect::<String>());
            let command = set_at("/missed", &value, seconds(3_600), 0.0);
            let member = self.registry.witness(host).unwrap();
            let write = async move { member.commit(command, DROPOUT).await };
            self.nodes.spawn(host, write).detach();
        }
    }
}
