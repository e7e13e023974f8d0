//! Installs new versions of the witness's binary. PID 1's own binary, from the OS image, is not
//! replaced by them, and is the last fallback.
//!
//! 1. **Offered**: a binary is on the boot partition, or the witness has received one. A copy in
//!    RAM is verified (`verified`) and executed, because the partition may change at any time. A
//!    binary that arrives while another is waiting replaces it.
//! 2. **Permitted**: the witness reports when its clusters can tolerate its restart.
//! 3. **On trial**: the new binary runs instead of the old one. Within a minute, the leader of each
//!    cluster must confirm that this member still has its log, and has acknowledged new entries
//!    (`proof`). Then ten minutes must pass without a fault (`trial`).
//! 4. **Kept**, and started at every boot; or **refused** permanently, and the previous binary is
//!    back within two seconds. A power loss during those minutes also refuses the new binary.
//!
//! [`pg_witness::appliance::update`] lists the files of each step, and who writes them.
//!
//! An appliance with two boot slots installs a whole OS image in the same way, including the kernel
//! and PID 1 ([`BootedSystem`]): one reboot tries it, and another rolls it back. Namesakes, which
//! are OS images with the same version, have no order: each content is tried once, and one that was
//! replaced is never installed again.
//!
//! The data partition belongs to the witness, so nothing there is trusted without its signature.
//! State is never rolled back, so a binary is refused if an older one could not read its state
//! (S7).

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use minisign_verify::PublicKey;
use pg_witness::appliance::update::build::Build;
use pg_witness::appliance::update::events::{UpdateEvent, UpdateStep};
use pg_witness::appliance::update::refused::{REPLACED, RefusedVersions};
use pg_witness::appliance::update::{self, SignedBinary, Version};
use pg_witness::config::{ClusterConfig, shown};
use pg_witness::failover::VoteState;

use self::offers::Offers;
use self::proof::VoteProof;
use self::trial::{Trial, TrialResult};
use self::verified::{Judgement, Verification, VerifiedBinary};
use super::files;
use super::notes::{Notes, Topic};
use super::system::BootedSystem;
use super::witness::{UpdateMessage, WitnessProcess};

mod offers;
mod proof;
mod start;
mod trial;
mod verified;

/// The most bytes that are read from one of our text files. A compromised witness could make the
/// file as large as a binary, and PID 1 must not run out of memory.
const TEXT_BYTES_MAX: usize = 32 << 10;

/// How often a kept binary may exit soon after its start before the OS image's binary runs instead.
const FAILURES_MAX: u32 = 3;

/// How long the witness may be down before an update needs no permission, since there is no vote to
/// lose.
const DOWN_TIME: Duration = Duration::from_secs(300);

/// The delay after a trial could not begin. Each attempt writes to the card.
const AGAIN: Duration = Duration::from_secs(600);

/// The minimum delay before a trial. The sender must first get its response from the witness that
/// the trial replaces.
const ANSWER_TIME: Duration = Duration::from_secs(3);

/// The stage of an update.
enum UpdateStage {
    /// Nothing is offered.
    Idle,
    /// An offered update is being verified.
    Offered(Verification<Judgement>),
    /// A verified update waits for permission to start its trial.
    Waiting(VerifiedBinary),
    /// An update waits, while another one that may replace it is being verified.
    Compared(VerifiedBinary, Verification<Judgement>),
    /// The update is on trial.
    OnTrial(VerifiedBinary, Trial, VoteProof),
    /// The update has passed its trial, and is being stored.
    Kept(VerifiedBinary, Verification<()>),
}

