//! Estimates the time from a power cut of the primary to the next commit. No decision depends on it.
//!
//! Without the primary's host, each DCS write waits for a round trip to the witness and for its disk.
//! A Raft election adds nothing, because it runs while the failure is detected.
//! `tests/bench/test_distant_witness.py` compares the estimate with real failovers.

use std::time::Duration;

use super::shared::members_on_standbys;
use crate::failover::checks::quorum;
use crate::failover::checks::replication::replay_lag;
use crate::failover::{CheckName, CheckState, Raft, RaftMember, Scope, Verdict};
use crate::patroni::SyncMode;
use crate::util::format::{ms, seconds};
use crate::util::limits::{HANDOVER_DELAY, REACH_REPLY_TIME_MAX};

/// The time from the standby's possession of the leader key to the first commit, rounded up.
const PROMOTION_TIME: Duration = Duration::from_secs(1);

/// A standby that races for an expired key first waits this long for the old primary's REST API.
const RACE_TIME: Duration = Duration::from_secs(2);

/// The additional time in quorum mode, in which the new primary first waits for the old one.
const QUORUM_MODE_TIME: Duration = Duration::from_secs(4);

/// The witness confirms a failure over a new connection: TCP, the key exchange and the request.
const CONFIRMATION_ROUND_TRIPS: u64 = 3;

/// Fast failover rewrites `sync`, and then hands the leader key over.
const RELEASE_WRITES: u64 = 2;

/// Patroni makes about two DCS writes each to finish its running cycle, to take the leader key, and to
/// prepare the promotion.
const PROMOTION_WRITES: u64 = 6;

/// The reported delay is in whole seconds, and stays until the measured one differs by more than this.
const HYSTERESIS_MS: u64 = 750;

/// The member whose acknowledgement completes a quorum without the primary's host.
struct DecidingMember<'a> {
    member: &'a RaftMember,
    /// The round trip to the standby's member.
    round_trip_ms: u64,
    /// The duration of one DCS write by the standby.
    write_ms: u64,
}

impl<'a> DecidingMember<'a> {
    /// A time that no member has reported counts as zero.
    fn find(raft: &'a Raft, scope: &'a Scope) -> Option<Self> {
        let standby = members_on_standbys(raft, scope).next()?;
        let each = quorum::remaining(raft, scope).map(|member| {
            let round_trip_ms = standby.round_trip_ms(member).map_or(0, u64::from);
            // A write first travels to the Raft leader.
            let round_trips = 1 + u64::from(member.leader);
            let sync_ms = member.latencies.sync_ms.map_or(0, u64::from);
            Self {
                member,
                round_trip_ms,
                write_ms: round_trips * round_trip_ms + sync_ms,
            }
        });
        let mut members: Vec<_> = each.collect();
        members.sort_by_key(|it| it.write_ms);
        members.into_iter().nth(raft.needed.checked_sub(1)?)
    }

    fn describe(&self, added: Duration) -> String {
        let (host, added, round_trip) =
            (self.member.host(), seconds(ms(added)), self.round_trip_ms);
        let sync = self
            .member
            .latencies
            .sync_ms
            .map(|it| format!(", fsync {it} ms"));
        let sync = sync.unwrap_or_default();
        format!(
            " That includes {added} for slow replies from {host} (round trip {round_trip} ms{sync})."
        )
    }
}

/// Returns a sentence to append if the witness's test of the primary's host may reach another site, which
/// responds although the primary has failed.
fn unconfirmable(raft: &Raft, scope: &Scope) -> Option<String> {
    let places = raft.members_of(scope, scope.primary_member()?).into_iter();
    let mut on_primary = places.filter_map(|at| raft.members.get(at));
    let address = &on_primary
        .find(|primary| {
            let mut reported = raft.members.iter().flat_map(|it| &it.latencies.ambiguous);
            reported.any(|it| it.as_str() == primary.address)
        })?
        .address;
    Some(format!(
        " However, the leader key may have to expire: the witness has another cluster with the address {address}, and this cluster's member does not reply there."
    ))
}

/// The last reported delay by slow links and disks.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Estimate {
    delay: Duration,
}

impl Estimate {
    /// Returns the expected time, and a sentence to append if the witness adds to it. `armed` is the
    /// `failure_timeout` while fast failover is armed.
    pub(super) fn update(
        &mut self,
        raft: &Raft,
        scope: &Scope,
        armed: Option<Duration>,
    ) -> (Duration, String) {
        let unconfirmable = armed.and_then(|_| unconfirmable(raft, scope));
        let armed = armed.filter(|_| unconfirmable.is_none());
        let handover = armed.map(|timeout| timeout + HANDOVER_DELAY);
        let (config, deciding) = (&scope.config, DecidingMember::find(raft, scope));
        let (confirmation_ms, write_ms) = deciding.as_ref().map_or((0, 0), |it| {
            (CONFIRMATION_ROUND_TRIPS * it.round_trip_ms, it.write_ms)
        });
        let expiry = config.ttl() + config.race_backoff + RACE_TIME;
        let release_ms = match handover {
            None => 0,
            // The confirmation would be too late, so the leader key expires.
            Some(handover) if confirmation_ms > ms(REACH_REPLY_TIME_MAX) => {
                ms(expiry.saturating_sub(handover))
            }
            Some(_) => confirmation_ms + RELEASE_WRITES * write_ms,
        };
        let delay_ms = release_ms.saturating_add(PROMOTION_WRITES * write_ms);
        if delay_ms.abs_diff(ms(self.delay)) > HYSTERESIS_MS {
            self.delay = Duration::from_secs(delay_ms.saturating_add(500) / 1_000);
        }
        let expected = handover.unwrap_or(expiry)
            + PROMOTION_TIME
            + QUORUM_MODE_TIME * u32::from(config.synchronous_mode == SyncMode::Quorum)
            + self.delay;
        let slow = deciding.filter(|_| !self.delay.is_zero());
        let slow = slow.map(|it| it.describe(self.delay));
        (expected, unconfirmable.into_iter().chain(slow).collect())
    }
}

/// Returns a sentence to append if the candidate's replay lags. The estimate omits that time, because
/// the speed of replay is unknown while a reader holds it up.
pub(super) fn pending_replay(scope: &Scope, verdict: &Verdict) -> Option<String> {
    let mut checks = verdict.checks.iter();
    checks.find(|it| it.name == CheckName::Replay && it.state == CheckState::NotChecked)?;
    let (name, lag) = scope
        .replicas()
        .find_map(|it| Some((&it.name, replay_lag(scope, it)?)))?;
    let readers = if scope.config.ends_readers {
        ""
    } else {
        ", and its readers can delay that"
    };
    Some(format!(
        " In addition, {name} must replay a lag of {lag}{readers}."
    ))
}
