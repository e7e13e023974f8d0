//! `pg-witness cluster-key`: gives a running cluster a new key pair.
//!
//! Each member passes through the stages of `progress` with reloads only, which also change the secret of the seal, and records them in the dynamic
//! configuration, which gets the key's fingerprint and never the key. Every run begins with the first stage, and
//! skips what is done, so it also completes an interrupted one. `host` does the I/O; the other submodules are pure.

use std::path::Path;

use self::host::Server;
use self::progress::{Member, Progress, STAGES, Stage};
use self::settings::{BOTH, CURRENT, NEXT, REPLICATION};
use super::failure::Failure;
use super::output::print;
use super::seal::SealingServer;
use crate::config::{CONFIG_DIRECTORY, DEFAULT_FILE, DEFAULT_PATRONI_FILE};
use crate::host::file::{self, Ownership};
use crate::host::key_pair;
use crate::host::paths::PATRONI_DIRECTORY;
use crate::host::{Document, patronictl, retry};
use crate::net::tls::{self, KeyPairFiles, TlsServer, TlsServerFiles};
use crate::util::text::escaped;

mod host;
mod progress;
mod records;
mod settings;
#[cfg(test)]
mod tests;

#[derive(Debug, clap::Args)]
pub(super) struct KeyArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Write a new pair to /etc/patroni/next.crt and next.key.
    Create,
    /// Adopt that pair, as far as the other members permit.
    Install,
}

pub(super) fn main(args: &KeyArgs) -> Result<(), Failure> {
    let result = Server::open().and_then(|server| {
        require_key(&patronictl::dynamic()?)?;
        match args.action {
            Action::Create => create(&server),
            Action::Install => install(server),
        }
    });
    result.map_err(|why| Failure::Failed(Vec::from_iter(why.lines().map(escaped)).join("\n")))
}

/// Fails unless the cluster has its key. The file alone is no proof, because the installation of a first key can have been interrupted.
fn require_key(dynamic: &Document) -> Result<(), String> {
    if Path::new(CURRENT.certificate).exists() && !progress::lacks_key(dynamic) {
        return Ok(());
    }
    Err("this host has no key to change. First secure the cluster with version 0.10.0; see pg-witness help upgrading".into())
}

fn create(server: &Server) -> Result<(), String> {
    let (dynamic, members) = host::read_cluster(server.access.port)?;
    let has_pair = Path::new(NEXT.certificate).exists();
    let present = Progress {
        dynamic: &dynamic,
        fingerprint: &tls::fingerprint(Path::new(NEXT.certificate)).unwrap_or_default(),
    };
    // An interrupted run can have changed the file, and recorded nothing.
    let is_in_use = has_pair && settings::names_interim_file(server.file.as_str());
    if let Some(name) = (present.installer(&members)).or(is_in_use.then_some(&server.name)) {
        return Err(format!(
            "{name} has begun to install a key. Finish that change with pg-witness cluster-key install, and then create another key"
        ));
    }
    let pair = key_pair::generate()?;
    server.install(NEXT.key, &pair.key)?;
    server.install(NEXT.certificate, &pair.certificate)?;
    if has_pair {
        print("Replaced: an earlier pair in these files. Replace its copies too.\n");
    }
    print(&format!(
        "Copy {} and {} to the same directory of the other server, over an encrypted connection.\n",
        NEXT.certificate, NEXT.key
    ));
    Ok(())
}

fn install(server: Server) -> Result<(), String> {
    let is_next = Path::new(NEXT.certificate).exists();
    let path = if is_next { NEXT } else { CURRENT }.certificate;
    let fingerprint = tls::fingerprint(Path::new(path)).map_err(|why| why.to_string())?;
    let certificate = host::read(path)?;
    let (dynamic, members) = host::read_cluster(server.access.port)?;
    let mut change = Change {
        fingerprint,
        certificate: certificate.to_string(),
        server,
        dynamic,
        members,
    };
    let others = change.others();
    if let Some(name) = change.progress().rival(&others) {
        return Err(format!(
            "{name} is installing a key that this host lacks. If {name} has {} and {}, copy them to this host; otherwise copy its cluster.crt and cluster.key to these names",
            NEXT.certificate, NEXT.key
        ));
    }
    let has_finished = change.progress().stage(&change.server.name) == Some(Stage::Requires);
    if !has_finished && !is_next {
        return Err(format!(
            "this host lacks {}. Run pg-witness cluster-key create on one server, and copy the two files to the other",
            NEXT.certificate
        ));
    }
    // The record alone does not prove that for a member that was absent.
    let is_current = host::read(CURRENT.certificate).is_ok_and(|it| it == certificate);
    if !has_finished || !is_current || settings::names_interim_file(change.server.file.as_str()) {
        change.check()?;
        let limit = change.progress().limit(&others);
        for stage in STAGES.into_iter().filter(|it| *it <= limit) {
            change.enter(stage)?;
        }
    }
    change.conclude()
}

