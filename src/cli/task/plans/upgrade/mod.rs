//! The upgrade of PostgreSQL to a new major version.

use super::Cluster;
use crate::cli::task::draft::{Draft, On, PRIMARY, SERVERS, STANDBY};
use crate::cli::task::plan::Plan;

const OLD_STANDBY: On<'static> = On::Either("the old standby");

const SUMMARY: &str = "The database is down while pg_upgrade links its files: 10 to 30 s, and longer with many tables. No failover
is possible until the standby has copied the new database. A read replica must copy it too.
A failure restarts the old version, until the new one has first started. After that, the old primary's directory is
unusable. The standby keeps its old data, and no data directory is deleted.";

pub(in crate::cli::task) fn draft(
    plan: Plan,
    cluster: &Cluster,
    new: u8,
    bin_dir: Option<&str>,
) -> Result<Draft, String> {
    let old = cluster.version.ok_or("the data directory has no version")?;
    if new <= old {
        return Err(format!("the cluster already has PostgreSQL {old}"));
    }
    // A running replica could record its old system ID as the cluster's.
    if let Some(replica) = cluster.members.replicas.first() {
        return Err(format!(
            "disable Patroni on the replica {}, and let it copy the database after the upgrade",
            replica.name
        ));
    }
    let present = cluster.access.bin_dir.to_string_lossy();
    let bin_dir = match bin_dir {
        Some(relative) if !relative.starts_with('/') => {
            return Err("--bin-dir must be an absolute path".into());
        }
        Some(absolute) => absolute.into(),
        None if present.starts_with("/usr/pgsql-") || present == "/usr/bin" => {
            format!("/usr/pgsql-{new}/bin")
        }
        None => format!("/usr/lib/postgresql/{new}/bin"),
    };

    let mut draft = cluster.draft(plan, &[]);
    draft.define("upgrade-functions", include_str!("functions.sh"));
    draft.define("upgrade-checks", include_str!("checks.sh"));
    draft.define("upgrade", include_str!("steps.sh"));
    draft.define("upgrade-abandon", include_str!("abandon.sh"));
    draft.set("old_version", &old.to_string());
    draft.set("new_version", &new.to_string());
    draft.set("new_bin", bin_dir.trim_end_matches('/'));
    draft.check(
        SERVERS,
        "check-upgrade",
        "Check the host, and install the new version if it is missing",
    );
    draft.check(PRIMARY, "try-upgrade", "Try the upgrade and the schema");
    draft.change(
        STANDBY,
        "stop-standby",
        "Stop Patroni, and keep replicating",
    );
    draft.change(
        PRIMARY,
        "upgrade",
        "Stop the database, upgrade it, and start it",
    );
    draft.change(
        OLD_STANDBY,
        "copy-database",
        "Set the old data aside, and copy the new",
    );
    draft.change(PRIMARY, "analyze", "Collect statistics");
    draft.change(
        PRIMARY,
        "back-up",
        "Take a backup, if the cluster has pgBackRest",
    );
    draft.change(SERVERS, "clean-up", "List the old directories");
    draft.when_abandoned(
        SERVERS,
        "restore-old",
        "Restart the old version, unless the new one has started",
    );
    draft.when_abandoned(
        SERVERS,
        "resume-standby",
        "Start Patroni on the old standby",
    );
    draft.end_with_yes();
    draft.when_reversed(OLD_STANDBY, "hold-standby", "Stop the old standby");
    draft.when_reversed(
        SERVERS,
        "stop-new",
        "Stop the new version, whose commits are lost",
    );
    draft.when_reversed(
        OLD_STANDBY,
        "return",
        "Start the old version as the primary",
    );
    draft.when_reversed(
        SERVERS,
        "copy-back",
        "Set the new data aside, and copy the old",
    );
    draft.when_reversed(
        PRIMARY,
        "back-up-again",
        "Take a backup, if the cluster has pgBackRest",
    );
    draft.when_reversed(SERVERS, "report", "Report the status");
    draft.plan.summary =
        format!("PostgreSQL {new} in {bin_dir} replaces version {old}.\n{SUMMARY}");
    draft.plan.conclusion = format!(
        "The cluster has PostgreSQL {new}, and a failover would work. When you are satisfied, delete the directories that are\n\
         listed above. Never start PostgreSQL in them, because they share files with the new version.\n"
    );
    Ok(draft)
}
