//! Compares generated scripts with their copies in `tests/data/scripts`, which let a reviewer and
//! ShellCheck read them. `UPDATE_SNAPSHOTS=1 cargo test --lib snapshot` rewrites the copies.

use std::path::Path;
use std::{env, fs};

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
