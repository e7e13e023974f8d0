//! The plan of one task: its hosts with their files, and its steps. Pure. A server composes it, and both servers
//! store it until the task ends.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::util::text::shell_word;

/// The content of files in Base64, by their relative paths.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Files(pub BTreeMap<String, String>);

impl Files {
    pub(super) fn add(&mut self, path: &str, content: impl AsRef<[u8]>) {
        self.0.insert(path.into(), STANDARD.encode(content));
    }

    /// Returns each path with its content. Fails for a path that could leave its directory.
    pub(super) fn decoded(&self) -> Result<Vec<(&str, Vec<u8>)>, String> {
        let file = |(path, content): (_, &String)| {
            let content = STANDARD
                .decode(content)
                .ok()
                .filter(|_| is_plain_path(path));
            Some((path, content?))
        };
        let files = self
            .0
            .iter()
            .map(|(path, content)| file((path.as_str(), content)));
        Option::from_iter(files).ok_or("the plan has an invalid file".into())
    }
}

pub(super) fn is_plain_path(path: &str) -> bool {
    path.split('/')
        .all(|it| !it.is_empty() && !it.starts_with('.'))
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Plan {
    /// Distinguishes two runs of one command.
    pub id: String,
    pub scope: String,
    /// The command's arguments, without the options that can differ when it continues.
    pub words: Vec<String>,
    /// The time at which the server was inspected, in seconds since 1970.
    pub composed_at: u64,
    /// The effects and the expected interruption.
    pub summary: String,
    pub conclusion: String,
    /// The first has composed the plan.
    pub hosts: Vec<Host>,
    pub steps: Vec<Step>,
    /// The steps of `abandon`. Each attempt performs all of them.
    pub abandonment: Vec<Step>,
    /// The steps of `abandon --accept-loss`, if they differ. After the first, the task cannot continue.
    pub reversal: Vec<Step>,
    /// The directory for `kept` on the operator's machine.
    pub directory: String,
    /// The files that the operator needs afterwards.
    pub kept: Files,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Role {
    Server,
    Replica,
    Witness,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Host {
    pub name: String,
    /// The destination for ssh.
    pub address: String,
    pub role: Role,
    /// Whether the host may lack pg-witness, and so gets the packages.
    pub is_new: bool,
    pub files: Files,
}

impl Host {
    pub(super) fn new(name: &str, address: &str, role: Role) -> Self {
        Self {
            name: name.into(),
            address: address.into(),
            role,
            is_new: false,
            files: Files::default(),
        }
    }

    pub(super) fn label(&self) -> String {
        format!("{} ({})", self.name, self.address)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Kind {
    /// Leaves the cluster unchanged. Checks come first, and a failure of one ends the task.
    Check,
    Change,
    /// Shows this text, and waits until the operator repeats the command.
    Stop(String),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Step {
    /// The argument of `task.sh`.
    pub name: String,
    pub title: String,
    pub kind: Kind,
    /// The host's name, or else a role such as "the primary".
    pub place: String,
    /// The hosts that can have that role. The step refuses on all but one, so it follows a failover.
    pub hosts: Vec<String>,
}

impl Plan {
    pub(super) fn command(&self) -> String {
        let words = self.words.iter().map(|it| format!(" {}", shell_word(it)));
        format!("pg-witness{}", String::from_iter(words))
    }

    /// Returns the name that the directory of a host has until `task.sh begin`.
    pub(super) fn directory_of(&self, host: &Host) -> String {
        format!("{}-{}", self.scope, host.name)
    }

    /// Returns all files of that directory. Only the servers get the plan, which has the files of every host.
    pub(super) fn files_of(&self, host: &Host) -> Files {
        let mut files = host.files.clone();
        files.add("id", format!("{}\n", self.id));
        files.add("command", self.command() + "\n");
        if host.role == Role::Server {
            files.add("plan.json", self.json());
        }
        files
    }

    pub(super) fn json(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    pub(super) fn parse(json: &str) -> Result<Self, String> {
        let plan = serde_json::from_str::<Self>(json).ok();
        let is_name = |it: &str| is_plain_path(it) && !it.contains('/');
        plan.filter(|it| is_name(&it.scope) && is_name(&it.directory) && !it.hosts.is_empty())
            .ok_or("the server's plan is unreadable; use the version of pg-witness that the server has".into())
    }
}
