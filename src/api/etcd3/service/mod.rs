//! Executes etcd requests on the cluster's member.

use std::cell::{Cell, RefCell};
use std::io;
use std::iter;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use pysyncobj::ids::LogIndex;

use super::cluster_id;
use super::command::{self, KeyLease, Stamp};
use super::head::Head;
use super::leader_key;
use super::leases::Leases;
use super::request::{Etcd3Request, KeyRange, Operation, Put, Transaction, WriteCondition};
use super::response::{self, Etcd3Error, Header, WriteEffect};
use crate::api::http::token::Token;
use crate::config::Etcd3Config;
use crate::driver::Driver;
use crate::driver::client::{Committed, ExecuteError};
use crate::interventions::Interventions;
use crate::interventions::old_primary::Claim;
use crate::kv::{ProposalError, SpeculativeStore, call_of};
use crate::member::replication::client::StoreView;
use crate::patroni::Key;
use crate::reactor::{self, Instant};
use crate::seal;
use crate::transport::budget::Class;
use crate::transport::budget::cpu::Account;
use crate::util::bugs::{Bug, planted};
use crate::util::limits::{ETCD3_WRITE_TIME_MAX, KV_BYTES_QUOTA, MEMBER_KEY_BYTES_MAX};
use crate::util::logging::throttle::LogThrottles;
use crate::util::text;

mod claiming;
mod fenced;
mod leasing;
mod marked;
mod sealing;
mod sync_key;
mod waking;

/// Limits the keys of a lease that are written at once, and the attempts of a renewal or a
/// transaction. Patroni has two keys under a lease.
const RENEWALS_MAX: usize = 16;

/// How long a result of `/health` is reused.
const HEALTH_TIME: Duration = Duration::from_secs(1);

/// The store of one cluster for etcd clients.
pub struct Etcd3Service {
    pub(super) member: Rc<Driver>,
    interventions: Rc<Interventions>,
    url: String,
    login: Option<ClientLogin>,
    leases: RefCell<Leases>,
    /// The random cluster ID that is reported until the store has caught up.
    private_id: u64,
    /// The value of [`StoreView::reopened`] for which the store has caught up.
    caught_up: Cell<Option<u64>>,
    /// CPU time of all clients together (S16).
    pub(super) account: Rc<RefCell<Account>>,
    /// When `/health` was last evaluated, and its result.
    last_health: smol::lock::Mutex<Option<(Instant, bool)>>,
    throttles: LogThrottles,
}

/// The user name and password that clients must present, and the token that they receive.
struct ClientLogin {
    name: String,
    password: Token,
    token: Token,
    shown: String,
}

impl Etcd3Service {
    /// Returns the store of the member to which `interventions` belong.
    pub fn new(interventions: Rc<Interventions>, config: &Etcd3Config) -> Self {
        let member = interventions.driver.clone();
        member.follow_changes();
        let login = config.login.as_ref().and_then(|(name, password)| {
            let shown = format!("{:032x}", reactor::draw::<u128>());
            Some(ClientLogin {
                name: name.clone(),
                password: Token::new(password.expose())?,
                token: Token::new(shown.as_bytes())?,
                shown,
            })
        });
        Self {
            member,
            interventions,
            url: config.url.clone(),
            login,
            leases: RefCell::default(),
            private_id: u64::from(reactor::draw::<u32>()) << 16,
            caught_up: Cell::new(None),
            account: Class::Member.account(),
            last_health: smol::lock::Mutex::default(),
            throttles: LogThrottles::default(),
        }
    }

