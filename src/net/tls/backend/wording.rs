//! Refers to certificates and their dates in messages. Pure.

use std::time::{Duration, UNIX_EPOCH};

use super::x509::X509;
use crate::util::logging::utc_seconds;
use crate::util::text::escaped;

/// Maximum length of a certificate's host names in a message, in characters.
pub const NAMES_CHARS_MAX: usize = 80;

/// Refers to a certificate by its common name.
pub fn named(certificate: &X509<'_>) -> String {
    let name = certificate.common_name().unwrap_or_default();
    let name: String = name.chars().take(NAMES_CHARS_MAX).collect();
    format!("the certificate \"{}\"", escaped(&name))
}

/// Formats a time in seconds since 1970.
pub fn date(seconds: u64) -> String {
    utc_seconds(UNIX_EPOCH + Duration::from_secs(seconds))
}
