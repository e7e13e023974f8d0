//! The operating systems that `new-cluster` supports, and what their packages provide. Pure.

use std::ops::RangeInclusive;

use crate::cli::options::OS_NAMES;

/// The release that is installed from PyPI where the distribution's is older than 4.0.6.
pub(super) const PINNED_PATRONI: &str = "4.1.6";

/// The values of `--postgresql`. The upper bound is the newest that [`PINNED_PATRONI`] supports.
pub(super) const POSTGRESQL_VERSIONS: RangeInclusive<u8> = 14..=18;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PackageManager {
    Apt,
    Dnf,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Distribution {
    pub(super) title: &'static str,
    /// `ID` or a word of `ID_LIKE` in `/etc/os-release`, and the start of `VERSION_ID`.
    pub(super) release: (&'static str, &'static str),
    pub(super) packages: PackageManager,
    /// The default major version. With apt, it is the only one that needs no PGDG repository.
    pub(super) postgresql: u8,
    /// `true` if the distribution packages Patroni 4.0.6 or later.
    pub(super) has_safe_patroni: bool,
    /// `true` if `tests/release/packages/test_new_cluster.py` runs the commands for the default PostgreSQL.
    pub(super) is_tested: bool,
}

const DEBIAN_12: Distribution = Distribution {
    title: "Debian 12",
    release: ("debian", "12"),
    packages: PackageManager::Apt,
    postgresql: 15,
    has_safe_patroni: false,
    is_tested: true,
};

/// The distributions in the order of [`OS_NAMES`].
static DISTRIBUTIONS: [Distribution; OS_NAMES.len()] = [
    DEBIAN_12,
    Distribution {
        title: "Debian 13",
        release: ("debian", "13"),
        packages: PackageManager::Apt,
        postgresql: 17,
        has_safe_patroni: true,
        is_tested: true,
    },
    Distribution {
        title: "Ubuntu 24.04",
        release: ("ubuntu", "24.04"),
        packages: PackageManager::Apt,
        postgresql: 16,
        has_safe_patroni: false,
        is_tested: false,
    },
    Distribution {
        title: "RHEL 9",
        release: ("rhel", "9"),
        packages: PackageManager::Dnf,
        postgresql: 17,
        has_safe_patroni: false,
        is_tested: false,
    },
];

impl Distribution {
    /// Returns the distribution for one of [`OS_NAMES`], or the default.
    pub(super) fn named(name: Option<&str>) -> &'static Self {
        let mut all = OS_NAMES.into_iter().zip(&DISTRIBUTIONS);
        let found = all.find(|(known, _)| Some(*known) == name);
        found.map_or(&DEBIAN_12, |(_, distribution)| distribution)
    }

    /// Returns the distribution that this text of `/etc/os-release` describes.
    pub(super) fn of_host(os_release: &str) -> Option<&'static Self> {
        let value = |key: &str| {
            let found = os_release.lines().find_map(|it| it.strip_prefix(key));
            found.unwrap_or_default().trim_matches(['"', '\''])
        };
        // Oracle Linux is a rebuild of RHEL, but its ID_LIKE names only Fedora.
        let id = Some(value("ID="))
            .filter(|it| *it != "ol")
            .unwrap_or("rhel");
        let ids = Vec::from_iter(value("ID_LIKE=").split(' ').chain([id]));
        let version = format!("{}.", value("VERSION_ID="));
        DISTRIBUTIONS.iter().find(|it| {
            ids.contains(&it.release.0) && version.starts_with(&format!("{}.", it.release.1))
        })
    }

    /// Returns the home directory of the user `postgres`.
    pub(super) fn postgres_home(&self) -> &'static str {
        match self.packages {
            PackageManager::Apt => "/var/lib/postgresql",
            PackageManager::Dnf => "/var/lib/pgsql",
        }
    }

    pub(super) fn bin_dir(&self, postgresql: u8) -> String {
        match self.packages {
            PackageManager::Apt => format!("/usr/lib/postgresql/{postgresql}/bin"),
            PackageManager::Dnf => format!("/usr/pgsql-{postgresql}/bin"),
        }
    }
}
