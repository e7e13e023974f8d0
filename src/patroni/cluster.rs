//! Groups the rows of the DCS by PostgreSQL cluster, and reads all keys of each.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use serde::Serialize;

use super::recovery::confirmed_primary;
use super::settings::REWIND_SLOT;
use super::settings::values::integer;
use super::timelines::{LatestTimeline, switchpoint};
use super::{Config, Key, Member, MemberKey, Name, Sync};
use crate::util::format::ms;
use crate::util::json::{Object, count};
use crate::util::limits::{
    ABANDONED_TIME, STATUS_MEMBERS_MAX, STATUS_SCOPES_MAX, STATUS_SERVERS_MAX,
};
use crate::util::logging::utc;

/// One row of the store.
#[derive(Debug, Clone, Copy)]
pub struct StoreRow<'a> {
    /// The whole key.
    pub key: &'a str,
    /// The key's value.
    pub value: &'a str,
    /// How long it has been stored here, counted monotonically (S8).
    pub age: Duration,
    /// How long until it is due; none if it has no end.
    pub remaining: Option<Duration>,
    /// How far the writer's wall clock is ahead of ours, in milliseconds, as
    /// far as that can be told.
    pub clock_ahead_ms: Option<i64>,
}

/// The keys of one PostgreSQL cluster.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    /// The common prefix of the keys, such as `/service/orders`.
    pub path: Name,
    /// The dynamic configuration.
    pub config: Config,
    /// The keys that concern the whole cluster.
    pub state: ClusterState,
    /// The member keys, ordered by name.
    pub members: Vec<(Name, Member)>,
}

/// The keys that concern a whole cluster, except its configuration.
#[derive(Debug, Clone, Default)]
pub struct ClusterState {
    /// The server that holds the leader key.
    pub leader: Option<Name>,
    /// The lifetime of the leader key, if a server holds it.
    pub leader_key: Option<KeyLife>,
    /// The WAL position that the primary last reported.
    pub lsn: Option<u64>,
    /// The time since that report.
    pub lsn_age: Duration,
    /// The position of the slot for `pg_rewind` in that report, unless the slot is missing or invalidated.
    pub rewind_slot: Option<u64>,
    /// The `sync` key.
    pub sync: Option<Sync>,
    /// The servers that may be promoted in `failsafe_mode`.
    pub failsafe_members: Vec<Name>,
    /// The `failover` key.
    pub requested: Option<Requested>,
    /// The server that `recover` has chosen, until it takes the leader key.
    pub awaited_primary: Option<Name>,
    /// The number of timelines that have ended.
    pub history: Option<u64>,
    /// The latest timeline that a primary has recorded.
    pub latest_timeline: LatestTimeline,
    /// The position at which each timeline of a member has ended, if it has.
    pub switchpoints: Vec<(u64, u64)>,
    /// The database system identifier.
    pub system_identifier: Option<Name>,
    /// Whether the cluster has had neither a primary nor a member for [`ABANDONED_TIME`].
    pub abandoned: bool,
    /// The number of members that were not read, because there are too many.
    pub members_hidden: usize,
    /// The number of clusters after this one that were not read, because there are too many.
    pub clusters_hidden: usize,
}

impl ClusterState {
    /// Returns the amount of WAL that the slot for `pg_rewind` retains on the primary.
    pub fn rewind_slot_bytes(&self) -> Option<u64> {
        Some(self.lsn?.saturating_sub(self.rewind_slot?))
    }
}

/// The lifetime of a key.
#[derive(Debug, Clone, Copy, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct KeyLife {
    /// The time since the key was written.
    pub age_ms: u64,
    /// The time until it expires.
    pub expires_in_ms: Option<u64>,
}

/// A failover or switchover that an operator has requested.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Requested {
    /// The server to demote.
    pub from: Option<Name>,
    /// The server to promote.
    pub to: Option<Name>,
    /// The scheduled time, unless the request is immediate.
    pub scheduled_at: Option<Name>,
}

impl Requested {
    /// Returns `None` if the value of the `failover` key contains no request.
    pub fn parse(value: &str) -> Option<Self> {
        let json = Object::parse(value)?;
        let text = |key| json.get::<String>(&[key]).map(Name::from);
        let request = Self {
            from: text("leader"),
            to: text("member"),
            scheduled_at: text("scheduled_at"),
        };
        (request != Self::default()).then_some(request)
    }

