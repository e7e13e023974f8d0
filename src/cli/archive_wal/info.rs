//! Interprets the output of `pgbackrest info --output=json`. Pure.

use serde::Deserialize;

use super::wal::Segment;

/// The content of the first repository, for the stanza's current database.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Info {
    /// The name of the archive's directory, such as `17-1`.
    pub(super) archive_id: String,
    /// The last segment in the archive.
    pub(super) newest: Option<Segment>,
    /// The backups, oldest first.
    pub(super) backups: Vec<Backup>,
}

/// The first and the last segment of a backup.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Backup {
    pub(super) start: Segment,
    pub(super) stop: Segment,
}

#[derive(Deserialize)]
struct Stanza {
    archive: Vec<ArchiveEntry>,
    backup: Vec<BackupEntry>,
    status: Status,
}

#[derive(Deserialize)]
struct ArchiveEntry {
    database: Database,
    id: String,
    max: Option<String>,
}

#[derive(Deserialize)]
struct BackupEntry {
    database: Database,
    archive: Range,
}

#[derive(Deserialize)]
struct Range {
    start: Option<String>,
    stop: Option<String>,
}

/// Each `stanza-upgrade` adds a database with a higher `id`.
#[derive(Deserialize, PartialEq)]
struct Database {
    id: i64,
    #[serde(rename = "repo-key")]
    repository: Option<u32>,
}

#[derive(Deserialize)]
struct Status {
    message: String,
}

impl Info {
    /// Fails with pgBackRest's own message if it cannot read the repository, in which case it still succeeds.
    pub(super) fn parse(json: &str) -> Result<Self, String> {
        let [stanza]: [Stanza; 1] = serde_json::from_str(json).map_err(|it| it.to_string())?;
        let archives = stanza.archive.into_iter();
        let archive = archives
            .min_by_key(|it| (it.database.repository, it.database.id.saturating_neg()))
            .ok_or(stanza.status.message)?;
        let segment = |name: &Option<String>| Segment::parse(name.as_deref()?);
        let backups = stanza.backup.iter();
        let backups = backups.filter(|it| it.database == archive.database);
        let backups = backups.filter_map(|it| {
            Some(Backup {
                start: segment(&it.archive.start)?,
                stop: segment(&it.archive.stop)?,
            })
        });
        Ok(Self {
            newest: segment(&archive.max),
            backups: backups.collect(),
            archive_id: archive.id,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn database_before_an_upgrade_is_ignored() {
        let (old, new) = ("000000070000000000000009", "000000010000000100000002");
        let database = |id| json!({"id": id, "repo-key": 1});
        let json = json!([{
            "archive": [
                {"database": database(1), "id": "16-1", "max": old},
                {"database": database(2), "id": "17-2", "max": new},
            ],
            "backup": [{"database": database(1), "archive": {"start": old, "stop": old}}],
            "status": {"code": 0, "message": "ok"},
        }]);
        let expected = Info {
            archive_id: "17-2".into(),
            newest: Segment::parse(new),
            backups: Vec::new(),
        };
        assert_eq!(Info::parse(&json.to_string()), Ok(expected));
    }

    #[test]
    fn missing_storage_is_an_error() {
        let json =
            r#"[{"archive": [], "backup": [], "status": {"message": "missing stanza path"}}]"#;
        assert_eq!(Info::parse(json), Err("missing stanza path".into()));
    }
}
