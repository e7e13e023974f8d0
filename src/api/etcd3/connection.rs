//! Serves one client connection. Each request is answered before the next one is read.

use std::io;
use std::net::IpAddr;

use super::client_certificate::ClientReporter;
use super::head::{Head, HeadRefusal};
use super::request::Etcd3Request;
use super::response::{self, Etcd3Error};
use super::response_memory::hold_response;
use super::service::Etcd3Service;
use super::watch;
use crate::api::http::connections::HttpConnection;
use crate::api::http::slots::RequestKind;
use crate::member::report::store_port::WrongProtocol;
use crate::net::Stream;
use crate::net::tls::{HANDSHAKE_RECORD, TlsError, TlsServer};
use crate::reactor::{Timer, within};
use crate::transport::budget::memory::Reservation;
use crate::transport::budget::{Class, Meter};
use crate::util::limits::{
    CLOSE_TIME_MAX, ETCD3_IDLE_TIME_MAX, ETCD3_MEMORY_BYTES_RESERVED, ETCD3_REQUEST_TIME_MAX,
    ETCD3_RESPONSE_TIME_MAX, HTTP_HEAD_BYTES_MAX,
};

/// Serves a client until it disconnects, is idle for too long, or sends an invalid request. With
/// `serves_both`, the client's first byte chooses between `tls` and plain text.
pub async fn serve(
    service: &Etcd3Service,
    connection: &HttpConnection,
    mut tls: Option<&TlsServer>,
    serves_both: bool,
    client: IpAddr,
) {
    let note = |protocol, about| service.member.note_wrong_protocol(protocol, about);
    let mut received = Received::new(connection.stream());
    if serves_both {
        if within(ETCD3_IDLE_TIME_MAX, received.more()).await != Some(true) {
            return;
        }
        tls = tls.filter(|_| received.bytes.first() == Some(&HANDSHAKE_RECORD));
    }
    let hello = tls.map(|_| std::mem::take(&mut received.bytes));
    if let Err(error) = connection.secure(tls, hello.unwrap_or_default()).await {
        // A load balancer's check connects and closes. An unusable file is reported separately.
        if !matches!(error, TlsError::Closed | TlsError::File(_)) {
            note(WrongProtocol::FailedTls, format!("{client}: {error}"));
        }
        return connection.reject(&error).await;
    }
    let mut reporter = ClientReporter::new(connection.stream(), client);
    let meter = Meter::new(Class::Member);
    meter.admit(Class::Member, service.account.clone());
    loop {
        if let Some(pause) = meter.pause() {
            Timer::after(pause).await;
        }
        let head = match received.head().await {
            Ok(Some(head)) => head,
            // The client has disconnected or timed out, so no response is needed.
            Ok(None) => return,
            Err(refusal) => {
                match refusal {
                    HeadRefusal::Tls => note(WrongProtocol::Tls, client.to_string()),
                    HeadRefusal::Grpc => note(WrongProtocol::Grpc, client.to_string()),
                    _ => {}
                }
                let refused = meter.measure(refuse(connection.stream(), refusal));
                within(ETCD3_REQUEST_TIME_MAX, refused).await;
                return;
            }
        };
        if head.is_patroni_v2() {
            note(WrongProtocol::V2Api, client.to_string());
        }
        let Some(body) = received.body(&head).await else {
            return;
        };
        let answered = meter
            .measure(answer(
                service,
                connection,
                &head,
                &body,
                serves_both,
                &mut reporter,
            ))
            .await;
        connection.answered();
        if head.closes || !matches!(answered, Ok(Persistence::KeepAlive)) {
            within(CLOSE_TIME_MAX, connection.stream().finish()).await;
            return;
        }
    }
}

/// Sends an error and drains the request. A client sends its whole request before it reads, and
/// would otherwise see only a broken connection.
async fn refuse(stream: &Stream, refusal: HeadRefusal) -> io::Result<()> {
    send(stream, refusal.status(), "", refusal.error().body()).await?;
    stream.finish().await;
    stream.drain().await
}

/// Whether a connection stays open after a response.
enum Persistence {
    KeepAlive,
    Close,
}

async fn answer(
    service: &Etcd3Service,
    connection: &HttpConnection,
    head: &Head,
    body: &[u8],
    serves_both: bool,
    reporter: &mut Option<ClientReporter>,
) -> io::Result<Persistence> {
    let stream = connection.stream();
    let mut report = |request: Option<&Etcd3Request>| {
        if let Some(reporter) = reporter {
            reporter.on_request(service, head, request);
        }
    };
    if head.is_health_check() {
        report(None);
        // Not counted as a request: monitoring must not hide that Patroni does not use the store.
        let is_healthy = connection.begin(RequestKind::Ready) && service.is_healthy(head).await;
        let (status, body) = response::health(is_healthy);
        return respond(stream, status, "", body.into()).await;
    }
    let mut headers = String::new();
    let request = read(service, connection, head, body);
    report(request.as_ref().ok().and_then(Option::as_ref));
    let response = match request {
        Ok(None) => {
            headers = format!(
                "{}: {}\r\n",
                response::MEMBER_HEADER,
                service.member.self_addr()
            );
            Ok(response::VERSION.to_owned())
        }
        Ok(Some(Etcd3Request::Watch { keys, from })) => {
            service.report(head, None);
            // Release the response slot: a watch may last for days, and there are few slots.
            connection.answered();
            let is_plain = head.is_patroni && !stream.is_tls();
            let _counted = is_plain.then(|| PlainPatroni::new(service));
            watch::serve(service, stream, &keys, from).await?;
            return Ok(Persistence::Close);
        }
        // The client has verified the certificate for the name that it used, and perhaps for no other.
        // Patroni moves to the listed URL, and one that has started with plain text has no `cacert`.
        Ok(Some(Etcd3Request::ListMembers)) if stream.is_tls() || serves_both => {
            let scheme = if stream.is_tls() { "https" } else { "http" };
            let url = head.host.as_ref().map(|host| format!("{scheme}://{host}"));
            service.members(url.as_ref())
        }
        Ok(Some(request)) => service.answer(&request).await,
        Err(refusal) => Err(refusal),
    };
    let mut memory = hold_response();
    let response = response.and_then(|body| {
        let fits = memory.resize(body.len());
        // Patroni retries after this error.
        fits.then_some(body).ok_or(Etcd3Error::TOO_MUCH_UNREAD)
    });
    service.report(head, response.as_ref().err().copied());
    let (status, body) = match response {
        Ok(body) => ("200 OK", body),
        Err(refusal) => (refusal.status(), refusal.body()),
    };
    respond(stream, status, &headers, body).await
}

