//! Shows Patroni only those values of `config`, `members/*` and `failsafe` that a server has written: S35 (the
//! seal). Pure.
//!
//! Patroni takes commands from the first key, and sends its passwords to the addresses in the others. The witness can
//! write any key, also as the Raft leader and in a snapshot, so the check is made when a key is read. The `etcd3`
//! port of a server adds a seal to each write, with a secret that the witness lacks.
//!
//! * A member key or `failsafe` without a valid seal is shown as absent, and Patroni writes it again.
//! * That would be unsafe for `config`, which a starting Patroni would replace by the one of a backup or by
//!   `bootstrap.dcs`. Each server therefore *retains* the newest `config` that it has verified, shows it in place of
//!   a forged, older or deleted one, and writes it back.
//!
//! A server that has just received the secret does not enforce the seal yet, because it would hide the other server's
//! keys. It begins once every server's keys are sealed. No value in the store ends the enforcement.
//!
//! The store and the decisions of the interventions ignore seals, so that a hidden key cannot disarm a protection.
//! Any address at which a server logs in must come from [`Seal::value`].

use std::collections::BTreeMap;

use pysyncobj::Value;
use pysyncobj::utility::ClientUrl;
use serde::{Deserialize, Serialize};

pub use self::tags::Content;
use crate::config::seal::SealSecrets;
use crate::kv::{Field, NewRecord, Record, Store};
use crate::patroni::Key;
use crate::util::bugs::{Bug, planted};

mod tags;
#[cfg(test)]
pub(crate) mod tests;

/// The newest verified value of one `config`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedConfig {
    serial: u64,
    /// `None` after `patronictl remove`.
    value: Option<String>,
}

/// The retained values by key. A server stores them while it enforces the seal.
pub type Retained = BTreeMap<String, RetainedConfig>;

/// The reason why a value is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// The value has no seal.
    Unsealed,
    /// No secret of this server has made the seal.
    Invalid,
    /// The seal is valid, but this server has verified a newer `config`.
    Outdated,
}

/// A client's view of one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shown<'a> {
    /// The record in the store.
    Stored,
    /// No value.
    Absent,
    /// The retained `config`, in place of the store's.
    Retained(&'a str),
    /// A `config` that is not accepted, on a server that has retained none. The read must fail.
    Unknown,
}

