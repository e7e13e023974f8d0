//! The configuration files of a server, before and after its Patroni changes the store.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

use super::access;
use super::args::MigrateArgs;
use super::edit::Edited;
use super::plan::{LocalMember, PatroniStore};
use crate::cli::failure::Failure;
use crate::cli::password;
use crate::config::{
    self, Bind, ClusterConfig, Config, ConfigSource, DEFAULT_PATRONI_FILE, Env, Etcd3Section,
    PatroniFile,
};
use crate::disk;
use crate::driver::offline;
use crate::host::file::{self, Ownership};
use crate::net::tls::{TlsClient, TlsServerFiles};
use crate::util::accounts::Accounts;
use crate::util::json::encode;
use crate::util::limits::CLUSTER_NAME_BYTES_MAX;
use crate::util::secret::Secret;
use crate::util::text::shell_word;

/// The account of the service.
const ACCOUNT: &str = "pg-witness";

/// What the files of this server say.
pub(super) struct Files {
    /// Patroni's file.
    pub(super) patroni: PatroniFile,
    /// The section `raft` of it.
    pub(super) raft: ClusterConfig,
    /// The TLS settings for Patroni's REST API, from that file.
    pub(super) rest_api_tls: TlsClient,
    /// The configuration of pg-witness; none if there is none yet.
    pub(super) own: Option<Config>,
    /// The port's settings: those of pg-witness if it is configured, and otherwise a new port with
    /// Patroni's login or a random password.
    pub(super) etcd3: Etcd3Section,
}

impl Files {
    /// Reads them, and refuses a configuration of Patroni that cannot be migrated.
    pub(super) fn read(order: &MigrateArgs, env: &Env) -> Result<Self, Failure> {
        let patroni = PatroniFile::read(&order.patroni)?;
        if patroni.has_etcd3() && patroni.raft_address().is_none() {
            return Err(Failure::Failed(format!(
                "{} already has etcd3, and no section raft, so this command has nothing to move. To replace \
                 etcd, see pg-witness help migrating",
                order.patroni.display()
            )));
        }
        let raft = config::load(&ConfigSource::named(Some(order.patroni.clone())), env)?;
        let source = ConfigSource::named(Some(order.config.clone()));
        let own = order.config.exists().then(|| config::load(&source, env));
        let rest_api_tls = raft.probe.rest_api_tls;
        let raft = raft.clusters.into_iter().next();
        let mut files = Self {
            etcd3: Etcd3Section::new(&password::generate()),
            patroni,
            rest_api_tls,
            raft: raft.ok_or_else(|| {
                Failure::Failed("Patroni's configuration defines no Raft group".into())
            })?,
            own: own.transpose()?,
        };
        let listen = files.listen();
        files.etcd3.address = listen.to_string();
        if let Some(existing) = files.member().and_then(|it| it.etcd3.as_ref()) {
            files.etcd3.login = existing.login.clone();
        } else if let Some(login) = files.patroni.etcd3_login() {
            files.etcd3.login = Some(login);
        }
        let is_ours = |server: &Bind| is_our_store(server, &listen, &files.raft);
        files.patroni.check_etcd3(&listen, is_ours)?;
        let port = files.member().and_then(|it| it.etcd3.as_ref());
        if order.target == PatroniStore::Etcd3 && !port.is_some_and(|it| it.serves_both_protocols())
        {
            files.patroni.check_tls(files.store_tls().is_some())?;
        }
        files.changed_patroni(order.target)?;
        Ok(files)
    }

