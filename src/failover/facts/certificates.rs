//! The certificates at a data node's `etcd3` port, as its member reports them.
//!
//! The report travels as JSON in the reply to `status`.

use serde::Serialize;

use crate::net::tls::PeerCertificate;
use crate::util::json::{Object, encode};
use crate::util::limits::{MEMBER_KEY_BYTES_MAX, STORE_CLIENTS_MAX, STORE_PATRONIS_MAX};

/// The certificates at one `etcd3` port.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct StoreCertificates {
    /// The wall clock of the port's host, in seconds since 1970.
    pub clock_s: u64,
    /// The certificate that the port presents.
    pub own: Option<PeerCertificate>,
    /// The authenticated clients.
    pub clients: Vec<StoreClient>,
}

/// An authenticated client of an `etcd3` port with TLS.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct StoreClient {
    /// The client's IP address.
    pub address: String,
    /// The member key that it writes, if it is a server's Patroni. patronictl writes none.
    pub member_key: Option<String>,
    /// The client's certificate, if the port has verified one.
    pub certificate: Option<PeerCertificate>,
    /// The time since its latest handshake, in seconds.
    pub connected_s: u64,
}

impl StoreCertificates {
    /// Returns the report for the peers.
    pub fn encode(&self) -> Option<String> {
        encode(self)
    }

    /// Parses a peer's report, within the limits that this release applies to its own.
    pub fn decode(json: &str) -> Option<Self> {
        let report = Object::parse(json)?;
        let clients = report.objects("clients").filter_map(|client| {
            let key = client.get::<String>(&["member-key"]);
            Some(StoreClient {
                address: PeerCertificate::displayable(&client.get::<String>(&["address"])?),
                member_key: key.filter(|it| it.len() <= MEMBER_KEY_BYTES_MAX),
                certificate: certificate(&client, "certificate"),
                connected_s: client.get(&["connected-s"])?,
            })
        });
        Some(Self {
            clock_s: report.get(&["clock-s"])?,
            own: certificate(&report, "own"),
            clients: clients
                .take(STORE_PATRONIS_MAX + STORE_CLIENTS_MAX)
                .collect(),
        })
    }

    /// Returns the report as it would be `age_s` seconds later.
    #[must_use]
    pub fn aged(mut self, age_s: u64) -> Self {
        self.clock_s = self.clock_s.saturating_add(age_s);
        for client in &mut self.clients {
            client.connected_s = client.connected_s.saturating_add(age_s);
        }
        self
    }
}

fn certificate(parent: &Object<'_>, field: &str) -> Option<PeerCertificate> {
    let json = parent.object(field)?;
    let name = |field| Some(PeerCertificate::displayable(&json.get::<String>(&[field])?));
    Some(PeerCertificate {
        subject: name("subject")?,
        issuer: name("issuer"),
        expires_at_s: json.get(&["expires-at-s"])?,
        is_verified: json.get(&["is-verified"])?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_survives_encoding_and_is_bounded() {
        let certificate = PeerCertificate {
            subject: "pg \"2\" é".into(),
            issuer: Some("ca".into()),
            expires_at_s: 99,
            is_verified: true,
        };
        let client = StoreClient {
            address: "fd00::2".into(),
            member_key: Some("/service/orders/members/pg2".into()),
            certificate: Some(certificate.clone()),
            connected_s: 5,
        };
        let mut report = StoreCertificates {
            clock_s: 7,
            own: Some(certificate),
            clients: vec![client.clone(), StoreClient::default()],
        };
        let decoded = |it: &StoreCertificates| StoreCertificates::decode(&it.encode().unwrap());
        assert_eq!(decoded(&report).as_ref(), Some(&report));
        report.clients = vec![client; 100];
        let count = decoded(&report).unwrap().clients.len();
        assert_eq!(count, STORE_PATRONIS_MAX + STORE_CLIENTS_MAX);
        for malformed in ["", "[]", "{}", r#"{"clock-s":-1}"#] {
            assert_eq!(StoreCertificates::decode(malformed), None, "{malformed}");
        }
    }
}
