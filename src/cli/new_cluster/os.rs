//! The operating systems that `new-cluster` supports, and what their packages provide. Pure.

use std::fmt;
use std::ops::RangeInclusive;

/// The release that is installed from PyPI where the distribution has no suitable one.
pub(super) const PINNED_PATRONI: &str = "4.1.6";

/// The values of `--postgresql`. The upper bound is the newest that [`PINNED_PATRONI`] supports.
pub(super) const POSTGRESQL_VERSIONS: RangeInclusive<u8> = 14..=19;

/// The supported systems, for messages.
pub(super) const SUPPORTED: &str = "Debian 12, Ubuntu 22.04, RHEL 9 and their later releases";

/// The default major version of PostgreSQL from each release on. A family's first row is its oldest
/// supported release.
const DEFAULT_VERSIONS: [(Family, Release, u8); 8] = [
    (Family::Debian, (12, 0), 15),
    (Family::Debian, (13, 0), 17),
    (Family::Debian, (14, 0), 19),
    (Family::Ubuntu, (22, 4), 14),
    (Family::Ubuntu, (24, 4), 16),
    (Family::Ubuntu, (25, 4), 17),
    (Family::Ubuntu, (26, 4), 18),
    (Family::Rhel, (9, 0), 17),
];

/// The year and month of an Ubuntu release, and otherwise the major version and 0.
type Release = (u8, u8);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    Debian,
    Ubuntu,
    Rhel,
}

impl Family {
    /// Ubuntu precedes Debian, because its `ID_LIKE` names Debian too.
    const ALL: [Self; 3] = [Self::Ubuntu, Self::Debian, Self::Rhel];

    /// Returns the name in `--os`, which is also `ID` or a word of `ID_LIKE` in `/etc/os-release`.
    pub(super) fn id(self) -> &'static str {
        match self {
            Self::Debian => "debian",
            Self::Ubuntu => "ubuntu",
            Self::Rhel => "rhel",
        }
    }
}

/// A supported release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Distribution {
    pub(super) family: Family,
    release: Release,
    /// The default major version.
    pub(super) postgresql: u8,
}

impl Distribution {
    /// The system without `--os`, on a host that is not one of the servers.
    pub(super) const DEFAULT: Self = {
        let [(family, release, postgresql), ..] = DEFAULT_VERSIONS;
        Self {
            family,
            release,
            postgresql,
        }
    };

    /// `version` has the form of `VERSION_ID`, such as 13, 9.4 or 24.04.
    fn new(family: Family, version: &str) -> Option<Self> {
        let numbers = version.split('.').map(|it| it.parse().ok());
        let numbers: Vec<u8> = numbers.collect::<Option<_>>()?;
        let release = match (family, numbers.as_slice()) {
            (Family::Ubuntu, &[year, month @ (4 | 10), ..]) => (year, month),
            (Family::Debian | Family::Rhel, &[major @ ..100, ..]) => (major, 0),
            _ => return None,
        };
        let (.., postgresql) = DEFAULT_VERSIONS
            .into_iter()
            .rfind(|&(of, since, _)| of == family && since <= release)?;
        Some(Self {
            family,
            release,
            postgresql,
        })
    }

    /// Parses a value of `--os`, such as `ubuntu-24.04`.
    pub(super) fn named(name: &str) -> Option<Self> {
        let (id, version) = name.split_once('-')?;
        Self::new(Family::ALL.into_iter().find(|it| it.id() == id)?, version)
    }

    /// Returns the distribution that this text of `/etc/os-release` describes.
    pub(super) fn of_host(os_release: &str) -> Option<Self> {
        let value = |key: &str| {
            let found = os_release.lines().find_map(|it| it.strip_prefix(key));
            found.unwrap_or_default().trim_matches(['"', '\''])
        };
        // Oracle Linux is a rebuild of RHEL, but its ID_LIKE names only Fedora.
        let id = Some(value("ID="))
            .filter(|it| *it != "ol")
            .unwrap_or("rhel");
        let ids = Vec::from_iter(value("ID_LIKE=").split(' ').chain([id]));
        let family = Family::ALL.into_iter().find(|it| ids.contains(&it.id()))?;
        Self::new(family, value("VERSION_ID="))
    }

