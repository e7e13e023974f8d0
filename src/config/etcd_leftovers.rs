//! Finds settings in Patroni's configuration that are left over from etcd and keep Patroni from
//! using pg-witness.

use std::collections::BTreeMap;
use std::path::Path;

use super::error::Place;
use super::node::{YamlKey, YamlNode};
use super::{file, patroni, yaml};

const V2_SECTION: &str = "Patroni prefers this section to etcd3 and raft, and pg-witness does not \
                          serve etcd's v2 API; remove the section, and restart Patroni";

/// The problem and remedy for a key that [`tls_key`] returns.
pub(super) const TLS: &str = "Patroni connects with TLS, which pg-witness does not serve; use \
                              http in place of https, and restart Patroni";

/// Returns a warning for each leftover among the sections of Patroni's configuration.
pub(super) fn warnings(sections: &BTreeMap<YamlKey, YamlNode>, place: &Place) -> Vec<String> {
    let section = |name| sections.get(&YamlKey::text(name));
    let v2 = section("etcd").map(|_| format!("{}: {V2_SECTION}", place.key("etcd")));
    let tls = section("etcd3").and_then(tls_key);
    let tls = tls.map(|key| format!("{}: {TLS}", place.key("etcd3").key(key)));
    v2.into_iter().chain(tls).collect()
}

/// Returns the warnings for a file that need not be a valid configuration of pg-witness, such as that
/// of a Patroni without a section `raft`. Returns none if the file cannot be parsed.
pub fn warnings_of_file(path: &Path) -> Vec<String> {
    let read = || {
        let file = file::read(path).ok()?;
        let root = yaml::parse(&file.text, &file.place).ok()?;
        let sections = patroni::sections(root, &file.place).ok()?;
        Some(warnings(&sections, &file.place))
    };
    read().unwrap_or_default()
}

/// Returns the key of a section `etcd3` that selects TLS. As in Patroni, the scheme of `proxy` or `url`
/// overrides `protocol`.
pub(super) fn tls_key(etcd3: &YamlNode) -> Option<&'static str> {
    let text = |key| Some((key, etcd3.get(key)?.as_str()?));
    let (key, value) = ["proxy", "url", "protocol"].into_iter().find_map(text)?;
    (value == "https" || value.starts_with("https://")).then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leftover_is_named_by_its_key() {
        for (text, keys) in [
            ("etcd3: {hosts: a, protocol: http}", &[][..]),
            ("etcd3: {url: 'http://a', protocol: https}", &[]),
            ("etcd3: 7", &[]),
            ("etcd3: {hosts: a, protocol: https}", &["etcd3.protocol"]),
            ("etcd3: {url: 'https://u:secret@a'}", &["etcd3.url"]),
            (
                "etcd:\netcd3: {proxy: 'https://a'}",
                &["etcd", "etcd3.proxy"],
            ),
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
