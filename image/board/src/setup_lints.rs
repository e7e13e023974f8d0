//! Finds mistakes on a card whose configuration is valid or untouched, such as a file that an editor
//! has named wrongly. A guess must never cost a vote, so none stops a card that has run before.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use pg_witness::config::{CardMistake, ClusterConfig, Config};
use pg_witness::disk::relocation::location_on_appliance;

use super::FILE;

/// The findings in the configuration of this boot.
#[derive(Default)]
pub struct CardLints {
    /// The settings with which the appliance cannot do its job.
    pub mistakes: Vec<CardMistake>,
    /// The addresses at which the servers expect it.
    pub self_addrs: Vec<Ipv4Addr>,
    data_dirs: Vec<PathBuf>,
}

impl CardLints {
    /// Checks a configuration.
    pub fn of(config: &Config) -> Self {
        let stored = |it: &ClusterConfig| {
            location_on_appliance(&it.data_dir).unwrap_or_else(|| it.data_dir.clone())
        };
        Self {
            mistakes: CardMistake::all(config),
            self_addrs: self_addrs(&config.clusters),
            data_dirs: config.clusters.iter().map(stored).collect(),
        }
    }

    /// Returns the mistake if a card without state, whose address is `own`, has a server's file. Its
    /// witness must not start: if it connected first, the server would take itself for the duplicate.
    pub fn impersonation(&self, own: Option<Ipv4Addr>) -> Option<&CardMistake> {
        let is_foreign = |host: &str| host.parse().is_ok_and(|it: Ipv4Addr| Some(it) != own);
        let mut mistakes = self.mistakes.iter();
        let found =
            mistakes.find(|it| matches!(it, CardMistake::ServersFile(host) if is_foreign(host)));
        found.filter(|_| !self.data_dirs.iter().any(|it| it.exists()))
    }
}

/// A file in this folder that may be meant as the configuration.
pub fn misnamed_file(folder: &Path) -> Option<String> {
    let names = fs::read_dir(folder).ok()?.flatten();
    let mut names = names.filter_map(|entry| entry.file_name().into_string().ok());
    names.find(|name| is_misnamed(name))
}

/// Whether it is the configuration's name with other endings. FAT ignores the case.
fn is_misnamed(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let is_of_editor = |ending| ["json", "txt", "rtf"].contains(&ending);
    let endings = name.strip_prefix("pg-witness.").filter(|_| name != FILE);
    endings.is_some_and(|endings| endings.split('.').all(is_of_editor))
}

/// The addresses that the board must have itself. With `bind_addr` one may be translated (NAT).
fn self_addrs(clusters: &[ClusterConfig]) -> Vec<Ipv4Addr> {
    let direct = clusters.iter().filter(|it| it.bind_addr.is_none());
    let addresses = direct.filter_map(|it| it.self_addr.host().parse().ok());
    addresses.collect()
}

/// Returns `true` if `self_addr` belongs to another host in the subnet of `address`. The gateway
/// and addresses outside the subnet are excluded, because they may be translated (NAT).
pub fn is_of_neighbour(
    self_addr: Ipv4Addr,
    address: Ipv4Addr,
    prefix: u8,
    gateway: Option<Ipv4Addr>,
) -> bool {
    let shared_bits = (self_addr.to_bits() ^ address.to_bits()).leading_zeros();
    (u32::from(prefix)..Ipv4Addr::BITS).contains(&shared_bits) && Some(self_addr) != gateway
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configuration_with_a_wrong_extension_is_found() {
        for (name, is_found) in [
            ("pg-witness.json.txt", true),
            ("pg-witness.txt", true),
            ("pg-witness.json.json", true),
            ("pg-witness.json.rtf", true),
            ("PG-WITNESS.JSON.TXT", true),
            ("pg-witness.json", false),
            ("PG-WITNESS.JSON", false),
            ("pg-witness.example.txt", false),
            ("pg-witness.json.bak", false),
            ("._pg-witness.json", false),
            ("pg-witness-aarch64", false),
            ("cmdline.txt", false),
        ] {
            let card = tempfile::tempdir().unwrap();
            fs::write(card.path().join(name), "").unwrap();
            let found = misnamed_file(card.path());
            assert_eq!(found.as_deref(), is_found.then_some(name), "{name}");
        }
    }

    #[test]
    fn an_address_of_the_own_network_is_not_translated() {
        let (address, gateway) = ([10, 0, 3, 57].into(), Some([10, 0, 3, 1].into()));
        for (self_addr, prefix, expected) in [
            ([10, 0, 3, 9], 24, true),
            ([10, 0, 3, 56], 24, true),
            ([10, 0, 3, 255], 24, true),
            ([10, 0, 2, 9], 23, true),
            ([10, 0, 2, 9], 24, false),
            ([10, 0, 3, 57], 24, false),
            ([10, 0, 3, 1], 24, false),
            ([10, 0, 3, 9], 32, false),
        ] {
            let found = is_of_neighbour(self_addr.into(), address, prefix, gateway);
            assert_eq!(found, expected, "{self_addr:?}/{prefix}");
        }
    }
}
