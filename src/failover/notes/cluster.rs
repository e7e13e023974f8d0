//! What does not fit together, or should be known: Raft's view, Patroni's keys and
//! the probes' answers held against each other.

use pysyncobj::utility::keeps_its_term;

use super::tuning;
use crate::appliance::update::Version;
use crate::failover::checks::commits::local_setting;
use crate::failover::checks::quorum::REPAIR_DNS;
use crate::failover::checks::{server, write_check};
use crate::failover::{
    Level, Note, Raft, Remedy, Scope, ScopeAssessment, Seen, Server, Symptom, Topic, Trigger,
    VerdictReason,
};
use crate::patroni::release::PatroniRelease;
use crate::patroni::settings::SynchronousCommit;
use crate::patroni::{Name, SyncMode};
use crate::probe::transport::Protection;
use crate::probe::{Health, ProbeAnswer};
use crate::util::format;
use crate::util::format::in_sentence;
use crate::util::limits::{CLOCK_MIN, KV_BYTES_QUOTA, KV_BYTES_WARN, NOT_REPLICATED_TIME};
use crate::util::limits::{CLOCK_SKEW_MS_MAX, OLDEST_VERSION};

const SET_OUR_CLOCK: &str =
    "Let this host reach an NTP server; on an appliance, name one in appliance.ntp";

/// Returns `true` if the server's clock is so far ahead that ours must have started at the epoch.
fn shows_our_clock_unset(member: &Server) -> bool {
    let ahead_ms = member
        .key
        .clock_ahead_ms
        .and_then(|it| u128::try_from(it).ok());
    ahead_ms.is_some_and(|it| it >= CLOCK_MIN.as_millis())
}

fn or(name: Option<&Name>, otherwise: &str) -> String {
    name.map_or_else(|| otherwise.into(), ToString::to_string)
}

/// The notes of one PostgreSQL cluster.
pub fn observe(raft: &Raft, assessed: &ScopeAssessment) -> Vec<Note> {
    let scope = &assessed.scope;
    let mut notes = Vec::new();
    if raft.store_outdated {
        // Neither key nor clock is as it says.
        let text = format!(
            "The status of {} is outdated, because {} receives no updates from the Raft leader.",
            scope.name(),
            raft.subject()
        );
        return vec![Note::new(Level::Warning, text)];
    }
    if scope.keys.abandoned {
        let text = "This PostgreSQL cluster has had neither a primary nor a member for an hour.";
        let advice = "If it was removed, delete its remaining keys. Run on a server";
        let remedy = Remedy::running(advice, scope.patronictl().remove());
        return vec![Note::new(Level::Advice, text).with_remedy(remedy)];
    }
    for member in &scope.members {
        probe_against_key(raft, assessed, member, &mut notes);
        of_member(member, &mut notes);
    }
    if scope.members.iter().any(shows_our_clock_unset) {
        let text = format!("The clock of {} is not set.", raft.subject());
        notes.push(
            Note::new(Level::Warning, text)
                .with_remedy(Remedy::new(SET_OUR_CLOCK, None))
                .about(Topic::ClockNotSet),
        );
    }
    of_primary(scope, &mut notes);
    notes.extend(scope.audit_notes());
    notes.extend(tuning::advice(raft, scope));
    notes.extend(of_rest_api(scope));
    notes.extend(of_recent_failover(scope));
    notes.extend(of_strict_mode(assessed));
    notes.extend(of_synchronous_commit(scope));
    notes.extend(of_old_releases(scope));
    notes.extend(of_unverified_rest_api(scope));
    notes.extend(of_failsafe_mode(raft, scope));
    if scope.members.len() > 1 && scope.members.iter().all(is_closed_to_us) {
        notes.push(Note::new(
            Level::Warning,
            "No PostgreSQL server responds to the probe, although Patroni reports them as running. A \
             firewall may block their port for this host.",
        ));
    }
    if let Some(request) = &scope.keys.requested {
        let text = format!(
            "A switchover is requested: from {} to {}, {}.",
            or(request.from.as_ref(), "the primary"),
            or(request.to.as_ref(), "any standby"),
            or(request.scheduled_at.as_ref(), "now")
        );
        notes.push(Note::new(Level::Advice, text));
    }
    if scope.config.failsafe_mode && !raft.quorum {
        notes.push(Note::new(
            Level::Advice,
            "failsafe_mode is on: the primary may keep running without the DCS.",
        ));
    }
    if scope.keys.members_hidden > 0 {
        let text = format!(
            "{} more servers are not shown, because the cluster has too many.",
            scope.keys.members_hidden
        );
        notes.push(Note::new(Level::Warning, text));
    }
    notes
}

