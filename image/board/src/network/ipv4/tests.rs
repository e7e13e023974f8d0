//! The address against the real kernel: a board and another machine, each a network namespace that
//! ends with the test.

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::process::Command;
use std::sync::Arc;
use std::thread;

use pg_witness::config::ApplianceConfig;
use rustix::thread::{UnshareFlags, move_into_link_name_space};
use socket2::{Domain, Socket, Type};

use super::*;
use crate::addresses::MachineAddresses;
use crate::netlink::{LinkEvents, Netlink};

const WANTED: WantedAddress = WantedAddress {
    address: Ipv4Addr::new(10, 0, 3, 9),
    prefix: 24,
    gateway: Some(Ipv4Addr::new(10, 0, 3, 1)),
};

/// Number of the other machine's port, and of the board's.
const OTHER_PORT: i32 = 20;
const BOARD_PORT: u32 = 21;

fn task() -> NetworkTask {
    NetworkTask {
        config: ApplianceConfig::default(),
        known: Arc::default(),
        netlink: Netlink::open().unwrap(),
        events: LinkEvents::listen().unwrap(),
        addresses: MachineAddresses::default(),
        is_unchecked_logged: false,
    }
}

fn port(index: u32, last: u8) -> Interface {
    let (name, mac) = (format!("eth{last}"), [2, 0, 0, 0, 0, last]);
    Interface { name, index, mac }
}

/// Runs `ip` in the namespace of this thread, once for each part between semicolons.
fn ip(commands: &str) -> String {
    let run = |words: &str| {
        let done = Command::new("ip")
            .args(words.split_whitespace())
            .output()
            .unwrap();
        assert!(done.status.success(), "ip {words}: {done:?}");
        String::from_utf8(done.stdout).unwrap()
    };
    commands.split(';').map(run).collect()
}

/// Moves this thread into a new network namespace.
fn new_namespace() -> File {
    #[allow(deprecated, reason = "it is unsafe only for the table of descriptors")]
    rustix::thread::unshare(UnshareFlags::NEWNET).unwrap();
    File::open("/proc/thread-self/ns/net").unwrap()
}

/// A board on the test's thread. Its port in use is at a switch, which is the other machine
/// (02:00:00:00:00:07).
struct Rig {
    task: NetworkTask,
    ipv4: PortIpv4,
    notes: Notes,
    linked: Vec<Interface>,
    other: File,
    /// Added to the clock, so that no pause is waited for.
    skipped: Duration,
}

impl Rig {
    fn new() -> Self {
        let other = new_namespace();
        new_namespace();
        let mut rig = Self {
            task: task(),
            ipv4: PortIpv4::default(),
            notes: Notes::default(),
            linked: Vec::new(),
            other,
            skipped: Duration::ZERO,
        };
        // Without any address of its own, a namespace lets a socket bind to all.
        ip("link set lo up");
        rig.other_does(&format!(
            "link add sw index {OTHER_PORT} address 02:00:00:00:00:07 up type bridge"
        ));
        rig.plug(port(BOARD_PORT, 9));
        rig.task.want(&rig.linked[0], &mut rig.ipv4, WANTED);
        rig
    }

    fn plug(&mut self, port: Interface) {
        let (name, index, last) = (&port.name, port.index, port.mac[5]);
        let there = format!("/proc/{}/fd/{}", std::process::id(), self.other.as_raw_fd());
        ip(&format!(
            "link add {name} index {index} address 02:00:00:00:00:{last:02x} type veth \
             peer name {name} index {} netns {there}; link set {name} up",
            index + 100
        ));
        self.other_does(&format!("link set {name} master sw up"));
        let end = Instant::now() + Duration::from_secs(30);
        while !self
            .other_does(&format!("-d link show {name}"))
            .contains("forwarding")
        {
            assert!(Instant::now() < end, "the switch does not forward");
        }
        self.linked.push(port);
    }

