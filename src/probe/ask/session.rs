//! A session that stays open after the login, for the two checks and the audit. Only the TCP
//! connection has a timeout: a slow server is awaited for as long as its kernel responds.

use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use postgres_protocol::message::frontend;

use super::postgresql::{NOT_ALLOWED, READ_BYTES, SslNegotiation, negotiate};
use super::{ProbeOptions, ProbeOutcome, ProbeRunner, after};
use crate::net::Stream;
use crate::patroni::conn_url::Host;
use crate::probe::conversation::statement::{Response, Row, StatementError};
use crate::probe::conversation::{CLOSED, Conversation};
use crate::probe::transport::{self, ProbeTransport, Protection, TransportFallback};
use crate::probe::{Login, ProbeAnswer};
use crate::reactor::{Instant, within};
use crate::util::limits::{CLOSE_TIME_MAX, SESSION_LOGIN_TIME_MAX, SESSION_SILENCE_MAX};

/// The interval of TCP keepalives.
const KEEPALIVE: Duration = Duration::from_secs(2);

/// The steps of a login that are reported while it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionProgress {
    /// The TCP connection is established.
    Connected,
    /// The server has sent data, so its postmaster works.
    Responded,
}

/// Prepares a session, and returns its process id. The keepalives end a backend whose client has lost
/// power. These timeouts would end a wait for the disk, which a check must measure.
const SETUP: &str = "SET search_path = pg_catalog; \
    SELECT set_config(name, '0', false) FROM pg_settings WHERE name IN ('statement_timeout', \
    'idle_session_timeout', 'transaction_timeout', 'jit'); \
    SET client_min_messages = warning; \
    SET tcp_keepalives_idle = 10; SET tcp_keepalives_interval = 5; SET tcp_keepalives_count = 3; \
    SELECT pg_backend_pid()";

/// A condition on a row `a` of `pg_stat_get_activity`: whether its wait events are visible. Before
/// PostgreSQL 14, they depend on `track_activities`.
pub const SHOWS_WAITS: &str = "(a.state <> 'disabled' OR a.state IS NOT NULL \
    AND current_setting('server_version_num')::int >= 140000)";

/// The explanation if [`SHOWS_WAITS`] is not true.
pub const WAITS_HIDDEN: &str = "the wait events of its own session are not visible; check track_activities, \
    and that connect_address does not lead to a connection pool";

/// Why a session could not be opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoginFailure {
    /// The server accepts no connection.
    Unavailable(ProbeAnswer),
    /// The server runs, but this role cannot log in or use its session.
    Rejected(Rc<str>),
    /// The server runs, and a temporary condition has ended the login.
    Interrupted(Rc<str>),
}

impl From<StatementError> for LoginFailure {
    fn from(error: StatementError) -> Self {
        if error.is_temporary() {
            Self::Interrupted(error.to_string().into())
        } else {
            Self::Rejected(error.to_string().into())
        }
    }
}

impl From<ProbeOutcome> for LoginFailure {
    fn from(outcome: ProbeOutcome) -> Self {
        match (outcome.answer, outcome.login) {
            (ProbeAnswer::Accepting(_), Some(Login::Refused(error))) => {
                StatementError::Fatal(error).into()
            }
            (ProbeAnswer::Accepting(_), Some(Login::Failed(why))) if *why == *CLOSED => {
                Self::Interrupted(why)
            }
            (ProbeAnswer::Accepting(_), Some(Login::Failed(why)))
            | (ProbeAnswer::TlsFailed(why), _) => Self::Rejected(why),
            (answer, _) => Self::Unavailable(answer),
        }
    }
}

/// An authenticated session.
pub struct Session(Stream);

impl Session {
    /// Runs a simple query, and returns its last row.
    ///
    /// # Errors
    /// The query failed, or the session has ended.
    pub async fn run(&self, query: &str) -> Result<Row, StatementError> {
        self.exchange(query, &mut Response::default()).await
    }

    /// Runs a simple query, and returns all its rows.
    ///
    /// # Errors
    /// The query failed, or the session has ended.
    pub async fn rows(&self, query: &str) -> Result<Vec<Row>, StatementError> {
        let mut response = Response::default();
        let last = self.exchange(query, &mut response).await?;
        let mut rows = response.earlier_rows;
        rows.extend((!last.is_empty()).then_some(last));
        Ok(rows)
    }

    /// Runs a simple query, and returns its last row unless the server has warned about a commit's wait for
    /// the standby. That is the only sign that a cancel request has ended the wait.
    ///
    /// # Errors
    /// The query failed, or the session has ended.
    pub async fn commit(&self, query: &str) -> Result<Option<Row>, StatementError> {
        let mut response = Response::default();
        let row = self.exchange(query, &mut response).await?;
        Ok((!response.has_notice).then_some(row))
    }

