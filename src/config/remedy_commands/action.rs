//! The command of a remedy as structured data: its name, when it helps, and what it costs.
//! [`Commands`](crate::config::Commands) creates those of pg-witness, and `failover::Patronictl`
//! those of Patroni.

use serde::Serialize;

use crate::util::format::harmless;

/// One command that a remedy offers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct RemedyAction {
    /// The command's name: `adopt`, `reset`, `recover`, `raft add`, `raft remove`,
    /// `patronictl resume`, `patronictl edit-config`, `patronictl failover`, `patronictl flush`,
    /// `patronictl reinit`, `patronictl reload`, `patronictl remove`, `patronictl restart`,
    /// `patronictl switchover`, `catch-up`, `install-commit-guard`, `maintain` or `kill`.
    pub name: &'static str,
    /// The command's targets: a cluster, and a setting if it changes one; or the member that
    /// receives the request, and the member that is added or removed.
    pub arguments: Vec<String>,
    /// The text that the operator pastes.
    pub command: String,
    /// A sentence that describes when the command helps.
    pub helps: &'static str,
    /// A sentence that describes the command's cost or risk.
    pub costs: &'static str,
}

/// A kind of command: its name, when it helps, and what it costs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ActionKind(pub(crate) [&'static str; 3]);

impl ActionKind {
    pub(super) const ADOPT: Self = Self([
        "adopt",
        "This pg-witness has lost its state, and a server is permanently lost.",
        "DCS writes that the surviving node lacks are lost. If it is a standby, it may be promoted although it lacks commits.",
    ]);
    pub(super) const RESET: Self = Self([
        "reset",
        "The state of this pg-witness conflicts with that of the servers, which takes precedence.",
        "This pg-witness has no vote until the others commit an entry without it. If no member keeps its state, any server can be promoted, so start Patroni on the primary first.",
    ]);
    pub(super) const RECOVER: Self = Self([
        "recover",
        "Too few members are left, with their state and their address, to form a quorum.",
        "This command changes nothing. With --accept-loss, commits that the server lacks are lost, and so are DCS writes that no reachable member has.",
    ]);
    pub(super) const ADD: Self = Self([
        "raft add",
        "A running member is missing from the Raft group.",
        "A quorum may then need one more member.",
    ]);
    pub(super) const REMOVE: Self = Self([
        "raft remove",
        "A member is permanently lost, or must not vote.",
        "That member has no vote until it is added again.",
    ]);

    pub(in crate::config) fn name(self) -> &'static str {
        let Self([name, ..]) = self;
        name
    }

    /// Every remedy's command passes here. A control character in a quoted value could hide its quotes on a
    /// terminal, or act as a key when it is pasted.
    pub(crate) fn action(self, arguments: &[&str], command: impl AsRef<str>) -> RemedyAction {
        let Self([name, helps, costs]) = self;
        RemedyAction {
            name,
            arguments: arguments.iter().map(|word| (*word).into()).collect(),
            command: harmless(command.as_ref().chars()),
            helps,
            costs,
        }
    }
}
