//! Applies a conversion's rules for PostgreSQL's certificate to a member of a running cluster, for `cluster-key`.

use super::facts::{Facts, SERVER_QUERY};
use super::{certificate, inspect};
use crate::cli::new_cluster::host::NewHost;
use crate::cli::new_cluster::ports::RAFT_PORT;
use crate::cli::new_cluster::tls::OwnCertificate;
use crate::config::PatroniAccess;

/// Returns the operator's own certificate, or `None` if the cluster's can replace the present one. `hosts` begins
/// with this one. An error has the obstacle and its remedy.
pub(in crate::cli) fn own_certificate(
    patroni: &PatroniAccess,
    hosts: [&str; 2],
) -> Result<Option<OwnCertificate>, String> {
    let [own, other] = hosts.map(|host| {
        let address = host
            .parse()
            .map_err(|_| format!("{host} is not the address of a separate host"))?;
        Ok::<_, String>(NewHost {
            name: String::new(),
            address,
            raft_port: RAFT_PORT,
        })
    });
    let (servers, port) = ([own?, other?], patroni.port.to_string());
    let variables = [
        ("PGHOST", patroni.socket.as_deref().unwrap_or_default()),
        ("PGPORT", &port),
    ];
    let mut facts = Facts::default();
    facts.add(&inspect::psql(&variables, "postgres", SERVER_QUERY)?);
    inspect::certificate(&mut facts, &servers);
    certificate::choose(&facts, &servers)
}
