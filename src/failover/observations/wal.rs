//! Measures how each standby of one PostgreSQL cluster keeps up with the WAL of its primary.
//!
//! Each Patroni reports its position once in a loop, so the latest two reports are of different ages,
//! and their difference means nothing. A standby's position is therefore compared only with positions
//! that the primary had reported before the standby was sampled. Every lag is a lower bound, and is
//! zero for a healthy standby at any write rate. `bursts` adds the lags that last only seconds.
//!
//! Progress in receiving is measured from the DCS alone. The REST API supplies the replay position,
//! where the DCS lacks it, and is not believed if it contradicts the DCS.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ago;
use super::bursts::BurstHistory;
use super::progress::{Lead, PositionHistory, Sample};
use super::senders::SenderHistory;
use super::starts::FailedStarts;
use crate::failover::{AtRisk, Receiving, Replaying, Scope, Server};
use crate::patroni::Name;
use crate::reactor::Instant;
use crate::util::format::ms;
use crate::util::limits::REPLAY_STALL_TIME;

/// The time that may pass between Patroni's query of a position and our observation of it.
const REPORT_DELAY: Duration = Duration::from_secs(2);

/// A generous bound on that delay, for deciding that two sources contradict each other.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(10);

/// A bound on the size of an ordinary WAL record, which has at most 33 page images.
const TORN_RECORD_BYTES_MAX: u64 = 1 << 20;

/// The history of one PostgreSQL cluster.
#[derive(Debug, Default)]
pub(super) struct WalHistory {
    /// The last value of [`Scope::commits_wait`].
    pub(super) commits_wait: bool,
    /// The positions that the holder of the leader key has reported.
    pub(super) written: PositionHistory,
    servers: BTreeMap<Name, ServerHistory>,
}

#[derive(Debug, Default)]
struct ServerHistory {
    /// The time of its last write to the DCS.
    last_seen: Option<Instant>,
    received: PositionHistory,
    replayed: PositionHistory,
    /// The receive position while it does not advance, and since when the primary has been beyond it.
    receive_wait: Option<Sample>,
    /// The replay position while it does not advance, and since when more WAL has been waiting.
    replay_wait: Option<Sample>,
    /// The first sample of the replay position since which WAL has been waiting, and the receive position then.
    backlog_start: Option<(Sample, u64)>,
    /// Whether `replay_wait` was already a stall at the last observation.
    was_replay_stalled: bool,
    /// When it was last observed without the tag `nosync`.
    untagged: Option<Instant>,
    ahead_of_primary: Lead,
    rest_api_ahead: Lead,
    sender: SenderHistory,
    bursts: BurstHistory,
    starts: FailedStarts,
    /// The server's state when it last did not hold the leader key.
    as_standby: FormerStandby,
}

/// The state of a server before it took the leader key. Its promotion destroys this evidence.
#[derive(Debug, Default)]
pub struct FormerStandby {
    /// Whether commits did not wait for it even if the `sync` key named it, by the old primary's
    /// settings or reports.
    pub may_lack_commits: bool,
    /// The position at which its WAL had diverged from the primary's.
    pub diverged_at: Option<u64>,
}

/// The WAL of the primary, as a standby is compared with it.
#[derive(Clone, Copy)]
struct PrimaryWal<'a> {
    written: &'a PositionHistory,
    /// The primary's position, and the earliest time of that sample; none unless it is running.
    current: Option<Sample>,
    /// Whether the primary sends no WAL, because it does not run and renew its key, or has stalled.
    has_stopped: bool,
    /// The reason why its positions cannot be used.
    doubt: Option<&'static str>,
    loop_wait: Duration,
    now: Instant,
}

impl WalHistory {
    /// Records the current positions, and fills the lags and `wal` of each standby.
    pub(super) fn observe(&mut self, scope: &mut Scope, now: Instant) {
        self.commits_wait = scope.commits_wait();
        let loop_wait = scope.config.loop_wait();
        let primary = scope.primary_member().filter(|it| !it.gone);
        let reported = ago(now, primary.map_or(Duration::ZERO, Server::key_age));
        // The `status` key is written before the primary's member key, and outlives it.
        let in_member_key = primary.and_then(|it| it.key.lsn);
        if let Some(position) = in_member_key.max(scope.keys.lsn) {
            let at = if scope.keys.lsn > in_member_key {
                reported.max(ago(now, scope.keys.lsn_age))
            } else {
                reported
            };
            self.written.observe(position, at);
        }
        let running = primary.filter(|it| it.is_running());
        let doubt =
            if self.written.latest().is_none() || running.is_some_and(|it| it.key.lsn.is_none()) {
                Some("the primary reports no WAL position")
            } else {
                let has_decreased = self
                    .written
                    .has_decreased_since(ago(reported, loop_wait / 2));
                has_decreased.then_some("the primary's WAL position has decreased")
            };
        let source = PrimaryWal {
            written: &self.written,
            current: running.and(self.written.latest()).map(|latest| Sample {
                at: ago(reported, loop_wait + REPORT_DELAY_MAX),
                ..latest
            }),
            has_stopped: running.is_none_or(|it| it.stale || it.write_checks.is_stalled()),
            doubt,
            loop_wait,
            now,
        };
        let members = &scope.members;
        self.servers
            .retain(|name, _| members.iter().any(|it| it.name == *name));
        let measured = members.iter().cloned().map(|mut member| {
            let history = self.servers.entry(member.name.clone()).or_default();
            history.observe(scope, &mut member, source);
            member
        });
        scope.members = measured.collect();
    }

