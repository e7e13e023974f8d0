//! The notes about the configuration of this process: a refused reload, skipped files of `conf.d`, and
//! partners that several clusters share. A cluster gets only the notes that concern it.

use std::collections::BTreeMap;

use pysyncobj::address::Address;

use crate::config::{Config, SharedPartner, SkippedFile};
use crate::failover::{Level, Note, Remedy, Topic};
use crate::util::text::escaped;

const REMEDY: &str = "If a file is wrong, correct it before the next restart, test it with the command check-config, and reload";
const REMEDY_ON_APPLIANCE: &str = "Correct the file on the appliance's SD card";

/// The problems of the configuration that concern one cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConfigurationFindings {
    /// The notes for the cluster's status.
    pub notes: Vec<Note>,
    /// The partners that another cluster lists too.
    pub shared_partners: Vec<Address>,
}

/// All problems of the configuration.
#[derive(Debug, Default)]
pub struct ConfigurationReport {
    /// The alarms of the process.
    pub alarms: Vec<Note>,
    /// The findings, by the name of their cluster.
    pub clusters: BTreeMap<String, ConfigurationFindings>,
}

impl ConfigurationReport {
    /// Reviews the configuration in effect. `refusal` is the error of the last reload, if it was refused.
    pub fn new(config: &Config, refusal: Option<&str>) -> Self {
        let mut report = Self::default();
        let mut clusters = config.clusters.iter();
        let remedy = if clusters.any(|it| it.commands.are_for_a_board()) {
            REMEDY_ON_APPLIANCE
        } else {
            REMEDY
        };
        let alarm = |topic: Topic, text: String| {
            let end = if text.ends_with(['.', '?']) { "" } else { "." };
            let note = Note::new(Level::Alarm, escaped(&text) + end).about(topic);
            note.with_remedy(Remedy::from(remedy))
        };
        if let Some(error) = refusal {
            let text = format!("The configuration was not reloaded: {error}");
            report.raise(alarm(Topic::ReloadRefused, text), config.cluster_names());
        }
        for SkippedFile {
            path, error, kept, ..
        } in &config.skipped
        {
            let note = if kept.is_empty() {
                let text = format!("A file was skipped, so its cluster is not served: {error}");
                alarm(Topic::FileSkipped, text)
            } else {
                let text = format!("A cluster keeps its previous settings: {error}");
                alarm(Topic::ReloadRefused, text)
            };
            let note = note.concerning(&escaped(&path.to_string_lossy()));
            report.raise(note, kept.iter().cloned());
        }
        for shared in config.shared_partners() {
            let note = Note::new(Level::Warning, shared.sentence() + ".")
                .about(Topic::SharedPartner)
                .with_remedy(Remedy::from(SharedPartner::REMEDY));
            for (name, partner) in shared.clusters {
                let findings = report.clusters.entry(name).or_default();
                findings.notes.push(note.clone());
                findings.shared_partners.push(partner);
            }
        }
        report
    }

    fn raise(&mut self, alarm: Note, clusters: impl Iterator<Item = String>) {
        for name in clusters {
            let findings = self.clusters.entry(name).or_default();
            findings.notes.push(alarm.clone());
        }
        self.alarms.push(alarm);
    }
}