/// The next action that a server takes by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SealStep<'a> {
    /// Writes a verified value with a new seal, unless the key has changed.
    Rewrite(Content<'a>),
    /// Deletes an unsealed `failsafe`, which Patroni writes only when it is absent or differs.
    Delete(&'a str),
    /// Begins to enforce the seal.
    Enforce,
}

/// The seal of one cluster on one host. The default has no secret, and shows every value.
#[derive(Debug, Clone, Default)]
pub struct Seal {
    secrets: Option<SealSecrets>,
    is_enforced: bool,
    retained: Retained,
}

/// Returns `true` if Patroni acts on the key in a way that needs a seal.
///
/// Whether `/a/members/leader` is a member key depends on the namespace, which only the client knows. `prefix` is the
/// beginning of the keys that the client reads. With `""`, every key counts that can need a seal; with the key itself,
/// only those that do in every namespace.
pub fn needs_seal(key: &str, prefix: &str) -> bool {
    let (parent, name) = key.rsplit_once('/').unwrap_or_default();
    let below = parent.strip_prefix(prefix).unwrap_or_default();
    matches!(name, "config" | "failsafe")
        || below.rsplit('/').next() == Some("members")
        || Key::member(key).is_some()
}

/// Returns `true` for the key whose values have serial numbers, and are retained.
pub fn is_config(key: &str) -> bool {
    matches!(Key::parse(key), Some((_, Key::Config)))
}

impl Seal {
    /// `saved` is the last result of [`Self::saved`].
    pub fn new(secrets: Option<SealSecrets>, saved: Option<Retained>) -> Self {
        let may_enforce = secrets.as_ref().is_some_and(|it| !it.accepts_unsealed);
        let saved = saved.filter(|_| may_enforce);
        Self {
            secrets,
            is_enforced: saved.is_some(),
            retained: saved.unwrap_or_default(),
        }
    }

    /// Returns the state that must outlast a restart, or `None` unless the seal is enforced.
    pub fn saved(&self) -> Option<&Retained> {
        self.is_enforced.then_some(&self.retained)
    }

    /// Returns the secrets, if this host has any.
    pub const fn secrets(&self) -> Option<&SealSecrets> {
        self.secrets.as_ref()
    }

    /// Returns `true` if values without a valid seal are hidden.
    pub const fn is_enforced(&self) -> bool {
        self.is_enforced
    }

    /// Returns the content of a client's write, or `None` if it gets no seal. The latest `config` in the store must
    /// have been observed, and the write must fail if that has changed.
    pub fn content<'a>(&self, key: &'a str, value: Option<&'a str>) -> Option<Content<'a>> {
        self.secrets.as_ref().filter(|_| needs_seal(key, ""))?;
        let last = self.retained.get(key).map_or(0, |it| it.serial);
        let serial = last.saturating_add(u64::from(is_config(key)));
        Some(Content { key, value, serial })
    }

    /// Returns the text of the seal for that content.
    pub fn of(&self, content: Content<'_>) -> String {
        content.seal(self.secrets.as_ref().map_or(&[], |it| &it.secrets))
    }

    /// Returns the seal with which this server reports the URL of its `etcd3` port to its peers.
    pub fn of_url(&self, url: &str) -> Option<String> {
        Some(url_content(url).seal(&self.secrets.as_ref()?.secrets))
    }

    /// Returns `true` if a member with one of this server's secrets has reported that URL.
    pub fn verifies_url(&self, port: &ClientUrl) -> bool {
        let mut secrets = self.secrets.iter().flat_map(|it| &it.secrets);
        secrets.any(|it| url_content(&port.url).is_sealed_by(it, port.seal.as_deref()))
    }

    /// Returns the keys of `config` that exist, as far as this server has verified.
    pub fn configs(&self) -> impl Iterator<Item = &str> {
        let existing = self.retained.iter().filter(|(_, it)| it.value.is_some());
        existing.map(|(key, _)| key.as_str())
    }

    /// Returns the content of a record if one of the secrets has sealed it, and it is not outdated.
    ///
    /// # Errors
    /// Returns the defect otherwise, also if the seal is not enforced.
    pub fn verify<'a>(&self, key: &'a str, record: Record<'a>) -> Result<Content<'a>, Defect> {
        let content = Content::claimed(key, record).ok_or(Defect::Unsealed)?;
        let mut secrets = self.secrets.iter().flat_map(|it| &it.secrets);
        if !secrets.any(|it| content.is_sealed_by(it, record.text(Field::Seal)))
            && !planted(Bug::SealNotVerified)
        {
            return Err(Defect::Invalid);
        }
        let is_newer = |it: &RetainedConfig| {
            it.serial > content.serial
                || (it.serial == content.serial && it.value.as_deref() != content.value)
        };
        if self.is_enforced && self.retained.get(key).is_some_and(is_newer) {
            return Err(Defect::Outdated);
        }
        Ok(content)
    }

    /// Takes note of a record in the store, and retains it if it is a verified `config`. Returns its defect if it is hidden.
    pub fn observe(&mut self, key: &str, record: Record<'_>) -> Option<Defect> {
        self.secrets.as_ref().filter(|_| needs_seal(key, ""))?;
        match self.verify(key, record) {
            Ok(Content { value, serial, .. }) if is_config(key) => {
                let value = value.map(String::from);
                (self.retained).insert(key.into(), RetainedConfig { serial, value });
                None
            }
            Ok(_) => None,
            Err(defect) if self.is_enforced => needs_seal(key, key).then_some(defect),
            // Patroni is shown this value, so the retained one must never replace it.
            Err(_) => self.retained.remove(key).and(None),
        }
    }

    /// Forgets the retained values, after the Raft state has been discarded as that of another cluster.
    pub fn forget(&mut self) {
        self.retained.clear();
    }

    /// Returns what a client that reads the keys below `prefix` is shown of `key`, whose record is `stored`.
    pub fn show(&self, key: &str, stored: Option<Record<'_>>, prefix: &str) -> Shown<'_> {
        let is_guarded = self.is_enforced && needs_seal(key, prefix);
        let is_accepted = |it: &Record<'_>| !is_guarded || self.verify(key, *it).is_ok();
        if let Some(record) = stored.filter(is_accepted) {
            let is_removal = record.value().is_none() && record.text(Field::Seal).is_some();
            return if is_removal {
                Shown::Absent
            } else {
                Shown::Stored
            };
        }
        match self.retained.get(key).filter(|_| is_guarded) {
            Some(retained) => (retained.value.as_deref()).map_or(Shown::Absent, Shown::Retained),
            None if stored.is_some() && is_config(key) => Shown::Unknown,
            None => Shown::Absent,
        }
    }

    /// Returns the value of `key` that this server's Patroni is shown.
    pub fn value<'a>(&'a self, key: &str, stored: Option<Record<'a>>) -> Option<&'a str> {
        match self.show(key, stored, key) {
            Shown::Stored => stored?.value(),
            Shown::Retained(value) => Some(value),
            Shown::Absent | Shown::Unknown => None,
        }
    }

    /// Returns [`Self::value`] for the record in `store`.
    pub fn stored_value<'a>(&'a self, store: &'a Store, key: &str) -> Option<&'a str> {
        self.value(key, store.record(key))
    }

    /// Returns the keys that begin with `prefix`, with the records that a client is shown. A record is `None`
    /// if it is [`Shown::Unknown`].
    pub fn records<'a>(
        &'a self,
        store: &'a Store,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, Option<Value>)> {
        let deleted = self.configs().filter(|it| store.get(it).is_none());
        let stored = store.records().map(|(key, it)| (key, Some(it)));
        let all = stored.chain(deleted.map(|key| (key, None)));
        let asked = all.filter(move |(key, _)| key.starts_with(prefix));
        asked.filter_map(move |(key, stored)| match self.show(key, stored, prefix) {
            Shown::Stored => Some((key, Some(stored?.0.clone()))),
            Shown::Absent => None,
            // The revision of no write, so that a client's change fails until the value has been written back.
            Shown::Retained(value) => {
                let record = NewRecord::new(value).with(Field::Index, Value::Int(1));
                Some((key, Some(record.build())))
            }
            Shown::Unknown => Some((key, None)),
        })
    }

    /// Returns a key that would be hidden if the seal were enforced, apart from `failsafe`.
    pub fn unsealed<'a>(&self, store: &'a Store) -> Option<&'a str> {
        self.defective(store).find(|key| !is_failsafe(key))
    }

    fn defective<'a>(&self, store: &'a Store) -> impl Iterator<Item = &'a str> {
        let guarded = store.records().filter(|(key, _)| needs_seal(key, key));
        let defective = guarded.filter(|(key, record)| self.verify(key, *record).is_err());
        defective.map(|(key, _)| key)
    }

    /// Returns the next action, after all records of `store` have been observed. `has_all_servers` is `true` if each
    /// server has a member key.
    pub fn next_step<'a>(
        &'a self,
        store: &'a Store,
        has_all_servers: bool,
    ) -> Option<SealStep<'a>> {
        let secrets = self.secrets.as_ref()?;
        // Patroni renews its member key after a restart of the member, but would keep the others for ever.
        let lacks_tag = |(key, record): (&'a str, Record<'a>)| {
            let is_lasting = needs_seal(key, key) && !record.expires();
            let content = is_lasting.then(|| self.verify(key, record).ok())??;
            let mut secrets = secrets.secrets.iter();
            (!secrets.all(|it| content.is_sealed_by(it, record.text(Field::Seal))))
                .then_some(content)
        };
        let rewrite = store.records().find_map(lacks_tag);
        if let Some(content) = rewrite.or_else(|| self.restoration(store)) {
            return Some(SealStep::Rewrite(content));
        }
        let is_due = !self.is_enforced && !secrets.accepts_unsealed && has_all_servers;
        (is_due && self.unsealed(store).is_none())
            .then(|| (self.defective(store).next()).map_or(SealStep::Enforce, SealStep::Delete))
    }

    /// Returns a retained `config` that the store lacks.
    fn restoration<'a>(&'a self, store: &Store) -> Option<Content<'a>> {
        self.saved()?.iter().find_map(|(key, retained)| {
            let (value, mut serial) = (retained.value.as_deref(), retained.serial);
            match store.record(key) {
                None => _ = value?,
                Some(record) => {
                    let defect = self.verify(key, record).err()?;
                    // A server without a retained value has begun again with 1, and would keep its own.
                    let claimed = Content::claimed(key, record).map(|it| it.serial);
                    let is_tie = defect == Defect::Outdated && claimed == Some(serial);
                    serial = serial.saturating_add(u64::from(is_tie));
                }
            }
            Some(Content { key, value, serial })
        })
    }

    /// Carries out [`SealStep::Enforce`].
    pub const fn enforce(&mut self) {
        self.is_enforced = true;
    }
}

/// No client's write gets a seal under this key.
const fn url_content(url: &str) -> Content<'_> {
    Content {
        key: "url",
        value: Some(url),
        serial: 0,
    }
}

fn is_failsafe(key: &str) -> bool {
    matches!(Key::parse(key), Some((_, Key::Failsafe)))
}
