//! The reply to `status` (spec 3.8).

use super::{address, connection, count, text, write_address};
use crate::address::Address;
use crate::error::MessageError;
use crate::ids::Term;
use crate::pickle::{Encode, PickleWriter};
use crate::value::Value;

/// A node's role, as `status` encodes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeState {
    /// 0
    Follower,
    /// 1
    Candidate,
    /// 2
    Leader,
}

impl NodeState {
    /// The word for it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
        }
    }
}

/// A partner in a `status` reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartnerStatus {
    /// The partner.
    pub address: Address,
    /// True if the replying node is connected to it.
    pub connected: bool,
    /// Next index to send to it; only from a leader.
    pub next: Option<u64>,
    /// Last index that it is known to hold; only from a leader.
    pub matched: Option<u64>,
}

/// Where a pg-witness serves etcd clients of other machines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientUrl {
    /// Of characters that need no escape in JSON.
    pub url: String,
    /// Equal among those that accept the same user and password.
    pub login: u16,
    /// Shows that a server has reported `url`, if that server has the secret of the seal.
    pub seal: Option<String>,
}

impl ClientUrl {
    /// Returns `true` if a client of this store can use `other` with the same settings.
    pub fn is_compatible(&self, other: &Self) -> bool {
        let is_tls = |it: &Self| it.url.starts_with("https:");
        self.login == other.login && is_tls(self) == is_tls(other)
    }

    fn decode(status: &Value) -> Option<Self> {
        let url = status.get("etcd3_url")?.as_str()?;
        let place = url
            .strip_prefix("http://")
            .or(url.strip_prefix("https://"))?;
        let login = status.get("etcd3_login")?.as_int()?.try_into().ok()?;
        let seal = status.get("etcd3_seal").and_then(Value::as_str);
        is_authority(place).then(|| Self {
            url: url.to_owned(),
            login,
            seal: seal
                .filter(|it| it.len() <= SEAL_BYTES_MAX)
                .map(String::from),
        })
    }
}

/// Returns `true` if `text` has only the length and the characters of a `host:port`.
pub fn is_authority(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || ".:-_[]".contains(c);
    (1..=PLACE_BYTES_MAX).contains(&text.len()) && text.chars().all(is_plain)
}

/// The longest seal that is kept.
const SEAL_BYTES_MAX: usize = 512;

/// The longest name of a host, and a port.
const PLACE_BYTES_MAX: usize = 253 + 6;

/// Prefix of the version that pg-witness reports.
pub const PG_WITNESS: &str = "pg-witness";

/// Suffix of it where Patroni uses the store through this member, which is then the member
/// of a data node and no witness.
pub const SERVES_ETCD3: &str = " (etcd3)";

/// True if a node that reports this version is a witness.
pub fn is_of_witness(version: &str) -> bool {
    version.starts_with(PG_WITNESS) && !version.ends_with(SERVES_ETCD3)
}

/// The first pysyncobj that keeps its term over a restart, serves `transfer` and obeys `timeout_now`
/// (spec 5.7, H7).
const KEEPS_ITS_TERM: [u32; 3] = [0, 3, 16];

/// Whether a node that reports this version keeps its term over a restart, and can hand leadership
/// over; none if that is no release of pysyncobj.
pub fn keeps_its_term(version: &str) -> Option<bool> {
    Some(release(version)? >= KEEPS_ITS_TERM)
}

/// Whether a node that reports this version closes a silent link when it sends over it (spec 1.5).
pub fn closes_silent_links(version: &str) -> bool {
    release(version).is_none_or(|release| release >= [0, 3, 12])
}

fn release(version: &str) -> Option<[u32; 3]> {
    let mut parts = version.split('.').map(|part| part.parse::<u32>().ok());
    Some([parts.next()??, parts.next()??, parts.next()??])
}

/// The passwords that a pg-witness with an `etcd3` port lacks, and that its configuration does not decline.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MissingPasswords {
    /// True if the Raft traffic has no password.
    pub raft: bool,
    /// True if the `etcd3` port has no login.
    pub etcd3: bool,
}

