//! `pg-witness maintain`: takes this host out of its clusters, runs the operator's command, and brings
//! the host back. One host does so at a time (`locks`), and only when `rule` permits it. `record`
//! tells the clusters how the run has ended.

use std::ffi::OsString;
use std::path::Path;
use std::process::{ExitCode, Stdio};
use std::rc::Rc;
use std::time::Duration;

use self::host::{LocalHost, PATRONI_UNIT, WITNESS_UNIT};
use self::locks::Locks;
use self::primary::BacklogMeter;
use self::process::{CommandError, Interrupts};
use self::recent::RecentStatuses;
use self::record::Records;
use self::rule::Step;
use self::store::ClusterStore;
use self::terminal::{InputRelay, complain, print};
use super::configured::usable;
use super::failure::EXIT_NO;
use super::failure::Failure;
use super::options::{ConfigOption, seconds};
use super::query::report::ClusterReport;
use super::query::{self, QueryArgs};
use crate::api::http::client::PagePlace;
use crate::config::{Env, LOOPBACK_KEY_PAIR};
use crate::host::settings::{self, Outcome, Report};
use crate::member::maintenance::runs::{CommandState, RunRecord, RunResult};
use crate::reactor::Instant;

mod backlog;
mod host;
mod locks;
mod primary;
mod process;
mod recent;
mod record;
mod rule;
mod store;
mod terminal;
#[cfg(test)]
mod tests;

/// The time for which the primary's host lets a waiting standby go first, which saves a switchover.
const PRECEDENCE_TIME: Duration = Duration::from_secs(3);

/// The time for a switchover, until the old primary is a ready standby.
const SWITCHOVER_TIME: Duration = Duration::from_secs(300);

/// The time for which a reboot waits for a member that the command has restarted.
const RESTART_TIME: Duration = Duration::from_secs(60);

/// The interval at which the keys of this run are renewed.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The interval at which the reason for a wait is printed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub(super) struct MaintainArgs {
    /// The command that updates this host.
    command: Vec<OsString>,
    /// Reboot if COMMAND has succeeded.
    #[arg(long = "reboot", conflicts_with = "keeps_patroni")]
    reboots: bool,
    /// First run the shell command CHECK. Do nothing if it succeeds, and this host's last run has succeeded.
    #[arg(long = "unless")]
    check: Option<OsString>,
    /// Leave Patroni running, for a command that restarts only pg-witness.
    #[arg(long = "keep-patroni")]
    keeps_patroni: bool,
    /// Give up if the cluster cannot spare this host within SECONDS.
    #[arg(long, value_name = "SECONDS", default_value = "3600", value_parser = seconds)]
    wait: Duration,
    #[command(flatten)]
    config: ConfigOption,
}

impl MaintainArgs {
    /// Returns `true` if a failure of this run is an alarm, and its success ends one.
    fn is_update(&self) -> bool {
        !self.command.is_empty() && !self.keeps_patroni
    }
}

pub(super) fn main(args: &MaintainArgs, env: &Env) -> Result<ExitCode, Failure> {
    if let Some(name) = args.command.first() {
        host::require_command(name).map_err(Failure::Failed)?;
    }
    let config = usable(&args.config.source(), env)?;
    let mut host = LocalHost::open(&config).map_err(Failure::Failed)?;
    let inspection = host.inspect(args, &config);
    let status = QueryArgs {
        config: args.config.source(),
        ..QueryArgs::default()
    };
    let stores = ClusterStore::all(config.clusters);
    let mut maintenance = Maintenance {
        args,
        status_port: query::place(&status, env)?,
        locks: Locks::new(&stores, host.server_name()),
        records: Records::default(),
        renewed: Instant::now(),
        command: CommandState::NotRun,
        problem: None,
        recent: RecentStatuses::within(args.wait),
        meter: Some(BacklogMeter::default()),
        interrupts: Interrupts::listen()
            .map_err(|error| Failure::Failed(format!("cannot handle signals: {error}")))?,
        stores,
        host,
    };
    maintenance.renew_keys();
    let (why, status) = match inspection.and_then(|()| maintenance.perform()) {
        Ok(Ok(())) => match maintenance.problem.take() {
            Some(problem) => (problem, ExitCode::FAILURE),
            None => return Ok(ExitCode::SUCCESS),
        },
        Ok(Err(obstacle)) => {
            let why = format!("nothing was changed. {obstacle}");
            // The operator who has stopped a run needs no alarm.
            let is_stopped = maintenance.interrupts.have_arrived();
            maintenance.record_result((!is_stopped).then_some(&why));
            (why, EXIT_NO.into())
        }
        Err(why) => {
            maintenance.record_result(Some(&why));
            (why, ExitCode::FAILURE)
        }
    };
    complain(&why);
    Ok(status)
}