    /// Returns Patroni's configuration as it is to be.
    fn changed_patroni(&self, target: PatroniStore) -> Result<Edited<'_>, Failure> {
        let present = Edited::of(&self.patroni)?;
        let needs_login = self.own.is_none() && self.patroni.etcd3_login().is_none();
        let changed = match (target, self.patroni.has_etcd3()) {
            (PatroniStore::Etcd3, true) if !needs_login => present,
            (PatroniStore::Etcd3, _) => present.with_etcd3(&self.etcd3)?,
            (PatroniStore::Raft, false) => present,
            // Relative to the folder in which Patroni was started.
            (PatroniStore::Raft, true) if self.raft.data_dir.is_relative() => {
                return Err(Failure::Failed(format!(
                    "raft.data_dir is a relative path, so the old Raft state of {} cannot be \
                     found; change it to an absolute path",
                    self.raft.self_addr
                )));
            }
            (PatroniStore::Raft, true) => present.without_etcd3(&self.etcd3.address)?,
        };
        let journal = pysyncobj_file(&self.raft, "journal");
        Ok(changed.restricted(&journal, &Accounts::of_host()))
    }

    /// Returns the Raft password in use. It may have been added or changed since the migration.
    pub(super) fn raft_password(&self) -> Option<&Secret> {
        let member = self.member().filter(|_| self.patroni.has_etcd3());
        member.unwrap_or(&self.raft).password.as_ref()
    }

    /// This server's member as pg-witness has it, if it serves Patroni.
    pub(super) fn member(&self) -> Option<&ClusterConfig> {
        self.member_in(self.own.as_ref()?)
    }

    fn member_in<'a>(&self, own: &'a Config) -> Option<&'a ClusterConfig> {
        let mut clusters = own.clusters.iter();
        clusters.find(|cluster| cluster.self_addr == self.raft.self_addr && cluster.etcd3.is_some())
    }

    /// Returns the certificate files of this server's store, if it uses TLS.
    pub(super) fn store_tls(&self) -> Option<&TlsServerFiles> {
        self.member()?.etcd3.as_ref()?.tls.as_ref()
    }

    /// Where the Patroni of this server finds its `etcd3`.
    pub(super) fn listen(&self) -> Bind {
        let etcd3 = self.member().and_then(|member| member.etcd3.as_ref());
        etcd3.map_or_else(
            || Bind {
                host: "127.0.0.1".into(),
                port: 2379,
            },
            |etcd3| etcd3.listen.clone(),
        )
    }

    /// Whether they say already that Patroni uses `target`.
    pub(super) fn is_written(&self, target: PatroniStore) -> bool {
        match target {
            PatroniStore::Etcd3 => self.patroni.has_etcd3() && self.member().is_some(),
            PatroniStore::Raft => !self.patroni.has_etcd3(),
        }
    }

    /// Returns every reason for which [`Self::write`] would fail. By then Patroni is stopped, so they
    /// are reported before the first step. `running`: who answers at this server's Raft address.
    pub(super) fn obstacles(
        &self,
        order: &MigrateArgs,
        running: LocalMember,
        env: &Env,
    ) -> Vec<String> {
        let mut found = Vec::new();
        if let Ok(patroni) = self.changed_patroni(order.target) {
            for (file, new) in patroni.changed_files() {
                found.extend(unwritable(file, access::check_replaceable(file, new)));
            }
        }
        if order.target == PatroniStore::Raft {
            if self.raft_password() != self.raft.password.as_ref() {
                found.push(format!(
                    "{}: raft.password is not the group's Raft password; copy that from {}",
                    order.patroni.display(),
                    order.config.display()
                ));
            }
            let member = self.own.as_ref().and_then(|it| self.member_in(it));
            if member
                .and_then(|it| it.seal.as_ref())
                .is_some_and(|it| !it.accepts_unsealed)
            {
                found.push(
                    "the seal would hide the keys of a Patroni with raft; run pg-witness seal --accept-unsealed on both servers".into(),
                );
            }
            let directory = &self.raft.data_dir;
            if pysyncobj_files(&self.raft).next().is_some() {
                found.extend(unwritable(directory, access::check_directory(directory)));
            }
            return found;
        }
        let mut planned = None;
        if self.own.is_none() {
            let creatable = access::check_new_file(&order.config, account());
            found.extend(unwritable(&order.config, creatable));
            match self.planned_config(order, env) {
                Ok(config) => planned = Some(config),
                Err(why) => found.push(why),
            }
        }
        let own = self.own.as_ref().or(planned.as_ref());
        let Some(member) = own.and_then(|own| self.member_in(own)) else {
            return found;
        };
        let state = &member.data_dir;
        if running == LocalMember::PgWitness || disk::is_in_use(state) {
            found.push(
                "pg-witness: it is running, so its Raft state cannot be reset. If Patroni uses \
                 it, restore Patroni's etcd3 section manually; otherwise stop pg-witness first"
                    .into(),
            );
        } else if state.exists() {
            found.extend(unwritable(state, access::check_directory(state)));
        }
        found
    }

    /// Returns a paragraph for each file of Patroni whose owner or mode exposes a password.
    pub(super) fn restrictions(&self, target: PatroniStore) -> String {
        let Ok(patroni) = self.changed_patroni(target) else {
            return String::new();
        };
        let paragraph = |(file, new): (&Path, Option<Ownership>)| {
            let owner = Accounts::of_host().name(new?.user);
            let file = shell_word(&file.to_string_lossy());
            Some(if self.is_written(target) {
                format!(
                    "\nWarning: other accounts can read a password in {file}.\n\
                     To restrict access, run: chown {owner} {file} && chmod 600 {file}\n"
                )
            } else {
                format!(
                    "\nTo protect its passwords, --write gives {file} the owner {owner} and mode 600.\n\
                     Run patronictl as {owner} or root from then on.\n"
                )
            })
        };
        patroni.changed_files().filter_map(paragraph).collect()
    }

    /// Returns the text of the configuration that is created for pg-witness.
    fn new_config(&self, order: &MigrateArgs) -> String {
        let patroni = std::path::absolute(&order.patroni);
        let patroni = patroni.as_deref().unwrap_or(&order.patroni);
        member_config(&self.raft, &self.etcd3, patroni)
    }

    /// Loads [`Self::new_config`] without writing it.
    pub(super) fn planned_config(&self, order: &MigrateArgs, env: &Env) -> Result<Config, String> {
        let password = self.raft.password.as_ref();
        if password.is_some_and(|password| password.expose().is_empty()) {
            return Err(format!(
                "{}: raft.password is empty, which pg-witness does not support with etcd3; set a \
                 password on all members, or remove the key",
                order.patroni.display()
            ));
        }
        let invalid = |why: String| format!("the configuration to be written is invalid: {why}");
        let config = config::load_unwritten(&order.config, &self.new_config(order), env)
            .map_err(|error| invalid(error.to_string()))?;
        if self.member_in(&config).is_none() {
            let why = "the service's environment overrides self_addr; remove that variable";
            return Err(invalid(why.into()));
        }
        Ok(config)
    }

    /// Writes the files of this server, whose member is stopped.
    pub(super) fn write(&self, order: &MigrateArgs, env: &Env) -> Result<(), Failure> {
        let patroni = self.changed_patroni(order.target)?;
        match order.target {
            PatroniStore::Raft => set_pysyncobj_aside(&self.raft)?,
            PatroniStore::Etcd3 => self.reset_member(order, env)?,
        }
        // Patroni's file comes first: after an interruption, the next run takes the password from it.
        patroni.write().map_err(Failure::Failed)?;
        if order.target == PatroniStore::Etcd3 && self.own.is_none() {
            create(&order.config, &self.new_config(order)).map_err(Failure::Failed)?;
        }
        Ok(())
    }

    /// Archives the state of pg-witness, which must not vote after another member had its address.
    fn reset_member(&self, order: &MigrateArgs, env: &Env) -> Result<(), Failure> {
        let own = match &self.own {
            Some(own) => own,
            None => &self.planned_config(order, env).map_err(Failure::Failed)?,
        };
        if let Some(member) = self.member_in(own).filter(|it| it.data_dir.exists()) {
            offline::reset(member).map_err(|error| Failure::Failed(error.to_string()))?;
        }
        Ok(())
    }
}