    async fn exchange(&self, query: &str, response: &mut Response) -> Result<Row, StatementError> {
        let mut request = BytesMut::new();
        // Only fails on zero bytes, which no query has.
        let _ = frontend::query(query, &mut request);
        // After a failed write, read on: the server may have sent an error before it closed.
        let _ = self.0.write_all(&request).await;
        let mut buffer = [0; READ_BYTES];
        loop {
            let count = self.0.read(&mut buffer).await.unwrap_or(0);
            let Some(bytes @ [_, ..]) = buffer.get(..count) else {
                return Err(response.on_end());
            };
            if let Some(result) = response.on_bytes(bytes) {
                return result;
            }
        }
    }

    /// Ends the session without a message in the server's log.
    pub async fn close(self) {
        let mut request = BytesMut::new();
        frontend::terminate(&mut request);
        let close = async {
            let _ = self.0.write_all(&request).await;
            self.0.close().await
        };
        within(CLOSE_TIME_MAX, close).await;
    }
}

impl ProbeRunner {
    /// Returns a prepared session, and the process id of its backend. Updates `options.fallback` for
    /// the next login.
    ///
    /// # Errors
    /// The login or the preparation has failed.
    pub async fn open_session(
        &self,
        host: &Host,
        options: &mut ProbeOptions,
        on_progress: &dyn Fn(SessionProgress),
    ) -> Result<(Session, u32), LoginFailure> {
        let session = self.log_in_by_sslmode(host, options, on_progress).await;
        let session = session.map_err(|outcome| LoginFailure::from(*outcome))?;
        let row = session.run(SETUP).await?;
        let pid = row.first().and_then(|it| it.as_deref()?.parse().ok());
        let pid = pid.ok_or_else(|| LoginFailure::Rejected("unexpected query result".into()))?;
        Ok((session, pid))
    }

    /// Logs in, with the second transport of `sslmode` if the first is rejected.
    pub(in crate::probe) async fn log_in_by_sslmode(
        &self,
        host: &Host,
        options: &mut ProbeOptions,
        on_progress: &dyn Fn(SessionProgress),
    ) -> Result<Session, Box<ProbeOutcome>> {
        options.fallback.take_if(|it| !it.is_recent(Instant::now()));
        let (first, second) = transport::order(options.sslmode, options.fallback.is_some());
        let failed = match self.log_in(host, options, first, on_progress).await {
            Ok(session) => return Ok(session),
            Err(failed) => failed,
        };
        let is_rejected = transport::is_rejected(first, failed.protection, &failed.answer);
        let Some(second) = second.filter(|_| is_rejected) else {
            return Err(failed);
        };
        match self.log_in(host, options, second, on_progress).await {
            Ok(session) => {
                options.fallback = options.fallback.is_none().then(|| TransportFallback {
                    at: Instant::now(),
                    tls_failure: failed.tls_failure(),
                });
                Ok(session)
            }
            Err(other) if transport::is_better(&failed.answer, &other.answer) => Err(other),
            Err(_) => Err(failed),
        }
    }

    async fn log_in(
        &self,
        host: &Host,
        options: &ProbeOptions,
        transport: ProbeTransport,
        on_progress: &dyn Fn(SessionProgress),
    ) -> Result<Session, Box<ProbeOutcome>> {
        let failed = |answer| Box::new(ProbeOutcome::new(host.clone(), answer));
        let connected = self.connect(host, options, after(options.timeout)).await;
        let (stream, lock, _) = connected.map_err(failed)?;
        if !options.may_log_in(host, lock.address.ip()) {
            return Err(failed(ProbeAnswer::NoTarget(NOT_ALLOWED.into())));
        }
        drop(lock);
        on_progress(SessionProgress::Connected);
        stream
            .socket()
            .keep_alive(KEEPALIVE, KEEPALIVE, u32::from(u8::MAX / 2));
        stream.socket().set_user_timeout(SESSION_SILENCE_MAX);
        stream.socket().set_nodelay();
        let (deadline, on_response) = (after(SESSION_LOGIN_TIME_MAX), || {
            on_progress(SessionProgress::Responded);
        });
        let negotiated = negotiate(&stream, host, options, transport, deadline, &on_response).await;
        if let SslNegotiation::Unexpected(_) = negotiated.map_err(failed)? {
            let why = "it responded to the SSLRequest with an error or other data";
            return Err(failed(ProbeAnswer::NotPostgres(why.into())));
        }
        let conversation = Conversation::for_session(&options.identity);
        let talked = self
            .talk(&stream, conversation, deadline, &on_response)
            .await;
        let (outcome, _) =
            talked.map_err(|it| failed(ProbeAnswer::TlsFailed(it.to_string().into())))?;
        if let Some(Login::Queried { .. }) = outcome.login {
            self.record_login(host);
            return Ok(Session(stream));
        }
        let answer = outcome
            .answer
            .unwrap_or(ProbeAnswer::Silent { connected: true });
        Err(Box::new(ProbeOutcome {
            login: outcome.login,
            protection: Protection::of_stream(stream.is_tls(), &options.postgresql_tls),
            ..*failed(answer)
        }))
    }
}
