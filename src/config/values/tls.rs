//! The keys that name certificate files. The files are not read here: one that is unusable must not
//! keep the witness from starting, and from voting.

use crate::config::error::{ConfigError, Place};
use crate::config::schema::section::Section;
use crate::config::syntax::node::YamlNode;
use crate::config::{Channel, Config, HttpUrl};
use crate::net::tls::{CertificateCheck, KeyPairFiles, TlsClient, TlsServerFiles};

/// Reads `cert_file`, `key_file` and `client_ca_file` of a listener. Returns `None` for plain text.
pub(in crate::config) fn server(section: &Section) -> Result<Option<TlsServerFiles>, ConfigError> {
    let client_ca_file = section.path("client_ca_file").map(|it| it.value);
    match key_pair(section, "cert_file", "key_file")? {
        Some(identity) => Ok(Some(TlsServerFiles {
            identity,
            client_ca_file,
        })),
        None if client_ca_file.is_some() => {
            let remedy = "client_ca_file requires TLS; set the path of the server's certificate";
            Err(section.missing("cert_file", remedy))
        }
        None => Ok(None),
    }
}

/// Reads the keys for a certificate and its private key. By default both are in one file.
pub(in crate::config) fn key_pair(
    section: &Section,
    cert_key: &str,
    key_key: &str,
) -> Result<Option<KeyPairFiles>, ConfigError> {
    match (section.path(cert_key), section.path(key_key)) {
        (Some(cert), key) => Ok(Some(KeyPairFiles {
            key_file: key.unwrap_or_else(|| cert.clone()).value,
            cert_file: cert.value,
        })),
        (None, Some(_)) => Err(section.missing(
            cert_key,
            "a private key is set, so its certificate is required",
        )),
        (None, None) => Ok(None),
    }
}

/// The files with which Patroni's own configuration reaches its REST API.
#[derive(Default)]
pub(in crate::config) struct RestApiFiles {
    /// The key that names the CA, and the settings that use it alone.
    ca: Option<(Place, TlsClient)>,
    /// The key that names the client certificate, and the settings that use it alone.
    identity: Option<(Place, TlsClient)>,
}

impl RestApiFiles {
    /// Reads the sections `ctl` and `restapi` with the precedence of `patronictl`.
    pub(in crate::config) fn of(
        ctl: Option<&YamlNode>,
        restapi: Option<&YamlNode>,
        place: &Place,
    ) -> Self {
        let sections = [("ctl", ctl), ("restapi", restapi)];
        let text = |section: &str, key: &str| {
            let (_, node) = sections.iter().find(|(name, _)| *name == section)?;
            let value = (*node)?.get(key)?.as_str()?;
            (!value.is_empty()).then(|| (place.key(section).key(key), value))
        };
        let is_insecure = ctl.and_then(|it| it.get("insecure")) == Some(&YamlNode::Bool(true));
        let ca = text("ctl", "cacert").or_else(|| text("restapi", "cafile"));
        let ca = ca.filter(|_| !is_insecure).map(|(place, file)| {
            let client = TlsClient {
                ca_file: Some(file.into()),
                ..TlsClient::default()
            };
            (place, client)
        });
        let identity = |section| {
            let (place, cert_file) = text(section, "certfile")?;
            let key_file = text(section, "keyfile").map_or(cert_file, |(_, file)| file);
            let client = TlsClient {
                identity: Some(KeyPairFiles {
                    cert_file: cert_file.into(),
                    key_file: key_file.into(),
                }),
                ..TlsClient::unverified()
            };
            Some((place, client))
        };
        // The server's certificate may be invalid for a client, so it is offered only if one is needed.
        let is_required = text("restapi", "verify_client").is_some_and(|(_, it)| it == "required");
        let identity = identity("ctl").or_else(|| identity("restapi").filter(|_| is_required));
        Self { ca, identity }
    }

    /// Fills in the settings that `client` lacks. The file was probably copied from a database
    /// server, so a path that is unusable on this host causes only a warning.
    pub(in crate::config) fn complete(self, client: &mut TlsClient, warnings: &mut Vec<String>) {
        let mut usable = |found: Option<(Place, TlsClient)>, effect: &str| {
            let (place, found) = found?;
            let checked = found.check_files();
            let warn = |error| {
                warnings.push(format!(
                    "{place}: {error}. Until this is corrected, {effect}"
                ))
            };
            checked.map_err(warn).ok().map(|()| found)
        };
        let ca = self.ca.filter(|_| client.check == CertificateCheck::None);
        if let Some(found) = usable(ca, "the certificate of Patroni's REST API is not verified") {
            (client.check, client.ca_file) = (found.check, found.ca_file);
        }
        let identity = self.identity.filter(|_| client.identity.is_none());
        if let Some(found) = usable(identity, "Patroni's REST API gets no client certificate") {
            client.identity = found.identity;
        }
    }
}

/// A port that is served with TLS.
pub struct TlsListener<'a> {
    /// The cluster whose `etcd3` it is; `None` for `http`.
    pub cluster: Option<&'a str>,
    /// The certificate files.
    pub files: &'a TlsServerFiles,
}

impl TlsListener<'_> {
    /// Returns its name in messages.
    pub fn label(&self) -> String {
        self.cluster
            .map_or_else(|| "http".into(), |cluster| format!("{cluster}: etcd3"))
    }
}

impl Config {
    /// Returns the ports that are served with TLS.
    pub fn tls_listeners(&self) -> Vec<TlsListener<'_>> {
        let http = self.http.iter().map(|http| (None, &http.tls));
        let stores = self.clusters.iter().filter_map(|cluster| {
            Some((Some(cluster.name.as_str()), &cluster.etcd3.as_ref()?.tls))
        });
        let listener = |(cluster, files)| {
            let files = Option::as_ref(files)?;
            Some(TlsListener { cluster, files })
        };
        http.chain(stores).filter_map(listener).collect()
    }

    /// Returns the settings of every outgoing TLS connection that reads files, each with its name.
    pub fn tls_clients(&self) -> Vec<(String, TlsClient)> {
        let of_url = |url: &HttpUrl| url.server.tls.clone();
        let mut clients = Vec::new();
        let mut add = |name: &str, client: Option<TlsClient>| {
            let client = client.filter(|it| *it != TlsClient::unverified());
            clients.extend(client.map(|client| (name.to_owned(), client)));
        };
        if self.probe.enabled {
            add("probe", Some(self.probe.postgresql_tls.clone()));
            add("probe: REST API", Some(self.probe.rest_api_tls.clone()));
        }
        for target in &self.notify.targets {
            let client = match &target.channel {
                Channel::Syslog { server, .. } => server.tls.clone(),
                Channel::Http { url, .. } => of_url(url),
                Channel::Smtp { relay, .. } => relay.tls().cloned(),
                Channel::Command(_) => None,
            };
            add(&format!("notify: {}", target.name), client);
        }
        let alive_url = self.notify.alive_url.as_ref();
        add("notify", alive_url.and_then(of_url));
        let updates = self
            .appliance
            .as_ref()
            .and_then(|it| it.update.from.as_ref());
        add("update_from", updates.and_then(of_url));
        clients
    }
}
