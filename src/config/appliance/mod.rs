//! The section `appliance` of pg-witness's JSON file, which configures the host of the appliance
//! image (`image/board`). Any laptop can edit that file on the SD card. On other hosts the section
//! does not configure the host, but still selects the appliance's defaults for `data_dir` and
//! `http`.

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

/// The mount point of the data partition, and the default directory for all state.
pub const DATA: &str = "/data";

/// The NTP server that is used if neither the file nor DHCP names one. The NTP pool requires
/// vendors to use their own zone, which they set when they build an image.
const NTP_DEFAULT: &str = match option_env!("PG_WITNESS_DEFAULT_NTP") {
    Some(server) if !server.is_empty() => server,
    _ => "pool.ntp.org",
};

/// Longest text of `factory_reset`.
const OCCASION_BYTES_MAX: usize = 64;

/// The host settings of an appliance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApplianceConfig {
    /// The host name, for the DHCP server and the console.
    pub hostname: String,
    /// The IPv4 address.
    pub ipv4: Addressing<Ipv4Addr>,
    /// The IPv6 address.
    pub ipv6: Addressing<Ipv6Addr>,
    /// The name servers. If the list is empty, those from DHCP are used.
    pub dns: Vec<IpAddr>,
    /// The time source.
    pub ntp: Ntp,
    /// The settings for automatic updates.
    pub update: UpdateConfig,
    /// The WireGuard tunnel to the data nodes.
    pub wireguard: Option<WireguardConfig>,
    /// Enables mDNS responses for `HOSTNAME.local`.
    pub mdns: bool,
    /// Each new value erases the appliance's stored state once.
    pub factory_reset: Option<String>,
}

/// The time source of an appliance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ntp {
    /// The servers from DHCP, or else this default server.
    Automatic(&'static str),
    /// These servers. An empty list disables NTP.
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

/// Validates the section `appliance`, which environment variables override. Returns `None` if the
/// section is absent and this host is not an appliance.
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

/// Validates `factory_reset`: any short string, which distinguishes one reset from the next.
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

/// Returns an appliance's defaults for the status page: read-only access for every client, over
/// IPv4 and IPv6.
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
    use std::assert_matches;

    use super::*;
    use crate::config::Place;
    use crate::config::schema::keys;
    use crate::config::syntax::json;

    #[test]
    fn the_example_on_the_card_is_accepted() {
        let text = include_str!("../../../image/card/pg-witness.example.txt");
        // In the example, a comment follows two spaces or is deeply indented.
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
        assert_matches!(
            (machine.ipv4, machine.ipv6),
            (Addressing::Static { .. }, Addressing::Static { .. })
        );
        assert_eq!(config.http.unwrap().listen, page().listen);
    }

    #[test]
    fn factory_reset_requires_a_short_printable_value() {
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
    fn kernel_command_line_overrides_the_file() {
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
        assert_matches!(config.ipv4, Addressing::Static { prefix: 24, .. });
        assert_eq!(
            config.ntp,
            Ntp::Servers(vec!["10.0.3.1".into(), "10.0.3.2".into()])
        );
        assert_eq!(read(&mut file("{}"), &Env::default()).unwrap(), None);
    }
}
