//! The requests of etcd's JSON gateway that Patroni makes: path and body in, a typed request
//! out.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use pysyncobj::ids::LogIndex;
use serde::Deserialize;
use serde_json_core::de::from_slice;

use super::leases::LeaseId;
use super::response::Etcd3Error;
use crate::util::json::Object;

/// The 64-bit fields. etcd accepts each as a number or a string, and Patroni sends both forms.
const NUMBERS: [&str; 6] = [
    "TTL",
    "ID",
    "lease",
    "create_revision",
    "mod_revision",
    "start_revision",
];

/// A request of an etcd client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Etcd3Request {
    /// Lists the members' client URLs.
    ListMembers,
    /// Exchanges a user name and a password for a token.
    Authenticate {
        /// The user name.
        name: String,
        /// The password.
        password: String,
    },
    /// Grants a lease that expires `ttl` seconds after its last renewal.
    GrantLease {
        /// The time to live, in seconds.
        ttl: u32,
    },
    /// Renews a lease.
    KeepAlive(LeaseId),
    /// Reads keys.
    Range {
        /// The keys to read.
        keys: KeyRange,
        /// Whether the result must include every write that was acknowledged before the request.
        linearizable: bool,
    },
    /// Writes a key.
    Put(Put),
    /// Deletes keys.
    Delete(KeyRange),
    /// Writes or deletes a key if a condition holds.
    Transaction(Transaction),
    /// Reports all changes from a log entry on, until the client disconnects.
    Watch {
        /// The keys to watch.
        keys: KeyRange,
        /// The first entry to report. With `None`, only future changes are reported.
        from: Option<LogIndex>,
    },
}

/// One key, or all keys with a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyRange {
    /// This key.
    One(String),
    /// All keys with this prefix.
    Prefix(String),
}

impl KeyRange {
    /// Returns the text with which every key of the range begins.
    pub fn start(&self) -> &str {
        let (Self::One(key) | Self::Prefix(key)) = self;
        key
    }

    /// Returns `true` if the range includes the key.
    pub fn contains(&self, key: &str) -> bool {
        match self {
            Self::One(one) => key == one,
            Self::Prefix(prefix) => key.starts_with(prefix.as_str()),
        }
    }
}

/// A write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Put {
    /// The key.
    pub key: String,
    /// The value.
    pub value: String,
    /// The lease with which the key expires.
    pub lease: Option<LeaseId>,
}

/// A write with a condition on the same key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// The condition to check.
    pub condition: WriteCondition,
    /// The operation to perform if the condition is true.
    pub operation: Operation,
    /// The transaction to try if the condition is false.
    pub otherwise: Option<Box<Transaction>>,
}

/// A condition on the current state of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteCondition {
    /// The key does not exist.
    Absent,
    /// The key was last written by this entry.
    WrittenBy(LogIndex),
    /// The key has this value.
    Value(String),
}

/// The operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Writes the key.
    Put(Put),
    /// Deletes the key.
    Delete(String),
}

impl Operation {
    /// Returns the key that the operation changes.
    pub fn key(&self) -> &str {
        match self {
            Self::Put(put) => &put.key,
            Self::Delete(key) => key,
        }
    }
}

impl Etcd3Request {
    /// Reads the body of a POST to `path`.
    ///
    /// # Errors
    /// The body is not valid JSON, or is not a request that Patroni makes.
    pub fn parse(path: &str, body: &[u8]) -> Result<Self, Etcd3Error> {
        let body = &numbers_as_text(body);
        match path {
            "/v3/cluster/member/list" => Ok(Self::ListMembers),
            "/v3/auth/authenticate" => authenticate(body),
            "/v3/lease/grant" => match number(read::<GrantBody>(body)?.ttl)?.try_into() {
                Ok(ttl @ 1..) => Ok(Self::GrantLease { ttl }),
                _ => Err(Etcd3Error::Invalid("TTL must be from 1 to 4294967295")),
            },
            "/v3/lease/keepalive" => {
                let lease: LeaseBody = read(body)?;
                Ok(Self::KeepAlive(lease_id(lease.id)?))
            }
            "/v3/kv/range" => {
                let range: RangeBody = read(body)?;
                Ok(Self::Range {
                    keys: key_range(range.key, range.range_end)?,
                    linearizable: !range.serializable,
                })
            }
            "/v3/kv/put" => Ok(Self::Put(read::<PutBody>(body)?.parse()?)),
            "/v3/kv/deleterange" => {
                let range: DeleteBody = read(body)?;
                Ok(Self::Delete(key_range(range.key, range.range_end)?))
            }
            "/v3/kv/txn" => Ok(Self::Transaction(read::<TransactionBody>(body)?.parse()?)),
            "/v3/watch" => watch(read::<WatchBody>(body)?.create_request),
            _ => Err(Etcd3Error::UnknownPath),
        }
    }
}

