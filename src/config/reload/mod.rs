//! Decides what a reload (SIGHUP) changes in a running process; `daemon` applies the result. A
//! cluster with unchanged settings is not touched, and a changed one is restarted without affecting
//! the others.

use super::{ClusterConfig, Config, Etcd3Config, LogConfig, NotifyConfig, ProbeConfig, Source};
use crate::util::secret::Secret;

pub(super) mod port;

/// The changes that a reload applies to a running process.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ReloadPlan {
    /// The new log settings, if they changed.
    pub log: Option<LogConfig>,
    /// The new probe settings, if they changed.
    pub probe: Option<ProbeConfig>,
    /// The new notification settings, if they changed.
    pub notify: Option<NotifyConfig>,
    /// Whether the settings of the status page and the API changed.
    pub http_changed: bool,
    /// The clusters that change, in the order of the old configuration, new ones last.
    pub clusters: Vec<ClusterChange>,
}

/// The effect of a reload on one cluster.
#[derive(Debug, Clone, PartialEq)]
pub enum ClusterChange {
    /// The cluster is no longer configured.
    Remove {
        /// The cluster's name.
        name: String,
    },
    /// The cluster is new.
    Add(ClusterConfig),
    /// The cluster must restart to apply its changed settings.
    Restart {
        /// The new configuration.
        cluster: ClusterConfig,
        /// The settings that changed.
        changed: Vec<&'static str>,
        /// Whether the password is unchanged, so that its key stays valid.
        keeps_password: bool,
    },
    /// Only the password changed. Connections stay open, and the old password is accepted for a
    /// while.
    Password {
        /// The new configuration.
        cluster: ClusterConfig,
        /// The new password.
        password: Secret,
    },
}

/// Compares the configuration in force with one just read.
///
/// # Errors
/// No configuration was found. Applying that would remove every cluster.
pub fn reload(old: &Config, new: &Config) -> Result<ReloadPlan, &'static str> {
    if new.source == Source::Demo && old.source != Source::Demo {
        return Err("no configuration was found; check whether the file was removed");
    }
    let mut clusters = Vec::new();
    for cluster in &old.clusters {
        let name = &cluster.name;
        match new.clusters.iter().find(|other| other.name == *name) {
            Some(other) => clusters.extend(change(cluster, other)),
            None => clusters.push(ClusterChange::Remove { name: name.clone() }),
        }
    }
    for cluster in &new.clusters {
        if !old.clusters.iter().any(|other| other.name == cluster.name) {
            clusters.push(ClusterChange::Add(cluster.clone()));
        }
    }
    Ok(ReloadPlan {
        log: (old.log != new.log).then_some(new.log),
        probe: (old.probe != new.probe).then(|| new.probe.clone()),
        notify: (old.notify != new.notify).then(|| new.notify.clone()),
        http_changed: old.http != new.http,
        clusters,
    })
}

impl ReloadPlan {
    /// Returns the text that follows "configuration reloaded" in the log.
    pub fn summary(&self) -> String {
        let count = |what: fn(&ClusterChange) -> bool, word: &str| {
            let count = self.clusters.iter().filter(|change| what(change)).count();
            (count > 0).then(|| format!("{count} {word}"))
        };
        let counts = [
            count(|c| matches!(c, ClusterChange::Add(_)), "added"),
            count(|c| matches!(c, ClusterChange::Remove { .. }), "removed"),
            count(|c| matches!(c, ClusterChange::Restart { .. }), "restarted"),
        ];
        let counts: Vec<String> = counts.into_iter().flatten().collect();
        match counts.is_empty() {
            true => String::new(),
            false => format!("; clusters: {}", counts.join(", ")),
        }
    }
}

