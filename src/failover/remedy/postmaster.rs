//! The remedy for a postmaster that does not respond. A restart or a switchover would wait for it.

use super::Remedy;
use crate::config::{ActionKind, DEFAULT_PATRONI_FILE};
use crate::failover::{Raft, Scope};
use crate::patroni::Name;
use crate::util::text::shell_word;

/// Returns the remedy. Its command kills no postmaster that responds, so it is harmless on another server.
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
    let file = scope.patroni_file.as_deref();
    let file = file.filter(|it| *it != DEFAULT_PATRONI_FILE);
    let file = file.map_or_else(String::new, |it| format!(" {}", shell_word(it)));
    let command = format!(
        r#"eval "$(pg-witness env{file})" && pid=$(head -n 1 "$PGDATA"/postmaster.pid) && kill -CONT "$pid" && {{ "$PGBIN"/pg_isready -t 10 || [ $? != 2 ] || kill -KILL "$pid"; }}"#
    );
    let action = kind.action(&[&scope.name().to_string(), &server.to_string()], command);
    Remedy::running(&format!("{advice}. Run on {server}"), action)
}
