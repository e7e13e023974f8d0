//! Checks a request and routes it. `clusters` builds the responses that describe clusters.

use std::io;
use std::iter::once;
use std::rc::Rc;

use super::request::{HEALTH_CHECK, HttpRequest, RequestRefusal};
use super::site::Site;
use super::writer::{Body, JSON, NOT_FOUND, OK, send, whole};
use super::{clusters, page};
use crate::appliance::host;
use crate::net::Stream;
use crate::status::json;
use crate::util::format::harmless;
use crate::util::logging;

/// Refuses a request.
///
/// # Errors
/// The client has disconnected.
pub async fn refuse(refusal: RequestRefusal, body: bool, stream: &Stream) -> io::Result<()> {
    let request = HttpRequest {
        method: if body { "GET" } else { "HEAD" }.into(),
        ..HttpRequest::default()
    };
    let more = match refusal {
        RequestRefusal::Unauthorized => "WWW-Authenticate: Bearer\r\n",
        RequestRefusal::Method => "Allow: GET, HEAD, POST\r\n",
        RequestRefusal::Busy => "Retry-After: 1\r\n",
        _ => "",
    };
    let text = format!("{}\n", refusal.text());
    whole(stream, &request, refusal.status(), more, &text).await
}

/// Answers a request.
///
/// # Errors
/// The client has disconnected.
pub async fn answer(site: &Rc<Site>, request: &HttpRequest, stream: &Stream) -> io::Result<()> {
    if let Err(refusal) = site.policy.admit(request) {
        return refuse(refusal, request.method != "HEAD", stream).await;
    }
    if let Some(who) = site.mistaken(request) {
        let status = RequestRefusal::Misdirected.status();
        return whole(stream, request, status, "", &format!("{who}\n")).await;
    }
    let (status, text) = match request.path.as_str() {
        "/livez" => check(site, request, "alive\n", site.stalled()),
        "/readyz" => check(site, request, "ready\n", site.unready().await),
        "/diagnose.txt" => (OK, (site.about)().await),
        "/" => {
            let page = Body::new(page::CONTENT_TYPE, once(page::PAGE.clone()));
            return send(stream, request, String::new(), page).await;
        }
        "/events.json" => return send(stream, request, String::new(), events(request)).await,
        "/status.json" | "/status.txt" | "/clusters.json" | "/topology.json" | "/topology.txt"
        | "/members.json" | "/members.txt" | "/metrics" | "/history.json" | "/history.txt"
        | HEALTH_CHECK => return clusters::answer(site, request, stream).await,
        _ => (NOT_FOUND, "Not found.\n".into()),
    };
    whole(stream, request, status, "", &text).await
}

/// Returns the status and text of `/livez` or `/readyz`. Only a client that may read gets the
/// reason.
fn check(
    site: &Site,
    request: &HttpRequest,
    well: &str,
    why_not: Option<String>,
) -> (&'static str, String) {
    let why = match why_not {
        None => return (OK, well.into()),
        Some(why) if site.policy.may_read(request) => harmless(why.chars()),
        Some(_) => "unavailable; send the token to see the reason".into(),
    };
    ("503 Service Unavailable", why + "\n")
}

fn events(request: &HttpRequest) -> Body<'static> {
    logging::take_in(host::events());
    let after = request
        .parameter("after")
        .and_then(|after| after.parse().ok());
    let events = logging::events(after.unwrap_or(0)).into_iter();
    let events = json::list(r#"{"events":["#.into(), events.map(json::piece), "]}\n");
    Body::new(JSON, events)
}