/// Returns the message for a failed check of `path`.
fn unwritable(path: &Path, check: io::Result<()>) -> Option<String> {
    let error = check.err()?;
    Some(format!("{}: cannot be written: {error}", path.display()))
}

/// Whether a server in Patroni's section `etcd3` is the pg-witness that listens at `listen`. If
/// that is open to the network, so may be those of the other members.
fn is_our_store(server: &Bind, listen: &Bind, raft: &ClusterConfig) -> bool {
    let is_here = match listen.is_loopback() {
        true => server.host == "localhost" || (listen.host == "localhost" && server.is_loopback()),
        false => server.is_loopback(),
    };
    let mut members = raft.partner_addrs.iter().chain([&raft.self_addr]);
    let is_member = members.any(|member| member.host() == server.host);
    (server.port == listen.port && (is_here || server.host == listen.host))
        || (is_member && !listen.is_loopback())
}

/// Renames the files of Patroni's own member: like any state of a member, they are wrong once
/// another one had its address.
fn set_pysyncobj_aside(raft: &ClusterConfig) -> Result<(), Failure> {
    let folder = &raft.data_dir;
    let failed = |error| Failure::Failed(format!("{}: {error}", folder.display()));
    for file in pysyncobj_files(raft) {
        // The archive has the dynamic configuration, which can contain passwords.
        let mut options = File::options();
        options
            .read(true)
            .custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
        if let Ok(opened) = options.open(&file) {
            let private = fs::Permissions::from_mode(0o600);
            opened.set_permissions(private).map_err(failed)?;
        }
        fs::rename(&file, file.with_added_extension("old")).map_err(failed)?;
    }
    Ok(())
}

/// Returns the existing files of Patroni's own member.
fn pysyncobj_files(raft: &ClusterConfig) -> impl Iterator<Item = PathBuf> {
    let files = ["journal", "journal.meta", "dump"].map(|end| pysyncobj_file(raft, end));
    files.into_iter().filter(|file| file.exists())
}

