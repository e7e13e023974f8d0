//! Which certificate PostgreSQL presents, and how the other server verifies it. Pure.

use super::args::NewCluster;
use super::tls::{CLUSTER, ISSUED, ISSUER_FILE, Identity, OwnCertificate, can_match_names};
use crate::net::tls::Issuer;

/// The settings with which a server connects to the other one's PostgreSQL.
pub(super) struct Verification {
    pub(super) sslmode: &'static str,
    pub(super) sslrootcert: Option<String>,
}

impl NewCluster {
    fn identity(&self) -> Identity {
        if self.tls { ISSUED } else { CLUSTER }
    }

    /// Returns the certificate that PostgreSQL presents, unless it keeps the operator's.
    pub(super) fn database_identity(&self) -> Option<Identity> {
        self.own_certificate.is_none().then(|| self.identity())
    }

    /// Returns the strictest settings that accept PostgreSQL's certificate, for a client whose files are in `directory`.
    pub(super) fn verification(&self, directory: &str) -> Verification {
        let path = |file| Some(format!("{directory}/{file}"));
        let identity = self.identity();
        let (sslmode, sslrootcert) = match &self.own_certificate {
            None if identity.names_host && can_match_names(self.postgresql, &self.servers) => {
                ("verify-full", path(identity.trusted))
            }
            None => ("verify-ca", path(identity.trusted)),
            Some(OwnCertificate::Verified(Issuer::Pem(_))) => ("verify-full", path(ISSUER_FILE)),
            Some(OwnCertificate::Verified(Issuer::Bundle(file))) => {
                ("verify-full", Some(file.clone()))
            }
            Some(OwnCertificate::Unverified(_)) => ("require", None),
        };
        Verification {
            sslmode,
            sslrootcert,
        }
    }
}
