//! The commands that rebuild a Raft group which has lost its quorum.

use super::{ActionKind, Commands, NAME, RemedyStep};
use crate::util::text::shell_word;

impl Commands {
    /// Returns the step that starts a recovery on this host. Its words begin a sentence.
    pub fn recover(&self) -> RemedyStep {
        let action = |command| Some(ActionKind::RECOVER.action(&[&self.cluster], command));
        if !self.are_for_a_board() {
            return RemedyStep {
                how: format!("To see what that may lose, {}", self.run()),
                action: action(self.recover_command("")),
            };
        }
        let Some(code) = &self.code else {
            return RemedyStep {
                how:
                    "Restart this appliance: its status page then shows a line for pg-witness.json"
                        .into(),
                action: None,
            };
        };
        let apply = if self.is_remote {
            format!(
                "in your copy of pg-witness.json, and send that with {NAME} appliance configure --force"
            )
        } else {
            "in pg-witness.json on its SD card".into()
        };
        RemedyStep {
            how: format!(
                "Only the server NAME can then become the primary, and commits that it lacks are lost, so choose the last primary unless another server is ahead; see {NAME} help recovery. Add this line to the cluster {apply}"
            ),
            action: action(format!("\"recover\": \"{code}:NAME\"")),
        }
    }

    /// Returns the step that starts a recovery on the host of another `member`.
    pub fn recover_on(&self, member: &str) -> RemedyStep {
        let command = self.command_elsewhere("recover");
        RemedyStep {
            how: "run on that host".into(),
            action: Some(ActionKind::RECOVER.action(&[&self.cluster, member], command)),
        }
    }

    /// Returns the command that recovers the group with `primary` as the confirmed primary.
    pub fn confirm_recovery(&self, primary: &str) -> String {
        self.recover_command(&format!(" --accept-loss --primary={}", shell_word(primary)))
    }

    /// Returns the `reset` command for another host, which is assumed to have the package.
    pub fn reset_elsewhere(&self) -> String {
        self.command_elsewhere("reset")
    }

    fn command_elsewhere(&self, name: &str) -> String {
        let end_of_options = if self.cluster.starts_with('-') {
            "-- "
        } else {
            ""
        };
        format!(
            "{NAME} {name} {end_of_options}{}",
            shell_word(&self.cluster)
        )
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
        let (start, word) = (
            format!("{before}{credentials}{program}"),
            shell_word(cluster),
        );
        // Patroni accepts a scope that looks like an option.
        if cluster.starts_with('-') {
            format!("{start} recover{options}{config} -- {word}")
        } else {
            format!("{start} recover{options} {word}{config}")
        }
    }
}
