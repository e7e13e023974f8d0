//! Utility requests and their replies (spec 3.8). Operators, starting members and
//! `syncobj_admin` use them.

use std::fmt::{self, Write as _};
use std::sync::Arc;

pub use self::status::{
    ClientUrl, ExtendedStatus, Latencies, MissingPasswords, NodeState, PG_WITNESS, PartnerStatus,
    PasswordReport, SERVES_ETCD3, StatusReply, closes_silent_links, is_authority, is_of_witness,
    keeps_its_term,
};
use super::error::MessageError;
use super::pickle::{Encode, PickleWriter};
use super::value::Value;
use crate::address::Address;

use crate::limits::ENTRIES_MAX;

mod status;

/// A decoded utility request. Decoding never fails, so every list gets a reply (an
/// unknown one crashes a Python node, H2).
#[derive(Debug, Clone, PartialEq)]
pub enum UtilityRequest {
    /// Lists the members. Only Patroni's nodes support it.
    Members,
    /// Returns the state of the node.
    Status,
    /// Adds a member.
    Add(MemberTarget),
    /// Removes a member.
    Remove(MemberTarget),
    /// Enables a version of the replicated code; Patroni has only version 0.
    SetVersion(i64),
    /// Transfers leadership to the named member, or to the best one (>= 0.3.16).
    Transfer(Option<Address>),
    /// Sends a part of a new program to a board; for pg-witness alone.
    Update(ProgramPart),
    /// Asks a board what it has made of the last program; for pg-witness alone.
    UpdateReceipt,
    /// Sends a part of an operator's signed request to an appliance; for pg-witness alone.
    Remote(ProgramPart),
    /// Asks an appliance for its challenge and the outcome of the last such request; for pg-witness alone.
    RemoteState,
    /// Tests for this many milliseconds whether the host of a member responds; for pg-witness alone.
    Reach(Address, u64),
    /// Tests whether the PostgreSQL server with this name in Patroni responds; for pg-witness alone.
    Knock(String),
    /// Asks for the node's Raft state, from this byte on; for pg-witness alone.
    SavedState(u64),
    /// Anything else.
    Unknown,
}

/// A part of a program with its signature (`pg_witness::appliance::update`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProgramPart {
    /// Where it begins, in bytes.
    pub offset: u64,
    /// The length of all parts together.
    pub total: u64,
    /// Its bytes.
    pub bytes: Arc<[u8]>,
}

impl ProgramPart {
    fn from_items(items: &[Value]) -> Option<Self> {
        let Value::Bytes(bytes) = items.get(3)? else {
            return None;
        };
        Some(Self {
            offset: count(items.get(1))?,
            total: count(items.get(2))?,
            bytes: bytes.clone(),
        })
    }

    fn write(&self, word: &str, w: &mut PickleWriter<'_>) {
        w.str(word);
        w.uint(self.offset);
        w.uint(self.total);
        w.bytes(&self.bytes);
    }
}

/// The member that a request names.
#[derive(Debug, Clone, PartialEq)]
pub enum MemberTarget {
    /// A valid address.
    Address(Address),
    /// None: every run of `patronictl` sends `['add', None]`.
    None,
    /// Another text, or `?` for any other type.
    Odd(String),
}

impl MemberTarget {
    fn from_value(value: Option<&Value>) -> Self {
        match value {
            Some(Value::None) => Self::None,
            Some(Value::Str(text)) => {
                let text = text.as_str().unwrap_or("?");
                match text.parse() {
                    Ok(address) => Self::Address(address),
                    Err(_) => Self::Odd(text.chars().take(300).collect()),
                }
            }
            _ => Self::Odd("?".into()),
        }
    }

    /// Python's reply to `add` with an invalid address.
    pub fn complaint(&self) -> Option<&'static str> {
        match self {
            Self::Address(_) => None,
            Self::None => Some("'NoneType' object has no attribute 'rsplit'"),
            Self::Odd(_) => Some("not enough values to unpack (expected 2, got 1)"),
        }
    }
}

impl fmt::Display for MemberTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::None => f.write_str("None"),
            Self::Odd(text) => f.write_str(text),
        }
    }
}

impl UtilityRequest {
    pub(super) fn from_items(items: &[Value]) -> Self {
        let word = items.first().and_then(Value::as_str);
        let argument = items.get(1);
        match word {
            Some("members") => Self::Members,
            Some("status") => Self::Status,
            Some("add") => Self::Add(MemberTarget::from_value(argument)),
            Some("remove") => Self::Remove(MemberTarget::from_value(argument)),
            Some("set_version") => match argument.and_then(Value::as_int) {
                Some(version) => Self::SetVersion(version),
                None => Self::Unknown,
            },
            Some("transfer") => match argument.and_then(Value::as_str) {
                Some("") => Self::Transfer(None),
                Some(text) => match text.parse() {
                    Ok(address) => Self::Transfer(Some(address)),
                    Err(_) => Self::Unknown,
                },
                None => Self::Unknown,
            },
            Some("update") => ProgramPart::from_items(items).map_or(Self::Unknown, Self::Update),
            Some("remote") => ProgramPart::from_items(items).map_or(Self::Unknown, Self::Remote),
            Some("remote_state") => Self::RemoteState,
            Some("update_receipt") => Self::UpdateReceipt,
            Some("saved_state") => count(argument).map_or(Self::Unknown, Self::SavedState),
            Some("knock") => match argument.and_then(Value::as_str) {
                Some(server) => Self::Knock(server.chars().take(300).collect()),
                None => Self::Unknown,
            },
            Some("reach") => match (MemberTarget::from_value(argument), count(items.get(2))) {
                (MemberTarget::Address(member), Some(time_ms)) => Self::Reach(member, time_ms),
                _ => Self::Unknown,
            },
            _ => Self::Unknown,
        }
    }

