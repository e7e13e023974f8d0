//! Carries out an operator's remote requests; [`pg_witness::appliance::remote`] has the protocol.
//!
//! A new configuration is validated, stored, and tried by a reboot. It becomes permanent when the
//! sender reaches the appliance again and confirms it. Otherwise another reboot restores the previous
//! one. A site is added or removed by a reload, which leaves the other sites running. That, `adopt` and
//! `reset` run once, and are never rolled back.
//!
//! * `challenge`: the protection against replayed and withheld requests;
//! * `rules`: which requests are accepted;
//! * `store`: the configurations on the data partition;
//! * `unpack`: a configuration as a directory in RAM.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use pg_witness::appliance::host;
use pg_witness::appliance::remote::keys::{APPLIANCE_KEY_FILE, ApplianceKey};
use pg_witness::appliance::remote::request::{Files, Operation};
use pg_witness::appliance::remote::{self, CONFIGURATION, CURRENT, RemoteState};
use pg_witness::appliance::update::Inbox;
use pg_witness::appliance::update::build::Fingerprint;
use pg_witness::appliance::update::events::{UpdateEvent, UpdateStep};
use pg_witness::appliance::update::receipt::UpdateReceipt;
use pg_witness::config::{Config, Env};

use self::challenge::Challenge;
use self::store::{Record, Store};
use self::unpack::Unpacked;
use crate::notes::{Notes, Topic};
use crate::witness::WitnessProcess;
use crate::{files, mounts};

mod challenge;
mod rules;
mod store;
mod unpack;

/// How long the witness keeps running after a configuration is accepted, so that the sender can read
/// the receipt.
const RECEIPT_TIME: Duration = Duration::from_secs(2);

const ROLLED_BACK: &str =
    "The new configuration was not confirmed, so the previous one is in effect again.";

/// The parts of PID 1 that a request needs.
pub struct Context<'a> {
    pub env: &'a Env,
    pub notes: &'a Notes,
    pub witness: &'a mut WitnessProcess,
    /// Whether a reboot or a restart of the witness would make an update fail.
    pub is_updating: bool,
    /// Called regularly during a long step.
    pub meanwhile: &'a mut dyn FnMut(),
}

/// Remote administration of an appliance whose card has a key.
pub struct Remote {
    key: ApplianceKey,
    store: Store,
    /// The configuration in effect, and its file.
    config: Config,
    file: PathBuf,
    /// The card's `factory_reset`.
    factory_reset: Option<String>,
    challenge: Challenge,
    receipt: Option<UpdateReceipt>,
    /// The configuration in effect, while it is unconfirmed.
    trial: Option<Record>,
    /// When to reboot: into a trial, or out of an unconfirmed one.
    reboot_at: Option<Instant>,
}

impl Remote {
    /// Returns `None` if the card has no key. `config` is the card's configuration.
    pub fn of_card(config: &Config) -> Option<Self> {
        publish(&RemoteState::default());
        let card = Path::new(mounts::BOOT);
        let text = files::read(&card.join(APPLIANCE_KEY_FILE))?;
        let Some(key) = ApplianceKey::parse(&pg_witness::util::text::decode_lossy(&text)) else {
            log::warn!("remote administration is off: {APPLIANCE_KEY_FILE} is damaged");
            return None;
        };
        Some(Self {
            key,
            store: Store {
                directory: remote::DIRECTORY.into(),
                card: card.into(),
            },
            config: config.clone(),
            file: card.join(CONFIGURATION),
            factory_reset: (config.appliance.as_ref()).and_then(|it| it.factory_reset.clone()),
            challenge: Challenge::new(rand::random(), Instant::now()),
            receipt: None,
            trial: None,
            reboot_at: None,
        })
    }

