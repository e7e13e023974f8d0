//! The wired Ethernet ports of the machine, and which of them the address belongs to.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use super::dhcp::packet::Mac;

/// Folder with the interfaces.
const INTERFACES: &str = "/sys/class/net";

/// How long the home port must have kept its link before the address returns to it.
pub(super) const STEADY_TIME: Duration = Duration::from_secs(60);

/// One Ethernet interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Interface {
    pub(super) name: String,
    pub(super) index: u32,
    pub(super) mac: Mac,
}

impl Interface {
    fn has_carrier(&self) -> bool {
        let file = Path::new(INTERFACES).join(&self.name).join("carrier");
        fs::read_to_string(file).is_ok_and(|text| text.trim() == "1")
    }

    /// Whether it has an IPv6 address that reaches beyond its link (`if_inet6`: scope 0).
    pub(super) fn has_ipv6(&self) -> bool {
        let text = fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
        let mut lines = text
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>());
        lines.any(|words| matches!(*words, [_, _, _, "00", _, name] if name == self.name))
    }

    pub(super) fn is_there(&self) -> bool {
        Path::new(INTERFACES).join(&self.name).exists()
    }
}

/// The wired Ethernet interfaces, in the kernel's order.
pub(super) fn interfaces() -> Vec<Interface> {
    let mut found: Vec<Interface> = fs::read_dir(INTERFACES)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| {
            let text = |file: &str| fs::read_to_string(entry.path().join(file)).ok();
            // ARPHRD_ETHER with a physical device: excludes bridges, tunnels and WLAN.
            let wired = text("type")?.trim() == "1"
                && entry.path().join("device").exists()
                && !entry.path().join("wireless").exists();
            wired.then_some(())?;
            Some(Interface {
                name: entry.file_name().into_string().ok()?,
                index: text("ifindex")?.trim().parse().ok()?,
                mac: mac(text("address")?.trim())?,
            })
        })
        .collect();
    found.sort_by_key(|interface| interface.index);
    found
}

/// Returns the wired interfaces that have a link.
pub(super) fn linked_ports() -> Vec<Interface> {
    let mut found = interfaces();
    found.retain(Interface::has_carrier);
    found
}

/// `02:00:00:00:00:09`
fn mac(text: &str) -> Option<Mac> {
    let bytes: Option<Vec<u8>> = text
        .split(':')
        .map(|byte| u8::from_str_radix(byte, 16).ok())
        .collect();
    bytes?.try_into().ok()
}

/// The port that the address belongs to, of several with a cable. Pure.
#[derive(Debug, Default)]
pub(super) struct HomePort {
    mac: Option<Mac>,
    /// When it was last seen without a link.
    lost_at: Option<Instant>,
}

impl HomePort {
    /// Chooses among the ports with a link: the home port, or else the port in use. If the home
    /// port's cable may be loose, the port in use takes precedence, provided that it
    /// `has_address`.
    pub(super) fn choose<'a>(
        &mut self,
        linked: &'a [Interface],
        in_use: Option<&Interface>,
        has_address: bool,
        now: Instant,
    ) -> Option<&'a Interface> {
        let find = |mac: Mac| linked.iter().find(|port| port.mac == mac);
        let home = self.mac.and_then(find);
        if home.is_none() {
            self.lost_at = Some(now);
        }
        let is_steady = |at| now.saturating_duration_since(at) >= STEADY_TIME;
        let current = in_use.and_then(|port| find(port.mac));
        let wanted = if !has_address || self.lost_at.is_none_or(is_steady) {
            home.or(current)
        } else {
            current.or(home)
        };
        wanted.or(linked.first())
    }

    /// Records that a port has an address. The first such port becomes the home port, to which
    /// the address returns after a loss of its link.
    pub(super) fn has_address(&mut self, port: &Interface) {
        self.mac.get_or_insert(port.mac);
    }

    /// Records that no DHCP server responds at `port`, so that the next port with a link is
    /// tried.
    pub(super) fn is_silent(&mut self, port: &Interface, linked: &[Interface]) {
        let mut others = linked.iter().filter(|other| other.mac != port.mac);
        let next = others.clone().find(|other| other.index > port.index);
        if let Some(next) = next.or_else(|| others.next()) {
            self.mac = Some(next.mac);
            self.lost_at = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(index: u32) -> Interface {
        let name = format!("eth{index}");
        let mac = [u8::try_from(index).unwrap(); 6];
        Interface { name, index, mac }
    }

    #[test]
    fn a_port_is_left_while_it_has_no_link() {
        let [first, second, third] = [1, 2, 3].map(port);
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut home = HomePort::default();
        let both = [first.clone(), second.clone()];
        assert_eq!(home.choose(&both, None, false, start), Some(&first));
        assert_eq!(
            home.choose(&both, Some(&second), true, start),
            Some(&second)
        );
        home.has_address(&second);
        // While the home port has no link, the address moves to another port.
        let others = [first.clone(), third.clone()];
        assert_eq!(
            home.choose(&others, Some(&second), true, start),
            Some(&first)
        );
        home.has_address(&first);
        assert_eq!(
            home.choose(&others, Some(&third), true, start),
            Some(&third)
        );
        // The cable may be loose.
        assert_eq!(
            home.choose(&both, Some(&first), true, after(59)),
            Some(&first)
        );
        assert_eq!(
            home.choose(&both, Some(&first), true, after(60)),
            Some(&second)
        );
        assert_eq!(
            home.choose(&others, Some(&first), true, after(61)),
            Some(&first)
        );
        assert_eq!(
            home.choose(&both, Some(&first), true, after(62)),
            Some(&first)
        );
        // A port without an address is no better.
        assert_eq!(
            home.choose(&both, Some(&first), false, after(62)),
            Some(&second)
        );
        assert_eq!(home.choose(&both, None, false, after(63)), Some(&second));
        assert_eq!(home.choose(&[], Some(&first), true, after(64)), None);
    }

    #[test]
    fn a_port_without_a_dhcp_server_is_left_for_the_next() {
        let ports = [1, 2, 3].map(port);
        let now = Instant::now();
        let mut home = HomePort::default();
        home.has_address(&ports[0]);
        // No other port has a link.
        home.is_silent(&ports[1], &ports[1..2]);
        assert_eq!(
            home.choose(&ports, Some(&ports[1]), false, now),
            Some(&ports[0])
        );
        for (silent, next) in [(0, 1), (1, 2), (2, 0)] {
            home.is_silent(&ports[silent], &ports);
            assert_eq!(
                home.choose(&ports, Some(&ports[silent]), false, now),
                Some(&ports[next])
            );
        }
    }

    #[test]
    fn hardware_addresses_are_read() {
        assert_eq!(mac("02:00:00:00:00:fe"), Some([2, 0, 0, 0, 0, 254]));
        assert_eq!(mac("02:00:00:00:00"), None);
        assert_eq!(mac(""), None);
    }
}
