//! The probe of one PostgreSQL host: TLS negotiation, and the I/O around a [`Conversation`].

use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use postgres_protocol::message::frontend;

use super::{ProbeOptions, ProbeOutcome, ProbeRunner, after};
use crate::config::SslMode;
use crate::net::Stream;
use crate::net::tls::TlsError;
use crate::patroni::conn_url::Host;
use crate::probe::conversation::{Conversation, Identity, Outcome, ProbeStep};
use crate::probe::transport::{self, ProbeTransport, Protection, TransportFallback};
use crate::probe::{Login, ProbeAnswer, certificates};
use crate::reactor::{Instant, before, within};
use crate::util::limits;

/// Bytes per read.
pub(super) const READ_BYTES: usize = 1024;

/// Why the password is not sent to a host.
pub(super) const NOT_ALLOWED: &str =
    "not tried: this host is neither in partner_addrs nor in probe.allow";

/// Keepalive on a probe's socket: after one second of silence, every second, three times.
const KEEPALIVE: (Duration, Duration, u32) = (Duration::from_secs(1), Duration::from_secs(1), 3);

/// The result of an SSLRequest.
pub(super) enum SslNegotiation {
    /// The startup packet may follow, in plain text or with TLS.
    Ready,
    /// The server sent this byte, which is neither consent nor refusal: it begins an error, or
    /// another protocol. Nothing authenticates it, so it is not read if TLS is required.
    Unexpected(u8),
}

impl ProbeRunner {
    /// Probes one host, with a second connection if `sslmode` has a fallback and the first is rejected.
    pub(super) async fn ask_host(&self, host: &Host, options: &ProbeOptions) -> ProbeOutcome {
        let deadline = after(options.timeout);
        let known = options.fallback.clone();
        let known = known.filter(|it| it.is_recent(Instant::now()));
        let (first, second) = transport::order(options.sslmode, known.is_some());
        let mut outcome = self.attempt(host, options, first, deadline).await;
        let is_rejected = transport::is_rejected(first, outcome.protection, &outcome.answer);
        let Some(second) = second.filter(|_| is_rejected) else {
            outcome.fallback = known;
            return outcome;
        };
        let mut other = self.attempt(host, options, second, deadline).await;
        if !transport::is_better(&outcome.answer, &other.answer) {
            return outcome;
        }
        // If the order was reversed, the preferred transport works again.
        if known.is_none() {
            other.fallback = Some(TransportFallback {
                at: Instant::now(),
                tls_failure: outcome.tls_failure(),
            });
        }
        other
    }

    async fn attempt(
        &self,
        host: &Host,
        options: &ProbeOptions,
        transport: ProbeTransport,
        deadline: Instant,
    ) -> ProbeOutcome {
        let failed = |answer| ProbeOutcome::new(host.clone(), answer);
        let (stream, lock, began) = match self.connect(host, options, deadline).await {
            Ok(connected) => connected,
            Err(answer) => return failed(answer),
        };
        let (idle, interval, count) = KEEPALIVE;
        stream.socket().keep_alive(idle, interval, count);
        stream.socket().set_nodelay();
        let mut identity = Identity::clone(&options.identity);
        let must_not_log_in =
            identity.password.is_some() && !options.may_log_in(host, lock.address.ip());
        let first_byte = match negotiate(&stream, host, options, transport, deadline, &|| ()).await
        {
            Ok(SslNegotiation::Ready) => None,
            Ok(SslNegotiation::Unexpected(byte)) => Some(byte),
            Err(answer) => return failed(answer),
        };
        if must_not_log_in || first_byte.is_some() {
            identity.password = None;
        }
        let mut conversation = Conversation::new(&identity);
        if let Some(byte) = first_byte {
            // Takes the startup packet, which must not be sent in plain text now.
            let _ = conversation.step();
            conversation.on_bytes(&[byte]);
        }
        let (mut outcome, answered) = match self.talk(&stream, conversation, deadline, &|| ()).await
        {
            Ok(talked) => talked,
            Err(error) => return failed(ProbeAnswer::TlsFailed(error.to_string().into())),
        };
        if must_not_log_in {
            outcome.login = Some(Login::Failed(NOT_ALLOWED.into()));
        }
        if let Some(Login::Queried { .. }) = outcome.login {
            self.record_login(host);
        }
        let silent = ProbeAnswer::Silent { connected: true };
        ProbeOutcome {
            login: outcome.login,
            latency: answered.map(|at| at.saturating_duration_since(began)),
            protection: Protection::of_stream(stream.is_tls(), &options.postgresql_tls),
            ..failed(outcome.answer.unwrap_or(silent))
        }
    }

