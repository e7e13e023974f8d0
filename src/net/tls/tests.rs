use std::rc::Rc;
use std::time::Duration;

use smol::future::{or, yield_now, zip};

use super::testing::TestPki;
use super::*;
use crate::net::Stream;
use crate::reactor::{TcpListener, TcpStream, block_on, within};

const NAMED: &str = "subjectAltName=DNS:pg1,IP:127.0.0.1";

async fn connected() -> (Stream, Stream) {
    let listener = TcpListener::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await;
    let (server, _) = listener.accept().await.unwrap();
    (Stream::new(client.unwrap()), Stream::new(server))
}

fn files(pki: &TestPki, name: &str) -> TlsServerFiles {
    TlsServerFiles {
        identity: pki.pair(name),
        client_ca_file: None,
    }
}

fn serving(files: &TlsServerFiles) -> Rc<TlsServer> {
    block_on(TlsServer::with_files(files, HandshakeQueue::Status))
}

fn trusting(pki: &TestPki, ca: &str) -> TlsClient {
    TlsClient {
        ca_file: Some(pki.pair(ca).cert_file),
        ..TlsClient::default()
    }
}

/// Sends one byte from the server, and returns the errors of the client and of the server.
fn exchange(client: &TlsClient, host: &str, server: &TlsServer) -> (String, String) {
    let text = |result: io::Result<()>| result.err().map(|it| it.to_string()).unwrap_or_default();
    block_on(async {
        let (near, far) = connected().await;
        let client = async {
            near.start_tls(client, host).await?;
            assert_eq!(near.read(&mut [0]).await?, 1);
            Ok(())
        };
        let server = async {
            far.accept_tls(server, Vec::new()).await?;
            far.write_all(b"x").await
        };
        let (client, server) = zip(client, server).await;
        (text(client), text(server))
    })
}

#[test]
#[ignore = "needs the openssl command"]
fn server_certificate_is_verified_as_libpq_verifies_it() {
    const CA: &str = "basicConstraints=critical,CA:TRUE";
    const UNTRUSTED: &str = "not issued by a trusted CA";
    let pki = TestPki::new();
    pki.self_signed("self", "pg1");
    pki.self_signed("namesake", "root");
    pki.issue("modern", "root", "other", NAMED);
    pki.issue("v1", "root", "pg1", "");
    pki.issue("by-address", "root", "127.0.0.1", "");
    pki.issue(
        "wildcard",
        "root",
        "*.example.org",
        "basicConstraints=CA:FALSE",
    );
    pki.issue("client", "root", "pg1", "extendedKeyUsage=clientAuth");
    let limited = format!("{CA},pathlen:0");
    let constrained = format!("{CA}\nnameConstraints=permitted;DNS:example.org");
    let signs_data = format!("{CA}\nkeyUsage=digitalSignature");
    for (name, issuer, extensions) in [
        ("ca", "root", &*limited),
        ("sub-ca", "ca", CA),
        ("constrained", "root", &constrained),
        ("signs-data", "root", &signs_data),
        ("no-ca", "root", ""),
    ] {
        pki.issue(name, issuer, name, extensions);
        pki.issue(&format!("below-{name}"), name, "pg1", "");
        pki.run(&format!("cat {name}.crt {issuer}.crt >> below-{name}.crt"));
    }
    for (certificate, ca, host, expected) in [
        ("modern", "root", "pg1", ""),
        ("modern", "root", "127.0.0.1", ""),
        ("modern", "modern", "pg1", ""),
        (
            "modern",
            "root",
            "other",
            "for \"pg1, 127.0.0.1\", not for other",
        ),
        ("modern", "namesake", "pg1", UNTRUSTED),
        ("self", "self", "PG1", ""),
        ("self", "self", "pg2", "for \"pg1\", not for pg2"),
        ("self", "root", "pg1", UNTRUSTED),
        ("v1", "root", "pg1", ""),
        ("v1", "namesake", "pg1", UNTRUSTED),
        ("by-address", "root", "127.0.0.1", ""),
        ("wildcard", "root", "a.example.org", ""),
        ("wildcard", "root", "a.b.example.org", "not for"),
        ("client", "root", "pg1", "extended key usage"),
        ("below-ca", "root", "pg1", ""),
        ("below-sub-ca", "root", "pg1", UNTRUSTED),
        ("below-constrained", "root", "pg1", "unsupported constraint"),
        ("below-signs-data", "root", "pg1", UNTRUSTED),
        ("below-no-ca", "root", "pg1", UNTRUSTED),
    ] {
        let server = serving(&files(&pki, certificate));
        let (error, _) = exchange(&trusting(&pki, ca), host, &server);
        let is_expected = error.contains(expected) && error.is_empty() == expected.is_empty();
        assert!(is_expected, "{certificate} {ca} {host}: {error}");
        assert_eq!(exchange(&TlsClient::unverified(), host, &server).0, "");
    }
    let issuer_only = TlsClient {
        check: CertificateCheck::Issuer,
        ..trusting(&pki, "root")
    };
    assert_eq!(
        exchange(&issuer_only, "pg2", &serving(&files(&pki, "v1"))).0,
        ""
    );
}