/// The installation of one key on this member.
struct Change {
    server: Server,
    certificate: String,
    fingerprint: String,
    dynamic: Document,
    members: Vec<Member>,
}

impl Change {
    fn progress(&self) -> Progress<'_> {
        Progress {
            dynamic: &self.dynamic,
            fingerprint: &self.fingerprint,
        }
    }

    fn others(&self) -> Vec<Member> {
        let others = self.members.iter().filter(|it| it.name != self.server.name);
        others.cloned().collect()
    }

    /// Returns the list from which Patroni writes `pg_hba.conf` or `pg_ident.conf`.
    fn list(&self, name: &str) -> Vec<&str> {
        let key = format!("postgresql.{name}");
        let own = self.server.file.list(&key);
        if own.is_empty() {
            self.dynamic.list(&key)
        } else {
            own
        }
    }

    /// Finds the obstacles of all stages before the first one.
    fn check(&self) -> Result<(), String> {
        let Server {
            file, name, access, ..
        } = &self.server;
        if let Some(remedy) = settings::obstacle(file) {
            return Err(format!("{DEFAULT_PATRONI_FILE}: {remedy}"));
        }
        let servers = self.members.iter().filter(|it| it.is_server);
        if servers.count() < 2 || !self.members.iter().any(|it| it.name == *name) {
            return Err("Patroni must be running on this host and on both servers, or an absent one would be locked out".into());
        }
        let identity = KeyPairFiles {
            cert_file: NEXT.certificate.into(),
            key_file: NEXT.key.into(),
        };
        TlsServer::check_files(&TlsServerFiles {
            identity,
            client_ca_file: None,
        })
        .map_err(|why| format!("{why}. Copy both files of the key pair again"))?;
        for list in ["pg_hba", "pg_ident"] {
            let text = host::read(access.config_dir.join(format!("{list}.conf")))?;
            if let Some(number) = records::unlisted(&text, &self.list(list)) {
                return Err(format!(
                    "a reload of Patroni would remove line {number} of {list}.conf. Add it to the list {list}, or delete it; see pg-witness help admitting-a-client"
                ));
            }
        }
        Ok(())
    }

    fn enter(&mut self, stage: Stage) -> Result<(), String> {
        let is_recorded = self.progress().recorded(&self.server.name) >= Some(stage);
        let file = settings::at(stage, &self.server.file)?;
        if stage == Stage::Accepts {
            self.accept_both()?;
        } else if is_recorded && file == self.server.file {
            return Ok(());
        }
        // A member that was absent during a change has a key that the others no longer accept.
        let is_reachable = |it: &&Member| {
            stage != Stage::Accepts || self.progress().stage(&it.name) < Some(Stage::Requires)
        };
        let others = self.others();
        let peers = Vec::from_iter(others.iter().filter(is_reachable));
        if !is_recorded || file != self.server.file {
            self.server
                .try_rest_apis(&settings::trial(stage, &self.server.file)?, &peers)?;
            match stage {
                Stage::Accepts => {}
                Stage::Presents => self.present_in_postgresql()?,
                Stage::Requires => self.drop_old_key()?,
            }
            self.server.configure(file)?;
            print(match stage {
                Stage::Accepts => "Changed: this member accepts the new key.\n",
                Stage::Presents => "Changed: this member presents the new key.\n",
                Stage::Requires => "Changed: this member accepts only the new key.\n",
            });
        }
        if !is_recorded {
            patronictl::apply(&self.progress().reached(&self.server.name, stage))?;
        }
        Ok(())
    }

    fn accept_both(&self) -> Result<(), String> {
        // The operator's copies can belong to root.
        self.server.install(NEXT.key, &host::read(NEXT.key)?)?;
        self.server.install(NEXT.certificate, &self.certificate)?;
        let old = host::read(CURRENT.certificate)?;
        let both = format!("{}\n{}", self.certificate.trim_end(), *old);
        self.server.install(BOTH, &both)?;
        if let Some(seal) = SealingServer::generated(&self.server.scope)? {
            seal.add_key(&host::read(NEXT.key)?)?;
        }
        install_for_probe(&both)
    }

    /// Changes PostgreSQL's certificate before the other settings of its stage, and reverts that if it fails.
    fn present_in_postgresql(&mut self) -> Result<(), String> {
        let before = self.server.file.clone();
        if !settings::postgresql_has_key(&before) {
            print("Kept: your certificate for PostgreSQL.\n");
            return Ok(());
        }
        self.server
            .configure(settings::with_postgresql_key(&before)?)?;
        let own = self.members.iter().filter(|it| it.name == self.server.name);
        let check = || {
            own.clone()
                .try_for_each(|it| self.server.try_replication(it, NEXT.certificate))
        };
        retry(check).or_else(|why| {
            // PostgreSQL could not start again with settings for TLS that a reload has rejected.
            self.server.configure(before)?;
            Err(format!(
                "PostgreSQL does not present the new certificate, so it keeps its former settings. Check its log, and reset any setting for TLS that ALTER SYSTEM has made. {why}"
            ))
        })
    }

    /// Replaces the files of the old key, which nothing presents any more.
    fn drop_old_key(&self) -> Result<(), String> {
        if settings::is_ours(&self.server.file, &format!("{REPLICATION}.sslrootcert")) {
            let mut servers = self.members.iter().filter(|it| it.is_server);
            servers
                .try_for_each(|it| self.server.try_replication(it, NEXT.certificate))
                .map_err(|why| {
                    format!("with the new settings, a standby could not log in: {why}")
                })?;
        }
        if let Some(seal) = SealingServer::generated(&self.server.scope)? {
            seal.keep_only_key(&host::read(NEXT.key)?)?;
        }
        self.server.install(CURRENT.key, &host::read(NEXT.key)?)?;
        self.server
            .install(CURRENT.certificate, &self.certificate)?;
        install_for_probe(&self.certificate)
    }

    /// Does what follows this member's last stage, and what follows that of all members.
    fn conclude(&mut self) -> Result<(), String> {
        (self.dynamic, self.members) = host::read_cluster(self.server.access.port)?;
        let (progress, name) = (self.progress(), &self.server.name);
        let behind = progress
            .behind(&self.members, Stage::Requires)
            .join(" and ");
        if progress.stage(name) != Some(Stage::Requires) {
            let others = self.others();
            let others = Vec::from_iter(others.iter().map(|it| it.name.as_str()));
            print(&format!(
                "Run this command on {}, and then here again.\n",
                escaped(&others.join(" and "))
            ));
            return Ok(());
        }
        self.remove_interim_files()?;
        if !behind.is_empty() {
            print(&format!(
                "{name} has finished. Run this command on {}.\n",
                escaped(&behind)
            ));
            return Ok(());
        }
        if progress.is_unfinished() {
            patronictl::apply(&progress.completed())?;
        }
        print("All members have finished, and accept only the new key.\n");
        Ok(())
    }

    fn remove_interim_files(&self) -> Result<(), String> {
        // A standby's primary_conninfo changes one step after the reload.
        retry(|| {
            let text = host::read(self.server.postgresql_conf())?;
            let is_used = settings::postgresql_needs_interim_file(&text, self.server.is_standby());
            (!is_used).then_some(()).ok_or(format!(
                "PostgreSQL still uses {BOTH} or {}; see Patroni's log",
                NEXT.key
            ))
        })?;
        [NEXT.key, BOTH, NEXT.certificate]
            .into_iter()
            .try_for_each(host::remove)
    }
}

/// Writes the copy of `cluster.crt` that the probe reads for each connection. A read replica has no pg-witness.
fn install_for_probe(certificates: &str) -> Result<(), String> {
    let path = CURRENT
        .certificate
        .replacen(PATRONI_DIRECTORY, CONFIG_DIRECTORY, 1);
    std::fs::metadata(DEFAULT_FILE).map_or(Ok(()), |it| {
        let ownership = Ownership::of(&it).with_mode(0o644);
        file::write(path.as_ref(), certificates.as_bytes(), ownership)
    })
}
