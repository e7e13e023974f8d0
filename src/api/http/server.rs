//! Accepts connections, serves one request on each, and closes it. Every step has a timeout.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use super::connections::{HttpConnection, HttpConnections};
use super::request::{HttpRequest, RequestRefusal};
use super::response;
use super::site::Site;
use super::slots::RequestKind;
use crate::config::{Bind, HttpConfig};
use crate::net::Stream;
use crate::net::tls::{HANDSHAKE_RECORD, HandshakeQueue, TlsError, TlsServer};
use crate::reactor::{self, TcpListener, Timer, within};
use crate::util::limits;

/// The interval between attempts to open the port.
const LISTEN_AGAIN: Duration = Duration::from_secs(5);

/// Serves until it is dropped. If the port is in use, it logs that once and retries, because voting
/// does not depend on this server.
pub async fn serve(site: Rc<Site>, config: HttpConfig) {
    let connections = Rc::new(HttpConnections::default());
    let _retirement = RetireOnDrop(&connections);
    let tls = match (&config.tls, site.tls.clone()) {
        (Some(files), None) => Some(TlsServer::with_files(files, HandshakeQueue::Status).await),
        (_, reloaded) => reloaded,
    };
    let scheme = if tls.is_some() { "https" } else { "http" };
    let (listener, at) = listen(
        &config.listen,
        "http: the status page and API are unavailable",
    )
    .await;
    log::info!("http: the status is at {scheme}://{at}/");
    accept(&listener, &site, &connections, &tls).await;
}

/// Connections outlive their server, so that a reload interrupts no response.
struct RetireOnDrop<'a>(&'a HttpConnections);

impl Drop for RetireOnDrop<'_> {
    fn drop(&mut self) {
        self.0.retire();
    }
}

/// Accepts connections indefinitely, and serves each in its own task.
async fn accept(
    listener: &TcpListener,
    site: &Rc<Site>,
    connections: &Rc<HttpConnections>,
    tls: &Option<Rc<TlsServer>>,
) {
    loop {
        match listener.accept().await {
            Ok((stream, client)) => {
                let connection = HttpConnection::accept(connections, stream, client.ip());
                let (site, tls) = (site.clone(), tls.clone());
                reactor::spawn(async move {
                    serve_one(&site, &connection, tls.as_deref(), client.ip()).await;
                })
                .detach();
                // In a flood there is always another connection to accept.
                smol::future::yield_now().await;
            }
            Err(error) => {
                site.report_accept(&error);
                Timer::after(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Retries until the port is open, and returns the listener with its address. `missing` tells the
/// operator which service is unavailable until then.
async fn listen(bind: &Bind, missing: &str) -> (TcpListener, SocketAddr) {
    let mut reported = false;
    loop {
        match try_listen(bind).await {
            Ok(listening) => return listening,
            Err(error) => {
                if !std::mem::replace(&mut reported, true) {
                    log::warn!("{missing}; retrying: cannot listen on {bind}: {error}");
                }
                Timer::after(LISTEN_AGAIN).await;
            }
        }
    }
}

/// Opens the port, and returns the listener with its address.
///
/// # Errors
/// The host does not resolve to a local address, or the port cannot be bound.
pub async fn try_listen(bind: &Bind) -> io::Result<(TcpListener, SocketAddr)> {
    let found = reactor::resolve(&bind.host, bind.port).await?;
    let address = found.into_iter().next().ok_or(io::ErrorKind::NotFound)?;
    let listener = TcpListener::bind(address)?;
    let at = listener.local_addr()?;
    Ok((listener, at))
}

async fn serve_one(
    site: &Rc<Site>,
    connection: &HttpConnection,
    tls: Option<&TlsServer>,
    client: IpAddr,
) {
    if let Err(error) = connection.secure(tls, Vec::new()).await {
        // A load balancer's check connects and closes.
        if error != TlsError::Closed {
            site.report_tls(client, &error);
        }
        return connection.reject(&error).await;
    }
    let stream = connection.stream();
    let head = within(limits::HTTP_HEAD_TIME_MAX, read_head(stream)).await;
    if head == Some(Err(Some(RequestRefusal::Tls))) {
        site.report_tls(client, &RequestRefusal::Tls.text());
    }
    let answer = async {
        match head {
            // `site` has the token from before the reload.
            Some(Ok(_)) if connection.is_retired() => Ok(()),
            Some(Ok(request)) => answer_one(site, connection, &request).await,
            Some(Err(Some(refusal))) => response::refuse(refusal, true, stream).await,
            // The client has disconnected, was evicted or is too slow (slowloris), so it gets no
            // response.
            Some(Err(None)) | None => Ok(()),
        }
    };
    let done = within(limits::HTTP_ANSWER_TIME_MAX, answer).await;
    connection.answered();
    if matches!(done, Some(Ok(()))) {
        let _ = stream.close().await;
    }
}

/// Serves a request if a slot for its kind is free, and refuses it otherwise.
async fn answer_one(
    site: &Rc<Site>,
    connection: &HttpConnection,
    request: &HttpRequest,
) -> io::Result<()> {
    let kind = RequestKind::of(&request.path);
    if connection.begin(kind) {
        response::answer(site, request, connection.stream()).await
    } else {
        site.report_busy();
        response::refuse(
            RequestRefusal::Busy,
            request.method != "HEAD",
            connection.stream(),
        )
        .await
    }
}

/// Reads until the request head is complete. A body is ignored.
async fn read_head(stream: &Stream) -> Result<HttpRequest, Option<RequestRefusal>> {
    let mut bytes = Vec::new();
    loop {
        let mut part = [0; 1024];
        let count = stream.read(&mut part).await.map_err(|_| None)?;
        if count == 0 {
            return Err(None);
        }
        bytes.extend_from_slice(part.get(..count).unwrap_or_default());
        if bytes.first() == Some(&HANDSHAKE_RECORD) {
            return Err(Some(RequestRefusal::Tls));
        }
        // Parsed only when the head may be complete: a client may send one byte at a time.
        let ended = bytes
            .windows(2)
            .any(|pair| pair == b"\n\r" || pair == b"\n\n");
        if ended || bytes.len() > limits::HTTP_HEAD_BYTES_MAX {
            match HttpRequest::parse(&bytes) {
                Ok(Some(request)) => return Ok(request),
                Ok(None) if bytes.len() <= limits::HTTP_HEAD_BYTES_MAX => {}
                Ok(None) => return Err(Some(RequestRefusal::Malformed)),
                Err(refusal) => return Err(Some(refusal)),
            }
        }
    }
}