#[test]
#[ignore = "needs the openssl command"]
fn client_needs_a_certificate_of_the_ca_or_the_key_of_the_server() {
    let pki = TestPki::new();
    pki.self_signed("server", "pg1");
    pki.self_signed("stranger", "pg1");
    pki.issue("modern", "root", "a", NAMED);
    pki.issue("v1", "root", "a", "");
    let server = serving(&TlsServerFiles {
        client_ca_file: Some(pki.path("root.crt")),
        ..files(&pki, "server")
    });
    let errors = |name: Option<&str>| {
        let client = TlsClient {
            identity: name.map(|it| pki.pair(it)),
            ..TlsClient::unverified()
        };
        exchange(&client, "pg1", &server)
    };
    for name in ["modern", "v1", "server"] {
        assert_eq!(errors(Some(name)), (String::new(), String::new()), "{name}");
    }
    assert_eq!(errors(None).0, "the peer requires a client certificate");
    let (client, server) = errors(Some("stranger"));
    assert_eq!(client, "the peer does not trust the CA of our certificate");
    assert!(server.contains("not issued by a trusted CA"), "{server}");
}

#[test]
#[ignore = "needs the openssl command"]
fn fingerprint_is_that_of_openssl_and_needs_a_certificate() {
    let pki = TestPki::new();
    pki.run("openssl x509 -in root.crt -outform DER | sha256sum | head -c 64 > digest");
    let digest = std::fs::read_to_string(pki.path("digest")).unwrap();
    for (script, expected) in [
        ("cat root.crt", Some(&digest)),
        ("sed 's/$/\\r/' root.crt", Some(&digest)),
        ("openssl x509 -in root.crt | sed 2d", None),
        ("openssl x509 -in root.crt | head -n 4", None),
        ("cat root.key", None),
    ] {
        pki.run(&format!("{script} > copy.crt"));
        let found = fingerprint(&pki.path("copy.crt")).ok();
        assert_eq!(found.as_ref(), expected, "{script}");
    }
}

