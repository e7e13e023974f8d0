//! Advice about Patroni's and PostgreSQL's settings that `new-cluster` sets and an existing cluster
//! may lack. The manual page `failover` gives the price of each.

use std::time::Duration;

use pysyncobj::utility::SERVES_ETCD3;

use crate::config::ActionKind;
use crate::failover::{Facts, Level, Note, Raft, RaftMember, Remedy, Scope, Server, Topic};
use crate::patroni::Name;
use crate::patroni::release::{PatroniRelease, has};
use crate::patroni::settings::{FastFailoverSetting, IDENT_MAP, LocalLogin, REWIND_SLOT, catch_up};
use crate::util::format;

/// Up to this `wal_sender_timeout`, a network partition stops writes for no longer than a failover.
const WAL_SENDER_TIMEOUT_MAX: Duration = Duration::from_secs(20);

/// A batch load can exceed a smaller `maximum_lag_on_failover`.
const LAG_LIMIT_OF_BATCHES: u64 = 1 << 30;

/// The `maximum_lag_on_failover` that is advised with `synchronous_mode`.
const NO_LAG_LIMIT: u64 = 1 << 40;

/// The first version of PostgreSQL that has `max_slot_wal_keep_size`.
const LIMITS_SLOTS: u32 = 130_000;

/// The first version of PostgreSQL that has `reserved_connections`.
const RESERVES_CONNECTIONS: u32 = 160_000;

/// `shared_buffers` is far too small if it is less than the advised value by this factor.
const BUFFERS_FACTOR: u64 = 6;

pub(super) fn advice(raft: &Raft, scope: &Scope) -> impl Iterator<Item = Note> {
    let rules = [
        wal_sender_timeout,
        lag_limit,
        slots,
        logical_slots,
        wal_keep_size,
        stuck_rewind_slot,
        reserved_connections,
        primary_start_timeout,
        unbounded_archiver,
        rejected_promotion_login,
        serializable_standby,
    ];
    let is_known = !scope.config.is_unreadable;
    let rules = rules.into_iter().filter(move |_| is_known);
    let with_etcd3 = [
        shutdown_watch,
        promotion_password,
        catch_up_due,
        cluster_key,
    ]
    .into_iter();
    let with_etcd3 = with_etcd3.filter(move |_| is_known && raft.serves_etcd3());
    rules.chain(with_etcd3).filter_map(|rule| rule(scope))
}

fn note(topic: Topic, text: impl Into<String>, remedy: Remedy) -> Note {
    let note = Note::new(Level::Advice, text);
    note.about(topic).with_remedy(remedy)
}

/// A partition between the servers causes no failover (S22), so synchronous commits wait until the
/// primary disconnects its standby.
fn wal_sender_timeout(scope: &Scope) -> Option<Note> {
    let timeout = scope.settings.wal_sender_timeout;
    let is_short = !timeout.is_zero() && timeout <= WAL_SENDER_TIMEOUT_MAX;
    if !scope.commits_wait() || is_short {
        return None;
    }
    let time = if timeout.is_zero() {
        "until it is repaired".into()
    } else {
        format!("for {}", format::seconds(format::ms(timeout)))
    };
    let text = format!(
        "If the network between the servers fails, commits wait {time} (wal_sender_timeout)."
    );
    let advice = "Unless wal_sender_timeout is shorter in the servers' own files, run on a server";
    let remedy = Remedy::running(advice, scope.patronictl().shorten_wal_sender_timeout());
    Some(note(Topic::WalSenderTimeout, text, remedy))
}

/// The limit protects only commits that do not wait for the standby.
fn lag_limit(scope: &Scope) -> Option<Note> {
    let limit = scope.config.maximum_lag_on_failover;
    if scope.commits_wait() && limit < LAG_LIMIT_OF_BATCHES {
        let text = "A batch load can prevent a failover, because maximum_lag_on_failover also \
                    applies to the synchronous standby.";
        let action = scope.patronictl().set_lag_limit(NO_LAG_LIMIT);
        let remedy = Remedy::running("Run on a server", action);
        Some(note(Topic::LagLimit, text, remedy))
    } else if !scope.commits_wait() && limit >= NO_LAG_LIMIT {
        let text = "Commits do not wait for a standby, and maximum_lag_on_failover does not limit \
                    what a failover loses.";
        let action = scope.patronictl().reset_lag_limit();
        let remedy = Remedy::running("Unless that is intended, run on a server", action);
        Some(note(Topic::NoLagLimit, text, remedy))
    } else {
        None
    }
}

