//! The key in which `recover` records what it has done. The history shows the recovery, and the
//! probes watch the other servers, whose member keys the new group lacks.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::Serialize;

use super::recovery::PatroniCluster;
use super::servers::PostgresServer;
use super::{ReportedRole, scope_of};
use crate::util::format::ms;
use crate::util::json::{self, Object};

/// The name of the key. It describes the last recovery.
pub const KEY: &str = "/pg-witness/recovery";

/// The recovery of one Patroni cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryRecord {
    /// The time of the recovery, by the clock of its host.
    pub at: SystemTime,
    /// The last primary in the old state.
    pub from: Option<String>,
    /// The server that was chosen as the primary.
    pub to: String,
    /// The other servers in the old state.
    pub others: Vec<PostgresServer>,
}

#[derive(Serialize)]
struct Stored<'a> {
    at_ms: u64,
    clusters: Vec<StoredCluster<'a>>,
}

#[derive(Serialize)]
struct StoredCluster<'a> {
    path: &'a str,
    from: Option<&'a str>,
    to: &'a str,
    others: Vec<StoredServer<'a>>,
}

#[derive(Serialize)]
struct StoredServer<'a> {
    name: &'a str,
    conn_url: Option<&'a str>,
    api_url: Option<&'a str>,
}

/// Returns the value of the key for these clusters and their chosen primaries.
pub fn encode<'a>(
    choices: impl Iterator<Item = (&'a PatroniCluster, &'a str)>,
    now: SystemTime,
) -> Option<String> {
    let clusters = choices.map(|(cluster, to)| {
        let others = cluster.servers.iter().filter(|(name, _)| *name != to);
        let others = others.map(|(name, server)| StoredServer {
            name,
            conn_url: server.conn_url.as_deref(),
            api_url: server.api_url.as_deref(),
        });
        StoredCluster {
            path: &cluster.path,
            from: cluster.last_primary.as_deref(),
            to,
            others: others.collect(),
        }
    });
    json::encode(&Stored {
        at_ms: now.duration_since(UNIX_EPOCH).map_or(0, ms),
        clusters: clusters.collect(),
    })
}

impl RecoveryRecord {
    /// Returns the recovery of the cluster whose keys are below `path`, from the value of [`KEY`].
    pub fn parse(value: &str, path: &str) -> Option<Self> {
        let stored = Object::parse(value)?;
        let text = |object: &Object<'_>, name| object.get::<String>(&[name]);
        let mut clusters = stored.objects("clusters");
        let cluster = clusters.find(|it| text(it, "path").as_deref() == Some(path))?;
        let server = |it: Object<'_>| {
            Some(PostgresServer {
                path: path.into(),
                scope: scope_of(path).into(),
                name: text(&it, "name")?.into(),
                conn_url: text(&it, "conn_url").map(Into::into),
                api_url: text(&it, "api_url").map(Into::into),
                role: ReportedRole::Other,
                is_unreplicated: false,
                is_down: false,
                zone: None,
                timeline: None,
                lsn: None,
                reports_flush: false,
            })
        };
        Some(Self {
            at: UNIX_EPOCH.checked_add(Duration::from_millis(stored.get(&["at_ms"])?))?,
            from: text(&cluster, "from"),
            to: text(&cluster, "to")?,
            others: cluster.objects("others").filter_map(server).collect(),
        })
    }
}