    /// Returns `true` unless the request is scheduled for more than a minute after `now`. The margin
    /// allows for clock skew.
    pub fn is_due(&self, now: SystemTime) -> bool {
        let Some(at) = self.scheduled_at.as_ref().map(Name::raw) else {
            return true;
        };
        // Patroni writes ISO 8601 with a UTC offset, such as `2026-11-24T04:00:00+01:00`.
        let offset = || {
            let (time, offset) = at.split_at_checked(at.len().checked_sub(6)?)?;
            let (hours, minutes) = offset.get(1..)?.split_once(':')?;
            let minutes = hours.parse::<u32>().ok()? * 60 + minutes.parse::<u32>().ok()?;
            Some((
                time,
                offset.starts_with('-'),
                Duration::from_secs(60) * minutes,
            ))
        };
        let soon = now + Duration::from_secs(60);
        match offset() {
            Some((time, true, offset)) => *time <= *utc(soon - offset),
            Some((time, false, offset)) => *time <= *utc(soon + offset),
            None => false,
        }
    }
}

/// Returns the clusters by path, those with a member first: at most [`STATUS_SCOPES_MAX`], with
/// [`STATUS_SERVERS_MAX`] members.
pub fn clusters<'a>(rows: impl Iterator<Item = StoreRow<'a>>) -> Vec<Cluster> {
    let mut paths: BTreeMap<&str, Rows<'_>> = BTreeMap::new();
    for row in rows {
        match Key::parse(row.key) {
            Some((path, Key::Member(name))) => {
                paths.entry(path).or_default().members.insert(name, row)
            }
            Some((path, key)) => paths.entry(path).or_default().others.insert(key, row),
            None => None,
        };
    }
    let mut paths: Vec<_> = paths.into_iter().collect();
    // The keys of a removed cluster must not hide one that exists.
    paths.sort_by_key(|(_, rows)| rows.members.is_empty());
    let mut servers = 0;
    let first = paths.iter().take(STATUS_SCOPES_MAX);
    let first = first.take_while(|(_, rows)| {
        servers += rows.members.len().min(STATUS_MEMBERS_MAX);
        servers <= STATUS_SERVERS_MAX
    });
    let mut found: Vec<Cluster> = first.map(|(path, rows)| rows.read(path)).collect();
    let others = paths.iter().skip(found.len());
    if let Some(last) = found.last_mut() {
        // A cluster that has just lost all its members is counted.
        last.state.clusters_hidden = others.filter(|(_, rows)| !rows.are_abandoned()).count();
    }
    found
}

/// The rows of one cluster.
#[derive(Default)]
struct Rows<'a> {
    members: BTreeMap<&'a str, StoreRow<'a>>,
    others: BTreeMap<Key<'a>, StoreRow<'a>>,
}

impl<'a> Rows<'a> {
    fn value(&self, key: Key<'a>) -> Option<&'a str> {
        self.others.get(&key).map(|row| row.value)
    }

    fn age(&self, key: Key<'a>) -> Duration {
        self.others.get(&key).map_or(Duration::ZERO, |row| row.age)
    }

    /// Returns the leader key, if a server holds it.
    fn leader(&self) -> Option<&StoreRow<'a>> {
        let row = self.others.get(&Key::Leader);
        row.filter(|row| !row.value.is_empty())
    }

    fn are_abandoned(&self) -> bool {
        let youngest = self.others.values().map(|row| row.age).min();
        self.leader().is_none() && self.members.is_empty() && youngest >= Some(ABANDONED_TIME)
    }

    fn read(&self, path: &str) -> Cluster {
        // The primary's release decides whether commits wait, and which timers apply.
        let primary = self.leader().and_then(|it| self.members.get(it.value));
        let deciding = primary.or(self.members.values().next());
        let release = || MemberKey::parse(deciding?.value).release();
        let members = self.members.iter().take(STATUS_MEMBERS_MAX);
        let members = members.map(|(name, row)| (Name::from(*name), Member::read(row)));
        let members: Vec<_> = members.collect();
        Cluster {
            path: path.into(),
            config: Config::read(self.value(Key::Config), self.age(Key::Config), release),
            state: self.state(&members),
            members,
        }
    }

