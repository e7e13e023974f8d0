//! The machine itself, where it is ours (`image/board`): the section
//! `appliance` of our own file, which any laptop can edit on the card. On other
//! machines the section may stand there and means nothing.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use self::addressing::Addressing;
use self::update::UpdateConfig;
use self::wireguard::WireguardConfig;
use super::error::{ConfigError, Located};
use super::schema::section::Section;
use super::source::env::Env;
use super::source::variables::{self, ON_A_BOARD};
use super::values::list::each;
use crate::util::limits::{HOST_BYTES_MAX, SERVERS_MAX};

pub(super) mod addressing;
pub(super) mod card;
pub(super) mod mistakes;
pub(super) mod salvage;
pub(super) mod update;
pub(super) mod wireguard;

/// Where the data partition is mounted: the folder of all state unless the file
/// says another.
pub const DATA: &str = "/data";

/// Asked for the time when neither the file nor the network names a server. Who sells images
/// builds them with a name of their own, as the pool asks.
const NTP_DEFAULT: &str = match option_env!("PG_WITNESS_DEFAULT_NTP") {
    Some(server) if !server.is_empty() => server,
    _ => "pool.ntp.org",
};

/// Longest text of `factory_reset`.
const OCCASION_BYTES_MAX: usize = 64;

/// How the machine is to be set up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApplianceConfig {
    /// Its name, for the DHCP server and the console.
    pub hostname: String,
    /// Its IPv4 address.
    pub ipv4: Addressing<Ipv4Addr>,
    /// Its IPv6 address.
    pub ipv6: Addressing<Ipv6Addr>,
    /// The name servers; none: those that DHCP names.
    pub dns: Vec<IpAddr>,
    /// Where the time comes from.
    pub ntp: Ntp,
    /// Which new versions of the program are taken.
    pub update: UpdateConfig,
    /// The encrypted line to the data nodes.
    pub wireguard: Option<WireguardConfig>,
    /// Whether `HOSTNAME.local` is answered for.
    pub mdns: bool,
    /// Everything that the machine has stored is erased once for each text that stands here.
    pub factory_reset: Option<String>,
}

/// Where the time comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ntp {
    /// From the servers that DHCP names, else from the public pool.
    Automatic(&'static str),
    /// From these servers, none of them: not at all.
    Servers(Vec<String>),
}

impl Default for ApplianceConfig {
    fn default() -> Self {
        Self {
            hostname: "pg-witness".into(),
            ipv4: Addressing::Automatic,
            ipv6: Addressing::Automatic,
            dns: Vec::new(),
            ntp: Ntp::Automatic(NTP_DEFAULT),
            update: UpdateConfig::default(),
            wireguard: None,
            mdns: false,
            factory_reset: None,
        }
    }
}

/// Checks and types the section `appliance` of a file, with the variables over it. None where the
/// machine is not ours.
pub(super) fn read(top: &mut Section, env: &Env) -> Result<Option<ApplianceConfig>, ConfigError> {
    if !top.has("appliance") && env.text(ON_A_BOARD)?.is_none() {
        return Ok(None);
    }
    let mut card = top.take("appliance");
    variables::overlay(&mut card, env)?;
    let tunnel = card.take_all("wireguard").pop();
    let default = ApplianceConfig::default();
    Ok(Some(ApplianceConfig {
        hostname: card
            .text("hostname")
            .map_or(Ok(default.hostname), hostname)?,
        ipv4: Addressing::parse(card.text("address"), card.text("gateway"), "dhcp")?,
        ipv6: Addressing::parse(card.text("address6"), card.text("gateway6"), "auto")?,
        dns: each(card.texts("dns"), SERVERS_MAX, name_server)?,
        ntp: match card.texts("ntp") {
            None => default.ntp,
            servers => Ntp::Servers(each(servers, SERVERS_MAX, time_server)?),
        },
        update: UpdateConfig::read(&card)?,
        wireguard: tunnel.map(WireguardConfig::read).transpose()?,
        mdns: card.flag("mdns").unwrap_or(default.mdns),
        factory_reset: card.text("factory_reset").map(occasion).transpose()?,
    }))
}

fn name_server(text: &str) -> Result<IpAddr, &'static str> {
    let address = text.parse();
    address.map_err(|_| "write an IP address such as 10.0.0.1")
}

