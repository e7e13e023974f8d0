//! Manages the network: one Ethernet interface ([`ports`](super::ports) says which), with an
//! address from the configuration or DHCP (`ipv4`), and changes of its link. Runs on its own
//! thread, which sleeps between events.

use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use pg_witness::config::{Addressing, ApplianceConfig};

use super::addresses::{InterfaceAddress, MachineAddresses};
use super::dhcp::packet::Hosts;
use super::netlink::{LinkEvents, Netlink};
use super::notes::{self, Notes, Topic};
use super::ports::{HomePort, Interface, STEADY_TIME, interfaces, linked_ports};

mod ipv4;

pub use self::ipv4::WantedAddress;

/// Maximum interval between two checks for an interface.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Pause until the kernel is asked again for an address that it has refused.
const AGAIN: Duration = Duration::from_secs(5);

/// Configuration of the C library's resolver.
const RESOLVER: &str = "/etc/resolv.conf";

/// Network information that is shared with other threads.
#[derive(Default)]
pub struct KnownNetwork {
    /// Time servers from DHCP.
    pub ntp: Mutex<Hosts>,
    /// Whether an IPv4 address was set or found taken since the start, or none is configured.
    pub is_settled: AtomicBool,
    /// The addresses at which the data nodes connect to this appliance.
    pub self_addrs: OnceLock<Vec<Ipv4Addr>>,
    /// The IPv4 address that was set last.
    pub ipv4: Mutex<Option<WantedAddress>>,
}

/// Enables all interfaces, before the configuration has been read: their links take seconds to
/// come up. They have no IPv6 address until the configuration wants one.
pub fn bring_up() {
    let netlink = match Netlink::open() {
        Ok(netlink) => netlink,
        Err(error) => return log::debug!("network: cannot open a netlink socket: {error}"),
    };
    for interface in interfaces() {
        set_ipv6(&interface, &[("disable_ipv6", "1")]);
        if let Err(error) = netlink.switch_on(interface.index) {
            log::debug!("network: cannot bring up {}: {error}", interface.name);
        }
    }
}

/// Sets the kernel's settings of IPv6 for an interface, in this order.
fn set_ipv6(interface: &Interface, settings: &[(&str, &str)]) {
    for (name, value) in settings {
        let file = format!("/proc/sys/net/ipv6/conf/{}/{name}", interface.name);
        if let Err(error) = fs::write(&file, value) {
            log::debug!("network: cannot write {file}: {error}");
        }
    }
}

/// Manages the network; never returns.
pub fn run(config: &ApplianceConfig, notes: &Notes, known: &Arc<KnownNetwork>) {
    let mut network = loop {
        match NetworkTask::new(config.clone(), known.clone()) {
            Ok(network) => break network,
            Err(error) => notes.say(Topic::Network, format!("No network: {error}.")),
        }
        std::thread::sleep(CHECK_PERIOD);
    };
    let mut home = HomePort::default();
    loop {
        let interface = network.find(&mut home, notes);
        if let Err(error) = network.serve(&interface, &mut home, notes) {
            notes.say(Topic::Network, cannot(&interface, &error));
            std::thread::sleep(CHECK_PERIOD);
        }
    }
}

/// The note for an interface that the kernel cannot set up.
fn cannot(interface: &Interface, error: &io::Error) -> String {
    format!("{} cannot be set up: {error}.", interface.name)
}

struct NetworkTask {
    config: ApplianceConfig,
    known: Arc<KnownNetwork>,
    netlink: Netlink,
    events: LinkEvents,
    addresses: MachineAddresses,
    /// Whether it was logged that addresses cannot be checked.
    is_unchecked_logged: bool,
}

impl NetworkTask {
    fn new(config: ApplianceConfig, known: Arc<KnownNetwork>) -> io::Result<Self> {
        let network = Self {
            config,
            known,
            netlink: Netlink::open()?,
            events: LinkEvents::listen()?,
            addresses: MachineAddresses::default(),
            is_unchecked_logged: false,
        };
        // The loopback interface always has index 1.
        network.netlink.switch_on(1)?;
        Ok(network)
    }

    /// Sets up IPv6 and enables an interface. The kernel reports the carrier only for
    /// enabled interfaces.
    fn switch_on(&self, interface: &Interface) -> io::Result<()> {
        set_ipv6(
            interface,
            match self.config.ipv6 {
                Addressing::Automatic => &[("disable_ipv6", "0")],
                Addressing::Static { .. } => &[("accept_ra", "0"), ("disable_ipv6", "0")],
                Addressing::Off => &[("disable_ipv6", "1")],
            },
        );
        self.netlink.switch_on(interface.index)
    }

    /// Waits for an interface with a link.
    fn find(&self, home: &mut HomePort, notes: &Notes) -> Interface {
        let start = Instant::now();
        loop {
            let all = interfaces();
            for interface in &all {
                if let Err(error) = self.switch_on(interface) {
                    log::debug!("network: cannot bring up {}: {error}", interface.name);
                }
            }
            if let Some(found) = home.choose(&linked_ports(), None, false, Instant::now()) {
                notes.clear(Topic::Link, &format!("{}: the link is up", found.name));
                return found.clone();
            }
            // Do not report a missing link at once: drivers and links need some time.
            if start.elapsed() > 3 * CHECK_PERIOD {
                let why = if all.is_empty() {
                    notes::NO_INTERFACE
                } else {
                    notes::NO_LINK
                };
                notes.say(Topic::Link, why);
            }
            let pause = if start.elapsed() < 30 * CHECK_PERIOD {
                CHECK_PERIOD / 4
            } else {
                CHECK_PERIOD
            };
            self.events.wait([], Instant::now() + pause);
        }
    }

