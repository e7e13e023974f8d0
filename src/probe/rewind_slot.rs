//! Advances the replication slot in which a cluster of version 0.10.0 keeps the WAL for `pg_rewind`. Unless it
//! advances, that slot retains WAL up to `max_slot_wal_keep_size`. Other clusters use `wal_keep_size`.
//!
//! A rewind needs the WAL since the last checkpoint that both servers have, and copies all WAL of its source.
//! Patroni creates the slot, and keeps its copy on the standby in step. A function of `privileges.sql` decides
//! the position, so that the probe's role cannot choose one:
//!
//! * The slot moves to the redo point of the latest checkpoint, once the synchronous standby has that record.
//!   The record is shorter than 256 bytes.
//! * Without such a standby, all other physical slots must have passed it. That of an absent standby or of a
//!   former primary therefore holds the slot, and so does the lack of any.
//! * An invalidated slot is created again, also on a standby. Before version 4.1, Patroni leaves it.

use std::time::Duration;

use super::ask::session::Session;
use super::ask::{ProbeOptions, ProbeRunner};
use super::privileges;
use crate::patroni::conn_url::Host;
use crate::reactor::Timer;

/// A batch load completes a checkpoint every few seconds.
const INTERVAL: Duration = Duration::from_secs(2);

/// The pause after a session has ended, or could not be opened.
pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(5);

const ADVANCE: &str = "SELECT pgwitness.advance_rewind_slot()";

/// Advances the slot on `host` until a statement fails. The session stays open, so that applications
/// cannot take its connection slot.
pub(super) async fn keep_advancing(runner: &ProbeRunner, host: &Host, mut options: ProbeOptions) {
    if let Ok((session, _)) = runner.open_session(host, &mut options, &|_| ()).await {
        while advance(&session).await.is_some() {
            Timer::after(INTERVAL).await;
        }
        session.close().await;
    }
}

async fn advance(session: &Session) -> Option<()> {
    let is_permitted = privileges::is_permitted("advance_rewind_slot");
    if !session.run(&is_permitted).await.ok()?.is_empty() {
        session.run(ADVANCE).await.ok()?;
    }
    Some(())
}
