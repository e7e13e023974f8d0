//! Who could take over: Patroni's own rules (4.1.5, `ha.py`: `is_healthiest_node`
//! and what it asks), seen from the third machine. `tests/patroni_differential.rs` compares them.

use std::time::Duration;

use super::scope::{Candidacy, PgMember, Scope, SyncMode, is_late};
use super::{Raft, words};
use crate::probe::rest_api::STANDBY_NAME_BYTES_MAX;

/// Fills `candidacy` of every member.
pub fn consider(raft: &Raft, scope: &mut Scope) {
    let own = |member: &PgMember| match raft.store_outdated {
        _ if scope.is_primary(member) => Candidacy::default(),
        true => unknown("has been out of sight since this witness stopped following the leader"),
        false => absence(raft, scope, member)
            .or_else(|| bar(scope, member))
            .or_else(|| loss(scope, member))
            .unwrap_or(READY),
    };
    let judged = scope.members.iter().map(own).collect();
    set(scope, judged);
    let among_others = |member: &PgMember| {
        let rival = member.candidacy.ready.then(|| rival(scope, member));
        rival.flatten().unwrap_or_else(|| member.candidacy.clone())
    };
    let judged = scope.members.iter().map(among_others).collect();
    set(scope, judged);
}

fn set(scope: &mut Scope, judged: Vec<Candidacy>) {
    for (member, candidacy) in scope.members.iter_mut().zip(judged) {
        member.candidacy = candidacy;
    }
}

const READY: Candidacy = Candidacy {
    ready: true,
    why: None,
    unknown: false,
    is_promoted: true,
    advice: None,
};

/// It is not promoted. `why`: the rest of "b ...".
fn barred(why: impl Into<String>) -> Candidacy {
    Candidacy {
        why: Some(why.into()),
        ..Candidacy::default()
    }
}

fn unknown(why: impl Into<String>) -> Candidacy {
    Candidacy {
        unknown: true,
        ..barred(why)
    }
}

impl Candidacy {
    fn advising(self, advice: String) -> Self {
        let advice = Some(advice);
        Self { advice, ..self }
    }
}

/// It has no key, or does not refresh it.
fn absence(raft: &Raft, scope: &Scope, member: &PgMember) -> Option<Candidacy> {
    // A Raft group that has just elected its leader could not take a write for a while.
    let led = raft.leader_since_ms.map(Duration::from_millis);
    let is_silent = member.stale && led.is_none_or(|led| is_late(scope, led));
    if !member.gone && !is_silent {
        return None;
    }
    let (name, age) = (&member.name, words::seconds(member.key.age_ms));
    if patroni_runs(raft, scope, member) {
        let why = format!("runs, but has not written its key for {age}");
        let advice = format!("Look at Patroni's log on {name}, and at the clocks of the servers");
        return Some(unknown(why).advising(advice));
    }
    let why = match (member.gone, member.accepts_connections()) {
        (true, true) => format!("accepts connections, but has had no key for {age}"),
        (true, false) => format!("has been gone for {age}"),
        (false, _) => format!("was last heard of {age} ago"),
    };
    Some(barred(why).advising(format!("Start Patroni on {name}, or repair its lines")))
}

/// Whether its Patroni has answered here since it last wrote its key, or does as a Raft member.
fn patroni_runs(raft: &Raft, scope: &Scope, server: &PgMember) -> bool {
    let members = raft.members_of(scope, server);
    let is_there = |at: &usize| {
        let member = raft.members.get(*at);
        member.is_some_and(|member| member.connected && member.is_patroni())
    };
    server.patroni_within(server.key.age_ms).is_some()
        || !members.is_empty() && members.iter().all(is_there)
}

/// What keeps Patroni from promoting it.
fn bar(scope: &Scope, member: &PgMember) -> Option<Candidacy> {
    let name = &member.name;
    if !member.readable {
        return Some(barred("wrote what cannot be read"));
    }
    if !member.is_running() {
        return Some(match member.raw_state.as_str() {
            "" => barred("is in an unknown state"),
            state => barred(format!("is {state}")),
        });
    }
    // Only what PostgreSQL says itself: silence may be that of the line from here.
    let answer = member.failed_probe().and_then(|probe| probe.answer);
    if matches!(
        answer,
        Some("starting-up" | "shutting-down" | "not-accepting")
    ) {
        let answer = words::answer(answer);
        return Some(barred(format!("does not accept connections ({answer})")));
    }
    if member.nofailover {
        return Some(barred("is tagged never to be promoted"));
    }
    // While a switchover is asked for, Patroni checks less.
    let request = scope.requested.as_ref();
    let is_listed = scope.sync_in_force().is_none_or(|sync| sync.names(name));
    if !is_listed
        && request.map_or(scope.synchronous_mode == SyncMode::On, |it| {
            it.from.is_some()
        })
    {
        return Some(barred("is not in sync"));
    }
    if request.is_some_and(|request| request.to.as_ref() == Some(name)) {
        return None;
    }
    if request.is_none() && member.watchdog_failed() {
        let advice =
            format!("Let Patroni on {name} use its watchdog device, or change watchdog.mode there");
        return Some(barred("cannot use the watchdog that it requires").advising(advice));
    }
    let failsafe = &scope.failsafe_members;
    if request.is_none() && scope.failsafe_mode && !failsafe.is_empty() && !failsafe.contains(name)
    {
        return Some(barred("is not yet known to failsafe_mode"));
    }
    if scope.check_timeline && !scope.standby_cluster {
        let unshown = member
            .timeline
            .is_none()
            .then(|| "shows no timeline".into());
        if let Some(why) = unshown.or_else(|| older_timeline(scope, member)) {
            return Some(barred(why));
        }
    }
    let lag = || request.is_none().then(|| lag(scope, member)).flatten();
    lacks_quorum(scope, member).or_else(lag).map(barred)
}

