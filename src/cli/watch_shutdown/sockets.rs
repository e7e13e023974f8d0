//! Reads the state of another process's connections through sock_diag(7), which needs no privilege.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

use super::senders::Connection;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// `NLM_F_REQUEST | NLM_F_DUMP`.
const DUMP: u16 = 0x301;
const HEADER_BYTES: usize = 16;
/// The kernel's largest part of a dump.
const DATAGRAM_BYTES_MAX: usize = 32 << 10;
/// The mask of the state `TCP_ESTABLISHED`, which Unix sockets have too.
const ESTABLISHED: u32 = 1 << 1;

const AF_UNIX: u8 = 1;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
const INET_DIAG_INFO: u16 = 2;
const UNIX_DIAG_RQLEN: u16 = 4;
const UDIAG_SHOW_RQLEN: u32 = 0x10;

/// Returns the established connections by their inodes. It lacks each family that the kernel cannot list.
pub(super) fn connections() -> BTreeMap<u32, Connection> {
    let dumps = [AF_INET, AF_INET6, AF_UNIX].map(dump);
    dumps.into_iter().flatten().flatten().collect()
}

fn dump(family: u8) -> io::Result<Vec<(u32, Connection)>> {
    let (kind, protocol) = (SocketType::DGRAM, Some(netlink::SOCK_DIAG));
    let socket = net::socket_with(AddressFamily::NETLINK, kind, SocketFlags::CLOEXEC, protocol)?;
    net::send(&socket, &request(family), SendFlags::empty())?;
    let (mut found, mut buffer) = (Vec::new(), vec![0; DATAGRAM_BYTES_MAX]);
    loop {
        // The kernel queues each part before it returns from the previous call.
        let (length, _) = net::recv(&socket, &mut *buffer, RecvFlags::DONTWAIT)?;
        let mut rest = buffer.get(..length).unwrap_or_default();
        while let Some((message, next)) = split(rest, u32_at(rest, 0)) {
            if field(message, 4).map(u16::from_ne_bytes) != Some(SOCK_DIAG_BY_FAMILY) {
                return Ok(found);
            }
            let parse = if family == AF_UNIX { unix } else { tcp };
            found.extend(message.get(HEADER_BYTES..).and_then(parse));
            rest = next;
        }
    }
}

/// Returns `struct nlmsghdr`, followed by `struct unix_diag_req` or `struct inet_diag_req_v2`.
fn request(family: u8) -> Vec<u8> {
    let (length, protocol, extensions, shown) = if family == AF_UNIX {
        (40_u32, 0, 0, UDIAG_SHOW_RQLEN)
    } else {
        (72, IPPROTO_TCP, 1 << (INET_DIAG_INFO - 1), 0)
    };
    let mut request = [
        &length.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &DUMP.to_ne_bytes(),
        &[0; 8],
        &[family, protocol, extensions, 0],
        &ESTABLISHED.to_ne_bytes(),
        &[0; 4],
        &shown.to_ne_bytes(),
    ]
    .concat();
    request.resize(length as usize, 0);
    request
}

/// Parses `struct inet_diag_msg`, and `struct tcp_info`, which has the window since Linux 5.4.
fn tcp(message: &[u8]) -> Option<(u32, Connection)> {
    let info = attribute(message.get(72..)?, INET_DIAG_INFO)?;
    let (last_data_sent_ms, last_ack_received_ms) = (u32_at(info, 44)?, u32_at(info, 56)?);
    let connection = Connection {
        queued_bytes: u32_at(message, 60)?.into(),
        accepted_bytes: u64::from_ne_bytes(field(info, 120)?),
        window_bytes: u32_at(info, 228).unwrap_or(0).into(),
        stalled: Duration::from_millis(last_data_sent_ms.max(last_ack_received_ms).into()),
    };
    Some((u32_at(message, 68)?, connection))
}

/// Parses `struct unix_diag_msg`, and `struct unix_diag_rqlen`.
fn unix(message: &[u8]) -> Option<(u32, Connection)> {
    let queues = attribute(message.get(16..)?, UNIX_DIAG_RQLEN)?;
    let connection = Connection {
        queued_bytes: u32_at(queues, 4)?.into(),
        ..Connection::default()
    };
    Some((u32_at(message, 4)?, connection))
}

fn attribute(mut rest: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let length = u16::from_ne_bytes(field(rest, 0)?);
        let (attribute, next) = split(rest, Some(length.into()))?;
        if u16::from_ne_bytes(field(attribute, 2)?) == kind {
            return attribute.get(4..);
        }
        rest = next;
    }
}

/// Returns the first item, and the bytes after its padding.
fn split(bytes: &[u8], length: Option<u32>) -> Option<(&[u8], &[u8])> {
    let length = length.filter(|it| *it > 0)? as usize;
    let item = bytes.get(..length)?;
    let rest = bytes.get(length.next_multiple_of(4)..);
    Some((item, rest.unwrap_or_default()))
}

fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    field(bytes, offset).map(u32::from_ne_bytes)
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    fn state(socket: impl AsFd) -> Connection {
        let inode = rustix::fs::fstat(socket).unwrap().st_ino;
        connections()[&u32::try_from(inode).unwrap()]
    }

    #[test]
    fn tcp_connection_shows_its_queue_and_its_counters() {
        let began = crate::reactor::Instant::now();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let consumer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut sender, _) = listener.accept().unwrap();
        sender.set_nonblocking(true).unwrap();
        let sent: usize = std::iter::from_fn(|| sender.write(&[0; 8192]).ok()).sum();
        let found = state(&sender);
        assert!(found.queued_bytes > 0 && found.queued_bytes <= sent as u64);
        assert!(
            found.accepted_bytes > 0 && found.stalled <= began.elapsed() + Duration::from_secs(1)
        );
        assert!(state(&consumer).window_bytes > 0);
    }

    #[test]
    fn unix_connection_shows_its_unread_data() {
        let (mut sender, mut consumer) = UnixStream::pair().unwrap();
        sender.write_all(&[0; 5000]).unwrap();
        assert!(state(&sender).queued_bytes >= 5000);
        consumer.read_exact(&mut [0; 5000]).unwrap();
        assert_eq!(state(&sender).queued_bytes, 0);
    }
}
