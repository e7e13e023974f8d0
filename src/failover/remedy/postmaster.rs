//! The remedies for a postmaster that Patroni cannot restart.

use super::Remedy;
use crate::config::{ActionKind, DEFAULT_PATRONI_FILE, RemedyAction};
use crate::failover::{Raft, Scope};
use crate::patroni::Name;
use crate::util::text::shell_word;

/// Returns the remedy for a postmaster that does not respond. Its command kills no other, so it is harmless
/// on another server.
pub fn revive_postmaster(raft: &Raft, scope: &Scope, server: &Name) -> Remedy {
    let advice = format!(
        "Send SIGCONT to the postmaster on {server}, and SIGKILL if it still does not respond. Patroni then \
         restarts PostgreSQL, or fails over"
    );
    // With `raft:`, the servers need not have pg-witness.
    if !raft.serves_etcd3() {
        return advice.into();
    }
    let kind = ActionKind([
        "kill",
        "A postmaster is stopped or hangs.",
        "SIGKILL is a crash: it ends all sessions and empties unlogged tables, and a failover loses the \
         commits that did not wait for the standby.",
    ]);
    let steps = r#"kill -CONT "$pid" && { "$PGBIN"/pg_isready -t 10 || [ $? != 2 ] || kill -KILL "$pid"; }"#;
    let action = signalling(kind, scope, server, steps);
    Remedy::running(&format!("{advice}. Run on {server}"), action)
}

/// Returns the remedy for a postmaster that its Patroni does not recognize.
pub fn stop_postmaster(raft: &Raft, scope: &Scope, server: &Name) -> Remedy {
    let then = if scope.config.paused {
        "Then start it with pg_ctl, before you end the pause"
    } else {
        "Patroni then starts it again"
    };
    if !raft.serves_etcd3() {
        return format!("Stop PostgreSQL on {server} with pg_ctl. {then}").into();
    }
    let kind = ActionKind([
        "kill",
        "Patroni does not recognize a running postmaster.",
        "All sessions on that server end. A shutdown that takes over 30 s is aborted, which empties unlogged tables.",
    ]);
    let steps = r#"kill -INT "$pid" && { timeout 30 tail --pid="$pid" -f /dev/null || kill -QUIT "$pid"; }"#;
    let advice = format!("Stop PostgreSQL on {server}. {then}. Run on {server}");
    Remedy::running(&advice, signalling(kind, scope, server, steps))
}

/// Returns the command that runs `steps` with the postmaster's process ID in `$pid`.
fn signalling(kind: ActionKind, scope: &Scope, server: &Name, steps: &str) -> RemedyAction {
    let file = scope.patroni_file.as_deref();
    let file = file.filter(|it| *it != DEFAULT_PATRONI_FILE);
    let file = file.map_or_else(String::new, |it| format!(" {}", shell_word(it)));
    let command = format!(
        r#"eval "$(pg-witness env{file})" && pid=$(head -n 1 "$PGDATA"/postmaster.pid) && {steps}"#
    );
    kind.action(&[&scope.name().shown(), &server.shown()], command)
}
