//! Selects the clusters to serve if a file of `conf.d` is unusable, so that one file never stops the
//! clusters of the others. It does no I/O of its own.
//!
//! An unusable file is skipped, and a cluster that already runs from it keeps its settings. Of two
//! files that conflict, the one with the better [`StateClaim`] is used, and neither if they are equal.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::conflicts::Resources;
use crate::config::error::{ConfigError, Place};
use crate::config::{Bind, ClusterConfig, Config};

/// The state that a cluster has on disk, the best last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StateClaim {
    /// The cluster has never run on this host.
    Absent,
    /// `data_dir` has a state that was last used with another `self_addr`, or an unknown one.
    OtherAddress,
    /// `data_dir` was last used with this `self_addr`.
    ThisAddress,
}

/// The facts that decide which clusters are served.
#[derive(Debug, Clone, Copy, Default)]
pub struct SelectionRules<'a> {
    /// Inspects a cluster's state. Without it, the earlier of two conflicting files is used.
    pub claim: Option<fn(&ClusterConfig) -> StateClaim>,
    /// At a reload, the configuration in effect.
    pub running: Option<&'a Config>,
    /// The files that the running process cannot apply, each with the reason.
    pub refused: &'a [(PathBuf, String)],
}

/// A file whose cluster is not served as it is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkippedFile {
    /// The file, or `conf.d` itself if that cannot be read.
    pub path: PathBuf,
    /// The cluster's name, or the file's stem if the name cannot be read.
    pub name: String,
    /// The cause, with the remedy.
    pub error: ConfigError,
    /// The running clusters that keep their settings instead.
    pub kept: Vec<String>,
}

impl SkippedFile {
    /// Returns the record of a file from which no cluster runs.
    pub(in crate::config) fn new(path: &Path, name: &str, error: ConfigError) -> Self {
        Self {
            path: path.into(),
            name: name.into(),
            error,
            kept: Vec::new(),
        }
    }
}

/// A valid cluster, which may conflict with another.
pub struct Candidate {
    pub cluster: ClusterConfig,
    pub resources: Resources,
    pub place: Place,
    /// The cluster's file in `conf.d`, or `None` if it is in the main file.
    pub file: Option<PathBuf>,
}

/// The clusters so far, and the files that were skipped.
pub struct Selection<'a> {
    pub main_file: &'a Path,
    pub candidates: Vec<Candidate>,
    pub skipped: Vec<SkippedFile>,
}

/// The result of a selection, as the fields of a [`Config`].
pub struct Selected {
    pub clusters: Vec<ClusterConfig>,
    pub files: BTreeMap<String, PathBuf>,
    pub skipped: Vec<SkippedFile>,
}

impl Selection<'_> {
    /// Removes all conflicts. `status_port` is the address of the status page, unless that yields to a
    /// cluster.
    ///
    /// # Errors
    /// No cluster remains. The error is that of the first skipped file.
    pub fn settle(
        mut self,
        rules: SelectionRules<'_>,
        status_port: Option<&Bind>,
    ) -> Result<Selected, ConfigError> {
        self.skip(|_, it| {
            let file = it.file.as_ref()?;
            match rules.refused.iter().find(|(refused, _)| refused == file) {
                Some((_, why)) => Some(it.place.refuse(why)),
                None => (it.resources).collision(&it.place, status_port?, &"the status page"),
            }
        });
        self.skip_weaker_claims(rules);
        let kept = rules.running.map(|it| self.keep(it)).unwrap_or_default();
        let used = self.candidates.into_iter().map(|it| (it.file, it.cluster));
        let mut all: Vec<_> = used.chain(kept).collect();
        all.sort_by(|(one, _), (other, _)| one.cmp(other));
        if let (None, Some(first)) = (all.first(), self.skipped.first()) {
            return Err(first.error.clone());
        }
        let files = all
            .iter()
            .filter_map(|(file, cluster)| Some((cluster.name.clone(), file.clone()?)));
        Ok(Selected {
            files: files.collect(),
            clusters: all.into_iter().map(|(_, cluster)| cluster).collect(),
            skipped: self.skipped,
        })
    }

    /// Skips each candidate for which `error_of`, given its index, returns an error. Returns `true` if
    /// there was one.
    fn skip(&mut self, error_of: impl Fn(usize, &Candidate) -> Option<ConfigError>) -> bool {
        let before = self.skipped.len();
        for (index, it) in std::mem::take(&mut self.candidates).into_iter().enumerate() {
            let Some(error) = error_of(index, &it) else {
                self.candidates.push(it);
                continue;
            };
            let path = it.file.as_deref().unwrap_or(self.main_file);
            let skipped = SkippedFile::new(path, &it.cluster.name, error);
            self.skipped.push(skipped);
        }
        self.skipped.len() > before
    }

    fn skip_weaker_claims(&mut self, rules: SelectionRules<'_>) {
        // The disk is read only for the clusters that have a conflict, and once for each.
        let all = self.candidates.iter().enumerate();
        let all: Vec<_> = all.map(|(at, it)| (at, it, OnceCell::new())).collect();
        let error_of = |(at, it, claim): &(usize, &Candidate, OnceCell<StateClaim>)| {
            let mut others = all.iter().filter(|(other_at, ..)| other_at != at);
            others.find_map(|(other_at, other, other_claim)| {
                let error = it.resources.conflict(&it.place, &other.resources)?;
                let loses = rules.claim.map_or(other_at < at, |read| {
                    claim.get_or_init(|| read(&it.cluster))
                        <= other_claim.get_or_init(|| read(&other.cluster))
                });
                loses.then_some(error)
            })
        };
        let errors: Vec<_> = all.iter().map(error_of).collect();
        self.skip(|index, _| errors.get(index)?.clone());
    }

    /// Returns the running clusters of the skipped files, each with its file. A candidate that conflicts
    /// with one of them is skipped too, so that its own running cluster is kept in turn.
    fn keep(&mut self, running: &Config) -> Vec<(Option<PathBuf>, ClusterConfig)> {
        let mut kept: Vec<(Option<PathBuf>, ClusterConfig)> = Vec::new();
        loop {
            let mut added = Vec::new();
            for cluster in &running.clusters {
                let (name, file) = (&cluster.name, running.files.get(&cluster.name));
                if kept.iter().any(|(_, it)| it.name == *name) {
                    continue;
                }
                let is_described = self.candidates.iter().any(|it| it.cluster.name == *name);
                // The name identifies a cluster that is being moved to another file.
                let describes = |it: &&mut SkippedFile| {
                    file.is_some_and(|file| file.starts_with(&it.path))
                        || (it.name == *name && !is_described)
                };
                if let Some(skipped) = self.skipped.iter_mut().find(describes) {
                    skipped.kept.push(name.clone());
                    added.push(Resources::of(cluster));
                    kept.push((file.cloned(), cluster.clone()));
                }
            }
            let conflict = |_, it: &Candidate| {
                let mut added = added.iter();
                added.find_map(|other| it.resources.conflict(&it.place, other))
            };
            if !self.skip(conflict) {
                return kept;
            }
        }
    }
}
