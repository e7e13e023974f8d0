//! The setup of pgBackRest, whose settings are one file.

use super::{Cluster, Inputs, Random};
use crate::cli::task::args::BackupArgs;
use crate::cli::task::draft::{Draft, On, PRIMARY, SERVERS};
use crate::cli::task::plan::Plan;

mod settings;

use self::settings::Settings;

/// The variables with the keys for S3.
pub(in crate::cli::task) const KEY_VARIABLES: [&str; 2] =
    ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];

/// The input with the CA of the S3 server.
pub(in crate::cli::task) const CA_FILE: &str = "pgbackrest-ca.crt";

const SETTINGS_FILE: &str = "pgbackrest.conf";

/// The files that a successor gets. The last two are the job that the manual of version 0.10.0 sets up.
pub(in crate::cli::task) const FILES: [&str; 5] = [
    "/etc/pgbackrest.conf",
    "/etc/pgbackrest-ca.crt",
    "/etc/backup-heartbeat",
    "/usr/local/bin/nightly-backup",
    "/etc/cron.d/pgbackrest",
];

/// The subdirectory of shared storage that has the repository. The locks of `archive-wal` are beside it.
const SUBDIRECTORY: &str = "/pgbackrest";

const PRICES: &str = "Unless the cluster already archives, each server restarts once. That causes a switchover, which ends all sessions and
stops writes for about 3 s. While the repository is unavailable, WAL accumulates on both servers.";

pub(in crate::cli::task) fn is_s3(args: &BackupArgs) -> bool {
    args.repository.starts_with("s3://")
}

pub(in crate::cli::task) fn draft(
    plan: Plan,
    cluster: &Cluster,
    args: &BackupArgs,
    inputs: &Inputs,
    random: Random<'_>,
) -> Result<Draft, String> {
    let (scope, access) = (&cluster.scope, &cluster.access);
    let mut settings = Settings::parse(
        cluster.backup_files.get(SETTINGS_FILE).map_or("", |it| it),
        scope,
    )?;
    let storage = locate(&mut settings, args, inputs)?;
    let is_new_passphrase = args.encrypt && settings.get("repo1-cipher-pass").is_none();
    if is_new_passphrase {
        settings.set("repo1-cipher-type", "aes-256-cbc")?;
        settings.set("repo1-cipher-pass", &(random() + &random()))?;
    }
    let kept = args
        .keep
        .map(|it| it.to_string())
        .or(settings.get("repo1-retention-full"));
    let kept = kept.unwrap_or("7".into());
    let data_dir = access.data_dir.components().as_path().to_string_lossy();
    for (key, value) in [
        ("repo1-retention-full", &*kept),
        ("start-fast", "y"),
        ("archive-mode-check", "n"),
        ("pg1-path", &data_dir),
        (
            "pg1-socket-path",
            access.socket.as_deref().unwrap_or("/run/postgresql"),
        ),
        ("pg1-port", &access.port.to_string()),
    ] {
        settings.set(key, value)?;
    }

    let mut draft = cluster.draft(plan, &[]);
    let ca = inputs.get(CA_FILE).or(cluster.backup_files.get(CA_FILE));
    for (name, text) in [(SETTINGS_FILE, Some(&settings.text())), (CA_FILE, ca)] {
        if let Some(text) = text {
            draft.give(SERVERS, &format!("backups/{name}"), text.as_bytes());
            draft.plan.kept.add(name, text);
        }
    }
    let locks = storage
        .map(|it| format!(" --lock-dir={it}"))
        .unwrap_or_default();
    draft.define("backups", include_str!("steps.sh"));
    draft.set("storage", storage.unwrap_or_default());
    draft.set("database", &format!("{data_dir}:{}", access.port));
    draft.set("archive_command", &format!("pg-witness archive-wal --pgbackrest-stanza={scope}{locks} %p || test $? != 1 -a -e standby.signal"));
    add_steps(&mut draft, cluster, storage.is_some(), is_new_passphrase);
    draft.plan.summary = format!(
        "pgBackRest archives the WAL to {}, and the primary takes a full backup each night. The last {kept} are kept, {}.\n{PRICES}",
        args.repository,
        if settings.get("repo1-cipher-pass").is_some() {
            "with encryption"
        } else {
            "without encryption"
        }
    );
    draft.plan.conclusion = format!(
        "Both servers can read the first backup, and a failover would work. A restore without them needs the files in\n\
         {}. Move that directory to a safe place.\n",
        draft.plan.directory
    );
    Ok(draft)
}

