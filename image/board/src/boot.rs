//! The boot sequence up to a running witness: the boot partition with its configuration, then the
//! data partition. Each step is repeated until it succeeds.

use std::path::{Path, PathBuf};
use std::time::Duration;

use pg_witness::appliance::host::start::StartCause;
use pg_witness::config::{self, Config, ConfigSource, SelectionRules};
use pg_witness::driver::state_claim;
use pg_witness::util::logging;

use super::notes::{self, Topic};
use super::power::EndRequest;
use super::remote::Remote;
use super::update::Updates;
use super::{CHECK_PERIOD, FILE, Machine, mounts, page, wireguard};
use crate::setup_lints::{self, CardLints};

/// Time limit for detecting the boot disk. After it, the appliance sets up a default network for
/// the status page, and must reboot once the disk appears. A slower disk would cause a reboot loop.
const CARD_TIME_MAX: Duration = Duration::from_secs(180);

/// Stage of the boot.
pub(super) enum Stage {
    /// Waiting for the boot partition.
    NoCard,
    /// The configuration is invalid; it is read again periodically.
    Refused,
    /// The configuration is valid; waiting for the data partition.
    NoData,
    /// The witness is supervised.
    Running,
}

impl Machine {
    /// Mounts the boot partition and reads the configuration. If that is invalid, the
    /// partition is unmounted again, so that the card can be removed.
    pub(super) fn read_card(&mut self) {
        // The network may already run, for an invalid or missing configuration.
        let before = self.services.are_started;
        let file = Path::new(mounts::BOOT).join(FILE);
        match self.disk.attach(before) {
            Ok(disk) => {
                let news = format!("the boot partition is {}", disk.boot.display());
                self.notes.clear(Topic::Card, &news);
            }
            Err(note) => return self.report_missing(Topic::Card, &note),
        }
        match setup_lints::misnamed_file(Path::new(mounts::BOOT)) {
            Some(name) => self.notes.say(Topic::Misnamed, notes::misnamed(&name)),
            None => self
                .notes
                .clear(Topic::Misnamed, "the misnamed file on the card is gone"),
        }
        match self.configuration(&file, SelectionRules::default()) {
            // Reboot: that is simpler than undoing the setup for the invalid
            // configuration.
            Ok(_) if before => {
                log::info!("the configuration is valid now: rebooting");
                mounts::detach_boot();
                self.shut_down(EndRequest::Restart, StartCause::Reboot);
            }
            Ok(config) => {
                let settings = config.appliance.as_ref();
                self.data.factory_reset = settings.and_then(|it| it.factory_reset.clone());
                self.remote = Remote::of_card(&config);
                // Otherwise the data partition may hold another configuration.
                if self.remote.is_none() {
                    self.start_services(&config);
                }
                self.config = Some(config);
                self.stage = Stage::NoData;
                self.go_on();
            }
            Err(error) => {
                let settings = config::appliance_alone(&file, &self.env);
                mounts::detach_boot();
                self.notes.say(Topic::Configuration, notes::refused(&error));
                self.services.start(settings);
                self.show_page();
                self.stage = Stage::Refused;
            }
        }
    }

    /// Applies the settings that concern PID 1. The services start only once.
    pub(super) fn start_services(&mut self, config: &Config) {
        logging::set_level(config.log.level);
        self.lints = CardLints::of(config);
        self.services.expect(self.lints.self_addrs.clone());
        self.services
            .start(config.appliance.clone().unwrap_or_default());
        if let Some(http) = &config.http {
            self.page_config = page::settings(http);
        }
    }

    /// Returns the configuration of this boot: a received one, or else the card's.
    fn choose_configuration(&mut self, card: Config) -> Config {
        let Some(remote) = &mut self.remote else {
            return card;
        };
        let (config, file) = remote.choose(&self.env, &self.notes);
        if self.services.are_started && config.appliance != card.appliance {
            log::info!(
                "rebooting to apply the network settings of the remotely sent configuration"
            );
            self.shut_down(EndRequest::Restart, StartCause::Reboot);
        }
        self.config_file = file;
        self.start_services(&config);
        config
    }

    /// Reads the configuration. Errors name the file as it is called on the card.
    fn configuration(&self, file: &Path, rules: SelectionRules<'_>) -> Result<Config, String> {
        let source = ConfigSource::named(Some(PathBuf::from(file)));
        let config = config::load_usable(&source, &self.env, rules);
        config.map_err(|error| error.to_string().replace(&file.display().to_string(), FILE))
    }

    /// Returns the card's configuration with the clusters that the witness will serve. Between two files
    /// that conflict, only the state on the data partition decides.
    fn with_served_clusters(&mut self, card: Config) -> Config {
        if card.skipped.is_empty() {
            return card;
        }
        let rules = SelectionRules {
            claim: Some(state_claim),
            ..SelectionRules::default()
        };
        let file = Path::new(mounts::BOOT).join(FILE);
        self.configuration(&file, rules).unwrap_or_else(|error| {
            self.notes
                .say(Topic::Configuration, notes::none_usable(&error));
            card
        })
    }

    pub(super) fn attach_data(&mut self) {
        let watchdog = &mut self.watchdog;
        let attached = self.data.attach(|| watchdog.feed());
        match attached {
            Some(Ok(mounted)) => {
                let device = mounted.device.display();
                match mounted.recreated {
                    0 => self
                        .notes
                        .clear(Topic::Data, &format!("the data partition is {device}")),
                    count => self.notes.say(Topic::Data, notes::recreated(count)),
                }
                self.last_end.read(Path::new(mounts::DATA));
                if let (None, Some(card)) = (&self.updates, self.config.take()) {
                    let card = self.with_served_clusters(card);
                    let config = self.choose_configuration(card);
                    let tunnel = config
                        .appliance
                        .as_ref()
                        .and_then(|it| it.wireguard.as_ref());
                    if let Some(config) = tunnel {
                        wireguard::start(config, &mounted.device, &self.notes);
                    }
                    let feed = || self.watchdog.feed();
                    let (env, witness) = (&self.env, &mut self.witness);
                    self.updates = Some(Updates::start(config, env, witness, &self.notes, feed));
                }
                self.mounted = Some(mounted);
                self.stage = Stage::Running;
                self.go_on();
            }
            Some(Err(error)) => {
                self.report_missing(Topic::Data, &format!("{} ({error}).", notes::NO_DATA))
            }
            None => self.report_missing(Topic::Data, &format!("{} (none found).", notes::NO_DATA)),
        }
    }

    /// Reports a missing partition once disks have had time to appear. Without a
    /// configuration, the network is set up late, because the setup would have to be
    /// undone.
    fn report_missing(&mut self, topic: Topic, sentence: &str) {
        let waited = self.started.elapsed();
        if waited > CHECK_PERIOD {
            self.notes.say(topic, sentence);
        }
        let has_settings = self.services.are_started || self.config.is_some();
        if waited > CARD_TIME_MAX || (has_settings && waited > CHECK_PERIOD) {
            let card = self.config.as_ref().and_then(|it| it.appliance.clone());
            self.services.start(card.unwrap_or_default());
            self.show_page();
        }
    }
}