/// A longer `member_slots_ttl` is advised only after the size of slots is limited.
fn slots(scope: &Scope) -> Option<Note> {
    let primary = scope
        .primary_member()
        .filter(|_| scope.config.recovery.uses_slots)?;
    let version = primary.rest_api().and_then(|it| it.server_version);
    if version.is_some_and(|it| it < LIMITS_SLOTS) {
        None
    } else if scope.settings.slot_limit_mb.is_none() {
        let text = "The replication slot of an absent standby can fill the primary's disk.";
        let advice = "Unless the servers' own files limit it, set max_slot_wal_keep_size to a quarter \
                      of the WAL disk. A physical or logical slot that exceeds the limit is \
                      invalidated: see pg-witness help settings-for-production";
        Some(note(Topic::NoSlotLimit, text, Remedy::new(advice, None)))
    } else if !scope.config.recovery.has_slots_ttl
        && has(primary.key.release, PatroniRelease::SLOTS_TTL)
    {
        let text = "Patroni drops the slot of a standby that is absent for 30 minutes, and the \
                    standby may then need a new base backup.";
        let remedy = Remedy::running("Run on a server", scope.patronictl().keep_member_slots());
        Some(note(Topic::MemberSlotsTtl, text, remedy))
    } else {
        None
    }
}

/// Logical decoding does not wait for the synchronous standby.
fn logical_slots(scope: &Scope) -> Option<Note> {
    let recovery = scope.config.recovery;
    (recovery.uses_slots && recovery.has_logical_slots).then(|| {
        let text = "The consumer of a logical slot in Patroni's slots can miss changes if a failover \
                    precedes the standby's copy of that slot.";
        let advice = "Check the consumer after such a failover, or use the failover slots of \
                      PostgreSQL 17 and later: see pg-witness help patronis-slots";
        note(Topic::LogicalSlots, text, Remedy::new(advice, None))
    })
}

/// A slot cannot take the place of this setting. A rewound server removes the WAL of a lagging consumer before
/// Patroni has copied the logical slot, and the standby's copy of a slot is one checkpoint behind.
fn wal_keep_size(scope: &Scope) -> Option<Note> {
    let needed_mb = scope.settings.rewind_wal_mb();
    if !scope.config.recovery.uses_rewind || scope.settings.wal_keep_mb >= needed_mb {
        return None;
    }
    let text = "A former primary may lack the WAL that pg_rewind needs, because wal_keep_size is less than max_wal_size.";
    let action = scope.patronictl().keep_wal(needed_mb);
    let remedy = Remedy::running("Run on a server", action);
    Some(note(Topic::WalKeepSize, text, remedy))
}

fn stuck_rewind_slot(scope: &Scope) -> Option<Note> {
    let primary = scope.primary().filter(|_| scope.is_rewind_slot_stuck)?;
    let text = match scope.keys.rewind_slot_bytes() {
        Some(bytes) => format!(
            "The slot {REWIND_SLOT} does not advance on {primary}, and retains {} of WAL. After a failover, the \
             rewind is slow, and it can fail once the slot reaches max_slot_wal_keep_size.",
            format::bytes(bytes)
        ),
        None => format!(
            "The slot {REWIND_SLOT} is missing or invalidated on {primary}, so the rewind after a failover can fail."
        ),
    };
    let advice = "pg-witness on the servers advances it with the probe's login. See pg-witness help \
                  if-the-rewind-slot-is-stuck";
    let note = Note::new(Level::Alarm, text).about(Topic::RewindSlotStuck);
    Some(note.with_remedy(Remedy::from(advice)))
}

/// Returns the advice for the server on this host. The manual's table of sizes has the same rule.
pub(in crate::failover) fn small_buffers(facts: &Facts, scope: &Scope) -> Option<Note> {
    let own = facts
        .raft
        .members
        .iter()
        .find(|it| it.this)?
        .name
        .as_ref()?;
    let server = scope.members.iter().find(|it| it.name == *own)?;
    let (current, memory) = server.settings.buffers_mb.zip(facts.memory_mb)?;
    let advised = (memory.saturating_sub(512) / 4).min(8192);
    (current <= advised / BUFFERS_FACTOR).then(|| {
        let text = format!("shared_buffers is {current} MB on {own}, whose host has {memory} MB of memory.");
        let advice = "If the other server has less memory, see pg-witness help tuning-one-server. Otherwise run";
        let remedy = Remedy::running(advice, scope.patronictl().set_shared_buffers(advised));
        note(Topic::SmallBuffers, text, remedy)
    })
}

