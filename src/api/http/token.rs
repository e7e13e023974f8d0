//! Compares a client's token or password in constant time.

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use crate::reactor;

/// A token or password. Only its HMAC is kept, under a random key of this process.
pub struct Token {
    keyed: Hmac<Sha256>,
    tag: Vec<u8>,
}

impl Token {
    /// Returns a token that matches `expected`.
    pub fn new(expected: &[u8]) -> Option<Self> {
        let random: [u8; 32] = reactor::draw();
        let keyed = Hmac::<Sha256>::new_from_slice(&random).ok()?;
        let mut tag = keyed.clone();
        tag.update(expected);
        let tag = tag.finalize().into_bytes().to_vec();
        Some(Self { keyed, tag })
    }

    /// Returns `true` if `shown` equals the expected bytes.
    pub fn matches(&self, shown: &[u8]) -> bool {
        let mut keyed = self.keyed.clone();
        keyed.update(shown);
        keyed.verify_slice(&self.tag).is_ok()
    }
}
