//! Makes a running server the first server of a new cluster. Pure.

use super::facts::Facts;
use super::{ExistingServer, certificate, hba, obstacles};
use crate::cli::new_cluster::args::NewCluster;
use crate::util::text::escaped;

/// Makes the server with these `facts` the first server. An error has the obstacle and its remedy.
pub(in crate::cli::new_cluster) fn convert(
    cluster: NewCluster,
    facts: &Facts,
) -> Result<NewCluster, String> {
    let mut server = ExistingServer::describe(facts);
    if let Some(why) = obstacles::first(facts, server.version, &server.config_dir) {
        return Err(escaped(&why));
    }
    let own_certificate =
        certificate::choose(facts, &cluster.servers).map_err(|it| escaped(&it))?;
    if own_certificate.is_none() {
        for name in certificate::PAIR_SETTINGS {
            server.required_paths.remove(facts.setting(name));
        }
    }
    server.hba_secrets = hba::extract_secrets(&mut server.pg_hba);
    Ok(cluster.with_database(server, own_certificate))
}
