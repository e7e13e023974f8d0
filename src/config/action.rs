//! The command in a remedy, as data: what it is, when it helps, and what it costs. Those of Patroni
//! are made here, and our own by [`Commands`](super::Commands).

use serde::Serialize;

use crate::text::shell_word;

/// One command that a remedy offers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct RemedyAction {
    /// Which: `adopt`, `reset`, `raft add`, `raft remove`, `patronictl resume` or
    /// `patronictl edit-config`.
    pub name: &'static str,
    /// What it is about: a cluster, and a setting if it changes one; or the member that is asked, and
    /// the one that is added or removed.
    pub arguments: Vec<String>,
    /// What is pasted.
    pub command: String,
    /// When it helps: a sentence.
    pub helps: &'static str,
    /// What it costs: a sentence.
    pub costs: &'static str,
}

/// A kind of command: its name, when it helps, and what it costs.
#[derive(Debug, Clone, Copy)]
pub(super) struct ActionKind([&'static str; 3]);

impl ActionKind {
    pub(super) const ADOPT: Self = Self([
        "adopt",
        "This witness has lost its state, and a data node is gone for good.",
        "What only that node and the lost state held is given up.",
    ]);
    pub(super) const RESET: Self = Self([
        "reset",
        "The state of this witness does not fit that of the data nodes, and theirs counts.",
        "This witness has no vote until the others have committed an entry without it.",
    ]);
    pub(super) const ADD: Self = Self([
        "raft add",
        "A member that runs is not listed by the Raft group.",
        "A majority may take one more member from then on.",
    ]);
    pub(super) const REMOVE: Self = Self([
        "raft remove",
        "A member is gone for good, or is not to vote.",
        "That member has no vote until it is added again.",
    ]);

    pub(super) fn name(self) -> &'static str {
        let Self([name, ..]) = self;
        name
    }

    pub(super) fn action(self, arguments: &[&str], command: String) -> RemedyAction {
        let Self([name, helps, costs]) = self;
        RemedyAction {
            name,
            arguments: arguments.iter().map(|word| (*word).into()).collect(),
            command,
            helps,
            costs,
        }
    }
}

impl RemedyAction {
    /// Ends the pause of a PostgreSQL cluster.
    pub fn resume(scope: &str) -> Self {
        let kind = ActionKind([
            "patronictl resume",
            "The primary is down, and Patroni is paused.",
            "Maintenance ends: a standby is promoted, even if the old primary runs somewhere unseen.",
        ]);
        kind.action(&[scope], format!("{} {}", kind.name(), shell_word(scope)))
    }

    /// Lets commits end while there is no standby.
    pub fn end_strict_mode(scope: &str) -> Self {
        let helps = "Writes are to go on while only one server is left.";
        let costs = "Until a standby is back, a commit is on one server only.";
        edit_config(scope, "-s", "synchronous_mode_strict=false", [helps, costs])
    }

    /// Lets a primary go on without its store.
    pub fn begin_failsafe_mode(scope: &str) -> Self {
        let helps = "The primary is to outlast a pg-witness that stops on its server.";
        let costs = "Without a store the primary goes on only while it reaches the REST API of every server.";
        edit_config(scope, "-s", "failsafe_mode=true", [helps, costs])
    }

    /// Has the primary give up a standby soon that it does not hear.
    pub fn shorten_wal_sender_timeout(scope: &str) -> Self {
        let helps = "Commits wait for a standby whose line is cut.";
        let costs = "A standby that answers nothing for so long has to connect again.";
        edit_config(scope, "-p", "wal_sender_timeout=4s", [helps, costs])
    }
}

fn edit_config(
    scope: &str,
    option: &str,
    setting: &str,
    [helps, costs]: [&'static str; 2],
) -> RemedyAction {
    let name = "patronictl edit-config";
    let command = format!("{name} {} --force {option} {setting}", shell_word(scope));
    ActionKind([name, helps, costs]).action(&[scope, setting], command)
}