fn older_timeline(scope: &Scope, member: &PgMember) -> Option<String> {
    let (own, theirs) = member.timeline.zip(scope.timeline)?;
    (own < theirs).then(|| format!("is on timeline {own}, the primary on {theirs}"))
}

fn lag(scope: &Scope, member: &PgMember) -> Option<String> {
    match member.lag_bytes {
        Some(_) if scope.maximum_lag_is_negative => Some(
            "is promoted only if it is ahead of the primary's last report: \
             maximum_lag_on_failover is negative"
                .into(),
        ),
        Some(lag) if lag > scope.maximum_lag_on_failover => Some(format!(
            "is {} behind, and {} are allowed",
            words::bytes(lag),
            words::bytes(scope.maximum_lag_on_failover)
        )),
        None if scope.lsn.is_some() => Some("shows no position in the log".into()),
        _ => None,
    }
}

/// The replicas whose word counts when Patroni compares them: they could be promoted themselves, and
/// in synchronous mode they are in sync.
fn contenders(scope: &Scope) -> impl Iterator<Item = &PgMember> {
    scope.replicas().filter(|other| {
        let is_listed = scope
            .sync_in_force()
            .is_none_or(|sync| sync.names(&other.name));
        is_listed
            && other.is_running()
            && !(other.stale || other.nofailover || other.watchdog_failed())
    })
}

/// With quorum commit, one more than `quorum` of those in sync must show that it has every commit.
fn lacks_quorum(scope: &Scope, member: &PgMember) -> Option<String> {
    let sync = scope.sync.as_ref().filter(|_| scope.counts_quorum)?;
    let others =
        contenders(scope).filter(|other| other.name != member.name && sync.names(&other.name));
    let votes = others.count() as u64 + u64::from(sync.names(&member.name));
    (votes <= sync.quorum).then(|| "cannot be shown to have every commit".into())
}

/// Patroni would promote it, but without what the primary has committed since some time ago.
fn loss(scope: &Scope, member: &PgMember) -> Option<Candidacy> {
    let name = &member.name;
    let unreplicated = || is_cut_off(scope, member).then(|| "does not replicate".into());
    let why = older_timeline(scope, member).or_else(unreplicated)?;
    let advice = format!("Look at PostgreSQL's log on {name}: it must reach the primary's port");
    Some(Candidacy {
        is_promoted: true,
        ..barred(why).advising(advice)
    })
}

/// Whether the primary works on without this replica. One that is in sync has every commit all the same.
fn is_cut_off(scope: &Scope, member: &PgMember) -> bool {
    let Some(key) = scope.leader_key.filter(|_| scope.sync_in_force().is_none()) else {
        return false;
    };
    // A primary that has just died is replicated by nobody either.
    let outlived = |since: u64| {
        let since = scope.primary_since_ms.map_or(since, |it| it.min(since));
        since.saturating_sub(key.age_ms) / 1_000 > scope.loop_wait_s
    };
    match member.replicates {
        Some(_) => member.unreplicated_ms.is_some_and(outlived),
        None => primary_sends_to(scope, member) == Some(false),
    }
}

/// Whether the primary's Patroni lists this replica as a standby, if that tells: of several, one may
/// replicate from another.
pub fn primary_sends_to(scope: &Scope, member: &PgMember) -> Option<bool> {
    let within = scope.primary_since_ms.unwrap_or(u64::MAX);
    let told = scope.primary_member()?.patroni_within(within)?;
    let is_listed = told.standbys.contains(&member.name);
    let has_to_be = scope.replicas().filter(|it| !it.gone).count() == 1
        && member.name.is_ascii()
        && member.name.len() <= STANDBY_NAME_BYTES_MAX;
    (told.is_primary && (is_listed || has_to_be)).then_some(is_listed)
}

/// Another server to which it gives way, although that one does not take over either.
fn rival(scope: &Scope, member: &PgMember) -> Option<Candidacy> {
    let named = scope.requested.as_ref().and_then(|it| it.to.as_ref());
    if named == Some(&member.name) {
        return None;
    }
    let unready = |other: &&PgMember| !other.candidacy.ready;
    let gives_way = |other: &PgMember, why: &str| Candidacy {
        is_promoted: other.candidacy.is_promoted,
        ..barred(format!("gives way to {}, which {why}", other.name))
    };
    let mut replicas = scope.replicas().filter(unready);
    let candidate = replicas.find(|other| {
        let may_be_promoted = !(other.stale || other.nofailover || other.watchdog_failed());
        named == Some(&other.name) && other.is_running() && may_be_promoted
    });
    if let Some(candidate) = candidate {
        return Some(gives_way(candidate, "is named in the switchover"));
    }
    let rank = |server: &PgMember| (server.lsn, server.failover_priority);
    let mut others = contenders(scope).filter(unready);
    let first = others.find(|other| rank(other) > rank(member))?;
    Some(gives_way(first, "is ahead or has a higher priority"))
}

/// Why nobody could take over, as the rest of a sentence.
pub fn nobody(scope: &Scope) -> String {
    fn why(member: &PgMember) -> &str {
        member.candidacy.why.as_deref().unwrap_or("is not ready")
    }
    match scope.replicas().collect::<Vec<_>>().as_slice() {
        [] => "there is no replica".into(),
        [only] => format!("the only replica, {}, {}", only.name, why(only)),
        several => {
            let each = several.iter().map(|it| format!("{} {}", it.name, why(it)));
            format!(
                "no replica is ready: {}",
                each.collect::<Vec<_>>().join("; ")
            )
        }
    }
}
