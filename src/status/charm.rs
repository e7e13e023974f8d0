//! The results of the actions of Canonical's PostgreSQL watcher charm, so that a charm can
//! pass on what `--format charm` prints: `show-topology` (`topology`), `get-cluster-status`
//! (`success`, `status`) and `trigger-health-check` (`endpoints`, `healthy-count`,
//! `total-count`).
//!
//! Juju takes a flat object with hyphenated keys, so what is nested is a string of JSON. Its
//! keys and words are the charm's. What this witness cannot know (`ssl`, PostgreSQL's
//! version) is "unknown".

use std::collections::BTreeMap;
use std::iter::once;

use serde::Serialize;

use super::Overview;
use super::json::list;
use crate::failover::{Assessment, FailoverAnswer, Raft, Role, Scope, Server};
use crate::patroni::Name;
use crate::util::json::encode;

/// This witness among the nodes of a cluster.
const WATCHER: &str = "watcher";

/// One node in `status`.
#[derive(Serialize)]
struct CharmNode<'a> {
    address: String,
    memberrole: &'a str,
    mode: &'static str,
    status: &'static str,
    version: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    lag: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    voting: Option<bool>,
}

/// The Raft group in `status`, and with two more keys in `topology`.
#[derive(Serialize)]
struct CharmGroup<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    running: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    connected: Option<bool>,
    has_quorum: bool,
    leader: Option<&'a str>,
    members: Vec<&'a str>,
}

/// One cluster in `status`.
#[derive(Serialize)]
struct Status<'a> {
    clustername: &'a str,
    clusterrole: &'static str,
    primary: Option<String>,
    ssl: &'static str,
    status: &'static str,
    statustext: &'static str,
    timeline: u64,
    topology: BTreeMap<String, CharmNode<'a>>,
    raft: CharmGroup<'a>,
}

/// This witness in `topology`.
#[derive(Serialize)]
struct CharmWatcher<'a> {
    unit: &'static str,
    ip: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    az: Option<&'a str>,
}

/// One server in `topology`.
#[derive(Serialize)]
struct CharmServer<'a> {
    ip: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    az: Option<&'a Name>,
    healthy: bool,
}

/// One cluster in `topology`.
#[derive(Serialize)]
struct Topology<'a> {
    cluster_name: &'a str,
    postgresql_endpoints: Vec<CharmServer<'a>>,
    raft_status: CharmGroup<'a>,
}

