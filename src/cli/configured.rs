//! The configuration that a command needs, and the state of a cluster in it.

use super::failure::Failure;
use super::output::complain;
use crate::config::{
    self, ClusterConfig, Config, ConfigError, ConfigSource, DEFAULT_FILE, Env, SelectionRules,
    Source, nearest, shown,
};
use crate::disk::{Owner, Worker, relocation};
use crate::driver::state_claim;
use crate::reactor;
use crate::util::logging;

/// Loads the clusters that a start would serve, so that one unusable file of `conf.d` disables no command
/// for the others.
pub(super) fn usable(source: &ConfigSource, env: &Env) -> Result<Config, ConfigError> {
    let rules = SelectionRules {
        claim: Some(state_claim),
        ..SelectionRules::default()
    };
    config::load_usable(source, env, rules)
}

/// Loads the configuration, starts logging and says what is odd.
pub(super) fn configured(source: &ConfigSource, env: &Env) -> Result<Config, Failure> {
    let config = usable(source, env)?;
    logging::start(config.log.level);
    logging::set_format(config.log.format, config.cluster_names());
    for warning in &config.warnings {
        log::warn!("configuration: {warning}");
    }
    Ok(config)
}

/// Loads the configuration of the service. On an appliance, also moves Raft state out of RAM.
pub(super) fn to_run(source: &ConfigSource, env: &Env) -> Result<Config, Failure> {
    let mut config = configured(source, env)?;
    relocation::relocate(&mut config.clusters).map_err(|error| {
        Failure::Failed(format!(
            "cannot move the Raft state to the data partition: {error}"
        ))
    })?;
    Ok(config)
}

/// The configuration of a command that can do without one. None if nobody named it
/// and it cannot be used: said if it is the package's.
pub(super) fn configured_if_possible(
    source: &ConfigSource,
    env: &Env,
) -> Result<Option<Config>, Failure> {
    match usable(source, env) {
        Ok(config) => Ok(Some(config)),
        Err(error) if source.file.is_some() => Err(error.into()),
        Err(error) => {
            let default_file = source.default_file.as_deref();
            if default_file.is_some_and(|file| std::fs::symlink_metadata(file).is_ok()) {
                complain(&format_args!(
                    "{error}; continuing without the configuration file"
                ));
            }
            Ok(None)
        }
    }
}

/// Runs `work` on the state of the cluster `name`, whose witness must not run.
pub(super) fn with_cluster<T>(
    config: &Config,
    name: &str,
    work: impl AsyncFnOnce(&ClusterConfig, &Worker) -> Result<T, String>,
) -> Result<T, Failure> {
    if config.source == Source::Demo && name != config::DEMO_CLUSTER {
        return Err(Failure::Failed(format!(
            "no configuration was specified, and {DEFAULT_FILE} does not exist; specify the \
             configuration of cluster {0} with --config FILE",
            shown(name)
        )));
    }
    let cluster = cluster_named(config, name)?;
    let worker = Worker::start().map_err(|error| {
        Failure::Failed(format!("cannot start the thread for disk writes: {error}"))
    })?;
    let owner = Owner::of(&cluster.data_dir);
    let result = reactor::block_on(work(cluster, &worker));
    if let Some(Err(error)) = owner.map(|it| it.restore(&cluster.data_dir)) {
        complain(&format_args!(
            "warning: cannot give the files back to the service's account; run chown -R on their directory: {}: {error}",
            cluster.data_dir.display()
        ));
    }
    result.map_err(Failure::Failed)
}

/// Returns the cluster `name` of a configuration.
pub(super) fn cluster_named<'a>(
    config: &'a Config,
    name: &str,
) -> Result<&'a ClusterConfig, Failure> {
    let Some(cluster) = config.clusters.iter().find(|cluster| cluster.name == name) else {
        // A file that cannot be read may contain any name.
        let named = config.skipped.iter().find(|it| it.name == name);
        if let Some(skipped) = named.or(config.skipped.first()) {
            return Err(skipped.error.clone().into());
        }
        let names: Vec<&str> = config.clusters.iter().map(|c| c.name.as_str()).collect();
        let nearest = nearest(name, &names).unwrap_or(names.first().copied().unwrap_or_default());
        return Err(Failure::Failed(format!(
            "there is no cluster {} in {}; did you mean {nearest}?",
            shown(name),
            config.source
        )));
    };
    Ok(cluster)
}