    fn on_other<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let other = self.other.as_fd();
        let there = move || {
            move_into_link_name_space(other, None).unwrap();
            work()
        };
        thread::scope(|scope| scope.spawn(there).join().unwrap())
    }

    fn other_does(&self, commands: &str) -> String {
        self.on_other(|| ip(commands))
    }

    /// Makes the appliance's kernel send an ARP request for the gateway, as its first connection
    /// does.
    fn dial(&self) {
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        socket.send_to(b"", "10.0.3.1:9").unwrap();
    }

    fn has_address(&self) -> bool {
        UdpSocket::bind((WANTED.address, 0)).is_ok()
    }

    fn settle(&mut self) {
        let (port, now) = (port(BOARD_PORT, 9), Instant::now() + self.skipped);
        let (ipv4, notes) = (&mut self.ipv4, &self.notes);
        self.task.settle(&port, &self.linked, ipv4, notes, now);
    }

    /// The loop of the network's thread.
    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let end = Instant::now() + Duration::from_secs(30);
        loop {
            self.settle();
            if is_done(self) {
                return;
            }
            assert!(Instant::now() < end, "waited in vain");
            let due = self
                .ipv4
                .deadline(true)
                .map_or(end, |due| due - self.skipped);
            self.task.events.wait(self.ipv4.watched(), due.min(end));
        }
    }

    fn run_until_taken(&mut self) {
        self.run_until(|rig| {
            assert!(!rig.has_address());
            rig.notes.has(Topic::Taken)
        });
    }

    /// Until the address is set, and both rounds and all announcements are over.
    fn run_until_held(&mut self) {
        self.run_until(Self::has_address);
        self.dial();
        self.run_until(|rig| rig.ipv4.deadline(true).is_none());
        assert!(self.has_address() && !self.notes.has(Topic::Taken));
    }

    /// A packet socket of the other machine.
    fn arp_socket(&self) -> (Socket, socket2::SockAddr) {
        let socket = self.on_other(|| Socket::new(Domain::PACKET, Type::DGRAM, None).unwrap());
        let all = link_address::broadcast(OTHER_PORT, 0x0806);
        socket.bind(&all).unwrap();
        (socket, all)
    }
}

/// Returns the ARP announcement of the host whose hardware address ends with `last`.
fn announcement(last: u8) -> Vec<u8> {
    let (head, address) = ([0, 1, 8, 0, 6, 4, 0, 1], WANTED.address.octets());
    [
        &head[..],
        &[2, 0, 0, 0, 0, last],
        &address,
        &[0; 6],
        &address,
    ]
    .concat()
}

#[test]
#[ignore = "needs root"]
fn conflicting_address_is_used_only_while_its_owner_is_absent() {
    let mut rig = Rig::new();
    rig.other_does("addr add 10.0.3.9/24 dev sw");
    rig.run_until_taken();
    rig.other_does("addr flush dev sw");
    rig.skipped += Duration::from_secs(10);
    rig.run_until(Rig::has_address);
    assert!(!rig.notes.has(Topic::Taken));
    assert!(ip("route").contains("default via 10.0.3.1"));
    // The other host returns while the appliance's cable is unplugged.
    let linked = mem::take(&mut rig.linked);
    rig.settle();
    rig.other_does("addr add 10.0.3.9/24 dev sw");
    rig.linked = linked;
    rig.run_until_taken();
}

#[test]
#[ignore = "needs root"]
fn an_address_that_is_not_self_addr_is_used_and_reported() {
    for (last, is_reported) in [(9, false), (8, true)] {
        let mut rig = Rig::new();
        let self_addrs = vec![Ipv4Addr::new(10, 0, 3, last)];
        rig.task.known.self_addrs.set(self_addrs).unwrap();
        rig.run_until(Rig::has_address);
        assert_eq!(rig.notes.has(Topic::SelfAddr), is_reported);
    }
}