/// The state of updates. Offers, verification and the proof of the vote have their own types. The
/// other fields pass results from one step to a later one, which may be hours later.
pub struct Updates {
    keys: Vec<PublicKey>,
    clusters: Vec<ClusterConfig>,
    folder: PathBuf,
    /// The kept binary, or `None` if the OS image's binary runs.
    kept: Option<VerifiedBinary>,
    stage: UpdateStage,
    offers: Offers,
    /// The version whose trial was reported. Further trials of it are not reported.
    reported_trial: Option<Version>,
    down_since: Option<Instant>,
    /// The earliest time for the next trial.
    next_trial: Option<Instant>,
    /// The running OS image, if the appliance has two boot slots.
    system: Option<BootedSystem>,
    /// Whether the appliance must reboot into the other slot.
    is_restart_due: bool,
}

impl Updates {
    /// Does the next step, if it is due; called about once a second while the witness is
    /// supervised. Returns whether the machine is to be restarted.
    pub fn advance(&mut self, now: Instant, witness: &mut WitnessProcess, notes: &Notes) -> bool {
        self.step(now, witness, notes);
        self.is_restart_due
    }

    /// Replaces the clusters whose leaders must confirm the next trial.
    pub fn set_clusters(&mut self, clusters: Vec<ClusterConfig>) {
        self.clusters = clusters;
    }

    /// Returns `true` while a restart of the witness or a reboot would make an update fail.
    pub fn is_installing(&self) -> bool {
        matches!(self.stage, UpdateStage::OnTrial(..) | UpdateStage::Kept(..))
    }

    fn step(&mut self, now: Instant, witness: &mut WitnessProcess, notes: &Notes) {
        let progresses = witness.progresses(now);
        self.down_since = match progresses {
            true => None,
            false => self.down_since.or(Some(now)),
        };
        match std::mem::replace(&mut self.stage, UpdateStage::Idle) {
            UpdateStage::Idle => self.look(notes),
            UpdateStage::Offered(verification) if verification.is_finished() => {
                self.take(verification.wait(|| ()), notes);
            }
            UpdateStage::Compared(waiting, verification) if verification.is_finished() => {
                self.replace(waiting, verification.wait(|| ()), notes);
            }
            UpdateStage::Kept(program, storing) if storing.is_finished() => {
                self.keep(program, storing.wait(|| ()), notes);
            }
            UpdateStage::Waiting(waiting) if self.offers.has_new() => self.compare(waiting, notes),
            UpdateStage::Waiting(program) => self.ask_for_moment(program, now, witness, notes),
            UpdateStage::OnTrial(program, mut trial, proof) => {
                let version = program.release.version;
                self.offers.defer(version);
                // A newer binary may report a state that this PID 1 does not know.
                let state = witness.trial_state().unwrap_or(VoteState::Voting);
                match trial.judge(now, progresses.then_some(state), proof.missing()) {
                    None => {}
                    Some(TrialResult::Prolonged(state)) => {
                        self.prolong(version, &format!(" while this witness is {state}"), notes);
                    }
                    Some(TrialResult::Unproven(why)) => {
                        self.prolong(version, &format!(": {}", shown(&why)), notes);
                    }
                    Some(TrialResult::Kept) => return self.store(program),
                    Some(TrialResult::Refused(why)) => {
                        return self.go_back(&program, &why, witness, notes, now);
                    }
                    Some(TrialResult::PutOff(why)) => {
                        witness.replace(self.kept_file(), now);
                        let _ = files::remove(&self.folder, &[update::TRYING]);
                        let why = format!("its trial was inconclusive: {}", shown(&why));
                        return self.wait_for_moment(program, &why, notes);
                    }
                }
                self.stage = UpdateStage::OnTrial(program, trial, proof);
            }
            // The thread of this stage has not finished.
            stage => self.stage = stage,
        }
    }

