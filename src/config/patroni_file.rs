//! Patroni's own file, as `pg-witness migrate` changes it: the section `etcd3` comes or goes,
//! and every other byte stays. Patroni takes the first store in the order of the alphabet, so
//! `etcd3` counts where `raft` stands beside it, and `raft` counts again without it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use super::error::{ConfigError, Place};
use super::node::{YamlKey, YamlNode};
use super::{file, patroni, yaml};

/// The stores that Patroni prefers to `etcd3`.
const PREFERRED: [&str; 2] = ["consul", "etcd"];

/// Patroni's file.
pub struct PatroniFile {
    path: PathBuf,
    place: Place,
    text: String,
    sections: BTreeMap<YamlKey, YamlNode>,
}

impl PatroniFile {
    /// Reads the file.
    ///
    /// # Errors
    /// It is no file of Patroni's, or names a store that counts before `raft` and `etcd3`.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let file = file::read(path)?;
        let sections = sections(&file.text, &file.place)?;
        if let Some(other) = PREFERRED.iter().find(|name| has(&sections, name)) {
            let why = "Patroni uses this store and not raft; remove the section if it is left over";
            return Err(file.place.key(other).refuse(why));
        }
        Ok(Self {
            path: path.into(),
            place: file.place,
            text: file.text.as_str().into(),
            sections,
        })
    }

    /// Whether Patroni uses `etcd3` from its next start on.
    pub fn has_etcd3(&self) -> bool {
        has(&self.sections, "etcd3")
    }

    /// Where Patroni's REST API is, as `host:port`.
    pub fn rest_api(&self) -> Option<&str> {
        let YamlNode::Map(api) = self.sections.get(&YamlKey::Text("restapi".into()))? else {
            return None;
        };
        let address = |key: &str| match api.get(&YamlKey::Text(key.into())) {
            Some(YamlNode::Text(address)) => Some(address.as_str()),
            _ => None,
        };
        address("connect_address").or_else(|| address("listen"))
    }

    /// Adds the section `etcd3`.
    ///
    /// # Errors
    /// The file is written in a way to which nothing can be added, or cannot be written.
    pub fn add_etcd3(&mut self, address: &str) -> Result<(), ConfigError> {
        let mut text = self.text.clone();
        if !text.ends_with('\n') {
            text.push('\n');
        }
        text += &section(address);
        let hosts = [(YamlKey::Text("hosts".into()), YamlNode::text(address))];
        let mut expected = self.sections.clone();
        expected.insert(
            YamlKey::Text("etcd3".into()),
            YamlNode::Map(hosts.into_iter().collect()),
        );
        let remedy = format!("add a section etcd3 with hosts: {address}");
        self.change(text, expected, &remedy)
    }

    /// Removes the section `etcd3` that [`Self::add_etcd3`] has added.
    ///
    /// # Errors
    /// The section was changed since, or the file cannot be written.
    pub fn remove_etcd3(&mut self, address: &str) -> Result<(), ConfigError> {
        let text = self.text.replacen(&section(address), "", 1);
        let mut expected = self.sections.clone();
        expected.remove(&YamlKey::Text("etcd3".into()));
        self.change(text, expected, "remove the section etcd3")
    }

    /// Writes the text if it means what is expected; `remedy` is what is left to do by hand if
    /// it does not.
    fn change(
        &mut self,
        text: String,
        expected: BTreeMap<YamlKey, YamlNode>,
        remedy: &str,
    ) -> Result<(), ConfigError> {
        if !sections(&text, &self.place).is_ok_and(|found| found == expected) {
            let why = format!("this file cannot be changed automatically; {remedy}");
            return Err(self.place.key("etcd3").refuse(why));
        }
        replace(&self.path, &text).map_err(|error| ConfigError::Unreadable {
            place: self.place.clone(),
            why: format!("nor written: {error}"),
        })?;
        self.text = text;
        self.sections = expected;
        Ok(())
    }
}

fn has(sections: &BTreeMap<YamlKey, YamlNode>, name: &str) -> bool {
    sections.contains_key(&YamlKey::Text(name.into()))
}

fn section(address: &str) -> String {
    format!(
        "\n# Added by pg-witness migrate. Without this section Patroni uses raft again.\n\
         etcd3:\n  hosts: {address}\n"
    )
}

fn sections(text: &str, place: &Place) -> Result<BTreeMap<YamlKey, YamlNode>, ConfigError> {
    patroni::sections(yaml::parse(text, place)?, place)
}

/// Replaces the text of a file at once, so that it is never half of it. Owner and permissions
/// stay.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let path = fs::canonicalize(path)?;
    let before = fs::metadata(&path)?;
    let fresh = path.with_added_extension("new");
    let mut file = File::create(&fresh)?;
    file.set_permissions(fs::Permissions::from_mode(before.mode()))?;
    chown(&fresh, Some(before.uid()), Some(before.gid()))?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&fresh, &path)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "scope: orders # \u{e9}\nrestapi: {listen: '0.0.0.0:8008'}\nraft:\n  \
                        self_addr: 10.0.0.1:2222\n  password: 'a: b'\n";

    fn file(text: &str) -> (tempfile::TempDir, Result<PatroniFile, ConfigError>) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("patroni.yml");
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        let read = PatroniFile::read(&path);
        (folder, read)
    }

    #[test]
    fn a_section_comes_and_goes_and_the_rest_stays() {
        for text in [TEXT, TEXT.trim_end()] {
            let (folder, read) = file(text);
            let mut patroni = read.unwrap();
            let path = folder.path().join("patroni.yml");
            assert_eq!(patroni.rest_api(), Some("0.0.0.0:8008"));
            assert!(!patroni.has_etcd3());
            patroni.add_etcd3("127.0.0.1:2379").unwrap();
            let written = fs::read_to_string(&path).unwrap();
            assert!(written.starts_with(TEXT) && written.ends_with("hosts: 127.0.0.1:2379\n"));
            assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o640);

            let mut patroni = PatroniFile::read(&path).unwrap();
            assert!(patroni.has_etcd3());
            patroni.remove_etcd3("127.0.0.1:2379").unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), TEXT);
        }
    }

    #[test]
    fn what_cannot_be_changed_is_left_with_the_remedy() {
        let (folder, read) = file("{raft: {self_addr: '10.0.0.1:2222'}}\n");
        let error = read.unwrap().add_etcd3("127.0.0.1:2379").unwrap_err();
        assert!(
            error.to_string().ends_with("hosts: 127.0.0.1:2379"),
            "{error}"
        );
        let path = folder.path().join("patroni.yml");
        assert!(!fs::read_to_string(path).unwrap().contains("etcd3"));

        let changed = format!("{TEXT}etcd3: {{hosts: '127.0.0.1:2379', protocol: http}}\n");
        let error = file(&changed).1.unwrap().remove_etcd3("127.0.0.1:2379");
        let error = error.unwrap_err().to_string();
        assert!(error.ends_with("remove the section etcd3"), "{error}");

        let error = file(&format!("{TEXT}etcd:\n  host: a\n")).1.err().unwrap();
        assert!(
            error
                .to_string()
                .contains("patroni.yml: etcd: Patroni uses this"),
            "{error}"
        );
    }
}
