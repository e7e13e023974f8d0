//! Parses the IPv4 and IPv6 address settings of an appliance.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use crate::config::error::{ConfigError, Located};

/// The source of an interface's address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Addressing<A> {
    /// Assigned by DHCP, or by IPv6 router advertisements.
    Automatic,
    /// Set in the configuration.
    Static {
        /// The address.
        address: A,
        /// The prefix length in bits.
        prefix: u8,
        /// The router to other networks.
        gateway: Option<A>,
    },
    /// No address of this family is configured.
    Off,
}

/// An IPv4 or IPv6 address as a number.
pub trait Bits: Copy + FromStr {
    /// How many bits an address has.
    const WIDTH: u8;
    /// An example of an address with a prefix length, for error messages.
    const EXAMPLE: &'static str;
    /// Returns the address in the most significant bits.
    fn bits(self) -> u128;
}

impl Bits for Ipv4Addr {
    const WIDTH: u8 = 32;
    const EXAMPLE: &'static str = "10.0.3.9/24";
    fn bits(self) -> u128 {
        u128::from(self.to_bits()) << 96
    }
}

impl Bits for Ipv6Addr {
    const WIDTH: u8 = 128;
    const EXAMPLE: &'static str = "2001:db8::9/64";
    fn bits(self) -> u128 {
        self.to_bits()
    }
}

impl<A: Bits> Addressing<A> {
    /// Parses the optional address and gateway. `automatic` is the keyword for
    /// [`Addressing::Automatic`].
    ///
    /// # Errors
    /// The address or its prefix length is invalid, or the gateway does not match the address.
    pub fn parse(
        address: Option<&Located<String>>,
        gateway: Option<&Located<String>>,
        automatic: &str,
    ) -> Result<Self, ConfigError> {
        let found = match address {
            None => Self::Automatic,
            Some(said) if said.value == automatic => Self::Automatic,
            Some(said) if said.value == "off" => Self::Off,
            Some(said) => {
                let example = A::EXAMPLE;
                let (address, prefix) = with_prefix(&said.value).ok_or_else(|| {
                    let why = format!(
                        "write \"{automatic}\", \"off\", or an address with a prefix length, such \
                         as {example}"
                    );
                    said.refuse(why)
                })?;
                Self::Static {
                    address,
                    prefix,
                    gateway: None,
                }
            }
        };
        let Some(said) = gateway else {
            return Ok(found);
        };
        let Self::Static {
            address, prefix, ..
        } = found
        else {
            return Err(said.place.refuse(
                "a gateway requires a static address; set the address too, or remove the gateway",
            ));
        };
        let parsed: Option<A> = said.value.parse().ok();
        let near = |gateway: A| {
            let differ = gateway.bits() ^ address.bits();
            let link_local = A::WIDTH == 128 && gateway.bits() >> 118 == 0xfe80 >> 6;
            // Cloud providers assign /32 addresses, whose gateway is nevertheless on the link.
            let alone = A::WIDTH == 32 && prefix == 32;
            differ.leading_zeros() >= u32::from(prefix) || link_local || alone
        };
        match parsed {
            Some(gateway) if near(gateway) => Ok(Self::Static {
                address,
                prefix,
                gateway: Some(gateway),
            }),
            Some(_) => {
                let why = format!(
                    "the gateway is outside the network of the static address (/{prefix}); \
                     correct one of them"
                );
                Err(said.refuse(why))
            }
            None => Err(said.refuse("write an IP address without a prefix")),
        }
    }
}

/// `ADDRESS/BITS`
fn with_prefix<A: Bits>(text: &str) -> Option<(A, u8)> {
    let (address, prefix) = text.split_once('/')?;
    let prefix: u8 = prefix.parse().ok()?;
    let address: A = address.parse().ok()?;
    let host = address.bits().checked_shl(prefix.into()).unwrap_or(0);
    let sound =
        (1..=A::WIDTH).contains(&prefix) && (prefix.saturating_add(1) >= A::WIDTH || host != 0);
    sound.then_some((address, prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ipv4(address: &str, gateway: Option<&str>) -> Result<Addressing<Ipv4Addr>, String> {
        let gateway = gateway.map(Located::<String>::from);
        Addressing::parse(Some(&address.into()), gateway.as_ref(), "dhcp")
            .map_err(|e| e.to_string())
    }

    #[test]
    fn an_address_is_automatic_or_written_with_its_prefix() {
        assert_eq!(ipv4("dhcp", None), Ok(Addressing::Automatic));
        assert_eq!(ipv4("off", None), Ok(Addressing::Off));
        let [address, gateway] = ["10.0.3.9", "10.0.3.1"].map(|a| a.parse().unwrap());
        let expected = Addressing::Static {
            address,
            prefix: 24,
            gateway: Some(gateway),
        };
        assert_eq!(ipv4("10.0.3.9/24", Some("10.0.3.1")), Ok(expected));
        for wrong in [
            "10.0.3.9",
            "10.0.3.9/33",
            "10.0.3.0/24",
            "10.0.3.9/",
            "auto",
            "fd00::1/64",
        ] {
            let refused = ipv4(wrong, None).unwrap_err();
            assert!(
                refused.contains("10.0.3.9/24") && refused.contains(wrong),
                "{refused}"
            );
        }
        assert!(ipv4("10.0.3.9/32", Some("10.0.3.1")).is_ok());
        let refused = ipv4("10.0.3.9/24", Some("10.0.4.1")).unwrap_err();
        assert!(refused.contains("outside the network"), "{refused}");
        let refused = ipv4("dhcp", Some("10.0.4.1")).unwrap_err();
        assert!(refused.contains("requires a static address"), "{refused}");
    }

    #[test]
    fn ipv6_gateway_may_be_link_local() {
        for (gateway, well) in [
            ("fe80::1", true),
            ("2001:db8::1", true),
            ("2001:db9::1", false),
        ] {
            let (address, gateway) = ("2001:db8::9/64".into(), gateway.into());
            let found = Addressing::<Ipv6Addr>::parse(Some(&address), Some(&gateway), "auto");
            assert_eq!(found.is_ok(), well);
        }
    }
}