    /// Chooses the configuration of this boot, once the data partition is mounted. Returns it with
    /// its file.
    pub fn choose(&mut self, env: &Env, notes: &Notes) -> (Config, PathBuf) {
        let next = self.store.take_next(&self.key);
        if let Some(record) = next.filter(|it| self.activate(it.id, &it.files, env)) {
            let seconds = record.trial_time.as_secs();
            let sentence = format!(
                "A new configuration is on trial, and is rolled back unless its sender confirms it within {seconds} s."
            );
            notes.say(Topic::Remote, &sentence);
            self.answer(record.id, UpdateStep::OnTrial, sentence);
            self.reboot_at = Some(Instant::now() + record.trial_time);
            self.trial = Some(record);
        } else {
            let kept = self.store.kept(&self.key);
            if let Some(id) = self.store.take_rolled_back(kept.as_ref()) {
                notes.say(Topic::Remote, ROLLED_BACK);
                self.answer(id, UpdateStep::Refused, ROLLED_BACK.into());
            }
            if kept.is_some_and(|it| !self.activate(it.id, &it.files, env)) {
                let sentence = "The remotely sent configuration cannot be used, so the configuration on the \
                     card is in effect. The log shows the cause.";
                notes.say(Topic::Remote, sentence);
            }
        }
        self.publish();
        (self.config.clone(), self.file.clone())
    }

    /// Makes the files of the request `id` the configuration in effect. Returns `false` if they are invalid.
    fn activate(&mut self, id: Fingerprint, files: &Files, env: &Env) -> bool {
        match Unpacked::new(CURRENT, files, env) {
            Ok(unpacked) => {
                log::info!("using the received configuration {id}");
                mounts::link_hosts(&unpacked.directory);
                (self.file, self.config) = (unpacked.file(), unpacked.config);
                true
            }
            Err(error) => {
                log::error!("cannot use the received configuration: {error}");
                false
            }
        }
    }

    /// Returns `true` from the acceptance of a configuration until its confirmation.
    pub fn is_changing(&self) -> bool {
        self.reboot_at.is_some()
    }

    /// Returns `true` if the appliance must reboot now.
    pub fn is_reboot_due(&self, now: Instant) -> bool {
        self.reboot_at.is_some_and(|at| now >= at)
    }

    /// Returns the configuration in effect, and its file.
    pub fn current(&self) -> (&Config, &Path) {
        (&self.config, &self.file)
    }

    /// Renews the challenge, and carries out the request that the witness has received, if there is one. Returns
    /// `true` after such a request, which may have changed the [`Self::current`] configuration.
    pub fn serve(&mut self, context: &mut Context<'_>) -> bool {
        if self.challenge.renew(rand::random, Instant::now()) {
            self.publish();
        }
        let inbox = Inbox::new(&self.store.directory).complete();
        let Some(sealed) = files::read(&inbox) else {
            return false;
        };
        let _ = fs::remove_file(inbox);
        let id = Fingerprint::of(&sealed);
        // The sender repeats an upload whose acknowledgement was lost.
        if self.receipt.as_ref().is_some_and(|it| it.signature == id) {
            return false;
        }
        let (step, sentence) = self.carry_out(&sealed, context).unwrap_or_else(|why| {
            (
                UpdateStep::Refused,
                format!("The request was refused: {why}."),
            )
        });
        log::warn!("remote administration: {sentence}");
        self.answer(id, step, sentence);
        self.publish();
        true
    }

    fn carry_out(
        &mut self,
        sealed: &[u8],
        context: &mut Context<'_>,
    ) -> Result<(UpdateStep, String), String> {
        let request = self.key.open(sealed)?;
        rules::check_request(&request, &self.challenge, &self.config)?;
        self.challenge = Challenge::new(rand::random(), Instant::now());
        match request.operation {
            Operation::Confirm(id) => self.confirm(id, context.notes),
            _ if self.is_changing() => {
                Err("another configuration is on trial; repeat the command afterwards".into())
            }
            _ if context.is_updating => {
                Err("an update is being installed; repeat the command afterwards".into())
            }
            Operation::Configure(_, files) => self.accept(sealed, &files, context),
            Operation::ChangeSite(site, files) => self.change_site(sealed, &site, &files, context),
            Operation::Adopt(cluster) => {
                self.repair(&["adopt", "--accept-loss"], &cluster, context)
            }
            Operation::Reset(cluster) => self.repair(&["reset"], &cluster, context),
        }
    }

