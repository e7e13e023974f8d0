//! The checks "receive" and "replay". Only observed progress lets them pass. A state that Patroni
//! reports can make one fail, which finds a broken stream before the next write.

use super::standby::{Silence, namesake, not_streaming, older_timeline, silence};
use crate::failover::checks::CheckFinding;
use crate::failover::{CheckName, Diagnosis, Raft, Receiving, Replaying, Scope, Server, Symptom};
use crate::util::format::{bytes, lsn, ms, seconds};
use crate::util::limits::{RECEIVE_STALL_TIME, REPLAY_LAG_TIME, REPLAY_STALL_TIME};

/// The first version of PostgreSQL in which a promotion ends a pause of replay.
const PROMOTION_ENDS_PAUSE: u32 = 130_000;

/// Returns for how long a standby has received nothing of the primary's WAL, if that is a stall.
pub fn receive_stall_ms(member: &Server) -> Option<u64> {
    match member.wal.receiving {
        Receiving::Measured { stalled_ms, .. } if stalled_ms >= ms(RECEIVE_STALL_TIME) => {
            member.wal.lag_ms.max(Some(stalled_ms))
        }
        _ => None,
    }
}

pub fn receive(raft: &Raft, scope: &Scope, member: &Server) -> CheckFinding {
    const NAME: CheckName = CheckName::Receive;
    let name = &member.name;
    const SUBJECT: &str = "whether it receives WAL";
    let failed = |why: &str| CheckFinding::failed(NAME, name, not_streaming(member, why));
    let unknown =
        |cause: &str| CheckFinding::prevented(NAME, SUBJECT, &not_streaming(member, cause));
    let (lag, lag_ms) = (
        bytes(member.wal.lag_bytes.unwrap_or(0)),
        member.wal.lag_ms.unwrap_or(0),
    );
    let sender = member.wal.sender;
    let finding = if raft.store_outdated {
        CheckFinding::not_checked(NAME, SUBJECT, "the local copy of the DCS is not current")
    } else if let Some(silence) = silence(raft, scope, member) {
        let obstacle = match silence {
            Silence::Absent(it) => it.within(|cause| format!("it {cause}")),
            Silence::Unheard(it) => it,
        };
        CheckFinding::prevented(NAME, SUBJECT, &obstacle)
    } else if let Some(fault) = namesake(member).or_else(|| older_timeline(scope, member)) {
        CheckFinding::failed(NAME, name, fault)
    } else if is_disconnected(scope, member) {
        failed("does not replicate")
    } else if let Some(time) = receive_stall_ms(member).map(seconds) {
        failed(&format!(
            "has received no WAL for {time}, and lags by {lag}"
        ))
    } else if lag_ms / 1_000 >= scope.config.ttl_s.max(1) {
        failed(&format!(
            "receives WAL {} late, and lags by {lag}",
            seconds(lag_ms)
        ))
    } else {
        match member.wal.receiving {
            Receiving::Unknown(cause) => unknown(cause),
            _ if sender.is_unlisted && !sender.has_advanced => {
                unknown("the primary does not list it as a standby")
            }
            Receiving::Measured { is_bounded, .. } if !is_bounded => {
                let cause = "it has not yet reached a position that was observed on the primary";
                CheckFinding::not_checked(NAME, SUBJECT, cause)
            }
            Receiving::Measured { .. } => {
                let position = lsn(member.key.lsn.unwrap_or(0));
                let why = format!("has received WAL up to {position}, with a lag of {lag}");
                CheckFinding::passed(NAME, name, &why)
            }
        }
    };
    finding.aged(member.last_seen_ms)
}

/// Returns `true` if the primary runs and does not stream to this standby. A synchronous standby has
/// every commit all the same.
pub fn is_disconnected(scope: &Scope, member: &Server) -> bool {
    let Some(key) = scope
        .keys
        .leader_key
        .filter(|_| !scope.has_every_commit(member))
    else {
        return false;
    };
    // A standby does not stream from a primary that has just failed either.
    let outlived = |since: u64| {
        let since = scope.primary_since_ms.map_or(since, |it| it.min(since));
        since.saturating_sub(key.age_ms) / 1_000 > scope.config.loop_wait_s
    };
    match member.key.replicates {
        Some(_) => member.unreplicated_ms.is_some_and(outlived),
        None => member.wal.sender.is_unlisted,
    }
}

