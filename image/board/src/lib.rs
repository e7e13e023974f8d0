//! PID 1 of the appliance, whose whole user space is this binary. It sets up the host, supervises
//! the witness as a child process, and reports problems in plain sentences.
//!
//! * `boot`: the boot sequence up to a running witness;
//! * `setup_lints`: likely mistakes in the card's settings;
//! * [`mounts`], [`modules`], [`console`], [`power`]: the machine;
//! * `disks`, `boot_disk`: the disks with a pg-witness image, and the boot disk among them;
//! * [`data`]: the data partition, recreated when it is damaged, and erased on demand;
//! * [`network`], [`ports`], `addresses`, [`netlink`], [`dhcp`], `arp`: the network address;
//! * [`wireguard`]: an encrypted tunnel to the data nodes;
//! * [`clock`], [`sntp`]: the wall clock, for the log and WireGuard;
//! * [`services`]: the threads of the network, the clock and mDNS;
//! * `background`: how threads are started and waited for;
//! * [`witness`]: the process that votes;
//! * [`update`], [`system`], `loader`: updates of the binary and of the OS image;
//! * `remote`, `command`: an operator's requests over the network;
//! * [`watchdog`]: the hardware watchdog, fed while the witness makes progress;
//! * `oops`: an error in the kernel restarts the machine;
//! * [`last_end`]: the cause of this boot;
//! * [`notes`], [`events`], [`page`], [`display`], `report`: how all this is reported;
//! * `wear`: the bytes written to the card in the last day;
//! * [`mdns`]: the machine's name on its own network;
//! * `limits`: the limits that apply only to PID 1.
//!
//! This crate takes no part in Raft decisions, and it must never exit: if PID 1 exits,
//! the kernel panics. Failures are reported and retried.
//!
//! An update of the binary replaces the witness and not PID 1. The files and messages between the
//! two ([`pg_witness::appliance::host`], [`pg_witness::appliance::update`]) are therefore defined
//! by the witness, and must stay compatible with every released PID 1:
//! `tests/contract/test_old_boards.py`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use pg_witness::appliance::host;
use pg_witness::appliance::host::start::StartCause;
use pg_witness::appliance::update::Version;
use pg_witness::config::{self, Config, Env, HttpConfig};
use pg_witness::util::logging;

mod addresses;
mod arp;
mod background;
mod boot;
mod boot_disk;
pub mod clock;
mod command;
pub mod console;
pub mod data;
pub mod dhcp;
mod disks;
pub mod display;
pub mod events;
mod files;
pub mod last_end;
mod limits;
mod loader;
pub mod mdns;
pub mod modules;
pub mod mounts;
pub mod netlink;
pub mod network;
pub mod notes;
mod oops;
pub mod page;
pub mod ports;
pub mod power;
mod remote;
mod report;
pub mod services;
mod setup_lints;
pub mod sntp;
pub mod system;
pub mod update;
pub mod watchdog;
mod wear;
pub mod wireguard;
pub mod witness;

use boot::Stage;
use boot_disk::BootDisk;
use data::{Data, Mounted};
use display::{BoardState, Display};
use events::PublishedEvents;
use last_end::LastEnd;
use modules::Drivers;
use notes::{Notes, Topic};
use oops::OopsRestart;
use page::Page;
use power::{EndRequest, Power};
use remote::Remote;
use report::ReportSchedule;
use services::Services;
use setup_lints::CardLints;
use system::BootedSystem;
use update::Updates;
use watchdog::{FeedPolicy, Watchdog};
use wear::HourlyWear;
use witness::WitnessProcess;

/// The configuration on the boot partition.
const FILE: &str = pg_witness::appliance::remote::CONFIGURATION;

/// Interval of PID 1's main loop.
const TICK: Duration = Duration::from_secs(1);

/// How often PID 1 looks again for missing devices.
const CHECK_PERIOD: Duration = Duration::from_secs(5);

/// The delay before the drivers of watchdogs and buttons are loaded. The witness has connected to
/// its partners by then.
const LATE: Duration = Duration::from_secs(15);

/// True if this process is PID 1 of a card: the kernel starts it as `init`. In a
/// container it is PID 1 too, but under its own name.
pub fn is_called(argv0: &std::ffi::OsStr) -> bool {
    std::process::id() == 1
        && Path::new(argv0)
            .file_name()
            .is_some_and(|name| name == "init")
}

/// Runs the machine; never returns.
pub fn main() -> ! {
    mounts::kernel();
    let console = console::start();
    logging::start(log::LevelFilter::Info);
    if let Err(error) = console {
        log::warn!("cannot write the log to all consoles; using only one: {error}");
    }
    last_end::note_panics(mounts::DATA.into());
    log::info!(
        "pg-witness {} is PID 1, {:.2} s after the kernel started",
        Version::own(),
        host::uptime().as_secs_f64()
    );
    modules::load();
    let mut machine = Machine::new();
    loop {
        machine.tick();
    }
}

