//! `pg-witness checkpoint`: the `ExecStop` of Patroni's unit. PostgreSQL ends all sessions before
//! its shutdown checkpoint, so this command writes the dirty buffers while they still commit. It
//! never changes the DCS, and Patroni stops whatever its result is.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use super::check_config::check::ANSWER_TIME;
use super::failure::Failure;
use super::output::print;
use crate::config::PatroniAccess;
use crate::host::psql;
use crate::net::http::{BodyLimit, ClientRequest};
use crate::reactor::{self, Instant, Timer};
use crate::util::limits::CONFIG_BYTES_MAX;

pub(super) mod plan;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// `PGOPTIONS` cannot disable this timeout, because servers before PostgreSQL 17 would refuse the login.
const NO_TIMEOUT: &str = "SELECT pg_catalog.set_config(name, '0', false) \
    FROM pg_catalog.pg_settings WHERE name = 'transaction_timeout'";

/// `file` is Patroni's configuration.
pub(super) fn main(file: &Path) -> Result<(), Failure> {
    let patroni = PatroniAccess::read(file)?;
    reactor::block_on(prepare_stop(&patroni)).map_err(Failure::Failed)
}

async fn prepare_stop(patroni: &PatroniAccess) -> Result<(), String> {
    let deadline = Instant::now() + plan::TIME_MAX;
    let mut durations = Vec::new();
    while plan::is_another_useful(&durations) {
        if let Some(why) = objection(patroni).await {
            print(&format!("No checkpoint: {why}.\n"));
            break;
        }
        let began = Instant::now();
        checkpoint(patroni, deadline).await?;
        let duration = Instant::now().saturating_duration_since(began);
        let seconds = duration.as_secs_f32();
        print(&format!("The checkpoint took {seconds:.1} s.\n"));
        durations.push(duration);
    }
    Ok(())
}

/// systemd also runs `ExecStop` after a crash of Patroni, whose REST API is then closed.
async fn objection(patroni: &PatroniAccess) -> Option<String> {
    let (request, limit) = (
        ClientRequest::get(b"/primary"),
        BodyLimit::Whole(CONFIG_BYTES_MAX),
    );
    match request.send(&patroni.rest_api, limit, ANSWER_TIME).await {
        Ok(it) => {
            plan::objection(it.code, String::from_utf8_lossy(&it.body).trim()).map(Into::into)
        }
        Err(error) => Some(format!("Patroni does not respond: {error}")),
    }
}

async fn checkpoint(patroni: &PatroniAccess, deadline: Instant) -> Result<(), String> {
    let mut psql = psql::command(patroni)?;
    psql.args(["-o", "/dev/null", "-c", NO_TIMEOUT, "-c", "CHECKPOINT"])
        .stdin(Stdio::null());
    let name = psql.get_program().display().to_string();
    let failed = |error| format!("cannot run {name}: {error}");
    let mut child = psql.spawn().map_err(failed)?;
    while Instant::now() < deadline {
        match child.try_wait().map_err(failed)? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => return Err(format!("the checkpoint failed: {name}: {status}")),
            None => Timer::at(Instant::now() + POLL_INTERVAL).await,
        };
    }
    // A process that waits for a hung disk does not end, so its exit is not awaited.
    let _ = child.kill();
    let limit = plan::TIME_MAX.as_secs();
    Err(format!(
        "the checkpoint has not finished within {limit} s; PostgreSQL continues it"
    ))
}
