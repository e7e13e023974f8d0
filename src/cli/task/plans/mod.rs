//! The steps of each task. Pure. A module lists them, and its shell files have a function for each.

use std::collections::BTreeMap;

use super::draft::{Draft, SERVERS};
use super::members::Members;
use super::plan::{Plan, Role};
use crate::config::PatroniAccess;
use crate::host::Document;

pub(super) mod backups;
pub(super) mod install;
pub(super) mod notifications;
pub(super) mod passwords;
pub(super) mod replace;
pub(super) mod upgrade;

/// The texts of files and variables, by their names.
pub(super) type Inputs = BTreeMap<String, String>;

/// Returns a new password.
pub(super) type Random<'a> = &'a mut dyn FnMut() -> String;

/// A running cluster, as one of its servers sees it.
pub(super) struct Cluster {
    pub scope: String,
    pub members: Members,
    /// The value of the leader key. It is not sealed, and so only orders the steps.
    pub primary: Option<String>,
    /// The major version of the data directory.
    pub version: Option<u8>,
    pub access: PatroniAccess,
    pub patroni: Document,
    pub own_file: Document,
    /// The files of [`backups::FILES`] that exist.
    pub backup_files: Inputs,
    /// The files in [`notifications::STORED`].
    pub notifications: Inputs,
}

impl Cluster {
    /// Begins a task that needs a Yes, on the servers and the hosts with these roles.
    fn draft(&self, plan: Plan, others: &[Role]) -> Draft {
        let mut draft = Draft::new(plan, &self.scope, self.members.hosts(others));
        draft.check(SERVERS, "check-cluster", "Check that a failover would work");
        draft
    }
}