/// Returns the body with quotes around the values of [`NUMBERS`], because our JSON parser accepts
/// only one type for each field.
fn numbers_as_text(body: &[u8]) -> Vec<u8> {
    let mut quoted = Vec::with_capacity(body.len());
    let mut follows_name = false;
    for part in body.split_inclusive(|byte| *byte == b'"') {
        let value = part.trim_ascii_start().strip_prefix(b":");
        let value = value.filter(|_| follows_name).unwrap_or_default();
        let value = value.trim_ascii_start();
        let digits = value.iter().take_while(|byte| byte.is_ascii_digit());
        match value.split_at_checked(digits.count()) {
            Some((digits @ [_, ..], rest)) => quoted.extend([b":\"", digits, b"\"", rest].concat()),
            _ => quoted.extend_from_slice(part),
        }
        let name = part.strip_suffix(b"\"");
        follows_name = NUMBERS.iter().any(|it| Some(it.as_bytes()) == name);
    }
    quoted
}

fn read<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Etcd3Error> {
    let (value, _) = from_slice(body).map_err(|_| Etcd3Error::Unsupported)?;
    Ok(value)
}

/// Parses an authentication request, the only one whose strings may contain escape sequences.
fn authenticate(body: &[u8]) -> Result<Etcd3Request, Etcd3Error> {
    let body = str::from_utf8(body).ok().and_then(Object::parse);
    let text = |name| body.as_ref()?.get(&[name]);
    let login = text("name").zip(text("password"));
    let (name, password) = login.ok_or(Etcd3Error::Unsupported)?;
    Ok(Etcd3Request::Authenticate { name, password })
}

fn watch(create: CreateWatch<'_>) -> Result<Etcd3Request, Etcd3Error> {
    if !create.filters.is_empty() {
        return Err(Etcd3Error::Unsupported);
    }
    let from = create.start_revision.map(number).transpose()?;
    Ok(Etcd3Request::Watch {
        keys: key_range(create.key, create.range_end)?,
        from: from.and_then(LogIndex::new),
    })
}

fn text(base64: &str) -> Result<String, Etcd3Error> {
    let bytes = BASE64.decode(base64);
    let text = bytes.ok().and_then(|bytes| String::from_utf8(bytes).ok());
    text.ok_or(Etcd3Error::Invalid(
        "keys and values must be UTF-8 in base64",
    ))
}

fn number(text: &str) -> Result<u64, Etcd3Error> {
    let wrong = Etcd3Error::Invalid("a revision, lease or TTL must be a number");
    text.parse().map_err(|_| wrong)
}

fn lease_id(text: &str) -> Result<LeaseId, Etcd3Error> {
    number(text).map(LeaseId)
}

