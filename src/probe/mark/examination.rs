//! Asks one server whether it has a mark: first its Patroni, and then PostgreSQL if that is needed.

use super::evidence::Evidence;
use super::sql::{self, Reading};
use super::{Mark, Possession};
use crate::patroni::conn_url::{self, Host};
use crate::patroni::servers::PostgresServer;
use crate::probe::ask::session::LoginFailure;
use crate::probe::ask::{ProbeOptions, ProbeRunner};
use crate::probe::readers;
use crate::reactor::{Instant, before};
use crate::util::limits::MARK_TEST_TIME_MAX;

/// Tests `server`. `is_author`: whether it has committed the mark.
pub(in crate::probe) async fn examine(
    runner: &ProbeRunner,
    mut options: ProbeOptions,
    server: &PostgresServer,
    mark: Mark,
    is_author: bool,
) -> Possession {
    let deadline = Instant::now() + MARK_TEST_TIME_MAX;
    let answer = runner
        .ask_patroni(server.api_url.as_deref(), &options)
        .await;
    let mut evidence = Evidence::new(mark, is_author, &server.name, answer.ok());
    let hosts = (server.conn_url.as_deref()).and_then(|it| conn_url::hosts(it).ok());
    if let Some(host) = hosts.as_deref().and_then(<[_]>::first)
        && evidence.needs_login()
    {
        evidence.login = before(deadline, read(runner, host, &mut options, mark)).await;
    }
    evidence.conclusion()
}

async fn read(
    runner: &ProbeRunner,
    host: &Host,
    options: &mut ProbeOptions,
    mark: Mark,
) -> Result<Reading, LoginFailure> {
    let (session, _) = runner.open_session(host, options, &|_| ()).await?;
    let row = session.run(&sql::read(mark.xid)).await?;
    let mut reading = Reading::parse(&row);
    if let Some(reading) = reading.as_mut().filter(|it| !it.is_committed) {
        reading.is_replay_held |= readers::holds_up_replay(&session).await;
    }
    session.close().await;
    reading.ok_or_else(|| LoginFailure::Rejected("unexpected query result".into()))
}
