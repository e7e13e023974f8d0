//! The scripts with which a replacement changes the running members. Pure. Each contains its functions,
//! so that the operator copies one file.

use super::Replacement;
use crate::cli::new_cluster::host::NewHost;
use crate::cli::new_cluster::script;
use crate::util::text::shell_word;

/// The script for the two other hosts, if the address changes.
pub(in crate::cli) const UPDATE_SCRIPT: &str = "update.sh";

/// The script that changes the Raft password on all three hosts.
pub(in crate::cli) const PASSWORD_SCRIPT: &str = "password.sh";

fn functions(scope: &str) -> String {
    let member = include_str!("member.sh");
    format!("{}\nscope={scope}\n\n{member}", script::FUNCTIONS)
}

/// `members` has the Raft addresses of the two servers and the witness.
pub(in crate::cli) fn password_script(
    scope: &str,
    members: &[String; 3],
    old: &str,
    new: &str,
) -> String {
    let [first, second, third] = members.each_ref().map(|it| shell_word(it));
    format!(
        "#!/bin/sh\n\
         # Written by pg-witness. Changes the Raft password, which shuts out a replaced host, and can be run again.\n\
         set -eu\n\n\
         {}\n\
         # The two servers, the witness, and the passwords.\n\
         first={first} second={second} third={third}\n\
         old={} new={new}\n\n{}",
        functions(scope),
        shell_word(old),
        include_str!("password.sh"),
    )
}

impl Replacement {
    pub(super) fn update_script(&self) -> String {
        let Self {
            cluster, old, new, ..
        } = self;
        let others = Vec::from_iter(cluster.partners(new).map(NewHost::raft_address));
        format!(
            include_str!("update.sh.in"),
            functions = functions(&cluster.name),
            scope = cluster.name,
            name = new.name,
            others = others.join(" "),
            old = old.raft_address(),
            new = new.raft_address(),
            new_ip = script::ip_word(&new.address),
            old_field = old.address.hba_field(),
            new_field = new.address.hba_field(),
            is_name = new.address.is_name(),
            is_server = self.is_of_server(),
            server_ports = script::port_list(cluster, &self.server_ports()),
            witness_ports = script::port_list(cluster, &[cluster.witness.raft_port]),
        )
    }

    pub(super) fn password_script(&self, new: &str) -> String {
        let members = self.cluster.hosts().map(NewHost::raft_address);
        password_script(
            &self.cluster.name,
            &members,
            &self.survivor.raft_password(),
            new,
        )
    }
}
