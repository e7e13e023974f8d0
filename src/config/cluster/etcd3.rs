//! The section `etcd3` of a cluster: the port on which Patroni reaches the key-value store, and its
//! authentication.

use std::net::IpAddr;
use std::path::Path;

use pysyncobj::address::Address;
use sha2::{Digest as _, Sha256};

use crate::config::Bind;
use crate::config::cluster;
use crate::config::error::ConfigError;
use crate::config::schema::section::Section;
use crate::config::source::env::Env;
use crate::config::source::variables::{self, ALLOW_NO_PASSWORD};
use crate::config::values::{address, tls};
use crate::net::tls::TlsServerFiles;
use crate::util::secret::Secret;
use crate::util::text::authority;

/// The certificate and the key that `pg-witness prepare` creates for a port on loopback.
pub const LOOPBACK_KEY_PAIR: &str = "/etc/pg-witness/loopback.pem";

/// The settings of the `etcd3` port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Etcd3Config {
    /// The address to listen on.
    pub listen: Bind,
    /// The URL at which clients reach the port.
    pub url: String,
    /// The user name and password that clients must present.
    pub login: Option<(String, Secret)>,
    /// The certificate files, if the port uses TLS.
    pub tls: Option<TlsServerFiles>,
    /// Whether the operator has declined the login and the Raft password.
    pub allows_no_password: bool,
}

impl Etcd3Config {
    /// Validates the section `etcd3`. `self_addr` is this member's Raft address.
    pub(in crate::config) fn read(
        etcd3: &Section,
        self_addr: &Address,
        env: &Env,
    ) -> Result<Self, ConfigError> {
        let remedy = "set the address at which the local Patroni connects, usually 127.0.0.1:2379";
        let listen = etcd3.required("listen", remedy)?;
        let bind = address::bind(listen)?;
        if let Some(empty) = etcd3.text("password").filter(|it| it.value.is_empty()) {
            return Err(empty
                .place
                .refuse("the password is empty; set the password of the etcd3 user"));
        }
        let login = match (etcd3.text("user"), cluster::password(etcd3, env)?) {
            (None, None) => None,
            (Some(user), Some(password)) => Some((user.value.clone(), password)),
            (Some(_), None) => {
                return Err(
                    etcd3.missing("password_file", "user is set, so a password is required")
                );
            }
            (None, Some(_)) => {
                return Err(etcd3.missing("user", "a password is set, so user is required"));
            }
        };
        let tls = tls::server(etcd3)?;
        let config = Self {
            url: url(&bind, self_addr, tls.is_some()),
            listen: bind.clone(),
            login,
            tls,
            allows_no_password: variables::is_true(ALLOW_NO_PASSWORD, env)?,
        };
        if config.is_open() && !bind.is_loopback() {
            return Err(listen.place.refuse(format!(
                "{bind} is reachable from the network without authentication, so anyone could \
                 write to the DCS; set user and password_file, or listen on 127.0.0.1"
            )));
        }
        Ok(config)
    }

    /// Returns `true` if a client needs neither a password nor a certificate.
    pub fn is_open(&self) -> bool {
        let tls = self.tls.as_ref();
        self.login.is_none() && tls.is_none_or(|it| it.client_ca_file.is_none())
    }

    /// Returns `true` if the port has a certificate, but also serves plain text. Our own certificate only
    /// proves the port's identity to local clients, and a running Patroni cannot change its protocol.
    pub fn serves_both_protocols(&self) -> bool {
        self.listen.is_loopback()
            && self.tls.as_ref().is_some_and(|it| {
                it.identity.cert_file == Path::new(LOOPBACK_KEY_PAIR) && it.client_ca_file.is_none()
            })
    }

    /// Returns the settings that only a restart of the cluster can change. A reload replaces the
    /// certificates of a running listener.
    pub(in crate::config) fn fixed_settings(&self) -> impl PartialEq {
        let serves_both = self.serves_both_protocols();
        (&self.listen, &self.url, &self.login, serves_both)
    }

    /// Returns `true` if the hosts that reach the member at `self_addr` also reach this port.
    pub fn is_shared(&self, self_addr: &Address) -> bool {
        !self.listen.is_loopback() || address::is_loopback(self_addr.host())
    }

    /// Returns a digest that is equal among the members of a group that accept the same user and
    /// password. It is short and depends on the group's `password`, so that it reveals neither
    /// password.
    pub fn login_digest(&self, password: Option<&Secret>) -> u16 {
        let mut digest = Sha256::new_with_prefix(password.map_or(&[][..], Secret::expose));
        if let Some((user, password)) = &self.login {
            for part in [b"\0", user.as_bytes(), b"\0", password.expose()] {
                digest.update(part);
            }
        }
        let [first, second, ..]: [u8; 32] = digest.finalize().into();
        u16::from_be_bytes([first, second])
    }
}

/// Returns the URL for clients. A wildcard address is replaced by the host of `self_addr`.
fn url(bind: &Bind, self_addr: &Address, is_tls: bool) -> String {
    let ip: Option<IpAddr> = bind.host.parse().ok();
    let host = match ip {
        Some(ip) if ip.is_unspecified() => self_addr.host(),
        _ => &bind.host,
    };
    let scheme = if is_tls { "https" } else { "http" };
    format!("{scheme}://{}", authority(host, bind.port))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::tls::KeyPairFiles;

    fn port(host: &str, cert_file: &str, client_ca_file: Option<&str>) -> Etcd3Config {
        Etcd3Config {
            listen: Bind {
                host: host.into(),
                port: 2379,
            },
            url: String::new(),
            login: None,
            tls: Some(TlsServerFiles {
                identity: KeyPairFiles {
                    cert_file: cert_file.into(),
                    key_file: cert_file.into(),
                },
                client_ca_file: client_ca_file.map(Into::into),
            }),
            allows_no_password: false,
        }
    }

    #[test]
    fn each_setting_of_the_operator_ends_plain_text_and_closes_its_connections() {
        let ours = port("127.0.0.1", LOOPBACK_KEY_PAIR, None);
        assert!(ours.serves_both_protocols());
        for other in [
            port("0.0.0.0", LOOPBACK_KEY_PAIR, None),
            port("127.0.0.1", "/etc/pg-witness/own.pem", None),
            port("127.0.0.1", LOOPBACK_KEY_PAIR, Some("/ca.crt")),
        ] {
            assert!(!other.serves_both_protocols(), "{other:?}");
            assert!(other.fixed_settings() != ours.fixed_settings());
        }
    }
}
