//! Completes the arguments with what the host that runs the command knows about itself.

use super::args::NewCluster;
use super::existing::{self, inspect};
use super::host::NewHost;
use crate::reactor;

/// Uses this host's system if it is one of the servers and `--os` is absent, because the scripts refuse
/// any other system. Fails if that system is unsupported, and then leaves the default.
pub(super) fn use_own_system(cluster: &mut NewCluster) -> Result<(), String> {
    let own = inspect::system();
    let is_server = || cluster.servers.iter().any(|it| is_here(it) == Some(true));
    if let (None, version) = cluster.requested
        && own != Ok(cluster.os)
        && is_server()
    {
        cluster.os = own?;
        cluster.postgresql = version.unwrap_or(cluster.os.postgresql);
    }
    Ok(())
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
    let os = inspect::system()?;
    let mut facts = inspect::facts(&[])?;
    inspect::certificate(&mut facts, &cluster.servers);
    existing::conversion::convert(NewCluster { os, ..cluster }, &facts)
}

/// Returns `None` for a name that does not resolve yet.
fn is_here(host: &NewHost) -> Option<bool> {
    let addresses = reactor::resolve_blocking(&host.address.to_string(), 0).ok()?;
    addresses
        .iter()
        .filter_map(|it| reactor::is_ours(it.ip()))
        .max()
}
