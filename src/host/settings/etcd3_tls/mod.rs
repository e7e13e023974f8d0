//! Lets Patroni verify the local `etcd3` port. Any account can open that port while pg-witness is stopped, and would
//! otherwise receive Patroni's password.
//!
//! The order is the key pair, pg-witness's file, its reload, and Patroni's file. With this key pair the port also
//! serves plain text, so Patroni has its DCS after an interruption anywhere. Version 0.10.0 serves only one protocol,
//! and Patroni chooses one only at its start. Both files therefore change while Patroni is stopped, which is why the
//! catch-up script creates only the key pair, and `pg-witness maintain` does the rest.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

use zeroize::Zeroizing;

use super::{Outcome, Report, edit};
use crate::config::{DEFAULT_FILE, LOOPBACK_KEY_PAIR};
use crate::host::file::{self, Ownership};
use crate::host::paths::LOOPBACK_CERTIFICATE;
use crate::host::{Document, key_pair, retry};
use crate::net::Endpoint;
use crate::net::tls::TlsClient;
use crate::reactor;

mod rule;

pub use rule::LoopbackPort;

const END_OF_CERTIFICATE: &str = "-----END CERTIFICATE-----";

/// Creates the files that the port and Patroni need. Returns the port, unless the operator's settings stay.
pub(super) fn create_key_pair(
    patroni: &Path,
    report: &mut Report,
) -> Result<Option<LoopbackPort>, String> {
    let (witness, patroni) = (Document::read(DEFAULT_FILE)?, Document::read(patroni)?);
    let port = LoopbackPort::find(&witness, &patroni);
    if let Err(why) = port {
        report.push(Outcome::Kept(format!(
            "the protocol of the etcd3 port, because {why}. See pg-witness help tls-on-loopback."
        )));
    }
    if (port.is_ok() || rule::is_in_use(&witness, &patroni)) && write_files()? {
        report.push(Outcome::Changed(format!(
            "the etcd3 port has the key pair {LOOPBACK_KEY_PAIR}."
        )));
    }
    Ok(port.ok())
}

/// The key and the certificate share a file, and Patroni's copy is derived from it, so no interruption leaves a
/// mismatch. Returns `true` if a file has changed.
fn write_files() -> Result<bool, String> {
    let path = Path::new(LOOPBACK_KEY_PAIR);
    let _lock = file::lock(Path::new(DEFAULT_FILE))?;
    if !path.exists() {
        let pair = key_pair::generate_for_loopback()?;
        let text = Zeroizing::new([pair.certificate.as_str(), &pair.key].concat());
        file::write(
            path,
            text.as_bytes(),
            Ownership::of_service(DEFAULT_FILE.as_ref())?,
        )?;
    }
    let text = fs::read_to_string(path).map(Zeroizing::new);
    let text = text.map_err(|error| format!("cannot read {LOOPBACK_KEY_PAIR}: {error}"))?;
    let parts = text.split_once(END_OF_CERTIFICATE);
    let (certificate, _) = parts
        .filter(|(first, _)| !first.contains("PRIVATE KEY"))
        .ok_or_else(|| {
            format!("{LOOPBACK_KEY_PAIR} does not begin with a certificate; delete it, and repeat this command")
        })?;
    let certificate = format!("{certificate}{END_OF_CERTIFICATE}\n");
    file::update(LOOPBACK_CERTIFICATE, certificate.as_bytes(), 0o644)
}

/// Changes both configurations. After an error, the port and Patroni's file agree as before.
pub(super) fn enable(patroni: &Path, report: &mut Report) -> Result<(), String> {
    let Some(port) = create_key_pair(patroni, report)? else {
        return Ok(());
    };
    let witness = Path::new(DEFAULT_FILE);
    let is_new = Document::edit(witness, |it| Ok(port.serve(it)?))?;
    let verified = await_tls(&port).and_then(|()| edit(patroni, |it| Ok(rule::verify(it)?)));
    if verified.is_err() && is_new {
        Document::edit(witness, |it| Ok(port.withdraw(it)?))?;
    }
    if verified? || is_new {
        report.push(Outcome::Changed(
            "from its next start, Patroni verifies the etcd3 port with TLS.".into(),
        ));
    }
    Ok(())
}

/// Reloads a running pg-witness, unless its port already presents the certificate.
fn await_tls(port: &LoopbackPort) -> Result<(), String> {
    let endpoint = Endpoint {
        host: "127.0.0.1".into(),
        port: port.number,
        tls: Some(TlsClient {
            ca_file: Some(LOOPBACK_CERTIFICATE.into()),
            ..TlsClient::default()
        }),
    };
    let connect = || reactor::block_on(endpoint.connect()).map(drop);
    match connect() {
        Err(error) if error.kind() != ErrorKind::ConnectionRefused => {}
        // A stopped pg-witness reads the file at its start.
        _ => return Ok(()),
    }
    let reload = Command::new("systemctl")
        .args(["reload", "pg-witness"])
        .status();
    if !reload.is_ok_and(|it| it.success()) {
        return Err("systemctl reload pg-witness has failed".into());
    }
    retry(|| {
        connect().map_err(|error| {
            format!(
                "{endpoint} does not serve TLS after a reload: {error}; see the log of pg-witness"
            )
        })
    })
}
