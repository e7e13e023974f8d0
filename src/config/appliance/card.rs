//! Reads the files of an appliance's configuration that is not on the card: on another host, or
//! received over the network. The directory of `pg-witness.json` stands for the boot partition.

use std::fs;
use std::path::{Component, Path, PathBuf};

use crate::appliance::remote;
use crate::config::ConfigSource;
use crate::config::error::{ConfigError, Located};
use crate::config::schema::section::Section;
use crate::config::source::env::Env;

/// Where an appliance mounts its boot partition.
pub const BOOT: &str = "/boot";

/// The directory of the package's configuration. On an appliance it is a link to [`BOOT`], so that
/// one configuration is valid on both.
pub const CONFIG_DIRECTORY: &str = "/etc/pg-witness";

/// The only file of the OS image that a configuration can use.
const CA_BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Returns `env` with the directory of a received configuration as the card, if `source` is one.
pub(in crate::config) fn of_received(source: &ConfigSource, env: Env) -> Env {
    let directory = source.file.as_deref().and_then(Path::parent);
    match directory.filter(|it| it.starts_with(remote::UNPACKED)) {
        Some(directory) => env.with_card(directory),
        None => env,
    }
}

/// Replaces the appliance's paths in `section` with those of this host, if `env` names a card.
///
/// # Errors
/// The appliance could not use one of the paths.
pub(in crate::config) fn translate(section: &mut Section, env: &Env) -> Result<(), ConfigError> {
    let Some(card) = env.card() else {
        return Ok(());
    };
    section.try_for_each_text(&mut |key, text| {
        let is_file = match key {
            "sslrootcert" => text.value != "system",
            "sslcert" | "sslkey" => true,
            _ => key.ends_with("_file"),
        };
        if is_file && text.value != CA_BUNDLE {
            text.value = file_on(card, text)?.display().to_string();
        } else if key == "data_dir" && on_boot_partition(&text.value).is_some() {
            return Err(text.refuse("the boot partition is read-only; remove data_dir"));
        }
        Ok(())
    })
}

fn file_on(card: &Path, path: &Located<String>) -> Result<PathBuf, ConfigError> {
    let Some(relative) = on_boot_partition(&path.value) else {
        return Err(path.refuse(format!(
            "the appliance can read files only from its boot partition; put the file next to \
             pg-witness.json, and write {BOOT}/NAME"
        )));
    };
    Ok(relative.iter().fold(card.into(), |directory, name| {
        // FAT ignores the case of names.
        let entries = fs::read_dir(&directory).into_iter().flatten().flatten();
        let mut names = entries.map(|entry| entry.file_name());
        let found = names.find(|it| it.eq_ignore_ascii_case(name));
        directory.join(found.as_deref().unwrap_or(name))
    }))
}

/// Returns an appliance's `path` relative to its boot partition, or `None` if it is elsewhere. The
/// working directory of the witness is the root.
fn on_boot_partition(path: &str) -> Option<PathBuf> {
    let mut resolved = PathBuf::from("/");
    for component in Path::new(path).components() {
        match component {
            Component::Normal(name) => resolved.push(name),
            Component::ParentDir => drop(resolved.pop()),
            _ => {}
        }
        if resolved == Path::new(CONFIG_DIRECTORY) {
            resolved = BOOT.into();
        }
    }
    resolved.strip_prefix(BOOT).ok().map(Path::to_path_buf)
}
