//! `pg-witness end-readers`: the background process of Patroni's `pre_promote`. A promotion first
//! replays all WAL, and replay waits for conflicting queries, so this command ends them. It never ends
//! a session while replay advances, or on a server that has left recovery.

use std::path::Path;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use self::rule::{Replay, Schedule};
use super::failure::Failure;
use super::output::print;
use crate::config::PatroniAccess;
use crate::host::psql::{self, Session};
use crate::net::http::{BodyLimit, ClientRequest};
use crate::patroni::settings::pre_promote::TIME_MAX;
use crate::reactor::{self, Instant, Timer};
use crate::util::limits::CONFIG_BYTES_MAX;

mod rule;

const CHECK: &str = include_str!("check.sql");

/// The interval between two requests to Patroni.
const PATRONI_INTERVAL: Duration = Duration::from_secs(2);

/// The time limit of such a request, during which replay is not checked.
const PATRONI_TIME_MAX: Duration = Duration::from_millis(250);

/// `file` is Patroni's configuration.
pub(super) fn main(file: &Path) -> Result<(), Failure> {
    let patroni = PatroniAccess::read(file)?;
    reactor::block_on(watch_promotion(&patroni))
        .map_err(|why| Failure::Failed(format!("readers can delay the promotion: {why}")))
}

async fn watch_promotion(patroni: &PatroniAccess) -> Result<(), String> {
    let (mut schedule, mut session) = (Schedule::default(), None);
    let mut next_request = Instant::now();
    let deadline = next_request + TIME_MAX;
    while Instant::now() < deadline {
        if Instant::now() >= next_request {
            if is_without_promotion(patroni).await {
                print(
                    "pg-witness: ending no readers, because Patroni is not promoting this server\n",
                );
                return Ok(());
            }
            next_request = Instant::now() + PATRONI_INTERVAL;
        }
        let interval = match check(patroni, &mut session, deadline) {
            Ok(replay) => {
                if let Replay::Waited(startup) = replay {
                    wake(startup);
                    if !schedule.has_seen_conflict() {
                        print(
                            "pg-witness: ending the readers, because the promotion waits for them\n",
                        );
                    }
                }
                let Some(interval) = schedule.after_check(replay, Instant::now()) else {
                    return Ok(());
                };
                interval
            }
            Err(why) => schedule.after_failure().ok_or(why)?,
        };
        Timer::after(interval).await;
    }
    let limit = TIME_MAX.as_secs();
    Err(format!("the server has not left recovery within {limit} s"))
}

/// Runs one check. It opens a session if there is none, and closes one that has failed.
fn check(
    patroni: &PatroniAccess,
    session: &mut Option<Session>,
    deadline: Instant,
) -> Result<Replay, String> {
    let mut open = match session.take() {
        Some(open) => open,
        None => Session::open(psql::command(patroni)?)?,
    };
    let row = open.row(CHECK, deadline.saturating_duration_since(Instant::now()));
    let replay = row.as_deref().and_then(Replay::parse);
    let replay = replay.ok_or("cannot check WAL replay: psql has returned no row")?;
    *session = Some(open);
    Ok(replay)
}

/// Interrupts the sleep of the startup process, which lasts up to a second during a long conflict.
/// PostgreSQL's processes treat an unexpected `SIGUSR1` as a mere wakeup.
fn wake(startup: i32) {
    if let Some(pid) = Pid::from_raw(startup) {
        let _ = kill_process(pid, Signal::USR1);
    }
}

async fn is_without_promotion(patroni: &PatroniAccess) -> bool {
    let (request, limit) = (
        ClientRequest::get(b"/leader"),
        BodyLimit::Whole(CONFIG_BYTES_MAX),
    );
    let response = request.send(&patroni.rest_api, limit, PATRONI_TIME_MAX);
    let status = response.await.ok().map(|it| it.code);
    rule::is_without_promotion(status, patroni.data_dir.join("promote").exists())
}
