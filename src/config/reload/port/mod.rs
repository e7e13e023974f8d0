//! Decides what a reload does with a port that uses TLS. Pure.
//!
//! A port's address, login and TLS settings are valid only in combination: without its
//! `client_ca_file`, a port may have no authentication at all. They therefore change together or
//! not at all, and a listener never receives the certificates that are meant for its successor.

use std::path::Path;

use crate::config::{Bind, Config, Etcd3Config};
use crate::net::tls::TlsServerFiles;
use crate::util::secret::Secret;

/// The state of a port's certificate files at a reload.
#[derive(Debug, Clone, Copy)]
pub struct PortFiles {
    /// Whether the running listener has loaded a certificate.
    pub has_previous: bool,
    /// Whether the files of the new configuration are usable.
    pub is_usable: bool,
}

/// The effect of a reload on the TLS state of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortChange {
    /// The port keeps its state, which takes the new files if they are usable.
    Renew,
    /// A new listener starts with its own state. It rejects all clients if the files are unusable.
    Replace,
    /// The whole reload is refused.
    Refuse,
}

/// Decides for the `etcd3` port of `cluster` or, with `None`, for the status port. The port uses
/// TLS in `new`.
pub fn port_change(
    old: &Config,
    new: &Config,
    cluster: Option<&str>,
    files: PortFiles,
) -> PortChange {
    let Some(before) = PortAccess::of(old, cluster) else {
        return PortChange::Replace;
    };
    if files.is_usable {
        return if restarts_listener(old, new, cluster) {
            PortChange::Replace
        } else {
            PortChange::Renew
        };
    }
    let rejects_all = before.uses_tls && !files.has_previous;
    if rejects_all || Some(before) == PortAccess::of(new, cluster) {
        PortChange::Renew
    } else {
        PortChange::Refuse
    }
}

fn restarts_listener(old: &Config, new: &Config, cluster: Option<&str>) -> bool {
    let Some(name) = cluster else {
        return old.http != new.http;
    };
    let [old, new] = [old, new].map(|it| store(it, name).map(Etcd3Config::fixed_settings));
    old != new
}

fn store<'a>(config: &'a Config, name: &str) -> Option<&'a Etcd3Config> {
    let cluster = config.clusters.iter().find(|it| it.name == name)?;
    cluster.etcd3.as_ref()
}

/// The settings that determine who can use a port.
#[derive(PartialEq)]
struct PortAccess<'a> {
    listen: &'a Bind,
    user: Option<&'a str>,
    secret: Option<&'a Secret>,
    read_only: bool,
    uses_tls: bool,
    client_ca_file: Option<&'a Path>,
}

impl<'a> PortAccess<'a> {
    fn of(config: &'a Config, cluster: Option<&str>) -> Option<Self> {
        let Some(name) = cluster else {
            let http = config.http.as_ref()?;
            return Some(Self {
                secret: http.token.as_ref(),
                read_only: http.read_only,
                ..Self::without_login(&http.listen, http.tls.as_ref())
            });
        };
        let etcd3 = store(config, name)?;
        Some(Self {
            user: etcd3.login.as_ref().map(|(user, _)| user.as_str()),
            secret: etcd3.login.as_ref().map(|(_, password)| password),
            ..Self::without_login(&etcd3.listen, etcd3.tls.as_ref())
        })
    }

    fn without_login(listen: &'a Bind, tls: Option<&'a TlsServerFiles>) -> Self {
        Self {
            listen,
            user: None,
            secret: None,
            read_only: false,
            uses_tls: tls.is_some(),
            client_ca_file: tls.and_then(|it| it.client_ca_file.as_deref()),
        }
    }
}

#[cfg(test)]
mod tests;