/// The reply to `status`, with one field for each key. Decoding requires `raft_term`,
/// `commit_idx` and `log_len`; all other keys are optional.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusReply {
    /// Version of pysyncobj that the node reports.
    pub version: String,
    /// Address of the node; none for a read-only one.
    pub this: Option<Address>,
    /// Its role.
    pub state: NodeState,
    /// The leader that it follows.
    pub leader: Option<Address>,
    /// True if it is connected to a majority (>= 0.3.11).
    pub has_quorum: bool,
    /// False if it says that it has no vote, because it has lost its state or all others have. Only
    /// pg-witness does.
    pub has_vote: bool,
    /// True if `leader` has been silent for so long that this node would vote for another. Only
    /// pg-witness reports it, and only in a group without PySyncObj members.
    pub leader_is_silent: bool,
    /// The code of a fault of its disk. Only pg-witness reports it.
    pub disk_fault: Option<String>,
    /// Where it serves etcd clients of other machines. Only pg-witness does.
    pub etcd3: Option<ClientUrl>,
    /// The passwords that it lacks. Only pg-witness reports them.
    pub missing_passwords: MissingPasswords,
    /// The other members.
    pub partners: Vec<PartnerStatus>,
    /// Read-only clients: id, and whether they are connected.
    pub readonly: Vec<(String, bool)>,
    /// Number of entries in the log, without compacted ones.
    pub log_len: u64,
    /// Index of the last applied entry.
    pub last_applied: u64,
    /// Commit index.
    pub commit_idx: u64,
    /// Current term.
    pub raft_term: Term,
    /// The leader's commit index, if known.
    pub leader_commit_idx: Option<u64>,
    /// Seconds since the node started.
    pub uptime_s: u64,
    /// Latest version of the replicated code on this node.
    pub self_code_version: i64,
    /// Enabled version of the replicated code.
    pub enabled_code_version: i64,
}

const PARTNER: &str = "partner_node_status_server_";
const READONLY: &str = "readonly_node_status_server_";
const NEXT: &str = "next_node_idx_server_";
const ROUND_TRIP: &str = "round_trip_ms_server_";
const AMBIGUOUS: &str = "ambiguous_server_";
const MATCH: &str = "match_idx_server_";

impl StatusReply {
    /// True if the node reports that it is a witness.
    pub fn is_of_witness(&self) -> bool {
        is_of_witness(&self.version)
    }

    /// Decodes a peer's reply.
    ///
    /// # Errors
    /// The value is not a dict, or lacks a required key.
    pub fn decode(value: &Value) -> Result<Self, MessageError> {
        let Value::Dict(pairs) = value else {
            return Err(MessageError::NotMessage);
        };
        let need = |name| count(value.get(name)).ok_or(MessageError::Field(name));
        let term = Term::new(need("raft_term")?).ok_or(MessageError::Field("raft_term"))?;
        let code = |name| value.get(name).and_then(Value::as_int).unwrap_or(0);
        let mut partners = Vec::new();
        let mut readonly = Vec::new();
        for (key, status) in pairs.iter() {
            let Some(key) = key.as_str() else { continue };
            if let Some(Ok(address)) = key.strip_prefix(PARTNER).map(str::parse::<Address>) {
                let of = |prefix: &str| count(value.get(&format!("{prefix}{address}")));
                partners.push(PartnerStatus {
                    connected: status.truthy(),
                    next: of(NEXT),
                    matched: of(MATCH),
                    address,
                });
            } else if let Some(id) = key.strip_prefix(READONLY) {
                readonly.push((id.to_owned(), status.truthy()));
            }
            // Bounds the work: looking up a partner's indices scans the whole dict.
            if partners.len() + readonly.len() > PARTNERS_MAX {
                return Err(MessageError::TooManyEntries);
            }
        }
        Ok(Self {
            version: text(value.get("version")).unwrap_or_default().to_owned(),
            this: address(value.get("self")),
            state: match code("state") {
                1 => NodeState::Candidate,
                2 => NodeState::Leader,
                _ => NodeState::Follower,
            },
            leader: address(value.get("leader")),
            has_quorum: value.get("has_quorum").is_some_and(Value::truthy),
            has_vote: value.get("has_vote").is_none_or(Value::truthy),
            leader_is_silent: value.get("leader_is_silent").is_some_and(Value::truthy),
            disk_fault: text(value.get("disk_fault")).map(str::to_owned),
            etcd3: ClientUrl::decode(value),
            missing_passwords: MissingPasswords {
                raft: value.get("lacks_raft_password").is_some_and(Value::truthy),
                etcd3: value.get("lacks_etcd3_login").is_some_and(Value::truthy),
            },
            partners,
            readonly,
            log_len: need("log_len")?,
            last_applied: count(value.get("last_applied")).unwrap_or(0),
            commit_idx: need("commit_idx")?,
            raft_term: term,
            leader_commit_idx: count(value.get("leader_commit_idx")),
            uptime_s: count(value.get("uptime")).unwrap_or(0),
            self_code_version: code("self_code_version"),
            enabled_code_version: code("enabled_code_version"),
        })
    }
}

