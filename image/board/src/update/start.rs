//! Updates at boot: selects the kept binary, and ends or continues a trial that the reboot has
//! interrupted.

use std::fs;
use std::time::Instant;

use minisign_verify::PublicKey;
use pg_witness::appliance::update::build::Build;
use pg_witness::appliance::update::events::UpdateStep;
use pg_witness::appliance::update::{self, Release, Version, trust};
use pg_witness::config::{Config, Env, Ntp, UpdateConfig};

use super::offers::Offers;
use super::proof::VoteProof;
use super::trial::Trial;
use super::verified::{Verification, VerifiedBinary, Verifier};
use super::{UpdateStage, Updates, report};
use crate::files;
use crate::notes::{Notes, Topic};
use crate::system::BootedSystem;
use crate::witness::WitnessProcess;

/// The public key of the release, if the program was built with one.
const RELEASE_KEY: Option<&str> = option_env!("PG_WITNESS_UPDATE_KEY");

impl Updates {
    /// Reads the update state from the data partition, and selects the kept binary. Calls
    /// `meanwhile` while that is verified.
    pub fn start(
        config: Config,
        env: &Env,
        witness: &mut WitnessProcess,
        notes: &Notes,
        mut meanwhile: impl FnMut(),
    ) -> Self {
        let appliance = config.appliance.unwrap_or_default();
        let has_time_servers = appliance.ntp != Ntp::Servers(Vec::new());
        let UpdateConfig { keys, .. } = appliance.update;
        let keys = RELEASE_KEY
            .into_iter()
            .chain(keys.iter().map(String::as_str));
        let trusted: Vec<&str> = keys.clone().collect();
        if let Err(error) = fs::write(trust::FILE, trusted.join("\n")) {
            log::warn!("update: cannot pass the trusted signing keys to the witness: {error}");
        }
        let mut updates = Self {
            keys: keys
                .filter_map(|key| PublicKey::from_base64(key).ok())
                .collect(),
            clusters: config.clusters,
            folder: update::FOLDER.into(),
            kept: None,
            stage: UpdateStage::Idle,
            offers: Offers::new(update::FOLDER.as_ref(), has_time_servers),
            reported_trial: None,
            down_since: None,
            next_trial: None,
            system: BootedSystem::of(env),
            is_restart_due: false,
        };
        if let Err(error) = fs::write(&updates.offers.receipt, "") {
            log::warn!(
                "update: cannot create the file that reports results to senders of updates: {error}"
            );
        }
        if updates.system.is_some()
            && let Err(error) = fs::write(update::SYSTEM, Version::of_system().to_string())
        {
            log::warn!("update: cannot pass the version of the OS image to the witness: {error}");
        }
        if let Err(error) = fs::write(update::SUPPORTED, "") {
            log::warn!("update: the witness will report this OS image as too old: {error}");
        }
        let tried = updates.tried();
        if let Some(tried) = tried {
            updates.offers.skip(tried);
        }
        if updates.system.is_some_and(|system| system.is_on_trial) {
            let system = VerifiedBinary {
                content: tried.and_then(|tried| tried.content),
                ..VerifiedBinary::new(Release::of_this_system(), "")
            };
            let version = system.release.version;
            let sentence = format!("OS image {version} is on trial.");
            report(UpdateStep::OnTrial, &sentence);
            updates.offers.answer(UpdateStep::OnTrial, &sentence);
            notes.say(Topic::Update, sentence);
            let proof = VoteProof::begin(&updates.clusters);
            let trial = Trial::of_system(Instant::now());
            updates.stage = UpdateStage::OnTrial(system, trial, proof);
            return updates;
        }
        let _ = files::remove_unfinished(&updates.folder);
        updates.run_kept(witness, &mut meanwhile);
        updates.end_trial(updates.verifier(), notes, meanwhile);
        updates
    }

    /// Returns the build that is on trial, or was on trial before the reboot.
    fn tried(&self) -> Option<Build> {
        Build::split(&self.read(update::TRYING)).map(|(build, _)| build)
    }

    /// Verifies the kept binary, if there is one, and selects it for the witness.
    fn run_kept(&mut self, witness: &mut WitnessProcess, meanwhile: impl FnMut()) {
        let file = self.folder.join("kept");
        let Some(bundle) = files::read(&file) else {
            return;
        };
        let verifier = self.verifier();
        let verification = Verification::begin(move || verifier.verify(&bundle));
        match verification.wait(meanwhile) {
            Ok(kept) => {
                log::info!("update: running pg-witness {}", kept.release.version);
                witness.replace(kept.file.clone(), Instant::now());
                self.kept = Some(kept);
            }
            Err(why) => {
                let file = file.display();
                log::warn!(
                    "update: running the binary from the OS image, because the stored update is unusable: {file}: {why}"
                );
            }
        }
    }

    /// Refuses the program whose trial was interrupted when the machine was restarted, unless its
    /// result was stored already.
    pub(super) fn end_trial(&self, verifier: Verifier, notes: &Notes, meanwhile: impl FnMut()) {
        let Some(tried) = self.tried() else {
            return;
        };
        let is_kept_program = tried == self.program().into();
        let is_this_system = tried.version == verifier.system_version
            && tried.content.is_none_or(|content| {
                let running = Verification::begin(move || verifier.system_content());
                running.wait(meanwhile) == Ok(content)
            });
        if is_kept_program || is_this_system {
            self.forget_offer();
        } else {
            let why = "the machine was restarted while it was on trial";
            self.refuse(tried, why, notes);
        }
    }
}
