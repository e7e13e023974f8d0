//! Reads the operator's files, with a size limit and a permission check for those that contain
//! secrets.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use super::env::Env;
use super::variables::ON_A_BOARD;
use crate::config::ClusterConfig;
use crate::config::error::{ConfigError, Located, Place};
use crate::util::accounts::Accounts;
use crate::util::container;
use crate::util::limits::{CLUSTERS_MAX, CONFIG_BYTES_MAX, CONFIG_FILES_MAX, PASSWORD_BYTES_MAX};
use crate::util::secret::Secret;
use crate::util::text::{decode, shell_word};

const NOT_TEXT: &str = "it is not UTF-8 text; if this is the right file, save it as UTF-8";

/// The permission bit that lets the group read.
const READ_BY_GROUP: u32 = 0o040;

/// The permission bits that let the group or other users read or write.
const USED_BY_OTHERS: u32 = 0o066;

/// The permission bits that let all users read or write.
pub(in crate::config) const USED_BY_ALL: u32 = 0o006;

/// The content and permissions of a file.
pub struct Text {
    /// The file's location, for messages.
    pub place: Place,
    /// The content. It may contain a password, so it is zeroized on drop.
    pub text: Zeroizing<String>,
    /// The permission bits.
    pub mode: u32,
}

impl Text {
    /// Returns a warning if other users have access to this file, which contains a password. The
    /// file is never rejected, because the cluster would lose this vote. An appliance is exempt,
    /// because FAT has no permissions.
    pub fn exposure(&self, path: &Path, env: &Env) -> Option<String> {
        let who = match self.mode {
            _ if env.path(ON_A_BOARD).is_some() => return None,
            mode if mode & USED_BY_ALL != 0 => "all users can read or change",
            mode if mode & READ_BY_GROUP != 0 => "its group can read",
            _ => return None,
        };
        Some(format!(
            "{}: contains a password and has mode {:03o}, so {who} it; to restrict access, run: {}",
            self.place,
            self.mode,
            commands_to_hide(path)
        ))
    }
}

/// Returns the commands that restrict a file to the account that needs to read it.
fn commands_to_hide(path: &Path) -> String {
    let accounts = Accounts::of_host();
    let owner = fs::metadata(path).map_or(0, |metadata| metadata.uid());
    let us = rustix::process::geteuid().as_raw();
    container::on_host(path, |file| hide(file, owner, us, &accounts))
}

/// Returns the commands with which the user `us` restricts access to a file. Root may have written
/// it for a service, which must still be able to read it.
fn hide(file: &str, owner: u32, us: u32, accounts: &Accounts) -> String {
    let word = shell_word(file);
    let readers = [
        ("/etc/pg-witness/", "pg-witness"),
        ("/etc/patroni/", "postgres"),
    ];
    let mut readers = readers.into_iter();
    let reader = readers.find(|(folder, _)| file.starts_with(folder));
    match reader.and_then(|(_, name)| Some((name, accounts.id(name)?.0))) {
        Some((name, reader)) if us == 0 && owner != reader => {
            format!("chown {name} {word} && chmod 600 {word}")
        }
        _ if us == 0 || us == owner => format!("chmod 600 {word}"),
        // The file's owner, such as Patroni, may need it.
        _ if owner != 0 => {
            format!("chmod 600 {word} as its owner, and give pg-witness a copy of its own")
        }
        _ => format!("chown {us} {word} && chmod 600 {word}, as root"),
    }
}

/// Reads a configuration file.
pub fn read(path: &Path) -> Result<Text, ConfigError> {
    let place = Place::top(path.display().to_string());
    let (bytes, mode) = read_capped(path, CONFIG_BYTES_MAX, &place)?;
    let text = decode(&bytes).map_err(|_| place.unreadable(NOT_TEXT))?;
    Ok(Text { place, text, mode })
}

/// Reads a configuration file in whatever encoding it has.
pub fn read_bytes(path: &Path) -> Result<Zeroizing<Vec<u8>>, ConfigError> {
    let place = Place::top(path.display().to_string());
    read_capped(path, CONFIG_BYTES_MAX, &place).map(|(bytes, _)| bytes)
}

/// Returns the YAML files of a directory sorted by name, as Patroni reads them (4.1.5,
/// `_load_config_path`).
pub fn yaml_files(folder: &Path) -> Result<Vec<PathBuf>, ConfigError> {
    // Unlike `is_yaml`, this also matches a file that is named only `.yml`.
    let is_read = |path: &Path| {
        let name = path.to_string_lossy();
        (name.ends_with(".yml") || name.ends_with(".yaml")) && path.is_file()
    };
    let files = files(folder, is_read, CONFIG_FILES_MAX)?;
    if files.is_empty() {
        let place = Place::top(folder.display().to_string());
        return Err(place.unreadable("the directory contains no .yml or .yaml file"));
    }
    Ok(files)
}

