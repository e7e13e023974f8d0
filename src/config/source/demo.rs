//! The demo cluster, which runs if nothing is configured.

use std::path::Path;

use super::env::Env;
use crate::config::error::{ConfigError, Place};
use crate::config::remedy_commands::Commands;
use crate::config::values::address;
use crate::config::{
    Bind, Bootstrap, ClusterConfig, Election, PlacementConfig, RepairRequest, Timing,
};

/// The name of the demonstration cluster.
pub const DEMO_CLUSTER: &str = "demo";

/// Returns the demo cluster: a single member on the loopback, with its state in the user's
/// directory.
pub(in crate::config) fn cluster(env: &Env) -> Result<ClusterConfig, ConfigError> {
    let place = Place::top("demo");
    let absolute = |path: &&Path| path.is_absolute();
    let state = match env.path("XDG_STATE_HOME").filter(absolute) {
        Some(folder) => folder.to_path_buf(),
        None => match env.path("HOME").filter(absolute) {
            Some(home) => home.join(".local/state"),
            None => {
                let remedy = "specify a configuration file; the demonstration cluster cannot start because \
                     HOME is not set";
                return Err(Place::top("configuration").missing(remedy));
            }
        },
    };
    let self_addr = address::member("127.0.0.1:2222", &place)?;
    let bind_addr = Some(Bind {
        host: self_addr.host().into(),
        port: self_addr.port(),
    });
    Ok(ClusterConfig {
        name: DEMO_CLUSTER.into(),
        self_addr,
        bind_addr,
        partner_addrs: Vec::new(),
        data_dir: state.join("pg-witness").join("demo"),
        password: None,
        password_file: None,
        replaced_password: None,
        seal: None,
        bootstrap: Bootstrap::New,
        election: Election::Reluctant,
        timing: Timing::default(),
        placement: PlacementConfig::default(),
        allow_from: Vec::new(),
        etcd3: None,
        patroni_config: None,
        repair: RepairRequest::default(),
        commands: Commands::default(),
    })
}
