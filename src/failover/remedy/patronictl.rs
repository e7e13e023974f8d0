//! The `patronictl` commands that remedies offer. Each works as printed on a database server.

use crate::config::{ActionKind, DEFAULT_PATRONI_FILE, RemedyAction};
use crate::util::format::shown;
use crate::util::text::{shell_operands, shell_word};

/// `patronictl` for one PostgreSQL cluster.
#[derive(Debug, Clone, Copy)]
pub struct Patronictl<'a> {
    /// Patroni's configuration on the servers. `patronictl` does not find it without `-c`.
    pub file: Option<&'a str>,
    /// The part of the cluster's path after its first component.
    pub scope: &'a str,
}

impl Patronictl<'_> {
    /// Ends the pause.
    pub fn resume(self) -> RemedyAction {
        let kind = ActionKind([
            "patronictl resume",
            "The primary is down, and Patroni is paused.",
            "Resuming promotes a standby. If the old primary is still running, this causes split brain.",
        ]);
        kind.action(&[&self.name()], self.command("resume", ""))
    }

    /// The name of the action that [`Self::cancel_switchover`] returns.
    pub const FLUSH: &'static str = "patronictl flush";

    /// Cancels a scheduled switchover.
    pub fn cancel_switchover(self) -> RemedyAction {
        let kind = ActionKind([
            Self::FLUSH,
            "A scheduled switchover disarms fast failover and stall failover, and can prevent an election.",
            "The switchover does not take place unless it is requested again.",
        ]);
        kind.action(&[&self.name()], self.for_server("flush", "switchover"))
    }

    /// Exchanges the roles of the primary and a standby.
    pub fn switch_over(self, primary: &str, candidate: &str) -> RemedyAction {
        let kind = ActionKind([
            "patronictl switchover",
            "The primary's host has a fault that the standby's does not have.",
            "All sessions on the primary end.",
        ]);
        let (from, to) = (shell_word(primary), shell_word(candidate));
        let options = format!(" --force --leader={from} --candidate={to}");
        kind.action(
            &[&self.name(), candidate],
            self.command("switchover", &options),
        )
    }

    /// Restarts PostgreSQL on a server.
    pub fn restart(self, server: &str) -> RemedyAction {
        let kind = ActionKind([
            "patronictl restart",
            "PostgreSQL runs, but every new session fails.",
            "All sessions on that server end.",
        ]);
        kind.action(&[&self.name(), server], self.for_server("restart", server))
    }

    /// Lets Patroni write and reload the configuration of PostgreSQL on a server.
    pub fn reload(self, server: &str) -> RemedyAction {
        let kind = ActionKind([
            "patronictl reload",
            "PostgreSQL lacks a setting that Patroni has changed.",
            "Any edit of the configuration files on that server takes effect.",
        ]);
        kind.action(&[&self.name(), server], self.for_server("reload", server))
    }

    /// Promotes a standby that Patroni would not promote automatically.
    pub fn force_failover(self, candidate: &str) -> RemedyAction {
        let kind = ActionKind([
            "patronictl failover",
            "The primary will not return soon, and no standby is promoted automatically.",
            "Commits that the standby has not received are lost.",
        ]);
        let options = format!(" --force --candidate={}", shell_word(candidate));
        kind.action(
            &[&self.name(), candidate],
            self.command("failover", &options),
        )
    }

    /// Replaces the data directory of a standby by a copy of the primary.
    pub fn reinit(self, standby: &str) -> RemedyAction {
        let kind = ActionKind([
            "patronictl reinit",
            "The standby cannot follow the primary with its present data.",
            "The standby's data directory is deleted, with any commit that only it has.",
        ]);
        kind.action(&[&self.name(), standby], self.for_server("reinit", standby))
    }

    /// Removes the tags that exclude a server from promotion. The command must run on that server.
    pub fn allow_promotion(self, server: &str) -> RemedyAction {
        // Patroni also accepts a priority in quotes.
        const EDIT: &str =
            r"s/(nofailover: *)[^ ,}]+/\1false/; s/(failover_priority: *[^0-9-]?)(0|-[0-9]+)/\11/";
        let kind = ActionKind([
            "patronictl reload",
            "A tag keeps a server from becoming the primary.",
            "Patroni may promote that server, at once if there is no primary.",
        ]);
        let file = shell_word(self.file.unwrap_or(DEFAULT_PATRONI_FILE));
        let reload = self.for_server("reload", server);
        let command = format!("sed -Ei --follow-symlinks '{EDIT}' {file} && {reload}");
        kind.action(&[&self.name(), server], command)
    }

    /// Makes each commit wait for `count` standbys.
    pub fn set_synchronous_count(self, count: usize) -> RemedyAction {
        let helps = "A failover must work after the failure of the primary's zone.";
        let costs = "Each commit waits for the round trip to another zone.";
        let setting = format!("synchronous_node_count={count}");
        self.edit_config(&[["-s", &setting]], [helps, costs])
    }

    /// Allows a standby that is not in sync to be promoted, in releases without a forced failover.
    pub fn end_synchronous_mode(self) -> RemedyAction {
        let helps = "The primary will not return soon, and no standby is in sync.";
        let costs = "Commits that the standby has not received are lost, and replication stays \
                     asynchronous until synchronous_mode is set again.";
        self.edit_config(&[["-s", "synchronous_mode=false"]], [helps, costs])
    }

    /// Lets commits complete while there is no standby.
    pub fn end_strict_mode(self) -> RemedyAction {
        let helps = "Writes must continue while only one server is left.";
        let costs = "Until a standby is back, a commit is on one server only.";
        self.edit_config(&[["-s", "synchronous_mode_strict=false"]], [helps, costs])
    }

    /// Replaces a fixed `synchronous_standby_names` by Patroni's synchronous mode.
    pub fn begin_synchronous_mode(self) -> RemedyAction {
        let helps = "synchronous_standby_names is set without synchronous_mode.";
        let costs = "While no standby is connected, a commit is on one server only.";
        let changes = [
            ["-p", "synchronous_standby_names=null"],
            ["-s", "synchronous_mode=true"],
        ];
        self.edit_config(&changes, [helps, costs])
    }

    /// Makes commits wait for the synchronous standby.
    pub fn begin_synchronous_commit(self) -> RemedyAction {
        let helps = "A failover must not lose acknowledged commits.";
        let costs = "Each commit waits for the standby.";
        self.edit_config(&[["-p", "synchronous_commit=on"]], [helps, costs])
    }

    /// Lets transactions write by default.
    pub fn end_read_only(self) -> RemedyAction {
        let helps = "default_transaction_read_only was left on.";
        let costs = "Clients can change data again.";
        self.edit_config(
            &[["-p", "default_transaction_read_only=off"]],
            [helps, costs],
        )
    }

    /// Keeps the primary running while it cannot reach the DCS.
    pub fn begin_failsafe_mode(self) -> RemedyAction {
        let helps = "The primary must keep running when pg-witness stops on its host.";
        let costs = "Without the DCS, the primary continues only while it reaches the REST API of every server.";
        self.edit_config(&[["-s", "failsafe_mode=true"]], [helps, costs])
    }

    /// Makes the primary disconnect an unreachable standby sooner.
    pub fn shorten_wal_sender_timeout(self) -> RemedyAction {
        let helps = "Commits wait for a standby that is unreachable.";
        let costs = "Any replication client that stalls for 4 s is disconnected, including pg_basebackup \
                     and logical subscribers; pg-witness help exempting-other-replication-clients shows how to exempt them.";
        self.edit_config(&[["-p", "wal_sender_timeout=4s"]], [helps, costs])
    }

    /// Lets Patroni promote a synchronous standby that lags by up to `bytes`.
    pub fn set_lag_limit(self, bytes: u64) -> RemedyAction {
        let helps = "A failover must work during a batch load.";
        let costs =
            "The limit no longer bounds the loss of commits that do not wait for the standby.";
        let setting = format!("maximum_lag_on_failover={bytes}");
        self.edit_config(&[["-s", &setting]], [helps, costs])
    }

    /// Restores Patroni's default of `maximum_lag_on_failover`.
    pub fn reset_lag_limit(self) -> RemedyAction {
        let helps = "A standby that lacks many commits must not be promoted.";
        let costs = "There is no failover while the standby lags by more than 1 MB.";
        self.edit_config(&[["-s", "maximum_lag_on_failover=null"]], [helps, costs])
    }

    /// Keeps the replication slot of an absent standby for a week.
    pub fn keep_member_slots(self) -> RemedyAction {
        let helps = "A standby must be able to return after a long absence.";
        let costs =
            "The slot of a removed standby retains WAL for 7 days, up to max_slot_wal_keep_size.";
        self.edit_config(&[["-s", "member_slots_ttl=7d"]], [helps, costs])
    }

    /// Keeps the WAL that `pg_rewind` reads.
    pub fn keep_wal(self, megabytes: i32) -> RemedyAction {
        let helps = "A former primary must rejoin without a new base backup.";
        let costs = "Each server can keep that much WAL on its disk.";
        let setting = format!("wal_keep_size={megabytes}MB");
        self.edit_config(&[["-p", &setting]], [helps, costs])
    }

    /// Sets `shared_buffers` for both servers.
    pub fn set_shared_buffers(self, megabytes: u64) -> RemedyAction {
        let helps = "The database is larger than its buffers.";
        let costs = "The value applies to both servers at their next restart; run pg-witness maintain on the standby first.";
        let setting = format!("shared_buffers={megabytes}MB");
        self.edit_config(&[["-p", &setting]], [helps, costs])
    }

    /// Makes a crash of PostgreSQL cause a failover at once.
    pub fn skip_crash_recovery(self) -> RemedyAction {
        let helps = "Crash recovery takes longer than a failover.";
        let costs = "A crash of PostgreSQL causes a failover, which loses the commits that did not \
                     wait for the standby.";
        self.edit_config(&[["-s", "primary_start_timeout=0"]], [helps, costs])
    }

    /// Turns off fast failover, stall failover, or both.
    pub fn turn_off(self, fast_failover: bool, stall_failover: bool) -> RemedyAction {
        let helps = "The cluster cannot meet the requirements of the option.";
        let costs = "The option stays off when its requirements are met again.";
        let changes = [
            fast_failover.then_some(["-s", "pg_witness.fast_failover=null"]),
            fast_failover.then_some(["-s", "pg_witness.failure_timeout=null"]),
            stall_failover.then_some(["-s", "pg_witness.stall_timeout=null"]),
        ];
        self.edit_config(
            &Vec::from_iter(changes.into_iter().flatten()),
            [helps, costs],
        )
    }

    /// Lets an old primary finish its shutdown without its standby.
    pub fn watch_shutdown(self) -> RemedyAction {
        let helps = "An old primary must rejoin without an operator.";
        let costs = "A shutdown that waits for a lost standby is aborted, which empties unlogged tables \
                     and can lose asynchronous commits.";
        let file = self.file.filter(|it| *it != DEFAULT_PATRONI_FILE);
        let file = file
            .map(|it| format!(" {}", shell_word(it)))
            .unwrap_or_default();
        let setting = format!("postgresql.before_stop=pg-witness watch-shutdown{file}");
        self.edit_config(&[["-s", &shell_word(&setting)]], [helps, costs])
    }

    /// Applies `setting`, which lists the logical slots that a failover may lose.
    pub fn accept_slot_loss(self, setting: &str) -> RemedyAction {
        let helps = "The consumer of a logical slot can copy its data again after a failover.";
        let costs = "No alarm reports that a failover would lose the slot.";
        self.edit_config(&[["-s", &shell_word(setting)]], [helps, costs])
    }

    /// Puts a time limit before pgBackRest in `archive_command`.
    pub fn limit_archiver(self) -> RemedyAction {
        let kind = ActionKind([
            "patronictl edit-config",
            "A shutdown of the primary must not wait for backup storage that hangs.",
            "A segment that needs more than 60 s is never archived.",
        ]);
        let command = format!(
            "{} | sed -E 's/(archive_command: .?)(pgbackrest )/\\1timeout -s KILL 60 \\2/' | {}",
            self.command("show-config", ""),
            self.command("edit-config", " --force --quiet --apply -")
        );
        kind.action(&[&self.name(), "archive_command"], command)
    }

    /// Deletes the keys of a removed cluster. The command asks for confirmation.
    pub fn remove(self) -> RemedyAction {
        let kind = ActionKind([
            "patronictl remove",
            "The PostgreSQL cluster no longer exists.",
            "Its dynamic configuration and its history are deleted from the DCS.",
        ]);
        let group = self.citus().map(|(_, group)| format!(" --group {group}"));
        let (name, group) = (shell_operands(&[&self.name()]), group.unwrap_or_default());
        let command = format!("{} remove{group} {name}", self.program());
        kind.action(&[&self.name()], command)
    }

    fn edit_config(self, changes: &[[&str; 2]], [helps, costs]: [&'static str; 2]) -> RemedyAction {
        let settings = changes.iter().map(|[_, setting]| *setting);
        let name = self.name();
        let arguments: Vec<&str> = [&*name].into_iter().chain(settings).collect();
        // Without `--quiet` it shows the change in a pager, and waits there.
        let options = format!(" --force --quiet {}", changes.as_flattened().join(" "));
        let kind = ActionKind(["patronictl edit-config", helps, costs]);
        kind.action(&arguments, self.command("edit-config", &options))
    }

    /// The path does not show where a nested namespace ends and the name begins, and a name may be
    /// unfit for display. In doubt the name is left out: `patronictl` then reads it from the file.
    fn command(self, verb: &str, options: &str) -> String {
        let is_certain = !self.scope.starts_with('-')
            && !self.scope.contains('/')
            && shown(self.scope) == self.scope;
        let name = is_certain.then(|| format!(" {}", shell_word(self.scope)));
        format!(
            "{} {verb}{}{options}",
            self.program(),
            name.unwrap_or_default()
        )
    }

    /// These commands require the cluster's name before the server's.
    fn for_server(self, verb: &str, server: &str) -> String {
        let (name, server) = (shell_word(&self.name()), shell_word(server));
        format!("{} {verb} --force -- {name} {server}", self.program())
    }

    fn program(self) -> String {
        let file = self.file.unwrap_or(DEFAULT_PATRONI_FILE);
        format!("patronictl -c {}", shell_word(file))
    }
}

