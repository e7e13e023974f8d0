//! The logical slots whose loss in a failover an operator has accepted.

use serde_json::Value;

use crate::util::json::Object;

/// The key in Patroni's dynamic configuration. Version 0.10.0 refuses unknown keys in `pg_witness`.
const KEY: [&str; 2] = ["pg_witness_slots", "disposable"];

/// The value of `pg_witness_slots.disposable`, without the entries that no slot can have as its name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DisposableSlots(Vec<String>);

impl DisposableSlots {
    pub(in crate::patroni) fn read(config: &Object<'_>) -> Self {
        let entries = match config.get::<Value>(&KEY) {
            Some(Value::Array(entries)) => entries,
            other => Vec::from_iter(other),
        };
        let name = |entry| match entry {
            Value::String(name) => Some(name),
            Value::Number(name) => Some(name.to_string()),
            _ => None,
        };
        let names = entries.into_iter().filter_map(name);
        Self(names.filter(|it| is_slot_name(it)).collect())
    }

    /// Returns `true` if the slot is listed.
    pub fn contains(&self, slot: &str) -> bool {
        self.0.iter().any(|it| it == slot)
    }

    /// Returns the argument of `patronictl edit-config -s` that adds `slots` to the list. The quotes keep YAML
    /// from reading a name such as `on` or `010` as another type.
    pub fn setting_with<'a>(&'a self, slots: impl Iterator<Item = &'a str>) -> String {
        let added = slots.filter(|it| is_slot_name(it) && !self.contains(it));
        let names = Value::from_iter(self.0.iter().map(String::as_str).chain(added));
        format!("{}={names}", KEY.join("."))
    }
}

fn is_slot_name(name: &str) -> bool {
    let is_allowed = |it: u8| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'_');
    (1..64).contains(&name.len()) && name.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_keeps_the_listed_slots() {
        for (listed, expected) in [
            ("null", r#"["cdc"]"#),
            (r#""old""#, r#"["old","cdc"]"#),
            (r#"["cdc", 7, "it's", {}]"#, r#"["cdc","7"]"#),
        ] {
            let config = format!(r#"{{"pg_witness_slots": {{"disposable": {listed}}}}}"#);
            let slots = DisposableSlots::read(&Object::parse(&config).unwrap());
            assert_eq!(
                slots.setting_with(["cdc"].into_iter()),
                format!("pg_witness_slots.disposable={expected}")
            );
        }
    }
}