/// Returns the change of a cluster that is in both configurations, or `None` if it is unchanged.
fn change(old: &ClusterConfig, new: &ClusterConfig) -> Option<ClusterChange> {
    let [old_store, new_store] =
        [old, new].map(|it| it.etcd3.as_ref().map(Etcd3Config::fixed_settings));
    let settings = [
        ("self_addr", old.self_addr != new.self_addr),
        ("bind_addr", old.bind_addr != new.bind_addr),
        // The order counts: a replacement's `password.sh` changes it to restart one member.
        ("partner_addrs", old.partner_addrs != new.partner_addrs),
        ("data_dir", old.data_dir != new.data_dir),
        ("bootstrap", old.bootstrap != new.bootstrap),
        ("election", old.election != new.election),
        ("a Raft timeout or interval", old.timing != new.timing),
        ("zone or vote", old.placement != new.placement),
        ("allow_from", old.allow_from != new.allow_from),
        ("etcd3", old_store != new_store),
        // Patroni then writes its member key again, with the new seal.
        ("the seal", old.seal != new.seal),
        ("patroni_config", old.patroni_config != new.patroni_config),
        ("adopt or reset", old.repair != new.repair),
        (
            "password (added or removed)",
            old.password.is_some() != new.password.is_some(),
        ),
    ];
    let changed = settings.iter().filter(|(_, changed)| *changed);
    let changed: Vec<&'static str> = changed.map(|(setting, _)| *setting).collect();
    let cluster = new.clone();
    if !changed.is_empty() {
        return Some(ClusterChange::Restart {
            cluster,
            changed,
            keeps_password: old.password == new.password,
        });
    }
    let password = new.password.clone()?;
    (old.password.as_ref() != Some(&password))
        .then_some(ClusterChange::Password { cluster, password })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::load;
    use crate::config::{ConfigSource, Env};

    /// The configuration with these clusters, each as its name and further keys.
    fn config(top: &str, clusters: &[(&str, &str)]) -> Config {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("pg-witness.json");
        let clusters: Vec<String> = clusters
            .iter()
            .map(|(name, more)| {
                // Each cluster gets its own port, derived from its name.
                let port = 1000 + u32::from(name.as_bytes()[0]);
                format!(
                    "{{\"name\": \"{name}\", \"self_addr\": \"w:{port}\", \"partner_addrs\": \
                     [\"b:1\"], \"data_dir\": \"/d/{name}\"{more}}}"
                )
            })
            .collect();
        let text = format!("{{{top}\"clusters\": [{}]}}", clusters.join(", "));
        std::fs::write(&file, text).unwrap();
        use std::os::unix::fs::PermissionsExt as _;
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
        let mut config = load(&ConfigSource::named(Some(file)), &Env::default()).unwrap();
        config.source = Source::Own("pg-witness.json".into());
        config
    }

    fn shown(changes: &[ClusterChange]) -> Vec<String> {
        let one = |change: &ClusterChange| match change {
            ClusterChange::Remove { name } => format!("remove {name}"),
            ClusterChange::Add(cluster) => format!("add {}", cluster.name),
            ClusterChange::Restart {
                cluster, changed, ..
            } => {
                format!("restart {}: {}", cluster.name, changed.join(", "))
            }
            ClusterChange::Password { cluster, .. } => format!("password {}", cluster.name),
        };
        changes.iter().map(one).collect()
    }

    #[test]
    fn reload_affects_only_changed_clusters() {
        const PASSWORD: &str = ", \"password\": \"hunter2\"";
        const OTHER: &str = ", \"password\": \"hunter3\"";
        let both = [("a", PASSWORD), ("b", "")];
        for (new, expected) in [
            (vec![("a", PASSWORD), ("b", "")], vec![]),
            (vec![("b", ""), ("a", PASSWORD)], vec![]),
            (vec![("a", OTHER), ("b", "")], vec!["password a"]),
            (vec![("a", PASSWORD)], vec!["remove b"]),
            (vec![("a", PASSWORD), ("b", ""), ("c", "")], vec!["add c"]),
            (
                vec![("a", ", \"max_timeout\": 3"), ("c", "")],
                vec![
                    "restart a: a Raft timeout or interval, password (added or removed)",
                    "remove b",
                    "add c",
                ],
            ),
            (
                vec![("a", PASSWORD), ("b", ", \"election\": \"equal\"")],
                vec!["restart b: election"],
            ),
            (
                vec![("a", PASSWORD), ("b", ", \"patroni_config\": \"/p.yml\"")],
                vec!["restart b: patroni_config"],
            ),
        ] {
            let plan = reload(&config("", &both), &config("", &new)).unwrap();
            assert_eq!(shown(&plan.clusters), expected, "{new:?}");
            assert!(!format!("{plan:?}").contains("hunter"));
            assert!(plan.log.is_none() && plan.probe.is_none() && !plan.http_changed);
        }
    }

    #[test]
    fn other_certificate_files_restart_no_cluster() {
        let with = |tls: &str| {
            let etcd3 = format!(r#", "etcd3": {{"listen": "127.0.0.1:2379"{tls}}}"#);
            config("", &[("a", &etcd3)])
        };
        let old = with(r#", "cert_file": "/old.pem""#);
        let renewed = with(r#", "cert_file": "/new.pem", "client_ca_file": "/ca.pem""#);
        assert_eq!(reload(&old, &renewed).unwrap().clusters, []);
        let plain = reload(&old, &with("")).unwrap();
        assert_eq!(shown(&plain.clusters), ["restart a: etcd3"]);
    }

    #[test]
    fn process_settings_change_without_restarting_clusters() {
        let old = config("", &[("a", "")]);
        let top = "\"log\": {\"level\": \"debug\"}, \"http\": {\"listen\": \"127.0.0.1:1\"}, \
                   \"probe\": {\"interval\": 3}, ";
        let plan = reload(&old, &config(top, &[("a", "")])).unwrap();
        assert_eq!(plan.clusters, []);
        assert_eq!(plan.log.unwrap().level, log::LevelFilter::Debug);
        assert!(plan.http_changed && plan.probe.is_some());
        assert_eq!(reload(&old, &old), Ok(ReloadPlan::default()));
    }

    #[test]
    fn reload_rejects_a_missing_configuration() {
        let old = config("", &[("a", "")]);
        let gone = Config {
            source: Source::Demo,
            ..old.clone()
        };
        assert!(reload(&old, &gone).is_err());
        assert!(reload(&gone, &gone).is_ok());
    }
}