    /// Runs the exchange until it is complete or times out. Also returns when the first response
    /// arrived, and calls `on_response` from then on.
    ///
    /// # Errors
    /// The server sent a TLS alert instead of a response. TLS 1.3 rejects a client certificate so.
    pub(super) async fn talk(
        &self,
        stream: &Stream,
        mut conversation: Conversation<'_>,
        deadline: Instant,
        on_response: &dyn Fn(),
    ) -> Result<(Outcome, Option<Instant>), TlsError> {
        let mut answered = None;
        let mut buffer = [0; READ_BYTES];
        loop {
            let next = conversation.step();
            if conversation.answer().is_some() {
                answered.get_or_insert_with(Instant::now);
                on_response();
            }
            let continued = match next {
                ProbeStep::Read => {
                    let read = before(deadline, stream.read(&mut buffer)).await;
                    if let (Some(Err(error)), None) = (&read, answered)
                        && let Some(alert) = TlsError::cause_of(error)
                    {
                        return Err(alert.clone());
                    }
                    read.map(|read| match buffer.get(..read.unwrap_or(0)) {
                        None | Some([]) => conversation.on_end(),
                        Some(bytes) => conversation.on_bytes(bytes),
                    })
                }
                ProbeStep::Send(bytes) => {
                    // After a failed write, read on: the server may have sent an error before it
                    // closed the connection.
                    before(deadline, stream.write_all(&bytes)).await.map(drop)
                }
                ProbeStep::Derive(derivation) => {
                    let derive = async {
                        let _turn = self.derivations.acquire().await;
                        smol::unblock(move || derivation.run()).await
                    };
                    let derived = before(deadline, derive).await;
                    derived.map(|derived| conversation.derived(derived))
                }
                ProbeStep::Close(_) if conversation.has_session() => None,
                ProbeStep::Close(terminate) => {
                    // Unread data would reset the connection, which servers log.
                    let close = async {
                        let _ = stream.write_all(&terminate).await;
                        stream.close().await
                    };
                    within(limits::CLOSE_TIME_MAX, close).await;
                    None
                }
            };
            if continued.is_none() {
                return Ok((conversation.outcome(), answered));
            }
        }
    }
}

/// Sends an SSLRequest if `transport` has one, and performs the handshake if the server consents.
/// Calls `on_response` when the reply has arrived.
pub(super) async fn negotiate(
    stream: &Stream,
    host: &Host,
    options: &ProbeOptions,
    transport: ProbeTransport,
    deadline: Instant,
    on_response: &dyn Fn(),
) -> Result<SslNegotiation, ProbeAnswer> {
    let forget_certificate = || options.certificates.borrow_mut().postgresql = None;
    if transport == ProbeTransport::Plain {
        // With `prefer`, plain text is a fallback, and the server still has its certificate.
        if options.sslmode != SslMode::Prefer {
            forget_certificate();
        }
        return Ok(SslNegotiation::Ready);
    }
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    // One byte only, so that no plain text after it is mistaken for protected data.
    let mut reply = [0];
    let exchange = async {
        let _ = stream.write_all(&request).await;
        let count = stream.read(&mut reply).await.unwrap_or(0);
        on_response();
        count
    };
    let failed = |why: Rc<str>| Err(ProbeAnswer::TlsFailed(why));
    let received = before(deadline, exchange).await;
    if reply == *b"N" {
        forget_certificate();
    }
    match (received, reply) {
        (None, _) => Err(ProbeAnswer::Silent { connected: true }),
        (Some(0), _) => Err(ProbeAnswer::Closed),
        (_, [b'N']) if transport == ProbeTransport::TlsOnly => {
            failed("the server does not offer TLS, which probe.sslmode requires".into())
        }
        (_, [b'N']) => Ok(SslNegotiation::Ready),
        (_, [b'S']) => {
            // Half of the time, so that a stalled handshake leaves enough for the fallback.
            let limit = deadline.saturating_duration_since(Instant::now()) / 2;
            let handshake =
                within(limit, stream.start_tls(&options.postgresql_tls, &host.name)).await;
            if let Some(handshake) = &handshake {
                certificates::update(
                    &mut options.certificates.borrow_mut().postgresql,
                    stream,
                    handshake,
                );
            }
            match handshake {
                Some(Ok(())) => Ok(SslNegotiation::Ready),
                Some(Err(error)) => failed(error.to_string().into()),
                None => failed("the TLS handshake did not complete in time".into()),
            }
        }
        (_, [b'R']) => Err(ProbeAnswer::NotPostgres(
            "the server requests authentication before the startup packet".into(),
        )),
        _ if transport == ProbeTransport::TlsOnly => {
            failed("the server responded to the SSLRequest with an error or other data".into())
        }
        (_, [byte]) => Ok(SslNegotiation::Unexpected(byte)),
    }
}
