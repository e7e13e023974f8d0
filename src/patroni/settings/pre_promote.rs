//! The value of `postgresql.pre_promote` that keeps readers from delaying a promotion.

use std::time::Duration;

use crate::util::json::Object;

const COMMAND: &str = "pg-witness end-readers";

/// The time after which the command's process ends, even if the promotion has not completed.
pub const TIME_MAX: Duration = Duration::from_secs(600);

/// Returns the value that `new-cluster` writes. Patroni cancels the promotion if the hook fails, and
/// waits while it runs. The shell therefore only starts the command, which may be missing, older or hung.
pub fn generated() -> String {
    let limit = TIME_MAX.as_secs();
    format!("/bin/sh -c 'timeout -s KILL {limit} {COMMAND} &'")
}

/// Returns `true` if the hook in the section `postgresql` runs the command, possibly after another one.
pub(in crate::patroni) fn ends_readers(postgresql: &Object<'_>) -> bool {
    let hook = postgresql.get::<String>(&["pre_promote"]);
    hook.is_some_and(|it| it.contains(COMMAND))
}
