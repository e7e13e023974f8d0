//! Compares the commit index that each Raft member reports with the history of the group's.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ago;
use super::progress::{PositionHistory, Sample};
use crate::failover::{LogState, Raft, RaftMember};
use crate::reactor::Instant;
use crate::util::format::ms;
use crate::util::limits::{LOG_REPORT_AGE_MAX, STORE_BEHIND_TIME};

/// A report may lack this many entries when the history begins: a follower learns of a commit with
/// the next message.
const ENTRIES_IN_FLIGHT: u64 = 16;

/// The history of one Raft group.
#[derive(Debug, Default)]
pub(super) struct RaftLogs {
    committed: PositionHistory,
    /// The members that are behind, each with the first report of its current commit index.
    behind: BTreeMap<String, Sample>,
}

impl RaftLogs {
    /// Sets `log` of each member, and marks the local store as outdated if its log is behind.
    pub(super) fn observe(&mut self, raft: &mut Raft, now: Instant) {
        // Any other member may have the log of an earlier cluster, and is the last resort.
        let is_authority = |member: &&RaftMember| member.leader || member.this && raft.votes;
        let highest = |is_meant: &dyn Fn(&&RaftMember) -> bool| {
            let reporting = raft.members.iter().filter(is_meant);
            reporting.filter_map(|it| it.commit_index).max()
        };
        if let Some(index) = highest(&is_authority).or_else(|| highest(&|it| it.counts())) {
            self.committed.observe(index, now);
        }
        let before = std::mem::take(&mut self.behind);
        for member in &mut raft.members {
            member.log = self.state(member, before.get(&member.address), now);
        }
        let ours = raft.members.iter().find(|member| member.this);
        if let Some(LogState::Behind { ms, .. }) = ours.map(|member| member.log)
            && raft.votes
            && !raft.store_outdated
        {
            (raft.store_outdated, raft.store_behind_ms) = (true, Some(ms));
        }
    }

    fn state(&mut self, member: &RaftMember, before: Option<&Sample>, now: Instant) -> LogState {
        if member.leader {
            return LogState::Current;
        }
        let Some(index) = member.commit_index else {
            return LogState::Unknown;
        };
        let age = Duration::from_millis(member.reported_ms);
        let at = ago(now, age);
        let lag = self.committed.lag(index, at);
        if lag >= STORE_BEHIND_TIME {
            let same = before.copied().filter(|it| it.position == index);
            let first = same.unwrap_or(Sample {
                position: index,
                at,
            });
            self.behind.insert(member.address.clone(), first);
            return LogState::Behind {
                ms: ms(lag),
                is_stalled: at.saturating_duration_since(first.at) >= STORE_BEHIND_TIME,
            };
        }
        let is_covered = self
            .committed
            .covers(index.saturating_add(ENTRIES_IN_FLIGHT));
        if is_covered && age <= LOG_REPORT_AGE_MAX {
            LogState::Current
        } else {
            LogState::Unknown
        }
    }
}
