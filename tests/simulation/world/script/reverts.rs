//! S33 (no primary without the mark): a server returns from a power cut with an older disk, or with an intact
//! one. `sync_pair` checks that no commit is lost, and that only a reverted server is found to lack the mark.

use pg_witness::reactor::simulated;
use rand::seq::SliceRandom as _;

use super::releases::seconds;
use super::{Measured, Role, Rows, World};
use crate::oracle::{Violation, ensure};

/// The hosts that lose their power, besides that of the server in question.
#[derive(Debug, Clone, Copy)]
enum Others {
    None,
    Server,
    Both,
}

impl World {
    /// Measures the time from the last boot to the first commit.
    pub(super) fn server_returns(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let is_reverted = rows.pick(&[true, false]);
        let role = rows.pick(&[Role::Primary, Role::Standby]);
        let others = rows.pick(&[Others::Server, Others::None, Others::Both]);
        let leader = rows.pick(&Role::ALL);
        self.start_pair(false);
        let roles = self.stage_pair(leader)?;
        let row = self.begin_row(format!(
            "{role:?}, reverted {is_reverted}, others {others:?}, Raft leader {leader:?}"
        ));
        let (pair, first) = (self.registry.pair.clone(), roles[role]);
        let (host, other) = (self.members[first].host(), 1 - first);
        let snapshot = pair.server(host).postgres.end;
        // The window: one interval of the marks, one cycle of Patroni, and one batch for the witness.
        self.pass(pair.settings.get().loop_wait + seconds(5))?;
        let mut off = match others {
            Others::None => vec![first],
            Others::Server => vec![first, other],
            Others::Both => vec![first, other, roles[Role::Witness]],
        };
        off.shuffle(&mut self.rng);
        off.iter().for_each(|n| self.stop(*n, true));
        if is_reverted {
            pair.revert(host, snapshot);
        }
        self.pass_between(seconds(0), seconds(3))?;
        off.iter()
            .filter(|n| **n != other)
            .for_each(|n| self.start(*n));
        let commits = pair.commits.get();
        self.pass(seconds(60))?;
        let must_wait = is_reverted && off.contains(&other);
        ensure((pair.commits.get() == commits) == must_wait, || {
            format!("S33: {row}: commits must have stopped: {must_wait}")
        })?;
        if must_wait {
            let (_, status) = self.arming(roles[Role::Witness]).unwrap_or_default();
            ensure(status.contains("LacksCommits"), || {
                format!("S33: {row}: the verdict is {status}")
            })?;
        }
        self.heal_pair(roles);
        let (began, commits) = (simulated::passed(), pair.commits.get());
        self.time_until(seconds(60), |_| pair.commits.get() > commits)?;
        let time = simulated::passed() - began;
        self.stage_pair(leader)?;
        Ok(self.count_releases(row, time))
    }
}
