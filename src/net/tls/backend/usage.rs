//! The role in which a peer presents its certificate.

use rustls::pki_types::ServerName;

// The extended key usages `serverAuth` and `clientAuth`.
const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];

/// The role in which a peer presents its certificate.
#[derive(Clone, Copy)]
pub enum CertificateUse<'a> {
    /// A server, with the host that its certificate must name, if that is verified.
    Server(Option<&'a ServerName<'a>>),
    /// A client.
    Client,
}

impl CertificateUse<'_> {
    /// Returns the extended key usage that the role needs.
    pub const fn purpose(self) -> &'static [u8] {
        match self {
            Self::Server(_) => SERVER_AUTH,
            Self::Client => CLIENT_AUTH,
        }
    }
}
