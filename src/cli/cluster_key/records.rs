//! The changes of the list `pg_hba` that follow the last stage. Pure.

use super::progress::Member;
use crate::cli::new_cluster::secrets::{PROBE_ROLE, REWIND_ROLE, WRITE_CHECK_ROLE};

/// Returns the number of the first line of `text` that Patroni would not write from `list`.
pub(super) fn unlisted(text: &str, list: &[&str]) -> Option<usize> {
    let is_listed = |line: &str| {
        list.iter()
            .flat_map(|it| it.lines())
            .any(|it| it.trim() == line)
    };
    let is_lost = |line: &str| !line.is_empty() && !line.starts_with('#') && !is_listed(line);
    let index = text.lines().map(str::trim).position(is_lost);
    index.filter(|_| !list.is_empty()).map(|it| it + 1)
}

/// Returns `true` if the record admits only the cluster's own logins, which all use TLS. Another host can have a
/// client with the replication role.
fn is_internal(record: &str, replication_role: &str, members: &[Member]) -> bool {
    let words = Vec::from_iter(record.split_whitespace());
    let [_, _, roles, address, ..] = words.as_slice() else {
        return false;
    };
    let host = address
        .strip_suffix("/32")
        .or(address.strip_suffix("/128"))
        .unwrap_or(address);
    let is_member = host == "samehost" || members.iter().any(|it| it.host == host);
    let is_own = |role| [replication_role, REWIND_ROLE, WRITE_CHECK_ROLE].contains(&role);
    *roles == PROBE_ROLE || is_member && roles.split(',').all(is_own)
}

/// Returns `list` with `hostssl` in the records of the cluster's own logins.
pub(super) fn with_tls(
    list: Vec<String>,
    replication_role: &str,
    members: &[Member],
) -> Vec<String> {
    let secured = |record: String| match record.strip_prefix("host ") {
        Some(rest) if is_internal(&record, replication_role, members) => format!("hostssl {rest}"),
        _ => record,
    };
    list.into_iter().map(secured).collect()
}
