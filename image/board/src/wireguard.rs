//! The encrypted tunnel to the data nodes: the kernel's WireGuard, configured over netlink
//! (`linux/wireguard.h`). The Raft group then has its addresses inside the tunnel.
//!
//! The appliance generates its key at the first boot, unless the configuration has one. It reports
//! the public key, which the data nodes need, until a peer has responded. The key is stored outside
//! the file system, so that it survives damage to it ([`SectorOne`]).
//!
//! A peer rejects a handshake whose timestamp is not later than that of the last one. An appliance
//! without a clock battery would be rejected after a power cut until a time server responds, so the
//! clock is advanced at least to the last handshake.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use libc::NETLINK_GENERIC;
use netlink_sys::{Socket, SocketAddr as KernelAddr};
use pg_witness::config::{WireguardConfig, WireguardPeer, wireguard_key};
use pg_witness::reactor::resolve_blocking;
use zeroize::Zeroizing;

use super::background::spawn;
use super::data::sectors::SectorOne;
use super::netlink::{Netlink, NetlinkMessage, attributes, error_of, messages};
use super::notes::{Notes, Topic};
use super::{clock, modules};

/// Name of the interface.
const INTERFACE: &str = "wg0";

/// The interval between checks of the peers.
const CHECK_PERIOD: Duration = Duration::from_secs(10);

/// A peer that has not answered for so long is silent; while there is traffic, keys are
/// exchanged every two minutes.
const SILENT_TIME: Duration = Duration::from_secs(180);

/// Generic netlink: the controller, and its request for the number of a family.
const CONTROLLER: u16 = 0x10;
const GET_FAMILY: u8 = 3;
const FAMILY_ID: u16 = 1;
const FAMILY_NAME: u16 = 2;

/// Commands of WireGuard's family.
const GET_DEVICE: u8 = 0;
const SET_DEVICE: u8 = 1;

/// Attributes of a device, of a peer and of an allowed address.
const DEVICE_NAME: u16 = 2;
const DEVICE_PRIVATE_KEY: u16 = 3;
const DEVICE_PUBLIC_KEY: u16 = 4;
const DEVICE_PORT: u16 = 6;
const DEVICE_PEERS: u16 = 8;
const PEER_PUBLIC_KEY: u16 = 1;
const PEER_ENDPOINT: u16 = 4;
const PEER_KEEPALIVE: u16 = 5;
const PEER_HANDSHAKE: u16 = 6;
const PEER_ALLOWED: u16 = 9;
const ALLOWED_FAMILY: u16 = 1;
const ALLOWED_ADDRESS: u16 = 2;
const ALLOWED_BITS: u16 = 3;

/// Marks an attribute that consists of attributes.
const NESTED: u16 = 0x8000;

/// The kernel's state of the interface.
#[derive(Debug, Default, PartialEq, Eq)]
struct WireguardState {
    public_key: Vec<u8>,
    /// Of each peer: its key, and when keys were exchanged last, in seconds since the epoch.
    peers: Vec<(Vec<u8>, u64)>,
}

/// Sets up the interface, and monitors its peers on a separate thread, which also retries a failed
/// setup. `partition` is the data partition, which stores the key and the time of the last
/// handshake.
pub fn start(config: &WireguardConfig, partition: &Path, notes: &Arc<Notes>) {
    if let Err(error) = forbid_detours(config) {
        log::warn!(
            "wireguard: cannot prevent traffic for the peers from bypassing the tunnel: {error}"
        );
    }
    // Set up synchronously, because the witness starts next and its address is in the tunnel.
    let mut family = set_up(config, partition);
    let (config, partition, notes) = (config.clone(), partition.to_owned(), notes.clone());
    let work = move || loop {
        match family {
            Ok(family) => return watch(&config, &family, &partition, &notes),
            Err(error) => {
                let note = format!("WireGuard cannot be set up: {error}.");
                notes.say(Topic::Tunnel, note);
                thread::sleep(CHECK_PERIOD);
                family = set_up(&config, &partition);
            }
        }
    };
    spawn("wireguard", work);
}

/// Prevents traffic for the tunnel from taking another route while the tunnel is down.
fn forbid_detours(config: &WireguardConfig) -> io::Result<()> {
    let netlink = Netlink::open()?;
    for subnet in config.peers.iter().flat_map(|peer| &peer.allowed_ips) {
        netlink.forbid_detours(subnet.address(), subnet.bits())?;
    }
    Ok(())
}