/// A proxy finds the primary through its REST API, so nobody may reach a database that looks healthy.
fn of_rest_api(scope: &Scope) -> Option<Note> {
    let primary = scope.primary_member()?;
    let levels = [
        (Symptom::RestApiStopped, Level::Alarm),
        (Symptom::RestApiUnreached, Level::Warning),
    ];
    let (_, level) = levels.into_iter().find(|(it, _)| primary.has(*it))?;
    let name = &primary.name;
    let text = format!(
        "Patroni's REST API on the primary {name} fails, as seen from its own host, so HAProxy may admit no client."
    );
    let advice = format!(
        "{}. If there is none to correct, and no firewall blocks \
         the port, restart Patroni there",
        format::capital(&primary.read_errors())
    );
    Some(
        Note::new(level, text)
            .about(Topic::RestApiFails)
            .concerning(name)
            .with_remedy(Remedy::from(advice)),
    )
}

/// No check can see these differences, so this note is an operator's only lead to them.
fn of_recent_failover(scope: &Scope) -> Option<Note> {
    let last = scope.failovers.last()?;
    let is_planned = matches!(last.trigger, Some(Trigger::Switchover | Trigger::Shutdown));
    let is_recent = scope.primary_since_ms? <= format::ms(NOT_REPLICATED_TIME);
    let old = scope
        .previous_primary
        .as_ref()
        .filter(|_| is_recent && !is_planned)?;
    let text = format!(
        "A failover empties unlogged tables, and omits changes to the files of {old}, such as pg_hba.conf."
    );
    let remedy = Remedy::from("If an application fails now, see pg-witness help everyday-changes");
    Some(
        Note::new(Level::Advice, text)
            .about(Topic::NotReplicated)
            .with_remedy(remedy),
    )
}

/// The size of the whole store: what is committed is applied, however much, but a
/// snapshot beyond the limit could not be taken in.
pub fn of_store(raft: &Raft) -> Option<Note> {
    let size = raft.counters.key_bytes;
    (size > KV_BYTES_WARN).then(|| {
        let text = format!(
            "The DCS contains {}, far more than Patroni writes. Beyond {}, pg-witness rejects further \
             growth and stops voting.",
            format::bytes(size),
            format::bytes(KV_BYTES_QUOTA)
        );
        Note::new(Level::Warning, text)
    })
}

/// Returns a note for each other member that reports a fault of its disk. This member reports its own
/// in more detail.
pub fn of_disks(raft: &Raft) -> impl Iterator<Item = Note> {
    let others = raft.members.iter().filter(|member| !member.this);
    others.filter_map(|member| {
        let fault = member.disk?;
        let why = fault.diagnose(&member.host());
        let effect = if fault.stops_writes() {
            ", so that member cannot vote"
        } else {
            ""
        };
        let text = format!("{}{effect}.", format::sentence_case(why.cause()));
        let note = Note::new(fault.level(), text).about(Topic::MemberDisk);
        let note = note.concerning(&member.label());
        Some(note.with_remedy(why.remedy().cloned()))
    })
}

/// The members whose PySyncObj forgets its term (H7). A failover works with them, so this is advice.
pub fn of_pysyncobj(raft: &Raft) -> Option<Note> {
    let old = raft.members.iter().filter_map(|member| {
        let version = member.version.as_deref()?;
        (!keeps_its_term(version)?)
            .then(|| format!("{} on {}", in_sentence(version), member.address))
    });
    let old = old.collect::<Vec<_>>().join(", ");
    (!old.is_empty()).then(|| {
        let text = format!(
            "PySyncObj before 0.3.16 forgets its vote at a restart, which can lose writes to \
             the DCS: {old}."
        );
        let advice = "Upgrade PySyncObj and restart Patroni, on one server at a time: see \
                      pg-witness help adding-a-witness";
        Note::new(Level::Advice, text)
            .with_remedy(Remedy::new(advice, None))
            .about(Topic::OldPysyncobj)
    })
}

