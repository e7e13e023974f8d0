//! Finds the hosts of a running cluster. Pure. The addresses of the servers and the witness come from this server's
//! own file, and the sealed keys only say which is which.

use super::plan::{Host, Role};
use crate::cli::new_cluster::address::HostAddress;
use crate::cli::new_cluster::host::NewHost;
use crate::config::Subnet;

/// A running Patroni.
#[derive(Debug, Clone)]
pub(super) struct Member {
    pub name: String,
    pub address: HostAddress,
}

#[derive(Debug, Clone)]
pub(super) struct Members {
    /// This server, the other one, and the witness.
    pub voters: [NewHost; 3],
    pub replicas: Vec<Member>,
    /// The single hosts that `pg_hba` admits with the role for replication.
    admitted: Vec<String>,
}

impl Members {
    /// `voters` begins with this server, and has no names yet.
    pub(super) fn new(
        mut voters: [NewHost; 3],
        mut running: Vec<Member>,
        pg_hba: &[&str],
        role: &str,
    ) -> Result<Self, String> {
        for voter in &mut voters {
            let mut found = running.extract_if(.., |it| it.address == voter.address);
            voter.name = found.next().map(|it| it.name).unwrap_or_default();
        }
        voters[1..].sort_by_key(|it| it.name.is_empty());
        match voters.each_ref().map(|it| it.name.is_empty()) {
            [false, false, true] => voters[2].name = "witness".into(),
            [_, _, false] => {
                return Err(
                    "the cluster has three servers, but this command needs two and a witness"
                        .into(),
                );
            }
            _ => {
                return Err("Patroni must be running on both servers".into());
            }
        }
        let admitted =
            pg_hba
                .iter()
                .filter_map(|record| match *Vec::from_iter(record.split_whitespace()) {
                    [kind, "replication", user, from, method, ..]
                        if kind.starts_with("host") && user == role && method != "reject" =>
                    {
                        is_single_host(from).then(|| from.to_owned())
                    }
                    _ => None,
                });
        Ok(Self {
            voters,
            replicas: running,
            admitted: admitted.collect(),
        })
    }

    /// Fails unless every host that logs in with the cluster's passwords is known to be running Patroni. A thief of a
    /// replaced server has the secret of the seal, so the key of a replica is no proof by itself.
    pub(super) fn require_all_present(&self) -> Result<(), String> {
        let [first, second, _] = &self.voters;
        let replicas = self.replicas.iter().map(|it| &it.address);
        let fields = Vec::from_iter(
            replicas
                .chain([&first.address, &second.address])
                .map(HostAddress::hba_field),
        );
        if let Some(absent) = self.admitted.iter().find(|it| !fields.contains(it)) {
            return Err(format!(
                "pg_hba admits replication from {absent}, where no Patroni of the cluster is running, so new passwords would lock \
                 that host out. Start its Patroni, give it a role of its own, or remove the record"
            ));
        }
        match self
            .replicas
            .iter()
            .find(|it| !self.admitted.contains(&it.address.hba_field()))
        {
            Some(Member { name, address }) => Err(format!(
                "{name} is a member, but pg_hba has no record for replication from {address} alone, so it gets no passwords. Add \
                 that record, or stop its Patroni"
            )),
            None => Ok(()),
        }
    }

    /// Returns the two servers, followed by the other hosts that have one of these roles.
    pub(super) fn hosts(&self, others: &[Role]) -> Vec<Host> {
        let voters = self
            .voters
            .iter()
            .zip([Role::Server, Role::Server, Role::Witness]);
        let voters = voters.map(|(it, role)| Host::new(&it.name, &it.address.to_string(), role));
        let replicas = self
            .replicas
            .iter()
            .map(|it| Host::new(&it.name, &it.address.to_string(), Role::Replica));
        let mut hosts = Vec::from_iter(voters.chain(replicas));
        hosts.retain(|it| it.role == Role::Server || others.contains(&it.role));
        hosts
    }
}

fn is_single_host(field: &str) -> bool {
    match field.parse::<Subnet>() {
        Ok(network) => {
            field.contains('/')
                && network.bits() == if network.address().is_ipv6() { 128 } else { 32 }
        }
        Err(_) => field.parse::<HostAddress>().is_ok(),
    }
}
