//! `pg-witness env`: prints the shell variables that the manual's commands use in place of a version
//! and directories.

use std::env;
use std::path::{Path, PathBuf};

use super::failure::Failure;
use super::output::print;
use crate::config::PatroniAccess;
use crate::util::text::shell_word;

/// `file` is Patroni's configuration.
pub(super) fn main(file: &Path) -> Result<(), Failure> {
    let assignments = assignments(&PatroniAccess::read(file)?);
    print(&assignments.map_err(|why| Failure::Failed(format!("{}: {why}", file.display())))?);
    Ok(())
}

fn assignments(patroni: &PatroniAccess) -> Result<String, String> {
    let bin_dir = Some(patroni.bin_dir.clone()).filter(|it| !it.as_os_str().is_empty());
    let bin_dir = bin_dir.or_else(bin_dir_in_path).unwrap_or_default();
    let mut text = String::new();
    for (variable, key, path) in [
        ("PGDATA", "data_dir", &patroni.data_dir),
        ("PGCONF", "config_dir", &patroni.config_dir),
        ("PGBIN", "bin_dir", &bin_dir),
    ] {
        if !path.is_absolute() {
            return Err(format!("set postgresql.{key} to an absolute path"));
        }
        // With a trailing slash, `$PGDATA.old` would be inside the data directory.
        let path = path.components().as_path().to_string_lossy();
        text += &format!("export {variable}={}\n", shell_word(&path));
    }
    if let Some(socket) = &patroni.socket {
        text += &format!("export PGHOST={}\n", shell_word(socket));
    }
    Ok(text + &format!("export PGPORT={}\n", patroni.port))
}

fn bin_dir_in_path() -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?).find(|it| it.join("pg_ctl").is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(section: &str) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = format!("restapi: {{listen: 'a:8008'}}\r\npostgresql: {{{section}}}\r\n");
        std::fs::write(&file, text).unwrap();
        assignments(&PatroniAccess::read(file.path()).unwrap())
    }

    #[test]
    fn values_are_quoted_and_have_no_trailing_slash() {
        let section = "data_dir: '/a $b/', config_dir: /c, bin_dir: /d, listen: '::1,a:5433', \
                       parameters: {unix_socket_directories: '/e, /tmp'}";
        assert_eq!(
            printed(section).unwrap(),
            "export PGDATA='/a $b'\nexport PGCONF=/c\nexport PGBIN=/d\nexport PGHOST=/e\nexport PGPORT=5433\n"
        );
    }

    #[test]
    fn absent_keys_have_patronis_defaults_and_a_relative_path_is_refused() {
        assert_eq!(
            printed("data_dir: /a, bin_dir: /d").unwrap(),
            "export PGDATA=/a\nexport PGCONF=/a\nexport PGBIN=/d\nexport PGPORT=5432\n"
        );
        assert!(printed("data_dir: a").unwrap_err().contains("data_dir"));
    }
}
