//! The login with which Patroni reads the timeline of its own standby. With `check_timeline`, it promotes
//! no server on which that login fails. Only the records that `new-cluster` writes are recognized.

use crate::util::json::Object;

/// The map in `pg_ident` that admits the account `postgres` as the replication role.
pub const IDENT_MAP: &str = "patroni_local";

/// The names in a record that match the replication role.
const ROLES: [&str; 3] = ["all", "replicator", "patroni_replication"];

/// The authentication of that login, according to the dynamic configuration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LocalLogin {
    /// The login needs no password, or the operator has written the records.
    #[default]
    Other,
    /// The login needs the password of the replication role.
    Password,
    /// `pg_hba` uses [`IDENT_MAP`], which `pg_ident` lacks.
    MapMissing,
    /// `pg_ident` has [`IDENT_MAP`], but `pg_hba` has no local replication record for a password or a map.
    RecordMissing,
}

impl LocalLogin {
    /// Reads the section `postgresql`.
    pub(super) fn read(postgresql: &Object<'_>) -> Self {
        let has = |list, word| {
            postgresql
                .strings_with(list, word)
                .any(|it| !it.starts_with('#'))
        };
        let mut local = postgresql.strings_with("pg_hba", "replication");
        let method = local.find_map(|record| {
            let fields = Vec::from_iter(record.split_whitespace());
            let ["local", databases, users, method, ref options @ ..] = *fields else {
                return None;
            };
            let lists = |field: &str, name: &str| field.split(',').any(|it| it == name);
            let is_for_role = ROLES.into_iter().any(|it| lists(users, it));
            // Without a map, peer admits no role other than the account's own.
            let is_useless = users == "all" && method == "peer" && options.is_empty();
            (lists(databases, "replication") && is_for_role)
                .then(|| (!is_useless).then(|| method.to_owned()))
        });
        // Patroni leaves a file unchanged if its list is absent.
        let has_lists = has("pg_hba", "") && has("pg_ident", "");
        match (method.flatten().as_deref(), has("pg_ident", IDENT_MAP)) {
            (Some("scram-sha-256" | "md5"), _) => Self::Password,
            (Some("peer"), false) if has_lists && has("pg_hba", IDENT_MAP) => Self::MapMissing,
            (None, true) if has_lists => Self::RecordMissing,
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LocalLogin::*;
    use super::*;

    #[test]
    fn record_and_map_need_each_other() {
        const RECORD: &str = "local replication replicator peer map=patroni_local";
        const MAP: &str = "patroni_local postgres replicator";
        let rows: [(&[&str], &[&str], LocalLogin); 12] = [
            (&[RECORD], &[MAP], Other),
            (&["local replication barman md5", RECORD], &[MAP], Other),
            (&["local replication all trust"], &[MAP], Other),
            (&["local all,replication all trust"], &[MAP], Other),
            (
                &["local replication barman,replicator md5"],
                &[MAP],
                Password,
            ),
            (&["local all all peer"], &["a b c"], Other),
            (&[RECORD], &[], Other),
            (&[], &[MAP], Other),
            (
                &["local  replication\treplicator scram-sha-256"],
                &[MAP],
                Password,
            ),
            (&[RECORD], &["a b c"], MapMissing),
            (&["local all all peer"], &[MAP], RecordMissing),
            (
                &["local replication all peer", RECORD],
                &[MAP],
                RecordMissing,
            ),
        ];
        for (hba, ident, expected) in rows {
            let json = format!(r#"{{"pg_hba": {hba:?}, "pg_ident": {ident:?}}}"#);
            assert_eq!(
                LocalLogin::read(&Object::parse(&json).unwrap()),
                expected,
                "{json}"
            );
        }
    }
}