/// The members whose pg-witness is too old for a group with this version.
pub fn of_old_members(raft: &Raft) -> Option<Note> {
    let old = raft.members.iter().filter_map(|member| {
        let number = member
            .version
            .as_deref()?
            .strip_prefix("pg-witness ")?
            .split(' ')
            .next()?;
        let is_old = number.parse::<Version>().ok()? < OLDEST_VERSION.parse().ok()?;
        is_old.then(|| format!("{number} on {}", member.host()))
    });
    let old = Vec::from_iter(old).join(", ");
    (!old.is_empty()).then(|| {
        let text = format!(
            "This version of pg-witness supports no member before {OLDEST_VERSION}: {old}."
        );
        let advice =
            format!("Upgrade that host to {OLDEST_VERSION} first: see pg-witness help upgrading");
        let note = Note::new(Level::Alarm, text).about(Topic::OldVersion);
        note.with_remedy(Remedy::from(advice))
    })
}

/// `synchronous_mode` protects no commit that does not wait for the standby.
fn of_synchronous_commit(scope: &Scope) -> Option<Note> {
    let waits = scope.settings.synchronous_commit != SynchronousCommit::None;
    (scope.config.synchronous_mode != SyncMode::Off && !waits).then(|| {
        let text = "Commits do not wait for the synchronous standby (synchronous_commit), so a \
                    failover can lose acknowledged commits.";
        let remedy = if scope.config.postgresql.synchronous_commit == SynchronousCommit::None {
            let action = scope.patronictl().begin_synchronous_commit();
            Remedy::running("Unless that is intended, run on a server", action)
        } else {
            local_setting(or(scope.primary(), "the primary"))
        };
        Note::new(Level::Warning, text)
            .with_remedy(remedy)
            .about(Topic::SynchronousCommitOff)
    })
}

/// Warns of the releases of Patroni that are known to lose synchronous commits.
fn of_old_releases(scope: &Scope) -> Option<Note> {
    let fixed = PatroniRelease::KEEPS_SYNCHRONOUS_COMMITS;
    let old = scope.members.iter().filter_map(|member| {
        let release = member.key.release.filter(|release| *release < fixed)?;
        Some(format!("{release} on {}", member.name))
    });
    let old = old.collect::<Vec<_>>().join(", ");
    (scope.config.synchronous_mode != SyncMode::Off && !old.is_empty()).then(|| {
        let text =
            format!("Patroni before {fixed} can lose acknowledged synchronous commits: {old}.");
        let advice =
            "Upgrade to Patroni 4.0.6 or later, the standby first: see pg-witness help upgrading/patroni";
        Note::new(Level::Warning, text)
            .with_remedy(Remedy::new(advice, None))
            .about(Topic::OldPatroni)
    })
}

/// Without a CA, whoever can intercept the connection can falsify the status, though not the vote. The
/// certificate of a generated cluster has no CA that the operator could name.
fn of_unverified_rest_api(scope: &Scope) -> Option<Note> {
    let is_unverified = |member: &&Server| {
        let protection = member.rest_api().map(|it| it.protection);
        let certificate = member
            .probe
            .as_ref()
            .and_then(|it| it.certificates.rest_api.as_ref());
        protection == Some(Protection::Unverified)
            && !certificate.is_some_and(|it| it.is_of_a_cluster())
    };
    let names = scope.members.iter().filter(is_unverified);
    let names = Name::join(names.map(|it| &it.name), ", ");
    (!names.is_empty()).then(|| {
        let text = format!("The certificate of Patroni's REST API on {names} is not verified.");
        let advice = "Copy its CA to this host, and name it as probe.rest_api_ca_file: see \
                      pg-witness help tls";
        Note::new(Level::Advice, text)
            .with_remedy(Remedy::new(advice, None))
            .about(Topic::RestApiUnverified)
    })
}

