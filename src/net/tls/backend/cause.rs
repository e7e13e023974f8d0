//! Explains a failed handshake to an operator. Pure.

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

use super::unsupported::Diagnosis;
use super::wording::{NAMES_CHARS_MAX, date};
use crate::net::tls::TlsError;
use crate::util::limits::CLOCK_MIN;
use crate::util::text::escaped;

const INCOMPATIBLE: &str = "no common TLS version, cipher suite or key type; pg-witness needs TLS \
                            1.2 or 1.3 with ECDHE";

/// A client whose key is unsupported sends no certificate, so the two cases look the same.
const NO_CERTIFICATE: &str = "the peer presented no certificate; it has none, or one with a key \
                              that pg-witness does not support, such as P-521";

/// The cause of the alert `handshake_failure` from a server that has not sent its certificate.
pub const NO_COMMON_KEY: &str = "the peer has a key that pg-witness does not support, such as \
                                 P-521, or shares no cipher suite with us";

/// Converts an error of rustls. The text is stable, so that repeated failures are logged once.
pub fn explain(error: &Error) -> TlsError {
    TlsError::Rejected(match error {
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => return TlsError::PlainText,
        Error::InvalidCertificate(error) => certificate(error),
        Error::AlertReceived(alert) => rejection(*alert),
        Error::NoCertificatesPresented => NO_CERTIFICATE.into(),
        Error::PeerIncompatible(_) => INCOMPATIBLE.into(),
        other => format!("TLS protocol error: {other}"),
    })
}

fn certificate(error: &CertificateError) -> String {
    let shown = |time: &UnixTime| date(time.as_secs());
    match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("the peer's certificate expired on {}", shown(not_after))
        }
        CertificateError::NotValidYetContext { time, .. }
            if time.as_secs() < CLOCK_MIN.as_secs() =>
        {
            format!(
                "the certificate cannot be verified, because this host's clock shows the year \
                 {:.4}; set the clock",
                shown(time)
            )
        }
        CertificateError::NotValidYetContext { not_before, .. } => format!(
            "the peer's certificate is not valid before {}; check this host's clock",
            shown(not_before)
        ),
        CertificateError::UnknownIssuer => {
            "the peer's certificate was not issued by a trusted CA; configure the CA file that \
             contains its issuer"
                .into()
        }
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => {
            let names: String = presented.join(", ").chars().take(NAMES_CHARS_MAX).collect();
            let (names, expected) = (escaped(&names), expected.to_str());
            format!("the peer's certificate is for \"{names}\", not for {expected}")
        }
        CertificateError::InvalidPurpose => {
            "the extended key usage of the peer's certificate lacks serverAuth or clientAuth".into()
        }
        CertificateError::BadSignature => {
            "the peer's certificate has an invalid signature, or uses SHA-1 or a short key".into()
        }
        CertificateError::BadEncoding => "the peer's certificate is malformed".into(),
        CertificateError::UnhandledCriticalExtension => {
            "the peer's certificate chain has an unsupported constraint".into()
        }
        CertificateError::Other(error) if error.0.is::<Diagnosis>() => error.0.to_string(),
        CertificateError::Other(error) => format!("the peer's certificate is invalid: {error}"),
        other => format!("the peer's certificate is invalid: {other}"),
    }
}

fn rejection(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::CertificateRequired => "the peer requires a client certificate".into(),
        AlertDescription::UnknownCA => "the peer does not trust the CA of our certificate".into(),
        AlertDescription::CertificateExpired => {
            "the peer rejects our certificate as expired or not yet valid".into()
        }
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::DecryptError => "the peer rejects our certificate".into(),
        AlertDescription::ProtocolVersion | AlertDescription::InsufficientSecurity => {
            INCOMPATIBLE.into()
        }
        // TLS 1.2 has no alert of its own for a missing client certificate.
        AlertDescription::HandshakeFailure => {
            "the peer requires a client certificate, or shares no cipher suite with us".into()
        }
        AlertDescription::InternalError => {
            "the peer has no usable certificate, or an internal error; see its log".into()
        }
        other => format!("the peer sent the TLS alert {other:?}"),
    }
}
