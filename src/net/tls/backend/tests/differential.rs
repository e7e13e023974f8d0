//! Compares the verification of chains with `openssl verify`, for servers and for clients.

use std::process::Command;
use std::time::Duration;

use rustls::pki_types::{ServerName, UnixTime};

use super::super::cause::explain;
use super::super::pem;
use super::super::trust::TrustStore;
use super::super::usage::CertificateUse;
use super::{CA, HOST, LEAF, Template, with};
use crate::net::tls::testing::TestPki;

/// Chains are verified this long from now, when the certificates for one day have expired.
const LATER: Duration = Duration::from_secs(10 * 86_400);

/// The verdicts of both programs. The last three are the intended differences. A text is part of
/// pg-witness's message.
#[derive(Debug, Clone, Copy)]
enum Verdict {
    BothAccept,
    BothReject(&'static str),
    /// OpenSSL rejects the chain. Earlier releases accepted it, so it causes only a warning.
    Warning(&'static str),
    /// The peer's own certificate is in the CA file. OpenSSL needs `-partial_chain` for that.
    Pinned,
    /// OpenSSL accepts the chain, but ring or webpki cannot verify it.
    Unsupported(&'static str),
}

use Verdict::{BothAccept, BothReject, Pinned, Unsupported, Warning};

/// Checks a chain, given from the root to the peer. The CA file has the certificates at the
/// positions `trusted`, and the peer sends all but the root.
fn check(pki: &TestPki, chain: &[Template<'_>], trusted: &[usize], verdict: Verdict) {
    let name = |position: usize| format!("c{position}");
    for (position, template) in chain.iter().enumerate() {
        let is_leaf = position == chain.len() - 1 && template.common_name.is_none();
        let template = if is_leaf {
            template.named(HOST)
        } else {
            *template
        };
        let issuer = position.checked_sub(1).map(name);
        template.write(pki, &name(position), issuer.as_deref());
    }
    let files = |positions: Vec<usize>| {
        let files: Vec<_> = positions.iter().map(|it| format!("c{it}.crt")).collect();
        files.join(" ")
    };
    let sent = files((usize::from(chain.len() > 1)..chain.len()).rev().collect());
    pki.run(&format!(
        "cat {} > ca.pem; cat {sent} > sent.pem",
        files(trusted.into())
    ));
    let sent = pem::certificates(&pki.path("sent.pem")).unwrap();
    let store = TrustStore::read(&pki.path("ca.pem")).unwrap();
    let time = UnixTime::since_unix_epoch(Duration::from_secs(UnixTime::now().as_secs()) + LATER);
    let host = ServerName::try_from(HOST).unwrap();
    for (usage, options) in [
        (
            CertificateUse::Server(Some(&host)),
            &["sslserver", "-verify_hostname", HOST][..],
        ),
        (CertificateUse::Client, &["sslclient"]),
    ] {
        let output = Command::new("openssl")
            .args("verify -auth_level 2 -no-CApath -no-CAstore -CAfile ca.pem".split(' '))
            .args([
                "-untrusted",
                "sent.pem",
                "-attime",
                &time.as_secs().to_string(),
                "-purpose",
            ])
            .args(options)
            .arg("sent.pem")
            .current_dir(pki.path(""))
            .output()
            .unwrap();
        let ours = store.verify(&sent[0], &sent[1..], usage, time);
        let ours = ours.map_err(|error| explain(&error.into()).to_string());
        let is_expected = match (verdict, output.status.success(), &ours) {
            (BothAccept, true, Ok(None)) | (Pinned, false, Ok(None)) => true,
            (Warning(part), false, Ok(Some(text)))
            | (BothReject(part), false, Err(text))
            | (Unsupported(part), true, Err(text)) => text.contains(part),
            _ => false,
        };
        assert!(
            is_expected,
            "{verdict:?} as {}: {ours:?}, {output:?}",
            options[0]
        );
    }
}

#[test]
#[ignore = "needs the openssl command"]
fn verdicts_that_equal_those_of_openssl() {
    let pki = TestPki::new();
    let (ca, leaf, v1) = (with(CA), with(LEAF), with(""));
    let extended = |more: &str| format!("{CA}\n{more}");
    let limited = format!("{CA},pathlen:0");
    let ours = extended("nameConstraints=critical,permitted;DNS:example.org");
    let foreign = extended("nameConstraints=critical,permitted;DNS:example.com");
    let policies = extended("certificatePolicies=critical,1.2.3.4");
    let unknown = format!("{LEAF}\n1.2.3.4=critical,ASN1:NULL");
    let mail = format!("{LEAF}\nextendedKeyUsage=emailProtection");
    let rsa = ca.key("rsa:2048");
    for (chain, trusted, verdict) in [
        (&[ca, leaf][..], &[0][..], BothAccept),
        (&[ca, v1], &[0], BothAccept),
        (&[v1, leaf], &[0], BothAccept),
        (&[with("keyUsage=keyCertSign"), leaf], &[0], BothAccept),
        (&[ca, ca, leaf], &[0], BothAccept),
        (&[ca, ca, leaf], &[0, 1], BothAccept),
        (&[ca.named(HOST), leaf], &[0], BothAccept),
        (&[ca], &[0], BothAccept),
        (&[leaf], &[0], BothAccept),
        (&[with(&ours), leaf], &[0], BothAccept),
        (&[with(&policies), leaf], &[0], BothAccept),
        (&[ca.digest("sha512"), leaf], &[0], BothAccept),
        (
            &[rsa.digest("sha1"), leaf.digest("sha512")],
            &[0],
            BothAccept,
        ),
        (&[leaf, leaf], &[0], BothReject("\"c0\" is marked CA:FALSE")),
        (&[leaf, v1], &[0], BothReject("\"c0\" is marked CA:FALSE")),
        (
            &[leaf, ca, leaf],
            &[0],
            BothReject("\"c0\" is marked CA:FALSE"),
        ),
        (
            &[ca, leaf, leaf],
            &[0],
            BothReject("\"c1\" is marked CA:FALSE"),
        ),
        (
            &[ca, leaf, leaf],
            &[1],
            BothReject("\"c1\" is marked CA:FALSE"),
        ),
        (
            &[ca, leaf, leaf],
            &[0, 1],
            BothReject("\"c1\" is marked CA:FALSE"),
        ),
        (&[ca, leaf.days(1)], &[0], BothReject("expired on")),
        (&[leaf.days(1)], &[0], BothReject("expired on")),
        (&[ca, ca.days(1), leaf], &[0], BothReject("expired on")),
        (&[ca.days(1), v1], &[0], BothReject("expired on")),
        (&[ca, with(&limited), ca, leaf], &[0], BothReject("PathLen")),
        (&[with(&foreign), leaf], &[0], BothReject("NameConstraint")),
        (&[ca, with(&mail)], &[0], BothReject("extended key usage")),
        (
            &[ca, with(&unknown)],
            &[0],
            BothReject("a critical extension"),
        ),
        (&[ca, leaf.digest("sha1")], &[0], BothReject("using SHA-1")),
        (
            &[ca.key("rsa:1024"), leaf],
            &[0],
            BothReject("less than 2048"),
        ),
    ] {
        check(&pki, chain, trusted, verdict);
    }
}

#[test]
#[ignore = "needs the openssl command"]
fn intended_differences_that_accept_more_than_openssl() {
    let pki = TestPki::new();
    let (ca, leaf, v1) = (with(CA), with(LEAF), with(""));
    let limited = format!("{CA},pathlen:0");
    let signs_data = format!("{CA}\nkeyUsage=digitalSignature");
    let mail = format!("{CA}\nextendedKeyUsage=emailProtection");
    let unknown = format!("{CA}\n1.2.3.4=critical,ASN1:NULL");
    let signs_lists = format!("{LEAF}\nkeyUsage=cRLSign");
    let netscape = format!("{LEAF}\nnsCertType=email");
    let unmarked = with("subjectAltName=DNS:other");
    for (chain, trusted, verdict) in [
        (&[ca, leaf][..], &[1][..], Pinned),
        (&[ca.days(1), leaf], &[0], Warning("\"c0\" expired on")),
        (
            &[ca.days(1), ca, leaf],
            &[0, 1],
            Warning("\"c0\" expired on"),
        ),
        (
            &[ca, ca.days(1), leaf],
            &[0, 1],
            Warning("\"c1\" expired on"),
        ),
        (&[ca, ca, leaf], &[1], Warning("\"c1\" is not a root")),
        (&[unmarked, leaf], &[0], Warning("not marked as a CA")),
        (&[ca, v1, leaf], &[0, 1], Warning("not marked as a CA")),
        (&[with(&signs_data), leaf], &[0], Warning("keyCertSign")),
        (&[ca, with(&signs_data), leaf], &[0], Warning("keyCertSign")),
        (&[with(&limited), ca, leaf], &[0], Warning("path length")),
        (&[with(&mail), leaf], &[0], Warning("extended key usage")),
        (&[with(&unknown), leaf], &[0], Warning("critical extension")),
        (&[ca, with(&signs_lists)], &[0], Warning("digitalSignature")),
        (&[ca, with(&netscape)], &[0], Warning("nsCertType")),
        (&[ca.named(HOST), v1], &[0], Warning("same subject")),
    ] {
        check(&pki, chain, trusted, verdict);
    }
}

#[test]
#[ignore = "needs the openssl command"]
fn intended_differences_that_accept_less_than_openssl() {
    let pki = TestPki::new();
    let (ca, leaf, v1) = (with(CA), with(LEAF), with(""));
    let policies = |base: &str| format!("{base}\ncertificatePolicies=critical,1.2.3.4");
    let (ca_policies, leaf_policies) = (policies(CA), policies(LEAF));
    let constrained = format!("{CA}\nnameConstraints=permitted;DNS:example.org");
    for (chain, cause) in [
        (&[ca.p521(), leaf][..], "\"c0\" has a P-521 key"),
        (&[ca.p521(), v1.digest("sha512")], "\"c0\" has a P-521 key"),
        (&[ca, ca.p521(), leaf], "\"c1\" has a P-521 key"),
        (&[ca, leaf.p521()], "org\" has a P-521 key"),
        (&[ca, leaf.key("ed448")], "has a type of key"),
        (&[ca, leaf.digest("sha512")], "ECDSA with SHA-512"),
        (&[ca, v1.digest("sha512")], "ECDSA with SHA-512"),
        (
            &[ca, ca.digest("sha512"), leaf],
            "\"c1\" is signed using ECDSA",
        ),
        (&[ca, with(&leaf_policies)], "extension certificatePolicies"),
        (&[ca, with(&ca_policies), leaf], "\"c1\" has the critical"),
        (&[with(&ca_policies), v1], "\"c0\" has the critical"),
        (&[with(&constrained), v1], "with name constraints"),
    ] {
        check(&pki, chain, &[0], Unsupported(cause));
    }
}
