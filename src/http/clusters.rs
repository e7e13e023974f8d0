//! Answers that show clusters: the status in its forms, topology, members, health check and
//! metrics. The model is made by `member` and put into words by `status`.
//!
//! An answer is made cluster by cluster with a pause in between: it must never delay the
//! thread that votes, and there may be hundreds of clusters.

use std::io;
use std::rc::Rc;

use super::request::{HEALTH_CHECK, HttpRequest};
use super::site::{AskedClusters, Site};
use super::writer::{HEALTHY_HEADER, JSON, OK, TEXT, VERDICT_HEADER, Writer, whole};
use super::{page, plain};
use crate::driver::Driver;
use crate::reactor::TcpStream;
use crate::status::history::{self, ClusterHistory};
use crate::status::{Overview, charm, json, metrics, nagios, shown, table};

/// Answers a request for one of its paths; `?cluster=` asks for one cluster.
pub(super) async fn answer(
    site: &Rc<Site>,
    request: &HttpRequest,
    stream: &TcpStream,
) -> io::Result<()> {
    let cluster = request.parameter("cluster");
    let asked = site.asked(cluster.as_deref());
    let is_none = asked.running.is_empty() && asked.not_started.is_empty();
    if let Some(cluster) = cluster.as_deref().filter(|_| is_none) {
        let text = format!("There is no cluster {} here.\n", shown(cluster));
        return whole(stream, request, "404 Not Found", TEXT, "", text.as_bytes()).await;
    }
    if matches!(request.path.as_str(), "/history.json" | "/history.txt") {
        return history(&asked.running, request, stream).await;
    }
    let for_people = matches!(request.path.as_str(), "/status.txt" | "/status.html");
    let many = for_people && cluster.is_none() && site.has_several();
    if many || request.path == "/clusters.json" {
        return summary(site, &asked, request, stream).await;
    }
    if request.path == HEALTH_CHECK {
        site.probe(&asked.running).await;
    }
    let overview = site.overview(&asked).await;
    let worst = overview.worst();
    let mut more = format!("{VERDICT_HEADER}: {}\r\n", worst.answer);
    if request.path == HEALTH_CHECK {
        let all = json::endpoints(&overview).all(|endpoint| endpoint.healthy);
        let none = json::endpoints(&overview).next().is_none();
        let word = if all && !none { "all" } else { "not-all" };
        more.push_str(&format!("{HEALTHY_HEADER}: {word}\r\n"));
    }
    if let Some(pieces) = pieces(request, &overview) {
        let content_type = match request.path.as_str() {
            "/metrics" => metrics_format(request).content_type(),
            "/status.html" => {
                more.push_str(&page::security());
                page::CONTENT_TYPE
            }
            _ => TEXT,
        };
        return send(stream, request, content_type, &more, pieces).await;
    }
    let mut writer = Writer::begin(stream, request, OK, JSON, &more);
    let mut part = async |bytes: &[u8]| writer.part(bytes).await;
    let for_charm = request.parameter("format").as_deref() == Some("charm");
    match (request.path.as_str(), for_charm) {
        ("/topology.json", false) => json::topology(&overview, &mut part).await?,
        ("/topology.json", true) => charm::topology(&overview, &mut part).await?,
        ("/members.json", _) => json::members(&overview, &mut part).await?,
        (HEALTH_CHECK, false) => json::health(&overview, &mut part).await?,
        (HEALTH_CHECK, true) => charm::health(&overview, &mut part).await?,
        (_, false) => json::status(&overview, &worst, &mut part).await?,
        (_, true) => charm::status(&overview, &mut part).await?,
    }
    writer.end().await
}

/// A line for each cluster.
async fn summary(
    site: &Site,
    asked: &AskedClusters,
    request: &HttpRequest,
    stream: &TcpStream,
) -> io::Result<()> {
    let summary = site.summary(asked).await;
    let more = format!("{VERDICT_HEADER}: {}\r\n", summary.worst().answer);
    match request.path.as_str() {
        "/status.txt" if for_nagios(request) => {
            let line = std::iter::once(nagios::summary(&summary));
            send(stream, request, TEXT, &more, line).await
        }
        "/status.txt" => {
            let pieces = table::summary(&summary, style(request));
            send(stream, request, TEXT, &more, pieces).await
        }
        "/status.html" => {
            let more = format!("{more}{}", page::security());
            let pieces = plain::list(&summary);
            send(stream, request, page::CONTENT_TYPE, &more, pieces).await
        }
        _ => {
            let mut writer = Writer::begin(stream, request, OK, JSON, &more);
            let mut part = async |bytes: &[u8]| writer.part(bytes).await;
            json::summary(&summary, &mut part).await?;
            writer.end().await
        }
    }
}

/// The changes of primary of each cluster.
async fn history(
    members: &[Rc<Driver>],
    request: &HttpRequest,
    stream: &TcpStream,
) -> io::Result<()> {
    let clusters = members.iter().map(|member| ClusterHistory {
        cluster: member.name.to_string(),
        failovers: member.failovers(),
    });
    if request.path == "/history.txt" {
        let several = members.len() > 1;
        let pieces = clusters.map(|cluster| history::text(&cluster, several));
        return send(stream, request, TEXT, "", pieces).await;
    }
    let mut writer = Writer::begin(stream, request, OK, JSON, "");
    let mut part = async |bytes: &[u8]| writer.part(bytes).await;
    json::history(clusters, &mut part).await?;
    writer.end().await
}

/// Sends text piece by piece: others run in between.
async fn send(
    stream: &TcpStream,
    request: &HttpRequest,
    content_type: &str,
    more: &str,
    pieces: impl Iterator<Item = String>,
) -> io::Result<()> {
    let mut writer = Writer::begin(stream, request, OK, content_type, more);
    for piece in pieces {
        writer.part(piece.as_bytes()).await?;
        smol::future::yield_now().await;
    }
    writer.end().await
}

fn metrics_format(request: &HttpRequest) -> metrics::MetricsFormat {
    metrics::MetricsFormat::accepted(request.accept.as_deref())
}

fn for_nagios(request: &HttpRequest) -> bool {
    request.parameter("format").as_deref() == Some("nagios")
}

fn style(request: &HttpRequest) -> table::Style {
    table::Style {
        colour: request.parameter("colour").is_some(),
    }
}

/// The answers that are text, piece by piece; none if JSON is asked for.
fn pieces<'a>(
    request: &HttpRequest,
    overview: &'a Overview,
) -> Option<Box<dyn Iterator<Item = String> + 'a>> {
    let style = style(request);
    let as_text = request.parameter("format").as_deref() == Some("text");
    Some(match request.path.as_str() {
        "/status.txt" if for_nagios(request) => Box::new(std::iter::once(nagios::status(overview))),
        "/status.txt" => Box::new(table::status(overview, style)),
        "/status.html" => Box::new(plain::details(overview)),
        "/topology.txt" => Box::new(table::topology(overview, style)),
        "/members.txt" => Box::new(table::members(overview, style)),
        "/metrics" => Box::new(metrics::text(overview, metrics_format(request))),
        HEALTH_CHECK if as_text => Box::new(table::health(overview, style)),
        _ => return None,
    })
}
