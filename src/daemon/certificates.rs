//! The certificates of the running witness. They are read at the start and at each reload, and
//! `config::port_change` decides what each port does with them. An unusable file never stops the
//! witness.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::UNIX_EPOCH;

use super::Refusal;
use crate::config::{Config, PortChange, PortFiles, TlsListener, port_change};
use crate::net::tls::{self, HandshakeQueue, TlsServer};
use crate::reactor;
use crate::status::CertificateOverview;

/// The TLS state of all listeners.
#[derive(Default)]
pub struct Certificates {
    listeners: RefCell<Vec<LoadedListener>>,
    /// The errors and warnings of the last load, as sentences.
    errors: RefCell<Vec<String>>,
}

struct LoadedListener {
    cluster: Option<String>,
    server: Rc<TlsServer>,
    files: Vec<CertificateOverview>,
}

impl Certificates {
    /// Reads the files that `new` names, and logs those that are unusable or about to expire. `old`
    /// is the configuration in effect; at the start, that is `new`.
    ///
    /// # Errors
    /// A port's new settings need a file that is unusable. Nothing has changed.
    pub(super) async fn load(&self, old: &Config, new: &Config) -> Result<(), Refusal> {
        let mut planned = Vec::new();
        for listener in new.tls_listeners() {
            let queue = listener
                .cluster
                .map_or(HandshakeQueue::Status, |_| HandshakeQueue::Store);
            let fresh = || Rc::new(TlsServer::new(queue));
            let current = self.server(listener.cluster).unwrap_or_else(fresh);
            let renewal = current.read(listener.files).await;
            let error = renewal.error();
            let error = error.map(|error| format!("{}: {error}", listener.label()));
            let files = PortFiles {
                has_previous: !current.expiries().is_empty(),
                is_usable: error.is_none(),
            };
            let server = match port_change(old, new, listener.cluster, files) {
                PortChange::Renew => current,
                PortChange::Replace => fresh(),
                PortChange::Refuse => {
                    let error = error.unwrap_or_default();
                    return Err(Refusal {
                        cluster: listener.cluster.map(Into::into),
                        why: format!("{error}. The port's new settings need this file."),
                    });
                }
            };
            planned.push((listener, server, renewal, error));
        }
        let problems = review(new).await;
        let (mut listeners, mut errors) = (Vec::new(), Vec::new());
        for (listener, server, renewal, error) in planned {
            server.install(renewal);
            let effect = if server.expiries().is_empty() {
                "The port rejects all clients"
            } else {
                "The previous certificate stays in use"
            };
            errors.extend(error.map(|error| {
                format!("{error}. {effect} until the file is corrected and pg-witness is reloaded.")
            }));
            listeners.push(LoadedListener {
                cluster: listener.cluster.map(Into::into),
                files: overview(&listener, &server),
                server,
            });
        }
        errors.extend(problems);
        tls::clear_peer_warnings();
        self.listeners.replace(listeners);
        self.errors.replace(errors);
        for note in self.notes() {
            log::warn!("TLS: {note}");
        }
        Ok(())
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

    /// Returns the errors of the last load, and the warnings about expiry and about peers.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = self.errors.borrow().clone();
        let (files, now) = (self.overview(), reactor::wall_clock());
        for warning in files.iter().filter_map(|it| it.warning(now)) {
            // Many clusters may share one certificate.
            if !notes.contains(&warning) {
                notes.push(warning);
            }
        }
        notes.extend(tls::peer_warnings());
        notes
    }
}

/// Returns the problems of the CA files and of the clients' files, as sentences.
async fn review(config: &Config) -> Vec<String> {
    let (mut problems, mut findings) = (Vec::new(), Vec::new());
    for listener in config.tls_listeners() {
        let files = listener.files.clone();
        findings.extend(smol::unblock(move || files.review()).await);
    }
    // A client reads its files at each connection, which may be the first alert in months.
    for (name, client) in config.tls_clients() {
        match smol::unblock(move || client.check_files().map(|()| client.review())).await {
            Ok(found) => findings.extend(found),
            Err(error) => problems.push(format!("{name}: {error}.")),
        }
    }
    for sentence in findings.iter().map(|it| format!("{}.", it.text)) {
        // Many ports and clients may share one CA file.
        if !problems.contains(&sentence) {
            problems.push(sentence);
        }
    }
    problems
}

fn overview(listener: &TlsListener<'_>, server: &TlsServer) -> Vec<CertificateOverview> {
    let section = listener.cluster.map_or("http", |_| "etcd3");
    let entry = |key: &str, file: &std::path::Path, expires_at_s, issuer| CertificateOverview {
        cluster: listener.cluster.map(Into::into),
        key: format!("{section}.{key}"),
        file: file.display().to_string(),
        expires_at_s,
        issuer,
    };
    let mut files = Vec::new();
    for expiry in server.expiries() {
        let end = expiry.not_after.duration_since(UNIX_EPOCH);
        files.push(entry(
            expiry.key,
            &expiry.file,
            end.map_or(0, |it| it.as_secs()),
            expiry.issuer,
        ));
    }
    if files.is_empty() {
        files.push(entry(
            "cert_file",
            &listener.files.identity.cert_file,
            0,
            None,
        ));
    }
    files
}
