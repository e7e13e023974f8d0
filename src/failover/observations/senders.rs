//! Compares the primary's `pg_stat_replication`, as its REST API reports it, with the DCS.
//!
//! A response may be one probe interval old. It therefore contradicts a key only if it was requested
//! well after that key was written.

use std::net::IpAddr;
use std::time::Duration;

use super::{SETTLING_TIME, ago};
use crate::failover::{Scope, SenderView, Server};
use crate::probe::rest_api::{STANDBY_NAME_BYTES_MAX, WalSender};
use crate::reactor::Instant;
use crate::util::format::ms;

/// A standby is absent from the list for a moment whenever it reconnects.
const RECONNECT_TIME: Duration = Duration::from_secs(5);

/// The primary's recent reports about one standby.
#[derive(Debug, Default)]
pub(super) struct SenderHistory {
    /// The first of the consecutive responses that did not list the standby.
    unlisted_since: Option<Instant>,
    /// The last response that showed a synchronous standby as asynchronous. It is remembered because
    /// the primary no longer responds when the loss has to be recorded.
    asynchronous_at: Option<Instant>,
    /// The other server that the last response listed under the standby's name. It is remembered for
    /// the same reason.
    namesake: Option<IpAddr>,
}

impl SenderHistory {
    /// Evaluates the primary's last response. `advanced`: when the standby's position last changed.
    pub(super) fn observe(
        &mut self,
        scope: &Scope,
        member: &Server,
        advanced: Option<Instant>,
        now: Instant,
    ) -> SenderView {
        let response = senders(scope).map(|(senders, age)| {
            let sender = senders.iter().find(|it| member.name == &*it.name);
            (sender, ago(now, age))
        });
        let sender = response.and_then(|(sender, _)| sender);
        let unlisted = response.filter(|_| sender.is_none() && must_be_listed(scope, member));
        let unlisted = unlisted.map(|(_, at)| at);
        self.unlisted_since = unlisted.map(|at| self.unlisted_since.unwrap_or(at));
        let span = self.unlisted_since.zip(unlisted);
        let span = span.filter(|(first, last)| *last >= *first + RECONNECT_TIME);

        let streaming = sender.filter(|it| it.is_streaming);
        if let Some((sender, (_, at))) = streaming.zip(response) {
            self.asynchronous_at = (!sender.is_synchronous).then_some(at);
        }
        if let Some((senders, age)) = senders(scope) {
            self.namesake = namesake(member, senders, age);
        }
        let settled = |age: Duration| ago(now, age) + SETTLING_TIME;
        let sync = scope.sync_in_force().filter(|_| member.is_in_sync());
        let is_waited_for = streaming.is_some_and(|it| it.is_synchronous);
        let configured = settled(scope.config.age) + scope.config.loop_wait();
        SenderView {
            is_unlisted: span.is_some(),
            has_advanced: span.is_some_and(|(first, _)| advanced > Some(first + RECONNECT_TIME)),
            is_waited_for,
            namesake: self.namesake,
            contradicts_sync_key: sync.is_some_and(|sync| {
                self.namesake.is_some() || self.asynchronous_at > Some(settled(sync.age))
            }),
            is_waited_for_by_setting: is_waited_for
                && response.is_some_and(|(_, at)| at > configured),
        }
    }
}

/// Returns the WAL senders of the primary, and the age of that response.
fn senders(scope: &Scope) -> Option<(&[WalSender], Duration)> {
    let primary = scope.primary_member()?;
    let answer = primary.patroni_within(scope.primary_since_ms.unwrap_or(u64::MAX))?;
    let age = Duration::from_millis(primary.probe_age_ms());
    answer.is_primary.then_some((&answer.senders, age))
}

/// Returns the address of another server that streams under the name of `member`, such as a restored
/// copy. `age` is that of the response. The address alone proves nothing, because of NAT.
fn namesake(member: &Server, senders: &[WalSender], age: Duration) -> Option<IpAddr> {
    let named = senders
        .iter()
        .filter(|it| it.is_streaming && member.name == &*it.name);
    let addresses: Vec<IpAddr> = named.filter_map(|it| it.address).collect();
    let is_twice = addresses.iter().any(|it| Some(it) != addresses.first());
    let is_disconnected = member.unreplicated_ms > Some(ms(age + RECONNECT_TIME)) && !member.stale;
    let own = member.key.host.as_deref().and_then(|it| it.parse().ok());
    let other = addresses.into_iter().rfind(|it| Some(*it) != own);
    other.filter(|_| is_twice || is_disconnected)
}

/// Returns `false` if the standby may replicate from another standby, or under another name.
fn must_be_listed(scope: &Scope, member: &Server) -> bool {
    scope.replicas().filter(|it| !it.gone).count() == 1
        && member.name.raw().is_ascii()
        && member.name.raw().len() <= STANDBY_NAME_BYTES_MAX
}
