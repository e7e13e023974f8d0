//! Tells pg-witness's own JSON from Patroni's YAML. The two overlap: JSON is also YAML, and Patroni
//! reads a file of any name.

use std::path::Path;

use super::file::{self, Text};
use crate::config::error::{ConfigError, Place};
use crate::config::schema::keys;
use crate::config::syntax::{json, yaml};

/// Returns `true` if the name of the file, or else its first character, indicates JSON.
pub fn suggests_json(file: &Text, path: &Path) -> bool {
    file::is_json(path) || (!file::is_yaml(path) && file.text.trim_start().starts_with('{'))
}

/// Returns `true` if the file is Patroni's, whatever its name.
pub fn is_patronis(file: &Text) -> bool {
    match yaml::parse(&file.text, &file.place) {
        Ok(root) => root.get("raft").is_some(),
        Err(_) => file.text.contains("\"raft\":"),
    }
}

/// Returns the error for a file that failed as Patroni's YAML, if it was meant as our own JSON.
pub fn misread_json(file: &Text) -> Option<ConfigError> {
    if is_patronis(file) {
        return None;
    }
    let mut lines = file.text.lines().map(str::trim_start);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with('#'))?;
    let has_own_key = |key| file.text.contains(key);
    if first.starts_with(['{', '/'])
        && ["\"clusters\"", "\"data_dir\""]
            .into_iter()
            .any(has_own_key)
    {
        let why = "the file is in pg-witness's JSON format, but is read as Patroni's YAML because of \
             its name; rename it to end in .json";
        let error = json::read(&file.text, &file.place, keys::FILE).err();
        return Some(error.unwrap_or_else(|| file.place.refuse(why)));
    }
    let why = "this setting is not supported in YAML; write the configuration as JSON";
    let root = yaml::parse(&file.text, &file.place).ok()?;
    root.get("clusters")
        .map(|_| file.place.key("clusters").refuse(why))
}

/// Refuses an edit that gives pg-witness's JSON an unknown key, or a value of the wrong type.
pub fn check_edited_json(before: &str, after: &str, place: &Place) -> Result<(), ConfigError> {
    let mut schemas = [keys::FILE, keys::CLUSTER].into_iter();
    let schema = schemas.find(|it| json::read(before, place, it).is_ok());
    schema.map_or(Ok(()), |it| json::read(after, place, it).map(drop))
}
