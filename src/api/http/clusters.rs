//! The responses that describe clusters: the status in each format, topology, members, health check
//! and metrics. `failover` assesses each cluster, and `status` renders the result.
//!
//! A response is built one cluster at a time and yields in between, because there may be hundreds
//! of clusters and the thread that votes must never be delayed.

use std::io;
use std::iter::once;
use std::rc::Rc;

use super::request::{HEALTH_CHECK, HttpRequest};
use super::site::{AskedClusters, Site};
use super::writer::{
    Body, HEALTHY_HEADER, JSON, NOT_FOUND, READ_ONLY_HEADER, TEXT, VERDICT_HEADER, send, whole,
};
use crate::config::nearest;
use crate::driver::Driver;
use crate::net::Stream;
use crate::status::history::{self, ClusterHistory};
use crate::status::summary::Summary;
use crate::status::table::Detail;
use crate::status::{Overview, charm, json, metrics, nagios, table};
use crate::util::format::shown;

/// Maximum number of clusters that an error lists.
const LISTED_MAX: usize = 20;

/// Serves a request for one of this module's paths. `?cluster=` selects one cluster.
pub(super) async fn answer(
    site: &Rc<Site>,
    request: &HttpRequest,
    stream: &Stream,
) -> io::Result<()> {
    let cluster = request.parameter("cluster");
    let asked = site.asked(cluster.as_deref());
    let is_none = asked.running.is_empty() && asked.not_started.is_empty();
    if let Some(cluster) = cluster.as_deref().filter(|_| is_none) {
        let text = unknown_cluster(cluster, &site.asked(None));
        return whole(stream, request, NOT_FOUND, "", &text).await;
    }
    if matches!(request.path.as_str(), "/history.json" | "/history.txt") {
        let body = history(request, &asked.running);
        return send(stream, request, String::new(), body).await;
    }
    let is_list = request.path == "/status.txt" && detail(request) != Detail::Verbose;
    let many = is_list && cluster.is_none() && site.has_several();
    if many || request.path == "/clusters.json" {
        let summary = site.summary(&asked).await;
        let more = format!("{VERDICT_HEADER}: {}\r\n", summary.worst().answer);
        return send(stream, request, more, lines(request, &summary)).await;
    }
    if request.path == HEALTH_CHECK {
        site.probe(&asked.running).await;
    }
    let mut overview = site.overview(&asked).await;
    // The check of one cluster must not fail for another's file. Its own alarms are among its notes.
    if cluster.is_some() && request.parameter("format").as_deref() == Some("nagios") {
        overview.watcher.alarms.clear();
    }
    let mut more = format!("{VERDICT_HEADER}: {}\r\n", overview.worst().answer);
    if request.path == HEALTH_CHECK {
        let (healthy, total) = overview.healthy_of_all();
        let is_all = total > 0 && healthy == total;
        let word = if is_all { "all" } else { "not-all" };
        more.push_str(&format!("{HEALTHY_HEADER}: {word}\r\n"));
    }
    if site.policy.authorize(request).is_err() {
        more.push_str(&format!("{READ_ONLY_HEADER}: yes\r\n"));
    }
    send(stream, request, more, details(request, &overview)).await
}

/// Returns the error for an unknown cluster, with the most similar name and a list of the clusters.
fn unknown_cluster(cluster: &str, all: &AskedClusters) -> String {
    let mut names = Vec::from_iter(all.running.iter().map(|it| &*it.name));
    names.extend(all.not_started.iter().map(|it| &*it.name));
    names.sort_unstable();
    let mut text = format!("There is no cluster {} here.", shown(cluster));
    if let Some(meant) = nearest(cluster, &names) {
        text += &format!(" Did you mean {}?", shown(meant));
    }
    let listed = Vec::from_iter(names.iter().take(LISTED_MAX).map(|it| shown(it)));
    let more = match names.len().saturating_sub(LISTED_MAX) {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    format!("{text} Clusters: {}{more}.\n", listed.join(", "))
}

/// Returns the full details of each cluster, in the requested format.
fn details<'a>(request: &HttpRequest, overview: &'a Overview) -> Body<'a> {
    let style = style(request);
    let format = request.parameter("format").unwrap_or_default();
    match (request.path.as_str(), format.as_str()) {
        ("/status.txt", "nagios") => Body::new(TEXT, once(nagios::status(overview))),
        ("/status.txt", _) => Body::new(TEXT, table::status(overview, detail(request), style)),
        ("/topology.txt", _) => Body::new(TEXT, table::topology(overview, style)),
        ("/topology.json", "charm") => Body::new(JSON, charm::topology(overview)),
        ("/topology.json", _) => Body::new(JSON, json::topology(overview)),
        ("/members.txt", _) => Body::new(TEXT, table::members(overview, style)),
        ("/members.json", _) => Body::new(JSON, json::members(overview)),
        ("/metrics", _) => {
            let format = metrics::MetricsFormat::accepted(request.accept.as_deref());
            Body::new(format.content_type(), metrics::text(overview, format))
        }
        (HEALTH_CHECK, "text") => Body::new(TEXT, table::health(overview, style)),
        (HEALTH_CHECK, "charm") => Body::new(JSON, charm::health(overview)),
        (HEALTH_CHECK, _) => Body::new(JSON, json::health(overview)),
        (_, "charm") => Body::new(JSON, charm::status(overview)),
        _ => Body::new(JSON, json::status(overview)),
    }
}

/// A line for each cluster.
fn lines<'a>(request: &HttpRequest, summary: &'a Summary) -> Body<'a> {
    let format = request.parameter("format").unwrap_or_default();
    match (request.path.as_str(), format.as_str()) {
        ("/status.txt", "nagios") => Body::new(TEXT, once(nagios::summary(summary))),
        ("/status.txt", _) => Body::new(
            TEXT,
            table::summary(summary, detail(request), style(request)),
        ),
        _ => Body::new(JSON, json::summary(summary)),
    }
}

/// The changes of primary of each cluster.
fn history<'a>(request: &HttpRequest, members: &'a [Rc<Driver>]) -> Body<'a> {
    let clusters = members.iter().map(|member| ClusterHistory {
        cluster: member.name.to_string(),
        failovers: member.failovers(),
    });
    let text = |cluster| history::text(&cluster, members.len() > 1);
    match request.path.as_str() {
        "/history.txt" => Body::new(TEXT, clusters.map(text)),
        _ => Body::new(JSON, json::history(clusters)),
    }
}

/// Returns the length of text that a request for `/status.txt` asks for.
fn detail(request: &HttpRequest) -> Detail {
    let is_text = request.path == "/status.txt" && request.parameter("format").is_none();
    let is_set = |name| is_text && request.parameter(name).is_some_and(|value| value != "0");
    if is_set("short") {
        Detail::Short
    } else if is_set("verbose") {
        Detail::Verbose
    } else {
        Detail::Normal
    }
}

fn style(request: &HttpRequest) -> table::Style {
    table::Style {
        colour: request.parameter("colour").is_some(),
    }
}