    /// Returns the start of `VERSION_ID`.
    pub(super) fn version(self) -> String {
        match self.release {
            (major, 0) => major.to_string(),
            (year, month) => format!("{year}.{month:02}"),
        }
    }

    fn is(self, family: Family, major: u8) -> bool {
        (self.family, self.release) == (family, (major, 0))
    }

    /// Returns `true` if `tests/release/packages/test_new_cluster.py` installs this combination.
    pub(super) fn is_tested_with(self, postgresql: u8) -> bool {
        (self.is(Family::Debian, 12) || self.is(Family::Debian, 13))
            && postgresql == self.postgresql
    }

    /// Returns `true` if the distribution's Patroni is known to be 4.0.6 or later, and to support
    /// this major version.
    pub(super) fn has_patroni_for(self, postgresql: u8) -> bool {
        self.is(Family::Debian, 13) && postgresql <= 18
    }

    /// Returns `true` if `dnf module` selects the version of Red Hat's PostgreSQL.
    pub(super) fn has_modules(self) -> bool {
        self.is(Family::Rhel, 9)
    }

    /// Returns the home directory of the user `postgres`.
    pub(super) fn postgres_home(self) -> &'static str {
        match self.family {
            Family::Debian | Family::Ubuntu => "/var/lib/postgresql",
            Family::Rhel => "/var/lib/pgsql",
        }
    }

    pub(super) fn bin_dir(self, postgresql: u8) -> String {
        match self.family {
            Family::Debian | Family::Ubuntu => format!("/usr/lib/postgresql/{postgresql}/bin"),
            Family::Rhel => format!("/usr/pgsql-{postgresql}/bin"),
        }
    }
}

impl fmt::Display for Distribution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let title = match self.family {
            Family::Debian => "Debian",
            Family::Ubuntu => "Ubuntu",
            Family::Rhel => "RHEL",
        };
        write!(f, "{title} {}", self.version())
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::cli::new_cluster::script::FUNCTIONS;

    /// `ID`, `ID_LIKE` and `VERSION_ID`, and the value of `--os`.
    const HOSTS: [(&str, &str, &str, Option<&str>); 17] = [
        ("debian", "", "12", Some("debian-12")),
        ("raspbian", "debian", "13", Some("debian-13")),
        ("debian", "", "15", Some("debian-15")),
        ("ubuntu", "debian", "22.04", Some("ubuntu-22.04")),
        ("pop", "ubuntu debian", "24.04", Some("ubuntu-24.04")),
        ("ubuntu", "debian", "28.10", Some("ubuntu-28.10")),
        ("rocky", "rhel centos", "9.4", Some("rhel-9")),
        ("ol", "fedora", "9.5", Some("rhel-9")),
        ("rhel", "centos fedora", "10.1", Some("rhel-10")),
        ("debian", "", "11", None),
        ("debian", "", "120", None),
        ("debian", "", "", None),
        ("ubuntu", "debian", "20.04", None),
        ("linuxmint", "ubuntu debian", "22.1", None),
        ("kali", "debian", "2012.1", None),
        ("rhel", "fedora", "8.10.0", None),
        ("sles", "suse", "15.6", None),
    ];

    #[test]
    fn generator_and_script_identify_the_same_systems() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let functions = FUNCTIONS.replace("/etc/os-release", file.path().to_str().unwrap());
        for (id, like, version, name) in HOSTS {
            let text = format!("VERSION_ID=\"{version}\"\nID={id}\nID_LIKE='{like}'\n");
            let found = Distribution::of_host(&text);
            assert_eq!(
                found,
                name.map(|it| Distribution::named(it).unwrap()),
                "{text}"
            );
            std::fs::write(&file, &text).unwrap();
            for os in HOSTS.iter().filter_map(|it| Distribution::named(it.3?)) {
                let script = format!("{functions}is_system {} {}", os.family.id(), os.version());
                let status = Command::new("sh").arg("-c").arg(script).status().unwrap();
                assert_eq!(status.success(), found == Some(os), "{os}: {text}");
            }
        }
    }
}