fn pysyncobj_file(raft: &ClusterConfig, end: &str) -> PathBuf {
    raft.data_dir.join(format!("{}.{end}", raft.self_addr))
}

/// Derives a cluster name, which also names a directory, from Patroni's scope, which may be any text.
fn cluster_name(scope: &str) -> String {
    let name = scope.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let name = name.trim_start_matches('-');
    if name.is_empty() {
        return "main".into();
    }
    name.chars().take(CLUSTER_NAME_BYTES_MAX).collect()
}

/// The configuration of a member that serves the Patroni beside it.
fn member_config(raft: &ClusterConfig, etcd3: &Etcd3Section, patroni: &Path) -> String {
    let json = |text: &str| encode(&text).unwrap_or_default();
    let partners: Vec<String> = raft
        .partner_addrs
        .iter()
        .map(|it| json(it.as_str()))
        .collect();
    let mut keys = vec![
        format!("\"name\": {}", json(&cluster_name(&raft.name))),
        format!("\"self_addr\": {}", json(raft.self_addr.as_str())),
        format!("\"partner_addrs\": [{}]", partners.join(", ")),
    ];
    if let Some(bind) = &raft.bind_addr {
        keys.push(format!("\"bind_addr\": {}", json(&bind.to_string())));
    }
    if let Some(password) = &raft.password {
        let password = String::from_utf8_lossy(password.expose());
        keys.push(format!("\"password\": {}", json(&password)));
    }
    for (key, time) in raft.timing.changed() {
        keys.push(format!("\"{key}\": {}", time.as_secs_f64()));
    }
    if patroni != Path::new(DEFAULT_PATRONI_FILE) {
        keys.push(format!(
            "\"patroni_config\": {}",
            json(&patroni.to_string_lossy())
        ));
    }
    keys.push(etcd3.json());
    format!(
        "{{\n  \"data_dir\": \"/var/lib/pg-witness\",\n  \"clusters\": [\n    {{\n      {}\n    }}\n  ]\n}}\n",
        keys.join(",\n      ")
    )
}

/// Creates a file that only the service can read. It is there as a whole or not at all.
fn create(path: &Path, text: &str) -> Result<(), String> {
    // Without the account the file is root's.
    let own = Ownership::own(0o600);
    let (user, group) = account().unwrap_or((own.user, own.group));
    file::write(path, text.as_bytes(), Ownership { user, group, ..own })
}

/// User and group of the service's account.
fn account() -> Option<(u32, u32)> {
    Accounts::of_host().id(ACCOUNT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_new_member_is_what_patroni_was() {
        let folder = tempfile::tempdir().unwrap();
        let (patroni, own) = (
            folder.path().join("patroni.yml"),
            folder.path().join("own/config"),
        );
        let text = "scope: 'orders:16'\nraft:\n  self_addr: 10.0.0.1:2222\n  bind_addr: \
                    0.0.0.0:2223\n  partner_addrs: [10.0.0.2:2222, '::1:2222']\n  password: \
                    'a\"b\\\u{e9}'\n  min_timeout: 2.5\n  max_timeout: 3\n  data_dir: /raft\n";
        fs::write(&patroni, text).unwrap();
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        fs::set_permissions(&patroni, private).unwrap();
        let load = |file: &Path| {
            let config = config::load(&ConfigSource::named(Some(file.into())), &Env::default());
            config.unwrap().clusters.remove(0)
        };
        let (raft, etcd3) = (load(&patroni), Etcd3Section::new("1234"));
        create(&own, &member_config(&raft, &etcd3, &patroni)).unwrap();
        let member = load(&own);
        assert_eq!(Path::new(member.commands.patroni_file()), patroni);
        let with_default = member_config(&raft, &etcd3, Path::new(DEFAULT_PATRONI_FILE));
        assert!(!with_default.contains("patroni_config"), "{with_default}");
        assert_eq!(member.name, "orders-16");
        assert_eq!(
            member.etcd3.as_ref().unwrap().listen.to_string(),
            "127.0.0.1:2379"
        );
        assert_eq!(member.data_dir, Path::new("/var/lib/pg-witness/orders-16"));
        let same = |cluster: &ClusterConfig| {
            let ClusterConfig {
                self_addr,
                partner_addrs,
                password,
                timing,
                ..
            } = cluster.clone();
            (self_addr, cluster.bind(), partner_addrs, password, timing)
        };
        assert!(same(&member) == same(&raft));
    }
}
