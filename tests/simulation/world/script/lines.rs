//! S22: the failure of one network link does not demote a healthy primary.

use std::time::Duration;

use pg_witness::reactor::simulated::network;
use rand::RngExt as _;

use super::disks::SYNCS_MS;
use super::{Measured, Role, Rows, WRITE_TIME_MAX, World, count};
use crate::cast::Kind;
use crate::faults::Fault;
use crate::oracle::{Violation, ensure};

/// The minimum length of the partition, in which the witness twice considers a leadership transfer.
/// In a longer run, the partition lasts for the whole run.
const CUT_TIME: Duration = Duration::from_secs(150);

/// For how many milliseconds new data passes the other way. Then TCP waits for acknowledgements.
const ONE_WAY_MS: std::ops::Range<u64> = 300..4_000;

/// How long the link flaps.
const FLAPPING_TIME: Duration = Duration::from_secs(900);

/// How often the witness may become leader during the flapping. It leads for longer each time.
const TAKEOVERS_MAX: usize = 3;

const LINES: [[Role; 2]; 3] = [
    [Role::Primary, Role::Standby],
    [Role::Primary, Role::Witness],
    [Role::Standby, Role::Witness],
];

/// Whether the forward and the reverse direction are cut.
const WAYS: [(&str, [bool; 2]); 3] = [
    ("<->", [true, true]),
    ("->", [true, false]),
    ("<-", [false, true]),
];

impl World {
    /// Measures the primary's longest wait for a write.
    pub(super) fn cut_line(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let (line, (arrow, ways)) = (rows.pick(&LINES), rows.pick(&WAYS));
        let leader = rows.pick(&Role::ALL);
        let roles = self.stage(leader)?;
        let witness = roles[Role::Witness];
        let mut row = format!(
            "{:?} {arrow} {:?} is cut, {leader:?} leads",
            line[0], line[1]
        );
        let mut limit = WRITE_TIME_MAX;
        if self.plan.only == Some(Fault::SlowDisk) {
            let sync = Duration::from_millis(rows.pick(&SYNCS_MS));
            self.slow_down(witness, sync)?;
            row = format!("syncs of {sync:?}, {row}");
            // A write may wait for the sync under way, and then for its own.
            limit += 2 * sync;
        }
        let row = self.begin_row(row);
        let ends = line.map(|role| roles[role]);
        self.set_cut(ends, ways);
        let one_way = Duration::from_millis(self.rng.random_range(ONE_WAY_MS));
        let mut leaders = vec![roles[leader]];
        leaders.extend(self.pass_with_leaders(one_way)?);
        self.set_cut(ends, [true; 2]);
        leaders.extend(self.pass_with_leaders(CUT_TIME.max(self.plan.time))?);
        let time = self.writes_within(limit, &row)?;
        // One failed transfer reveals that the data nodes cannot reach each other.
        let gave_way = leaders
            .windows(2)
            .filter(|pair| pair[0] == witness && pair[1] != witness);
        let is_judged = line == LINES[0] && self.kind == Kind::TwoDataNodes;
        ensure(!is_judged || gave_way.count() <= 1, || {
            format!("S22: {row}: the witness gives up the lead again and again: {leaders:?}")
        })?;
        Ok(Measured {
            row,
            time,
            witness_led: count(&leaders[1..], witness),
        })
    }

    /// Measures the primary's longest wait for a write.
    pub(super) fn flapping_line(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let leader = rows.pick(&Role::ALL);
        let roles = self.stage(leader)?;
        let row = self.begin_row(format!("the line comes and goes, {leader:?} leads"));
        let (line, mut leaders) = (LINES[0].map(|role| roles[role]), Vec::new());
        let mut left = FLAPPING_TIME;
        while !left.is_zero() {
            for is_cut in [true, false] {
                let time = Duration::from_secs(self.rng.random_range(2..12));
                self.set_cut(line, [is_cut; 2]);
                leaders.extend(self.pass_with_leaders(time)?);
                left = left.saturating_sub(time);
            }
        }
        let time = self.writes_within(WRITE_TIME_MAX, &row)?;
        let witness_led = count(&leaders, roles[Role::Witness]);
        ensure(witness_led <= TAKEOVERS_MAX, || {
            format!("S22: {row}: the witness has taken the lead {witness_led} times")
        })?;
        Ok(Measured {
            row,
            time,
            witness_led,
        })
    }

    /// Cuts or restores each direction of the link between two members.
    pub(super) fn set_cut(&self, line: [usize; 2], [there, back]: [bool; 2]) {
        let [one, other] = line.map(|n| self.members[n].host());
        network::set_line(one, other, |line| line.cut = there);
        network::set_line(other, one, |line| line.cut = back);
    }
}