    /// The reply to a request that succeeded or failed: `SUCCESS ADD host:port`, `FAIL
    /// TRANSFER ` (with its trailing space).
    pub fn outcome(&self, success: bool) -> String {
        let mut text = String::from(if success { "SUCCESS" } else { "FAIL" });
        // Writing to a String cannot fail.
        let _ = match self {
            Self::Members => write!(text, " MEMBERS"),
            Self::Status => write!(text, " STATUS"),
            Self::Add(target) => write!(text, " ADD {target}"),
            Self::Remove(target) => write!(text, " REMOVE {target}"),
            Self::SetVersion(version) => write!(text, " SET_VERSION {version}"),
            Self::Transfer(Some(address)) => write!(text, " TRANSFER {address}"),
            Self::Transfer(None) => write!(text, " TRANSFER "),
            Self::Update(part) | Self::Remote(part) => write!(text, " UPDATE {}", part.offset),
            Self::RemoteState => write!(text, " REMOTE_STATE "),
            Self::UpdateReceipt => write!(text, " UPDATE_RECEIPT "),
            Self::Reach(member, _) => write!(text, " REACH {member}"),
            Self::Knock(server) => write!(text, " KNOCK {server}"),
            Self::SavedState(offset) => write!(text, " SAVED_STATE {offset}"),
            Self::Unknown => write!(text, " UNKNOWN"),
        };
        text
    }
}

/// The reply to `set_version`; only version 0 succeeds.
pub fn set_version_reply(version: i64) -> String {
    if version == 0 {
        return UtilityRequest::SetVersion(0).outcome(true);
    }
    format!("wrong version, current version is 0, requested version is {version}")
}

impl Encode for UtilityRequest {
    fn encode(&self, w: &mut PickleWriter<'_>) {
        w.list();
        match self {
            Self::Members => w.str("members"),
            Self::Status => w.str("status"),
            Self::Add(target) => write_target(w, "add", target),
            Self::Remove(target) => write_target(w, "remove", target),
            Self::SetVersion(version) => {
                w.str("set_version");
                w.int(*version);
            }
            Self::Transfer(to) => {
                w.str("transfer");
                w.str(to.as_ref().map_or("", Address::as_str));
            }
            Self::Update(part) => part.write("update", w),
            Self::Remote(part) => part.write("remote", w),
            Self::RemoteState => w.str("remote_state"),
            Self::UpdateReceipt => w.str("update_receipt"),
            Self::Reach(member, time_ms) => {
                w.str("reach");
                w.str(member.as_str());
                w.uint(*time_ms);
            }
            Self::Knock(server) => {
                w.str("knock");
                w.str(server);
            }
            Self::SavedState(offset) => {
                w.str("saved_state");
                w.uint(*offset);
            }
            // Never constructed for sending: it would crash a Python node (H2). Every
            // node answers `status`.
            Self::Unknown => w.str("status"),
        }
        w.end_list();
    }
}

fn write_target(w: &mut PickleWriter<'_>, word: &str, target: &MemberTarget) {
    w.str(word);
    match target {
        MemberTarget::Address(address) => w.str(address.as_str()),
        MemberTarget::None => w.none(),
        MemberTarget::Odd(text) => w.str(text),
    }
}

/// One member in the reply to `members`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// The member.
    pub address: Address,
    /// True if the replying node considers it the leader.
    pub leader: bool,
    /// True if the replying node is connected to it; always true for the node itself.
    pub connected: bool,
}

/// The reply to `members`. The replying node is last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembersReply(pub Vec<MemberStatus>);

impl MembersReply {
    /// The replying node.
    pub fn this(&self) -> Option<&MemberStatus> {
        self.0.last()
    }

    /// Decodes a peer's reply.
    ///
    /// # Errors
    /// The value is not a list of members; a peer may also reply with text.
    pub fn decode(value: &Value) -> Result<Self, MessageError> {
        const MALFORMED: MessageError = MessageError::Field("members");
        let items = value.as_seq().ok_or(MALFORMED)?;
        if items.len() > ENTRIES_MAX {
            return Err(MessageError::TooManyEntries);
        }
        let member = |item: &Value| {
            Ok(MemberStatus {
                address: address(item.get("addr")).ok_or(MALFORMED)?,
                leader: item.get("leader").is_some_and(Value::truthy),
                connected: item.get("status").is_some_and(Value::truthy),
            })
        };
        items.iter().map(member).collect::<Result<_, _>>().map(Self)
    }
}

impl Encode for MembersReply {
    fn encode(&self, w: &mut PickleWriter<'_>) {
        w.list();
        for member in &self.0 {
            w.dict();
            w.str("addr");
            w.str(member.address.as_str());
            w.str("leader");
            w.bool(member.leader);
            w.str("status");
            w.int(connection(member.connected));
            w.end_dict();
        }
        w.end_list();
    }
}

fn write_address(w: &mut PickleWriter<'_>, address: Option<&Address>) {
    match address {
        Some(address) => w.str(address.as_str()),
        None => w.none(),
    }
}

/// PySyncObj's connection state: 2 for connected, 0 for not.
fn connection(connected: bool) -> i64 {
    if connected { 2 } else { 0 }
}

fn count(value: Option<&Value>) -> Option<u64> {
    value?.as_int().and_then(|count| u64::try_from(count).ok())
}

fn text(value: Option<&Value>) -> Option<&str> {
    match value? {
        Value::Node(id) => id.as_str(),
        other => other.as_str(),
    }
}

fn address(value: Option<&Value>) -> Option<Address> {
    text(value)?.parse().ok()
}
