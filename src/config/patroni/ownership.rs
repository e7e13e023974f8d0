//! Chooses the owner and mode of a file with a password, so that Patroni can read it and other accounts
//! cannot, and writes such a file. Root always can, and so can `patronictl` as either of the two.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::Path;

const ROOT: u32 = 0;

/// The owner, group and permissions of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ownership {
    /// The owner's ID.
    pub user: u32,
    /// The group's ID.
    pub group: u32,
    /// The permission bits.
    pub mode: u32,
}

impl Ownership {
    /// Returns that of an existing file.
    pub fn of(metadata: &fs::Metadata) -> Self {
        Self {
            user: metadata.uid(),
            group: metadata.gid(),
            mode: metadata.mode() & 0o777,
        }
    }

    /// Returns the ownership for a file of Patroni's that has a password. `patroni` is Patroni's account, if
    /// one of its other files shows that.
    pub(super) fn restricted(self, patroni: Option<u32>, accounts: &Accounts) -> Self {
        let likely = Some(self.user).filter(|it| *it != ROOT);
        let likely = likely.or_else(|| accounts.id("postgres").map(|(user, _)| user));
        let reader = patroni.or(likely).unwrap_or(self.user);
        let members = accounts.members(self.group);
        let service = accounts.id("pg-witness").map(|(user, _)| user);
        let is_trusted = |it: &u32| [ROOT, reader].contains(it) || Some(*it) == service;
        // A group without known members may have them in a directory service.
        let is_group_trusted = !members.is_empty() && members.iter().all(is_trusted);
        let is_private = self.mode & 0o007 == 0 && (self.mode & 0o070 == 0 || is_group_trusted);
        // Patroni may have relied on an ACL, which the new file does not have.
        let is_readable = patroni
            .is_none_or(|it| it == self.user || (self.mode & 0o040 != 0 && members.contains(&it)));
        if is_private && is_readable {
            return self;
        }
        Self {
            user: reader,
            mode: 0o600,
            ..self
        }
    }

    /// Replaces the file at `path` atomically. No other account can open the new one meanwhile.
    ///
    /// # Errors
    /// The file cannot be written, or given to its owner.
    pub fn write(self, path: &Path, text: &str) -> io::Result<()> {
        let fresh = path.with_added_extension("new");
        // A leftover may be open in another process, or be a link.
        let _ = fs::remove_file(&fresh);
        let mut options = File::options();
        let mut file = options
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&fresh)?;
        fchown(&file, Some(self.user), Some(self.group))?;
        file.set_permissions(fs::Permissions::from_mode(self.mode))?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&fresh, path)
    }
}

/// The local accounts and groups.
pub struct Accounts {
    passwd: String,
    groups: String,
}

impl Accounts {
    /// Reads `/etc/passwd` and `/etc/group`.
    pub fn of_host() -> Self {
        let read = |file| fs::read_to_string(file).unwrap_or_default();
        Self {
            passwd: read("/etc/passwd"),
            groups: read("/etc/group"),
        }
    }

    /// Returns the name, the ID and the primary group of each account.
    fn all(&self) -> impl Iterator<Item = (&str, u32, u32)> {
        self.passwd.lines().filter_map(|line| {
            let mut fields = line.split(':');
            let (name, user) = (fields.next()?, fields.nth(1)?.parse().ok()?);
            Some((name, user, fields.next()?.parse().ok()?))
        })
    }

    /// Returns the ID and the primary group of an account.
    pub fn id(&self, name: &str) -> Option<(u32, u32)> {
        let (_, user, group) = self.all().find(|it| it.0 == name)?;
        Some((user, group))
    }

    /// Returns the name of an account, or else its ID.
    pub fn name(&self, user: u32) -> String {
        let found = self.all().find(|it| it.1 == user);
        found.map_or_else(|| user.to_string(), |it| it.0.into())
    }

    /// Returns the members of a group. One that is not a local account has the ID `u32::MAX`.
    fn members(&self, group: u32) -> Vec<u32> {
        let listed = self.groups.lines().filter_map(|line| {
            let mut fields = line.split(':').skip(2);
            (fields.next()?.parse() == Ok(group)).then_some(fields.next()?)
        });
        let listed = listed
            .flat_map(|it| it.split(','))
            .filter(|it| !it.is_empty());
        let listed = listed.map(|name| self.id(name).map_or(u32::MAX, |(user, _)| user));
        let primary = self.all().filter(|it| it.2 == group).map(|it| it.1);
        primary.chain(listed).collect()
    }
}

/// Returns the owner of the first of `paths` that exists and does not belong to root.
pub(super) fn first_owner<'a>(paths: impl IntoIterator<Item = &'a Path>) -> Option<u32> {
    let mut owners = paths.into_iter().filter_map(|it| it.metadata().ok());
    owners.find(|it| it.uid() != ROOT).map(|it| it.uid())
}

/// Returns `true` if a line of this YAML, or a comment, may set a password: as a key, or in a URL.
pub(super) fn has_password(text: &str) -> bool {
    text.lines().any(|line| {
        let mut keys = line.split("password").skip(1);
        keys.any(|rest| {
            rest.trim_start_matches(['"', '\'', ' '])
                .starts_with([':', '='])
        }) || line.split_once("://").is_some_and(|it| it.1.contains('@'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_stays_readable_for_patroni_and_for_no_other_account() {
        let accounts = Accounts {
            passwd: "root:x:0:0:::\npostgres:x:5:5:::\npatroni:x:6:100:::\nalice:x:7:100:::\n"
                .into(),
            groups: "postgres:x:5:\nusers:x:100:\ndba:x:8:postgres,bob\n".into(),
        };
        for (before, patroni, after) in [
            ((5, 5, 0o644), Some(5), (5, 5, 0o600)),
            ((0, 0, 0o644), Some(6), (6, 0, 0o600)),
            ((7, 100, 0o664), Some(5), (5, 100, 0o600)),
            // The group has other members, or may have them.
            ((6, 100, 0o640), Some(6), (6, 100, 0o600)),
            ((0, 8, 0o640), Some(5), (5, 8, 0o600)),
            ((5, 9, 0o640), Some(5), (5, 9, 0o600)),
            // Only an ACL can have let Patroni read this.
            ((0, 0, 0o640), Some(5), (5, 0, 0o600)),
            ((0, 5, 0o640), Some(5), (0, 5, 0o640)),
            ((5, 100, 0o400), Some(5), (5, 100, 0o400)),
            // Patroni's account is unknown.
            ((6, 100, 0o644), None, (6, 100, 0o600)),
            ((0, 0, 0o644), None, (5, 0, 0o600)),
            ((0, 0, 0o600), None, (0, 0, 0o600)),
        ] {
            let of = |(user, group, mode)| Ownership { user, group, mode };
            let found = of(before).restricted(patroni, &accounts);
            assert_eq!(found, of(after), "{before:?} {patroni:?}");
        }
    }

    #[test]
    fn password_is_found_in_keys_comments_and_urls() {
        for (text, expected) in [
            ("raft:\n  password: a", true),
            ("{\"password\" : \"a\"}", true),
            ("#   password: a", true),
            ("- host all all all ldap ldapurl=ldap://a", false),
            ("primary_conninfo: host=a password=b", true),
            ("# url: http://u:p@etcd", true),
            ("password_encryption: scram-sha-256", false),
        ] {
            assert_eq!(has_password(text), expected, "{text}");
        }
    }
}