/// Sets up the interface, and keeps any existing settings. Fails if the kernel has no WireGuard or
/// refuses the configuration.
fn set_up(config: &WireguardConfig, partition: &Path) -> io::Result<WireguardFamily> {
    modules::load_for("wireguard");
    let netlink = Netlink::open()?;
    let interface = netlink.create_wireguard(INTERFACE)?;
    let remembered = remembered(partition);
    if let Ok(before) = &remembered {
        let last_handshake = Duration::from_secs(before.last_handshake_s.into());
        clock::advance_to(last_handshake + Duration::from_secs(1));
    }
    let private_key = match &config.private_key {
        Some(key) => wireguard_key(&String::from_utf8_lossy(key.expose())),
        None => Some(remembered?.private_key),
    };
    let family = WireguardFamily::open()?;
    // The key comes last: a reallocation would leave copies of it that are not zeroized.
    let device = NetlinkMessage::of_generic(family.id, SET_DEVICE)
        .with(DEVICE_NAME, &name())
        .with(DEVICE_PORT, &config.listen_port.to_ne_bytes())
        .with(
            DEVICE_PRIVATE_KEY,
            private_key.unwrap_or_default().as_slice(),
        );
    family.ask(device)?;
    for peer in &config.peers {
        family.set_peer(peer, None)?;
    }
    let added = netlink.add_address(interface, config.address, config.prefix);
    added.or_else(unless_there)?;
    netlink.switch_on(interface)?;
    for subnet in config.peers.iter().flat_map(|peer| &peer.allowed_ips) {
        let set = netlink.set_route(interface, subnet.address(), subnet.bits());
        set.or_else(unless_there)?;
    }
    Ok(family)
}

/// Ignores "already exists", because an earlier attempt may have completed the step.
fn unless_there(error: io::Error) -> io::Result<()> {
    match error.kind() {
        io::ErrorKind::AlreadyExists => Ok(()),
        _ => Err(error),
    }
}

/// Resolves the peers' endpoints periodically, and reports while no peer responds.
fn watch(config: &WireguardConfig, family: &WireguardFamily, partition: &Path, notes: &Notes) {
    let mut last_handshake_s = 0;
    loop {
        match family.state() {
            Ok(state) => {
                let now = SystemTime::now()
                    .duration_since(UNIX_EPOCH)
                    .unwrap_or_default();
                let before = std::mem::replace(&mut last_handshake_s, state.last_handshake_s());
                if last_handshake_s != before
                    && let Err(error) = remember(partition, last_handshake_s)
                {
                    log::warn!("wireguard: cannot store the time of the last handshake: {error}");
                }
                // Only silent peers are resolved. The kernel follows a responding peer to its new
                // address.
                for peer in config.peers.iter().filter(|peer| !state.answers(peer, now)) {
                    direct(family, peer);
                }
                if config.peers.iter().any(|peer| state.answers(peer, now)) {
                    notes.clear(Topic::Tunnel, "wireguard: a peer answers");
                } else {
                    let key = BASE64.encode(&state.public_key);
                    let note =
                        format!("No WireGuard peer answers. The public key of this board is {key}");
                    notes.say(Topic::Tunnel, note);
                }
            }
            Err(error) => notes.say(Topic::Tunnel, format!("WireGuard does not work: {error}.")),
        }
        thread::sleep(CHECK_PERIOD);
    }
}

/// Sets the peer's endpoint to the current address of its name. The kernel may have followed the
/// peer to another address, from which it has since returned.
fn direct(family: &WireguardFamily, peer: &WireguardPeer) {
    let Some(host) = &peer.endpoint else { return };
    let found = resolve_blocking(&host.host, host.port);
    let Some(address) = found.into_iter().flatten().next() else {
        return;
    };
    if let Err(error) = family.set_peer(peer, Some(address)) {
        log::warn!("wireguard: cannot set the peer's endpoint to {host}: {error}");
    }
}

/// Returns the stored key and handshake time. Generates the key at the first boot.
fn remembered(partition: &Path) -> io::Result<SectorOne> {
    if let Some(sector) = SectorOne::of(partition)? {
        return Ok(sector);
    }
    let mut private_key = Zeroizing::new(rand::random::<[u8; 32]>());
    // Clamp the key, as Curve25519 requires.
    let [first, .., last] = &mut *private_key;
    *first &= 248;
    *last = (*last & 127) | 64;
    let sector = SectorOne {
        private_key,
        last_handshake_s: 0,
    };
    sector.write(partition)?;
    Ok(sector)
}

/// Remembers when keys were exchanged last, which costs a write of one sector every two minutes.
fn remember(partition: &Path, last_handshake_s: u32) -> io::Result<()> {
    let sector = SectorOne {
        last_handshake_s,
        ..remembered(partition)?
    };
    sector.write(partition)
}

fn name() -> Vec<u8> {
    [INTERFACE.as_bytes(), b"\0"].concat()
}

/// WireGuard's generic netlink family.
struct WireguardFamily {
    socket: Socket,
    id: u16,
}