fn reserved_connections(scope: &Scope) -> Option<Note> {
    let version = scope.primary_member()?.rest_api()?.server_version?;
    let is_useful = version >= RESERVES_CONNECTIONS && scope.config.recovery.uses_rewind;
    (is_useful && !scope.settings.reserves_connections).then(|| {
        let text = "If applications use all connections, a former primary cannot be rewound.";
        let advice =
            "Reserve some for the cluster's own roles: see pg-witness help reserving-connections";
        note(Topic::NoReservedConnections, text, advice.into())
    })
}

fn primary_start_timeout(scope: &Scope) -> Option<Note> {
    let is_fast = matches!(scope.config.fast_failover, FastFailoverSetting::On(_));
    (is_fast && scope.commits_wait() && !scope.config.recovery.has_start_timeout).then(|| {
        let text = "After a crash of PostgreSQL, Patroni waits up to 300 s for crash recovery \
                    before it fails over (primary_start_timeout).";
        let action = scope.patronictl().skip_crash_recovery();
        note(
            Topic::PrimaryStartTimeout,
            text,
            Remedy::running("Run on a server", action),
        )
    })
}

fn shutdown_watch(scope: &Scope) -> Option<Note> {
    let can_watch = has(
        scope.primary_member()?.key.release,
        PatroniRelease::BEFORE_STOP,
    );
    (can_watch && scope.commits_wait() && !scope.config.recovery.has_before_stop).then(|| {
        let text = "After a network partition, a session with a temporary table can keep the old \
                    primary from shutting down and rejoining.";
        let advice = "When both servers have this version of pg-witness, run on one of them";
        note(
            Topic::NoShutdownWatch,
            text,
            Remedy::running(advice, scope.patronictl().watch_shutdown()),
        )
    })
}

fn unbounded_archiver(scope: &Scope) -> Option<Note> {
    scope.config.recovery.has_unbounded_archiver.then(|| {
        let text = "If the backup storage hangs, a restart of the primary stops writes until its \
                    repair, because archive_command has no time limit.";
        let remedy = Remedy::running("Run on a server", scope.patronictl().limit_archiver());
        note(Topic::UnboundedArchiver, text, remedy)
    })
}

fn promotion_password(scope: &Scope) -> Option<Note> {
    let config = &scope.config;
    (config.check_timeline && config.recovery.local_login == LocalLogin::Password).then(|| {
        let text = "If the replication role's password changes or expires, no standby is promoted.";
        let advice = "Use peer authentication for Patroni's local login: run the commands in pg-witness help \
                      promoting-without-a-password";
        note(Topic::PromotionNeedsPassword, text, advice.into())
    })
}

/// A read replica need not have pg-witness's package.
fn catch_up_due(scope: &Scope) -> Option<Note> {
    let runs = scope.config.catch_up.as_ref()?;
    let servers = scope
        .members
        .iter()
        .filter(|it| !it.gone && !it.key.nofailover);
    let names_where = |is_due: &dyn Fn(&Server) -> bool| {
        let mut due = servers.clone().filter(|it| is_due(it)).peekable();
        due.peek()?;
        Some(Name::join(due.map(|it| &it.name), " and "))
    };
    let text = |script: &str, names| {
        format!(
            "{script}, which adds the newer settings of new-cluster, has yet to run on {names}."
        )
    };
    let is_earlier = |it: &Server| runs.needs_earlier_script(it.name.raw(), scope.is_primary(it));
    if let Some(names) = names_where(&is_earlier) {
        let text = text("The catch-up script of version 0.10.0", names);
        let advice =
            "Take it from the package of that version: see pg-witness help the-catch-up-script";
        return Some(note(Topic::CatchUpDue, text, advice.into()));
    }
    let names = names_where(&|it| runs.is_due(it.name.raw(), scope.is_primary(it)))?;
    let text = text("The catch-up script", names);
    let kind = ActionKind([
        "catch-up",
        "An earlier version has generated the cluster.",
        "Each server keeps up to max_wal_size more WAL. Nothing restarts.",
    ]);
    let action = kind.action(&[&scope.name().shown()], format!("sh {}", catch_up::SCRIPT));
    let advice = "See pg-witness help the-catch-up-script. With this version of pg-witness's package, run there";
    Some(note(
        Topic::CatchUpDue,
        text,
        Remedy::running(advice, action),
    ))
}