    pub(super) fn as_standby(&self, server: &Name) -> Option<&FormerStandby> {
        Some(&self.servers.get(server)?.as_standby)
    }
}

impl ServerHistory {
    fn observe(&mut self, scope: &Scope, member: &mut Server, source: PrimaryWal<'_>) {
        let reported = ago(source.now, member.key_age());
        if member.gone {
            let last_seen = self.last_seen.map_or(reported, |it| it.min(reported));
            member.last_seen_ms = ms(source.now.saturating_duration_since(last_seen));
        } else {
            self.last_seen = Some(reported);
        }
        if scope.is_primary(member) {
            *self = Self {
                last_seen: self.last_seen,
                as_standby: std::mem::take(&mut self.as_standby),
                ..Self::default()
            };
            return;
        }
        if member.key.nosync {
            member.wal.nosync_ms = self
                .untagged
                .map(|at| ms(source.now.saturating_duration_since(at)));
        } else {
            self.untagged = Some(source.now);
        }
        let failing =
            self.starts
                .observe(&member.key.state, scope.config.failover_time(), source.now);
        member.wal.failing_to_start_ms = failing.map(ms);
        member.wal.receiving = match member.key.lsn {
            Some(position) => self.receive(member, position, source),
            None => Receiving::Unknown("it reports no WAL position"),
        };
        if let Receiving::Measured { .. } = member.wal.receiving {
            let (written, received) = (source.written, &self.received);
            let bursts = self
                .bursts
                .observe(scope, member, written, received, source.now);
            member.wal.lag_bytes = member.wal.lag_bytes.max(Some(bursts.current));
            member.wal.recurring_lag_bytes = bursts.recurring;
        }
        member.wal.replaying = self.replay(member, source);
        // Positions on two timelines cannot be compared: a diverged standby may even be ahead.
        let is_on_older_timeline = member
            .key
            .timeline
            .is_some_and(|own| Some(own) < scope.timeline());
        if is_on_older_timeline && member.wal.lag_bytes.unwrap_or(0) == 0 {
            (member.wal.lag_bytes, member.wal.lag_ms, member.wal.at_risk) = (None, None, None);
            (member.wal.replay_lag_bytes, member.wal.replay_lag_ms) = (None, None);
        }
        let advanced = self.received.latest().map(|it| it.at);
        member.wal.sender = self.sender.observe(scope, member, advanced, source.now);
        self.as_standby = FormerStandby {
            may_lack_commits: member.wal.sender.contradicts_sync_key || !scope.commits_wait(),
            diverged_at: scope.diverged_at(member),
        };
    }

    fn receive(&mut self, member: &mut Server, position: u64, source: PrimaryWal<'_>) -> Receiving {
        let (written, reported) = (source.written, ago(source.now, member.key_age()));
        self.received.observe(position, reported);
        let claim = Sample {
            position,
            at: reported,
        };
        let is_impossible = |it| self.ahead_of_primary.is_impossible(claim, it);
        let is_ahead = source.current.is_some_and(is_impossible);
        if let Some(doubt) = source.doubt {
            return Receiving::Unknown(doubt);
        }
        if is_ahead {
            return Receiving::Unknown("it reports a WAL position beyond the primary's");
        }
        if (self.received).has_decreased_since(ago(reported, source.loop_wait / 2)) {
            return Receiving::Unknown("its WAL position has decreased");
        }
        // Patroni renews a lease before it writes its new position, so a key with an unchanged value
        // proves only what held one loop earlier.
        let unchanged_until = ago(reported, source.loop_wait + REPORT_DELAY);
        let changed = self.received.latest().map_or(reported, |it| it.at);
        let sampled = unchanged_until.max(ago(changed, REPORT_DELAY));
        let missing = |position, at| {
            written
                .position_at(at)
                .unwrap_or(0)
                .saturating_sub(position)
        };
        // One delayed write to the DCS is not lag.
        let last_two = self.received.newest_first().take(2);
        let lasting = last_two.map(|it| missing(it.position, ago(it.at, REPORT_DELAY)));
        let lag_bytes = missing(position, unchanged_until).max(lasting.min().unwrap_or(0));
        let waiting = self.receive_wait.filter(|it| it.position == position);
        self.receive_wait = waiting.or_else(|| {
            let at = written.passed(position)?;
            Some(Sample { position, at })
        });
        let passed = self.receive_wait.map(|it| it.at);
        let since = |from: Option<Instant>, until: Instant| {
            from.map_or(0, |from| ms(until.saturating_duration_since(from)))
        };
        member.wal.lag_bytes = Some(lag_bytes);
        member.wal.lag_ms = Some(since(passed.filter(|_| lag_bytes > 0), sampled));
        let latest = written.latest().map_or(0, |it| it.position);
        member.wal.at_risk = Some(AtRisk {
            bytes: latest.saturating_sub(position),
            ms: since(
                Some(passed.map_or(reported, |it| it.min(reported))),
                source.now,
            ),
        });
        Receiving::Measured {
            is_bounded: written.covers(position),
            stalled_ms: since(passed.map(|it| it.max(changed)), unchanged_until),
        }
    }

