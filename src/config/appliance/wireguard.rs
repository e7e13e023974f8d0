//! The encrypted line of a board to the data nodes: the section `wireguard` of `appliance`.

use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use zeroize::Zeroizing;

use crate::config::error::ConfigError;
use crate::config::schema::section::Section;
use crate::config::values::network::Subnet;
use crate::config::values::remote::remote;
use crate::net::Endpoint;
use crate::util::limits::PARTNERS_MAX;
use crate::util::secret::Secret;

/// Where a peer listens unless it says otherwise.
const PORT: u16 = 51_820;

/// Seconds between two messages that keep a NAT's table alive.
const KEEPALIVE: u16 = 25;

/// A WireGuard interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WireguardConfig {
    /// The address of this machine in the tunnel.
    pub address: IpAddr,
    /// The bits of it that all machines in the tunnel have in common.
    pub prefix: u8,
    /// Its private key in base64; none: one that it makes itself.
    pub private_key: Option<Secret>,
    /// The UDP port; 0: any.
    pub listen_port: u16,
    /// The machines at the other end.
    pub peers: Vec<WireguardPeer>,
}

/// A machine at the other end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WireguardPeer {
    /// Its public key.
    pub public_key: [u8; 32],
    /// Where it is reached; none: it dials.
    pub endpoint: Option<Endpoint>,
    /// The addresses that it has in the tunnel.
    pub allowed_ips: Vec<Subnet>,
    /// Seconds between two messages that keep the way back open; 0: none are sent.
    pub keepalive: u16,
}

/// The bytes of a key in base64, which may be a private one.
pub fn key(text: &str) -> Option<Zeroizing<[u8; 32]>> {
    let bytes = Zeroizing::new(BASE64.decode(text).ok()?);
    let key: [u8; 32] = bytes.as_slice().try_into().ok()?;
    Some(Zeroizing::new(key))
}

impl WireguardConfig {
    /// Checks and types the section `wireguard`.
    pub(in crate::config) fn read(mut tunnel: Section) -> Result<Self, ConfigError> {
        let peers = tunnel.take_all("peers");
        let said = tunnel.required("address", "write 10.99.0.9/24")?;
        let (address, prefix) = said.value.split_once('/').unwrap_or_default();
        let (Ok(address), Ok(prefix)) = (address.parse::<IpAddr>(), prefix.parse::<u8>()) else {
            return Err(said.refuse("write an address with a prefix length, such as 10.99.0.9/24"));
        };
        if prefix > if address.is_ipv4() { 32 } else { 128 } {
            return Err(said.refuse("the prefix length is too large for this address"));
        }
        let private_key = tunnel.text("private_key");
        if let Some(said) = private_key.filter(|said| key(&said.value).is_none()) {
            let why = "write a private key from wg genkey, or remove the setting to let the appliance \
                 generate one";
            return Err(said.place.refuse(why));
        }
        if peers.is_empty() || peers.len() > PARTNERS_MAX {
            let remedy = format!("list the servers as WireGuard peers, at most {PARTNERS_MAX}");
            return Err(tunnel.missing("peers", &remedy));
        }
        Ok(Self {
            address,
            prefix,
            private_key: private_key.and_then(|said| Secret::new(&said.value)),
            listen_port: short(&tunnel, "listen_port").unwrap_or(0),
            peers: peers.iter().map(peer).collect::<Result<_, _>>()?,
        })
    }
}

fn peer(peer: &Section) -> Result<WireguardPeer, ConfigError> {
    let remedy = "write the peer's public key, as printed by wg pubkey";
    let said = peer.required("public_key", remedy)?;
    let public_key = *key(&said.value).ok_or_else(|| said.refuse(remedy))?;
    let Some(networks) = peer.texts("allowed_ips").filter(|it| !it.value.is_empty()) else {
        let remedy = "list the peer's address in the tunnel, such as [\"10.99.0.1\"]";
        return Err(peer.missing("allowed_ips", remedy));
    };
    let subnet = |text: &String| {
        let subnet = text.parse::<Subnet>();
        subnet.map_err(|why| networks.place.refuse_value(text, why))
    };
    let endpoint = peer.text("endpoint");
    let endpoint = endpoint.map(|said| remote(&said.value, PORT, &said.place));
    Ok(WireguardPeer {
        public_key,
        endpoint: endpoint.transpose()?,
        allowed_ips: networks
            .value
            .iter()
            .map(subnet)
            .collect::<Result<_, _>>()?,
        keepalive: short(peer, "keepalive").unwrap_or(KEEPALIVE),
    })
}

/// A number that `keys` holds to 16 bits.
fn short(section: &Section, key: &str) -> Option<u16> {
    section.whole(key)?.value.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Place;
    use crate::config::schema::keys;
    use crate::config::syntax::json;

    const KEY: &str = "YNqHbfBQKaGvzefSSbeVs0UZnSDh8eU4gJTJmZzVZ1A=";

    fn validated(text: &str) -> Result<WireguardConfig, String> {
        let tunnel = json::read(text, &Place::top("f").key("wireguard"), keys::WIREGUARD);
        WireguardConfig::read(tunnel.unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_peer_needs_a_key_and_addresses() {
        let config = validated(&format!(
            r#"{{"address": "10.99.0.9/24", "peers": [{{"public_key": "{KEY}", "endpoint": "pg1",
            "allowed_ips": ["10.99.0.1"]}}]}}"#
        ));
        let config = config.unwrap();
        assert_eq!(
            (config.address.to_string().as_str(), config.prefix),
            ("10.99.0.9", 24)
        );
        let peer = &config.peers[0];
        assert_eq!(peer.endpoint.as_ref().unwrap().to_string(), "pg1:51820");
        assert_eq!(
            (peer.keepalive, peer.allowed_ips[0].to_string()),
            (25, "10.99.0.1/32".into())
        );
        for (text, why) in [
            (r#"{}"#, "wireguard.address: missing"),
            (r#"{"address": "10.99.0.9"}"#, "with a prefix length"),
            (
                r#"{"address": "10.99.0.9/33"}"#,
                "too large for this address",
            ),
            (r#"{"address": "10.99.0.9/24"}"#, "list the servers"),
            (
                r#"{"address": "10.99.0.9/24", "private_key": "secret-1"}"#,
                "wg genkey",
            ),
            (
                r#"{"address": "10.99.0.9/24", "peers": [{}]}"#,
                "peers[0].public_key: missing",
            ),
            (
                r#"{"address": "10.99.0.9/24", "peers": [{"public_key": "x"}]}"#,
                "wg pubkey",
            ),
        ] {
            let refused = validated(text).unwrap_err();
            assert!(
                refused.contains(why) && !refused.contains("secret-1"),
                "{refused}"
            );
        }
    }
}
