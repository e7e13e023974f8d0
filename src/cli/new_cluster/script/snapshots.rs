//! Compares generated scripts with their copies in `tests/data/scripts`, which let a reviewer and
//! ShellCheck read them. `UPDATE_SNAPSHOTS=1 cargo test --lib snapshot` rewrites the copies.

use std::path::Path;
use std::{env, fs, iter};

use super::{FUNCTIONS, SITE, TAKEOVER};
use crate::cli::new_cluster::files::File;

/// Checks the scripts among `files`. The shared functions are source files, and have no copy.
pub(in crate::cli::new_cluster) fn assert_snapshots(name: &str, files: &[File]) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/scripts");
    let scripts = Vec::from_iter(files.iter().filter(|(file, text)| {
        file.ends_with(".sh") && ![FUNCTIONS, SITE, TAKEOVER].contains(&text.as_str())
    }));
    assert!(!scripts.is_empty());
    for (file, text) in scripts {
        let is_defined = |name: &str| files.iter().any(|it| it.1.contains(&format!("{name}() ")));
        let undefined = Vec::from_iter(called_functions(text).filter(|it| !is_defined(it)));
        assert!(undefined.is_empty(), "{file} calls {undefined:?}");
        let path = directory.join(name).join(file.replace('/', "-"));
        let text = text.replace(
            FUNCTIONS,
            ". ./functions.sh # The real script contains this file.\n",
        );
        if env::var_os("UPDATE_SNAPSHOTS").is_some() {
            fs::create_dir_all(directory.join(name)).unwrap();
            fs::write(&path, &text).unwrap();
        }
        assert!(
            fs::read_to_string(&path).is_ok_and(|copy| copy == text),
            "{} is outdated; run UPDATE_SNAPSHOTS=1 cargo test --lib snapshot, and review the difference",
            path.display()
        );
    }
}

/// Returns the commands of a script that look like our functions. ShellCheck does not notice an undefined one.
fn called_functions(script: &str) -> impl Iterator<Item = &str> {
    const BEFORE_COMMAND: [&str; 10] =
        ["", "&&", "||", "|", "!", "{", "if", "then", "else", "until"];
    let lines = script.lines().filter(|it| !it.trim().starts_with('#'));
    lines.flat_map(|line| {
        let words = Vec::from_iter(iter::once("").chain(line.split_whitespace()).chain([""]));
        let commands = (words.array_windows())
            .filter(|[before, _, after]| BEFORE_COMMAND.contains(before) && *after != "=")
            .map(|[_, word, _]| word.trim_end_matches(';'));
        Vec::from_iter(commands.filter(|it| {
            let is_name = it.chars().all(|c| c.is_ascii_lowercase() || c == '_');
            is_name && it.contains('_') && !it.starts_with("pg_")
        }))
    })
}