/// The directory next to a JSON configuration whose files contain one cluster each.
const CLUSTERS_FOLDER: &str = "conf.d";

/// The files with one cluster each that belong to the configuration at `path`, in the
/// order of their names.
pub fn cluster_files(path: &Path) -> Result<Vec<PathBuf>, ConfigError> {
    let folder = path.with_file_name(CLUSTERS_FOLDER);
    // Editors and Ansible write hidden files first.
    let is_json = |path: &Path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // A file that this account may not inspect is reported when it is read.
        let is_file = || {
            path.metadata()
                .map_or_else(|it| is_denied(&it), |it| it.is_file())
        };
        name.ends_with(".json") && !name.starts_with('.') && is_file()
    };
    match folder.is_dir() {
        true => files(&folder, is_json, CLUSTERS_MAX),
        false => Ok(Vec::new()),
    }
}

/// Returns [`cluster_files`], or `conf.d` itself if this account may not list it, so that it is reported
/// like one unreadable file.
pub fn cluster_files_or_directory(path: &Path) -> Result<Vec<PathBuf>, ConfigError> {
    let folder = path.with_file_name(CLUSTERS_FOLDER);
    if folder.is_dir() && fs::read_dir(&folder).is_err_and(|it| is_denied(&it)) {
        return Ok(vec![folder]);
    }
    cluster_files(path)
}

fn is_denied(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::PermissionDenied
}

/// Returns `true` if the file at `path` exists, or `conf.d` next to it contains clusters.
pub fn is_given(path: &Path) -> bool {
    std::fs::symlink_metadata(path).is_ok()
        || cluster_files(path).is_ok_and(|files| !files.is_empty())
}

/// Returns the entries of a directory that satisfy `fits`, sorted by name.
fn files(
    folder: &Path,
    fits: impl Fn(&Path) -> bool,
    count_max: usize,
) -> Result<Vec<PathBuf>, ConfigError> {
    let place = Place::top(folder.display().to_string());
    let entries = std::fs::read_dir(folder).map_err(|error| unreadable(&place, &error))?;
    let mut files = Vec::new();
    for entry in entries {
        let path = entry.map_err(|error| unreadable(&place, &error))?.path();
        if fits(&path) {
            files.push(path);
        }
        if files.len() > count_max {
            return Err(place.unreadable(&format!("more than the limit of {count_max} files")));
        }
    }
    files.sort();
    Ok(files)
}

/// Returns `true` if a command-line argument names a configuration: an existing file, a directory
/// of YAML files, an absolute path, or a name with a YAML or JSON extension.
pub fn is_configuration(path: &Path) -> bool {
    match path.is_dir() {
        // A relative name may be a cluster's, whose state directory has the same name.
        true => path.is_absolute() || yaml_files(path).is_ok(),
        false => path.exists() || path.is_absolute() || is_yaml(path) || is_json(path),
    }
}

/// Returns `true` if the file name ends in `.json`.
pub fn is_json(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "json")
}

/// Returns `true` if the file name ends in `.yml` or `.yaml`.
pub fn is_yaml(path: &Path) -> bool {
    path.extension()
        .is_some_and(|end| end == "yml" || end == "yaml")
}

/// Where systemd keeps the credentials of a service (`LoadCredential=`).
pub const CREDENTIALS: &str = "CREDENTIALS_DIRECTORY";

/// Sets the password from the systemd credential `NAME.password`, if the service has that
/// credential and the cluster has no password.
pub fn take_credential(cluster: &mut ClusterConfig, env: &Env) -> Result<(), ConfigError> {
    let name = format!("{}.password", cluster.name);
    let Some(folder) = env.path(CREDENTIALS) else {
        return Ok(());
    };
    let path = folder.join(&name);
    // A scope may have a slash in it.
    if cluster.password.is_some() || name.contains('/') || !path.exists() {
        return Ok(());
    }
    let said = Place::top(format!("credential {name}")).with(path);
    cluster.password = Some(password_of(&said, env)?);
    cluster.password_file = Some(said.value);
    Ok(())
}

/// Reads a password from the file that the option or variable `named_by` names; see
/// `password_of`.
pub fn read_password(path: &Path, named_by: &str, env: &Env) -> Result<Secret, ConfigError> {
    password_of(&Place::top(named_by).with(path.into()), env)
}