    /// Sets the static IPv6 address of an interface, if one is configured. Returns `false` if the
    /// kernel refuses it, which must not prevent the setup of IPv4.
    fn set_static_ipv6(&mut self, interface: &Interface, notes: &Notes) -> bool {
        let Addressing::Static {
            address,
            prefix,
            gateway,
        } = self.config.ipv6
        else {
            return true;
        };
        let set = self.set_address(interface, address.into(), prefix, gateway.map(Into::into));
        if let Err(error) = set {
            let name = &interface.name;
            let note = format!("The IPv6 address of {name} cannot be set: {error}.");
            notes.say(Topic::Ipv6, note);
            return false;
        }
        notes.clear(Topic::Ipv6, "the appliance has an IPv6 address now");
        true
    }

    /// Manages one interface until it disappears or another one is to be used.
    fn serve(
        &mut self,
        interface: &Interface,
        home: &mut HomePort,
        notes: &Notes,
    ) -> io::Result<()> {
        let mac = notes::hardware_address(interface.mac);
        log::info!("{}: the MAC address is {mac}", interface.name);
        let mut has_static_ipv6 = self.set_static_ipv6(interface, notes);
        let mut ipv4 = self.configure(interface, notes)?;
        let mut linked = true;
        let start = Instant::now();
        while interface.is_there() {
            let now = Instant::now();
            let ports = linked_ports();
            let link = ports.contains(interface);
            match &ipv4.dhcp {
                Some(dhcp) if dhcp.lease.is_none() => {
                    if link && dhcp.is_silent(now) && !interface.has_ipv6() {
                        home.is_silent(interface, &ports);
                    }
                }
                _ => home.has_address(interface),
            }
            let has_address = ipv4.dhcp.as_ref().is_none_or(|dhcp| dhcp.lease.is_some());
            let has_address = has_address || interface.has_ipv6();
            let chosen = home.choose(&ports, Some(interface), has_address, now);
            if let Some(other) = chosen.filter(|port| *port != interface) {
                log::info!(
                    "{}: switching to the network interface {}",
                    interface.name,
                    other.name
                );
                // This also removes the IPv6 addresses and all routes.
                self.netlink.switch_off(interface.index)?;
                return self.addresses.remove_ipv4(&self.netlink);
            }
            if link && !linked {
                notes.clear(
                    Topic::Link,
                    &format!("{}: the link is back", interface.name),
                );
                if let Some(dhcp) = &mut ipv4.dhcp {
                    dhcp.silent_since = now;
                }
                self.tell_dhcp(interface, &mut ipv4, notes, |client| client.on_link(now));
            } else if !link && linked {
                notes.say(Topic::Link, notes::NO_LINK);
            }
            linked = link;
            has_static_ipv6 = has_static_ipv6 || self.set_static_ipv6(interface, notes);
            if link {
                self.tell_dhcp(interface, &mut ipv4, notes, |client| client.on_time(now));
            }
            self.settle(interface, &ports, &mut ipv4, notes, Instant::now());
            if let Some(dhcp) = ipv4.dhcp.as_ref().filter(|dhcp| link && dhcp.lease.is_none())
                && start.elapsed() > 5 * CHECK_PERIOD
                // A server whose lease was declined has answered.
                && (!notes.has(Topic::Taken) || dhcp.is_silent(now))
            {
                notes.say(Topic::Network, notes::no_lease(interface.mac));
            }
            // Wake up by then, because another port may have to be used.
            let latest = now + if has_static_ipv6 { STEADY_TIME } else { AGAIN };
            let deadline = ipv4.deadline(link).map_or(latest, |due| due.min(latest));
            self.events.wait(ipv4.watched(), deadline);
            self.receive(interface, &mut ipv4, notes);
        }
        Ok(())
    }

    fn set_address(
        &mut self,
        interface: &Interface,
        address: IpAddr,
        prefix: u8,
        gateway: Option<IpAddr>,
    ) -> io::Result<()> {
        let new = InterfaceAddress {
            interface: interface.index,
            address,
            prefix,
            gateway,
        };
        self.addresses.set(&self.netlink, new)?;
        // Logged only after success, because a gateway that the kernel refuses is retried
        // indefinitely.
        log::info!("{}: the address is {address}/{prefix}", interface.name);
        Ok(())
    }

    /// Writes the name servers of the configuration, or else the learned ones.
    fn name_servers(&self, learned: &[Ipv4Addr]) -> io::Result<()> {
        let learned = learned.iter().map(|address| IpAddr::from(*address));
        let servers: Vec<IpAddr> = match self.config.dns.as_slice() {
            [] => learned.collect(),
            configured => configured.to_vec(),
        };
        fs::write(RESOLVER, resolver(&servers))
    }
}

/// Content of `resolv.conf`. musl queries the first three servers in parallel.
fn resolver(servers: &[IpAddr]) -> String {
    let lines = servers
        .iter()
        .take(3)
        .map(|server| format!("nameserver {server}\n"));
    lines.collect::<String>() + "options timeout:1 attempts:2\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_resolver_is_told_three_servers() {
        let servers: Vec<IpAddr> = ["10.0.0.1", "fd00::1", "10.0.0.2", "10.0.0.3"]
            .map(|a| a.parse().unwrap())
            .to_vec();
        assert_eq!(
            resolver(&servers),
            "nameserver 10.0.0.1\nnameserver fd00::1\nnameserver 10.0.0.2\n\
             options timeout:1 attempts:2\n"
        );
    }
}