/// Every host knows which ports have a certificate, but only a server knows the protocol of its Patroni.
pub(in crate::failover) fn plain_store(facts: &Facts, scope: &Scope) -> Option<Note> {
    let (raft, runs) = (&facts.raft, scope.config.catch_up.as_ref()?);
    let is_plain = |member: &RaftMember| {
        let version = member.version.as_deref().unwrap_or_default();
        let has_certificate = facts.stores.iter().any(|it| it.0 == member.address);
        let has_plain_patroni = member.this && raft.etcd3.is_some_and(|it| it.plain_patronis > 0);
        version.ends_with(SERVES_ETCD3) && !has_certificate || has_plain_patroni
    };
    // The catch-up script comes first, and has its own advice.
    let servers = scope.members.iter();
    let mut servers = servers
        .filter(|it| !it.gone && !runs.is_due(it.name.raw(), false))
        .filter(|server| {
            raft.members
                .iter()
                .any(|it| it.is_on(server) && is_plain(it))
        })
        .peekable();
    servers.peek()?;
    let names = Name::join(servers.map(|it| &it.name), " and ");
    let text = format!(
        "Patroni on {names} does not verify the etcd3 port, so any local account can obtain its password while pg-witness is stopped."
    );
    let advice = "Run pg-witness maintain there: see pg-witness help tls-on-loopback";
    Some(note(Topic::StorePlainText, text, advice.into()))
}

fn cluster_key(scope: &Scope) -> Option<Note> {
    let runs = scope.config.catch_up.as_ref()?;
    if runs.lacks_key {
        let text = "The servers do not yet verify each other with the cluster's key, so another host can obtain \
                    the password of Patroni's REST API.";
        let advice = "Secure the cluster with version 0.10.0: see pg-witness help upgrading";
        return Some(note(Topic::NoClusterKey, text, advice.into()));
    }
    runs.is_changing_key.then(|| {
        let text =
            "A change of the cluster's key is unfinished, so the old key can still be accepted.";
        let advice = "See pg-witness help changing-the-clusters-key";
        let note = Note::new(Level::Warning, text);
        note.about(Topic::UnfinishedKeyChange)
            .with_remedy(Remedy::from(advice))
    })
}

/// This is no part of the verdict, because Patroni's own file can override both lists.
fn rejected_promotion_login(scope: &Scope) -> Option<Note> {
    let (list, entry) = match scope.config.recovery.local_login {
        _ if !scope.config.check_timeline => return None,
        LocalLogin::MapMissing => ("pg_ident", format!("{IDENT_MAP} postgres ROLE")),
        LocalLogin::RecordMissing => (
            "pg_hba",
            format!("local replication ROLE peer map={IDENT_MAP}"),
        ),
        LocalLogin::Password | LocalLogin::Other => return None,
    };
    let text = format!(
        "No standby can be promoted, because {list} rejects Patroni's local replication login."
    );
    let advice = format!(
        "With patronictl edit-config, begin the list {list} with \"{entry}\". ROLE is replicator, or patroni_replication in a converted cluster"
    );
    let note = Note::new(Level::Alarm, text).about(Topic::PromotionLoginRejected);
    Some(note.with_remedy(Remedy::from(advice)))
}

/// Patroni's query of the WAL position fails on such a standby, unless the superuser has its own setting.
fn serializable_standby(scope: &Scope) -> Option<Note> {
    let is_affected = |it: &&Server| {
        it.settings.is_serializable && it.is_running() && !it.stale && it.key.lsn.is_none()
    };
    let name = &scope.replicas().find(is_affected)?.name;
    let text = format!(
        "Patroni cannot query or promote {name}, because default_transaction_isolation is serializable."
    );
    let advice = "Exempt its superuser: see pg-witness help defaults-of-applications";
    let note = Note::new(Level::Warning, text).about(Topic::SerializableStandby);
    Some(note.with_remedy(Remedy::from(advice)))
}
