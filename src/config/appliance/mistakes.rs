//! Finds settings that are valid, and with which an appliance cannot do its job. `check-config` fails
//! for them, and the appliance's report names them.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use super::ApplianceConfig;
use super::addressing::Addressing;
use crate::config::values::address::{ip, is_loopback};
use crate::config::{ClusterConfig, Config};

/// A mistake in `pg-witness.json`. It is displayed with its remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CardMistake {
    /// The file is that of the database server at this host.
    ServersFile(String),
    /// This partner is outside the static address's network, and there is no gateway.
    NoGateway(Ipv4Addr),
}

impl CardMistake {
    /// Returns the mistakes of a configuration that is read for an appliance.
    pub fn all(config: &Config) -> Vec<Self> {
        let clusters = config
            .clusters
            .iter()
            .filter(|it| it.commands.are_for_a_board());
        let of_each = clusters.filter_map(|it| Self::of(config.appliance.as_ref()?, it));
        of_each.collect()
    }

    /// Returns the mistake in one cluster, if there is one.
    fn of(card: &ApplianceConfig, cluster: &ClusterConfig) -> Option<Self> {
        servers_file(card, cluster).or_else(|| no_gateway(card, cluster))
    }
}

/// No Patroni runs on an appliance, so nothing could use an `etcd3` port on its loopback interface. A
/// copy that has been given the appliance's own address works nevertheless.
fn servers_file(card: &ApplianceConfig, cluster: &ClusterConfig) -> Option<CardMistake> {
    let host = cluster.self_addr.host();
    let is_adapted = cluster.bind_addr.is_some()
        || matches!(card.ipv4, Addressing::Static { address, .. } if ip(host) == Some(address.into()));
    (is_loopback(&cluster.etcd3.as_ref()?.listen.host) && !is_adapted)
        .then(|| CardMistake::ServersFile(host.into()))
}

/// IPv6 is not checked, because a router can advertise itself.
fn no_gateway(card: &ApplianceConfig, cluster: &ClusterConfig) -> Option<CardMistake> {
    let (
        Addressing::Static {
            address,
            prefix,
            gateway: None,
        },
        None,
    ) = (card.ipv4, &card.wireguard)
    else {
        return None;
    };
    let is_distant =
        |it: Ipv4Addr| (it.to_bits() ^ address.to_bits()).leading_zeros() < prefix.into();
    cluster
        .partner_addrs
        .iter()
        .find_map(|it| match ip(it.host())? {
            IpAddr::V4(partner) if is_distant(partner) => Some(CardMistake::NoGateway(partner)),
            _ => None,
        })
}

impl fmt::Display for CardMistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ServersFile(host) => write!(
                f,
                "pg-witness.json is the file of a database server: it has the self_addr {host} and a section etcd3. Use the file in the witness's directory instead."
            ),
            Self::NoGateway(partner) => write!(
                f,
                "The appliance has no gateway: the server {partner} is outside the network of its static address. Set \"gateway\" in the section \"appliance\" of pg-witness.json to the router's address."
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{self, ConfigSource, Env, ON_A_BOARD};

    fn mistakes(appliance: &str, more: &str, env: &Env) -> Vec<CardMistake> {
        let file = tempfile::NamedTempFile::new().unwrap();
        let cluster =
            r#""name": "a", "self_addr": "10.0.3.9:2222", "partner_addrs": ["10.0.1.1:2222"]"#;
        let text =
            format!(r#"{{"appliance": {{{appliance}}}, "clusters": [{{{cluster}{more}}}]}}"#);
        std::fs::write(&file, text).unwrap();
        let source = ConfigSource::named(Some(file.path().into()));
        CardMistake::all(&config::load(&source, env).unwrap())
    }

    #[test]
    fn only_settings_that_cannot_work_on_an_appliance_are_mistakes() {
        const ETCD3: &str = r#", "etcd3": {"listen": "127.0.0.1:2379"}"#;
        let on_card = Env::default().with(ON_A_BOARD, "1");
        for (appliance, more, expected) in [
            ("", "", None),
            ("", ETCD3, Some(CardMistake::ServersFile("10.0.3.9".into()))),
            (r#""address": "10.0.3.9/16""#, ETCD3, None),
            (
                r#""address": "10.0.3.9/24""#,
                "",
                Some(CardMistake::NoGateway([10, 0, 1, 1].into())),
            ),
            (
                r#""address": "10.0.3.9/24", "gateway": "10.0.3.1""#,
                "",
                None,
            ),
        ] {
            assert_eq!(
                mistakes(appliance, more, &on_card),
                Vec::from_iter(expected)
            );
            assert_eq!(mistakes(appliance, more, &Env::default()), []);
        }
    }
}