impl WireguardFamily {
    fn open() -> io::Result<Self> {
        let socket = Socket::new(NETLINK_GENERIC)?;
        socket.bind_auto()?;
        socket.connect(&KernelAddr::new(0, 0))?;
        let mut family = Self {
            socket,
            id: CONTROLLER,
        };
        let question =
            NetlinkMessage::of_generic(CONTROLLER, GET_FAMILY).with(FAMILY_NAME, b"wireguard\0");
        let answer = family.ask(question)?;
        let id = attributes(&answer).find(|(kind, _)| *kind == FAMILY_ID);
        let id = id
            .and_then(|(_, value)| value.try_into().ok())
            .map(u16::from_ne_bytes);
        family.id = id.ok_or(io::ErrorKind::InvalidData)?;
        Ok(family)
    }

    /// Sends a request. Returns the attributes of the answer, which comes before the
    /// acknowledgement if there is one. Both may hold the private key.
    fn ask(&self, message: NetlinkMessage) -> io::Result<Zeroizing<Vec<u8>>> {
        /// Netlink's header, and that of generic netlink.
        const HEADS_BYTES: usize = 20;
        /// The kernel sends no more at a time.
        const ANSWER_BYTES_MAX: usize = 32 << 10;
        self.socket.send(&Zeroizing::new(message.bytes()), 0)?;
        let mut found = Zeroizing::new(Vec::<u8>::new());
        loop {
            // Allocated at full size: a reallocation would leave copies of the key that are not
            // zeroized.
            let mut answer = Zeroizing::new(vec![0; ANSWER_BYTES_MAX]);
            let length = self.socket.recv(&mut answer, 0)?;
            answer.truncate(length);
            for message in messages(&answer) {
                match error_of(message) {
                    Some(0) => return Ok(found),
                    Some(code) => return Err(io::Error::from_raw_os_error(code)),
                    None => {
                        let more = message.get(HEADS_BYTES..).unwrap_or_default();
                        found = Zeroizing::new([found.as_slice(), more].concat());
                    }
                }
            }
        }
    }

    fn set_peer(&self, peer: &WireguardPeer, endpoint: Option<SocketAddr>) -> io::Result<()> {
        self.ask(peer_message(self.id, peer, endpoint)).map(drop)
    }

    fn state(&self) -> io::Result<WireguardState> {
        let question = NetlinkMessage::of_dump(self.id, GET_DEVICE).with(DEVICE_NAME, &name());
        Ok(WireguardState::parse(&self.ask(question)?))
    }
}

/// Builds the request that adds a peer, or that only sets its endpoint. The latter omits the
/// allowed addresses, which would be taken from another peer that shares them.
fn peer_message(family: u16, peer: &WireguardPeer, endpoint: Option<SocketAddr>) -> NetlinkMessage {
    let mut allowed = NetlinkMessage::nested();
    for subnet in &peer.allowed_ips {
        let (number, octets): (u16, Vec<u8>) = match subnet.address() {
            IpAddr::V4(v4) => (2, v4.octets().into()),
            IpAddr::V6(v6) => (10, v6.octets().into()),
        };
        let one = NetlinkMessage::nested()
            .with(ALLOWED_FAMILY, &number.to_ne_bytes())
            .with(ALLOWED_ADDRESS, &octets)
            .with(ALLOWED_BITS, &[subnet.bits()]);
        allowed = allowed.with(NESTED, &one.attributes());
    }
    let mut one = NetlinkMessage::nested()
        .with(PEER_PUBLIC_KEY, &peer.public_key)
        .with(PEER_KEEPALIVE, &peer.keepalive.to_ne_bytes());
    one = match endpoint {
        Some(endpoint) => one.with(PEER_ENDPOINT, &socket_address(endpoint)),
        None => one.with(NESTED | PEER_ALLOWED, &allowed.attributes()),
    };
    let peers = NetlinkMessage::nested().with(NESTED, &one.attributes());
    NetlinkMessage::of_generic(family, SET_DEVICE)
        .with(DEVICE_NAME, &name())
        .with(NESTED | DEVICE_PEERS, &peers.attributes())
}

/// `struct sockaddr_in` or `sockaddr_in6`.
fn socket_address(address: SocketAddr) -> Vec<u8> {
    let port = address.port().to_be_bytes();
    match address {
        SocketAddr::V4(v4) => {
            [&2_u16.to_ne_bytes()[..], &port, &v4.ip().octets(), &[0; 8]].concat()
        }
        SocketAddr::V6(v6) => [
            &10_u16.to_ne_bytes()[..],
            &port,
            &[0; 4],
            &v6.ip().octets(),
            &v6.scope_id().to_ne_bytes(),
        ]
        .concat(),
    }
}