    /// Counts a request, and logs it if it was refused. Errors that Patroni causes in a healthy
    /// cluster are ignored. Errors from which Patroni cannot recover are also reported in the
    /// status.
    pub(super) fn report(&self, head: &Head, refusal: Option<Etcd3Error>) {
        let expected = |refusal: &Etcd3Error| {
            matches!(
                refusal,
                Etcd3Error::LeaseNotFound | Etcd3Error::AuthNotEnabled
            )
        };
        let refusal = refusal.filter(|refusal| !expected(refusal));
        let is_patroni = head.is_patroni && self.is_authenticated(head);
        let cause = refusal.and_then(Etcd3Error::cause).filter(|_| is_patroni);
        let leases = u64::try_from(self.leases.borrow().count()).unwrap_or_default();
        self.member.count_clients(|counts| {
            counts.requests += 1;
            counts.refused += u64::from(refusal.is_some());
            counts.leases = leases;
            if let Some(cause) = cause {
                counts.last_refusal = Some((cause, Instant::now()));
            }
        });
        // Throttled separately, so that the timeouts of a network partition do not hide the others.
        let kind = match (refusal, cause) {
            (_, Some(_)) => "needed",
            (Some(Etcd3Error::LeaderKeyHeld | Etcd3Error::LastLeaderUnknown), _) => "leader key",
            _ => "refused",
        };
        if let Some(refusal) = refusal
            && let Some(times) = self.throttles.count(kind)
        {
            let (name, path) = (&self.member.name, text::escaped(&head.path));
            log::warn!("{name}: etcd3: {path} refused: {}{times}", refusal.text());
        }
    }

    /// Logs that a connection could not be accepted.
    pub(super) fn report_accept(&self, error: &io::Error) {
        if let Some(times) = self.throttles.count("accept") {
            let name = &self.member.name;
            log::warn!("{name}: etcd3: cannot accept a connection: {error}{times}");
        }
    }