    /// Validates a configuration, with the witness's binary too.
    fn validate(&self, files: &Files, context: &mut Context<'_>) -> Result<Config, String> {
        let new = Unpacked::new("candidate", files, context.env)?;
        rules::check_change(&self.config, &new.config, self.factory_reset.as_deref())?;
        (context.witness)
            .run_command(&["check-config"], &new.file(), &[], context.meanwhile)
            .map_err(|error| new.relative(&error))?;
        Ok(new.config)
    }

    /// Makes a configuration permanent that adds or removes `site`, and has the witness reload it.
    fn change_site(
        &mut self,
        sealed: &[u8],
        site: &str,
        files: &Files,
        context: &mut Context<'_>,
    ) -> Result<(UpdateStep, String), String> {
        let new = self.validate(files, context)?;
        rules::check_site_change(&self.config, &new, site)?;
        let hosts = files.iter().find(|(name, _)| name == "hosts");
        let old_hosts = files::read(Path::new("/etc/hosts")).unwrap_or_default();
        rules::check_hosts(&old_hosts, hosts.map_or(&[], |(_, it)| it))?;
        (self.store.put_kept(sealed, files))
            .map_err(|error| format!("it cannot be stored: {error}"))?;
        if !self.activate(Fingerprint::of(sealed), files, context.env) {
            return Err(
                "it is stored, but takes effect only at the next boot; the log shows the cause"
                    .into(),
            );
        }
        context.witness.reload();
        let sentence = format!("The number of sites is now {}.", new.clusters.len());
        Ok((UpdateStep::Installed, sentence))
    }

    /// Schedules the trial of a valid configuration.
    fn accept(
        &mut self,
        sealed: &[u8],
        files: &Files,
        context: &mut Context<'_>,
    ) -> Result<(UpdateStep, String), String> {
        self.validate(files, context)?;
        (self.store.put_next(sealed, files))
            .map_err(|error| format!("it cannot be stored: {error}"))?;
        self.reboot_at = Some(Instant::now() + RECEIPT_TIME);
        let sentence = "The configuration is valid. The appliance reboots to try it.";
        Ok((UpdateStep::Offered, sentence.into()))
    }

    fn confirm(&mut self, id: Fingerprint, notes: &Notes) -> Result<(UpdateStep, String), String> {
        let trial = self.trial.as_ref().filter(|it| it.id == id);
        (self.store)
            .keep(trial.ok_or("that configuration is not on trial")?)
            .map_err(|error| format!("the configuration cannot be stored: {error}"))?;
        (self.trial, self.reboot_at) = (None, None);
        notes.clear(Topic::Remote, "the new configuration is confirmed");
        let sentence = "The new configuration is permanent.";
        Ok((UpdateStep::Installed, sentence.into()))
    }

    /// Stops the witness for a command that changes a cluster's state. PID 1 then starts it again.
    fn repair(
        &self,
        command: &[&str],
        cluster: &str,
        context: &mut Context<'_>,
    ) -> Result<(UpdateStep, String), String> {
        if !self.config.clusters.iter().any(|it| it.name == cluster) {
            return Err("the appliance serves no cluster of that name".into());
        }
        let Context {
            witness, meanwhile, ..
        } = context;
        witness.interrupt(meanwhile);
        let output = witness.run_command(command, &self.file, &[cluster], meanwhile)?;
        Ok((
            UpdateStep::Installed,
            output.replace("Start the witness:", "The witness has restarted:"),
        ))
    }

    fn answer(&mut self, signature: Fingerprint, step: UpdateStep, sentence: String) {
        let event = UpdateEvent {
            uptime: host::uptime(),
            step,
            sentence,
        };
        self.receipt = Some(UpdateReceipt { signature, event });
    }

    fn publish(&self) {
        publish(&RemoteState {
            challenge: Some(self.challenge.current()),
            receipt: self.receipt.clone(),
        });
    }
}

fn publish(state: &RemoteState) {
    let new = Path::new(remote::STATE).with_extension("new");
    let written = fs::write(&new, state.to_string());
    if let Err(error) = written.and_then(|()| fs::rename(&new, remote::STATE)) {
        log::warn!("remote administration: cannot publish the state: {error}");
    }
}

#[cfg(test)]
mod tests;
