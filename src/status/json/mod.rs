//! The JSON documents. Their objects are views of an assessment, in `cluster`, `raft` and `postgresql`.

use std::iter::once;

use serde::Serialize;

use self::cluster::{ClusterJson, SummaryJson, WatcherJson};
use self::postgresql::ServerJson;
use self::raft::{MemberJson, RaftJson};
use self::verdict::VerdictJson;
use super::history::ClusterHistory;
use super::summary::Summary;
use super::{Overview, Watcher};
use crate::failover::{Assessment, Verdict};
use crate::patroni::Name;
use crate::util::json::encode;

mod certificates;
mod cluster;
mod postgresql;
mod raft;
mod verdict;
mod write_check;

/// The version of the JSON answers, as `schema-version`. It is raised when a key is
/// removed or changes its meaning, not when one is added.
/// `image/monitoring/status.schema.json` describes `/status.json`.
const SCHEMA_VERSION: u32 = 1;

/// The first keys of every answer.
fn head(success: bool) -> String {
    format!("{{\"success\":{success},\"schema-version\":{SCHEMA_VERSION},")
}

/// A PostgreSQL server, as `topology`, `members` and `health-check` list it.
#[derive(Serialize)]
struct Endpoint<'a> {
    cluster: &'a str,
    scope: Name,
    healthy: bool,
    member: ServerJson<'a>,
}

fn endpoints(overview: &Overview) -> impl Iterator<Item = Endpoint<'_>> {
    overview.clusters.iter().flat_map(|cluster| {
        cluster.servers().map(|(assessed, server)| Endpoint {
            cluster: &cluster.cluster,
            scope: assessed.scope.name(),
            healthy: server.is_healthy(),
            member: ServerJson::of(assessed, server),
        })
    })
}

/// A Raft group, as `topology` lists it.
#[derive(Serialize)]
struct RaftStatus<'a> {
    cluster: &'a str,
    raft: RaftJson<'a>,
}

/// Returns the object of one cluster.
pub fn cluster(cluster: &Assessment) -> String {
    piece(ClusterJson::of(cluster))
}

/// Returns `/status.json`. Like all documents here it is produced lazily, one cluster at a time.
pub fn status(overview: &Overview) -> impl Iterator<Item = String> {
    let clusters = overview.clusters.iter().map(cluster);
    document(&overview.worst(), &overview.watcher, clusters)
}

/// Returns `/clusters.json`.
pub(crate) fn summary(summary: &Summary) -> impl Iterator<Item = String> {
    let clusters = summary.clusters.iter().map(SummaryJson::of);
    document(&summary.worst(), &summary.watcher, clusters.map(piece))
}

fn document<I: Iterator<Item = String>>(
    worst: &Verdict,
    watcher: &Watcher,
    clusters: I,
) -> impl Iterator<Item = String> + use<I> {
    let (worst, watcher) = (
        piece(VerdictJson::of(worst)),
        piece(WatcherJson::of(watcher)),
    );
    let head = head(true);
    let before = format!(r#"{head}"status":{{"failover":{worst},"watcher":{watcher},"clusters":["#);
    list(before, clusters, "]}}\n")
}

/// The changes of primary of each cluster.
pub fn history(clusters: impl Iterator<Item = ClusterHistory>) -> impl Iterator<Item = String> {
    list(head(true) + r#""clusters":["#, clusters.map(piece), "]}\n")
}

/// `topology`, with the keys that the watcher's `show-topology` has.
pub fn topology(overview: &Overview) -> impl Iterator<Item = String> {
    let (head, watcher) = (head(true), piece(WatcherJson::of(&overview.watcher)));
    let before = format!(r#"{head}"topology":{{"watcher":{watcher},"postgresql-endpoints":["#);
    let groups = overview.clusters.iter().map(|cluster| RaftStatus {
        cluster: &cluster.cluster,
        raft: RaftJson::of(&cluster.raft),
    });
    let groups = list(r#""raft-status":["#.into(), groups.map(piece), "]}}\n");
    list(before, endpoints(overview).map(piece), "],").chain(groups)
}

/// `health-check`, with the keys that the watcher's `trigger-health-check` has.
pub fn health(overview: &Overview) -> impl Iterator<Item = String> {
    let (healthy, total) = overview.healthy_of_all();
    let head = head(total > 0 && healthy == total);
    let before = format!(r#"{head}"healthy-count":{healthy},"total-count":{total},"endpoints":["#);
    list(before, endpoints(overview).map(piece), "]}\n")
}

/// `members`: both kinds.
pub fn members(overview: &Overview) -> impl Iterator<Item = String> {
    let raft = overview.clusters.iter().flat_map(|cluster| {
        let members = cluster.raft.members.iter();
        members.map(|member| ClusterMember {
            cluster: &cluster.cluster,
            member: MemberJson::of(member),
        })
    });
    let servers = endpoints(overview).map(piece);
    let servers = list(r#""postgresql-members":["#.into(), servers, "]}\n");
    list(head(true) + r#""raft-members":["#, raft.map(piece), "],").chain(servers)
}

/// A Raft member as `members` lists it.
#[derive(Serialize)]
struct ClusterMember<'a> {
    cluster: &'a str,
    member: MemberJson<'a>,
}

/// `items` with commas between them, and what stands before and after them.
pub fn list(
    before: String,
    items: impl Iterator<Item = String>,
    after: impl Into<String>,
) -> impl Iterator<Item = String> {
    let items = items.enumerate().map(|(number, item)| match number {
        0 => item,
        _ => format!(",{item}"),
    });
    once(before).chain(items).chain(once(after.into()))
}

/// A value as JSON, or an error in its place.
pub fn piece(value: impl Serialize) -> String {
    encode(&value).unwrap_or_else(|| r#"{"error":"too large to show"}"#.into())
}