    /// Handles an unexpected exit of the witness. Returns `true` if its binary was on trial.
    pub fn ended(
        &mut self,
        how: &str,
        witness: &mut WitnessProcess,
        notes: &Notes,
        now: Instant,
    ) -> bool {
        match std::mem::replace(&mut self.stage, UpdateStage::Idle) {
            UpdateStage::OnTrial(program, _, _) => {
                let why = format!("the process exited during its trial: {how}");
                self.go_back(&program, &why, witness, notes, now);
                true
            }
            stage => {
                self.stage = stage;
                if witness.failures() >= FAILURES_MAX
                    && let Some(kept) = self.kept.take()
                {
                    let version = kept.release.version;
                    let end = "keeps exiting. The binary from the OS image runs instead until the next reboot.";
                    notes.say(Topic::Update, format!("Version {version} {end}"));
                    witness.replace(None, now);
                }
                false
            }
        }
    }

    /// The version of the program that runs, if none is on trial.
    fn program(&self) -> Version {
        let kept = self.kept.as_ref();
        kept.map_or_else(Version::own, |kept| kept.release.version)
    }

    /// Starts to verify an update that has arrived while another one waits.
    fn compare(&mut self, waiting: VerifiedBinary, notes: &Notes) {
        let bundle = self.offers.newest().unwrap_or_default();
        let now = self.offers.known_time(notes);
        let (verifier, version) = (self.verifier(), waiting.release.version);
        let arch = std::env::consts::ARCH;
        let verification =
            Verification::begin(move || verifier.replaces(version, &bundle, arch, now));
        self.stage = UpdateStage::Compared(waiting, verification);
    }

    /// Handles the verification of a second update. It replaces the waiting one, unless it is older
    /// or may not run here.
    fn replace(
        &mut self,
        waiting: VerifiedBinary,
        result: Result<Judgement, String>,
        notes: &Notes,
    ) {
        if let Ok(Judgement::New(_)) = result {
            // The next check picks up the new offer, or waits for the clock.
            return waiting.forget();
        }
        self.take(result, notes);
        self.stage = UpdateStage::Waiting(waiting);
    }

    /// Checks for an offered update, and starts to verify it.
    fn look(&mut self, notes: &Notes) {
        let now = self.offers.known_time(notes);
        let Some(bundle) = self.offers.next(now) else {
            return;
        };
        let verifier = self.verifier();
        let release = SignedBinary::split(&bundle).and_then(|signed| signed.release());
        if let Some(past) = release.as_ref().filter(|it| verifier.is_past(it)) {
            // An old version may stay on the card, and is reported as refused only once.
            if self.offers.was_left_there(past.version.into()) {
                return;
            }
        } else if now.is_none() && release.is_some_and(|release| release.expires.is_some()) {
            // Otherwise an attacker could reinstall an old version by suppressing the time servers'
            // responses.
            self.offers.await_clock();
            let why = "its expiry date cannot be checked until an NTP server answers";
            let sentence = format!("The new version waits: {why}.");
            self.offers.answer(UpdateStep::Offered, &sentence);
            return notes.say(Topic::Update, sentence);
        }
        let verification = Verification::begin(move || verifier.take(&bundle, now));
        self.stage = UpdateStage::Offered(verification);
    }

    /// Handles the result of verifying an offered update.
    fn take(&mut self, result: Result<Judgement, String>, notes: &Notes) {
        if let Ok(Judgement::Runs(build) | Judgement::Past(build, _)) = result
            && build.content.is_some()
            && let Some(signature) = self.offers.signature()
            && let Err(error) = self.offers.add_judged(signature)
        {
            log::warn!("update: cannot record that this update was already checked: {error}");
        }
        match result {
            Ok(Judgement::New(program)) => {
                let why = "it is ready to be installed";
                let sentence = waits(program.release.version, why);
                report(UpdateStep::Offered, &sentence);
                self.offers.answer(UpdateStep::Offered, &sentence);
                self.next_trial = self.next_trial.max(Some(Instant::now() + ANSWER_TIME));
                return self.wait_for_moment(program, why, notes);
            }
            Ok(Judgement::Runs(build)) => {
                let sentence = format!("Version {} runs already.", build.version);
                log::info!("update: {sentence}");
                self.offers.answer(UpdateStep::Installed, &sentence);
            }
            Ok(Judgement::Past(build, _)) if self.offers.was_left_there(build) => {}
            Ok(Judgement::Past(_, why)) | Err(why) => {
                let sentence = format!("A new version was refused: {why}.");
                self.offers.answer(UpdateStep::Refused, &sentence);
                refused(sentence, notes);
            }
        }
        self.forget_offer();
    }

