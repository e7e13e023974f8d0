//! Orders certificates into a chain, in order to report on it. The chain proves nothing: a signature
//! is verified only to choose among certificates with the same name. Pure.

use rustls::pki_types::SignatureVerificationAlgorithm;

use super::x509::X509;

/// Maximum number of intermediate certificates that are considered.
pub const INTERMEDIATES_MAX: usize = 8;

/// A certificate and its issuers, as far as they are known.
pub struct Chain<'a> {
    /// The certificate, followed by each issuer.
    pub certificates: Vec<&'a X509<'a>>,
    /// The position of the first trusted certificate.
    pub anchor: Option<usize>,
}

impl<'a> Chain<'a> {
    /// Builds the chain of `leaf`. As in OpenSSL, a trusted issuer takes precedence over one that
    /// was `sent`. `now` is in seconds since 1970.
    pub fn build(
        leaf: &'a X509<'a>,
        sent: &'a [X509<'a>],
        trusted: &'a [X509<'a>],
        now: u64,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> Self {
        let mut chain = Self {
            certificates: vec![leaf],
            anchor: trusted.iter().any(|it| it.is(leaf)).then_some(0),
        };
        let sent = sent.get(..INTERMEDIATES_MAX).unwrap_or(sent);
        for position in 1..=INTERMEDIATES_MAX + 1 {
            let issuer = if let Some(issuer) = chain.issuer(trusted, now, algorithms) {
                chain.anchor.get_or_insert(position);
                Some(issuer)
            } else if chain.anchor.is_none() {
                chain.issuer(sent, now, algorithms)
            } else {
                None
            };
            let Some(issuer) = issuer else { break };
            chain.certificates.push(issuer);
        }
        chain
    }

    /// Returns the issuer of the last certificate. A file may contain a renewed certificate and its
    /// predecessor, so a valid one is preferred.
    fn issuer(
        &self,
        candidates: &'a [X509<'a>],
        now: u64,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> Option<&'a X509<'a>> {
        let last = *self.certificates.last()?;
        let is_used = |it: &X509<'_>| {
            self.certificates
                .iter()
                .any(|used| used.has_identity_of(it))
        };
        let named = candidates.iter().filter(|it| it.subject == last.issuer);
        let mut named: Vec<_> = named.filter(|it| !is_used(it)).collect();
        if named.len() > 1 || last.is_self_issued() {
            let signers = named.iter().filter(|it| it.has_issued(last, algorithms));
            let signers: Vec<_> = signers.copied().collect();
            if !signers.is_empty() || last.is_self_issued() {
                named = signers;
            }
        }
        let rank = |it: &&X509<'_>| (it.is_valid_at(now), it.not_after);
        named.into_iter().max_by_key(rank)
    }
}