#[test]
#[ignore = "needs root"]
fn a_switch_that_drops_the_first_probes_hides_no_conflict() {
    let mut rig = Rig::new();
    rig.other_does("addr add 10.0.3.9/24 dev sw; link set eth9 nomaster");
    rig.other_does("link set eth9 arp off");
    rig.run_until(Rig::has_address);
    rig.other_does("link set eth9 master sw");
    let (socket, all) = rig.arp_socket();
    let end = Instant::now() + Duration::from_secs(30);
    while !rig.notes.has(Topic::Taken) {
        assert!(Instant::now() < end, "waited in vain");
        socket.send_to(&announcement(7), &all).unwrap();
        thread::sleep(Duration::from_millis(20));
        rig.settle();
    }
    assert!(!rig.has_address());
}

#[test]
#[ignore = "needs root"]
fn a_gateway_that_answers_for_the_address_is_no_conflict() {
    let mut rig = Rig::new();
    rig.other_does("addr add 10.0.3.1/24 dev sw; addr add 10.0.3.9/32 dev sw");
    rig.run_until(|rig| rig.has_address() || rig.notes.has(Topic::Taken));
    assert!(rig.has_address());
}

#[test]
#[ignore = "needs root"]
fn its_other_port_and_its_echo_are_no_conflict() {
    let mut rig = Rig::new();
    rig.plug(port(BOARD_PORT + 1, 10));
    rig.other_does("addr add 10.0.3.1/24 dev sw; link set eth9 type bridge_slave hairpin on");
    rig.run_until_held();
    assert!(!rig.notes.has(Topic::Rival));
}

#[test]
#[ignore = "needs root"]
fn the_address_is_defended_once_in_a_flood_which_wakes_the_board_rarely() {
    let mut rig = Rig::new();
    rig.other_does("addr add 10.0.3.1/24 dev sw");
    rig.run_until_held();
    let (socket, all) = rig.arp_socket();
    let (start, mut wakes) = (Instant::now(), 0);
    thread::scope(|scope| {
        let flood = scope.spawn(|| {
            for count in 0..20_000 {
                // Not from the gateway, which may answer for all.
                let _ = socket.send_to(&announcement(8), &all);
                if count % 100 == 0 {
                    thread::sleep(Duration::from_millis(2));
                }
            }
        });
        while !flood.is_finished() {
            rig.settle();
            let latest = Instant::now() + Duration::from_millis(100);
            let due = rig.ipv4.deadline(true).map_or(latest, |it| it.min(latest));
            rig.task.events.wait(rig.ipv4.watched(), due);
            wakes += 1;
        }
    });
    rig.settle();
    let time = start.elapsed();
    assert!(rig.has_address() && rig.notes.has(Topic::Rival));
    assert!(wakes <= 5 + time.as_millis() / 50, "{wakes} in {time:?}");
    socket.set_nonblocking(true).unwrap();
    let received = std::iter::from_fn(|| {
        let mut bytes = [0; 28];
        io::Read::read(&mut &socket, &mut bytes).ok().map(|_| bytes)
    });
    let defences = received.filter(|bytes| bytes[..] == announcement(9));
    let defences = u64::try_from(defences.count()).unwrap();
    assert!((1..=1 + time.as_secs() / 10).contains(&defences));
}

#[test]
#[ignore = "needs root"]
fn without_a_packet_socket_the_address_is_used_at_once() {
    let mut rig = Rig::new();
    // The kernel refuses the socket for an interface that does not exist.
    rig.ipv4 = PortIpv4::default();
    rig.task.want(&port(999, 9), &mut rig.ipv4, WANTED);
    rig.settle();
    assert!(rig.task.is_unchecked_logged && rig.has_address());
}

#[test]
fn an_address_that_could_not_be_set_is_tried_again() {
    let (mut task, mut ipv4, notes) = (task(), PortIpv4::default(), Notes::default());
    let (missing, now) = (port(u32::MAX >> 1, 9), Instant::now());
    task.want(&missing, &mut ipv4, WANTED);
    for (after, due) in [
        (Duration::ZERO, AGAIN),
        (AGAIN / 2, AGAIN),
        (AGAIN, 2 * AGAIN),
    ] {
        task.settle(&missing, &[], &mut ipv4, &notes, now + after);
        assert_eq!(ipv4.deadline(true), Some(now + due));
        assert!(notes.has(Topic::Network));
    }
}
