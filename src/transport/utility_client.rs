//! Sends single requests of the utility protocol to a PySyncObj node or a pg-witness (spec 3.8).

use std::cell::{Cell, RefCell};
use std::fmt;
use std::io::ErrorKind;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::{LogIndex, Term};
use pysyncobj::message::{Append, AppendBody, Hello, Message, NextNodeIdx};
use pysyncobj::utility::{ExtendedStatus, MembersReply, StatusReply, UtilityRequest};
use pysyncobj::{Key, Session, Value};

use super::connection::{Closed, Connection};
use super::resolve;
use crate::reactor::{self, TcpStream, within};
use crate::util::bugs::{Bug, planted};
use crate::util::limits;

/// Why there was no reply.
#[derive(Debug)]
pub enum NoReply {
    /// There is no connection to the node.
    Unreachable(std::io::Error),
    /// The connection closed first. A PySyncObj node closes it without a reply if the request was
    /// encrypted with another password, or if the request crashes the node.
    Ended(Closed),
    /// No reply arrived in time.
    Late,
    /// The reply does not match the request.
    Malformed,
    /// A different node replied at this address, or a node that does not report its own address.
    AnotherNode(Option<Address>),
}

impl NoReply {
    /// Whether the node's host is up and nothing listens there.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Unreachable(error) if error.kind() == ErrorKind::ConnectionRefused)
    }
}

impl fmt::Display for NoReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(error) => write!(f, "cannot be reached: {error}"),
            Self::Ended(Closed::Lost(_)) => f.write_str(
                "closed the connection without a reply; check the Raft password, and that this is \
                 a Raft port",
            ),
            Self::Ended(closed) => write!(f, "did not send a valid reply: {closed}"),
            Self::Late => f.write_str("did not reply in time"),
            Self::Malformed => f.write_str("sent a reply that does not match the request"),
            Self::AnotherNode(Some(other)) => write!(f, "is answered by {other}"),
            Self::AnotherNode(None) => {
                f.write_str("is answered by a node that has no Raft address of its own")
            }
        }
    }
}

impl std::error::Error for NoReply {}

/// Sends the request and returns the reply, if one comes in time. Only send
/// what every Patroni node knows: `members`, `add`, `remove`, `status` (H2).
pub async fn ask(
    node: &Address,
    keys: &[Arc<Key>],
    request: UtilityRequest,
    limit: Duration,
) -> Option<Value> {
    ask_or_why(node, keys, request, limit).await.ok()
}

/// Requests a member's `status`. The reply must come from that member: a host name or a translated
/// address can lead to any other node, even to this one.
///
/// # Errors
/// There was no reply, or not by `node`.
pub async fn ask_status(
    node: &Address,
    keys: &[Arc<Key>],
    limit: Duration,
) -> Result<StatusReply, NoReply> {
    Ok(ask_extended_status(node, keys, limit).await?.reply)
}

/// As [`ask_status`], with the reports for the status display.
///
/// # Errors
/// There was no reply, or not by `node`.
pub async fn ask_extended_status(
    node: &Address,
    keys: &[Arc<Key>],
    limit: Duration,
) -> Result<ExtendedStatus, NoReply> {
    let reply = ask_or_why(node, keys, UtilityRequest::Status, limit).await?;
    let reply = ExtendedStatus::decode(&reply).map_err(|_| NoReply::Malformed)?;
    match &reply.reply.this {
        Some(this) if this == node || planted(Bug::AnothersStatus) => Ok(reply),
        other => Err(NoReply::AnotherNode(other.clone())),
    }
}

/// Requests the list of members from a member. The reply must come from it; see [`ask_status`].
///
/// # Errors
/// There was no reply, or not by `node`.
pub async fn ask_members(
    node: &Address,
    keys: &[Arc<Key>],
    limit: Duration,
) -> Result<MembersReply, NoReply> {
    let reply = ask_or_why(node, keys, UtilityRequest::Members, limit).await?;
    let reply = MembersReply::decode(&reply).map_err(|_| NoReply::Malformed)?;
    match reply.this() {
        Some(this) if this.address == *node || planted(Bug::AnothersStatus) => Ok(reply),
        other => Err(NoReply::AnotherNode(other.map(|m| m.address.clone()))),
    }
}

/// Returns the leader's term and last log index, from the first append that it sends to a new
/// read-only client (spec 3.9). `status` does not report them if the log was compacted.
///
/// # Errors
/// The node cannot be reached, or does not lead.
pub async fn ask_log_end(
    node: &Address,
    keys: &[Arc<Key>],
    limit: Duration,
) -> Result<(Term, LogIndex), NoReply> {
    let end =
        |append: &Append| end_of(append).map_or(ControlFlow::Continue(None), ControlFlow::Break);
    read_log(node, keys, limit, end).await
}

/// Reads the leader's log as a read-only client. For each append, `on_append` returns either the
/// result or an optional reply.
///
/// # Errors
/// The node cannot be reached, or does not lead.
pub async fn read_log<T>(
    node: &Address,
    keys: &[Arc<Key>],
    limit: Duration,
    on_append: impl Fn(&Append) -> ControlFlow<T, Option<NextNodeIdx>>,
) -> Result<T, NoReply> {
    let on_message = |message, connection: &Connection| {
        let Message::AppendEntries(append) = message else {
            return None;
        };
        let step = on_append(&append);
        if let ControlFlow::Continue(Some(answer)) = step {
            connection.send(&Message::NextNodeIdx(answer));
        }
        step.break_value()
    };
    as_read_only_client(node, keys, limit, on_message).await
}

