//! `pg-witness cluster-key`: gives a running cluster a new key pair, or its first one.
//!
//! Each member passes through the stages of `progress` with reloads only, and records them in the dynamic
//! configuration, which gets the key's fingerprint and never the key. Every run begins with the first stage, and
//! skips what is done, so it also completes an interrupted one. `host` does the I/O; the other submodules are pure.

use std::path::Path;

use base64::Engine as _;
use sha2::{Digest as _, Sha256};

use self::host::Server;
use self::progress::{Member, Progress, STAGES, Stage};
use self::settings::{BOTH, CURRENT, NEXT, REPLICATION, Verification};
use super::failure::Failure;
use super::new_cluster::existing::{hba, member};
use super::new_cluster::key_pair;
use super::new_cluster::tls::{ISSUER_FILE, OwnCertificate, PATRONI_DIRECTORY};
use super::output::print;
use crate::config::{CONFIG_DIRECTORY, DEFAULT_FILE, DEFAULT_PATRONI_FILE, Document};
use crate::net::tls::{Issuer, KeyPairFiles, TlsServer, TlsServerFiles};
use crate::util::json;
use crate::util::text::escaped;

mod host;
mod progress;
mod records;
mod settings;
#[cfg(test)]
mod tests;

const PG_HBA: &str = "postgresql.pg_hba";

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
    Install {
        /// Confirm that every HAProxy and keepalived can check the REST API over HTTPS.
        #[arg(long)]
        proxies_ready: bool,
    },
}

pub(super) fn main(args: &KeyArgs) -> Result<(), Failure> {
    let result = Server::open().and_then(|server| match args.action {
        Action::Create => create(&server),
        Action::Install { proxies_ready } => install(server, proxies_ready),
    });
    result.map_err(|why| Failure::Failed(Vec::from_iter(why.lines().map(escaped)).join("\n")))
}

fn create(server: &Server) -> Result<(), String> {
    if !Path::new(NEXT.certificate).exists() {
        let (dynamic, members) = host::read_cluster(server.access.port)?;
        let unknown = Progress {
            dynamic: &dynamic,
            fingerprint: "",
        };
        if let Some(name) = unknown.rival(&members) {
            return Err(format!(
                "{name} has begun to install a key; finish that first. {}",
                copy_from(name)
            ));
        }
        let pair = key_pair::generate()?;
        server.install(NEXT.key, &pair.key)?;
        server.install(NEXT.certificate, &pair.certificate)?;
    }
    print(&format!(
        "Copy {} and {} to the same directory of the other server, over an encrypted connection.\n",
        NEXT.certificate, NEXT.key
    ));
    Ok(())
}

fn copy_from(name: &str) -> String {
    format!(
        "If {name} has {} and {}, copy them to this host; otherwise copy its cluster.crt and cluster.key to these names",
        NEXT.certificate, NEXT.key
    )
}

fn install(server: Server, are_proxies_ready: bool) -> Result<(), String> {
    let is_next = Path::new(NEXT.certificate).exists();
    let absent = || {
        format!(
            "this host lacks {}. Run pg-witness cluster-key create on one server, and copy the two files to the other",
            NEXT.certificate
        )
    };
    let certificate =
        host::read(if is_next { NEXT } else { CURRENT }.certificate).map_err(|_| absent())?;
    let (dynamic, members) = host::read_cluster(server.access.port)?;
    let mut change = Change {
        fingerprint: fingerprint(&certificate),
        certificate: certificate.to_string(),
        server,
        dynamic,
        members,
    };
    let others = change.others();
    if let Some(name) = change.progress().rival(&others) {
        return Err(format!(
            "{name} is installing a key that this host lacks. {}",
            copy_from(name)
        ));
    }
    let has_finished = change.progress().stage(&change.server.name) == Some(Stage::Requires);
    if !has_finished && !is_next {
        return Err(absent());
    }
    // The record alone does not prove that for a member that was absent.
    let is_current = host::read(CURRENT.certificate).is_ok_and(|it| it == certificate);
    if !has_finished || !is_current || settings::names_interim_file(change.server.file.as_str()) {
        change.check(are_proxies_ready)?;
        let limit = change.progress().limit(&others);
        for stage in STAGES.into_iter().filter(|it| *it <= limit) {
            change.enter(stage)?;
        }
    }
    change.conclude()
}

