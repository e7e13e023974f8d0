//! Finds offered updates: one that the witness has received into its inbox, or one that was copied
//! to the boot partition. This module does not verify them. It decides whether the clock can be
//! trusted for their expiry dates, and writes the receipts for their senders.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use pg_witness::appliance::host;
use pg_witness::appliance::update::build::{Build, Fingerprint};
use pg_witness::appliance::update::events::{UpdateEvent, UpdateStep};
use pg_witness::appliance::update::receipt::{self, UpdateReceipt};
use pg_witness::appliance::update::{Inbox, SignedBinary, Version};

use crate::notes::{Notes, Topic};
use crate::{files, mounts};

/// The most signatures that are remembered as evaluated. Forgetting one causes one more download.
const JUDGED_MAX: usize = 16;

/// Longest sentence of a receipt, in characters. It may quote an unsigned comment.
const SENTENCE_CHARS_MAX: usize = 400;

/// The offered updates, and which of them were examined.
pub struct Offers {
    folder: PathBuf,
    /// Where the boot partition is mounted.
    pub(super) boot: PathBuf,
    /// The file of the last receipt.
    pub(super) receipt: PathBuf,
    /// The inode and the modification time of the last examined file in the inbox.
    looked_at: Option<(u64, SystemTime)>,
    /// The inode and the modification time of the last file that was deferred until the end of a
    /// trial.
    deferred: Option<(u64, SystemTime)>,
    /// The signature of the last examined offer, from the inbox or from the boot partition.
    signature: Option<Fingerprint>,
    /// Whether the boot partition was searched. It does not change while the appliance runs.
    knows_boot_partition: bool,
    /// Whether time servers are configured. If so, an offer with an expiry date waits for one.
    has_time_servers: bool,
    /// Whether the last examined offer waits for the clock.
    awaits_clock: bool,
}

impl Offers {
    /// Tracks the offers in the inbox of `folder` and on the boot partition.
    pub fn new(folder: &Path, has_time_servers: bool) -> Self {
        Self {
            folder: folder.into(),
            boot: mounts::BOOT.into(),
            receipt: receipt::FILE.into(),
            looked_at: None,
            deferred: None,
            signature: None,
            knows_boot_partition: false,
            has_time_servers,
            awaits_clock: false,
        }
    }

    /// Returns `true` if the inbox has an update that has not been examined.
    pub fn has_new(&self) -> bool {
        let found = self.found();
        found.is_some() && found != self.looked_at
    }

    /// Returns the current time for checking expiry dates, or `None` until a time server has
    /// responded.
    pub fn known_time(&self, notes: &Notes) -> Option<SystemTime> {
        let awaits_server = self.has_time_servers && notes.has(Topic::Clock);
        (!awaits_server).then(SystemTime::now)
    }

    /// Returns the next update to evaluate, with its signature, or `None` if there is none or it
    /// waits for the clock. `now` is the [known time](Self::known_time).
    pub fn next(&mut self, now: Option<SystemTime>) -> Option<Vec<u8>> {
        if self.awaits_clock && now.is_none() && !self.has_new() {
            return None;
        }
        self.awaits_clock = false;
        self.newest().or_else(|| self.on_boot_partition())
    }

    /// Returns the update in the inbox, and marks it as examined.
    pub fn newest(&mut self) -> Option<Vec<u8>> {
        self.looked_at = self.found();
        let bundle = files::read(&self.inbox())?;
        self.signature = signature_of(&bundle);
        Some(bundle)
    }

    /// Returns the signature of the last examined offer.
    pub fn signature(&self) -> Option<Fingerprint> {
        self.signature
    }

    /// Reports the outcome of the last examined offer to its sender.
    pub fn answer(&self, step: UpdateStep, sentence: &str) {
        self.write_receipt(self.signature, step, sentence);
    }

    /// Tells the sender of a new program, once, that the trial of this version comes first.
    pub fn defer(&mut self, on_trial: Version) {
        let found = self.found();
        if self.has_new() && std::mem::replace(&mut self.deferred, found) != found {
            let signature = files::read(&self.inbox()).and_then(|bundle| signature_of(&bundle));
            let sentence = format!(
                "Version {on_trial} is on trial. The new update is verified when that trial ends."
            );
            self.write_receipt(signature, UpdateStep::OnTrial, &sentence);
        }
    }