impl<'a> Patronictl<'a> {
    /// Returns the most likely name of the cluster: the last component of its path.
    fn name(self) -> String {
        let path = self.citus().map_or(self.scope, |(path, _)| path);
        shown(path.rsplit('/').next().unwrap_or(path))
    }

    /// Splits off the group number with which the path of a Citus cluster ends.
    fn citus(self) -> Option<(&'a str, u32)> {
        let (path, group) = self.scope.rsplit_once('/')?;
        Some((path, group.parse().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_name_the_file_and_quote_every_value() {
        let patronictl = Patronictl {
            file: Some("/etc/my patroni.yml"),
            scope: "it's; id",
        };
        assert_eq!(
            patronictl.force_failover("$(id)").command,
            r"patronictl -c '/etc/my patroni.yml' failover 'it'\''s; id' --force --candidate='$(id)'"
        );
        assert_eq!(
            patronictl.remove().command,
            r"patronictl -c '/etc/my patroni.yml' remove 'it'\''s; id'"
        );
    }

    #[test]
    fn uncertain_cluster_name_is_left_to_the_file() {
        for (scope, resume, remove) in [
            ("orders", "resume orders", "remove orders"),
            ("db/orders", "resume", "remove orders"),
            ("orders/0", "resume", "remove --group 0 orders"),
            ("--help", "resume", "remove -- --help"),
        ] {
            let patronictl = Patronictl { file: None, scope };
            let program = "patronictl -c /etc/patroni/config.yml";
            assert_eq!(patronictl.resume().command, format!("{program} {resume}"));
            assert_eq!(patronictl.remove().command, format!("{program} {remove}"));
        }
    }
}
