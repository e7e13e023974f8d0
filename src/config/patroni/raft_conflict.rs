//! Detects a Patroni that is configured to be the same Raft member as the pg-witness on its host.
//! This happens when a configuration management run reverts the edit of `migrate`.

use std::path::Path;

use crate::config::{ClusterConfig, PatroniFile};

/// Returns a warning if the cluster serves `etcd3` and Patroni's file selects `raft` with the same
/// address. Returns `None` if that file is unreadable, as it usually is for the service's account.
pub(in crate::config) fn warning(cluster: &ClusterConfig) -> Option<String> {
    let listen = &cluster.etcd3.as_ref()?.listen;
    let path = cluster.commands.patroni_file();
    // Reading a pipe could block.
    let regular = Some(Path::new(path)).filter(|path| path.is_file() || path.is_dir())?;
    let patroni = PatroniFile::read(regular).ok()?;
    let me = &cluster.self_addr;
    let conflicts = !patroni.has_etcd3() && patroni.raft_address() == Some(me.as_str());
    conflicts.then(|| {
        format!(
            "{path}: has no section etcd3, so Patroni uses raft and competes with pg-witness for \
             {me}; whichever starts second waits forever. Add the section etcd3 with hosts: \
             {listen} and the port's username and password, also to any template that generates this \
             file, and restart Patroni. To stay with raft, stop and disable pg-witness on this server"
        )
    })
}

#[cfg(test)]
mod tests {
    use crate::config::load;
    use crate::config::tests::Folder;
    use crate::config::{ConfigSource, Env};

    #[test]
    fn patroni_that_is_back_on_raft_is_reported() {
        let raft = "raft: {self_addr: '10.0.0.1:2222'}\n";
        let store = r#", "etcd3": {"listen": "127.0.0.1:2379"}"#;
        for (patroni, store, is_reported) in [
            (raft, store, true),
            (
                &format!("{raft}etcd3: {{hosts: '127.0.0.1:2379'}}"),
                store,
                false,
            ),
            (&raft.replace("2222", "2223"), store, false),
            ("{ not YAML", store, false),
            (raft, "", false),
        ] {
            let folder = Folder::new();
            let file = folder.write("patroni.yml", 0o600, patroni);
            let own = format!(
                r#"{{"data_dir": "/d", "clusters": [{{"name": "a", "self_addr": "10.0.0.1:2222",
                "partner_addrs": ["10.0.0.2:2222"], "patroni_config": {file:?}{store}}}]}}"#
            );
            let source = ConfigSource::named(Some(folder.write("config", 0o600, &own)));
            let warnings = load(&source, &Env::default()).unwrap().warnings.concat();
            let expected = format!("{}: has no section etcd3", file.display());
            assert_eq!(warnings.contains(&expected), is_reported, "{patroni}");
        }
    }
}