/// Reads a password from the first line of a file; only blank lines may follow. The file is
/// rejected if other users have access, unless it is a systemd credential. The credentials
/// directory is private to the service, and its files have an ACL that looks like group access.
pub fn password_of(path: &Located<PathBuf>, env: &Env) -> Result<Secret, ConfigError> {
    let name = path.value.display().to_string();
    let invalid = |why: &str| path.place.refuse_value(&name, why);
    let (bytes, mode) = read_capped(
        &path.value,
        PASSWORD_BYTES_MAX,
        &Place::top(format!("{}: {name}", path.place)),
    )?;
    let credential = env
        .path(CREDENTIALS)
        .is_some_and(|folder| path.value.starts_with(folder));
    // An appliance mounts its boot partition for the witness alone.
    if mode & USED_BY_OTHERS != 0 && !credential && env.card().is_none() {
        return Err(path.place.refuse(format!(
            "{name} has mode {mode:03o}, so other users can read or change the password; to \
             restrict access, run: {}",
            commands_to_hide(&path.value)
        )));
    }
    let text = decode(&bytes).map_err(|_| invalid(NOT_TEXT))?;
    let (text, rest) = text.split_once('\n').unwrap_or((&text, ""));
    let text = text.strip_suffix('\r').unwrap_or(text);
    if !rest.trim().is_empty() {
        return Err(invalid(
            "the file has more than one line; it must contain only the password or token",
        ));
    }
    Secret::new(text).ok_or_else(|| invalid("the file is empty; write the password or token in it"))
}

/// Opens a file for reading. A pipe with a writer, such as `<(...)`, is read to its end. A pipe
/// without a writer reads as empty, whereas a plain `open` would block.
fn open(path: &Path) -> io::Result<File> {
    use rustix::fs::{OFlags, fcntl_setfl};
    let file = File::options()
        .read(true)
        .custom_flags(OFlags::NONBLOCK.bits().cast_signed())
        .open(path)?;
    fcntl_setfl(&file, OFlags::empty())?;
    Ok(file)
}

fn read_capped(
    path: &Path,
    bytes_max: usize,
    place: &Place,
) -> Result<(Zeroizing<Vec<u8>>, u32), ConfigError> {
    let failed = |error: io::Error| unreadable(place, &error);
    let file = open(path).map_err(failed)?;
    let metadata = file.metadata().map_err(failed)?;
    let mode = metadata.permissions().mode() & 0o777;
    // Allocate in advance, because reallocation leaves copies of secrets. A pipe has no size.
    let size = usize::try_from(metadata.len()).unwrap_or(usize::MAX);
    let room = size.max(PASSWORD_BYTES_MAX).min(bytes_max);
    let mut bytes = Zeroizing::new(Vec::<u8>::with_capacity(room.saturating_add(1)));
    let limit = u64::try_from(bytes_max).unwrap_or(u64::MAX);
    file.take(limit.saturating_add(1))
        .read_to_end(&mut bytes)
        .map_err(failed)?;
    if bytes.len() > bytes_max {
        return Err(place.too_large(bytes_max));
    }
    Ok((bytes, mode))
}

fn unreadable(place: &Place, error: &io::Error) -> ConfigError {
    place.unreadable(match error.kind() {
        io::ErrorKind::NotFound => "no such file; check the path",
        io::ErrorKind::PermissionDenied if container::engine().is_some() => {
            return place.unreadable(&format!(
                "permission denied; on the container's host, run chown {} on the mounted file",
                rustix::process::geteuid().as_raw()
            ));
        }
        io::ErrorKind::PermissionDenied => "permission denied; give this user read access",
        io::ErrorKind::IsADirectory => "it is a directory; specify a file",
        _ => return place.unreadable(&error.to_string()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permission_remedy_keeps_the_file_readable_by_its_service() {
        let passwd =
            "root:x:0:0::/root:/bin/bash\npg-witness:x:101:103::/var/lib/pg-witness:/bin/false\n";
        let accounts = &Accounts {
            passwd: passwd.into(),
            groups: String::new(),
        };
        let (ours, patroni) = ("/etc/pg-witness/a.password", "/etc/patroni/config.yml");
        for (file, owner, us, remedy) in [
            ("w.yml", 0, 0, "chmod 600 w.yml"),
            ("w.yml", 7, 7, "chmod 600 w.yml"),
            ("w.yml", 0, 7, "chown 7 w.yml && chmod 600 w.yml, as root"),
            (
                ours,
                0,
                0,
                "chown pg-witness /etc/pg-witness/a.password && chmod 600 /etc/pg-witness/a.password",
            ),
            (
                ours,
                1000,
                0,
                "chown pg-witness /etc/pg-witness/a.password && chmod 600 /etc/pg-witness/a.password",
            ),
            (ours, 101, 0, "chmod 600 /etc/pg-witness/a.password"),
            // There is no account `postgres` here.
            (patroni, 0, 0, "chmod 600 /etc/patroni/config.yml"),
        ] {
            assert_eq!(hide(file, owner, us, accounts), remedy);
        }
    }
}