    /// Makes the update wait until it may be tried, and reports why.
    fn wait_for_moment(&mut self, program: VerifiedBinary, why: &str, notes: &Notes) {
        notes.say(Topic::Update, waits(program.release.version, why));
        self.stage = UpdateStage::Waiting(program);
    }

    /// Requests the witness's permission for the trial. Begins the trial if that is granted, or if
    /// the witness has been down for a long time.
    fn ask_for_moment(
        &mut self,
        program: VerifiedBinary,
        now: Instant,
        witness: &mut WitnessProcess,
        notes: &Notes,
    ) {
        let version = program.release.version;
        let news = witness.take_update_message();
        if self.next_trial.is_some_and(|next| now < next) {
            self.stage = UpdateStage::Waiting(program);
            return;
        }
        let is_down = |since| now.duration_since(since) > DOWN_TIME;
        if news == Some(UpdateMessage::Permitted(version)) || self.down_since.is_some_and(is_down) {
            return self.begin(program, now, witness, notes);
        }
        if let Some(UpdateMessage::Waits(why)) = news {
            notes.say(Topic::Update, waits(version, &shown(&why)));
        }
        if update::wanted() != Some(version)
            && let Err(error) = fs::write(update::WANTED, version.to_string())
        {
            let why = format!("cannot ask the witness for a safe time to restart: {error}");
            notes.say(Topic::Update, waits(version, &why));
        }
        self.stage = UpdateStage::Waiting(program);
    }

    /// Begins the trial: replaces the running binary, or schedules a reboot into the new OS image.
    fn begin(
        &mut self,
        program: VerifiedBinary,
        now: Instant,
        witness: &mut WitnessProcess,
        notes: &Notes,
    ) {
        let version = program.release.version;
        let _ = fs::remove_file(update::WANTED);
        let system = self.system.filter(|_| program.release.is_system);
        let noted = self.note_trial(&program);
        let prepared = noted.and_then(|()| system.map_or(Ok(()), |system| system.try_other()));
        if let Err(error) = prepared {
            let _ = files::remove(&self.folder, &[update::TRYING]);
            self.next_trial = Some(now + AGAIN);
            return self.wait_for_moment(
                program,
                &format!("its trial cannot be started: {error}"),
                notes,
            );
        }
        if program.release.is_system {
            self.is_restart_due = true;
            return;
        }
        let sentence = format!("Version {version} is on trial.");
        if self.reported_trial.replace(version) != Some(version) {
            report(UpdateStep::OnTrial, &sentence);
        }
        notes.say(Topic::Update, sentence);
        witness.replace(program.file.clone(), now);
        let proof = VoteProof::begin(&self.clusters);
        self.stage = UpdateStage::OnTrial(program, Trial::of_program(now), proof);
    }

    /// Records a trial for the next boot.
    fn note_trial(&self, program: &VerifiedBinary) -> io::Result<()> {
        let build = program.build();
        if program.namesake.is_some() {
            // Recorded before the result is known. The entry has no effect while that image is
            // running.
            let content = program.namesake;
            self.add_refused(Build { content, ..build }, REPLACED)?;
        }
        if program.release.is_system {
            let signed = SignedBinary {
                signature: &program.signature,
                program: &[],
            };
            self.offers.add_judged(signed.fingerprint())?;
        }
        self.write(update::TRYING, build.to_string().as_bytes())
    }

    /// Extends the trial until the witness votes. A reboot no longer refuses the version, but
    /// causes another trial.
    fn prolong(&self, version: Version, why: &str, notes: &Notes) {
        let sentence = format!("Version {version} stays on trial{why}.");
        notes.say(Topic::Update, sentence);
        if self.folder.join(update::TRYING).exists() {
            let _ = files::remove(&self.folder, &[update::TRYING]);
        }
    }