/// Maximum number of partners and clients in a `status` reply.
const PARTNERS_MAX: usize = 64;

/// The recent medians that a node has measured. Only pg-witness reports them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Latencies {
    /// The duration of a durable write to its disk.
    pub sync_ms: Option<u16>,
    /// The round trip to each of its partners.
    pub round_trips_ms: Vec<(Address, u16)>,
    /// The partners that do not reply to it, and whose address another of its clusters uses too.
    pub ambiguous: Vec<Address>,
}

impl Latencies {
    fn decode(status: &Value, partners: &[PartnerStatus]) -> Self {
        let ms = |key: &str| u16::try_from(count(status.get(key))?).ok();
        let round_trip = |PartnerStatus { address, .. }: &PartnerStatus| {
            Some((address.clone(), ms(&format!("{ROUND_TRIP}{address}"))?))
        };
        let addresses = partners.iter().map(|it| it.address.clone());
        let is_ambiguous = |address: &Address| ms(&format!("{AMBIGUOUS}{address}")) == Some(1);
        Self {
            ambiguous: addresses.filter(is_ambiguous).collect(),
            sync_ms: ms("sync_ms"),
            round_trips_ms: partners.iter().filter_map(round_trip).collect(),
        }
    }

    fn encode_entries(&self, w: &mut PickleWriter<'_>) {
        if let Some(ms) = self.sync_ms {
            w.str("sync_ms");
            w.uint(ms.into());
        }
        for (partner, ms) in &self.round_trips_ms {
            w.str(&format!("{ROUND_TRIP}{partner}"));
            w.uint((*ms).into());
        }
        for partner in &self.ambiguous {
            w.str(&format!("{AMBIGUOUS}{partner}"));
            w.uint(1);
        }
    }
}

/// The progress of a change of the password. Only pg-witness reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PasswordReport {
    /// True if the node's password has changed since it started, so that it may have older connections.
    pub is_reloaded: bool,
    /// The code of the step that remains, if the node has replaced a host.
    pub remaining_step: Option<Box<str>>,
}

impl PasswordReport {
    fn decode(status: &Value) -> Self {
        let step = text(status.get("replacement_step")).filter(|it| it.len() <= CODE_BYTES_MAX);
        Self {
            is_reloaded: status.get("password_reloaded").is_some_and(Value::truthy),
            remaining_step: step.map(Into::into),
        }
    }

    fn encode_entries(&self, w: &mut PickleWriter<'_>) {
        if self.is_reloaded {
            w.str("password_reloaded");
            w.bool(true);
        }
        if let Some(step) = &self.remaining_step {
            w.str("replacement_step");
            w.str(step);
        }
    }
}

const CODE_BYTES_MAX: usize = 32;

/// The reply to `status` with the reports that only pg-witness sends and reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExtendedStatus {
    /// The Raft state.
    pub reply: StatusReply,
    /// The certificates at the node's `etcd3` port, as JSON. Only pg-witness reports them.
    pub certificates: Option<String>,
    /// The PostgreSQL primaries of the node's group, as JSON. It is sent only after a recovery.
    pub primaries: Option<String>,
    /// The speed of the node's disk and links.
    pub latencies: Latencies,
    /// The state of the node's password.
    pub password: PasswordReport,
    /// True if the node is a witness to which a leader may send its entries in batches.
    pub takes_batches: bool,
    /// True if that witness needs no heartbeats between two batches.
    pub takes_pauses: bool,
}

impl ExtendedStatus {
    /// Decodes a peer's reply.
    ///
    /// # Errors
    /// See [`StatusReply::decode`].
    pub fn decode(value: &Value) -> Result<Self, MessageError> {
        let reply = StatusReply::decode(value)?;
        Ok(Self {
            latencies: Latencies::decode(value, &reply.partners),
            password: PasswordReport::decode(value),
            takes_batches: value.get("takes_batches").is_some_and(Value::truthy),
            takes_pauses: value.get("takes_pauses").is_some_and(Value::truthy),
            reply,
            certificates: text(value.get("etcd3_certificates")).map(Into::into),
            primaries: text(value.get("primaries")).map(Into::into),
        })
    }
}

