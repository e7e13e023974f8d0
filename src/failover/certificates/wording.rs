//! Describes a certificate that needs attention, and how to renew it.

use std::time::{Duration, UNIX_EPOCH};

use super::{CertificateKind, CertificateState, WatchedCertificate};
use crate::failover::{Level, Note, Remedy, Topic};
use crate::util::format::quotation;
use crate::util::logging::utc_seconds;

/// The end of the year 9999, the latest expiry that X.509 can express.
const EXPIRY_S_MAX: u64 = 253_402_300_799;

impl WatchedCertificate {
    /// Returns the note about a certificate that is not valid for another 30 days.
    pub fn note(&self) -> Option<Note> {
        let (level, topic) = match self.state {
            CertificateState::Valid => return None,
            CertificateState::Uncertain if !self.needs_renewal => {
                (Level::Advice, Topic::CertificateUncertain)
            }
            CertificateState::Uncertain => (Level::Warning, Topic::CertificateUncertain),
            CertificateState::Expiring => (Level::Warning, Topic::CertificateExpiring),
            CertificateState::Expired => (Level::Warning, Topic::CertificateExpired),
        };
        let note = Note::new(level, self.sentences()).about(topic);
        Some(note.with_remedy(self.remedy()))
    }

    /// Returns the expiry and its consequence.
    pub(super) fn sentences(&self) -> String {
        let (holder, name) = (&self.holder, quotation(&self.certificate.subject));
        let (subject, consequence) = match self.kind {
            CertificateKind::PatroniClient => (
                format!("The etcd3 client certificate {name} of Patroni on {holder}"),
                "Patroni cannot reconnect to the DCS with it, which a failover can require",
            ),
            CertificateKind::Etcd3Server => (
                format!("The certificate {name} of pg-witness's etcd3 port on {holder}"),
                "a Patroni with etcd3.cacert cannot reconnect to that port, which a failover can require",
            ),
            CertificateKind::Postgresql => (
                format!("The certificate {name} of PostgreSQL on {holder}"),
                "clients and standbys that verify it cannot connect to that server",
            ),
            CertificateKind::RestApi => (
                format!("The certificate {name} of Patroni's REST API on {holder}"),
                "patronictl, load balancers and other servers that verify it cannot query that Patroni",
            ),
            CertificateKind::Etcd3Client => (
                format!(
                    "The certificate {name} of the etcd3 client {}",
                    holder.raw()
                ),
                "that client cannot connect",
            ),
        };
        let expiry =
            UNIX_EPOCH + Duration::from_secs(self.certificate.expires_at_s.min(EXPIRY_S_MAX));
        let mut when = utc_seconds(expiry);
        if let Some(issuer) = &self.certificate.issuer {
            when += &format!(" with its intermediate CA {}", quotation(issuer));
        }
        match self.state {
            CertificateState::Expired => format!("{subject} expired on {when}, so {consequence}."),
            CertificateState::Uncertain => format!(
                "{subject} is valid until {when}. That time has passed on one host's clock, but the \
                 other clocks do not confirm it."
            ),
            _ => format!("{subject} expires on {when}. After that, {consequence}."),
        }
    }

    pub(super) fn remedy(&self) -> Remedy {
        let holder = &self.holder;
        let advice = match self.kind {
            _ if !self.needs_renewal && self.state == CertificateState::Uncertain => {
                "Synchronize the clocks of all hosts".into()
            }
            // Patroni reads the files for each new connection, and opens none at a reload.
            CertificateKind::PatroniClient => format!(
                "Renew the file that Patroni's etcd3.cert names on {holder}, then restart pg-witness \
                 there so that Patroni reconnects"
            ),
            CertificateKind::Etcd3Server => {
                format!("Renew etcd3.cert_file on {holder}, and reload pg-witness there")
            }
            CertificateKind::Postgresql => {
                format!("Renew ssl_cert_file on {holder}, and reload PostgreSQL there")
            }
            CertificateKind::RestApi => {
                format!("Renew restapi.certfile on {holder}, and reload Patroni there")
            }
            CertificateKind::Etcd3Client => "Give that client a new certificate".into(),
        };
        Remedy::new(&advice, None)
    }
}