    fn state(&self, members: &[(Name, Member)]) -> ClusterState {
        let (status, history) = (self.value(Key::Status), self.value(Key::History));
        let optime = || {
            integer(&Object::parse(status?)?, &["optime"])?
                .try_into()
                .ok()
        };
        let rewind_slot = || Object::parse(status?)?.get(&["slots", REWIND_SLOT]);
        let bare_optime = || status.or(self.value(Key::LeaderOptime))?.parse().ok();
        let failsafe = self.value(Key::Failsafe).and_then(Object::parse);
        let failsafe = failsafe.unwrap_or_default().names(STATUS_MEMBERS_MAX);
        let mut timelines: Vec<u64> = members.iter().filter_map(|(_, it)| it.timeline).collect();
        timelines.dedup();
        let ended = |timeline| Some((timeline, switchpoint(history?, timeline)?));
        let identifier = self.value(Key::Initialize).filter(|it| !it.is_empty());
        ClusterState {
            leader: self.leader().map(|row| row.value.into()),
            leader_key: self.leader().map(|row| KeyLife {
                age_ms: ms(row.age),
                expires_in_ms: row.remaining.map(ms),
            }),
            lsn: optime().or_else(bare_optime),
            lsn_age: self.age(Key::Status),
            rewind_slot: rewind_slot(),
            sync: self.sync(),
            failsafe_members: failsafe.into_iter().map(Name::from).collect(),
            requested: self.value(Key::Failover).and_then(Requested::parse),
            awaited_primary: (self.value(Key::Failover).and_then(confirmed_primary))
                .map(Name::from),
            history: history.and_then(count),
            latest_timeline: LatestTimeline::parse(history.unwrap_or_default()),
            switchpoints: timelines.into_iter().filter_map(ended).collect(),
            system_identifier: identifier.map(Name::from),
            abandoned: self.are_abandoned(),
            members_hidden: self.members.len().saturating_sub(members.len()),
            clusters_hidden: 0,
        }
    }

    fn sync(&self) -> Option<Sync> {
        let mut sync = Sync::parse(self.value(Key::Sync)?)?;
        sync.standbys.truncate(STATUS_MEMBERS_MAX);
        sync.age = self.age(Key::Sync);
        Some(sync)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::json::PARSED_BYTES;

    #[test]
    fn scheduled_request_is_due_at_its_time_in_any_zone() {
        // 2026-09-21 14:13:20 UTC
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_790_000_000);
        for (at, is_due) in [
            ("2026-09-21T14:13:00+00:00", true),
            ("2026-09-21T15:13:00+00:00", false),
            ("2026-09-21T19:43:00.5+05:30", true),
            ("2026-09-21T10:00:00-05:00", false),
            ("2026-09-21T09:00:00-05:00", true),
            ("é+0é:00", false),
        ] {
            let request = Requested::parse(&format!(r#"{{"scheduled_at": "{at}"}}"#));
            assert_eq!(request.unwrap().is_due(now), is_due, "{at}");
        }
    }

    #[test]
    fn a_large_value_is_gone_through_once() {
        let padding = "x".repeat(58_000);
        let json = format!(
            r#"{{"conn_url":"postgres://10.0.0.1:5432/postgres","state":"running","pad":"{padding}",
                "role":"replica","version":"4.1.5","timeline":1,"tags":{{"zone":"a"}}}}"#
        );
        let keys: Vec<_> = (0..20).map(|n| format!("/service/s/members/{n}")).collect();
        let row = |key| StoreRow {
            key,
            value: &json,
            age: Duration::ZERO,
            remaining: None,
            clock_ahead_ms: None,
        };
        let before = PARSED_BYTES.get();
        let found = clusters(keys.iter().map(|key| row(key)));
        let parsed = PARSED_BYTES.get() - before;
        let members = &found.first().unwrap().members;
        assert_eq!(members.len(), keys.len());
        assert!(members.iter().all(|m| m.1.zone == Some("a".into())));
        // Some fields are small objects themselves.
        let once = keys.len() * json.len();
        assert!(
            (once..once + once / 100).contains(&parsed),
            "{parsed} of {once}"
        );
    }

    /// A PostgreSQL cluster is shown with its servers, or counted as hidden: without them it would
    /// seem to have no replica.
    #[test]
    fn what_is_shown_of_a_full_store_is_bounded() {
        let full = STATUS_SERVERS_MAX / STATUS_MEMBERS_MAX;
        // (clusters, servers of each, clusters shown, clusters hidden)
        for (count, servers, shown, hidden) in [
            (24, 2, 24, 0),
            (STATUS_SCOPES_MAX, 2, STATUS_SCOPES_MAX, 0),
            (STATUS_SCOPES_MAX + 1, 2, STATUS_SCOPES_MAX, 1),
            (full, STATUS_MEMBERS_MAX + 1, full, 0),
            (full + 2, STATUS_MEMBERS_MAX, full, 2),
        ] {
            let names = (0..count * servers).map(|n| (n % count, n / count));
            let keys = names.map(|(path, name)| format!("/service/{path}/members/{name}"));
            let keys: Vec<_> = keys.collect();
            let found = clusters(keys.iter().map(|key| StoreRow {
                key,
                value: "{}",
                age: Duration::ZERO,
                remaining: None,
                clock_ahead_ms: None,
            }));
            let not_shown: usize = found.iter().map(|it| it.state.clusters_hidden).sum();
            let of_each = servers.min(STATUS_MEMBERS_MAX);
            assert_eq!((found.len(), not_shown), (shown, hidden), "{count}");
            assert!(found.iter().all(|scope| scope.members.len() == of_each));
        }
    }
}
