//! Decides how far a member may go with a new key, from the stages that the others have recorded. Pure.

use crate::host::{Document, value};
use crate::patroni::settings::catch_up::{CatchUpRuns, KEY, NEXT_KEY, SECTION};
use crate::util::json::{self, Object};

/// A member is at most one stage ahead of every other, so each accepts what the others present.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// The member accepts the old key and the new one.
    Accepts = 1,
    /// The member presents the new key.
    Presents,
    /// The member accepts only the new key.
    Requires,
}

pub(super) const STAGES: [Stage; 3] = [Stage::Accepts, Stage::Presents, Stage::Requires];

/// A Patroni that has a key in the DCS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) name: String,
    pub(super) host: String,
    /// `false` for a read replica.
    pub(super) is_server: bool,
}

impl Member {
    /// Reads the output of `patronictl list --format json`. The servers of a cluster have the same `port`.
    pub(super) fn list(output: &Document, port: u16) -> Vec<Self> {
        let member = |index: usize| {
            let host = output.text(&format!("{index}.Host")).unwrap_or_default();
            Some(Self {
                name: output.text(&format!("{index}.Member"))?.into(),
                host: host
                    .strip_suffix(&format!(":{port}"))
                    .unwrap_or(host)
                    .into(),
                is_server: !output.is_true(&format!("{index}.Tags.nofailover")),
            })
        };
        (0..).map_while(member).collect()
    }
}

/// Returns `true` if the cluster is from before version 0.10.0, and that version has not finished to secure it.
pub(super) fn lacks_key(dynamic: &Document) -> bool {
    let json = dynamic.get("").map(value::flow).unwrap_or_default();
    let runs =
        Object::parse(&json).and_then(|it| CatchUpRuns::read(&it, &it.object("postgresql")?));
    runs.is_some_and(|it| it.lacks_key)
}

/// The record of one key in the dynamic configuration.
pub(super) struct Progress<'a> {
    pub(super) dynamic: &'a Document,
    pub(super) fingerprint: &'a str,
}

impl Progress<'_> {
    /// Returns `true` if every member has finished with this key.
    fn is_complete(&self) -> bool {
        self.dynamic.text(&format!("{SECTION}.{KEY}")) == Some(self.fingerprint)
    }

    /// Returns the stage and the fingerprint that a member has recorded.
    fn entry(&self, name: &str) -> Option<(Stage, &str)> {
        let entry = self
            .dynamic
            .get(&format!("{SECTION}.{NEXT_KEY}"))?
            .get(name)?
            .as_str()?;
        let (number, fingerprint) = entry.split_once(' ')?;
        let stage = STAGES
            .into_iter()
            .find(|it| number.parse() == Ok(*it as u8))?;
        Some((stage, fingerprint))
    }

    /// Returns `true` if the record still has the stages of members.
    pub(super) fn is_unfinished(&self) -> bool {
        self.dynamic.has(&format!("{SECTION}.{NEXT_KEY}"))
    }

    /// Returns the stage that a member itself has recorded for this key.
    pub(super) fn recorded(&self, name: &str) -> Option<Stage> {
        let entry = self.entry(name).filter(|it| it.1 == self.fingerprint);
        entry.map(|it| it.0)
    }

    pub(super) fn stage(&self, name: &str) -> Option<Stage> {
        self.recorded(name)
            .or(self.is_complete().then_some(Stage::Requires))
    }

    /// Returns a member that has begun with another key.
    pub(super) fn rival<'m>(&self, members: &'m [Member]) -> Option<&'m str> {
        let mut names = members.iter().map(|it| it.name.as_str());
        names.find(|it| self.entry(it).is_some_and(|it| it.1 != self.fingerprint))
    }

    /// Returns a member that has begun with any key, or an absent one that has begun with this key.
    pub(super) fn installer(&self, members: &[Member]) -> Option<&str> {
        let entries = self.dynamic.get(&format!("{SECTION}.{NEXT_KEY}"))?;
        let mut names = entries.as_object()?.keys().map(String::as_str);
        names.find(|name| {
            let is_present = members.iter().any(|it| it.name == *name);
            (self.entry(name)).is_some_and(|it| is_present || it.1 == self.fingerprint)
        })
    }

    /// Returns the names of the members that are not yet at `stage`.
    pub(super) fn behind<'m>(&self, members: &'m [Member], stage: Stage) -> Vec<&'m str> {
        let names = members.iter().map(|it| it.name.as_str());
        names.filter(|it| self.stage(it) < Some(stage)).collect()
    }

    /// Returns the last stage that these other members permit.
    pub(super) fn limit(&self, others: &[Member]) -> Stage {
        match others.iter().map(|it| self.stage(&it.name)).min().flatten() {
            None => Stage::Accepts,
            Some(Stage::Accepts) => Stage::Presents,
            Some(_) => Stage::Requires,
        }
    }

    /// Returns the change of the dynamic configuration that records a member's stage.
    pub(super) fn reached(&self, name: &str, stage: Stage) -> String {
        let (name, number) = (json::encode(&name).unwrap_or_default(), stage as u8);
        format!(
            "{SECTION}: {{{NEXT_KEY}: {{{name}: '{number} {}'}}}}\n",
            self.fingerprint
        )
    }

    /// Returns the change that replaces the stages by the key's fingerprint.
    pub(super) fn completed(&self) -> String {
        format!(
            "{SECTION}: {{{NEXT_KEY}: null, {KEY}: '{}'}}\n",
            self.fingerprint
        )
    }
}
