//! Host names, with the verdicts of libpq's `verify-full`.

use rustls::pki_types::{ServerName, UnixTime};

use super::super::pem;
use super::super::trust::TrustStore;
use super::super::usage::CertificateUse;
use super::{CA, HOST, with};
use crate::net::tls::testing::TestPki;

/// Issues a certificate with these names, and verifies it for `host` against the CA `root`.
fn accepts(pki: &TestPki, issuer: &str, common_name: &str, alt_names: &str, host: &str) -> bool {
    let extensions = format!("subjectAltName={alt_names}");
    with(&extensions)
        .named(common_name)
        .write(pki, "leaf", Some(issuer));
    pki.run(&format!("cat {issuer}.crt >> leaf.crt"));
    let sent = pem::certificates(&pki.path("leaf.crt")).unwrap();
    let (store, host) = (
        TrustStore::read(&pki.path("root.crt")),
        ServerName::try_from(host),
    );
    let usage = CertificateUse::Server(Some(host.as_ref().unwrap()));
    let verified = store
        .unwrap()
        .verify(&sent[0], &sent[1..], usage, UnixTime::now());
    verified.is_ok()
}

#[test]
#[ignore = "needs the openssl command"]
fn common_name_counts_unless_an_alternative_name_is_of_the_hosts_kind() {
    let pki = TestPki::new();
    for (common_name, alt_names, host, is_accepted) in [
        (HOST, "IP:192.0.2.1", HOST, true),
        (HOST, "email:dba@example.org", "DB.example.org", true),
        ("*.example.org", "IP:192.0.2.1", HOST, true),
        (HOST, "DNS:other", HOST, false),
        (HOST, "IP:192.0.2.1,DNS:other", HOST, false),
        ("192.0.2.1", "DNS:other", "192.0.2.1", true),
        ("192.0.2.1", "IP:192.0.2.2", "192.0.2.1", false),
        (
            "2001:db8:0:0:0:0:0:1",
            "DNS:other",
            "2001:db8:0:0:0:0:0:1",
            true,
        ),
        ("other", "DNS:192.0.2.1,IP:192.0.2.2", "192.0.2.1", true),
        ("other", "DNS:*.lan", "db.lan", true),
        ("other", "DNS:*.lan", "a.db.lan", false),
        ("other", "DNS:*.lan", "lan", false),
        ("other", "DNS:d*.example.org", HOST, false),
        ("other", "DNS:*", "db", false),
    ] {
        let result = accepts(&pki, "root", common_name, alt_names, host);
        assert_eq!(result, is_accepted, "{common_name} {alt_names} {host}");
    }
}

#[test]
#[ignore = "needs the openssl command"]
fn common_name_does_not_evade_name_constraints() {
    let pki = TestPki::new();
    let constrained = format!("{CA}\nnameConstraints=critical,permitted;DNS:example.com");
    with(&constrained).write(&pki, "intermediate", Some("root"));
    let inside = "db.example.com";
    assert!(accepts(
        &pki,
        "intermediate",
        "a",
        "DNS:db.example.com",
        inside
    ));
    assert!(!accepts(&pki, "intermediate", HOST, "IP:192.0.2.1", HOST));
    with(&constrained).write(&pki, "root", None);
    assert!(accepts(&pki, "root", "a", "DNS:db.example.com", inside));
    assert!(!accepts(&pki, "root", HOST, "IP:192.0.2.1", HOST));
}
