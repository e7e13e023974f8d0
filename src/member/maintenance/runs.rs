//! The record of a host's last run of `pg-witness maintain`. It exists from the start of a run until a run
//! succeeds, and never expires.
//!
//! A power cut leaves no time to write a result. A second key therefore shows that the run is alive: the
//! run renews it, and a record without a result and without that key belongs to a run that was cut off.

use std::sync::Arc;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::{Value, command};

use crate::failover::RunReport;
use crate::kv::{Field, NewRecord, Store};
use crate::patroni::Name;
use crate::probe::printable_if_any;
use crate::util::codes::codes;

/// The file in a cluster's directory in which a run leaves its [`RunResult`] if the DCS has no quorum.
pub(crate) const RESULT_FILE: &str = "maintenance";

const RUNNING: &str = "running";
const FAILED: &str = "failed";
const CUT_OFF: &str = "it was cut off, for example by a power cut.";

fn key(host: &Address) -> String {
    format!("/pg-witness/maintenance/{host}")
}

fn alive_key(host: &Address) -> String {
    format!("/pg-witness/maintenance-alive/{host}")
}

codes! {
    /// The state of the operator's command.
    #[derive(Default)]
    pub(crate) enum CommandState {
        /// The run has not reached the command.
        #[default]
        NotRun = "not-run",
        /// The command has begun, and has not succeeded.
        Incomplete = "incomplete",
        /// The command has succeeded, or has reported a problem that left the host intact.
        Succeeded = "succeeded",
    }
}

/// The end of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RunResult {
    pub(crate) command: CommandState,
    /// The error. Without one, a run that has not reached the command leaves the result of the previous run.
    pub(crate) failure: Option<String>,
}

impl RunResult {
    /// Returns the content of [`RESULT_FILE`].
    pub(crate) fn text(&self) -> String {
        let failure = self.failure.as_deref().unwrap_or_default();
        format!("{} {failure}\n", self.command)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (command, failure) = text.strip_suffix('\n')?.split_once(' ')?;
        Some(Self {
            command: CommandState::named(command)?,
            failure: (!failure.is_empty()).then(|| failure.into()),
        })
    }
}

/// The record of one host. The default is that of a host whose last run has succeeded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RunRecord {
    is_running: bool,
    /// The error of this run or, while that is running, of the previous one.
    failure: Option<String>,
    /// True if the last command that has begun on the host has not succeeded.
    is_incomplete: bool,
    /// The name of the host's Patroni.
    server: Option<String>,
}

impl RunRecord {
    pub(crate) fn read(store: &Store, host: &Address) -> Self {
        let Some(record) = store.record(&key(host)) else {
            return Self::default();
        };
        let text = |field| record.text(field).filter(|it| !it.is_empty());
        Self {
            is_running: record.value() == Some(RUNNING),
            failure: text(Field::Detail).map(Into::into),
            is_incomplete: text(Field::Command) == Some(CommandState::Incomplete.as_str()),
            server: text(Field::Server).map(Into::into),
        }
    }

    /// Returns `true` if the last run that has ended has succeeded.
    pub(crate) fn has_succeeded(&self) -> bool {
        self.failure.is_none()
    }

    /// Returns `true` if the last command that has begun has left the host intact.
    pub(crate) fn is_intact(&self) -> bool {
        !self.is_incomplete
    }

    /// Returns the record at the start of the next run. An earlier failure lasts through that run.
    pub(crate) fn begun(self) -> Self {
        Self {
            is_running: true,
            failure: self.is_running.then(|| CUT_OFF.into()).or(self.failure),
            ..self
        }
    }

    /// Returns the record from which on a power cut can leave the packages of `server` half-installed.
    pub(crate) fn before_command(&self, server: Option<&str>) -> Self {
        Self {
            is_incomplete: true,
            server: server.map(Into::into),
            ..self.clone()
        }
    }

    /// Returns the record at the end of a run.
    pub(crate) fn ended(self, result: &RunResult) -> Self {
        let earlier = (self.failure).filter(|_| result.command == CommandState::NotRun);
        Self {
            is_running: false,
            failure: result.failure.clone().or(earlier),
            is_incomplete: match result.command {
                CommandState::NotRun => self.is_incomplete,
                CommandState::Incomplete => true,
                CommandState::Succeeded => false,
            },
            ..self
        }
    }

