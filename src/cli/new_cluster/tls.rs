//! The certificates of a new cluster, and the names of their files.
//!
//! Every cluster has its own key pair, which is the only one that the Patronis present to and accept from each
//! other. A CA would also admit the witness, and Python rejects some CAs that PostgreSQL accepts. `--tls` changes
//! the certificate of PostgreSQL, which can also keep an operator's own.

use super::host::NewHost;
use crate::net::tls::Issuer;

/// A certificate, as the names of files in a server's generated directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) certificate: &'static str,
    pub(super) key: &'static str,
    /// The certificate with which a client verifies it.
    pub(super) trusted: &'static str,
    /// `true` if the certificate names its host.
    pub(super) names_host: bool,
}

/// The cluster's key pair, which both servers have and the witness lacks.
pub(super) const CLUSTER: Identity = Identity {
    certificate: "cluster.crt",
    key: "cluster.key",
    trusted: "cluster.crt",
    names_host: false,
};

/// With `--tls`, the certificate that the operator's CA has issued for each host.
pub(super) const ISSUED: Identity = Identity {
    certificate: "server.crt",
    key: "server.key",
    trusted: "ca.crt",
    names_host: true,
};

/// The file with the CA of an operator's own certificate.
pub(super) const ISSUER_FILE: &str = "issuer.crt";

/// The files among a cluster's shared keys that pg-witness needs too.
pub(super) const TRUSTED_BY_PROBE: [&str; 2] = [CLUSTER.trusted, ISSUER_FILE];

/// How the servers verify a certificate of PostgreSQL that the operator provides and renews.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum OwnCertificate {
    /// With its CA and its name.
    Verified(Issuer),
    /// Not at all, for this reason.
    Unverified(String),
}

/// Returns `true` if the libpq of that major version can find the servers in a `subjectAltName`. It ignores IP
/// addresses there before version 15.
pub(super) fn can_match_names(postgresql: u8, servers: &[NewHost; 2]) -> bool {
    postgresql >= 15 || servers.iter().all(|it| it.address.is_name())
}