/// A promotion first replays all WAL that was received. It ends a pause and ignores
/// `recovery_min_apply_delay`, and the hook ends a reader, so these are lag. Any other stall makes it hang.
pub fn replay(scope: &Scope, member: &Server) -> CheckFinding {
    const NAME: CheckName = CheckName::Replay;
    let name = &member.name;
    let Replaying::Measured {
        stalled_ms,
        is_paused,
        age_ms,
        ..
    } = member.wal.replaying
    else {
        let cause = member.wal.replaying.doubt().unwrap_or_default();
        return CheckFinding::not_checked(NAME, &format!("WAL replay on {name}"), cause);
    };
    let lag = bytes(member.wal.replay_lag_bytes.unwrap_or(0));
    let version = member.rest_api().and_then(|it| it.server_version);
    let stall_time = REPLAY_STALL_TIME.max(scope.config.loop_wait() * 3);
    let finding = if is_paused && version.is_some_and(|it| it < PROMOTION_ENDS_PAUSE) {
        let why = "has paused WAL replay, which blocks a promotion before PostgreSQL 13";
        let advice = format!("Run SELECT pg_wal_replay_resume() on {name}");
        CheckFinding::failed(NAME, name, Diagnosis::new(why, advice))
    } else if is_paused && member.key.pending_restart {
        // PostgreSQL pauses if a setting is lower than on the primary, and then exits when promoted.
        let cause = "its replay is paused, and it needs a restart";
        CheckFinding::not_checked(
            NAME,
            &format!("how long the promotion of {name} takes"),
            cause,
        )
    } else if is_paused {
        CheckFinding::passed(
            NAME,
            name,
            &format!("has paused WAL replay, with a lag of {lag}"),
        )
    } else if beyond_apply_delay(member, stalled_ms) >= ms(stall_time)
        && !is_held_by_reader(scope, member)
    {
        let why = format!(
            "has replayed no WAL for {}, and lags by {lag}",
            seconds(stalled_ms)
        );
        let advice = format!(
            "Check the startup process and PostgreSQL's log on {name}, and end queries that block \
             recovery. If the delay is intended, set recovery_min_apply_delay under \
             postgresql.recovery_conf in the dynamic configuration, or let the probe log in"
        );
        CheckFinding::failed(NAME, name, Diagnosis::new(why, advice))
    } else if let Some(lag) = replay_lag(scope, member) {
        let reader = if member.has(Symptom::ReplayWaitsForReader) {
            "waits for a reader, and "
        } else {
            ""
        };
        let cause = format!("its replay {reader}lags by {lag}");
        CheckFinding::not_checked(
            NAME,
            &format!("how long the promotion of {name} takes"),
            &cause,
        )
    } else {
        let position = lsn(member.wal.replay_lsn.unwrap_or(0));
        let why = format!("has replayed WAL up to {position}, with a lag of {lag}");
        CheckFinding::passed(NAME, name, &why)
    };
    finding.aged(age_ms)
}

/// Returns `true` if replay is seen to wait for a reader, which the hook `end-readers` would end.
pub fn is_held_by_reader(scope: &Scope, member: &Server) -> bool {
    scope.config.ends_readers && member.has(Symptom::ReplayWaitsForReader)
}

/// Returns what stalled replay does to a promotion. A reader goes unseen without the probe's login and
/// its function.
pub fn effect_of_stalled_replay(scope: &Scope) -> &'static str {
    match scope.config.ends_readers {
        true => "the promotion hangs, unless a reader is the cause",
        false => "the promotion hangs",
    }
}

/// Returns the lag of replay as text, if it makes the duration of a promotion uncertain.
pub fn replay_lag(scope: &Scope, member: &Server) -> Option<String> {
    let Replaying::Measured {
        lag_ms,
        is_bounded,
        is_paused: false,
        ..
    } = member.wal.replaying
    else {
        return None;
    };
    let is_long = beyond_apply_delay(member, lag_ms)
        > ms(REPLAY_LAG_TIME + scope.config.loop_wait())
        || !is_bounded && ms(member.settings.apply_delay) == 0;
    let size = bytes(member.wal.replay_lag_bytes.unwrap_or(0));
    is_long.then(|| format!("{size} and at least {}", seconds(lag_ms)))
}

fn beyond_apply_delay(member: &Server, time_ms: u64) -> u64 {
    time_ms.saturating_sub(ms(member.settings.apply_delay))
}
