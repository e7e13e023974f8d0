//! Observes whether WAL replay on a standby waits for a reader. The hook `end-readers` ends such a wait
//! during a promotion, unlike that for a slow disk or a startup process that hangs.
//!
//! A probe that finds WAL to replay starts the observation, which lasts until replay keeps up. It needs
//! the probe's login and a function of `privileges.sql`.

use std::time::Duration;

use super::ask::session::Session;
use super::ask::{ProbeOptions, ProbeRunner};
use super::conversation::statement::Row;
use super::{Login, Report, privileges};
use crate::patroni::conn_url::Host;
use crate::reactor::Timer;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns a [`Sample`], or no row on a primary.
const SAMPLE: &str = "SELECT pgwitness.replay_waits_for_reader(), pg_last_wal_replay_lsn() - '0/0', \
    coalesce(pg_last_wal_receive_lsn() - '0/0', 0) WHERE pg_is_in_recovery()";

#[derive(Debug, Clone, Copy)]
struct Sample {
    waits_for_reader: bool,
    replayed: u64,
    received: u64,
}

impl Sample {
    fn parse(row: &Row) -> Option<Self> {
        let [Some(waits), Some(replayed), Some(received)] = row.as_slice() else {
            return None;
        };
        Some(Self {
            waits_for_reader: **waits == *"t",
            replayed: replayed.parse().ok()?,
            received: received.parse().ok()?,
        })
    }

    /// Returns `true` if all WAL of the `earlier` sample is replayed, and no reader holds up the rest.
    fn keeps_up_with(self, earlier: Self) -> bool {
        !self.waits_for_reader && self.replayed >= earlier.received
    }
}

/// Returns `true` if the probe has logged in to a standby that may have WAL to replay.
pub(super) fn is_due(report: &Report) -> bool {
    let rest_api = report.patroni.as_ref().and_then(|it| it.as_ref().ok());
    let is_standby =
        matches!(report.login, Some(Login::Queried { in_recovery, .. }) if in_recovery);
    is_standby && rest_api.is_none_or(|it| it.received.is_none() || it.replayed < it.received)
}

/// Calls `on_wait` for each sample in which replay waits for a reader.
pub(super) async fn observe(
    runner: &ProbeRunner,
    host: &Host,
    mut options: ProbeOptions,
    on_wait: impl Fn(),
) {
    if let Ok((session, _)) = runner.open_session(host, &mut options, &|_| ()).await {
        keep_sampling(&session, on_wait).await;
        session.close().await;
    }
}

/// Returns `true` if replay is seen to wait for a reader now.
pub(super) async fn holds_up_replay(session: &Session) -> bool {
    is_permitted(session).await && sample(session).await.is_some_and(|it| it.waits_for_reader)
}

async fn is_permitted(session: &Session) -> bool {
    let query = privileges::is_permitted("replay_waits_for_reader");
    session.run(&query).await.is_ok_and(|row| !row.is_empty())
}

async fn sample(session: &Session) -> Option<Sample> {
    Sample::parse(&session.run(SAMPLE).await.ok()?)
}

async fn keep_sampling(session: &Session, on_wait: impl Fn()) -> Option<()> {
    is_permitted(session).await.then_some(())?;
    let mut earlier = None;
    loop {
        let sample = sample(session).await?;
        if sample.waits_for_reader {
            on_wait();
        }
        if sample.keeps_up_with(earlier.replace(sample).unwrap_or(sample)) {
            return Some(());
        }
        Timer::after(SAMPLE_INTERVAL).await;
    }
}
