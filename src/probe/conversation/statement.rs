//! Parses the response to one simple query in an established session, without I/O. The server is
//! not trusted, so every length is bounded (S10).

use std::fmt;
use std::rc::Rc;

use bytes::{Buf as _, BytesMut};
use fallible_iterator::FallibleIterator as _;
use postgres_protocol::message::backend::{DataRowBody, Message};

use super::HEADER;
use crate::probe::{ServerError, verdict};
use crate::util::limits::{PG_MESSAGE_BYTES_MAX, PG_PROBE_BYTES_MAX};

/// The values of a query's last row, as printable text. Empty if the query returned no row.
pub type Row = Vec<Option<Rc<str>>>;

/// Why a query has no result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StatementError {
    /// The query failed, and the session continues.
    Failed(ServerError),
    /// The server has ended the session with this error.
    Fatal(ServerError),
    /// The connection was lost, or the server violated the protocol.
    Broken(&'static str),
}

impl StatementError {
    /// Returns the server's error, if it sent one.
    pub fn server_error(&self) -> Option<&ServerError> {
        match self {
            Self::Failed(error) | Self::Fatal(error) => Some(error),
            Self::Broken(_) => None,
        }
    }

    /// Returns `true` if the session has ended because another process of the server crashed.
    pub fn is_crash(&self) -> bool {
        matches!(self, Self::Fatal(error) if &*error.sqlstate == CRASH_SHUTDOWN)
    }

    /// Returns `true` if a new session may succeed without an operator.
    pub fn is_temporary(&self) -> bool {
        self.server_error().is_none_or(verdict::is_temporary)
    }

    /// Returns `true` if the session cannot run another query.
    pub fn ends_session(&self) -> bool {
        !matches!(self, Self::Failed(_))
    }
}

impl fmt::Display for StatementError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(error) | Self::Fatal(error) => error.fmt(f),
            Self::Broken(why) => f.write_str(why),
        }
    }
}

/// The SQLSTATE with which a backend exits after another has crashed. It arrives as a warning.
const CRASH_SHUTDOWN: &str = "57P02";

const MALFORMED: StatementError = StatementError::Broken("the server sent an invalid response");

/// The part of a response that has arrived.
#[derive(Debug, Default)]
pub struct Response {
    received: BytesMut,
    total: usize,
    row: Row,
    /// The rows before the last one.
    pub earlier_rows: Vec<Row>,
    error: Option<ServerError>,
    /// Whether the server has sent a warning that may concern a commit's wait for the standby. Others
    /// can accompany every commit, as before a transaction ID wraparound.
    pub has_notice: bool,
}

impl Response {
    /// Processes received bytes. Returns the result once it is complete.
    pub fn on_bytes(&mut self, bytes: &[u8]) -> Option<Result<Row, StatementError>> {
        self.total = self.total.saturating_add(bytes.len());
        if self.total > PG_PROBE_BYTES_MAX {
            return Some(Err(MALFORMED));
        }
        self.received.extend_from_slice(bytes);
        loop {
            let (tag, length) = self.received.first_chunk::<HEADER>()?.split_first()?;
            let length = usize::try_from(u32::from_be_bytes(length.try_into().ok()?)).ok()?;
            if !(4..=PG_MESSAGE_BYTES_MAX).contains(&length) {
                return Some(Err(MALFORMED));
            }
            if self.received.len() <= length {
                return None;
            }
            if !b"DENZ".contains(tag) {
                self.received.advance(length.saturating_add(1));
                continue;
            }
            match Message::parse(&mut self.received) {
                Ok(Some(Message::DataRow(row))) if let Some(row) = values(&row) => {
                    let earlier = std::mem::replace(&mut self.row, row);
                    self.earlier_rows
                        .extend((!earlier.is_empty()).then_some(earlier));
                }
                Ok(Some(Message::ErrorResponse(body)))
                    if let Some(error) = verdict::read(body.fields()) =>
                {
                    self.error = Some(error);
                }
                Ok(Some(Message::NoticeResponse(body))) => {
                    let notice = verdict::read(body.fields());
                    let routine = notice.as_ref().and_then(|it| it.routine.as_deref());
                    self.has_notice |= routine.is_none_or(|it| it.starts_with("SyncRep"));
                    let crash = notice.filter(|it| &*it.sqlstate == CRASH_SHUTDOWN);
                    self.error = self.error.take().or(crash);
                }
                Ok(Some(Message::ReadyForQuery(_))) => {
                    let error = self.error.take().map(StatementError::Failed);
                    return Some(error.map_or_else(|| Ok(std::mem::take(&mut self.row)), Err));
                }
                _ => return Some(Err(MALFORMED)),
            }
        }
    }

    /// Returns the result after the connection has ended.
    pub fn on_end(&mut self) -> StatementError {
        let lost = StatementError::Broken("the connection was lost");
        self.error.take().map_or(lost, StatementError::Fatal)
    }
}

fn values(row: &DataRowBody) -> Option<Row> {
    let value = |range: Option<_>| {
        Ok(range
            .and_then(|it| row.buffer().get(it))
            .map(verdict::printable))
    };
    row.ranges().map(value).collect().ok()
}
