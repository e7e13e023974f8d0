//! The servers of one PostgreSQL cluster.
//!
//! The WAL positions are further columns of the servers' table while that fits. They get a table of
//! their own, with more detail, if it does not, if a server is late, or with `--verbose`.

use super::Detail;
use super::layout::{Columns, Style, TABLE_WIDTH, caption, number, yes};
use crate::failover::{Role, Scope, ScopeAssessment, Server};
use crate::patroni::SyncMode;
use crate::probe::Health;
use crate::util::format::{self, bytes, seconds};
use crate::util::text::authority;

/// The port that the table omits, as `patronictl list` does.
const DEFAULT_PORT: u16 = 5432;

const TITLES: [&str; 10] = [
    "SERVER", "ADDRESS", "ROLE", "STATE", "TL", "LAG", "KEY", "PROBE", "LSN", "REPLAY",
];

/// The number of columns that remain when the positions have their own table.
const BASIC_COLUMNS: usize = 8;

pub(super) fn text(assessed: &ScopeAssessment, detail: Detail, style: Style) -> String {
    let mut out = String::new();
    caption(&headline(&assessed.scope), &mut out);
    if assessed.scope.members.is_empty() {
        return out;
    }
    let mut table = Columns::new(&TITLES, &[4, 5, 6, 9]);
    for member in by_name(&assessed.scope) {
        table.row(row(assessed, member));
    }
    let is_any_late = assessed.scope.members.iter().any(|it| it.stale || it.gone);
    let is_split = detail == Detail::Verbose || is_any_late || !table.fits(TABLE_WIDTH);
    if is_split {
        table.truncate(BASIC_COLUMNS);
    }
    table.print(TABLE_WIDTH, style, &mut out);
    if is_split {
        positions(assessed).print(TABLE_WIDTH, style, &mut out);
    }
    out
}

fn headline(scope: &Scope) -> String {
    let key = match (scope.primary(), &scope.keys.leader_key) {
        (Some(name), Some(key)) => match key.expires_in_ms.map(seconds) {
            Some(left) => format!(
                "{name} holds the leader key, {left} left of {} s",
                scope.config.ttl_s
            ),
            None => format!("{name} holds the leader key, which does not expire"),
        },
        _ => "nobody holds the leader key".into(),
    };
    let sync = match scope.config.synchronous_mode {
        SyncMode::Off => "asynchronous",
        SyncMode::On => "synchronous",
        SyncMode::Quorum => "quorum commit",
    };
    let more = [
        yes(scope.config.paused, ", PAUSED"),
        yes(scope.config.failsafe_mode, ", failsafe_mode"),
        yes(scope.config.standby_cluster, ", a standby cluster"),
    ]
    .concat();
    format!("PostgreSQL {}: {key}; {sync}{more}", scope.name())
}

/// Returns the servers in an order that the expiry of a member key does not change.
fn by_name(scope: &Scope) -> Vec<&Server> {
    let mut servers = Vec::from_iter(&scope.members);
    servers.sort_by_key(|it| &it.name);
    servers
}

fn row(assessed: &ScopeAssessment, member: &Server) -> [String; 10] {
    [
        member.name.to_string(),
        match &member.key.host {
            Some(host) if member.key.port == Some(DEFAULT_PORT) => host.clone(),
            _ => address(member),
        },
        role(assessed, member),
        state(member),
        number(member.key.timeline),
        lag(assessed, member, member.wal.lag_bytes, None),
        match member.key.expires_in_ms {
            _ if member.gone => "none".into(),
            Some(left) => format!("{} left", seconds(left)),
            None => "-".into(),
        },
        probe(member),
        lsn(member.key.lsn),
        lag(assessed, member, member.wal.replay_lag_bytes, None),
    ]
}

fn positions(assessed: &ScopeAssessment) -> Columns {
    let titles = [
        "SERVER",
        "LSN",
        "RECEIVE LAG",
        "REPLAY LSN",
        "REPLAY LAG",
        "LAST SEEN",
    ];
    let mut table = Columns::new(&titles, &[2, 4, 5]);
    for member in by_name(&assessed.scope) {
        table.row([
            member.name.to_string(),
            lsn(member.key.lsn),
            lag(assessed, member, member.wal.lag_bytes, member.wal.lag_ms),
            if is_standby(assessed, member) {
                lsn(member.wal.replay_lsn)
            } else {
                String::new()
            },
            lag(
                assessed,
                member,
                member.wal.replay_lag_bytes,
                member.wal.replay_lag_ms,
            ),
            format!("{} ago", seconds(member.last_seen_ms)),
        ]);
    }
    table
}

/// Returns `true` if the server accepts writes. Holding the leader key is not sufficient, and with
/// `failsafe_mode` it is not necessary.
fn is_writable(assessed: &ScopeAssessment, member: &Server) -> bool {
    assessed.writes.server.as_ref() == Some(&member.name)
}

fn is_standby(assessed: &ScopeAssessment, member: &Server) -> bool {
    !assessed.scope.is_primary(member) && !is_writable(assessed, member)
}

pub(super) fn role(assessed: &ScopeAssessment, member: &Server) -> String {
    match member.role {
        _ if is_writable(assessed, member) => "primary".into(),
        Role::Leader
            if member.key.says_primary() && !member.stale && assessed.writes.level.is_none() =>
        {
            "primary".into()
        }
        _ if assessed.scope.is_former_primary(member) => "former primary".into(),
        Role::Leader => "key holder".into(),
        role => role.as_str().replace('_', " "),
    }
}

pub(super) fn state(member: &Server) -> String {
    match (member.gone, member.stale) {
        (true, _) => "no key".into(),
        (false, true) => "not reporting".into(),
        (false, false) => member.state().shown(),
    }
}

fn lsn(position: Option<u64>) -> String {
    position.map_or_else(|| "-".into(), format::lsn)
}

fn lag(assessed: &ScopeAssessment, member: &Server, size: Option<u64>, ms: Option<u64>) -> String {
    match (size, ms) {
        _ if !is_standby(assessed, member) => String::new(),
        (Some(size @ 1..), Some(ms @ 1_000..)) => format!("{}, {}", bytes(size), seconds(ms)),
        (Some(size), _) => bytes(size),
        (None, _) => "-".into(),
    }
}

pub(super) fn address(member: &Server) -> String {
    match (&member.key.host, member.key.port) {
        (Some(host), Some(port)) => authority(host, port),
        _ => "-".into(),
    }
}

pub(super) fn probe(member: &Server) -> String {
    let Some(probe) = &member.probe else {
        return "-".into();
    };
    let answer = match probe.answer {
        None => "not probed yet".into(),
        Some(_) => probe.outcome(),
    };
    let old = yes(probe.stale && probe.answer.is_some(), " (old)");
    match probe.health {
        Health::Unhealthy => format!("{}{old}", answer.to_uppercase()),
        _ => format!("{answer}{old}"),
    }
}
