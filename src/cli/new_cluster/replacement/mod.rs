//! `pg-witness replace-host`: describes a running cluster as a [`NewCluster`] in which one host is
//! new, so that the scripts of `new-cluster` install that host. The surviving server is the first
//! server. Pure, except for `survey`.

use zeroize::Zeroizing;

use self::args::{ReplaceArgs, WITNESS};
use self::scripts::{PASSWORD_SCRIPT, UPDATE_SCRIPT};
use super::args::NewCluster;
use super::existing::REPLICATION_ROLE;
use super::files::{self, File, file};
use super::host::NewHost;
use super::os::Distribution;
use super::ports::{RAFT_PORT, REST_API_PORT};
use super::secrets::ClusterSecrets;
use super::tls::{CLUSTER, ISSUED, ISSUER_FILE, OwnCertificate};
use crate::config::seal::{self, SealSecrets};
use crate::config::{Commands, LOOPBACK_KEY_PAIR, replaced, shown};
use crate::host::Document;
use crate::host::paths::{LOOPBACK_CERTIFICATE, PATRONI_DIRECTORY};
use crate::host::settings::LoopbackPort;
use crate::net::tls::Issuer;
use crate::util::json;

pub mod args;
mod copies;
mod instructions;
pub(in crate::cli) mod scripts;
pub(super) mod survey;

/// The certificates and keys that a successor gets from the survivor. PostgreSQL can still present the
/// last two in a cluster from before version 0.10.0, also after that version has secured it.
const SHARED_KEYS: [&str; 5] = [
    ISSUER_FILE,
    CLUSTER.certificate,
    CLUSTER.key,
    "self-signed.crt",
    "self-signed.key",
];

/// The findings on the server that runs the command.
struct Survivor {
    scope: String,
    host: NewHost,
    /// The two other hosts, whose names are unknown.
    partners: [NewHost; 2],
    os: Distribution,
    has_pinned_patroni: bool,
    postgresql_port: u16,
    patroni_yml: Document,
    witness_json: Document,
    /// The Raft password, escaped for JSON, and the token for the successor's status page.
    secrets: ClusterSecrets,
    /// The CA's certificate, if the cluster was created with `--tls`.
    ca: Option<String>,
    /// The files of [`SHARED_KEYS`] that this server has, each with its text.
    shared_keys: Vec<(&'static str, Zeroizing<String>)>,
    /// The secrets of the seal, unless the cluster has yet to catch up.
    seal: Option<SealSecrets>,
    /// The value of the leader key.
    primary: Option<String>,
    /// The dynamic configuration, as JSON.
    dynamic: String,
}

/// A replacement that the cluster's state permits.
pub(super) struct Replacement {
    pub(super) cluster: NewCluster,
    survivor: Survivor,
    old: NewHost,
    new: NewHost,
}

impl Replacement {
    fn new(survivor: Survivor, args: &ReplaceArgs) -> Result<Self, String> {
        let (own, is_witness) = (&survivor.host.name, args.name == WITNESS);
        if args.name == *own {
            return Err(format!(
                "this server is {own}; run the command on the surviving server"
            ));
        }
        let primary = survivor.primary.as_ref();
        if !primary.is_some_and(|it| is_witness || it == own) {
            return Err(format!(
                "no surviving server is the primary: the leader key {}. Switch over or wait for the failover; {} shows what prevents it",
                primary.map_or("is free".into(), |it| format!("belongs to {}", shown(it))),
                Commands::status_of_the_package()
            ));
        }
        let [mut server, mut witness] = survivor.server_and_witness()?;
        let lost = if is_witness {
            &mut witness
        } else {
            &mut server
        };
        lost.name.clone_from(&args.name);
        let old = lost.clone();
        let new = args.new.as_ref().unwrap_or(&old).clone();
        if new.address.is_name() != old.address.is_name() {
            return Err(format!(
                "the old host is {}; replace a host name by a host name, and an IP address by an IP address",
                old.address
            ));
        }
        lost.clone_from(&new);
        let cluster = NewCluster {
            name: survivor.scope.clone(),
            servers: [survivor.host.clone(), server],
            platform: args
                .platform
                .platform(&witness)
                .map_err(|it| it.to_string())?,
            witness,
            os: survivor.os,
            postgresql: survivor.os.postgresql,
            requested: (None, None),
            keeps_pinned_patroni: survivor.has_pinned_patroni,
            tls: survivor.ca.is_some(),
            shared_keys: survivor.shared_keys.iter().map(|it| it.0).collect(),
            has_seal: survivor.seal.is_some(),
            own_certificate: survivor.own_certificate(),
            // The dynamic configuration and the survivor's files already have these.
            fast_failover: false,
            stall_failover: false,
            requested_failover: [None; 2],
            clients: Vec::new(),
            existing: None,
            replaced: Some(old.clone()),
        };
        cluster.check_hosts()?;
        Ok(Self {
            cluster,
            survivor,
            old,
            new,
        })
    }

    /// Returns the lost host and its successor.
    pub(super) fn hosts(&self) -> [&NewHost; 2] {
        [&self.old, &self.new]
    }

    /// Returns the slot for which the survivor's logical consumers must wait, if they wait for any.
    pub(super) fn synchronized_slot(&self) -> Option<String> {
        let waits = self.survivor.patroni_yml.has(copies::SYNCHRONIZED_SLOTS);
        (waits && self.is_of_server()).then(|| copies::slot_name(&self.new.name))
    }

    fn is_of_server(&self) -> bool {
        self.cluster.is_server(&self.new)
    }