#[test]
#[ignore = "needs the openssl command"]
fn pem_files_are_read_as_people_have_them() {
    let pki = TestPki::new();
    pki.issue("a", "root", "pg1", NAMED);
    pki.run(
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=pg1 -keyout rsa.key -out rsa.crt
         openssl req -x509 -newkey ed25519 -nodes -subj /CN=pg1 -keyout ed.key -out ed.crt",
    );
    for (script, expected) in [
        ("cat a.key a.crt root.crt", ""),
        ("cat root.crt a.crt a.key", ""),
        ("cat a.crt a.key | sed 's/$/\\r/'", ""),
        ("cat a.crt a.key | sed 's/^/    /; s/$/ /'", ""),
        ("cat a.crt a.key | iconv -t UTF-16", ""),
        ("printf '\\357\\273\\277'; cat a.key a.crt", ""),
        ("printf %s \"$(cat a.crt)\"; cat a.key", ""),
        (
            "openssl ecparam -name P-256; openssl ec -in a.key; cat a.crt",
            "",
        ),
        ("openssl rsa -in rsa.key -traditional; cat rsa.crt", ""),
        ("cat ed.key ed.crt", ""),
        ("cat a.crt root.key", "does not match the certificate"),
        ("cat a.crt", "no private key found"),
        ("cat a.key", "no line \"BEGIN CERTIFICATE\""),
        ("openssl x509 -in a.crt -outform DER", "PEM format"),
        ("cat a.key; openssl x509 -in a.crt | head -n 4", "damaged"),
        (
            "cat a.crt; openssl pkey -in a.key -aes128 -passout pass:abcd",
            "encrypted",
        ),
        (
            "cat a.crt; openssl ec -in a.key -aes128 -passout pass:abcd",
            "encrypted",
        ),
        ("cat a.crt; openssl genrsa 1024", "unsupported private key"),
        ("head -c 3000000 /dev/zero", "larger than the limit"),
    ] {
        pki.run(&format!("({script}) > both.crt; cp both.crt both.key"));
        let error = match TlsServer::check_files(&files(&pki, "both")) {
            Ok(_) => {
                exchange(
                    &TlsClient::unverified(),
                    "pg1",
                    &serving(&files(&pki, "both")),
                )
                .0
            }
            Err(error) => error.to_string(),
        };
        let is_expected = error.contains(expected) && error.is_empty() == expected.is_empty();
        assert!(is_expected, "{script}: {error}");
        assert!(error.is_empty() || error.contains("/both."), "{error}");
    }
    pki.run("mkfifo pipe.crt");
    let error = TlsServer::check_files(&files(&pki, "pipe")).unwrap_err();
    assert!(error.to_string().contains("not a regular file"), "{error}");
}

#[test]
#[ignore = "needs the openssl command"]
fn bad_renewal_keeps_the_previous_certificate() {
    let pki = TestPki::new();
    pki.issue("old", "root", "old", "");
    pki.issue("new", "root", "new", "");
    pki.run(
        "openssl x509 -req -in request $(days -1) -CA root.crt -CAkey root.key -out expired.crt
         cp new.key expired.key; cp new.crt mixed.crt; cp old.key mixed.key",
    );
    let (client, server) = (trusting(&pki, "root"), serving(&files(&pki, "old")));
    for (name, why) in [
        ("missing", "no such file"),
        ("mixed", "not match"),
        ("expired", "expired"),
    ] {
        let renewal = block_on(server.read(&files(&pki, name)));
        let error = renewal.error().unwrap();
        assert!(error.to_string().contains(why), "{error}");
        server.install(renewal);
        assert_eq!(exchange(&client, "old", &server).0, "");
    }
    server.install(block_on(server.read(&files(&pki, "new"))));
    assert_eq!(exchange(&client, "new", &server).0, "");
}

#[test]
#[ignore = "needs the openssl command"]
fn large_data_passes_in_both_directions_at_once() {
    let pki = TestPki::new();
    let server = serving(&files(&pki, "root"));
    let data: Vec<u8> = (0..=250).cycle().take(600_000).collect();
    let side = async |stream: &Stream, buffer_bytes: usize| {
        let send = async {
            stream.write_all(&data).await.unwrap();
            stream.finish().await;
        };
        let receive = async {
            let (mut received, mut buffer) = (Vec::new(), vec![0; buffer_bytes]);
            while let count @ 1.. = stream.read(&mut buffer).await.unwrap() {
                received.extend_from_slice(&buffer[..count]);
            }
            assert!(received == data);
        };
        zip(send, receive).await;
    };
    block_on(async {
        let ((near, far), client) = (connected().await, TlsClient::unverified());
        let handshakes = zip(
            near.start_tls(&client, "a"),
            far.accept_tls(&server, Vec::new()),
        );
        assert_eq!(handshakes.await, (Ok(()), Ok(())));
        zip(side(&near, 100), side(&far, 70_000)).await;
    });
}

