//! The HTTP client with which pg-witness's own commands query a running process.

use std::io;
use std::time::Duration;

use super::request::INTENDED_HEADER;
use super::writer::{HEALTHY_HEADER, VERDICT_HEADER, WITNESS_HEADER};
use crate::config::{Bind, HttpConfig};
use crate::net::Endpoint;
use crate::net::http::{BodyLimit, ClientRequest};
use crate::net::tls::{CertificateCheck, TlsClient, TlsServerFiles};
use crate::reactor;
use crate::util::limits::HTTP_ANSWER_TIME_MAX;
use crate::util::secret::Secret;

/// Maximum size of a response, in bytes.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The timeout of a request: the server's limit, plus time to connect.
const TIME_MAX: Duration = HTTP_ANSWER_TIME_MAX.saturating_add(Duration::from_secs(5));

/// The address and credentials of a running witness's status port.
#[derive(Debug, Clone)]
pub struct PagePlace {
    /// The status port.
    pub server: Endpoint,
    /// The port's certificate files, if they are known from the configuration.
    pub own_files: Option<TlsServerFiles>,
    /// The token to send.
    pub token: Option<Secret>,
    /// The `self_addr`s of the intended witness. With an empty list, any witness may respond.
    pub intended_for: Vec<String>,
}

/// The response of a witness.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub code: u16,
    /// The header `PG-Witness-Failover`.
    pub verdict: Option<String>,
    /// Whether the header `PG-Witness-Healthy` reports that all servers are healthy.
    pub healthy: bool,
    /// The body.
    pub body: Vec<u8>,
}

impl PagePlace {
    /// Returns the status port of the witness with this configuration.
    pub fn of(http: &HttpConfig) -> Self {
        Self {
            server: own_endpoint(&http.listen, http.tls.as_ref()),
            own_files: http.tls.clone(),
            token: http.token.clone(),
            intended_for: Vec::new(),
        }
    }

    /// Requests a path.
    ///
    /// # Errors
    /// No pg-witness responds there.
    pub async fn ask(&self, method: &str, path: &str) -> io::Result<Response> {
        let addresses = self.intended_for.join(",");
        let intended = (!addresses.is_empty()).then_some((INTENDED_HEADER, addresses.as_str()));
        let request = ClientRequest {
            method,
            headers: intended.as_slice(),
            token: self.token.as_ref(),
            ..ClientRequest::get(path.as_bytes())
        };
        let limit = BodyLimit::Whole(RESPONSE_BYTES_MAX);
        let response = request.send(&self.server, limit, TIME_MAX).await?;
        if response.header(WITNESS_HEADER).is_none() {
            // Patroni's REST API responds with 200 to any path on a primary.
            let why = "the server on that port is not pg-witness, or is an older version";
            return Err(io::Error::other(why));
        }
        Ok(Response {
            code: response.code,
            verdict: response.header(VERDICT_HEADER).map(Into::into),
            healthy: response.header(HEALTHY_HEADER) == Some("all"),
            body: response.body,
        })
    }
}

/// Returns the address at which a local process reaches a listener on `host`.
pub fn local_host(host: &str) -> &str {
    match host {
        "0.0.0.0" => "127.0.0.1",
        "::" => "::1",
        host => host,
    }
}

/// Returns how a command reaches a port of the witness whose configuration it has read.
///
/// A connection that stays on this host is not verified, so that `status` can still report an expired
/// or replaced certificate. Any other must present the configured certificate. Where clients are
/// verified, the command logs in with the server's own key.
pub fn own_endpoint(listen: &Bind, tls: Option<&TlsServerFiles>) -> Endpoint {
    let host = local_host(&listen.host);
    let is_local = || listen.is_loopback() || host.parse().is_ok_and(reactor::is_surely_ours);
    let client = |files: &TlsServerFiles| TlsClient {
        check: if is_local() {
            CertificateCheck::None
        } else {
            CertificateCheck::Issuer
        },
        ca_file: Some(files.identity.cert_file.clone()),
        identity: files
            .client_ca_file
            .as_ref()
            .map(|_| files.identity.clone()),
    };
    Endpoint {
        host: host.into(),
        port: listen.port,
        tls: tls.map(client),
    }
}