    /// Stores the program for the next starts.
    fn store(&mut self, program: VerifiedBinary) {
        log::info!("update: storing version {}", program.release.version);
        let storing = program.store(self.folder.clone(), self.system);
        self.stage = UpdateStage::Kept(program, storing);
    }

    /// Handles the result of storing an update that has passed its trial.
    fn keep(&mut self, program: VerifiedBinary, result: Result<(), String>, notes: &Notes) {
        let version = program.release.version;
        match result {
            Ok(()) => {
                notes.clear(
                    Topic::Update,
                    &format!("version {version} is kept: it passed its trial"),
                );
                let sentence = format!("Version {version} is installed.");
                report(UpdateStep::Installed, &sentence);
            }
            Err(error) => notes.say(
                Topic::Update,
                format!(
                    "Version {version} runs only until the next reboot, because it cannot be \
                     stored: {error}."
                ),
            ),
        }
        self.forget_offer();
        if program.release.is_system {
            return;
        }
        if let Some(file) = self.kept.replace(program).and_then(|before| before.file) {
            let _ = fs::remove_file(file);
        }
    }

    /// Forgets an offer that is decided, with its trial if it had one.
    fn forget_offer(&self) {
        // There may be no folder yet.
        let _ = files::remove(&self.folder, &[update::TRYING]);
        self.offers.forget();
    }

    /// Returns the binary that runs while none is on trial, or `None` for the OS image's binary.
    fn kept_file(&self) -> Option<PathBuf> {
        self.kept.as_ref()?.file.clone()
    }

    fn go_back(
        &mut self,
        program: &VerifiedBinary,
        why: &str,
        witness: &mut WitnessProcess,
        notes: &Notes,
        now: Instant,
    ) {
        // Roll back first, because the clusters are without this vote meanwhile.
        match &program.file {
            Some(file) => {
                witness.replace(self.kept_file(), now);
                let _ = fs::remove_file(file);
            }
            None => self.is_restart_due = true,
        }
        self.refuse(program.build(), why, notes);
    }

    /// Remembers that a build has failed.
    fn refuse(&self, build: Build, why: &str, notes: &Notes) {
        let (version, why) = (build.version, shown(why));
        refused(format!("Version {version} was refused: {why}."), notes);
        if let Err(error) = self.add_refused(build, &why) {
            log::warn!("update: cannot record that this version was refused: {error}");
        }
        self.forget_offer();
    }

    fn add_refused(&self, build: Build, why: &str) -> io::Result<()> {
        let mut all = RefusedVersions::parse(&self.read("refused"));
        all.add(build, why);
        self.write("refused", all.to_string().as_bytes())
    }

    fn read(&self, name: &str) -> String {
        read_text(&self.folder, name)
    }

    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        files::write(&self.folder, name, bytes)
    }
}

/// A file of ours as text; empty if there is none.
fn read_text(folder: &Path, name: &str) -> String {
    let bytes = files::read(&folder.join(name)).unwrap_or_default();
    let text = bytes.get(..TEXT_BYTES_MAX).unwrap_or(&bytes);
    String::from_utf8_lossy(text).into_owned()
}

/// Returns the sentence that explains why a version is not tried yet.
fn waits(version: Version, why: &str) -> String {
    format!("Version {version} waits: {why}.")
}

/// Reports that a version was refused.
fn refused(sentence: String, notes: &Notes) {
    report(UpdateStep::Refused, &sentence);
    notes.say(Topic::Update, sentence);
}

/// Publishes an update event, for which the witness sends notifications.
fn report(step: UpdateStep, sentence: &str) {
    if let Err(error) = UpdateEvent::publish(step, sentence) {
        log::warn!("update: cannot send a notification about the update: {error}");
    }
}

#[cfg(test)]
mod tests;
