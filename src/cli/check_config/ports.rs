//! Tests whether each configured port is free or belongs to this witness. A running witness does not
//! prove the latter: it keeps running, and retries, while another program has one of its ports.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use pysyncobj::Key;
use pysyncobj::address::Address;
use pysyncobj::utility::{PG_WITNESS, StatusReply, UtilityRequest};

use super::check::{ANSWER_TIME, CheckResult};
use crate::api::etcd3::response::MEMBER_HEADER;
use crate::api::http::client::{PagePlace, local_host, own_endpoint};
use crate::api::http::request::{INTENDED_MAX, encoded};
use crate::api::http::server::try_listen;
use crate::config::{Bind, ClusterConfig, HttpConfig};
use crate::disk;
use crate::failover::Concern;
use crate::net::http::{BodyLimit, ClientRequest, ClientResponse};
use crate::net::tls::{TlsError, TlsServerFiles};
use crate::transport::connection::Closed;
use crate::transport::utility_client::{NoReply, ask_or_why};
use crate::util::limits::HTTP_HEAD_BYTES_MAX;

/// The HTTP status with which a witness rejects a request that is intended for another.
const MISDIRECTED: u16 = 421;

/// The process that listens on a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortOwner {
    /// The witness of this configuration, which has identified itself.
    ThisWitness,
    /// The witness is running, and the listener closes the connection, as the witness does for a
    /// client outside `allow_from` or with another password.
    Unconfirmed,
    /// Another program, or none.
    Other,
}

/// Identifies the listener on the Raft port of `cluster`.
pub async fn raft_listener(
    cluster: &ClusterConfig,
    keys: &[Arc<Key>],
    http: Option<&HttpConfig>,
) -> PortOwner {
    let bind = cluster.bind();
    let Ok(here) = format!("{}:{}", local_host(&bind.host), bind.port).parse::<Address>() else {
        return PortOwner::Other;
    };
    let reply = ask_or_why(&here, keys, UtilityRequest::Status, ANSWER_TIME).await;
    match reply.map(|reply| StatusReply::decode(&reply)) {
        Ok(Ok(status))
            if status.version.starts_with(PG_WITNESS)
                && status.this.as_ref() == Some(&cluster.self_addr) =>
        {
            PortOwner::ThisWitness
        }
        Err(NoReply::Ended(Closed::Lost(_)))
            if disk::is_in_use(&cluster.data_dir)
                && !reports_port_unusable(cluster, http).await =>
        {
            PortOwner::Unconfirmed
        }
        _ => PortOwner::Other,
    }
}

