//! Parses networks in CIDR notation, such as `10.0.0.0/8`, for example to restrict access to the
//! Raft port.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use super::list::each;
use crate::config::error::{ConfigError, Located};
use crate::util::limits::NETWORKS_MAX;

/// An IP network: an address with a prefix length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subnet {
    address: IpAddr,
    bits: u8,
}

/// Returns the address in the most significant bits of a number, and its width in bits.
fn number(address: IpAddr) -> (u128, u8) {
    match address {
        IpAddr::V4(v4) => (u128::from(v4.to_bits()) << 96, 32),
        IpAddr::V6(v6) => (v6.to_bits(), 128),
    }
}

impl Subnet {
    /// The first address.
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// Returns the prefix length.
    pub fn bits(&self) -> u8 {
        self.bits
    }

    /// Returns `true` if the network contains `address`. An IPv4-mapped IPv6 address is treated as
    /// IPv4.
    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let (ours, theirs) = (number(self.address), number(address));
        let differ = ours.0 ^ theirs.0;
        ours.1 == theirs.1 && differ.leading_zeros() >= u32::from(self.bits)
    }

    /// Returns `true` if the network contains only loopback addresses.
    pub fn is_loopback(&self) -> bool {
        let whole = match self.address {
            IpAddr::V4(_) => 8,
            IpAddr::V6(_) => 128,
        };
        self.address.is_loopback() && self.bits >= whole
    }
}

impl FromStr for Subnet {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(bits)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().map_err(|_| "is not an IP address")?;
        let (number, width) = number(address);
        let bits = match bits {
            None => width,
            Some(bits) => bits.parse().map_err(|_| "has an invalid prefix length")?,
        };
        if bits > width {
            return Err("has a prefix length that is too large");
        }
        // 10.1.2.3/8 is more likely a mistake than another spelling of 10.0.0.0/8.
        let rest = number.checked_shl(u32::from(bits)).unwrap_or(0);
        if rest != 0 {
            return Err("has host bits set after the prefix");
        }
        Ok(Self { address, bits })
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.bits)
    }
}

/// Parses a list of networks. A missing list yields an empty one, which allows all addresses.
pub fn networks(said: Option<&Located<Vec<String>>>) -> Result<Vec<Subnet>, ConfigError> {
    let Some(said) = said else {
        return Ok(Vec::new());
    };
    if said.value.is_empty() {
        let why =
            "the list is empty; list at least one network, or remove the setting to allow all";
        return Err(said.place.refuse(why));
    }
    each(Some(said), NETWORKS_MAX, |text| {
        let network = text.parse::<Subnet>();
        network.map_err(|why| format!("{why}; write a network such as 10.0.0.0/8 or fd00::/8"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_contains_the_addresses_with_its_prefix() {
        for (network, address, inside) in [
            ("10.0.0.0/8", "10.255.1.2", true),
            ("10.0.0.0/8", "11.0.0.1", false),
            ("10.0.0.0/8", "::ffff:10.1.2.3", true),
            ("10.1.2.3", "10.1.2.3", true),
            ("10.1.2.3", "10.1.2.4", false),
            ("0.0.0.0/0", "192.0.2.1", true),
            ("0.0.0.0/0", "2001:db8::1", false),
            ("::/0", "192.0.2.1", false),
            ("fd00::/8", "fd12::1", true),
            ("fd00::/8", "fe80::1", false),
            ("2001:db8::1/128", "2001:db8::1", true),
        ] {
            let network: Subnet = network.parse().unwrap();
            assert_eq!(
                network.contains(address.parse().unwrap()),
                inside,
                "{network} {address}"
            );
        }
        for text in [
            "",
            "x",
            "10.0.0.0/33",
            "10.0.0.1/8",
            "10.0.0.0/",
            "10.0.0.0/-1",
            "::1/64",
        ] {
            assert!(text.parse::<Subnet>().is_err(), "{text}");
        }
    }
}
