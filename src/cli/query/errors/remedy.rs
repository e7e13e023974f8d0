//! The repair of an error at which Patroni exits, so that `patronictl reinit` cannot reach it. Pure.

use std::path::Path;

use crate::util::format::shown;
use crate::util::text::shell_word;

/// Returns the paragraph for the quoted `errors` of a host whose cluster has its primary elsewhere.
pub(super) fn of_standby(errors: &[String], data_directory: &Path) -> Option<String> {
    errors
        .iter()
        .find(|it| it.starts_with("system ID mismatch"))?;
    let directory = data_directory.to_str().filter(|it| shown(it) == *it)?;
    let directory = directory.trim_end_matches('/');
    let (old, new) = (
        shell_word(directory),
        shell_word(&format!("{directory}.other-system")),
    );
    Some(format!(
        "\nPatroni exits because this data directory has another database than the primary. If the primary\n\
         has the right one, move the directory aside, and Patroni makes a new copy. Run as root on this host:\n  \
         mv -T {old} {new} && systemctl restart patroni\n"
    ))
}
