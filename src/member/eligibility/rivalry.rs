//! Decides what follows when two Raft groups of one cluster meet: S28 (forced recovery). Pure.
//!
//! A recovery may be a mistake, so a newer group does not end an older one that has a primary,
//! unless it has a different primary itself.

use std::time::Duration;

use serde::Serialize;

use crate::raft::generation::Generation;
use crate::util::json::{self, Object};
use crate::util::limits::STATUS_SCOPES_MAX;

/// How long an old group may lack a leader before it gives way to one that has had no primary yet.
/// A restart or an election takes less.
const LEADERLESS_TIME: Duration = Duration::from_secs(10);

/// A server that runs as a primary, and renews its leader key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RunningPrimary {
    /// The prefix of its cluster's keys.
    pub path: String,
    /// The server's name in Patroni.
    pub name: String,
}

/// The primaries of a Raft group, as a member reports them in its `status`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct GroupPrimaries {
    /// Whether the server that `recover` has chosen has yet to take the leader key.
    pub is_awaited: bool,
    /// At most one for each PostgreSQL cluster.
    pub running: Vec<RunningPrimary>,
}

impl GroupPrimaries {
    /// Returns the report as JSON.
    pub fn encode(&self) -> Option<String> {
        json::encode(self)
    }

    /// Reads a peer's report.
    pub fn decode(json: &str) -> Option<Self> {
        let report = Object::parse(json)?;
        let primary = |it: Object<'_>| {
            let (path, name) = (it.get(&["path"])?, it.get(&["name"])?);
            Some(RunningPrimary { path, name })
        };
        let running = report.objects("running").take(STATUS_SCOPES_MAX);
        Some(Self {
            is_awaited: report.get(&["is_awaited"])?,
            running: running.filter_map(primary).collect(),
        })
    }
}

/// One of the two groups.
#[derive(Debug, Clone, Default)]
pub struct Group {
    /// The generation of its log.
    pub generation: Generation,
    /// The number of its members.
    pub members: usize,
    /// The primaries of the group.
    pub primaries: GroupPrimaries,
}

impl Group {
    /// Returns `true` if the group has a running primary.
    pub fn serves(&self) -> bool {
        !self.primaries.running.is_empty()
    }

    /// Returns `true` if the operator should keep this group, and reset the members of `other`. Both
    /// groups reach the same conclusion.
    pub fn prevails_over(&self, other: &Self) -> bool {
        let is_unused = |new: &Self, old: &Self| new.primaries.is_awaited && old.serves();
        if self.generation.replaces(other.generation) {
            !is_unused(self, other)
        } else if other.generation.replaces(self.generation) {
            is_unused(other, self)
        } else {
            let rank = |it: &Self| (it.serves(), it.members, it.generation);
            rank(self) > rank(other)
        }
    }

    /// Returns `true` if a member of this group must stop voting until a reset. `is_contested`: whether
    /// `other` has a running primary that is not our last one.
    pub fn is_ended_by(&self, other: &Self, is_contested: bool, leaderless: Duration) -> bool {
        let is_idle = if other.primaries.is_awaited {
            leaderless >= LEADERLESS_TIME
        } else {
            !self.serves()
        };
        other.generation.replaces(self.generation) && (is_contested || is_idle)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `state` is `awaited`, `idle`, or the name of the primary.
    fn group(tag: Option<u64>, members: usize, state: &str) -> Group {
        let start = tag.and_then(|it| Generation::default().first_index_of_next(it));
        let primary = RunningPrimary {
            path: "/service/a".into(),
            name: state.into(),
        };
        let runs = !["awaited", "idle"].contains(&state);
        Group {
            generation: start.and_then(Generation::of).unwrap_or_default(),
            members,
            primaries: GroupPrimaries {
                is_awaited: state == "awaited",
                running: runs.then_some(primary).into_iter().collect(),
            },
        }
    }

    #[test]
    fn old_group_with_a_primary_ends_only_for_a_different_primary() {
        for (old, new, is_contested, leaderless_s, ends) in [
            ("pg1", "pg2", true, 0, true),
            ("pg1", "idle", false, 0, false),
            ("pg1", "awaited", false, 0, false),
            ("idle", "awaited", false, 9, false),
            ("idle", "awaited", false, 10, true),
            ("idle", "idle", false, 0, true),
        ] {
            let (old, new) = (group(None, 3, old), group(Some(1), 1, new));
            let leaderless = Duration::from_secs(leaderless_s);
            assert_eq!(
                old.is_ended_by(&new, is_contested, leaderless),
                ends,
                "{old:?} {new:?}"
            );
            assert!(!new.is_ended_by(&old, true, leaderless));
        }
    }

    #[test]
    fn exactly_one_of_two_groups_prevails() {
        let (kept, changed) = (
            Generation::draw_tag(0, true),
            Generation::draw_tag(499, false),
        );
        for (winner, loser) in [
            (group(Some(1), 1, "pg2"), group(None, 3, "pg1")),
            (group(Some(1), 1, "idle"), group(None, 3, "pg1")),
            (group(Some(1), 1, "awaited"), group(None, 3, "idle")),
            (group(None, 3, "pg1"), group(Some(1), 1, "awaited")),
            (group(Some(1), 1, "pg2"), group(Some(2), 2, "awaited")),
            (group(Some(1), 2, "pg2"), group(Some(2), 1, "pg1")),
            (group(Some(kept), 1, "pg1"), group(Some(changed), 1, "pg2")),
        ] {
            let is_agreed = winner.prevails_over(&loser) && !loser.prevails_over(&winner);
            assert!(is_agreed, "{winner:?} {loser:?}");
        }
    }

    #[test]
    fn report_survives_encoding() {
        let report = group(Some(1), 1, "p\"g").primaries;
        assert_eq!(
            GroupPrimaries::decode(&report.encode().unwrap()),
            Some(report)
        );
        assert_eq!(GroupPrimaries::decode("[]"), None);
    }
}