/// One run of the command.
struct Maintenance<'a> {
    args: &'a MaintainArgs,
    host: LocalHost,
    status_port: PagePlace,
    stores: Vec<Rc<ClusterStore>>,
    locks: Locks,
    records: Records,
    renewed: Instant,
    command: CommandState,
    /// The problem that the check or the command has reported, although it has left the host intact.
    problem: Option<String>,
    recent: RecentStatuses,
    /// `None` once this host has had its turn.
    meter: Option<BacklogMeter>,
    interrupts: Interrupts,
}

/// The first step, and the state of the clusters before it.
type Turn = (Step, Vec<ClusterReport>);

impl Maintenance<'_> {
    /// Records its own success. The inner error is an obstacle that has prevented any change.
    fn perform(&mut self) -> Result<Result<(), String>, String> {
        if self.is_needless() {
            print("This host needs no maintenance.");
            self.record_result(self.problem.as_deref());
            return Ok(Ok(()));
        }
        match self.take_turn()? {
            Ok((step, before)) => self.carry_out(&step, &before).map(Ok),
            Err(obstacle) => Ok(Err(obstacle)),
        }
    }

    /// Runs the check of `--unless`. A problem that persists from the last run is no reason for another.
    fn is_needless(&mut self) -> bool {
        let Some(check) = &self.args.check else {
            return false;
        };
        let words = ["sh".as_ref(), "-c".as_ref(), check.as_os_str()];
        let result = process::run(&words, Stdio::null(), |group| {
            self.interrupts.terminate(group);
            self.renew_keys();
        });
        match result {
            Ok(()) => self.records.began_with(RunRecord::has_succeeded),
            Err(CommandError::Problem(why)) if self.records.began_with(RunRecord::is_intact) => {
                self.problem = Some(why);
                true
            }
            Err(_) => false,
        }
    }

    /// Waits until this host holds the locks and can be spared. The inner error is the last obstacle, and
    /// the outer one a refusal.
    fn take_turn(&mut self) -> Result<Result<Turn, String>, String> {
        let turn = self.wait(self.args.wait, |this, clusters| {
            host::require_no_task()?;
            this.host.check()?;
            if let Some(cluster) = clusters.iter().find(|it| !this.locks.is_configured(it)) {
                return Ok(Err(host::unknown_cluster(&cluster.name)));
            }
            let server = this.host.server.as_ref();
            let other = rule::other_local_server(clusters, server);
            if let Some(other) = other.filter(|_| !this.args.keeps_patroni) {
                return Ok(Err(host::unknown_server(
                    &other.name,
                    &this.host.patroni_file,
                )));
            }
            if rule::next_step(clusters, &this.recent, server)? != Step::Leave {
                std::thread::sleep(PRECEDENCE_TIME);
            }
            let turn = this.lock_and_check(clusters);
            turn.inspect_err(|_| this.locks.release()).map(Ok)
        });
        self.meter = None;
        match turn {
            Ok(Ok(turn)) => Ok(Ok(turn)),
            Ok(Err(refusal)) => Err(refusal),
            Err(obstacle) => Ok(Err(obstacle)),
        }
    }

    /// Only a status that is read under the locks is valid, because another host may just have left.
    fn lock_and_check(&mut self, clusters: &[ClusterReport]) -> Result<Turn, String> {
        self.locks.acquire(clusters)?;
        // A task looks for the lock after it has begun, so one of the two sees the other.
        host::require_no_task()?;
        let clusters = self.clusters()?;
        if self.locks.lacks_any(&clusters) {
            return Err("A cluster has just regained its quorum.".into());
        }
        self.check_interrupts()?;
        let step = rule::next_step(&clusters, &self.recent, self.host.server.as_ref())?;
        if let Step::SwitchOver(standby) = &step {
            self.locks.announce_switchover(&clusters, standby)?;
        }
        self.records
            .before_command(&clusters, self.host.server_name())?;
        Ok((step, clusters))
    }

    fn carry_out(&mut self, step: &Step, before: &[ClusterReport]) -> Result<(), String> {
        if let Step::SwitchOver(standby) = step {
            self.switch_over(standby).map_err(|why| {
                self.locks.release();
                format!("the switchover has not completed, so nothing was stopped. {why}")
            })?;
        }
        let mut units = Vec::from_iter(self.host.server.as_ref().map(|_| PATRONI_UNIT));
        if process::unit_is("is-active", WITNESS_UNIT) {
            units.insert(0, WITNESS_UNIT);
        }
        let mut result = self.stop_and_run();
        if result.is_ok() && self.args.reboots {
            match self.reboot() {
                Ok(()) => return Ok(()),
                Err(why) => result = Err(format!("this host was not rebooted. {why}")),
            }
        }
        // An alarm must not wait for a return that may take an hour.
        if let Err(why) = &result {
            self.record_result(Some(why));
        }
        match (result, self.come_back(&units, before)) {
            (result, Ok(())) => result.map(|()| self.record_result(self.problem.as_deref())),
            (result, Err(why)) => {
                result.unwrap_or_else(|why| complain(&why));
                Err(format!("this host has not returned to its cluster. {why}"))
            }
        }
    }

    fn switch_over(&mut self, standby: &str) -> Result<(), String> {
        let (file, server) = (self.host.patroni_file.clone(), self.host.server.clone());
        let name = server.as_ref().map_or("", |it| &it.name);
        print(&format!("Switching over to {standby}."));
        let (from, to) = (format!("--leader={name}"), format!("--candidate={standby}"));
        self.run(&[
            "patronictl",
            "-c",
            &file,
            "switchover",
            "--force",
            &from,
            &to,
        ])?;
        // patronictl also succeeds if Patroni has refused.
        self.wait(SWITCHOVER_TIME, |this, clusters| {
            match rule::next_step(clusters, &this.recent, server.as_ref())? {
                Step::Leave => Ok(()),
                Step::SwitchOver(_) => Err(format!("{name} is still the primary.")),
            }
        })
    }

    fn stop_and_run(&mut self) -> Result<(), String> {
        if self.host.server.is_some() {
            print("Stopping Patroni.");
            self.run(&["systemctl", "stop", PATRONI_UNIT])?;
            self.enable_store_tls();
        }
        if self.args.command.is_empty() {
            return Ok(());
        }
        self.check_interrupts()
            .map_err(|why| format!("the command was not run. {why}"))?;
        print("Running the command.");
        let (mut relay, pipe) = InputRelay::start().unzip();
        self.command = CommandState::Incomplete;
        let result = process::run(
            &self.args.command,
            pipe.unwrap_or_else(Stdio::inherit),
            |group| {
                if self.interrupts.has_hung_up() {
                    relay = None;
                }
                self.interrupts.pass_on(group);
                self.renew_keys();
            },
        );
        match result {
            Err(CommandError::Problem(why)) => self.problem = Some(why),
            result => result?,
        }
        self.command = CommandState::Succeeded;
        Ok(())
    }

    /// Finishes the change that the catch-up script has prepared, which needs a stopped Patroni. A failure
    /// leaves the host as it was, so the maintenance continues.
    fn enable_store_tls(&self) {
        if !Path::new(LOOPBACK_KEY_PAIR).exists() {
            return;
        }
        let (file, mut report) = (Path::new(&self.host.patroni_file), Report::new());
        if let Err(why) = settings::Step::Etcd3Tls.apply(file, &mut report) {
            complain(&format!(
                "warning: the etcd3 port keeps its protocol: {why}"
            ));
        }
        report.retain(|it| matches!(it, Outcome::Changed(_)));
        report.iter().for_each(|it| print(&it.to_string()));
    }

    /// Checks the quorums again, because another host can have failed during the command.
    fn reboot(&mut self) -> Result<(), String> {
        self.wait(RESTART_TIME, |this, clusters| {
            rule::check_quorums(clusters, &this.recent)?;
            this.locks.hold_over_reboot(clusters)
        })?;
        self.check_interrupts()?;
        self.record_result(self.problem.as_deref());
        print("Rebooting. The other hosts wait until this one is back.");
        Ok(process::run(&["systemctl", "reboot"], Stdio::null(), drop)?)
    }

    /// Releases each lock when the host has returned to that cluster. The others are left to expire.
    fn come_back(&mut self, units: &[&str], before: &[ClusterReport]) -> Result<(), String> {
        for unit in units {
            self.run(&["systemctl", "start", unit])?;
        }
        self.locks.announce_return();
        // An earlier signal was meant for the command.
        self.interrupts.forget();
        self.wait(self.args.wait.max(SWITCHOVER_TIME), |this, clusters| {
            let server = this.host.server.as_ref();
            let check = |it| rule::check_return(before, clusters, it, &this.recent, server);
            this.locks.release_where(|name| {
                clusters
                    .iter()
                    .any(|it| it.name == name && check(it).is_ok())
            });
            clusters.iter().try_for_each(check)
        })?;
        self.locks.release();
        print("This host is back in its cluster.");
        Ok(())
    }

    /// Repeats `attempt` with a new status until it succeeds. Returns its last error after `limit`.
    fn wait<T>(
        &mut self,
        limit: Duration,
        mut attempt: impl FnMut(&mut Self, &[ClusterReport]) -> Result<T, String>,
    ) -> Result<T, String> {
        let (began, mut printed) = (Instant::now(), None::<Instant>);
        // A cluster can have returned while the status was not read.
        self.recent = RecentStatuses::within(limit);
        loop {
            self.check_interrupts()?;
            let why = match self.clusters().and_then(|it| attempt(self, &it)) {
                Ok(result) => return Ok(result),
                Err(why) if began.elapsed() >= limit => return Err(why),
                Err(why) => why,
            };
            if printed.is_none_or(|it| it.elapsed() >= PROGRESS_INTERVAL) {
                printed = Some(Instant::now());
                print(&format!("Waiting. {why}"));
            }
            self.renew_keys();
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn clusters(&mut self) -> Result<Vec<ClusterReport>, String> {
        let clusters = query::reports(&self.status_port)
            .map_err(|why| format!("The status is unknown: {why}."))?;
        self.recent.observe(&clusters, Instant::now());
        if let Some((meter, server)) = self.meter.as_mut().zip(self.host.server.as_ref())
            && rule::is_primary(&clusters, server)
        {
            let backlogs = meter.measure(Path::new(&self.host.patroni_file));
            self.recent.observe_backlogs(backlogs, Instant::now());
            self.recent.observe_replayed(meter.replayed());
        }
        Ok(clusters)
    }

    fn run(&mut self, words: &[&str]) -> Result<(), String> {
        Ok(process::run(words, Stdio::null(), |_| self.renew_keys())?)
    }

    /// Records the start of an update, unless another run has this host, and renews the keys when that is due.
    fn renew_keys(&mut self) {
        if self.args.is_update() && self.records.is_empty() && self.host.is_exclusive() {
            self.records = Records::begin(&self.stores);
        }
        if self.renewed.elapsed() >= RENEWAL_INTERVAL {
            self.renewed = Instant::now();
            self.locks.renew();
            self.records.renew();
        }
    }

    fn record_result(&self, failure: Option<&str>) {
        self.records.end(&RunResult {
            command: self.command,
            failure: failure.map(Into::into),
        });
    }

    fn check_interrupts(&self) -> Result<(), String> {
        match self.interrupts.have_arrived() {
            true => Err("A signal has interrupted the maintenance.".into()),
            false => Ok(()),
        }
    }
}
