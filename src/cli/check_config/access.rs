//! Checks that the service's account can read its configuration, if root runs the command. Root reads any
//! file, so it would otherwise accept one that it has just created with `cp` or an editor.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};

use crate::config::{CONFIG_DIRECTORY, Config, ConfigError, Place, Source};
use crate::util::accounts::Accounts;
use crate::util::text::shell_word;

/// The account of the packaged service.
const SERVICE_ACCOUNT: &str = "pg-witness";

/// The owner on disk (`nobody`) of a state directory that systemd maps to the service's account.
const MAPPED_OWNER: u32 = 65_534;

#[derive(Debug, PartialEq, Eq)]
struct Account {
    name: String,
    user: u32,
    group: u32,
    further_groups: Vec<u32>,
}

impl Account {
    /// Returns the account that owns the state, or else the package's.
    fn find(owner: Option<(u32, u32)>, accounts: &Accounts) -> Option<Self> {
        let (user, group) = owner.or(accounts.id(SERVICE_ACCOUNT))?;
        let known = accounts.all().find(|it| it.1 == user);
        let name = accounts.name(user);
        let listed = accounts.memberships().filter(|it| it.1 == name);
        Some(Self {
            further_groups: listed.map(|it| it.0).collect(),
            group: known.map_or(group, |it| it.2),
            name,
            user,
        })
    }

    /// Returns the first of `paths` that the account may not open. The kernel decides that, for a thread
    /// that takes the account's identity and then ends.
    fn first_denied<'a>(&self, paths: &'a [PathBuf]) -> Option<&'a PathBuf> {
        let find = || {
            let groups = self.further_groups.iter().map(|it| Gid::from_raw(*it));
            set_thread_groups(&groups.collect::<Vec<_>>()).ok()?;
            set_thread_gid(Gid::from_raw(self.group)).ok()?;
            set_thread_uid(Uid::from_raw(self.user)).ok()?;
            let is_denied = |path: &&PathBuf| {
                File::open(path).is_err_and(|it| it.kind() == ErrorKind::PermissionDenied)
            };
            paths.iter().find(is_denied)
        };
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().spawn_scoped(scope, find);
            thread.ok()?.join().ok()?
        })
    }
}

/// Checks the files in the package's directory. A file elsewhere may be a draft, or a credential that
/// systemd reads for the service.
///
/// # Errors
/// The service's account cannot read a file or directory.
pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    let (Source::Own(main) | Source::Patroni(main)) = &config.source else {
        return Ok(());
    };
    let absolute = |path: &Path| std::path::absolute(path).ok();
    let main = absolute(main).unwrap_or_default();
    let directory = main.parent().unwrap_or(&main);
    let is_of_service = directory.ends_with(CONFIG_DIRECTORY.trim_start_matches('/'));
    let is_for_appliance = config
        .clusters
        .iter()
        .any(|it| it.commands.are_for_a_board());
    if !geteuid().is_root() || !is_of_service || is_for_appliance {
        return Ok(());
    }
    let mut clusters = config.clusters.iter();
    let state = clusters.find_map(|it| it.data_dir.metadata().ok());
    let is_packaged = directory == Path::new(CONFIG_DIRECTORY);
    let state = state.filter(|it| !(is_packaged && it.uid() == MAPPED_OWNER));
    if state.is_none() && !is_packaged {
        return Ok(());
    }
    let owner = state.map(|it| (it.uid(), it.gid()));
    let Some(account) = Account::find(owner, &Accounts::of_host()) else {
        return Ok(());
    };
    // The service must list `conf.d`, but not the directory of the main file.
    let conf_d = config.files.values().next().and_then(|it| it.parent());
    let passwords = config
        .clusters
        .iter()
        .filter_map(|it| it.password_file.as_ref());
    let files = config.files.values().chain(passwords).map(PathBuf::as_path);
    let paths = [main.as_path()].into_iter().chain(conf_d).chain(files);
    let mut paths: Vec<_> = paths.filter_map(absolute).collect();
    // Opening a pipe could block.
    paths.retain(|it| it.starts_with(directory) && (it.is_file() || it.is_dir()));
    let Some(path) = account.first_denied(&paths) else {
        return Ok(());
    };
    let (name, path) = (&account.name, path.display().to_string());
    Err(Place::top(&path).refuse(format!(
        "the service's account {name} cannot read it; run: chown {} {}",
        shell_word(name),
        shell_word(&path)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_of_the_state_takes_precedence_over_the_package_account() {
        let accounts = |passwd: &str| Accounts {
            passwd: passwd.into(),
            groups: "ssl-cert:x:110:postgres,pg-witness\nadm:x:4:\n".into(),
        };
        let passwd = "root:x:0:0::/root:/bin/sh\npg-witness:x:101:103::/:/bin/false\n";
        let find = |owner| {
            let it = Account::find(owner, &accounts(passwd)).unwrap();
            (it.name, it.user, it.group, it.further_groups)
        };
        assert_eq!(find(None), ("pg-witness".into(), 101, 103, vec![110]));
        assert_eq!(find(Some((0, 0))), ("root".into(), 0, 0, vec![]));
        assert_eq!(find(Some((7, 8))), ("7".into(), 7, 8, vec![]));
        assert_eq!(Account::find(None, &accounts("")), None);
    }
}
