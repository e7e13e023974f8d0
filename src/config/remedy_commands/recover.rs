//! The commands that rebuild a Raft group which has lost its quorum.

use super::{ActionKind, Commands, NAME, RemedyStep, with_config};
use crate::util::text::{shell_operands, shell_word};

impl Commands {
    /// Returns the step that previews a recovery on this data node.
    pub fn recover(&self) -> RemedyStep {
        let command = self.recover_command("");
        RemedyStep {
            how: self.run(),
            action: Some(ActionKind::RECOVER.action(&[&self.cluster], command)),
        }
    }

    /// Returns the step that previews a recovery on the host of another `member`.
    pub fn recover_on(&self, member: &str) -> RemedyStep {
        let command = self.command_elsewhere("recover");
        RemedyStep {
            how: "run on that host".into(),
            action: Some(ActionKind::RECOVER.action(&[&self.cluster, member], command)),
        }
    }

    /// Returns the command that recovers the group. The default `primary` is the server on this host.
    pub fn confirm_recovery(&self, primary: Option<&str>) -> String {
        let primary = primary.map(|it| format!(" --primary={}", shell_word(it)));
        self.recover_command(&format!(" --accept-loss{}", primary.unwrap_or_default()))
    }

    /// Returns the command that recovers the group on another host.
    pub fn recover_elsewhere(&self) -> String {
        self.command_elsewhere("recover --accept-loss --primary NAME")
    }

    fn command_elsewhere(&self, name: &str) -> String {
        format!("{NAME} {name} {}", shell_operands(&[&self.cluster]))
    }

    fn recover_command(&self, options: &str) -> String {
        let Self {
            cluster,
            program,
            before,
            credentials,
            config,
            ..
        } = self;
        let operands = with_config(&[cluster], config);
        format!("{before}{credentials}{program} recover{options}{operands}")
    }
}