/// State of PID 1. It has more fields than a type should, because its one loop drives every
/// part of the machine, and what it does next depends on several of them.
struct Machine {
    stage: Stage,
    notes: Arc<Notes>,
    services: Services,
    env: Env,
    page: Option<Page>,
    /// The settings of `page`. They are the defaults until a valid configuration is read.
    page_config: HttpConfig,
    display: Display,
    report: ReportSchedule,
    lints: CardLints,
    power: Power,
    drivers: Drivers,
    buttons: bool,
    /// Whether the drivers that this machine does not need were removed from memory.
    is_tidy: bool,
    watchdog: Watchdog,
    oops: OopsRestart,
    last_end: LastEnd,
    disk: BootDisk,
    data: Data,
    mounted: Option<Mounted>,
    wear: HourlyWear,
    witness: WitnessProcess,
    /// The configuration of the witness that runs.
    config: Option<Config>,
    /// The witness's configuration file: the card's, or a received one.
    config_file: PathBuf,
    remote: Option<Remote>,
    updates: Option<Updates>,
    /// The running OS image, if the appliance has two boot slots.
    system: Option<BootedSystem>,
    next_check: Instant,
    started: Instant,
    announced: bool,
    events: PublishedEvents,
}

impl Machine {
    fn new() -> Self {
        let now = Instant::now();
        let notes = Arc::new(Notes::default());
        let power = Power::default();
        power.listen();
        let env = Env::of_process().with(config::ON_A_BOARD, "1");
        Self {
            stage: Stage::NoCard,
            services: Services::new(notes.clone()),
            notes,
            system: BootedSystem::of(&env),
            disk: BootDisk::of(&env),
            env,
            page: None,
            page_config: config::appliance::page(),
            display: Display::default(),
            report: ReportSchedule::default(),
            lints: CardLints::default(),
            power,
            drivers: Drivers::default(),
            buttons: false,
            is_tidy: false,
            watchdog: Watchdog::default(),
            oops: OopsRestart::default(),
            last_end: LastEnd::default(),
            data: Data::default(),
            mounted: None,
            wear: HourlyWear::default(),
            witness: WitnessProcess::new(now),
            config: None,
            config_file: Path::new(mounts::BOOT).join(FILE),
            remote: None,
            updates: None,
            next_check: now,
            started: now,
            announced: false,
            events: PublishedEvents::default(),
        }
    }

    /// One iteration: collects ended processes, continues the boot, handles power
    /// requests, and feeds the watchdog if all is well.
    fn tick(&mut self) {
        let now = Instant::now();
        background::start_threads();
        self.reap(now);
        if now >= self.next_check {
            // Check often at boot, and rarely while a card is missing.
            let hurry = now.saturating_duration_since(self.started) < 4 * CHECK_PERIOD;
            self.next_check = now + if hurry { TICK / 10 } else { CHECK_PERIOD };
            self.advance(now);
        }
        if let Some(end) = self.power.requested() {
            self.shut_down(end, end.into());
        }
        self.feed(now);
        let state = BoardState::new(self.witness.state(), &self.notes);
        self.display.show(state);
        self.update_report(state, now - self.started);
        self.events.renew();
        let pause = match self.stage {
            Stage::Running => TICK.min(self.next_check.saturating_duration_since(now)),
            _ => TICK / 10,
        };
        self.witness.listen(pause);
    }

    fn feed(&mut self, now: Instant) {
        let policy = self.witness.policy();
        if matches!(policy, FeedPolicy::Progress(_)) && !self.announced {
            self.announced = true;
            log::info!(
                "the witness makes progress, {:.2} s after the kernel started; {}",
                host::uptime().as_secs_f64(),
                host::memory()
            );
        }
        if matches!(policy, FeedPolicy::Progress(_)) {
            self.notes
                .clear(Topic::Witness, "the witness process is running again");
        }
        if policy.feeds(now) {
            self.watchdog.feed();
        }
        self.oops.renew(policy, now);
        if self.mounted.is_some() {
            let acts_soon = self.watchdog.acts_soon(now);
            self.last_end
                .expect_reset(Path::new(mounts::DATA), acts_soon);
        }
    }

    /// Reports why the witness ended, until it makes progress again, and serves the
    /// page in the meantime.
    fn reap(&mut self, now: Instant) {
        let Some(how) = self.witness.reap(now) else {
            return;
        };
        if let Some(updates) = &mut self.updates
            && updates.ended(&how, &mut self.witness, &self.notes, now)
        {
            self.go_on();
            return;
        }
        let sentence = notes::ended(&how, self.witness.due_in(now));
        self.notes.say(Topic::Witness, sentence);
        self.show_page();
    }

