//! Requests the fast shutdown that Patroni would request after its hook, and waits for the postmaster's exit.
//!
//! Patroni sleeps for a second if it still finds the postmaster, and only then releases the leader key. Only the background
//! process reads the data directory, so a hung disk cannot block the hook.

use std::path::Path;
use std::process::Child;
use std::time::Duration;

use futures_lite::future::or;
use rustix::process::{Pid, Signal, getppid, kill_process, test_kill_process};

use super::{read_lock_file, watch};
use crate::cli::patroni_dcs::{self, Consistency};
use crate::config::PatroniDcs;
use crate::patroni::Key;
use crate::reactor::{Instant, Timer, before, within};

/// Enables the request. It is a variable because version 0.10.0 would reject an option.
const SWITCH: &str = "PG_WITNESS_REQUEST_SHUTDOWN";

/// Tells the background process the ID of the hook that waits for it.
pub(super) const HOOK_PID: &str = "PG_WITNESS_HOOK_PID";

/// Patroni may want an immediate shutdown, which the hook must delay by less than a second.
const HOOK_TIME_MAX: Duration = Duration::from_millis(900);

const DCS_TIME_MAX: Duration = Duration::from_millis(300);

const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Returns the time until which the hook waits, if it should request the shutdown. A server that has lost the leader key
/// must be stopped at once, and the stop of a standby delays nobody.
pub(super) async fn deadline(file: &Path) -> Option<Instant> {
    let end = Instant::now() + HOOK_TIME_MAX;
    std::env::var_os(SWITCH).filter(|it| it == "1")?;
    let dcs = PatroniDcs::read(file).ok()??;
    let key = Key::Leader.at(&dcs.path);
    let holder = within(
        DCS_TIME_MAX,
        patroni_dcs::read(&dcs, dcs.endpoints.first()?, &key, Consistency::Local),
    );
    (holder.await?.ok()?? == dcs.server.as_bytes()).then_some(end)
}

/// Waits in the hook until the background process has seen the postmaster exit, or until `end`.
pub(super) async fn await_exit(mut background: Child, end: Instant) {
    before(
        end,
        poll_while(|| matches!(background.try_wait(), Ok(None))),
    )
    .await;
}

/// Returns the hook that has asked this background process to request the shutdown.
pub(super) fn hook() -> Option<Pid> {
    Pid::from_raw(std::env::var(HOOK_PID).ok()?.parse().ok()?)
}

/// Requests the shutdown, and then watches it.
pub(super) async fn stop_and_watch(lock_file: &Path, hook: Pid) -> Result<(), String> {
    // Once the hook has ended, the file may name a server that Patroni has started since.
    let found = read_lock_file(lock_file)?.filter(|_| getppid() == Some(hook));
    let Some((postmaster, _)) = found.filter(|(it, _)| kill_process(*it, Signal::INT).is_ok())
    else {
        return watch(lock_file).await;
    };
    let exit = async {
        poll_while(|| test_kill_process(postmaster).is_ok()).await;
        Ok(())
    };
    // The postmaster deletes its file before it exits.
    let watched = async {
        watch(lock_file).await?;
        Timer::after(HOOK_TIME_MAX).await;
        Ok(())
    };
    or(exit, watched).await
}

async fn poll_while(mut holds: impl FnMut() -> bool) {
    while holds() {
        Timer::after(EXIT_POLL_INTERVAL).await;
    }
}
