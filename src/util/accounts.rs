//! Reads the accounts and groups of this host. A static binary cannot ask a directory service.

use std::fs;

/// The local accounts and groups.
pub struct Accounts {
    /// The text of `/etc/passwd`.
    pub passwd: String,
    /// The text of `/etc/group`.
    pub groups: String,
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
    pub fn all(&self) -> impl Iterator<Item = (&str, u32, u32)> {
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

    /// Returns the ID of each group with the name of each account that it lists.
    pub fn memberships(&self) -> impl Iterator<Item = (u32, &str)> {
        let groups = self.groups.lines().filter_map(|line| {
            let mut fields = line.split(':').skip(2);
            Some((fields.next()?.parse().ok()?, fields.next()?))
        });
        let pairs = groups.flat_map(|(id, names)| names.split(',').map(move |it| (id, it)));
        pairs.filter(|it| !it.1.is_empty())
    }

    /// Returns the members of a group. One that is not a local account has the ID `u32::MAX`.
    pub fn members(&self, group: u32) -> Vec<u32> {
        let listed = self.memberships().filter(|it| it.0 == group);
        let listed = listed.map(|(_, name)| self.id(name).map_or(u32::MAX, |(user, _)| user));
        let primary = self.all().filter(|it| it.2 == group).map(|it| it.1);
        primary.chain(listed).collect()
    }
}