/// `get-cluster-status`, in pieces.
pub fn status(overview: &Overview) -> impl Iterator<Item = String> {
    let (before, after) = match overview.clusters.len() {
        0 => ("{}", String::new()),
        1 => ("", String::new()),
        count => (
            r#"{"clusters":["#,
            format!(r#"],"watcher":{{"unit":"{WATCHER}","clusters_monitored":{count}}}}}"#),
        ),
    };
    let status = list(
        before.into(),
        overview.clusters.iter().map(status_of),
        after,
    );
    as_string(r#"{"success":"True","status":"#, status, "}\n".into())
}

/// `show-topology`, in pieces.
pub fn topology(overview: &Overview) -> impl Iterator<Item = String> {
    let raft = overview.clusters.first().map(|cluster| &cluster.raft);
    let watcher = piece(&CharmWatcher {
        unit: WATCHER,
        ip: raft.map(|raft| host(&raft.self_addr)),
        az: raft.and_then(|raft| raft.zone.as_deref()),
    });
    let (before, listed, after) = match overview.clusters.as_slice() {
        [only] => {
            let only = topology_of(only);
            let (servers, raft) = (piece(&only.postgresql_endpoints), piece(&only.raft_status));
            let keys = format!(r#""postgresql_endpoints":{servers},"raft_status":{raft}"#);
            (keys, &[][..], "}")
        }
        all => (r#""clusters":["#.into(), all, "]}"),
    };
    let listed = listed.iter().map(|cluster| piece(&topology_of(cluster)));
    let topology = list(format!(r#"{{"watcher":{watcher},{before}"#), listed, after);
    as_string(r#"{"topology":"#, topology, "}\n".into())
}

/// `trigger-health-check`, in pieces.
pub fn health(overview: &Overview) -> impl Iterator<Item = String> {
    let pairs = overview.servers().map(|(cluster, server)| {
        let ip = host_of(server);
        let label = match overview.clusters.len() > 1 {
            true => format!("{}/{ip}", cluster.cluster),
            false => ip,
        };
        match server.is_healthy() {
            true => piece(&label) + r#":"healthy""#,
            false => piece(&label) + r#":"unhealthy""#,
        }
    });
    let (healthy, total) = overview.healthy_of_all();
    let after = format!(",\"healthy-count\":{healthy},\"total-count\":{total}}}\n");
    as_string(r#"{"endpoints":"#, list("{".into(), pairs, "}"), after)
}

fn status_of(cluster: &Assessment) -> String {
    let scopes = || cluster.postgresql.iter().map(|it| &it.scope);
    let primary = scopes().find_map(Scope::primary_member);
    let tolerant = cluster.failover.answer == FailoverAnswer::Yes;
    let mut topology: BTreeMap<String, CharmNode<'_>> = scopes()
        .flat_map(|scope| &scope.members)
        .map(|member| (member.name.shown(), node(member)))
        .collect();
    let raft = &cluster.raft;
    let watcher = CharmNode {
        address: raft.self_addr.clone(),
        memberrole: WATCHER,
        mode: "n/a",
        status: "online",
        version: "n/a",
        lag: None,
        voting: Some(raft.votes),
    };
    topology.insert(WATCHER.into(), watcher);
    piece(&Status {
        clustername: &cluster.cluster,
        clusterrole: match primary {
            Some(_) if scopes().all(|scope| scope.config.standby_cluster) => "standby",
            Some(_) => "primary",
            None => "unknown",
        },
        primary: primary.map(address),
        ssl: "unknown",
        status: if tolerant { "ok" } else { "ok_no_tolerance" },
        statustext: match tolerant {
            true => "cluster is tolerant to failures.",
            false => "cluster is not tolerant to any failures.",
        },
        timeline: scopes().find_map(Scope::timeline).unwrap_or(0),
        topology,
        raft: group(raft),
    })
}

fn node(member: &Server) -> CharmNode<'_> {
    let leads = member.role == Role::Leader;
    CharmNode {
        address: address(member),
        memberrole: if leads {
            "primary"
        } else {
            member.role.as_str()
        },
        mode: if leads { "r/w" } else { "r/o" },
        status: if member.is_healthy() {
            "online"
        } else {
            "offline"
        },
        version: "unknown",
        lag: Some(member.wal.lag_bytes.unwrap_or(0)),
        voting: None,
    }
}

fn topology_of(cluster: &Assessment) -> Topology<'_> {
    let raft = &cluster.raft;
    let members = cluster.servers().map(|(_, server)| server);
    Topology {
        cluster_name: &cluster.cluster,
        postgresql_endpoints: members
            .map(|member| CharmServer {
                ip: host_of(member),
                az: member.key.zone.as_ref(),
                healthy: member.is_healthy(),
            })
            .collect(),
        raft_status: CharmGroup {
            running: Some(true),
            connected: Some(raft.connected_others() > 0),
            ..group(raft)
        },
    }
}

fn group(raft: &Raft) -> CharmGroup<'_> {
    let mut members: Vec<&str> = raft.members.iter().map(|m| &*m.address).collect();
    members.sort_unstable();
    CharmGroup {
        running: None,
        connected: None,
        has_quorum: raft.quorum,
        leader: raft.leader.as_deref(),
        members,
    }
}

fn address(member: &Server) -> String {
    format!("{}:{}", host_of(member), member.key.port.unwrap_or(5432))
}

fn host_of(server: &Server) -> String {
    let host = server.key.host.clone();
    host.unwrap_or_else(|| server.name.shown())
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

fn piece<T: Serialize>(value: &T) -> String {
    encode(value).unwrap_or_else(|| "null".into())
}

/// JSON as a JSON string between `before` and `after`. Control characters are escaped in it already.
fn as_string(
    before: &str,
    json: impl Iterator<Item = String>,
    after: String,
) -> impl Iterator<Item = String> {
    let inside = json.map(|piece| piece.replace('\\', "\\\\").replace('"', "\\\""));
    let (before, after) = (format!("{before}\""), format!("\"{after}"));
    once(before).chain(inside).chain(once(after))
}