    fn write_receipt(&self, signature: Option<Fingerprint>, step: UpdateStep, sentence: &str) {
        let Some(signature) = signature else { return };
        let event = UpdateEvent {
            uptime: host::uptime(),
            step,
            sentence: sentence.chars().take(SENTENCE_CHARS_MAX).collect(),
        };
        let new = self.receipt.with_extension("new");
        let written = fs::write(&new, UpdateReceipt { signature, event }.to_string());
        if let Err(error) = written.and_then(|()| fs::rename(&new, &self.receipt)) {
            log::warn!("update: cannot report the result to the sender of the update: {error}");
        }
    }

    /// Remembers that the system with this signature need not be fetched again.
    pub fn add_judged(&self, signature: Fingerprint) -> io::Result<()> {
        let judged = self.judged();
        if judged.contains(&signature) {
            return Ok(());
        }
        let latest = [signature].into_iter().chain(judged).take(JUDGED_MAX);
        let lines: Vec<String> = latest.map(|it| it.to_string()).collect();
        files::write(&self.folder, "judged", lines.join("\n").as_bytes())
    }

    fn judged(&self) -> Vec<Fingerprint> {
        Fingerprint::all_in(&super::read_text(&self.folder, "judged"))
    }

    /// Returns `true` if the last examined offer, this old build, is on the boot partition and was
    /// already there at an earlier boot.
    pub fn was_left_there(&self, build: Build) -> bool {
        if self.looked_at.is_some() {
            return false;
        }
        let build = build.to_string().into_bytes();
        let was_there = files::read(&self.folder.join("left")).as_ref() == Some(&build);
        if !was_there && let Err(error) = files::write(&self.folder, "left", &build) {
            log::debug!(
                "update: cannot record that the update on the card is outdated, so it will be refused again: {error}"
            );
        }
        was_there
    }

    /// Defers the last examined offer until the clock is set.
    pub fn await_clock(&mut self) {
        self.awaits_clock = true;
        self.knows_boot_partition = false;
    }

    /// Marks the update in the inbox as examined if it is the build that was `tried` before this
    /// boot. Another update may have arrived since, even one with the same version.
    pub fn skip(&mut self, tried: Build) {
        let bundle = self.newest().unwrap_or_default();
        let release = SignedBinary::split(&bundle).and_then(|signed| signed.release());
        let is_judged = |signature| self.judged().contains(&signature);
        let is_tried = release.is_some_and(|release| release.version == tried.version)
            && (tried.content.is_none() || self.signature.is_some_and(is_judged));
        if !is_tried {
            (self.looked_at, self.signature) = (None, None);
        }
    }

    /// Removes the examined offer from the inbox. A newer offer stays.
    pub fn forget(&self) {
        if !self.has_new() {
            // There may be no folder yet.
            let _ = files::remove(&self.folder, &["offered"]);
        }
    }

    fn inbox(&self) -> PathBuf {
        Inbox::new(&self.folder).complete()
    }

    fn found(&self) -> Option<(u64, SystemTime)> {
        let found = fs::symlink_metadata(self.inbox()).ok()?;
        Some((found.ino(), found.modified().ok()?))
    }

    /// Returns the update that was copied to the boot partition. This is checked once in each boot.
    fn on_boot_partition(&mut self) -> Option<Vec<u8>> {
        if std::mem::replace(&mut self.knows_boot_partition, true) {
            return None;
        }
        let bundle = newest_in(&self.boot, std::env::consts::ARCH, &self.judged())?;
        self.signature = signature_of(&bundle);
        Some(bundle)
    }
}

fn signature_of(bundle: &[u8]) -> Option<Fingerprint> {
    SignedBinary::split(bundle).map(|signed| signed.fingerprint())
}

/// Returns the newest update in a directory; its signature is in a `.minisig` file next to it. An
/// update for another architecture is chosen only if there is none for this one, so that the
/// appliance reports why it refuses it. Among namesakes, one that is not `judged` is preferred.
pub(super) fn newest_in(
    folder: &Path,
    architecture: &str,
    judged: &[Fingerprint],
) -> Option<Vec<u8>> {
    let entries = fs::read_dir(folder).ok()?.flatten();
    let signatures = entries.map(|entry| entry.path()).filter(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with("pg-witness-") && name.ends_with(".minisig")
    });
    let offers = signatures.filter_map(|path| {
        let signature = pg_witness::util::text::decode_lossy(&files::read(&path)?);
        let signed = SignedBinary {
            signature: &signature,
            program: &[],
        };
        let is_new = !judged.contains(&signed.fingerprint());
        let rank = signed
            .release()
            .map(|it| (it.architecture == architecture, it.version, is_new));
        Some((rank, signature, path))
    });
    let (_, signature, path) = offers.max_by_key(|(rank, ..)| *rank)?;
    let signed = SignedBinary {
        signature: &signature,
        program: &files::read(&path.with_extension(""))?,
    };
    signed.join()
}