/// Returns the SHA-256 of a certificate in PEM format.
fn fingerprint(certificate: &str) -> String {
    let lines = certificate
        .lines()
        .map(str::trim)
        .filter(|it| !it.starts_with('-'));
    let der = base64::engine::general_purpose::STANDARD.decode(String::from_iter(lines));
    let digest = Sha256::digest(der.unwrap_or_else(|_| certificate.into()));
    String::from_iter(digest.iter().map(|it| format!("{it:02x}")))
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
    fn check(&self, are_proxies_ready: bool) -> Result<(), String> {
        let Server {
            file, name, access, ..
        } = &self.server;
        if let Some(remedy) = settings::obstacle(file) {
            return Err(format!("{DEFAULT_PATRONI_FILE}: {remedy}"));
        }
        if settings::changes_protocol(file) && !are_proxies_ready {
            return Err("the REST API would change to HTTPS, which the proxies must expect; see pg-witness help securing-a-cluster-of-090".into());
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
        self.own_certificate().map(drop)
    }

    fn enter(&mut self, stage: Stage) -> Result<(), String> {
        let is_recorded = self.progress().recorded(&self.server.name) >= Some(stage);
        let mut file = settings::at(stage, &self.server.file)?;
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
                Stage::Presents => {
                    self.give_postgresql_the_key()?;
                    file = settings::at(stage, &self.server.file)?;
                }
                Stage::Requires => {
                    self.extract_secrets()?;
                    file = self.drop_old_key(&file)?;
                }
            }
            self.server.configure(file)?;
            print(match stage {
                Stage::Accepts => "Changed: this member accepts the new key.\n",
                Stage::Presents => "Changed: this member presents the new key.\n",
                Stage::Requires => "Changed: this member accepts only the new key.\n",
            });
        }
        if !is_recorded {
            host::apply(&self.progress().reached(&self.server.name, stage))?;
        }
        Ok(())
    }

    fn accept_both(&self) -> Result<(), String> {
        // The operator's copies can belong to root.
        self.server.install(NEXT.key, &host::read(NEXT.key)?)?;
        self.server.install(NEXT.certificate, &self.certificate)?;
        let old = host::read(CURRENT.certificate).unwrap_or_default();
        let both = format!("{}\n{}", self.certificate.trim_end(), *old);
        self.server.install(BOTH, &both)?;
        install_for_probe(CURRENT.certificate, &both)
    }

    /// Applies the rules of a conversion to this member's PostgreSQL.
    fn own_certificate(&self) -> Result<Option<OwnCertificate>, String> {
        if settings::postgresql_has_key(&self.server.file) {
            return Ok(None);
        }
        if settings::verifies(&self.server.file, REPLICATION) {
            return Ok(Some(OwnCertificate::Unverified(
                "its verification is already set".into(),
            )));
        }
        let host = |is_own: bool| {
            let mut members = self.members.iter();
            let found = members
                .find(|it| (it.name == self.server.name) == is_own && (is_own || it.is_server));
            found.map_or("", |it| &it.host)
        };
        member::own_certificate(&self.server.access, [host(true), host(false)])
    }

    fn give_postgresql_the_key(&mut self) -> Result<(), String> {
        let before = self.server.file.clone();
        if self.own_certificate()?.is_some() {
            print("Kept: your certificate for PostgreSQL.\n");
            return Ok(());
        }
        self.server
            .configure(settings::with_postgresql_key(&before)?)?;
        let own = self.members.iter().filter(|it| it.name == self.server.name);
        let pinned = Verification::pinned(NEXT.certificate);
        let check = || {
            own.clone()
                .try_for_each(|it| self.server.try_replication(it, &pinned))
        };
        host::retry(check).or_else(|why| {
            // PostgreSQL could not start again with settings for TLS that a reload has rejected.
            self.server.configure(before)?;
            Err(format!(
                "PostgreSQL does not present the new certificate, so it keeps its former settings. Check its log, and reset any setting for TLS that ALTER SYSTEM has made. {why}"
            ))
        })
    }

    /// Replaces the files of the old key, which nothing presents any more. Returns `file` with its logins.
    fn drop_old_key(&self, file: &Document) -> Result<Document, String> {
        let is_pinned = settings::is_ours(file, &format!("{REPLICATION}.sslrootcert"));
        let mut verification = None;
        if is_pinned {
            self.try_servers(&Verification::pinned(NEXT.certificate))?;
        } else if !settings::verifies(file, REPLICATION) {
            verification = Some(self.choose_verification()?);
        }
        self.server.install(CURRENT.key, &host::read(NEXT.key)?)?;
        self.server
            .install(CURRENT.certificate, &self.certificate)?;
        install_for_probe(CURRENT.certificate, &self.certificate)?;
        let Some(verification) = verification else {
            return Ok(file.clone());
        };
        verify_in_probe(&verification)?;
        Ok(settings::with_verification(file, &verification)?)
    }

    /// Returns the strictest verification that every server passes.
    fn choose_verification(&self) -> Result<Verification, String> {
        let full = |path| Verification {
            sslmode: "verify-full",
            sslrootcert: Some(path),
        };
        let (tried, chosen) = match self.own_certificate()? {
            None => (
                Verification::pinned(NEXT.certificate),
                Verification::pinned(CURRENT.certificate),
            ),
            Some(OwnCertificate::Verified(Issuer::Bundle(path))) => {
                (full(path.clone()), full(path))
            }
            Some(OwnCertificate::Verified(Issuer::Pem(text))) => {
                let path = format!("{PATRONI_DIRECTORY}/{ISSUER_FILE}");
                self.server.install(&path, &text)?;
                install_for_probe(&path, &text)?;
                (full(path.clone()), full(path))
            }
            Some(OwnCertificate::Unverified(why)) => return self.without_verification(&why),
        };
        match self.try_servers(&tried) {
            // Any other fault must not select a weaker verification.
            Err(why) if why.contains("certificate") => self.without_verification(
                "the servers have certificates of different kinds or issuers",
            ),
            result => result.map(|()| chosen),
        }
    }

    fn without_verification(&self, why: &str) -> Result<Verification, String> {
        let unverified = Verification {
            sslmode: "require",
            sslrootcert: None,
        };
        self.try_servers(&unverified)?;
        print(&format!(
            "Note: replication and the checks use sslmode=require, which does not verify PostgreSQL's certificate, because {}.\n",
            escaped(why)
        ));
        Ok(unverified)
    }

    fn try_servers(&self, verification: &Verification) -> Result<(), String> {
        let mut servers = self.members.iter().filter(|it| it.is_server);
        let result = servers.try_for_each(|it| self.server.try_replication(it, verification));
        result.map_err(|why| format!("with the new settings, a standby could not log in: {why}"))
    }

    /// Returns the list `pg_hba` of the dynamic configuration without its secrets, and writes those to their files.
    fn extract_secrets(&self) -> Result<Vec<String>, String> {
        let mut list = Vec::from_iter(self.dynamic.list(PG_HBA).into_iter().map(String::from));
        // The files of a conversion and of an earlier key stay in use.
        let stem = format!("hba-{:.8}", self.fingerprint);
        for file in hba::extract_secrets(&mut list, &stem) {
            let path = Path::new(PATRONI_DIRECTORY).join(file.name);
            self.server.install(&path, &file.text)?;
            print(&format!(
                "Note: a secret of pg_hba moves to {}. It was public, so change it afterwards.\n",
                path.display()
            ));
        }
        Ok(list)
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
            let role = self.server.file.text(&format!("{REPLICATION}.username"));
            let list = records::with_tls(
                self.extract_secrets()?,
                role.unwrap_or_default(),
                &self.members,
            );
            let changed = json::encode(&list).filter(|_| list != self.dynamic.list(PG_HBA));
            let change = changed.map(|it| format!("postgresql: {{pg_hba: {it}}}"));
            host::apply(&(progress.completed() + &change.unwrap_or_default()))?;
        }
        print("All members have finished, and accept only the new key.\n");
        Ok(())
    }

    fn remove_interim_files(&self) -> Result<(), String> {
        // A standby's primary_conninfo changes one step after the reload.
        host::retry(|| {
            let text = host::read(self.server.postgresql_conf())?;
            let is_used = settings::names_interim_file(&text);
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

/// Returns the path of the copy that pg-witness can read of one of Patroni's files.
fn for_probe(path: &str) -> String {
    path.replacen(PATRONI_DIRECTORY, CONFIG_DIRECTORY, 1)
}

/// A read replica has no pg-witness. The probe reads these files for each connection.
fn install_for_probe(path: &str, certificates: &str) -> Result<(), String> {
    let write = |owner| host::write(Path::new(&for_probe(path)), certificates, &owner, 0o644);
    host::metadata(DEFAULT_FILE).map_or(Ok(()), write)
}

fn verify_in_probe(verification: &Verification) -> Result<(), String> {
    if !Path::new(DEFAULT_FILE).exists() {
        return Ok(());
    }
    let mut file = host::document(DEFAULT_FILE)?;
    let sslrootcert = verification.sslrootcert.as_deref().map(for_probe);
    Verification {
        sslrootcert,
        ..*verification
    }
    .add_to(&mut file, "probe")?;
    host::rewrite(DEFAULT_FILE, &file)?;
    if let Err(why) = host::reload_pg_witness() {
        print(&format!(
            "Note: reload pg-witness on this host, which systemctl could not do: {why}\n"
        ));
    }
    Ok(())
}
