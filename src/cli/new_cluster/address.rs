//! The address of a host in a new cluster. Pure: a host name is never resolved here, because the
//! command may run outside the cluster's network.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

const LABEL_BYTES_MAX: usize = 63;
const DNS_NAME_BYTES_MAX: usize = 253;

const MALFORMED: &str = "write an IP address or a host name without a port, such as 10.0.1.1, \
                         fd00::1 or pg1.example.org";
const UNREACHABLE: &str = "write the address at which the two other hosts reach this one";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cli) enum HostAddress {
    Ip(IpAddr),
    /// A lowercase DNS name, which must have an IPv4 address.
    Name(String),
}

impl HostAddress {
    pub(super) fn is_name(&self) -> bool {
        matches!(self, Self::Name(_))
    }

    pub(super) fn is_ipv6(&self) -> bool {
        matches!(self, Self::Ip(IpAddr::V6(_)))
    }

    /// Returns `HOST:PORT`, with an IPv6 address in brackets.
    pub(super) fn with_port(&self, port: u16) -> String {
        match self {
            Self::Ip(ip) => SocketAddr::new(*ip, port).to_string(),
            Self::Name(name) => format!("{name}:{port}"),
        }
    }

    /// Returns the address on which a service of this host listens.
    pub(super) fn listen(&self, port: u16) -> String {
        match self {
            Self::Ip(_) => self.with_port(port),
            // Debian resolves a host's own name to 127.0.1.1.
            Self::Name(_) => format!("0.0.0.0:{port}"),
        }
    }

    /// Returns Patroni's `postgresql.listen` for a server that also accepts connections to `localhost`.
    pub(super) fn listen_with_loopback(&self, port: u16) -> String {
        match self {
            Self::Ip(ip) => format!("localhost,{ip}:{port}"),
            Self::Name(_) => self.listen(port),
        }
    }

    /// Returns the wildcard address of this host's address family.
    pub(super) fn wildcard(&self) -> &'static str {
        if self.is_ipv6() { "::" } else { "0.0.0.0" }
    }

    /// Returns the address field of a `pg_hba.conf` record that matches only this host.
    pub(in crate::cli) fn hba_field(&self) -> String {
        match self {
            Self::Ip(IpAddr::V4(ip)) => format!("{ip}/32"),
            Self::Ip(IpAddr::V6(ip)) => format!("{ip}/128"),
            Self::Name(name) => name.clone(),
        }
    }
}

impl FromStr for HostAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let Ok(ip) = text.parse().map(|ip: IpAddr| ip.to_canonical()) else {
            return host_name(text.to_ascii_lowercase());
        };
        let is_special = match ip {
            IpAddr::V4(ip) => ip.is_broadcast(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        if is_special || ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() {
            return Err(UNREACHABLE);
        }
        Ok(Self::Ip(ip))
    }
}

fn host_name(name: String) -> Result<HostAddress, &'static str> {
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.trim_matches('-') == label
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    // The resolver reads 10.0.1 and 0x7f000001 as IP addresses.
    let last = name.rsplit('.').next().unwrap_or_default();
    let is_numeric = last.starts_with("0x") || last.chars().all(|c| c.is_ascii_digit());
    if is_numeric || !name.split('.').all(is_label) {
        Err(MALFORMED)
    } else if name.len() > DNS_NAME_BYTES_MAX {
        Err("the host name is too long")
    } else if last == "localhost" || name == "localhost.localdomain" {
        Err(UNREACHABLE)
    } else if ["all", "samehost", "samenet"].contains(&name.as_str()) {
        Err("this name is a keyword in pg_hba.conf; write the fully qualified name")
    } else {
        Ok(HostAddress::Name(name))
    }
}

impl fmt::Display for HostAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(ip) => ip.fmt(f),
            Self::Name(name) => f.write_str(name),
        }
    }
}
