//! Describes how the Patroni on this host reaches its `etcd3:` DCS, for a command that runs as Patroni's account.

use std::path::{Path, PathBuf};

use super::server::{node, text};
use crate::config::error::ConfigError;
use crate::config::syntax::node::YamlNode;
use crate::config::{PatroniFile, endpoint};
use crate::net::Endpoint;
use crate::net::tls::{KeyPairFiles, TlsClient};
use crate::util::secret::Secret;

const ETCD3_PORT: u16 = 2379;

/// Patroni's section `etcd3`, with the names that select its keys.
pub struct PatroniDcs {
    /// The endpoints, in Patroni's order.
    pub endpoints: Vec<Endpoint>,
    /// The user name and password, if the file has them.
    pub login: Option<(String, Secret)>,
    /// The common prefix of the cluster's keys, such as `/service/orders`.
    pub path: String,
    /// Patroni's `name`.
    pub server: String,
}

impl PatroniDcs {
    /// Reads the configuration at `path`. Returns `None` unless it names a server and an `etcd3` endpoint.
    ///
    /// # Errors
    /// The configuration cannot be read.
    pub fn read(path: &Path) -> Result<Option<Self>, ConfigError> {
        Ok(Self::of(&PatroniFile::read_any(path)?))
    }

    fn of(file: &PatroniFile) -> Option<Self> {
        let etcd3 = |key| text(file, &["etcd3", key]);
        let identity = |(cert, key): (&str, &str)| KeyPairFiles {
            cert_file: cert.into(),
            key_file: key.into(),
        };
        let tls = (etcd3("protocol") == Some("https")).then(|| TlsClient {
            ca_file: etcd3("cacert").map(PathBuf::from),
            identity: etcd3("cert").zip(etcd3("key")).map(identity),
            ..TlsClient::default()
        });
        let hosts =
            match node(file, &["etcd3", "hosts"]).or_else(|| node(file, &["etcd3", "host"]))? {
                YamlNode::List(hosts) => Vec::from_iter(hosts.iter().filter_map(YamlNode::as_str)),
                hosts => Vec::from_iter(hosts.as_str()?.split(',')),
            };
        let endpoints = hosts
            .iter()
            .filter_map(|it| endpoint(it.trim(), ETCD3_PORT).ok());
        let endpoints = Vec::from_iter(endpoints.map(|it| Endpoint {
            tls: tls.clone(),
            ..it
        }));
        let path = [
            text(file, &["namespace"]).unwrap_or("service"),
            text(file, &["scope"])?,
        ];
        let path = path
            .iter()
            .flat_map(|it| it.split('/'))
            .filter(|it| !it.is_empty());
        let login = etcd3("username").zip(etcd3("password"));
        Some(Self {
            login: login.map(|(user, password)| (user.into(), Secret::verbatim(password))),
            path: path.flat_map(|it| ["/", it]).collect(),
            server: text(file, &["name"])?.into(),
            endpoints: Some(endpoints).filter(|it| !it.is_empty())?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Option<PatroniDcs> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("scope: orders\nname: pg1\n{text}")).unwrap();
        PatroniDcs::read(file.path()).unwrap()
    }

    #[test]
    fn each_form_of_the_endpoints_is_read() {
        for (section, expected) in [
            ("{hosts: 'a:1, b'}", &["http://a:1", "http://b:2379"][..]),
            (
                "{hosts: [a, '[::1]:2']}",
                &["http://a:2379", "http://[::1]:2"],
            ),
            ("{host: a, protocol: https}", &["https://a:2379"]),
        ] {
            let dcs = read(&format!("etcd3: {section}")).unwrap();
            assert_eq!(
                Vec::from_iter(dcs.endpoints.iter().map(Endpoint::origin)),
                expected
            );
            assert_eq!(dcs.path, "/service/orders");
        }
        assert_eq!(
            read("namespace: /a/b/\netcd3: {host: a}").unwrap().path,
            "/a/b/orders"
        );
        assert!(read("raft: {self_addr: 'a:1'}").is_none());
    }
}