/// Counts the watch of a Patroni that uses plain text, until it is dropped.
struct PlainPatroni<'a>(&'a Etcd3Service);

impl<'a> PlainPatroni<'a> {
    fn new(service: &'a Etcd3Service) -> Self {
        service.member.count_clients(|it| it.plain_patronis += 1);
        Self(service)
    }
}

impl Drop for PlainPatroni<'_> {
    fn drop(&mut self) {
        self.0.member.count_clients(|it| it.plain_patronis -= 1);
    }
}

async fn respond(
    stream: &Stream,
    status: &str,
    headers: &str,
    body: String,
) -> io::Result<Persistence> {
    match within(ETCD3_RESPONSE_TIME_MAX, send(stream, status, headers, body)).await {
        Some(sent) => sent.map(|()| Persistence::KeepAlive),
        None => Ok(Persistence::Close),
    }
}

/// Parses and authorizes a request, and takes a response slot. Returns `None` for `GET /version`.
fn read(
    service: &Etcd3Service,
    connection: &HttpConnection,
    head: &Head,
    body: &[u8],
) -> Result<Option<Etcd3Request>, Etcd3Error> {
    if !connection.begin(RequestKind::Other) {
        return Err(Etcd3Error::TOO_MANY_AT_ONCE);
    }
    match (head.method.as_str(), head.path.as_str()) {
        ("GET", "/version") => Ok(None),
        _ if head.is_patroni_v2() => Err(Etcd3Error::V2Api),
        ("POST", path) => {
            let request = Etcd3Request::parse(path, body)?;
            service.admit(&request, head.token.as_deref())?;
            Ok(Some(request))
        }
        _ => Err(Etcd3Error::UnknownPath),
    }
}

async fn send(stream: &Stream, status: &str, headers: &str, mut body: String) -> io::Result<()> {
    let length = body.len();
    let head = format!(
        "HTTP/1.1 {status}\r\n{headers}Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n"
    );
    // Insert in place, so that a slow client holds only one copy in memory.
    body.insert_str(0, &head);
    stream.write_all(body.as_bytes()).await
}

/// The bytes that were received from a client and have not been processed yet.
struct Received<'a> {
    stream: &'a Stream,
    bytes: Vec<u8>,
    memory: Reservation,
}

impl<'a> Received<'a> {
    fn new(stream: &'a Stream) -> Self {
        Self {
            stream,
            bytes: Vec::new(),
            // Counts against the memory that all read-only clients share (S16).
            memory: Class::ReadOnly.hold(),
        }
    }

    /// Reads the head of the next request. Returns `None` if the client disconnects or times out.
    async fn head(&mut self) -> Result<Option<Head>, HeadRefusal> {
        // Release the memory of the previous request before the connection becomes idle.
        let _ = self.hold();
        if self.bytes.is_empty() && within(ETCD3_IDLE_TIME_MAX, self.more()).await != Some(true) {
            return Ok(None);
        }
        let whole = async {
            loop {
                if let Some(head) = Head::parse(&self.bytes)? {
                    return Ok(Some(head));
                }
                if self.bytes.len() > HTTP_HEAD_BYTES_MAX {
                    return Err(HeadRefusal::Malformed);
                }
                if !self.more().await {
                    return Ok(None);
                }
            }
        };
        within(ETCD3_REQUEST_TIME_MAX, whole)
            .await
            .unwrap_or(Ok(None))
    }

    /// Reads the body of `head`, and removes both from the buffer. Returns `None` if the body does
    /// not arrive.
    async fn body(&mut self, head: &Head) -> Option<Vec<u8>> {
        let end = head.length.saturating_add(head.body);
        let whole = async {
            if head.expects_continue && self.bytes.len() < end {
                let go_on = b"HTTP/1.1 100 Continue\r\n\r\n";
                self.stream.write_all(go_on).await.ok()?;
            }
            while self.bytes.len() < end {
                if !self.more().await {
                    return None;
                }
            }
            Some(())
        };
        within(ETCD3_REQUEST_TIME_MAX, whole).await.flatten()?;
        let rest = self.bytes.split_off(end);
        let mut request = std::mem::replace(&mut self.bytes, rest);
        Some(request.split_off(head.length))
    }

    /// Reads more bytes. Returns `false` at the end of the stream, or if they exceed the memory
    /// limit.
    async fn more(&mut self) -> bool {
        let mut part = [0; 4096];
        let Ok(count @ 1..) = self.stream.read(&mut part).await else {
            return false;
        };
        self.bytes
            .extend_from_slice(part.get(..count).unwrap_or_default());
        self.hold()
    }

    /// Reserves memory for the buffer. Returns `false` if it exceeds the limit.
    fn hold(&mut self) -> bool {
        let held = self.bytes.capacity();
        self.memory
            .resize(held.saturating_sub(ETCD3_MEMORY_BYTES_RESERVED))
    }
}
