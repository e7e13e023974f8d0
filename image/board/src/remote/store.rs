//! Stores received configurations on the data partition, and chooses one at boot.
//!
//! | file | contents |
//! |---|---|
//! | `next` | a record that the next boot tries |
//! | `tried` | the fingerprint of the last record that was tried and not confirmed |
//! | `kept` | the last record that was confirmed, or has added or removed a site |
//!
//! A boot removes `next` before it uses it, so any later boot returns to `kept`, or to the card.
//! The partition belongs to the witness, so a record's signature is verified at each boot.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use pg_witness::appliance::remote::keys::ApplianceKey;
use pg_witness::appliance::remote::request::{Files, Operation};
use pg_witness::appliance::update::build::Fingerprint;

use crate::files;

const NEXT: &str = "next";
const TRIED: &str = "tried";
const KEPT: &str = "kept";

/// A received configuration.
pub(super) struct Record {
    /// A line with the fingerprint of the card's files that it replaces, and the sealed request.
    bytes: Vec<u8>,
    /// The fingerprint of the request.
    pub id: Fingerprint,
    pub trial_time: Duration,
    pub files: Files,
}

/// The records of one appliance.
pub(super) struct Store {
    pub directory: PathBuf,
    /// Where the boot partition is mounted.
    pub card: PathBuf,
}

impl Store {
    /// Stores a sealed request with these files for the next boot.
    pub fn put_next(&self, sealed: &[u8], files: &Files) -> io::Result<()> {
        self.put(NEXT, sealed, files)
    }

    /// Stores such a request for all later boots.
    pub fn put_kept(&self, sealed: &[u8], files: &Files) -> io::Result<()> {
        self.put(KEPT, sealed, files)
    }

    fn put(&self, name: &str, sealed: &[u8], files: &Files) -> io::Result<()> {
        let bytes = [self.card_line(files).as_bytes(), sealed].concat();
        files::write(&self.directory, name, &bytes)
    }

    /// Returns the record that this boot is to try, once it is certain that no later boot does.
    pub fn take_next(&self, key: &ApplianceKey) -> Option<Record> {
        let record = self.read(NEXT, key)?;
        files::write(&self.directory, TRIED, record.id.to_string().as_bytes()).ok()?;
        files::remove(&self.directory, &[NEXT]).ok()?;
        (!self.directory.join(NEXT).exists()).then_some(record)
    }

    /// Returns, once, the request whose trial has ended without a confirmation.
    pub fn take_rolled_back(&self, kept: Option<&Record>) -> Option<Fingerprint> {
        let tried = String::from_utf8(files::read(&self.directory.join(TRIED))?).ok()?;
        let _ = files::remove(&self.directory, &[TRIED]);
        let id = tried.parse().ok()?;
        kept.is_none_or(|kept| kept.id != id).then_some(id)
    }

    /// Returns the last confirmed record.
    pub fn kept(&self, key: &ApplianceKey) -> Option<Record> {
        self.read(KEPT, key)
    }

    /// Makes a record permanent.
    pub fn keep(&self, record: &Record) -> io::Result<()> {
        files::write(&self.directory, KEPT, &record.bytes)?;
        let _ = files::remove(&self.directory, &[TRIED]);
        Ok(())
    }

    /// Reads a record. Removes it if the card has been edited since, or has another key.
    fn read(&self, name: &str, key: &ApplianceKey) -> Option<Record> {
        let record = self.verify(files::read(&self.directory.join(name))?, key);
        if record.is_none() {
            log::warn!(
                "discarding the remotely sent configuration, because the files on the card have been edited since"
            );
            let _ = files::remove(&self.directory, &[name]);
        }
        record
    }

    fn verify(&self, bytes: Vec<u8>, key: &ApplianceKey) -> Option<Record> {
        let end = bytes.iter().position(|byte| *byte == b'\n')?;
        let (card_line, sealed) = bytes.split_at(end + 1);
        let (trial_time, files) = match key.open(sealed).ok()?.operation {
            Operation::Configure(trial_time, files) => (trial_time, files),
            Operation::ChangeSite(_, files) => (Duration::ZERO, files),
            _ => return None,
        };
        let id = Fingerprint::of(sealed);
        (card_line == self.card_line(&files).as_bytes()).then_some(Record {
            bytes,
            id,
            trial_time,
            files,
        })
    }

    /// Returns a line that changes if one of these files is edited on the card, added or removed.
    fn card_line(&self, received: &Files) -> String {
        let of_file = |name: &String| {
            let contents = files::read(&self.card.join(name));
            contents.map_or("-".into(), |it| Fingerprint::of(&it).to_string())
        };
        let all: String = received.iter().map(|(name, _)| of_file(name)).collect();
        format!("{}\n", Fingerprint::of(all.as_bytes()))
    }
}