#[test]
#[ignore = "needs the openssl command"]
fn plain_text_is_recognized_by_both_sides() {
    let pki = TestPki::new();
    let server = serving(&files(&pki, "root"));
    block_on(async {
        let (near, far) = connected().await;
        near.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
        assert_eq!(
            far.accept_tls(&server, Vec::new()).await,
            Err(TlsError::PlainText)
        );
        far.write_all(b"HTTP/1.1 400 Bad Request\r\n")
            .await
            .unwrap();
        let handshake = near.start_tls(&TlsClient::unverified(), "a").await;
        assert_eq!(handshake, Err(TlsError::PlainText));
    });
}

#[test]
#[ignore = "needs the openssl command"]
fn evicted_connection_leaves_its_handshake_at_once() {
    let pki = TestPki::new();
    let server = serving(&files(&pki, "root"));
    block_on(async {
        let (_silent, far) = connected().await;
        let evict = async {
            yield_now().await;
            far.abort();
            std::future::pending().await
        };
        let handshake = within(
            Duration::from_secs(5),
            or(far.accept_tls(&server, Vec::new()), evict),
        );
        assert_eq!(handshake.await, Some(Err(TlsError::Closed)));
    });
}

#[test]
#[ignore = "needs the openssl command"]
fn peer_certificate_is_known_only_if_it_is_accepted_or_merely_expired() {
    let pki = TestPki::new();
    pki.self_signed("stranger", "root");
    pki.issue("sub", "root", "sub", "basicConstraints=critical,CA:TRUE");
    pki.issue("server", "root", "server", NAMED);
    pki.issue("valid", "sub", "valid", NAMED);
    let sign = |name: &str, ca: &str, days: i32| {
        pki.run(&format!(
            "openssl x509 -req -in request -days {days} -CA {ca}.crt -CAkey {ca}.key -extfile \
             extensions -out {name}.crt; cat sub.crt root.crt >>{name}.crt; cp valid.key {name}.key"
        ));
    };
    sign("chained", "sub", 90);
    sign("foreign", "stranger", 0);
    sign("expired", "root", 0);
    let peers = |client: &TlsClient, server: &TlsServerFiles| {
        let server = serving(server);
        block_on(async {
            let (near, far) = connected().await;
            let _ = zip(
                near.start_tls(client, "pg1"),
                far.accept_tls(&server, Vec::new()),
            )
            .await;
            [near, far].map(|it| it.peer_certificate().cloned())
        })
    };
    // A validity of 0 days ends with the current second.
    let has_expired = || {
        exchange(
            &trusting(&pki, "root"),
            "pg1",
            &serving(&files(&pki, "expired")),
        )
        .0
        .contains("expired on")
    };
    assert!((0..10_000).any(|_| has_expired()));
    let verifying = TlsServerFiles {
        client_ca_file: Some(pki.path("root.crt")),
        ..files(&pki, "server")
    };
    for (name, of_server, of_client) in [
        ("chained", true, true),
        ("expired", true, false),
        ("foreign", false, false),
        ("server", true, false),
    ] {
        let [server, _] = peers(&trusting(&pki, "root"), &files(&pki, name));
        let client = TlsClient {
            identity: Some(pki.pair(name)),
            ..TlsClient::unverified()
        };
        let [unverified, client] = peers(&client, &verifying);
        assert_eq!(
            (server.is_some(), client.is_some()),
            (of_server, of_client),
            "{name}"
        );
        assert!(unverified.is_none_or(|it| !it.is_verified));
        for seen in server.into_iter().chain(client) {
            assert!(seen.is_verified);
            assert_eq!(seen.issuer.as_deref(), (name == "chained").then_some("sub"));
        }
    }
}