    /// Returns the ports that a server opens to the other hosts.
    fn server_ports(&self) -> [u16; 3] {
        [RAFT_PORT, self.survivor.postgresql_port, REST_API_PORT]
    }

    /// `raft_password` replaces the present one in the last steps. The new host joins with the present one.
    pub(super) fn files(&self, raft_password: &str) -> Result<Vec<File>, String> {
        let Self {
            cluster,
            survivor,
            old,
            new,
        } = self;
        let mut files = files::installer(cluster, new);
        let json = if self.is_of_server() {
            let yml = copies::patroni(&survivor.patroni_yml, &survivor.host, new)?;
            files.push(file(new, "patroni.yml", yml));
            let keys = survivor.shared_keys.iter();
            files.extend(keys.map(|(name, text)| file(new, name, text.as_str())));
            let name = seal::file_name(&cluster.name);
            files.extend((survivor.seal.iter()).map(|it| file(new, &name, it.text().as_str())));
            let mut json = copies::pg_witness(&survivor.witness_json, &survivor.host, old, new)?;
            // The script recognizes its earlier run by this file, so its step etcd3-tls must not change it.
            if let Ok(port) = LoopbackPort::find(&json, &survivor.patroni_yml) {
                port.serve(&mut json)?;
            }
            json
        } else {
            Document::parse(
                "pg-witness.json",
                &files::pg_witness(cluster, new, &survivor.secrets),
            )?
        };
        files.push(file(new, "pg-witness.json", copies::joining(json)?));
        let digest = replaced::digest(survivor.raft_password().as_bytes());
        files.push(file(
            new,
            &replaced::file_name(&cluster.name),
            digest + "\n",
        ));
        if let Some(ca) = &survivor.ca {
            files.push(file(new, "ca.crt", ca));
        }
        if cluster.has_status_token(new) {
            files.push(file(new, "token", survivor.secrets.status_token.as_str()));
        }
        if cluster.moved().is_some() {
            files.push((UPDATE_SCRIPT.into(), self.update_script().into()));
        }
        files.push((
            PASSWORD_SCRIPT.into(),
            self.password_script(raft_password).into(),
        ));
        Ok(files)
    }
}

impl Survivor {
    fn raft_password(&self) -> Zeroizing<String> {
        let quoted = Zeroizing::new(format!("\"{}\"", *self.secrets.raft));
        json::string(&quoted).unwrap_or_default().into()
    }

    /// Returns how replication verifies PostgreSQL, unless it does so with the files of `--tls` or the cluster's key pair.
    fn own_certificate(&self) -> Option<OwnCertificate> {
        let value = |key| {
            let key = format!("postgresql.authentication.replication.{key}");
            self.patroni_yml.text(&key).unwrap_or_default()
        };
        let trusted = value("sslrootcert");
        let name = trusted
            .strip_prefix(PATRONI_DIRECTORY)
            .and_then(|it| it.strip_prefix('/'));
        if name == Some(CLUSTER.trusted) || (name == Some(ISSUED.trusted) && self.ca.is_some()) {
            return None;
        }
        let copied = self
            .shared_keys
            .iter()
            .find(|it| Some(it.0) == name && it.0 == ISSUER_FILE);
        Some(match (value("sslmode"), copied) {
            ("verify-full", Some((_, text))) => {
                OwnCertificate::Verified(Issuer::Pem(text.to_string()))
            }
            ("verify-full", None) if trusted.starts_with('/') => {
                OwnCertificate::Verified(Issuer::Bundle(trusted.into()))
            }
            _ => OwnCertificate::Unverified("the survivor does not verify it".into()),
        })
    }

    /// Returns `true` if the successor's script creates this file, which the survivor uses.
    fn is_installed_by_script(&self, path: &str) -> bool {
        match path.rsplit_once('/') {
            _ if [LOOPBACK_KEY_PAIR, LOOPBACK_CERTIFICATE].contains(&path) => true,
            Some(("/etc/patroni", "config.yml" | "pg_basebackup" | "memory.conf")) => true,
            Some((
                "/etc/patroni" | "/etc/pg-witness",
                "ca.crt" | "server.crt" | "server.key" | "token",
            )) => self.ca.is_some(),
            Some(("/etc/patroni" | "/etc/pg-witness", name)) => {
                self.shared_keys.iter().any(|it| it.0 == name)
            }
            _ => false,
        }
    }

    /// Tells the partners apart. A lost server's key has expired, but its `pg_hba` record remains.
    fn server_and_witness(&self) -> Result<[NewHost; 2], String> {
        let replicates = |host: &NewHost| {
            let record = |role| format!(" replication {role} {} ", host.address.hba_field());
            ["replicator", REPLICATION_ROLE]
                .into_iter()
                .any(|it| self.dynamic.contains(&record(it)))
        };
        let [one, other] = self.partners.clone();
        let [mut server, mut witness] = match (replicates(&one), replicates(&other)) {
            (true, false) => [one, other],
            (false, true) => [other, one],
            _ => {
                return Err(unsupported(
                    "pg_hba in the dynamic configuration does not admit replication from exactly one of partner_addrs",
                ));
            }
        };
        (server.name, witness.name) = ("the other server".into(), WITNESS.into());
        Ok([server, witness])
    }
}

fn unsupported(why: &str) -> String {
    format!(
        "{why}. This command needs a cluster from new-cluster, with two servers and a witness; pg-witness help replacing-a-server-by-hand has the steps for others"
    )
}

#[cfg(test)]
mod tests;