    fn advance(&mut self, now: Instant) {
        // Until `Updates` starts, this is the only time limit on an OS image's trial.
        if self.updates.is_none()
            && self
                .system
                .is_some_and(|it| it.has_failed(now - self.started))
        {
            log::error!(
                "the witness does not start with the new OS image: rolling back to the previous one"
            );
            return self.shut_down(EndRequest::Restart, StartCause::Update);
        }
        if self.remote.as_ref().is_some_and(|it| it.is_reboot_due(now)) {
            log::info!("rebooting to change the configuration");
            return self.shut_down(EndRequest::Restart, StartCause::Reboot);
        }
        // This also covers devices that are plugged in later.
        self.drivers.load_new(self.started.elapsed() > LATE);
        if !self.services.are_started {
            network::bring_up();
        }
        let is_late = self.started.elapsed() > LATE + CHECK_PERIOD;
        if self.watchdog.find() {
            self.notes
                .clear(Topic::Watchdog, "a hardware watchdog is available now");
        } else if is_late {
            self.notes.say(Topic::Watchdog, notes::NO_WATCHDOG);
        }
        self.last_end.tell(self.watchdog.is_active() || is_late);
        if !self.buttons && is_late {
            self.buttons = true;
            modules::load_for("buttons");
            self.power.find_buttons();
        }
        if self.buttons && !self.is_tidy && matches!(self.stage, Stage::Running) {
            self.is_tidy = true;
            modules::remove_unused();
        }
        match self.stage {
            Stage::NoCard | Stage::Refused => self.read_card(),
            Stage::NoData => self.attach_data(),
            Stage::Running => self.supervise(now),
        }
    }

    fn supervise(&mut self, now: Instant) {
        self.next_check = now + TICK;
        if self.mounted.as_ref().is_some_and(Mounted::was_unplugged) {
            return self.await_disk();
        }
        let damaged = |mounted: &Mounted| data::error_count(&mounted.device) > 0;
        if self.mounted.as_ref().is_some_and(damaged) {
            log::error!("the kernel reports damage on the data partition: unmounting it");
            self.detach_data();
            self.go_on();
            return;
        }
        self.serve_remote();
        // A reboot for the configuration would make an update's trial fail.
        if !self.remote.as_ref().is_some_and(Remote::is_changing)
            && let Some(updates) = &mut self.updates
            && updates.advance(now, &mut self.witness, &self.notes)
        {
            return self.shut_down(EndRequest::Restart, StartCause::Update);
        }
        self.disk.report_others(&self.notes);
        self.wear.look();
        if !self.witness.is_due(now) {
            return;
        }
        if self.services.expects_address() {
            self.next_check = now + TICK / 20;
            return;
        }
        self.start_witness(now);
    }

    fn start_witness(&mut self, now: Instant) {
        let lost = self.mounted.as_ref().is_some_and(Mounted::has_lost_state);
        let own = self.services.ipv4().map(|it| it.address);
        if let Some(mistake) = self.lints.impersonation(own).filter(|_| !lost) {
            self.notes.say(Topic::Witness, mistake.to_string());
            return self.show_page();
        }
        // The witness needs the page's port.
        self.page = None;
        if let Err(error) = self.witness.start(&self.config_file, lost, now) {
            self.notes.say(Topic::Witness, notes::no_witness(&error));
            self.show_page();
        }
    }

    fn serve_remote(&mut self) {
        let Some(remote) = &mut self.remote else {
            return;
        };
        let has_served = remote.serve(&mut remote::Context {
            env: &self.env,
            notes: &self.notes,
            witness: &mut self.witness,
            is_updating: self.updates.as_ref().is_some_and(Updates::is_installing),
            meanwhile: &mut || self.watchdog.feed(),
        });
        if has_served {
            let (config, file) = remote.current();
            let config = config.clone();
            self.config_file = file.into();
            self.start_services(&config);
            if let Some(updates) = &mut self.updates {
                updates.set_clusters(config.clusters);
            }
        }
    }

    /// Reboots as soon as the boot disk is reconnected, which is simpler than mounting both
    /// partitions again.
    fn await_disk(&mut self) {
        match self.disk.find(true) {
            Ok(_) => {
                log::error!("the boot disk was disconnected and has returned: rebooting");
                self.shut_down(EndRequest::Restart, StartCause::Reboot);
            }
            Err(note) => self.notes.say(Topic::Card, note),
        }
    }

    /// Stops the witness and unmounts its data, once nothing is written any more.
    fn detach_data(&mut self) {
        let watchdog = &mut self.watchdog;
        self.witness.end(|| watchdog.feed());
        if let Some(updates) = &self.updates {
            updates.finish(|| watchdog.feed());
        }
        self.last_end.finish();
        mounts::detach_data();
        self.mounted = None;
        // The witness must not run without its data.
        self.stage = Stage::NoData;
    }

    fn show_page(&mut self) {
        let serve = || Page::serve(self.page_config.clone(), config::ProbeConfig::default());
        self.page.get_or_insert_with(serve);
    }

    /// Makes the next tick continue the boot without delay.
    fn go_on(&mut self) {
        self.next_check = self.started;
    }

    /// Powers off or reboots once all data is written. `next` is the cause to report at the next
    /// boot.
    fn shut_down(&mut self, end: EndRequest, next: StartCause) {
        log::info!("shutting down: {end:?}");
        if self.mounted.is_some() {
            self.last_end.end(Path::new(mounts::DATA), next);
        }
        self.detach_data();
        self.display.end();
        self.watchdog.disarm();
        // Let the console print the last lines.
        thread::sleep(TICK / 4);
        power::end(end);
    }
}
