//! Finds the files, directories and programs that PostgreSQL's configuration names. Pure. The
//! results are candidates, of which `inspect` keeps those that exist.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::facts::{Facts, beside};

/// PostgreSQL or Patroni creates the paths in these settings.
const CREATED: [&str; 3] = [
    "external_pid_file",
    "primary_conninfo",
    "stats_temp_directory",
];

const DIRECTIVES: [&str; 3] = ["include", "include_if_exists", "include_dir"];

/// The `PATH` of a systemd service.
const PROGRAM_DIRECTORIES: [&str; 4] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin"];

/// Returns the paths that the configuration `file` with this `text` includes. The rules cover
/// `postgresql.conf`, `pg_hba.conf`, `pg_ident.conf`, and lists of names such as `@admins`.
pub(super) fn included(file: &Path, text: &str) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for line in records(text) {
        let line = line.split('#').next().unwrap_or_default();
        match line.split_once([' ', '=', '\'']) {
            Some((key, path)) if DIRECTIVES.iter().any(|it| it.eq_ignore_ascii_case(key)) => {
                paths.push(beside(file, path.trim_matches([' ', '=', '\'', '"'])));
            }
            // In the quoted value of a setting, `@` has no meaning.
            _ if line.trim_end().ends_with('\'') => {}
            _ => {
                let lists = line
                    .split([' ', '\t', ','])
                    .filter_map(|it| it.strip_prefix('@'));
                paths.extend(lists.map(|it| beside(file, it.trim_matches('"'))));
            }
        }
    }
    paths
}

/// Returns the lines that are not comments. Like PostgreSQL, this joins continued lines first. A tab
/// becomes a space, for the readers of Patroni's configuration, unless it could be part of a quoted name.
pub(super) fn records(text: &str) -> Vec<String> {
    let text = text.replace("\r\n", "\n") + "\n";
    let joined = text.replace("\\\n", "");
    let lines = joined.lines().map(str::trim_ascii);
    let records = lines.filter(|it| !it.is_empty() && !it.starts_with('#'));
    let readable = |record: &str| {
        let (plain, rest) = record.split_at(record.find('"').unwrap_or(record.len()));
        plain.replace('\t', " ") + rest
    };
    records.map(readable).collect()
}

/// Returns every path that the running server may need, other than its configuration files.
pub(super) fn used(facts: &Facts) -> BTreeSet<String> {
    let (shared, libraries) = (facts.setting("sharedir"), facts.setting("pkglibdir"));
    let mut paths = BTreeSet::from([format!("{}/postgres", facts.setting("bindir"))]);
    let extensions = facts.names("extension");
    paths.extend(extensions.map(|it| format!("{shared}/extension/{it}.control")));
    paths.extend(facts.names("library").map(|name| {
        let name = name.trim_start_matches("$libdir/").trim_end_matches(".so");
        format!("{}.so", Path::new(libraries).join(name).display())
    }));
    paths.extend(facts.names("tablespace").map(String::from));
    paths.extend(facts.wal_parent().map(String::from));
    for [name, value, source] in facts.rows("setting") {
        if !source.is_empty() && !CREATED.contains(&name) {
            paths.extend(absolute_paths(value).map(String::from));
        }
        if name.ends_with("_command") {
            paths.extend(programs(value));
        }
    }
    paths
}

/// Returns the absolute paths in `text`. For a pattern such as `/archive/%f`, that is its directory.
pub(in crate::cli::new_cluster) fn absolute_paths(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| c.is_whitespace() || "'\";|&<>=,:()".contains(c));
    let phrases = text.split(['\'', '"']);
    let paths = words
        .chain(phrases)
        .filter_map(|it| match it.split_once(['%', '$']) {
            Some((start, _)) => Some(start.rsplit_once('/')?.0),
            None => Some(it),
        });
    paths.filter(|it| it.starts_with('/'))
}

/// Returns each place in which the shell could find a word of `command`. Any word can be a program, as
/// in `nice pgbackrest`.
fn programs(command: &str) -> impl Iterator<Item = String> {
    let words = command.split(|c: char| c.is_whitespace() || "'\";|&()".contains(c));
    let names = words.filter(|it| it.starts_with(char::is_alphanumeric) && !it.contains('/'));
    names.flat_map(|name| PROGRAM_DIRECTORIES.map(|it| format!("{it}/{name}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn includes_and_lists_are_relative_to_their_file() {
        let text = "include_dir = 'conf.d'\t# more\n#include 'no'\nINCLUDE '../a b.conf'\r\n\
                    include_if_exists \"/srv/hba\"\nhost all app,\\\n@/etc/admins all md5 # @no\nx a@b c\nlog_line_prefix = '%u @/ '";
        let expected = ["/etc/db/conf.d", "/etc/a b.conf", "/srv/hba", "/etc/admins"];
        assert_eq!(
            included(Path::new("/etc/db/file"), text),
            expected.map(Path::new)
        );
    }

    #[test]
    fn command_names_its_programs_and_directories() {
        let command = "nice wal-g --config=/etc/g.json %p >'/mnt/my wal/%f.gz' && /opt/done";
        let mut found = Vec::from_iter(programs(command));
        found.extend(absolute_paths(command).map(String::from));
        for path in [
            "/usr/local/bin/wal-g",
            "/etc/g.json",
            "/mnt/my wal",
            "/opt/done",
        ] {
            assert!(found.contains(&path.into()), "{path}: {found:?}");
        }
    }
}
