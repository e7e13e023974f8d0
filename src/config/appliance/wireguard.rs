//! The section `wireguard` of `appliance`: an encrypted tunnel to the data nodes.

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

/// The default port of a peer.
const PORT: u16 = 51_820;

/// The default interval in seconds between keepalives, which preserve a NAT mapping.
const KEEPALIVE: u16 = 25;

/// A WireGuard interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WireguardConfig {
    /// The address of this machine in the tunnel.
    pub address: IpAddr,
    /// The prefix length of the tunnel's network.
    pub prefix: u8,
    /// The private key in base64. With `None`, the appliance generates one.
    pub private_key: Option<Secret>,
    /// The UDP port, or 0 for any port.
    pub listen_port: u16,
    /// The hosts at the other end of the tunnel.
    pub peers: Vec<WireguardPeer>,
}

/// A host at the other end of the tunnel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WireguardPeer {
    /// The peer's public key.
    pub public_key: [u8; 32],
    /// The peer's address. With `None`, the peer must initiate the connection.
    pub endpoint: Option<Endpoint>,
    /// The peer's addresses in the tunnel.
    pub allowed_ips: Vec<Subnet>,
    /// The interval in seconds between keepalives, which keep the return path open. 0 disables
    /// them.
    pub keepalive: u16,
}

/// Decodes a base64 key. The result is zeroized on drop, because the key may be private.
pub fn key(text: &str) -> Option<Zeroizing<[u8; 32]>> {
    let bytes = Zeroizing::new(BASE64.decode(text).ok()?);
    let key: [u8; 32] = bytes.as_slice().try_into().ok()?;
    Some(Zeroizing::new(key))
}

impl WireguardConfig {
    /// Validates the section `wireguard`.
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

/// Returns a number that the schema in `keys` limits to 16 bits.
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