/// Connects as a read-only client (spec 3.9), and passes each message to `on_message` until that
/// returns a result.
///
/// # Errors
/// The node cannot be reached, or there is no result within `limit`.
pub async fn as_read_only_client<T>(
    node: &Address,
    keys: &[Arc<Key>],
    limit: Duration,
    on_message: impl Fn(Message, &Connection) -> Option<T>,
) -> Result<T, NoReply> {
    let attempts = each_key(keys, async |key| {
        let stream = resolve::connect(node).await.map_err(NoReply::Unreachable)?;
        let session = Session::dial(Hello::ReadOnly, key, reactor::draw(), reactor::draw);
        first(stream, session, |value, connection| {
            on_message(Message::decode(&value).ok()?, connection)
        })
        .await
    });
    limited(attempts, limit).await
}

/// Returns the leader's term and the last log index that an append shows.
fn end_of(append: &Append) -> Option<(Term, LogIndex)> {
    let AppendBody::Entries { prev, entries } = &append.body else {
        return None;
    };
    let last = entries.last().map(|entry| entry.id.index);
    let end = last.or(prev.map(|prev| prev.index))?;
    Some((append.term, end))
}

/// As [`ask`], with the reason when there is no reply.
///
/// # Errors
/// With the last key that was tried there was none.
pub async fn ask_or_why(
    node: &Address,
    keys: &[Arc<Key>],
    request: UtilityRequest,
    limit: Duration,
) -> Result<Value, NoReply> {
    let attempts = each_key(keys, async |key| {
        let stream = resolve::connect(node).await.map_err(NoReply::Unreachable)?;
        let session = Session::dial(
            Hello::Utility(request.clone()),
            key,
            reactor::draw(),
            reactor::draw,
        );
        first(stream, session, |value, _| Some(value)).await
    });
    limited(attempts, limit).await
}

/// Sends requests over one connection: `request`, and then whichever `on_reply` returns for each
/// reply, until it returns `None`.
///
/// # Errors
/// A reply is missing, or all of them together take longer than `limit`.
pub async fn ask_in_turn(
    node: &Address,
    keys: &[Arc<Key>],
    request: UtilityRequest,
    on_reply: impl Fn(Value) -> Option<UtilityRequest>,
    limit: Duration,
) -> Result<(), NoReply> {
    // Another key is tried only for the first request, so that none is sent out of order.
    let is_answered = Cell::new(false);
    let attempts = each_key(keys, async |key| {
        if is_answered.get() {
            return Err(NoReply::Late);
        }
        let stream = resolve::connect(node).await.map_err(NoReply::Unreachable)?;
        let hello = Hello::Utility(request.clone());
        let session = Session::dial(hello, key, reactor::draw(), reactor::draw);
        first(stream, session, |reply, connection| {
            is_answered.set(true);
            let Some(next) = on_reply(reply) else {
                return Some(());
            };
            connection.send(&next);
            None
        })
        .await
    });
    limited(attempts, limit).await
}

/// Requests that a node add or remove a member. Returns when it has replied, or after `limit`.
///
/// The connection stays open until the node has replied (H32).
pub async fn ask_for_change(
    node: &Address,
    keys: &[Arc<Key>],
    request: UtilityRequest,
    limit: Duration,
) {
    let (node, keys) = (node.clone(), keys.to_vec());
    let asked = reactor::spawn_detached(async move {
        let timeout = if planted(Bug::ChangeRequestClosed) {
            limit
        } else {
            limits::CHANGE_TIME_MAX
        };
        let _ = ask(&node, &keys, request, timeout).await;
    });
    within(limit, asked).await;
}

/// Tries each key in turn, because the node may have the old password during a password change.
async fn each_key<T>(
    keys: &[Arc<Key>],
    attempt: impl AsyncFn(Option<Arc<Key>>) -> Result<T, NoReply>,
) -> Result<T, NoReply> {
    let one_each = keys.iter().cloned().map(Some);
    let none = keys.is_empty().then_some(None);
    let mut last = NoReply::Late;
    for key in one_each.chain(none) {
        match attempt(key).await {
            Ok(reply) => return Ok(reply),
            Err(error) => last = error,
        }
    }
    Err(last)
}

async fn limited<T>(
    attempts: impl Future<Output = Result<T, NoReply>>,
    limit: Duration,
) -> Result<T, NoReply> {
    within(limit, attempts).await.unwrap_or(Err(NoReply::Late))
}

/// Returns the first value that `wanted` accepts, and closes the connection.
async fn first<T>(
    stream: TcpStream,
    session: Session,
    wanted: impl Fn(Value, &Connection) -> Option<T>,
) -> Result<T, NoReply> {
    let connection = Connection::new(stream, session);
    let found = RefCell::new(None);
    let closed = connection
        .serve(|value| {
            let is_open = found.borrow().is_none();
            if is_open && let Some(value) = wanted(value, &connection) {
                *found.borrow_mut() = Some(value);
                connection.close();
            }
            std::future::ready(())
        })
        .await;
    found.take().ok_or(NoReply::Ended(closed))
}
