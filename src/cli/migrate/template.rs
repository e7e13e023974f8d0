//! Warns that a configuration management run may revert the edit of Patroni's file.

use super::plan::PatroniStore;
use crate::config::{Etcd3Section, shown};
use crate::util::secret::Secret;

/// Phrases by which the header of a generated file identifies itself, in lower case.
const MARKERS: [&str; 10] = [
    "ansible",
    "puppet",
    "chef",
    "salt",
    "managed",
    "generated",
    "template",
    "do not edit",
    "do not modify",
    "overwritten",
];

/// Returns the paragraph that is printed before Patroni's file is edited. `header`: the comments at
/// the top of that file.
pub(super) fn warning<'a>(
    target: PatroniStore,
    etcd3: &Etcd3Section,
    mut header: impl Iterator<Item = &'a str>,
) -> String {
    let marker = header.find(|comment| {
        let comment = comment.to_lowercase();
        MARKERS.iter().any(|marker| comment.contains(marker))
    });
    let opening = match marker {
        Some(comment) => format!(
            "Warning: a template seems to generate Patroni's file. Its header says:\n\
             \"{}\"\nBefore the next configuration management run,",
            shown(comment)
        ),
        None => {
            "If configuration management (Ansible, Puppet, Salt) generates Patroni's file,".into()
        }
    };
    let change = match target {
        PatroniStore::Etcd3 => format!(
            "add this section to the template too. Otherwise the next run removes it. After a\n\
             restart, Patroni then uses raft and waits forever for the port of pg-witness.\n\n    {}",
            without_password(etcd3)
        ),
        PatroniStore::Raft => {
            "remove the section etcd3 from the template too. Otherwise the next run restores\n\
             it. After a restart, Patroni then cannot reach its DCS."
                .into()
        }
    };
    format!("\n{opening}\n{change}\n")
}

/// Returns the indented section with a placeholder for the password: S11 (secret redaction).
fn without_password(etcd3: &Etcd3Section) -> String {
    let (mut etcd3, mut explanation) = (etcd3.clone(), "");
    if let Some((_, password)) = &mut etcd3.login {
        *password = Secret::verbatim("PASSWORD");
        explanation = "\n\nCopy PASSWORD from Patroni's file after the --write step. A generated password\n\
                       differs on each server.";
    }
    etcd3.yaml().replace('\n', "\n    ") + explanation
}
