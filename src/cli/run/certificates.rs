//! The certificates of the running witness. They are read at the start and at each reload, and a
//! listener keeps its connections when they change. An unusable file never stops the witness.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::UNIX_EPOCH;

use crate::config::{Config, TlsListener};
use crate::net::tls::{HandshakeQueue, TlsServer};
use crate::reactor;
use crate::status::CertificateOverview;

/// The TLS state of all listeners.
#[derive(Default)]
pub struct Certificates {
    listeners: RefCell<Vec<LoadedListener>>,
    /// The errors of the last load, as sentences.
    errors: RefCell<Vec<String>>,
}

struct LoadedListener {
    cluster: Option<String>,
    server: Rc<TlsServer>,
    files: Vec<CertificateOverview>,
}

impl Certificates {
    /// Reads the files that `config` names, and logs those that are unusable or about to expire.
    pub async fn load(&self, config: &Config) {
        let (mut listeners, mut errors) = (Vec::new(), Vec::new());
        for listener in config.tls_listeners() {
            let queue = listener
                .cluster
                .map_or(HandshakeQueue::Status, |_| HandshakeQueue::Store);
            let server = self.server(listener.cluster);
            let server = server.unwrap_or_else(|| Rc::new(TlsServer::new(queue)));
            if let Err(error) = server.load(listener.files).await {
                let effect = if server.expiries().is_empty() {
                    "The port rejects all clients"
                } else {
                    "The previous certificate stays in use"
                };
                let label = listener.label();
                errors.push(format!("{label}: {error}. {effect} until the next reload."));
            }
            listeners.push(LoadedListener {
                cluster: listener.cluster.map(Into::into),
                files: overview(&listener, &server),
                server,
            });
        }
        // A client reads its files at each connection, which may be the first alert in months.
        for (name, client) in config.tls_clients() {
            if let Err(error) = smol::unblock(move || client.check_files()).await {
                errors.push(format!("{name}: {error}."));
            }
        }
        self.listeners.replace(listeners);
        self.errors.replace(errors);
        for note in self.notes() {
            log::warn!("TLS: {note}");
        }
    }

    /// Returns the state of the `etcd3` port of `cluster` or, with `None`, of the status port.
    pub fn server(&self, cluster: Option<&str>) -> Option<Rc<TlsServer>> {
        let listeners = self.listeners.borrow();
        let found = listeners.iter().find(|it| it.cluster.as_deref() == cluster);
        found.map(|it| it.server.clone())
    }

    /// Returns the files in use, for the status and the metrics.
    pub fn overview(&self) -> Vec<CertificateOverview> {
        let listeners = self.listeners.borrow();
        listeners.iter().flat_map(|it| it.files.clone()).collect()
    }

    /// Returns the errors of the last load, and the warnings about expiry.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = self.errors.borrow().clone();
        let (files, now) = (self.overview(), reactor::wall_clock());
        for warning in files.iter().filter_map(|it| it.warning(now)) {
            // Many clusters may share one certificate.
            if !notes.contains(&warning) {
                notes.push(warning);
            }
        }
        notes
    }
}

fn overview(listener: &TlsListener<'_>, server: &TlsServer) -> Vec<CertificateOverview> {
    let section = listener.cluster.map_or("http", |_| "etcd3");
    let entry = |key: &str, file: &std::path::Path, expires_at_s| CertificateOverview {
        cluster: listener.cluster.map(Into::into),
        key: format!("{section}.{key}"),
        file: file.display().to_string(),
        expires_at_s,
    };
    let mut files = Vec::new();
    for expiry in server.expiries() {
        let end = expiry.not_after.duration_since(UNIX_EPOCH);
        files.push(entry(
            expiry.key,
            &expiry.file,
            end.map_or(0, |it| it.as_secs()),
        ));
    }
    if files.is_empty() {
        files.push(entry("cert_file", &listener.files.identity.cert_file, 0));
    }
    files
}
