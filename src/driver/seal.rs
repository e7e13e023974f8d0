//! Stores the state of the [seal](crate::seal) in the cluster's directory. The file exists while the seal is enforced,
//! and has the retained values as JSON.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::Driver;
use crate::config::ClusterConfig;
use crate::disk::{self, Worker};
use crate::member::Member;
use crate::seal::{Retained, Seal};

fn path(config: &ClusterConfig) -> PathBuf {
    config.data_dir.join("seal")
}

/// Returns `true` if the service has last stored that it enforces the seal.
pub fn is_enforced(config: &ClusterConfig) -> bool {
    path(config).exists()
}

/// Returns the seal as the service has last stored it. An unusable file still shows that the seal is enforced.
pub fn read(config: &ClusterConfig) -> Seal {
    let saved = match fs::read(path(config)) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        read => Some(serde_json::from_slice(&read.unwrap_or_default()).unwrap_or_default()),
    };
    Seal::new(config.seal.clone(), saved)
}

fn write(path: &Path, saved: Option<&Retained>) -> io::Result<()> {
    match saved {
        Some(retained) => disk::replace_file(path, &serde_json::to_vec(retained)?),
        None => disk::remove_file(path),
    }
}

/// Forgets the retained values of a stopped member, because its next group can have an older `config`.
pub(super) fn forget(config: &ClusterConfig) -> io::Result<()> {
    let enforced = is_enforced(config).then(Retained::new);
    write(&path(config), enforced.as_ref())
}

/// How the Raft state was found at a start.
#[derive(Debug, Clone, Copy)]
pub(super) enum Origin {
    /// The directory has never had a state, so this server is new, and no cluster relies on its accepting unsealed values.
    New,
    /// This version has last used the directory.
    Own,
    /// Version 0.10.0 has, so the retained values can be outdated, and the other server can still run that version.
    Downgraded,
}

/// Returns `true` for [`Origin::Downgraded`]. Opening the state erases the evidence.
pub(super) async fn was_downgraded(config: &ClusterConfig, worker: &Worker) -> bool {
    let directory = config.data_dir.clone();
    let inspect = move || disk::was_downgraded(&directory);
    config.seal.is_some() && worker.call(inspect).await == Some(true)
}

/// Returns the seal of a starting member.
pub(super) async fn recall(config: &ClusterConfig, origin: Origin, worker: &Worker) -> Seal {
    if config.etcd3.is_none() {
        return Seal::default();
    }
    let config = config.clone();
    let fallback = Seal::new(config.seal.clone(), Some(Retained::new()));
    let recalled = worker.call(move || {
        let seal = match origin {
            Origin::New => Seal::new(config.seal.clone(), Some(Retained::new())),
            Origin::Own => read(&config),
            Origin::Downgraded => Seal::new(config.seal.clone(), None),
        };
        report(&config.name, write(&path(&config), seal.saved()));
        seal
    });
    recalled.await.unwrap_or(fallback)
}

fn report(name: &str, result: io::Result<()>) {
    if let Err(error) = result {
        log::warn!("{name}: cannot save the state of the seal: {error}");
    }
}

impl Driver {
    /// See [`Member::observe_seals`].
    pub(crate) fn observe_seals(&self, is_thorough: bool) {
        self.tell(|it| it.observe_seals(is_thorough));
    }

    /// See [`Member::enforce_seal`].
    pub(crate) fn enforce_seal(&self) {
        self.tell(Member::enforce_seal);
    }

    /// Saves the state of an enforced seal if it differs from `stored`, which has the last state that was saved.
    pub(crate) async fn save_seal(&self, stored: &mut Option<Retained>) {
        if self.ask(|it| it.seal().saved() == stored.as_ref()) {
            return;
        }
        let (path, saved) = (
            path(&self.config),
            self.ask(|it| it.seal().saved().cloned()),
        );
        let written = self
            .worker
            .call(move || write(&path, saved.as_ref()).map(|()| saved));
        match written.await {
            Some(Ok(saved)) => *stored = saved,
            Some(Err(error)) if self.throttles.count("seal").is_some() => {
                report(&self.name, Err(error));
            }
            _ => {}
        }
    }
}