fn key_range(key: &str, end: Option<&str>) -> Result<KeyRange, Etcd3Error> {
    let key = text(key)?;
    let Some(end) = end else {
        return Ok(KeyRange::One(key));
    };
    let end = text(end)?;
    let prefix_end = key.as_bytes().split_last().map(|(last, head)| {
        let mut end = head.to_vec();
        end.push(last.saturating_add(1));
        end
    });
    match prefix_end == Some(end.into_bytes()) {
        true => Ok(KeyRange::Prefix(key)),
        false => Err(Etcd3Error::Unsupported),
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GrantBody<'a> {
    #[serde(rename = "TTL")]
    ttl: &'a str,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LeaseBody<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RangeBody<'a> {
    key: &'a str,
    range_end: Option<&'a str>,
    #[serde(default)]
    serializable: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DeleteBody<'a> {
    key: &'a str,
    range_end: Option<&'a str>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PutBody<'a> {
    key: &'a str,
    #[serde(default)]
    value: &'a str,
    lease: Option<&'a str>,
}

impl PutBody<'_> {
    fn parse(&self) -> Result<Put, Etcd3Error> {
        let lease = self.lease.map(lease_id).transpose()?;
        Ok(Put {
            key: text(self.key)?,
            value: text(self.value)?,
            lease: lease.filter(|id| *id != LeaseId(0)),
        })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WatchBody<'a> {
    #[serde(borrow)]
    create_request: CreateWatch<'a>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CreateWatch<'a> {
    key: &'a str,
    range_end: Option<&'a str>,
    start_revision: Option<&'a str>,
    #[serde(default, borrow)]
    filters: Vec<&'a str>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TransactionBody<'a> {
    #[serde(borrow)]
    compare: Vec<Compare<'a>>,
    #[serde(borrow)]
    success: Vec<OperationBody<'a>>,
    #[serde(default, borrow)]
    failure: Vec<NestedBody<'a>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NestedBody<'a> {
    #[serde(borrow)]
    request_txn: NestedTransaction<'a>,
}

/// The alternative of a transaction. It cannot have an alternative itself.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NestedTransaction<'a> {
    #[serde(borrow)]
    compare: Vec<Compare<'a>>,
    #[serde(borrow)]
    success: Vec<OperationBody<'a>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Compare<'a> {
    key: &'a str,
    target: &'a str,
    create_revision: Option<&'a str>,
    mod_revision: Option<&'a str>,
    value: Option<&'a str>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OperationBody<'a> {
    #[serde(borrow)]
    request_put: Option<PutBody<'a>>,
    #[serde(borrow)]
    request_delete_range: Option<DeleteBody<'a>>,
}

impl TransactionBody<'_> {
    fn parse(&self) -> Result<Transaction, Etcd3Error> {
        let otherwise = match self.failure.as_slice() {
            [] => None,
            [NestedBody { request_txn }] => {
                let second = transaction(&request_txn.compare, &request_txn.success)?;
                Some(Box::new(second))
            }
            _ => return Err(Etcd3Error::Unsupported),
        };
        let first = transaction(&self.compare, &self.success)?;
        Ok(Transaction { otherwise, ..first })
    }
}

fn transaction(
    compare: &[Compare<'_>],
    success: &[OperationBody<'_>],
) -> Result<Transaction, Etcd3Error> {
    let ([compare], [operation]) = (compare, success) else {
        return Err(Etcd3Error::Unsupported);
    };
    let operation = operation.parse()?;
    if text(compare.key)? != operation.key() {
        return Err(Etcd3Error::Unsupported);
    }
    let condition = compare.condition()?;
    if matches!(
        (&condition, &operation),
        (WriteCondition::Absent, Operation::Delete(_))
    ) {
        // This would delete a missing key, which stops every PySyncObj node (H1).
        return Err(Etcd3Error::Unsupported);
    }
    Ok(Transaction {
        condition,
        operation,
        otherwise: None,
    })
}

impl Compare<'_> {
    fn condition(&self) -> Result<WriteCondition, Etcd3Error> {
        match (
            self.target,
            self.create_revision,
            self.mod_revision,
            self.value,
        ) {
            ("CREATE", Some("0"), None, None) => Ok(WriteCondition::Absent),
            ("MOD", None, Some(revision), None) => {
                let written_by = LogIndex::new(number(revision)?);
                Ok(written_by.map_or(WriteCondition::Absent, WriteCondition::WrittenBy))
            }
            ("VALUE", None, None, Some(value)) => Ok(WriteCondition::Value(text(value)?)),
            _ => Err(Etcd3Error::Unsupported),
        }
    }
}

impl OperationBody<'_> {
    fn parse(&self) -> Result<Operation, Etcd3Error> {
        match (&self.request_put, &self.request_delete_range) {
            (Some(put), None) => Ok(Operation::Put(put.parse()?)),
            (None, Some(delete)) => match key_range(delete.key, delete.range_end)? {
                KeyRange::One(key) => Ok(Operation::Delete(key)),
                KeyRange::Prefix(_) => Err(Etcd3Error::Unsupported),
            },
            _ => Err(Etcd3Error::Unsupported),
        }
    }
}

#[cfg(test)]
mod tests;