/// A Patroni with one store has none while that is down.
fn of_failsafe_mode(raft: &Raft, scope: &Scope) -> Option<Note> {
    let is_only_store = raft.etcd3.is_some() && !raft.has_other_store;
    (is_only_store && !scope.config.failsafe_mode && scope.primary().is_some()).then(|| {
        let text = "If pg-witness stops on the primary's server for longer than retry_timeout, the \
                    primary is demoted: failsafe_mode is off.";
        let remedy = Remedy::running("Run on a server", scope.patronictl().begin_failsafe_mode());
        Note::new(Level::Advice, text)
            .with_remedy(remedy)
            .about(Topic::NoFailsafeMode)
    })
}

/// With `synchronous_mode_strict` no commit ends while there is no standby.
fn of_strict_mode(assessed: &ScopeAssessment) -> Option<Note> {
    let (scope, mut standbys) = (&assessed.scope, assessed.standbys().iter());
    let has_standby = standbys.any(|it| it.server.could_be_in_sync() || it.candidacy.unknown);
    (scope.is_strict() && scope.primary().is_some() && !has_standby).then(|| {
        let text = "All writes wait now: synchronous_mode_strict is on, and there is no standby.";
        let advice =
            "Start a standby. If commits may complete without one, run on a server instead";
        let remedy = Remedy::running(advice, scope.patronictl().end_strict_mode());
        Note::new(Level::Alarm, text)
            .with_remedy(remedy)
            .about(Topic::StrictWithoutStandby)
    })
}

/// Whether Patroni says that PostgreSQL runs, and nothing of that comes here.
fn is_closed_to_us(member: &Server) -> bool {
    let answer = member
        .failed_probe()
        .filter(|probe| !probe.is_unresolved() && !probe.is_unresponsive)
        .and_then(|probe| probe.answer.as_ref());
    let runs = match answer {
        Some(ProbeAnswer::Silent { .. } | ProbeAnswer::Unreachable(_)) => member.is_running(),
        // A firewall may refuse too. The key may be older than the end of PostgreSQL.
        Some(ProbeAnswer::Refused) => member.rest_api().is_some_and(|told| told.is_running),
        _ => false,
    };
    runs && !member.stale && !member.has(Symptom::NotListening)
}

