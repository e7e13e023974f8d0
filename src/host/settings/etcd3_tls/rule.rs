//! Decides whether an `etcd3` port gets the loopback key pair, and edits the two configurations. Pure.

use crate::config::{ConfigError, LOOPBACK_KEY_PAIR};
use crate::host::Document;
use crate::host::paths::LOOPBACK_CERTIFICATE;

/// The keys of Patroni's section that leave the choice of the protocol and of the certificate to us.
const PATRONI_KEYS: [&str; 6] = [
    "host", "hosts", "username", "password", "protocol", "cacert",
];

/// An `etcd3` port on 127.0.0.1 that is Patroni's only endpoint, and has no certificate of the operator.
#[derive(Debug, PartialEq, Eq)]
pub struct LoopbackPort {
    pub(super) number: u16,
    /// The port's `cert_file` in pg-witness's configuration.
    cert_key: String,
}

impl LoopbackPort {
    /// The error is the reason why the operator's settings stay.
    pub fn find(witness: &Document, patroni: &Document) -> Result<Self, &'static str> {
        let keys = ["etcd3.host", "etcd3.hosts", "etcd3.hosts.*"].into_iter();
        let values = keys.flat_map(|key| patroni.values(key));
        let endpoints = Vec::from_iter(values.filter_map(|it| it.as_str()));
        let number = match endpoints.as_slice() {
            [only] => only.strip_prefix("127.0.0.1:"),
            _ => None,
        };
        let number = number.and_then(|it| it.parse().ok());
        let number = number.ok_or("Patroni's only endpoint is not a port on 127.0.0.1")?;
        let clusters = 0..witness.values("clusters.*").len();
        let section = clusters
            .map(|it| format!("clusters.{it}.etcd3"))
            .find(|it| witness.text(&format!("{it}.listen")) == endpoints.first().copied())
            .ok_or("no cluster in pg-witness's main file listens on Patroni's endpoint")?;

        let cert_key = format!("{section}.cert_file");
        let differs = |file: &Document, key, ours| file.text(key).is_some_and(|it| it != ours);
        if differs(witness, &cert_key, LOOPBACK_KEY_PAIR)
            || witness.has(&format!("{section}.key_file"))
            || witness.has(&format!("{section}.client_ca_file"))
            || differs(patroni, "etcd3.cacert", LOOPBACK_CERTIFICATE)
        {
            return Err("it has your own certificate");
        }
        let is_known = |key: &&&str| patroni.has(&format!("etcd3.{key}"));
        if PATRONI_KEYS.iter().filter(is_known).count() < patroni.values("etcd3.*").len() {
            return Err("Patroni's section etcd3 has keys of your own");
        }
        Ok(Self { number, cert_key })
    }

    /// Lets the port serve TLS besides plain text. Version 0.10.0 accepts this key too.
    pub fn serve(&self, witness: &mut Document) -> Result<(), ConfigError> {
        witness.set(&self.cert_key, LOOPBACK_KEY_PAIR)
    }

    /// Undoes [`Self::serve`].
    pub(super) fn withdraw(&self, witness: &mut Document) -> Result<(), ConfigError> {
        witness.remove(&self.cert_key)
    }
}

/// Lets Patroni verify the port from its next start.
pub(super) fn verify(patroni: &mut Document) -> Result<(), ConfigError> {
    patroni.set("etcd3.cacert", LOOPBACK_CERTIFICATE)?;
    patroni.set("etcd3.protocol", "https")
}

/// Returns `true` if a configuration needs the key pair. A successor inherits that with the survivor's other edits.
pub(super) fn is_in_use(witness: &Document, patroni: &Document) -> bool {
    let files = witness.values("clusters.*.etcd3.cert_file");
    files.into_iter().any(|it| it == LOOPBACK_KEY_PAIR)
        || patroni.text("etcd3.cacert") == Some(LOOPBACK_CERTIFICATE)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTS: &str = "hosts: '127.0.0.1:2379'";

    fn documents(port: &str, section: &str) -> [Document; 2] {
        let port = format!(r#"{{"listen": "127.0.0.1:2379"{port}}}"#);
        let witness = format!(r#"{{"clusters": [{{"name": "other"}}, {{"etcd3": {port}}}]}}"#);
        [witness, format!("etcd3: {{{section}}}\n")].map(|it| Document::parse("file", &it).unwrap())
    }

    #[test]
    fn only_a_local_port_without_settings_of_the_operator_is_changed() {
        let with = |keys: &str| format!("{HOSTS}, {keys}");
        for (port, section, refusal) in [
            ("", with("username: a, password: b"), ""),
            ("", "hosts: ['127.0.0.1:2379']".into(), ""),
            ("", "host: '127.0.0.1:2379', protocol: http".into(), ""),
            ("", "hosts: '127.0.0.1:2379,b:2379'".into(), "only endpoint"),
            ("", "hosts: ['127.0.0.1:2379', b]".into(), "only endpoint"),
            ("", "hosts: '10.0.1.1:2379'".into(), "only endpoint"),
            ("", "hosts: '127.0.0.1:2380'".into(), "no cluster"),
            ("", with("url: 'http://b'"), "keys of your own"),
            ("", with("cacert: /own.crt"), "own certificate"),
            (r#", "cert_file": "/own""#, HOSTS.into(), "own certificate"),
            (r#", "key_file": "/own""#, HOSTS.into(), "own certificate"),
        ] {
            let [witness, patroni] = documents(port, &section);
            let why = LoopbackPort::find(&witness, &patroni).err();
            assert_eq!(why.is_none(), refusal.is_empty(), "{port} {section}");
            assert!(why.unwrap_or_default().contains(refusal), "{why:?}");
        }
    }

    #[test]
    fn interrupted_change_is_recognized_and_can_be_undone() {
        let [mut witness, mut patroni] = documents("", HOSTS);
        let (before, port) = (witness.clone(), LoopbackPort::find(&witness, &patroni));
        let port = port.unwrap();
        assert!(!is_in_use(&witness, &patroni));
        port.serve(&mut witness).unwrap();
        assert!(witness.has("clusters.1.etcd3.cert_file") && is_in_use(&witness, &patroni));
        assert_eq!(LoopbackPort::find(&witness, &patroni).as_ref(), Ok(&port));
        verify(&mut patroni).unwrap();
        assert_eq!(LoopbackPort::find(&witness, &patroni).as_ref(), Ok(&port));
        port.withdraw(&mut witness).unwrap();
        assert_eq!(witness.as_str(), before.as_str());
    }
}
