//! Detects a path MTU black hole: a network path that silently drops large packets. Heartbeats and
//! `status` requests are small and pass, but a member that is behind never catches up.
//!
//! The test sends only `status` requests, which every member answers and which change nothing. A
//! failure counts only if the same exchange succeeds with a lower TCP maximum segment size.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::message::Hello;
use pysyncobj::pickle::{Encode, PickleWriter};
use pysyncobj::utility::UtilityRequest;
use pysyncobj::{Codec, Key, Session};
use socket2::{Domain, Socket, Type};

use super::check::CheckResult;
use crate::reactor::{self, Instant};

/// Fills a jumbo frame, and stays below `HELLO_BYTES_MAX` when it is encrypted.
const PADDING_BYTES: usize = 10_000;

/// `SO_RCVBUF`, and roughly the receive window: room for two jumbo frames.
const WINDOW_BYTES: usize = 20_000;

/// Total size of the replies, which must exceed the window by at least a jumbo frame.
const REPLIES_BYTES: usize = 3 * WINDOW_BYTES;

/// Limits the load on a partner whose replies are unexpectedly short.
const REQUESTS_MAX: usize = 256;

/// How long the replies stay unread, so that they accumulate in the partner's send buffer.
const ACCUMULATION_TIME: Duration = Duration::from_millis(300);

/// Time limit of each step. It allows for several retransmissions of a lost packet.
const STEP_TIME_MAX: Duration = Duration::from_secs(3);

/// The MTUs that are tried in turn when full-size packets do not pass.
const LOWER_MTUS: [u32; 3] = [1400, 1280, 576];

/// The step of the exchange that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FailedStep {
    /// The connection, or a small request.
    Small,
    /// A large request.
    Outbound,
    /// Large replies.
    Inbound,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PathDiagnosis {
    Passes,
    /// Full-size packets fail, and those of `mtu` bytes pass.
    BlackHole {
        failure: FailedStep,
        mtu: u32,
    },
    /// The exchange fails regardless of the packet size.
    Unreliable,
}

/// Returns the number of paths that a host of this many clusters tests at a time. The tests share its
/// network link with the running witness. Each needs [`REPLIES_BYTES`] within [`STEP_TIME_MAX`], which
/// is less than the traffic of five idle clusters.
pub fn tests_at_once(clusters: usize) -> usize {
    2 + clusters / 5
}

/// Tests the path to and from a partner that has answered a `status` request.
pub async fn check(partner: Address, key: Option<Arc<Key>>) -> CheckResult {
    let (host, port) = (partner.host().to_owned(), partner.port());
    let test = move || {
        // Of several addresses, the first that accepts a connection.
        let accepts = |it: &SocketAddr| TcpStream::connect_timeout(it, STEP_TIME_MAX).is_ok();
        let addresses = reactor::resolve_blocking(&host, port);
        let target = addresses.into_iter().flatten().find(accepts);
        target.map_or(PathDiagnosis::Unreliable, |target| {
            diagnose(|mtu| exchange(target, key.clone(), mtu))
        })
    };
    describe(&partner, smol::unblock(test).await)
}

/// `exchange` runs the test with the given MTU, or with that of the route.
fn diagnose(mut exchange: impl FnMut(Option<u32>) -> Result<(), FailedStep>) -> PathDiagnosis {
    if exchange(None).is_ok() {
        return PathDiagnosis::Passes;
    }
    let mut lower = LOWER_MTUS.into_iter();
    let mtu = lower.find(|mtu| exchange(Some(*mtu)).is_ok());
    // The second attempt excludes a partner that was merely busy during the first.
    match (exchange(None), mtu) {
        (Ok(()), _) => PathDiagnosis::Passes,
        (Err(FailedStep::Small), _) | (_, None) => PathDiagnosis::Unreliable,
        (Err(failure), Some(mtu)) => PathDiagnosis::BlackHole { failure, mtu },
    }
}

fn describe(partner: &Address, diagnosis: PathDiagnosis) -> CheckResult {
    match diagnosis {
        PathDiagnosis::Passes => CheckResult::good(format!(
            "path to {partner}: large packets pass in both directions"
        )),
        PathDiagnosis::BlackHole { failure, mtu } => {
            let direction = if failure == FailedStep::Inbound {
                "from"
            } else {
                "to"
            };
            CheckResult::bad(format!(
                "path to {partner}: large packets {direction} this partner are dropped, and those of \
                 {mtu} bytes pass (a path MTU black hole), so a member that is behind cannot catch up. \
                 Allow ICMP \"fragmentation needed\" and \"packet too big\" on the path, or set the MTU \
                 of this host's network interface to {mtu} and restart pg-witness"
            ))
        }
        PathDiagnosis::Unreliable => CheckResult::bad(format!(
            "path to {partner}: a transfer of {} kB fails with packets of any size; check the network \
             for packet loss, and the load of that host",
            REPLIES_BYTES / 1000
        )),
    }
}

