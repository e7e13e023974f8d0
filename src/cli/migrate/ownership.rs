//! Chooses the owner and mode of a file with a password, so that Patroni can read it and other accounts
//! cannot. Root always can, and so can `patronictl` as either of the two.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::host::file::Ownership;
use crate::util::accounts::Accounts;

const ROOT: u32 = 0;

/// Returns the ownership for a file of Patroni's that has a password. `patroni` is Patroni's account, if
/// one of its other files shows that.
pub(super) fn restricted(
    present: Ownership,
    patroni: Option<u32>,
    accounts: &Accounts,
) -> Ownership {
    let likely = Some(present.user).filter(|it| *it != ROOT);
    let likely = likely.or_else(|| accounts.id("postgres").map(|(user, _)| user));
    let reader = patroni.or(likely).unwrap_or(present.user);
    let members = accounts.members(present.group);
    let service = accounts.id("pg-witness").map(|(user, _)| user);
    let is_trusted = |it: &u32| [ROOT, reader].contains(it) || Some(*it) == service;
    // A group without known members may have them in a directory service.
    let is_group_trusted = !members.is_empty() && members.iter().all(is_trusted);
    let is_private = present.mode & 0o007 == 0 && (present.mode & 0o070 == 0 || is_group_trusted);
    // Patroni may have relied on an ACL, which the new file does not have.
    let is_readable = patroni.is_none_or(|it| {
        it == present.user || (present.mode & 0o040 != 0 && members.contains(&it))
    });
    if is_private && is_readable {
        return present;
    }
    Ownership {
        user: reader,
        mode: 0o600,
        ..present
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
            let found = restricted(of(before), patroni, &accounts);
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