    fn replay(&mut self, member: &mut Server, source: PrimaryWal<'_>) -> Replaying {
        let is_paused = member.rest_api().is_some_and(|it| it.is_replay_paused);
        let (replayed, received) = match self.replay_sample(member, source) {
            Ok(sample) => sample,
            Err(why) => {
                member.wal.replay_lsn = None;
                return Replaying::Unknown(why);
            }
        };
        let waiting = self
            .replay_wait
            .filter(|it| it.position == replayed.position);
        let backlog = received.saturating_sub(replayed.position);
        self.backlog_start
            .take_if(|(start, _)| backlog == 0 || start.position != replayed.position);
        if backlog > 0 {
            self.backlog_start.get_or_insert((replayed, received));
        }
        // A primary can fail or stall in the middle of a WAL record. That part is never replayed, and does
        // not delay a promotion. Replay that advances, or that stood while more WAL arrived, has real work.
        let is_at_rest = self
            .backlog_start
            .is_some_and(|(start, then)| then == received && replayed.at > start.at);
        let is_torn = source.has_stopped
            && is_at_rest
            && backlog <= TORN_RECORD_BYTES_MAX
            && !self.was_replay_stalled;
        let has_work = backlog > 0 && !is_torn;
        self.replay_wait = (has_work && !is_paused).then_some(waiting.unwrap_or(replayed));
        let since = |wait: Sample| ms(replayed.at.saturating_duration_since(wait.at));
        let stalled_ms = self.replay_wait.map_or(0, since);
        let lag = has_work.then(|| source.written.lag(replayed.position, replayed.at));
        let lag_ms = lag.map_or(0, ms).max(stalled_ms);
        self.was_replay_stalled = stalled_ms >= ms(REPLAY_STALL_TIME);
        member.wal.replay_lsn = Some(replayed.position);
        member.wal.replay_lag_bytes =
            Some(backlog.saturating_add(member.wal.lag_bytes.unwrap_or(0)));
        member.wal.replay_lag_ms = Some(lag_ms.max(member.wal.lag_ms.unwrap_or(0)));
        Replaying::Measured {
            lag_ms,
            stalled_ms,
            is_bounded: !has_work || source.written.covers(replayed.position),
            is_paused,
            age_ms: ms(source.now.saturating_duration_since(replayed.at)),
        }
    }

    /// Returns the replay position, and the receive position that was sampled together with it.
    fn replay_sample(
        &mut self,
        member: &Server,
        source: PrimaryWal<'_>,
    ) -> Result<(Sample, u64), String> {
        let reported = ago(source.now, member.key_age());
        let in_dcs = member.key.lsn.ok_or("it reports no WAL position")?;
        let (position, received, at) = if let Some(position) = member.wal.replay_lsn {
            (position, in_dcs, reported)
        } else {
            let answer = member.rest_api().ok_or_else(|| member.rest_api_failure())?;
            let position = answer.replayed;
            let position = position.ok_or("Patroni's REST API reports no replay position")?;
            let claim = Sample {
                position: answer.received.unwrap_or(0).max(position),
                at: ago(source.now, Duration::from_millis(member.probe_age_ms())),
            };
            let later = Sample {
                position: in_dcs,
                at: ago(reported, source.loop_wait + REPORT_DELAY_MAX),
            };
            let earlier = self.received.position_at(ago(claim.at, REPORT_DELAY_MAX));
            if self.rest_api_ahead.is_impossible(claim, later) || earlier > Some(claim.position) {
                return Err("the WAL position in Patroni's REST API contradicts the DCS".into());
            }
            (position, claim.position, claim.at)
        };
        self.replayed.observe(position, at);
        let has_decreased = self
            .replayed
            .has_decreased_since(ago(at, source.loop_wait / 2));
        if position > received || has_decreased {
            self.replay_wait = None;
            return Err("its replay position is not plausible".into());
        }
        Ok((Sample { position, at }, received))
    }
}
