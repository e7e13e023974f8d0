//! Matches a host against a certificate by the rule of libpq's `verify-full`. Pure.

use std::net::IpAddr;

use super::x509::X509;

/// Returns the names with which `host` is compared: the alternative names and, if none of them is
/// of the host's kind (an address or a DNS name), the first common name.
fn candidates(certificate: &X509<'_>, host: &str) -> Vec<String> {
    let has_own_kind = if host.parse::<IpAddr>().is_ok() {
        certificate.has_alt_address
    } else {
        certificate.has_alt_dns_name
    };
    let mut names = certificate.alt_names.clone().unwrap_or_default();
    names.extend(certificate.common_name().filter(|_| !has_own_kind));
    names
}

/// Returns the names that a message lists: the alternative names or, without any, the common name.
pub fn presented(certificate: &X509<'_>) -> Vec<String> {
    let alt_names = certificate.alt_names.clone().filter(|it| !it.is_empty());
    alt_names.unwrap_or_else(|| certificate.common_name().into_iter().collect())
}

/// Returns `true` if the certificate names `host`. A leading `*.` matches one label.
pub fn names_host(certificate: &X509<'_>, host: &str) -> bool {
    let parent = host.split_once('.').map(|(_, parent)| parent);
    let address = host.parse::<IpAddr>().ok();
    let matches = |name: &String| match name.strip_prefix("*.") {
        Some("") => false,
        Some(suffix) => parent.is_some_and(|parent| parent.eq_ignore_ascii_case(suffix)),
        None => {
            name.eq_ignore_ascii_case(host) || (address.is_some() && address == name.parse().ok())
        }
    };
    candidates(certificate, host).iter().any(matches)
}