impl Encode for ExtendedStatus {
    fn encode(&self, w: &mut PickleWriter<'_>) {
        w.dict();
        self.reply.encode_entries(w);
        self.latencies.encode_entries(w);
        self.password.encode_entries(w);
        let flags = [
            ("takes_batches", self.takes_batches),
            ("takes_pauses", self.takes_pauses),
        ];
        for (key, _) in flags.into_iter().filter(|(_, is_set)| *is_set) {
            w.str(key);
            w.bool(true);
        }
        if let Some(certificates) = &self.certificates {
            w.str("etcd3_certificates");
            w.str(certificates);
        }
        if let Some(primaries) = &self.primaries {
            w.str("primaries");
            w.str(primaries);
        }
        w.end_dict();
    }
}

impl Encode for StatusReply {
    fn encode(&self, w: &mut PickleWriter<'_>) {
        w.dict();
        self.encode_entries(w);
        w.end_dict();
    }
}

impl StatusReply {
    /// Writes addresses as text: readers of a status only print them (spec 3.8).
    fn encode_entries(&self, w: &mut PickleWriter<'_>) {
        let entry = |w: &mut PickleWriter<'_>, name: &str, number: u64| {
            w.str(name);
            w.uint(number);
        };
        let len = |len: usize| u64::try_from(len).unwrap_or(u64::MAX);
        w.str("version");
        w.str(&self.version);
        w.str("revision");
        w.str("deprecated");
        w.str("self");
        write_address(w, self.this.as_ref());
        w.str("state");
        w.int(match self.state {
            NodeState::Follower => 0,
            NodeState::Candidate => 1,
            NodeState::Leader => 2,
        });
        w.str("leader");
        write_address(w, self.leader.as_ref());
        w.str("has_quorum");
        w.bool(self.has_quorum);
        if !self.has_vote {
            w.str("has_vote");
            w.bool(false);
        }
        if self.leader_is_silent {
            w.str("leader_is_silent");
            w.bool(true);
        }
        if let Some(fault) = &self.disk_fault {
            w.str("disk_fault");
            w.str(fault);
        }
        if let Some(ClientUrl { url, login, seal }) = &self.etcd3 {
            w.str("etcd3_url");
            w.str(url);
            entry(w, "etcd3_login", u64::from(*login));
            if let Some(seal) = seal {
                w.str("etcd3_seal");
                w.str(seal);
            }
        }
        let MissingPasswords { raft, etcd3 } = self.missing_passwords;
        for (key, is_missing) in [("lacks_raft_password", raft), ("lacks_etcd3_login", etcd3)] {
            if is_missing {
                w.str(key);
                w.bool(true);
            }
        }
        entry(w, "partner_nodes_count", len(self.partners.len()));
        for partner in &self.partners {
            w.str(&format!("{PARTNER}{}", partner.address));
            w.int(connection(partner.connected));
        }
        entry(w, "readonly_nodes_count", len(self.readonly.len()));
        for (id, connected) in &self.readonly {
            w.str(&format!("{READONLY}{id}"));
            w.int(connection(*connected));
        }
        entry(w, "log_len", self.log_len);
        entry(w, "last_applied", self.last_applied);
        entry(w, "commit_idx", self.commit_idx);
        entry(w, "raft_term", self.raft_term.get());
        let next = self.partners.iter().filter_map(|p| Some((p, p.next?)));
        entry(w, "next_node_idx_count", len(next.clone().count()));
        for (partner, index) in next {
            entry(w, &format!("{NEXT}{}", partner.address), index);
        }
        let matched = self.partners.iter().filter_map(|p| Some((p, p.matched?)));
        entry(w, "match_idx_count", len(matched.clone().count()));
        for (partner, index) in matched {
            entry(w, &format!("{MATCH}{}", partner.address), index);
        }
        w.str("leader_commit_idx");
        match self.leader_commit_idx {
            Some(index) => w.uint(index),
            None => w.none(),
        }
        entry(w, "uptime", self.uptime_s);
        w.str("self_code_version");
        w.int(self.self_code_version);
        w.str("enabled_code_version");
        w.int(self.enabled_code_version);
    }
}