/// Makes each side send full-size packets.
fn exchange(target: SocketAddr, key: Option<Arc<Key>>, mtu: Option<u32>) -> Result<(), FailedStep> {
    let mut client = PathClient::connect(target, key, mtu).map_err(|_| FailedStep::Small)?;
    let reply_bytes = client.receive(1).map_err(|_| FailedStep::Small)?;

    let sent = client.send(&PaddedStatus, 1);
    sent.and_then(|()| client.receive(1))
        .map_err(|_| FailedStep::Outbound)?;

    // No request has a large reply, and PySyncObj sends each reply as a packet of its own. But replies
    // that wait for our receive window to open are merged into full-size segments.
    let count = (REPLIES_BYTES / reply_bytes.max(1)).clamp(1, REQUESTS_MAX);
    let sent = client.send(&UtilityRequest::Status, count);
    sent.map_err(|_| FailedStep::Outbound)?;
    thread::sleep(ACCUMULATION_TIME);
    client.receive(count).map_err(|_| FailedStep::Inbound)?;
    Ok(())
}

/// A `status` request with an argument, which PySyncObj and pg-witness ignore. Our frames are not
/// compressed, so it keeps its size.
struct PaddedStatus;

impl Encode for PaddedStatus {
    fn encode(&self, w: &mut PickleWriter<'_>) {
        w.list();
        w.str("status");
        w.str(&" ".repeat(PADDING_BYTES));
        w.end_list();
    }
}

/// A blocking utility connection. The reactor's sockets take no options before they connect.
struct PathClient {
    stream: TcpStream,
    session: Session,
    codec: Codec,
}

impl PathClient {
    /// The timestamp of every encrypted frame. Peers require only that it does not decrease.
    const NOW_S: u64 = 0;

    /// Connects, and sends a `status` request as the hello.
    fn connect(target: SocketAddr, key: Option<Arc<Key>>, mtu: Option<u32>) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(target), Type::STREAM, None)?;
        socket.set_recv_buffer_size(WINDOW_BYTES)?;
        if let Some(mtu) = mtu {
            let header_bytes = if target.is_ipv4() { 40 } else { 60 };
            socket.set_tcp_mss(mtu - header_bytes)?;
        }
        socket.connect_timeout(&target.into(), STEP_TIME_MAX)?;
        let stream = TcpStream::from(socket);
        stream.set_nodelay(true)?;
        stream.set_write_timeout(Some(STEP_TIME_MAX))?;
        let hello = Hello::Utility(UtilityRequest::Status);
        let mut client = Self {
            stream,
            session: Session::dial(hello, key, reactor::draw(), reactor::draw),
            codec: Codec::default(),
        };
        let mut out = Vec::new();
        let started = (client.session).start(&mut client.codec, Self::NOW_S, &mut out);
        started.map_err(io::Error::other)?;
        client.stream.write_all(&out)?;
        Ok(client)
    }

    fn send(&mut self, request: &impl Encode, count: usize) -> io::Result<()> {
        let mut out = Vec::new();
        for _ in 0..count {
            let sent = (self.session).send(&mut self.codec, request, Self::NOW_S, &mut out);
            sent.map_err(io::Error::other)?;
        }
        self.stream.write_all(&out)
    }

    /// Reads `count` replies. Returns the number of bytes that were read.
    fn receive(&mut self, mut count: usize) -> io::Result<usize> {
        let deadline = Instant::now() + STEP_TIME_MAX;
        let mut buffer = vec![0; WINDOW_BYTES];
        let mut total = 0;
        while count > 0 {
            // A timeout of zero is an error, which ends the step.
            let left = deadline.saturating_duration_since(Instant::now());
            self.stream.set_read_timeout(Some(left))?;
            let read = self.stream.read(&mut buffer)?;
            let bytes = buffer.get(..read).filter(|bytes| !bytes.is_empty());
            self.session.feed(bytes.ok_or(ErrorKind::UnexpectedEof)?);
            total += read;
            let mut handshake = Vec::new();
            while (self.session)
                .next(&mut self.codec, Self::NOW_S, &mut handshake)
                .map_err(io::Error::other)?
                .is_some()
            {
                count = count.saturating_sub(1);
            }
            self.stream.write_all(&handshake)?;
        }
        Ok(total)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_black_hole_is_diagnosed_only_if_the_packet_size_decides() {
        let (ok, failure) = (Ok(()), FailedStep::Inbound);
        let (lost, down) = (Err(failure), Err(FailedStep::Small));
        let black_hole = |mtu| PathDiagnosis::BlackHole { failure, mtu };
        for (results, expected) in [
            (&[ok][..], PathDiagnosis::Passes),
            (&[lost, ok, lost], black_hole(1400)),
            (&[lost, lost, ok, lost], black_hole(1280)),
            // The partner was busy for a moment.
            (&[lost, ok, ok], PathDiagnosis::Passes),
            (&[lost, ok, down], PathDiagnosis::Unreliable),
            (&[lost; 5], PathDiagnosis::Unreliable),
        ] {
            let mut next = results.iter().copied();
            assert_eq!(diagnose(|_| next.next().unwrap()), expected, "{results:?}");
        }
    }
}