    /// Returns the command that stores this record.
    pub(crate) fn command(&self, host: &Address, wall: f64) -> Arc<[u8]> {
        if !self.is_running && self.failure.is_none() {
            return delete(&key(host));
        }
        let command = self
            .is_incomplete
            .then_some(CommandState::Incomplete.as_str());
        let record = NewRecord::new(if self.is_running { RUNNING } else { FAILED })
            // PySyncObj's store needs both times in order to replace a record.
            .time(Field::Created, wall)
            .time(Field::Updated, wall)
            .text(Field::Detail, self.failure.as_deref().unwrap_or_default())
            .text(Field::Command, command.unwrap_or_default())
            .text(Field::Server, self.server.as_deref().unwrap_or_default());
        command::set(&key(host).as_str().into(), &record.build(), &[])
    }
}

/// Returns the command that shows for `ttl` that the run on `host` is alive.
pub(crate) fn keep_alive(host: &Address, ttl: Duration, wall: f64) -> Arc<[u8]> {
    let record = NewRecord::new(RUNNING).expiring(wall, ttl);
    command::set(&alive_key(host).as_str().into(), &record.build(), &[])
}

/// Returns the command that undoes [`keep_alive`].
pub(crate) fn end_alive(host: &Address) -> Arc<[u8]> {
    delete(&alive_key(host))
}

/// H1: PySyncObj's store must never be asked to delete a missing key.
fn delete(key: &str) -> Arc<[u8]> {
    command::delete(&key.into(), &[("prevExist", Value::Bool(true))])
}

/// Returns what is known of the runs on `host`, unless the last one has succeeded.
pub(super) fn report(store: &Store, host: &Address) -> Option<RunReport> {
    store.get(&key(host))?;
    let record = RunRecord::read(store, host);
    let is_cut_off = record.is_running && store.get(&alive_key(host)).is_none();
    let failure = is_cut_off.then_some(CUT_OFF).or(record.failure.as_deref());
    Some(RunReport {
        member: host.to_string(),
        server: record.server.as_deref().map(Name::from),
        failure: failure.and_then(printable_if_any),
        is_incomplete: record.is_incomplete,
    })
}

#[cfg(test)]
mod tests {
    use pysyncobj::ids::LogIndex;

    use super::*;
    use crate::reactor::Instant;

    /// Plays the steps of runs on one host. Returns the alarm, and whether a switchover must avoid the host.
    fn after(steps: &str) -> (String, bool) {
        let (host, now) = ("a:2222".parse().unwrap(), Instant::now());
        let (mut store, mut begun) = (Store::new(now), RunRecord::default());
        for (step, index) in steps.split(' ').zip(1..) {
            let end = |command, failure: Option<&str>| {
                let failure = failure.map(Into::into);
                let result = RunResult::parse(&RunResult { command, failure }.text()).unwrap();
                vec![
                    begun.clone().ended(&result).command(&host, 0.0),
                    end_alive(&host),
                ]
            };
            let commands = match step {
                "begin" => {
                    begun = RunRecord::read(&store, &host).begun();
                    vec![
                        keep_alive(&host, Duration::from_secs(300), 0.0),
                        begun.command(&host, 0.0),
                    ]
                }
                "command" => vec![begun.before_command(Some("pg1")).command(&host, 0.0)],
                "power-cut" => vec![end_alive(&host)],
                "give-up" => end(CommandState::NotRun, Some(step)),
                "stop" => end(CommandState::NotRun, None),
                "fail" => end(CommandState::Incomplete, Some(step)),
                "no-reboot" => end(CommandState::Succeeded, Some(step)),
                _ => end(CommandState::Succeeded, None),
            };
            for command in commands {
                let call = crate::kv::call_of(&command).unwrap().unwrap();
                assert!(
                    store
                        .apply(LogIndex::new(index).unwrap(), &call, now)
                        .poison
                        .is_none()
                );
            }
        }
        let report = report(&store, &host).unwrap_or_default();
        let failure = report.failure.as_deref().unwrap_or_default();
        (failure.into(), report.is_incomplete)
    }

    #[test]
    fn alarm_lasts_until_a_run_succeeds() {
        for (steps, alarm, is_incomplete) in [
            ("begin command", "", true),
            ("begin command succeed", "", false),
            ("begin give-up", "give-up", false),
            ("begin stop", "", false),
            ("begin command fail begin stop", "fail", true),
            ("begin command power-cut begin stop", CUT_OFF, true),
            ("begin power-cut", CUT_OFF, false),
            ("begin command power-cut", CUT_OFF, true),
            ("begin command begin", CUT_OFF, true),
            ("begin command fail begin command", "fail", true),
            ("begin command fail begin give-up", "give-up", true),
            (
                "begin command fail begin command no-reboot",
                "no-reboot",
                false,
            ),
            ("begin command power-cut begin command succeed", "", false),
        ] {
            assert_eq!(after(steps), (alarm.into(), is_incomplete), "{steps}");
        }
    }
}
