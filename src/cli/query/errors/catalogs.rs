//! Reads the message catalogs of PostgreSQL. All languages are read, because the server's setting and the environment
//! of its programs can name different ones.

use std::fs;
use std::path::{Path, PathBuf};

/// The catalogs of the server and of the programs that Patroni runs. Each name ends in the major version.
const DOMAINS: [&str; 3] = ["postgres-", "pg_basebackup-", "pg_rewind-"];

/// Returns the catalogs of the version in `data_directory`, or of all versions if that has none.
pub(super) fn read(data_directory: Option<&Path>) -> Vec<Vec<u8>> {
    let version = data_directory.and_then(|it| super::tail(&it.join("PG_VERSION")));
    let ending = format!("{}.mo", version.unwrap_or_default().trim());
    let is_of_server =
        |name: &str| DOMAINS.iter().any(|it| name.starts_with(it)) && name.ends_with(&ending);
    // The RPMs of the PostgreSQL project have their own prefix.
    let prefixes = children(Path::new("/usr")).filter(|it| name(it).starts_with("pgsql-"));
    let prefixes = prefixes.chain([PathBuf::from("/usr")]);
    let languages = prefixes.flat_map(|it| children(&it.join("share/locale")));
    let of_language = |language: PathBuf| {
        let mut files = Vec::from_iter(children(&language.join("LC_MESSAGES")));
        let is_translated = files.iter().any(|it| is_of_server(name(it)));
        let is_of_library = |name: &str| name == "libc.mo" || name.starts_with("libpq5-");
        files.retain(|it| is_of_server(name(it)) || is_translated && is_of_library(name(it)));
        files
    };
    languages.flat_map(of_language).flat_map(fs::read).collect()
}

fn children(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|it| it.path())
}

fn name(path: &Path) -> &str {
    let name = path.file_name().and_then(|it| it.to_str());
    name.unwrap_or_default()
}