/// Returns `true` if the status of the running witness reports that it cannot open its Raft port.
async fn reports_port_unusable(cluster: &ClusterConfig, http: Option<&HttpConfig>) -> bool {
    let Some(place) = http.map(PagePlace::of) else {
        return false;
    };
    let path = format!("/status.json?cluster={}", encoded(&cluster.name));
    let response = place.ask("GET", &path).await;
    // Quotation marks inside a JSON string are escaped, so no other text can match.
    let note = format!(r#""reason":"{}""#, Concern::PortUnusable.as_str());
    response.is_ok_and(|response| String::from_utf8_lossy(&response.body).contains(&note))
}

/// Tests the Raft port, whose listener [`raft_listener`] has identified.
pub async fn raft(bind: &Bind, listener: PortOwner) -> CheckResult {
    match try_listen(bind).await {
        Ok(_) => CheckResult::good(format!("port {bind}: free")),
        Err(error) if error.kind() == ErrorKind::AddrInUse => {
            in_use("port", bind, listener, &error)
        }
        Err(error) => unusable("port", bind, &error),
    }
}

/// Tests the `etcd3` port of the member `self_addr`. `is_running`: whether that member is running.
pub async fn store(
    bind: &Bind,
    tls: Option<&TlsServerFiles>,
    self_addr: &Address,
    is_running: bool,
) -> CheckResult {
    let error = match try_listen(bind).await {
        Ok(_) => return CheckResult::good(format!("etcd3 {bind}: free")),
        Err(error) => error,
    };
    if !is_running || error.kind() != ErrorKind::AddrInUse {
        return unusable("etcd3", bind, &error);
    }
    // It needs no login, and the store does not log it.
    let request = ClientRequest::get(b"/version");
    let (server, limit) = (
        own_endpoint(bind, tls),
        BodyLimit::Whole(HTTP_HEAD_BYTES_MAX),
    );
    let listener = match request.send(&server, limit, ANSWER_TIME).await {
        Ok(response) if is_store_of(&response, self_addr) => PortOwner::ThisWitness,
        Err(error) if TlsError::cause_of(&error).is_some() => return no_tls("etcd3", bind, &error),
        _ => PortOwner::Other,
    };
    in_use("etcd3", bind, listener, &error)
}

/// Describes a port whose listener cannot be identified, because TLS fails.
fn no_tls(what: &str, bind: &Bind, error: &io::Error) -> CheckResult {
    CheckResult::bad(format!(
        "{what} {bind}: in use, and the TLS handshake with it fails: {error}; if pg-witness is \
         listening there, reload it"
    ))
}

/// Returns `true` if the store of the member `self_addr` sent this response to `/version`.
fn is_store_of(response: &ClientResponse, self_addr: &Address) -> bool {
    response.header(MEMBER_HEADER) == Some(self_addr.as_str())
}

/// Tests the port of the status page, which serves `clusters`.
pub async fn page(http: &HttpConfig, clusters: &[ClusterConfig]) -> CheckResult {
    let bind = &http.listen;
    let Err(error) = try_listen(bind).await else {
        return CheckResult::good(format!("http {bind}: free"));
    };
    let mut place = PagePlace::of(http);
    let clusters = clusters.iter().take(INTENDED_MAX);
    place.intended_for = clusters.map(|it| it.self_addr.to_string()).collect();
    if error.kind() != ErrorKind::AddrInUse {
        return unusable("http: port", bind, &error);
    }
    match place.ask("GET", "/livez").await {
        Ok(response) if response.code == MISDIRECTED => CheckResult::bad(format!(
            "http: port {bind}: in use by a witness with another self_addr; stop that witness, or \
             set http.listen to another port"
        )),
        Ok(_) => CheckResult::good(format!(
            "http {bind}: in use by a witness, which is running"
        )),
        Err(error) if TlsError::cause_of(&error).is_some() => no_tls("http: port", bind, &error),
        Err(_) => unusable("http: port", bind, &error),
    }
}

/// Describes a port that is in use.
fn in_use(what: &str, bind: &Bind, listener: PortOwner, error: &io::Error) -> CheckResult {
    match listener {
        PortOwner::ThisWitness => CheckResult::good(format!(
            "{what} {bind}: in use by this witness, which is running"
        )),
        PortOwner::Unconfirmed => CheckResult::good(format!(
            "{what} {bind}: in use, probably by this witness, which is running; the listener \
             rejected the test connection, which is expected with allow_from or a changed password"
        )),
        PortOwner::Other => unusable(what, bind, error),
    }
}

/// Describes a port that cannot be opened, with the remedy.
fn unusable(what: &str, bind: &Bind, error: &io::Error) -> CheckResult {
    let remedy = match error.kind() {
        ErrorKind::AddrInUse => format!(
            "another program is using this port; stop it, or configure another port. To find it, \
             run as root: ss -ltnp sport = :{}",
            bind.port
        ),
        ErrorKind::AddrNotAvailable => {
            "not an address of this host; correct the configuration".into()
        }
        ErrorKind::PermissionDenied => "permission denied; use a port of 1024 or higher".into(),
        _ => error.to_string(),
    };
    CheckResult::bad(format!("{what} {bind}: {remedy}"))
}
