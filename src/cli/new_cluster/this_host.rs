//! Completes the arguments with what the host that runs the command knows about itself.

use super::args::{NewCluster, NewHost};
use super::existing::{ExistingServer, inspect};
use super::os::Distribution;
use crate::cli::options::OS_NAMES;
use crate::reactor;

/// Uses this host's system if it is one of the servers and `--os` is absent, because the scripts refuse
/// any other system.
pub(super) fn with_own_system(cluster: NewCluster) -> NewCluster {
    let is_server = || cluster.servers.iter().any(|it| is_here(it) == Some(true));
    match (cluster.requested, system()) {
        ((None, version), Some(os)) if os != cluster.os && is_server() => NewCluster {
            os,
            postgresql: version.unwrap_or(os.postgresql),
            ..cluster
        },
        _ => cluster,
    }
}

/// Makes the PostgreSQL server on this host the first server.
pub(super) fn with_own_database(cluster: NewCluster) -> Result<NewCluster, String> {
    let [first, _] = &cluster.servers;
    if is_here(first) == Some(false) {
        return Err(format!(
            "this host lacks the address {} of {}; run the command on the server that has the database, and name that server first",
            first.address, first.name
        ));
    }
    let os = system().ok_or_else(|| format!("--existing supports only {}", OS_NAMES.join(", ")))?;
    let server = ExistingServer::new(&inspect::facts(&[])?, cluster.tls)?;
    Ok(NewCluster {
        os,
        postgresql: server.version,
        existing: Some(Box::new(server)),
        ..cluster
    })
}

pub(super) fn system() -> Option<&'static Distribution> {
    Distribution::of_host(&inspect::read("/etc/os-release").ok()?)
}

/// Returns `None` for a name that does not resolve yet.
fn is_here(host: &NewHost) -> Option<bool> {
    let addresses = reactor::resolve_blocking(&host.address.to_string(), 0).ok()?;
    addresses
        .iter()
        .filter_map(|it| reactor::is_ours(it.ip()))
        .max()
}