    /// Reads the store. Fails while this member is not following its cluster.
    pub(super) fn view<T>(&self, look: impl FnOnce(StoreView<'_>) -> T) -> Result<T, Etcd3Error> {
        self.member.view_store(look).ok_or(Etcd3Error::Unavailable)
    }

    /// Returns the header of a response as of `view`. After a start or a reload, the state may be
    /// older than a client has seen, so a private cluster ID makes Patroni forget the term.
    pub(super) fn header(&self, view: &StoreView<'_>) -> Header {
        let has_caught_up = self.caught_up.get() == Some(view.reopened);
        let shared = cluster_id::shared(view).filter(|_| has_caught_up);
        Header {
            cluster: shared.unwrap_or(self.private_id.wrapping_add(view.reopened)),
            revision: view.applied,
            term: view.term,
        }
    }

    fn header_now(&self) -> Result<Header, Etcd3Error> {
        let header = self.view(|view| self.header(&view));
        header.or_else(|error| self.fenced_header(None).ok_or(error))
    }

    /// The header of the response to a write, which was entry `index`.
    fn header_at(&self, index: LogIndex) -> Result<Header, Etcd3Error> {
        Ok(Header {
            revision: index,
            ..self.header_now()?
        })
    }

    /// Authorizes a request with the client's token.
    ///
    /// # Errors
    /// The request needs a token, and the token is missing or invalid.
    pub fn admit(&self, request: &Etcd3Request, token: Option<&[u8]>) -> Result<(), Etcd3Error> {
        match request {
            // Patroni up to 3.3 lists the members first, which etcd allows without a token. Up to
            // 4.0 it releases its leader key if a renewal fails because of the token, as it would
            // after our restart. A client that knows a lease ID has had a token.
            Etcd3Request::Authenticate { .. }
            | Etcd3Request::ListMembers
            | Etcd3Request::KeepAlive(_) => Ok(()),
            _ => self.check(token),
        }
    }

    /// Returns `true` if the client has logged in, or the port has no password.
    pub(super) fn is_authenticated(&self, head: &Head) -> bool {
        self.check(head.token.as_deref()).is_ok()
    }

    /// Returns the member key that a request writes or renews. Only that server's Patroni does so.
    pub(super) fn member_key(&self, request: &Etcd3Request) -> Option<String> {
        let is_member_key =
            |key: &&str| key.len() <= MEMBER_KEY_BYTES_MAX && Key::member(key).is_some();
        match request {
            Etcd3Request::Put(put) if put.lease.is_some() => {
                Some(put.key.as_str()).filter(is_member_key).map(Into::into)
            }
            Etcd3Request::KeepAlive(id) => self
                .leases
                .borrow()
                .keys(*id)
                .find(is_member_key)
                .map(Into::into),
            _ => None,
        }
    }

    fn check(&self, token: Option<&[u8]>) -> Result<(), Etcd3Error> {
        match (&self.login, token) {
            (None, _) => Ok(()),
            (Some(_), None) => Err(Etcd3Error::NoToken),
            (Some(login), Some(token)) if login.token.matches(token) => Ok(()),
            _ => Err(Etcd3Error::InvalidToken),
        }
    }

    /// Executes any request except a watch, and returns the body of the response.
    ///
    /// # Errors
    /// The request failed, or its outcome is unknown.
    pub async fn answer(&self, request: &Etcd3Request) -> Result<String, Etcd3Error> {
        if let Some(response) = self.answer_fenced(request) {
            return response;
        }
        match request {
            Etcd3Request::ListMembers => self.members(None),
            Etcd3Request::Authenticate { name, password } => self.authenticate(name, password),
            Etcd3Request::GrantLease { ttl } => self.grant(*ttl).await,
            Etcd3Request::KeepAlive(id) => {
                let renewal = self
                    .interventions
                    .unless_isolated(self.keep_alive(*id))
                    .await;
                let ttl = renewal
                    .ok_or(Etcd3Error::Isolated)??
                    .map(|ttl| ttl.as_secs());
                Ok(response::renewal(self.header_now()?, *id, ttl))
            }
            Etcd3Request::Range { keys, linearizable } => {
                if *linearizable && !planted(Bug::ReadWithoutBarrier) {
                    self.barrier().await?;
                }
                self.catch_up().await?;
                self.range(keys)
            }
            Etcd3Request::Put(put) => {
                let put = if leader_key::is_claim(put) {
                    self.put_leader_key(put).await?
                } else {
                    self.put_with_mark(put).await?
                };
                Ok(response::written(
                    self.header_at(put.index)?,
                    WriteEffect::Put,
                ))
            }
            Etcd3Request::Delete(keys) => {
                self.remove_configs(keys).await?;
                let deleted = self.commit(command::delete(keys, None)).await?;
                let header = self.header_at(deleted.index)?;
                Ok(response::written(
                    header,
                    WriteEffect::Deleted(deleted.changes),
                ))
            }
            Etcd3Request::Transaction(transaction) => self.transact(transaction).await,
            Etcd3Request::Watch { .. } => Err(Etcd3Error::Unsupported),
        }
    }

    /// Returns the member list. Patroni then uses these URLs instead of its `hosts`; if this
    /// request fails, it tries the next of its `hosts`. `own_url` replaces the configured URL of
    /// this store.
    pub(super) fn members(&self, own_url: Option<&String>) -> Result<String, Etcd3Error> {
        let others = self
            .member
            .other_client_urls()
            .ok_or(Etcd3Error::Unavailable)?;
        let urls = iter::once(own_url.unwrap_or(&self.url)).chain(&others);
        Ok(response::members(
            self.header_now()?,
            urls.map(String::as_str),
        ))
    }

    /// Answers `/health` by etcd's rule: a linearizable read succeeds or, with `serializable=true`, a
    /// local one. Anybody may ask, so a barrier in the last second suffices, and a flood writes nothing.
    pub(super) async fn is_healthy(&self, head: &Head) -> bool {
        if head.path.contains("serializable=true") {
            return self.view(|_| ()).is_ok();
        }
        let mut last = self.last_health.lock().await;
        match *last {
            Some((at, is_healthy)) if at.elapsed() < HEALTH_TIME => is_healthy,
            _ => {
                let is_healthy = self.barrier().await.is_ok();
                *last = Some((Instant::now(), is_healthy));
                is_healthy
            }
        }
    }

    fn authenticate(&self, name: &str, password: &str) -> Result<String, Etcd3Error> {
        let login = self.login.as_ref().ok_or(Etcd3Error::AuthNotEnabled)?;
        // Always check the password, so that the response time does not reveal whether the name is
        // right.
        let knows_password = login.password.matches(password.as_bytes());
        match knows_password && login.name == name {
            true => Ok(response::token(self.header_now()?, &login.shown)),
            false => Err(Etcd3Error::AuthFailed),
        }
    }

    async fn put(
        &self,
        put: &Put,
        condition: Option<&WriteCondition>,
    ) -> Result<Committed, Etcd3Error> {
        if put.lease.is_none() && self.is_sealed_config(&put.key) {
            return self
                .write_config(&put.key, Some(&put.value), condition)
                .await;
        }
        let (pair, lease) = ((&*put.key, &*put.value), self.lease_of(put)?);
        let command = self.view(|view| {
            let old = view.store.record(&put.key);
            let content = view.seal.content(&put.key, Some(&put.value));
            let seal = content.map(|it| view.seal.of(it));
            command::put_sealed(pair, seal.as_deref(), old, lease, condition, stamp())
        })?;
        let committed = self.commit_put(put, command).await;
        committed.map_err(|error| lease.map_or(error, |_| as_retried(error)))
    }

    /// Returns the lease of `put` with its time to live.
    fn lease_of(&self, put: &Put) -> Result<KeyLease, Etcd3Error> {
        let Some(id) = put.lease else { return Ok(None) };
        let ttl = self.leases.borrow().ttl(id, Instant::now());
        let ttl = ttl.or(id.foreign_ttl(self.grantor()));
        Ok(Some((id, ttl.ok_or(Etcd3Error::LeaseNotFound)?)))
    }

    /// Commits the `command` that carries out `put`, and attaches the key to its lease.
    async fn commit_put(&self, put: &Put, command: Arc<[u8]>) -> Result<Committed, Etcd3Error> {
        let committed = self.commit(command).await;
        match (put.lease, committed) {
            (None, _)
            | (_, Ok(Committed { changes: 0, .. }))
            | (_, Err(Etcd3Error::TooManyRequests | Etcd3Error::StoreFull { .. })) => {}
            // The outcome may be unknown. Patroni then writes again under this lease.
            (Some(id), _) => self.leases.borrow_mut().wrote(id, put.key.as_str().into()),
        }
        committed
    }

    async fn transact(&self, first: &Transaction) -> Result<String, Etcd3Error> {
        let (header, done) = self.attempt(first, Claim::Acquisition).await?;
        let (None, Some(second)) = (done, &first.otherwise) else {
            return Ok(response::transaction(header, done));
        };
        let (header, done) = self.attempt(second, Claim::Update).await?;
        // The attempts are separate entries. A write between them, such as an earlier one of Patroni
        // that timed out, can make the second condition false and the first one true.
        if done.is_none()
            && let (header, done @ Some(_)) = self.attempt(first, Claim::Acquisition).await?
        {
            return Ok(response::transaction(header, done));
        }
        let second = response::transaction(header, done);
        Ok(response::second_transaction(header, &second))
    }

    /// Runs a transaction without its alternative. Returns `None` if its condition does not hold. `claim`
    /// applies if the transaction creates a leader key.
    async fn attempt(
        &self,
        tried: &Transaction,
        claim: Claim,
    ) -> Result<(Header, Option<WriteEffect>), Etcd3Error> {
        if let (WriteCondition::Absent, Operation::Put(put)) = (&tried.condition, &tried.operation)
            && leader_key::is_claim(put)
        {
            let Some(created) = self.create_leader_key(put, claim).await? else {
                return Ok((self.header_now()?, None));
            };
            let done = (created.changes > 0).then_some(WriteEffect::Put);
            return Ok((self.header_at(created.index)?, done));
        }
        if !self.admits_sync(tried).await? {
            return Ok((self.header_now()?, None));
        }
        if let Operation::Put(put) = &tried.operation
            && !self.admits_holder(put).await?
        {
            return Ok((self.header_now()?, None));
        }
        let key = tried.operation.key();
        let meant = || {
            self.view(|view| {
                // A wake shows `config` at a later revision than that of its last write.
                let shown_until = seal::is_config(key).then_some(view.applied);
                command::past_renewals(&tried.condition, view.store.record(key), shown_until)
            })
        };
        for _ in 0..RENEWALS_MAX {
            let condition = meant()?;
            let (committed, done) = match &tried.operation {
                Operation::Put(put) => (self.put(put, Some(&condition)).await?, WriteEffect::Put),
                Operation::Delete(key) => {
                    let delete = command::delete(&KeyRange::One(key.clone()), Some(&condition));
                    let deleted = self.commit(delete).await?;
                    (deleted, WriteEffect::Deleted(deleted.changes))
                }
            };
            // If the adjusted condition has changed, a renewal intervened, so the write is retried.
            if committed.changes > 0 || meant()? == condition {
                let header = self.header_at(committed.index)?;
                return Ok((header, (committed.changes > 0).then_some(done)));
            }
        }
        Err(Etcd3Error::Unavailable)
    }

    async fn commit(&self, command: Arc<[u8]>) -> Result<Committed, Etcd3Error> {
        let committed = self.member.commit(command.clone(), ETCD3_WRITE_TIME_MAX);
        committed.await.map_err(|error| match error {
            ExecuteError::Refused if self.lacks_space(&command) => {
                Etcd3Error::StoreFull { is_retried: false }
            }
            ExecuteError::Refused => Etcd3Error::TooManyRequests,
            ExecuteError::Unknown => Etcd3Error::Unavailable,
        })
    }

    /// Returns `true` if the quota forbids a command that the leader has rejected. PySyncObj
    /// reports the same error for a full queue (spec 3.7), so we check our own replica of the
    /// leader's store.
    fn lacks_space(&self, command: &[u8]) -> bool {
        let Some(Ok(call)) = call_of(command) else {
            return false;
        };
        let judged = self.view(|view| {
            // The check copies all keys, so it is skipped if the store is far from the quota.
            let is_near = view.store.bytes() + command.len() as u64 > KV_BYTES_QUOTA / 2;
            is_near.then(|| SpeculativeStore::of(view.store).propose(view.applied.next(), &call))
        });
        judged == Ok(Some(Err(ProposalError::Quota)))
    }

    /// Waits until every write that was acknowledged before the call is applied locally.
    async fn barrier(&self) -> Result<(), Etcd3Error> {
        let reopened = self.view(|view| view.reopened)?;
        self.commit(command::barrier()).await?;
        self.caught_up.set(Some(reopened));
        Ok(())
    }

    /// Waits after a start until the store is no older than what clients have seen.
    pub(super) async fn catch_up(&self) -> Result<(), Etcd3Error> {
        let reopened = self.view(|view| view.reopened)?;
        match self.caught_up.get() == Some(reopened) {
            true => Ok(()),
            false => self.barrier().await,
        }
    }
}

/// Returns the form of `error` that Patroni retries. Any other makes it give up its leader key at once.
const fn as_retried(error: Etcd3Error) -> Etcd3Error {
    match error {
        Etcd3Error::StoreFull { .. } => Etcd3Error::StoreFull { is_retried: true },
        _ => Etcd3Error::Unavailable,
    }
}

/// Returns the current time in the form that Patroni stores with its keys.
fn stamp() -> Stamp {
    Stamp(reactor::wall_seconds())
}
