//! `pg-witness recover CLUSTER`: rebuilds a Raft group that has lost its quorum, with the server on
//! this host as the primary (S28, forced recovery).
//!
//! * `local`: identifies that server;
//! * `servers`: asks Patroni's REST API for the current state of each server;
//! * `standing`: compares the chosen server with the others;
//! * `report`: the text for the operator.

mod local;
mod report;
mod servers;
mod standing;

use self::local::LocalServer;
use self::servers::Reports;
use self::standing::Standing;
use super::configured::with_cluster;
use super::failure::Failure;
use super::options::{AcceptLoss, NamedCluster};
use super::output::print;
use crate::config::{ClusterConfig, Config};
use crate::disk::{self, Worker};
use crate::driver::derive_keys;
use crate::driver::recover::{self, Refusal};

#[derive(Debug, clap::Args)]
pub(super) struct RecoverArgs {
    #[command(flatten)]
    consent: AcceptLoss,
    /// Allow only this server, by its name in Patroni, to become the primary. The default is the server on this
    /// host. If the DCS serves several Patroni clusters, list one SCOPE/NAME for each, separated by commas.
    #[arg(long, value_name = "NAME")]
    primary: Option<String>,
    #[command(flatten)]
    pub(super) cluster: NamedCluster,
}

pub(super) fn main(config: &Config, args: &RecoverArgs) -> Result<(), Failure> {
    with_cluster(config, &args.cluster.name, async |cluster, worker| {
        let done = run(config, cluster, worker, args).await;
        done.map_err(|error| format!("{}: cannot recover: {error}", cluster.name))
    })
}

async fn run(
    config: &Config,
    cluster: &ClusterConfig,
    worker: &Worker,
    args: &RecoverArgs,
) -> Result<(), String> {
    let text = |refusal: Refusal| refusal.to_string();
    let was_running = disk::is_in_use(&cluster.data_dir);
    let keys = derive_keys(cluster.password.clone()).await;
    let found = recover::inspect(cluster, &keys, worker).await;
    let found = found.map_err(text)?;
    // The service may have started or stopped during the survey, and still have replied to it.
    let is_running = was_running || disk::is_in_use(&cluster.data_dir);
    let reports = Reports::request(&config.probe, cluster, &found.clusters).await;
    print(&report::findings(cluster, &found, &reports));
    found.check(cluster, is_running).map_err(text)?;
    let local = LocalServer::find(cluster);
    let names = args.primary.clone();
    let names = names.or_else(|| local.names(&found.clusters));
    let choices = names.as_deref().map(|names| found.choose(names));
    let choices = choices.transpose().map_err(text)?.unwrap_or_default();
    if let Some(conflict) = choices.iter().find_map(|it| reports.conflict(it)) {
        return Err(conflict);
    }
    let standing = |choice| Standing::of(choice, &reports, &local);
    let standings: Vec<Standing> = choices.iter().map(standing).collect();
    print(&report::cost(&found, &standings));
    // Only an explicit name overrides the evidence.
    let is_wrong = args.primary.is_none() && standings.iter().any(Standing::is_wrong);
    let Some(names) = names.filter(|_| !is_wrong) else {
        let advice = report::elsewhere(cluster, &choices);
        if args.consent.accept_loss {
            return Err(advice);
        }
        print(&report::unchanged(&advice));
        return Ok(());
    };
    if !args.consent.accept_loss {
        print(&report::plan(cluster, args.primary.as_deref(), &names));
        return Ok(());
    }
    if is_running {
        return Err("pg-witness is running on this host; stop it first".into());
    }
    let recovery = recover::recover(cluster, worker, &found, &names).await;
    print(&report::outcome(cluster, &recovery.map_err(text)?, &names));
    Ok(())
}