fn time_server(text: &str) -> Result<String, &'static str> {
    match (1..=HOST_BYTES_MAX).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_graphic()) {
        true => Ok(text.to_owned()),
        false => Err("write a host name or an IP address, without a port"),
    }
}

fn hostname(said: &Located<String>) -> Result<String, ConfigError> {
    let name = &said.value;
    let label = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b == b'-')
    };
    said.check_length(63)?;
    if name.split('.').all(label) {
        return Ok(name.clone());
    }
    let why = "a host name may contain only letters, digits and hyphens, such as witness-c";
    Err(said.refuse(why))
}

/// Any short text, by which one factory reset is told from the next.
fn occasion(said: &Located<String>) -> Result<String, ConfigError> {
    let text = said.value.trim();
    said.place
        .with(text.to_owned())
        .check_length(OCCASION_BYTES_MAX)?;
    if !text.is_empty() && !text.contains(char::is_control) {
        return Ok(text.into());
    }
    let why = "write a short text, such as today's date; each new value erases the appliance's stored \
         state once";
    Err(said.refuse(why))
}

/// The page's default on a card: for everybody to read, by IPv4 and IPv6, changing
/// nothing.
pub fn page() -> super::HttpConfig {
    super::HttpConfig {
        listen: super::Bind {
            host: "::".into(),
            port: super::http::PORT,
        },
        read_only: true,
        ..super::HttpConfig::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Place;
    use crate::config::schema::keys;
    use crate::config::syntax::json;

    #[test]
    fn the_example_on_the_card_is_accepted() {
        let text = include_str!("../../../image/card/pg-witness.example.txt");
        // Comments stand behind two blanks, or far to the right.
        let code = |line: &str| {
            let trimmed = line.trim_start();
            let near = line.len() - trimmed.len() < 10;
            let before = trimmed.split("  ").next().filter(|_| near);
            before.unwrap_or_default().to_owned()
        };
        let start = text.find("\n{\n").unwrap();
        let end = text.find("\n}\n").unwrap();
        let json: String = text[start..end + 2].lines().map(code).collect();

        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("pg-witness.json");
        std::fs::write(&file, json).unwrap();
        let source = crate::config::ConfigSource {
            file: Some(file),
            ..crate::config::ConfigSource::default()
        };
        let env: Env = [(ON_A_BOARD, "1")].into_iter().collect();
        let config = crate::config::load(&source, &env).unwrap();
        let machine = config.appliance.unwrap();
        assert_eq!(machine.hostname, "witness-c");
        assert!(matches!(
            (machine.ipv4, machine.ipv6),
            (Addressing::Static { .. }, Addressing::Static { .. })
        ));
        assert_eq!(config.http.unwrap().listen, page().listen);
    }

    #[test]
    fn a_factory_reset_has_a_text_of_its_own() {
        assert_eq!(occasion(&" 2026-12-20 ".into()).unwrap(), "2026-12-20");
        for wrong in ["", " ", "a\nb"] {
            let refused = occasion(&wrong.into()).unwrap_err().to_string();
            assert!(refused.contains("today's date"), "{refused}");
        }
        let too_long = "x".repeat(OCCASION_BYTES_MAX + 1);
        let refused = occasion(&too_long.as_str().into()).unwrap_err().to_string();
        assert!(refused.contains("the limit of 64 bytes"), "{refused}");
    }

    #[test]
    fn the_kernels_command_line_goes_over_the_file() {
        let file = |text| json::read(text, &Place::top("t"), keys::FILE).unwrap();
        let mut top = file(r#"{"appliance": {"hostname": "from-the-file"}}"#);
        let env: Env = [
            (ON_A_BOARD, "1"),
            ("PG_WITNESS_HOSTNAME", "from-the-kernel"),
            ("PG_WITNESS_ADDRESS", "10.0.3.9/24"),
            ("PG_WITNESS_NTP", "10.0.3.1,10.0.3.2"),
        ]
        .into_iter()
        .collect();
        let config = read(&mut top, &env).unwrap().unwrap();
        assert_eq!(config.hostname, "from-the-kernel");
        assert!(matches!(config.ipv4, Addressing::Static { prefix: 24, .. }));
        assert_eq!(
            config.ntp,
            Ntp::Servers(vec!["10.0.3.1".into(), "10.0.3.2".into()])
        );
        assert_eq!(read(&mut file("{}"), &Env::default()).unwrap(), None);
    }
}
