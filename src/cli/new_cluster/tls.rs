//! Which certificate each port of a server presents, and how the other server verifies it. Pure.
//!
//! Every cluster has its own key pair, with which one Patroni logs in to the other. `--tls` changes only
//! the certificate that a server presents.

use super::args::NewCluster;

/// The directory of the files that Patroni and PostgreSQL read.
pub(super) const PATRONI_DIRECTORY: &str = "/etc/patroni";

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

impl Identity {
    /// Returns the strictest `sslmode` that accepts the certificate.
    pub(super) fn sslmode(self) -> &'static str {
        if self.names_host {
            "verify-full"
        } else {
            "verify-ca"
        }
    }
}

impl NewCluster {
    /// Returns the certificate that a server presents.
    pub(super) fn identity(&self) -> Identity {
        if self.tls { ISSUED } else { CLUSTER }
    }
}