fn add_steps(draft: &mut Draft, cluster: &Cluster, is_shared: bool, is_new_passphrase: bool) {
    draft.check(SERVERS, "check-backups", "Check the host");
    if is_shared {
        draft.check(SERVERS, "check-storage", "Check that the storage is shared");
    }
    draft.check(
        SERVERS,
        "check-repository",
        "Install pgBackRest, and read the repository",
    );
    if is_new_passphrase {
        let text = format!(
            "{}/{SETTINGS_FILE} has the new passphrase. Without it, no backup can be restored. Copy that file to a place\n\
             that would survive the loss of both servers and of this machine.",
            draft.plan.directory
        );
        draft.stop(
            "stop-for-passphrase",
            "Stop while you copy the passphrase",
            text,
        );
    }
    draft.change(SERVERS, "install-settings", "Install the settings");
    draft.change(PRIMARY, "create-stanza", "Create the repository");
    // The primary is last, so that one switchover is enough.
    let [first, second, _] = cluster.members.voters.each_ref().map(|it| &it.name);
    let mut servers = [first, second];
    servers.sort_by_key(|it| cluster.primary.as_ref() == Some(it));
    for server in servers {
        draft.change(
            On::Host(server),
            "enable-archiving",
            "Restart PostgreSQL, unless it archives",
        );
    }
    draft.change(PRIMARY, "back-up", "Take a backup");
    draft.change(
        SERVERS,
        "schedule-backups",
        "Read the backup, and enable the nightly job",
    );
    draft.when_abandoned(SERVERS, "report-backups", "Report the state of the backups");
    draft.end_with_yes();
}

/// Sets the location of the repository. Returns the shared directory, unless that is in S3.
fn locate<'a>(
    settings: &mut Settings,
    args: &'a BackupArgs,
    inputs: &Inputs,
) -> Result<Option<&'a str>, String> {
    let Some(location) = args.repository.strip_prefix("s3://") else {
        // The path is a word of archive_command, in which % has a meaning too.
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+".contains(c);
        let directory = args.repository.trim_end_matches('/');
        if !directory.starts_with('/') || !directory.chars().all(is_plain) {
            return Err("the repository must be s3://BUCKET/PATH, or an absolute path of letters, digits and the characters /._-+".into());
        }
        if args.endpoint.is_some() || args.region.is_some() || args.ca_file.is_some() {
            return Err("--endpoint, --region and --s3-ca-file apply only to S3".into());
        }
        settings.remove(&["repo1-type", "repo1-s3-", "repo1-storage-"]);
        settings.set("repo1-path", &format!("{directory}{SUBDIRECTORY}"))?;
        return Ok(Some(directory));
    };
    let (bucket, path) = location.split_once('/').unwrap_or((location, ""));
    let region = args.region.clone().or(settings.get("repo1-s3-region"));
    let region = region.unwrap_or("us-east-1".into());
    settings.set("repo1-type", "s3")?;
    settings.set("repo1-path", &format!("/{}", path.trim_matches('/')))?;
    settings.set("repo1-s3-bucket", bucket)?;
    settings.set("repo1-s3-region", &region)?;
    if let Some(endpoint) = &args.endpoint {
        settings.set("repo1-s3-endpoint", endpoint)?;
        // Other servers than Amazon's rarely have a host name for each bucket.
        settings.set("repo1-s3-uri-style", "path")?;
    } else if settings
        .get("repo1-s3-endpoint")
        .is_none_or(|it| it.ends_with(".amazonaws.com"))
    {
        settings.set("repo1-s3-endpoint", &format!("s3.{region}.amazonaws.com"))?;
    }
    if inputs.contains_key(CA_FILE) {
        settings.set("repo1-storage-ca-file", &format!("/etc/{CA_FILE}"))?;
    }
    for (key, variable) in ["repo1-s3-key", "repo1-s3-key-secret"]
        .into_iter()
        .zip(KEY_VARIABLES)
    {
        match inputs.get(variable) {
            Some(value) => settings.set(key, value)?,
            None if settings
                .get(key)
                .or(settings.get("repo1-s3-key-type"))
                .is_some() => {}
            None => return Err(format!("set the variables {}", KEY_VARIABLES.join(" and "))),
        }
    }
    Ok(None)
}

/// Gives a new server the survivor's files before it starts. Returns `false` if the cluster has no backups.
pub(super) fn add_successor(draft: &mut Draft, cluster: &Cluster, on: On<'_>) -> bool {
    let text = cluster.backup_files.get(SETTINGS_FILE).map_or("", |it| it);
    if !text
        .lines()
        .any(|it| it.trim() == format!("[{}]", cluster.scope))
    {
        return false;
    }
    for (name, text) in &cluster.backup_files {
        draft.give(on, &format!("backups/{name}"), text.as_bytes());
    }
    draft.define("backups", include_str!("steps.sh"));
    let settings = Settings::parse(text, &cluster.scope).ok();
    let path = settings
        .filter(|it| it.get("repo1-type").is_none())
        .and_then(|it| it.get("repo1-path"));
    if let Some(storage) = path.as_ref().and_then(|it| it.strip_suffix(SUBDIRECTORY)) {
        draft.set("storage", storage);
        draft.check(on, "check-mount", "Check the storage of the backups");
    }
    draft.change(
        on,
        "prepare",
        "Install the software, and check what the database needs",
    );
    draft.change(on, "copy-backup-settings", "Set up the backups");
    true
}
