//! Finds settings in Patroni's configuration that are left over from etcd and keep Patroni from
//! using pg-witness.

use std::collections::BTreeMap;
use std::path::Path;

use crate::config::PatroniFile;
use crate::config::error::Place;
use crate::config::syntax::node::{YamlKey, YamlNode};

const V2_SECTION: &str = "Patroni prefers this section to etcd3 and raft, and pg-witness does not \
                          serve etcd's v2 API; remove the section, and restart Patroni";

/// Returns a warning for each leftover among the sections of Patroni's configuration.
pub(in crate::config) fn warnings(
    sections: &BTreeMap<YamlKey, YamlNode>,
    place: &Place,
) -> Vec<String> {
    let v2 = sections.get(&YamlKey::text("etcd"));
    let v2 = v2.map(|_| format!("{}: {V2_SECTION}", place.key("etcd")));
    v2.into_iter().collect()
}

/// Returns the warnings for the file of a Patroni that is a client of etcd, or `None` for any other file.
pub fn of_client_file(path: &Path) -> Option<Vec<String>> {
    let patroni = PatroniFile::read_any(path).ok()?;
    let warnings = warnings(patroni.sections(), &Place::top(path.display().to_string()));
    (patroni.has_etcd3() || !warnings.is_empty()).then_some(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::patroni;
    use crate::config::syntax::yaml;

    #[test]
    fn a_leftover_is_named_by_its_key() {
        for (text, keys) in [
            ("etcd3: {hosts: a, protocol: https}", &[][..]),
            ("etcd: {url: 'https://u:secret@a'}\netcd3:", &["etcd"]),
        ] {
            let place = Place::top("patroni.yml");
            let sections = patroni::sections(yaml::parse(text, &place).unwrap(), &place).unwrap();
            let warnings = warnings(&sections, &place);
            let named = warnings.iter().filter_map(|it| it.split(": ").nth(1));
            assert_eq!(named.collect::<Vec<_>>(), keys, "{text}");
            assert!(!warnings.concat().contains("secret"));
        }
    }
}
