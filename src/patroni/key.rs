//! The layout of Patroni's keys: `PATH/leader`, `PATH/members/NAME` and so on. PATH is
//! `/NAMESPACE/SCOPE`, followed by the group in a Citus cluster. Several scopes may share one DCS.

const MEMBERS: &str = "/members/";

/// The beginning of each key with a result of the sync check.
pub const SYNC_RESULTS: &str = "/pg-witness/sync-check";

/// The beginning of each key with a result of the write check.
pub const WRITE_RESULTS: &str = "/pg-witness/write-check";

/// Returns `true` for a result of our checks. No other key of ours has a component that a user has
/// named. The prefix alone would not do, because Patroni's namespace may be `/pg-witness`.
fn is_result(full: &str) -> bool {
    full.ends_with(".result") && (full.starts_with(SYNC_RESULTS) || full.starts_with(WRITE_RESULTS))
}

/// One of the keys of a PostgreSQL cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key<'a> {
    /// The WAL position of the primary, as releases before `status` wrote it.
    LeaderOptime,
    /// The name of the primary.
    Leader,
    /// The WAL position of the primary, and its slots.
    Status,
    /// The synchronous standbys.
    Sync,
    /// The dynamic configuration.
    Config,
    /// The positions at which the timelines ended.
    History,
    /// A requested failover or switchover.
    Failover,
    /// The members that `failsafe_mode` knows.
    Failsafe,
    /// The database system identifier.
    Initialize,
    /// The state of the server with this name.
    Member(&'a str),
}

impl<'a> Key<'a> {
    /// The keys with a fixed name. `optime/leader` precedes `leader`, with which it ends.
    const FIXED: [Self; 9] = [
        Self::LeaderOptime,
        Self::Leader,
        Self::Status,
        Self::Sync,
        Self::Config,
        Self::History,
        Self::Failover,
        Self::Failsafe,
        Self::Initialize,
    ];

    /// Returns the part of the full name that follows the path, without a member's name.
    pub const fn suffix(self) -> &'static str {
        match self {
            Self::LeaderOptime => "/optime/leader",
            Self::Leader => "/leader",
            Self::Status => "/status",
            Self::Sync => "/sync",
            Self::Config => "/config",
            Self::History => "/history",
            Self::Failover => "/failover",
            Self::Failsafe => "/failsafe",
            Self::Initialize => "/initialize",
            Self::Member(_) => MEMBERS,
        }
    }

    /// Splits a full name into its path and its key. Returns `None` if it is not Patroni's.
    pub fn parse(full: &'a str) -> Option<(&'a str, Self)> {
        if is_result(full) {
            return None;
        }
        let fixed = |key: Self| Some((full.strip_suffix(key.suffix())?, key));
        let mut fixed = Self::FIXED.into_iter().filter_map(fixed);
        // The second component is the scope, even if it is named `members` or `optime`.
        let (path, key) = if full.starts_with('/') && full.matches('/').count() == 3 {
            fixed.next_back().or_else(|| Self::parse_member(full))
        } else {
            Self::parse_member(full).or_else(|| fixed.next())
        }?;
        (!scope_of(path).is_empty() && key != Self::Member("")).then_some((path, key))
    }

    fn parse_member(full: &'a str) -> Option<(&'a str, Self)> {
        let (path, name) = full.rsplit_once(MEMBERS)?;
        (!name.contains('/')).then_some((path, Self::Member(name)))
    }

    /// Returns the path and the server's name if `full` is a member key.
    pub fn member(full: &'a str) -> Option<(&'a str, &'a str)> {
        match Self::parse(full)? {
            (path, Self::Member(name)) => Some((path, name)),
            _ => None,
        }
    }

    /// Returns the full name of this key in the cluster at `path`.
    pub fn at(self, path: &str) -> String {
        match self {
            Self::Member(name) => format!("{path}{MEMBERS}{name}"),
            _ => format!("{path}{}", self.suffix()),
        }
    }
}

/// Returns the path if `full` is a leader key.
pub fn leader_path(full: &str) -> Option<&str> {
    let (path, key) = Key::parse(full)?;
    (key == Key::Leader).then_some(path)
}

/// Returns the part of a path that follows the namespace.
pub fn scope_of(path: &str) -> &str {
    let path = path.strip_prefix('/').unwrap_or(path);
    path.split_once('/').map_or(path, |(_, scope)| scope)
}

/// Returns the first component of a path, such as `/service`.
pub fn namespace_of(path: &str) -> &str {
    let namespace = path.strip_suffix(scope_of(path)).unwrap_or_default();
    namespace.trim_end_matches('/')
}

/// Returns a unique name for messages: the scope, or the whole path outside the default namespace.
pub fn title(path: &str) -> &str {
    path.strip_prefix("/service/").unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_name_is_split_into_scope_and_key() {
        let member = Key::Member;
        for (full, expected) in [
            ("/service/main/members/pg1", Some(("main", member("pg1")))),
            ("/service/main/0/members/a", Some(("main/0", member("a")))),
            ("/a/b/main/members/pg1", Some(("b/main", member("pg1")))),
            ("main/members/pg1", Some(("main", member("pg1")))),
            (
                "/service/members/members/members",
                Some(("members", member("members"))),
            ),
            ("/service/a/members/leader", Some(("a", member("leader")))),
            ("/service/main/leader", Some(("main", Key::Leader))),
            ("/service/a/optime/leader", Some(("a", Key::LeaderOptime))),
            ("/service/members/leader", Some(("members", Key::Leader))),
            ("/service/members/sync", Some(("members", Key::Sync))),
            ("/service/optime/leader", Some(("optime", Key::Leader))),
            ("/main/members/pg1", Some(("main", member("pg1")))),
            ("/service/main/members/", None),
            ("/service/main/members/a/b", None),
            ("/service/main/async", None),
            ("/pg-witness/sync-check/service/members/a:2222.result", None),
            ("/pg-witness/write-check/a:2222/members/pg1.result", None),
            ("/pg-witness/a/members/pg1", Some(("a", member("pg1")))),
            ("/members/a", None),
            ("/leader", None),
            ("leader", None),
            ("", None),
        ] {
            let parsed = Key::parse(full);
            assert_eq!(parsed.map(|(path, key)| (scope_of(path), key)), expected);
            assert!(parsed.is_none_or(|(path, key)| key.at(path) == full));
        }
    }
}
