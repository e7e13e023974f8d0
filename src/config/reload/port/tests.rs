//! Random sequences of reloads, applied to a model of the listeners in the order of `daemon`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::rc::Rc;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::config::load;
use crate::config::{ConfigSource, Env, HttpConfig, reload};
use crate::net::tls::KeyPairFiles;

const PORTS: [Option<&str>; 2] = [None, Some("main")];
const HOSTS: [&str; 2] = ["127.0.0.1", "192.0.2.1"];
const SECRETS: [Option<&str>; 3] = [None, Some("first"), Some("second")];
const CAS: [Option<&str>; 3] = [None, Some("/a.crt"), Some("/b.crt")];

/// The files that a listener has loaded, if any.
type TlsState = Rc<RefCell<Option<TlsServerFiles>>>;

/// A host, whether TLS is used, a password or token, and the CA of a client certificate.
type Client = (
    &'static str,
    bool,
    Option<&'static str>,
    Option<&'static str>,
);

fn base() -> Config {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("pg-witness.json");
    let text = r#"{"clusters": [{"name": "main", "self_addr": "w:1", "partner_addrs": ["b:1"],
                   "data_dir": "/d"}]}"#;
    std::fs::write(&file, text).unwrap();
    load(&ConfigSource::named(Some(file)), &Env::default()).unwrap()
}

fn pick<T: Copy>(rng: &mut StdRng, values: &[T]) -> T {
    values[rng.random_range(0..values.len())]
}

/// Changes some settings of one port, and keeps them valid.
fn edit(config: &mut Config, port: Option<&str>, rng: &mut StdRng) {
    let (listen, secret, tls) = loop {
        let host = pick(rng, &HOSTS);
        let (secret, ca) = (pick(rng, &SECRETS), pick(rng, &CAS));
        let cert_file = PathBuf::from(pick(rng, &["/old.pem", "/new.pem"]));
        let tls = (ca.is_some() || rng.random()).then(|| TlsServerFiles {
            identity: KeyPairFiles {
                key_file: cert_file.clone(),
                cert_file,
            },
            client_ca_file: ca.map(Into::into),
        });
        let listen = Bind {
            host: host.into(),
            port: 1,
        };
        if listen.is_loopback() || secret.is_some() || ca.is_some() {
            break (listen, secret.and_then(Secret::new), tls);
        }
    };
    let is_served = rng.random_ratio(9, 10);
    if port.is_none() {
        config.http = is_served.then(|| HttpConfig {
            listen,
            token: secret,
            tls,
            ..HttpConfig::default()
        });
    } else {
        config.clusters[0].etcd3 = is_served.then(|| Etcd3Config {
            listen,
            url: if tls.is_some() { "https" } else { "http" }.into(),
            login: secret.map(|it| ("user".into(), it)),
            tls,
            allows_no_password: false,
        });
    }
}

fn files(config: &Config, port: Option<&str>) -> Option<TlsServerFiles> {
    let listeners = config.tls_listeners();
    let listener = listeners.iter().find(|it| it.cluster == port);
    listener.map(|it| it.files.clone())
}

/// A listener keeps the configuration and the TLS state with which it started.
#[derive(Clone)]
struct Listener {
    config: Config,
    tls: Option<TlsState>,
}

impl Listener {
    /// Returns the listener that `config` describes, with usable files.
    fn intended(config: &Config, port: Option<&str>) -> Self {
        Self {
            config: config.clone(),
            tls: files(config, port).map(|it| Rc::new(RefCell::new(Some(it)))),
        }
    }

    fn admitted(&self, port: Option<&str>) -> BTreeSet<Client> {
        let mut clients = BTreeSet::new();
        let Some(access) = PortAccess::of(&self.config, port) else {
            return clients;
        };
        let required_ca = match self.tls.as_ref().map(|it| it.borrow().clone()) {
            Some(None) => return clients,
            loaded => loaded.flatten().and_then(|it| it.client_ca_file),
        };
        let host = HOSTS.into_iter().find(|it| *it == access.listen.host);
        for (secret, ca) in SECRETS.into_iter().flat_map(|it| CAS.map(|ca| (it, ca))) {
            let shown = secret.and_then(Secret::new);
            if access.secret.is_none_or(|it| shown.as_ref() == Some(it))
                && (required_ca.is_none() || required_ca == ca.map(Into::into))
            {
                clients.insert((host.unwrap(), self.tls.is_some(), secret, ca));
            }
        }
        clients
    }
}

#[test]
fn no_sequence_of_reloads_opens_a_port_beyond_the_old_or_the_new_file() {
    let mut empty = base();
    empty.http = None;
    let (mut refused, mut applied_with_bad_files) = (0, 0);
    for seed in 0..200 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let (mut old, mut new) = (empty.clone(), empty.clone());
        let mut listeners = PORTS.map(|port| Listener::intended(&old, port));
        for step in 0..25 {
            for port in PORTS {
                if rng.random() {
                    edit(&mut new, port, rng);
                }
            }
            let decisions = [0, 1].map(|index| {
                let loaded = files(&new, PORTS[index])?;
                let previous = listeners[index].tls.as_ref();
                let state = PortFiles {
                    has_previous: previous.is_some_and(|it| it.borrow().is_some()),
                    is_usable: rng.random_ratio(2, 3),
                };
                let change = port_change(&old, &new, PORTS[index], state);
                Some((change, state.is_usable.then_some(loaded)))
            });
            if decisions
                .iter()
                .flatten()
                .any(|it| it.0 == PortChange::Refuse)
            {
                refused += 1;
                continue;
            }
            let plan = reload(&old, &new).unwrap();
            let restarts = [plan.http_changed, !plan.clusters.is_empty()];
            for (index, decision) in decisions.into_iter().enumerate() {
                let (port, listener) = (PORTS[index], &mut listeners[index]);
                let [before, after] = [&old, &new].map(|it| Listener::intended(it, port));
                let (before, after) = (before.admitted(port), after.admitted(port));
                let is_usable = decision.as_ref().is_none_or(|it| it.1.is_some());
                let tls = decision.map(|(change, loaded)| {
                    let kept = listener.tls.clone();
                    let state = kept.filter(|_| change == PortChange::Renew);
                    let state = state.unwrap_or_default();
                    if loaded.is_some() {
                        state.replace(loaded);
                    }
                    state
                });
                // The previous listener runs until its cluster has stopped.
                let meanwhile = listener.admitted(port);
                let is_bounded = meanwhile.is_subset(&before) || meanwhile.is_subset(&after);
                assert!(is_bounded, "seed {seed}, step {step}: {meanwhile:?}");
                if restarts[index] {
                    let config = new.clone();
                    *listener = Listener { config, tls };
                }
                let admitted = listener.admitted(port);
                let is_closed = !is_usable && admitted.is_empty();
                let is_right = admitted == after || is_closed;
                assert!(is_right, "seed {seed}, step {step}: {admitted:?}");
                applied_with_bad_files += usize::from(!is_usable);
            }
            old = new.clone();
        }
    }
    assert!(refused > 300 && applied_with_bad_files > 300);
}