impl WireguardState {
    fn parse(device: &[u8]) -> Self {
        let mut state = Self::default();
        for (kind, value) in attributes(device) {
            match kind {
                DEVICE_PUBLIC_KEY => state.public_key = value.to_vec(),
                DEVICE_PEERS => state
                    .peers
                    .extend(attributes(value).map(|(_, peer)| known_peer(peer))),
                _ => {}
            }
        }
        state
    }

    /// When keys were exchanged last, in seconds since the epoch; 0 if never since the start.
    fn last_handshake_s(&self) -> u32 {
        let last = self.peers.iter().map(|(_, at)| *at).max();
        last.and_then(|at| at.try_into().ok()).unwrap_or(0)
    }

    /// Whether a peer has exchanged keys lately.
    fn answers(&self, peer: &WireguardPeer, now: Duration) -> bool {
        let known = self.peers.iter().find(|(key, _)| *key == peer.public_key);
        known.is_some_and(|(_, at)| *at > 0 && now.as_secs().abs_diff(*at) < SILENT_TIME.as_secs())
    }
}

fn known_peer(peer: &[u8]) -> (Vec<u8>, u64) {
    let find = |wanted| {
        attributes(peer)
            .find(|(kind, _)| *kind == wanted)
            .map(|(_, value)| value)
    };
    let seconds = find(PEER_HANDSHAKE).and_then(|time| time.first_chunk());
    let seconds = seconds.map_or(0, |bytes| u64::from_ne_bytes(*bytes));
    (find(PEER_PUBLIC_KEY).unwrap_or_default().to_vec(), seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_written_as_the_kernel_reads_it() {
        let peer = WireguardPeer {
            public_key: [7; 32],
            endpoint: None,
            allowed_ips: vec!["10.99.0.1".parse().unwrap(), "fd99::/64".parse().unwrap()],
            keepalive: 25,
        };
        let endpoint = "192.0.2.5:51820".parse().unwrap();
        for endpoint in [None, Some(endpoint)] {
            let bytes = peer_message(30, &peer, endpoint).bytes();
            let device: Vec<_> = attributes(&bytes[20..]).collect();
            assert_eq!(device[0], (DEVICE_NAME, &b"wg0\0"[..]));
            let (_, one) = attributes(device[1].1).next().unwrap();
            let found: Vec<_> = attributes(one).collect();
            assert_eq!(found[0], (PEER_PUBLIC_KEY, &[7; 32][..]));
            assert_eq!(found[1], (PEER_KEEPALIVE, &25_u16.to_ne_bytes()[..]));
            if endpoint.is_some() {
                assert_eq!(found[2].1[2..8], [0xca, 0x6c, 192, 0, 2, 5]);
                continue;
            }
            let allowed: Vec<_> = attributes(found[2].1).collect();
            assert_eq!(allowed.len(), 2);
            let address: Vec<_> = attributes(allowed[0].1).collect();
            assert_eq!(address[1], (ALLOWED_ADDRESS, &[10, 99, 0, 1][..]));
            assert_eq!(address[2], (ALLOWED_BITS, &[32][..]));
        }
    }

    #[test]
    fn a_peer_answers_while_keys_are_exchanged() {
        let peer = |at: u64| {
            let time = [at.to_ne_bytes(), [0; 8]].concat();
            NetlinkMessage::nested()
                .with(PEER_PUBLIC_KEY, &[7; 32])
                .with(PEER_HANDSHAKE, &time)
                .attributes()
        };
        let config = WireguardPeer {
            public_key: [7; 32],
            endpoint: None,
            allowed_ips: Vec::new(),
            keepalive: 0,
        };
        for (at, answers) in [(0, false), (819, false), (821, true), (1000, true)] {
            let peers = NetlinkMessage::nested()
                .with(NESTED, &peer(at))
                .attributes();
            let device = NetlinkMessage::nested()
                .with(DEVICE_PUBLIC_KEY, &[9; 32])
                .with(NESTED | DEVICE_PEERS, &peers);
            let state = WireguardState::parse(&device.attributes());
            assert_eq!(state.public_key, [9; 32]);
            assert_eq!(u64::from(state.last_handshake_s()), at);
            assert_eq!(
                state.answers(&config, Duration::from_secs(1000)),
                answers,
                "{at}"
            );
        }
    }

    #[test]
    fn a_board_makes_its_key_once_and_remembers_the_last_handshake() {
        let partition = tempfile::NamedTempFile::new().unwrap();
        partition.as_file().set_len(4096).unwrap();
        let partition = partition.path();
        let first = remembered(partition).unwrap();
        let key = &first.private_key;
        assert_eq!((key[0] & 7, key[31] & 192), (0, 64));
        remember(partition, 1_800_000_000).unwrap();
        let after = SectorOne {
            last_handshake_s: 1_800_000_000,
            ..first
        };
        assert_eq!(remembered(partition).unwrap(), after);
    }
}