/// Where the probe and the leader key disagree.
fn probe_against_key(
    raft: &Raft,
    assessed: &ScopeAssessment,
    member: &Server,
    notes: &mut Vec<Note>,
) {
    let scope = &assessed.scope;
    let Some(probe) = member.probe.as_ref().filter(|probe| !probe.stale) else {
        return;
    };
    let name = &member.name;
    let holds_key = scope.is_primary(member);
    let is_reported = assessed.failover.reason == VerdictReason::PrimarySilent;
    let answer = probe.outcome();
    let has_failed =
        !probe.has_never_worked && matches!(probe.health, Health::Unhealthy | Health::Suspect);
    if probe.is_unresolved() {
        let text = format!(
            "The probe cannot resolve the host name of {name} ({}).",
            probe.target
        );
        notes.push(Note::new(Level::Warning, text).with_remedy(Remedy::from(REPAIR_DNS)));
    } else if is_closed_to_us(member) {
        let text = format!(
            "PostgreSQL on {name} is running, but the probe fails ({answer}). A firewall may block {} for this host, or listen_addresses may lack that address until a pending restart.",
            probe.target
        );
        let is_alone = scope.members.len() == 1 || !scope.members.iter().all(is_closed_to_us);
        notes.extend(is_alone.then(|| Note::new(Level::Warning, text)));
    } else if probe.is_full() || member.is_full() {
        let text = format!("All connections of PostgreSQL on {name} are in use.");
        let note = Note::new(Level::Warning, text).about(Topic::ConnectionsExhausted);
        let is_advised = holds_key && assessed.writes.remedy.is_some();
        notes.push(note.with_remedy((!is_advised).then(|| write_check::free_connections(name))));
    } else if holds_key && !is_reported && (has_failed || member.has(Symptom::NotListening)) {
        let text = format!(
            "{name} holds the leader key, but its PostgreSQL at {} does not accept connections \
             ({answer}).",
            probe.target,
        );
        let fault = server::fault(raft, scope, member).and_then(|it| it.remedy().cloned());
        let unknown = || format!("Check PostgreSQL's log on {name}, and the network to it").into();
        // The note of the write check has its own remedy.
        let remedy = assessed
            .writes
            .remedy
            .is_none()
            .then(|| fault.unwrap_or_else(unknown));
        let note = Note::new(Level::Alarm, text).about(Topic::KeyHolderUnreachable);
        notes.push(note.concerning(name).with_remedy(remedy));
    }
    if let Some(why) = &probe.tls_failure {
        let effect = if probe.has_result() {
            "uses plain text"
        } else {
            "cannot check it"
        };
        let text = format!("TLS to PostgreSQL on {name} fails, so the probe {effect}: {why}.");
        let advice = if shows_our_clock_unset(member) {
            SET_OUR_CLOCK
        } else {
            "Correct the certificate, or probe.sslmode and probe.sslrootcert: see pg-witness help tls"
        };
        notes.push(
            Note::new(Level::Warning, text)
                .with_remedy(Remedy::new(advice, None))
                .about(Topic::ProbeTlsFailed),
        );
    }
    if let Some(why) = &probe.login_failure {
        let text = format!(
            "The probe cannot log in to {name}, so it cannot check the role and the settings of that server: {why}."
        );
        notes.push(Note::new(Level::Advice, text));
    }
    let says = match scope.is_second_primary(member) {
        _ if assessed.failover.reason == VerdictReason::SecondPrimary => None,
        Seen::Yes => Some("reports that it is a primary"),
        Seen::Unknown => {
            Some("may still be a primary: it accepts connections while its Patroni does not report")
        }
        Seen::No => None,
    };
    if let Some(says) = says {
        let text = format!("{name} does not hold the leader key, but its PostgreSQL {says}.");
        let note = Note::new(Level::Alarm, text).about(Topic::PrimaryWithoutKey);
        notes.push(note.concerning(name));
    }
    if holds_key && probe.in_recovery == Some(true) && !scope.config.standby_cluster {
        let text = format!("{name} holds the leader key, but its PostgreSQL is in recovery.");
        notes.push(Note::new(Level::Warning, text));
    }
}

/// What one member wrote of itself.
fn of_member(member: &Server, notes: &mut Vec<Note>) {
    let name = &member.name;
    if let Some(says) = member
        .conflicting_role()
        .filter(|_| member.is_running() && !member.stale)
    {
        let text = format!(
            "{name} reports the role {says}, but the leader key and the sync key make it {}.",
            member.role
        );
        notes.push(Note::new(Level::Warning, text));
    }
    if member.key.is_unreadable {
        let text = format!("The member key of {name} is not valid JSON.");
        notes.push(Note::new(Level::Warning, text));
    }
    if member.key.pending_restart {
        notes.push(Note::new(
            Level::Advice,
            format!("PostgreSQL on {name} needs a restart to apply changed settings."),
        ));
    }
    if let Some(ahead) = member.key.clock_ahead_ms
        && !(-CLOCK_SKEW_MS_MAX..=CLOCK_SKEW_MS_MAX).contains(&ahead)
        && !shows_our_clock_unset(member)
    {
        let side = match ahead > 0 {
            true => "ahead of this host's",
            false => "behind this host's, or its writes arrive that late",
        };
        let text = format!(
            "The clock of {name} is {} {side}. With Patroni's raft, clock skew makes keys \
             expire too early or too late.",
            format::seconds(ahead.unsigned_abs()),
        );
        notes.push(Note::new(Level::Warning, text));
    }
}

/// The leader key against the other keys.
fn of_primary(scope: &Scope, notes: &mut Vec<Note>) {
    let Some(primary) = scope.primary() else {
        return;
    };
    if scope.primary_member().is_none() {
        let text = format!("{primary} holds the leader key, but has no member key.");
        notes.push(Note::new(Level::Warning, text));
    }
    let foreign = |leader: &Name| !leader.is_like(primary);
    if scope
        .sync_in_force()
        .is_some_and(|sync| foreign(&sync.leader))
    {
        let text = format!(
            "{primary} holds the leader key, but the sync key still names another primary."
        );
        notes.push(Note::new(Level::Warning, text));
    }
}
