//! Adds the section `etcd3` to Patroni's configuration, or removes it, which makes Patroni use `raft` again. A file
//! with a password is also closed to other accounts.

use std::path::{Path, PathBuf};

use super::ownership;
use crate::config::{ConfigError, Etcd3Section, PatroniFile};
use crate::host::Document;
use crate::host::file::{self, Ownership};
use crate::util::accounts::Accounts;

const SECTION: &str = "etcd3";

/// The permission bits that let all accounts read or write.
const USED_BY_ALL: u32 = 0o006;

/// Patroni's files as they are to be. Only [`Self::write`] changes them on the disk.
pub(super) struct Edited<'a> {
    patroni: &'a PatroniFile,
    parts: Vec<Part<'a>>,
}

struct Part<'a> {
    path: &'a PathBuf,
    original: &'a str,
    document: Document,
    present: Option<Ownership>,
    /// The new owner and mode, if the present ones expose a password.
    restriction: Option<Ownership>,
}

impl<'a> Edited<'a> {
    pub(super) fn of(patroni: &'a PatroniFile) -> Result<Self, ConfigError> {
        let parts = patroni.parts().iter().map(|(path, original)| {
            Ok(Part {
                document: Document::parse(&path.to_string_lossy(), original)?,
                present: path.metadata().ok().map(|it| Ownership::of(&it)),
                restriction: None,
                path,
                original,
            })
        });
        let parts = parts.collect::<Result<_, ConfigError>>()?;
        Ok(Self { patroni, parts })
    }

    /// Puts this section in place of any other. In a directory, it goes into the last file; with a password,
    /// into the last private one, if there is any.
    pub(super) fn with_etcd3(self, new: &Etcd3Section) -> Result<Self, ConfigError> {
        let mut edited = self.without_etcd3(&new.address)?;
        let is_exposed = |part: &&mut Part<'_>| {
            new.login.is_some() && part.present.is_some_and(|it| it.mode & USED_BY_ALL != 0)
        };
        let (generated, chosen) = (
            Document::parse(SECTION, &new.yaml())?,
            edited.parts.iter_mut().rev().min_by_key(is_exposed),
        );
        if let (Some(Part { document, .. }), Some(keys)) = (chosen, generated.get(SECTION)) {
            let text = document.as_str();
            let line_end = if text.ends_with('\n') { "" } else { "\n" };
            if !document.adopt(
                &format!("{text}{line_end}{}", section(new)),
                SECTION,
                Some(keys),
            ) {
                document.set_secret(SECTION, keys.clone())?;
            }
        }
        Ok(edited)
    }

    /// Removes a section from [`Self::with_etcd3`], and comments out one that the operator wrote.
    pub(super) fn without_etcd3(mut self, address: &str) -> Result<Self, ConfigError> {
        let generated = section(&Etcd3Section {
            address: address.into(),
            login: self.patroni.etcd3_login(),
        });
        for Part { document, .. } in &mut self.parts {
            let commented = etcd3_as_comment(document.as_str());
            // Patroni rejects a file that has only comments.
            let emptied = format!("{commented}\n{{}}\n");
            let texts = [
                document.as_str().replacen(&generated, "", 1),
                commented,
                emptied,
            ];
            if !texts.iter().any(|it| document.adopt(it, SECTION, None)) {
                document.remove(SECTION)?;
            }
        }
        Ok(self)
    }

    /// Closes each file that has a password to other accounts than Patroni's. That account owns PostgreSQL's
    /// data directory, or else `journal`.
    pub(super) fn restricted(mut self, journal: &Path, accounts: &Accounts) -> Self {
        let patroni = ownership::first_owner(self.patroni.data_dir().into_iter().chain([journal]));
        for part in &mut self.parts {
            let present = part
                .present
                .filter(|_| ownership::has_password(part.document.as_str()));
            let wanted = present.map(|it| ownership::restricted(it, patroni, accounts));
            part.restriction = wanted.filter(|_| wanted != present);
        }
        self
    }

    /// Returns the files that [`Self::write`] replaces, each with its new ownership if that changes.
    pub(super) fn changed_files(&self) -> impl Iterator<Item = (&Path, Option<Ownership>)> {
        self.changed_parts()
            .map(|it| (it.path.as_path(), it.restriction))
    }

    fn changed_parts(&self) -> impl Iterator<Item = &Part<'a>> {
        let parts = self.parts.iter();
        parts.filter(|it| it.document.as_str() != it.original || it.restriction.is_some())
    }

    pub(super) fn write(&self) -> Result<(), String> {
        let write =
            |it: &Part<'_>| file::rewrite(it.path, it.document.as_str().as_bytes(), it.restriction);
        self.changed_parts().try_for_each(write)
    }
}

/// Returns the text with the section `etcd3` commented out.
fn etcd3_as_comment(text: &str) -> String {
    let (mut changed, mut is_inside) = (String::new(), false);
    for line in text.split_inclusive('\n') {
        if !line.starts_with([' ', '#', '\r', '\n']) {
            is_inside = line.starts_with("etcd3:");
        }
        if is_inside && !line.starts_with(['#', '\r', '\n']) {
            changed += "# ";
        }
        changed += line;
    }
    changed
}

fn section(etcd3: &Etcd3Section) -> String {
    format!(
        "\n# Added by pg-witness migrate. Without this section Patroni uses raft again.\n{}\n",
        etcd3.yaml()
    )
}

#[cfg(test)]
mod tests;
