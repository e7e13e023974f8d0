//! The platform of a new cluster's witness, and the static address of an appliance. Pure. The
//! platform changes the steps, and an appliance gets keys. The other files are valid on each.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::address::HostAddress;
use crate::config::{Addressing, Place};

const MALFORMED: &str = "write ADDRESS/PREFIX,GATEWAY, such as 10.0.3.9/24,10.0.3.1";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Platform {
    Package,
    /// Without a static address, the appliance uses DHCP.
    Appliance(Option<StaticAddress>),
    Container,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StaticAddress {
    pub(super) address: IpAddr,
    pub(super) prefix: u8,
    pub(super) gateway: Option<IpAddr>,
    /// Without DHCP, nothing else names a server that resolves the default NTP server's name.
    pub(super) dns: Option<IpAddr>,
}

impl StaticAddress {
    /// Parses `ADDRESS/PREFIX[,GATEWAY[,DNS]]` for the witness at `witness`.
    pub(super) fn parse(text: &str, witness: &HostAddress) -> Result<Self, String> {
        let mut parts = text.split(',');
        let network = parts.next().and_then(|it| it.split_once('/'));
        let network = network.and_then(|(ip, bits)| ip.parse().ok().zip(bits.parse().ok()));
        let others: Result<Vec<IpAddr>, _> = parts.map(str::parse).collect();
        let (Some((address, prefix)), Ok(others)) = (network, others) else {
            return Err(MALFORMED.into());
        };
        let is_link_local =
            |ip: &IpAddr| matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        let (gateway, dns) = match *others {
            [] => (None, None),
            [gateway] => (Some(gateway), Some(gateway).filter(|it| !is_link_local(it))),
            [gateway, dns] => (Some(gateway), Some(dns)),
            _ => return Err(MALFORMED.into()),
        };
        let parsed = Self {
            address,
            prefix,
            gateway,
            dns,
        };
        match witness {
            HostAddress::Ip(ip) if *ip != address => {
                Err(format!("the address must be the witness's address, {ip}"))
            }
            HostAddress::Name(_) if address.is_ipv6() => {
                Err("a witness that is specified by host name needs an IPv4 address".into())
            }
            _ => parsed.check().map(|()| parsed),
        }
    }

    /// Applies the appliance's own rules.
    fn check(&self) -> Result<(), String> {
        let address = Place::top("address").with(format!("{}/{}", self.address, self.prefix));
        let gateway = self
            .gateway
            .map(|it| Place::top("gateway").with(it.to_string()));
        let is_valid = |gateway| {
            if self.address.is_ipv6() {
                Addressing::<Ipv6Addr>::parse(Some(&address), gateway, "auto").is_ok()
            } else {
                Addressing::<Ipv4Addr>::parse(Some(&address), gateway, "dhcp").is_ok()
            }
        };
        if !is_valid(None) {
            Err(MALFORMED.into())
        } else if !is_valid(gateway.as_ref()) || self.gateway == Some(self.address) {
            Err("the gateway must be a different address in the same network".into())
        } else {
            Ok(())
        }
    }
}
