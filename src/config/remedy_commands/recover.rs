//! The commands that rebuild a Raft group which has lost its quorum.

use super::{ActionKind, Commands, NAME, RemedyStep};
use crate::util::text::shell_word;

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
