//! The keys of an encrypted connection, and the random key that precedes each of its messages.

use std::sync::Arc;

use pysyncobj_fernet::{Key, TokenError};

use super::{Keys, NewIv, SessionError};
use crate::pickle::{Encode, PickleWriter};
use crate::value::Value;

/// The keys of an encrypted connection.
pub(super) struct Encryption {
    /// Keys of the accepted passwords. The first one encrypts. While a password is
    /// being changed, an acceptor may have more; the peer's first frame selects one.
    pub(super) keys: Keys,
    /// Our random key, with which every message to us begins.
    pub(super) ours: [u8; 32],
    /// The peer's random key, with which every message to it begins.
    pub(super) theirs: Option<Arc<[u8]>>,
    /// The largest timestamp sent: peers since 0.3.12 refuse a lower one.
    pub(super) stamp_s: u64,
    pub(super) new_iv: NewIv,
}

impl Encryption {
    /// Decrypts a token. The first token selects the key.
    pub(super) fn decrypt<'a>(
        &mut self,
        token: &[u8],
        raw: &'a mut Vec<u8>,
    ) -> Result<&'a [u8], TokenError> {
        // `theirs` is set by the first frame.
        if self.theirs.is_none() && self.keys.len() > 1 {
            let fits = |key: &Arc<Key>| key.decrypt(token, raw).is_ok();
            if let Some(at) = self.keys.iter().position(fits) {
                self.keys.swap(0, at);
                self.keys.truncate(1);
            }
        }
        let key = self.keys.first().ok_or(TokenError::NotToken)?;
        key.decrypt(token, raw)
    }

    pub(super) fn encrypt(&self, plaintext: &[u8], raw: &mut Vec<u8>, out: &mut Vec<u8>) {
        if let Some(key) = self.keys.first() {
            key.encrypt(plaintext, self.stamp_s, (self.new_iv)(), raw, out);
        }
    }
}

/// A message with the peer's random key: `(key, message)`.
pub(super) struct Wrapped<'a, T: ?Sized> {
    pub(super) key: &'a [u8],
    pub(super) message: &'a T,
}

impl<T: Encode + ?Sized> Encode for Wrapped<'_, T> {
    fn encode(&self, writer: &mut PickleWriter<'_>) {
        writer.bytes(self.key);
        self.message.encode(writer);
        writer.pair();
    }
}

/// A Python `bytes`.
pub(super) struct Raw<'a>(pub(super) &'a [u8]);

impl Encode for Raw<'_> {
    fn encode(&self, writer: &mut PickleWriter<'_>) {
        writer.bytes(self.0);
    }
}

/// The peer's random key. Python's has 32 bytes. The length is capped because every
/// message to the peer repeats it.
pub(super) fn random_key(value: &Value) -> Result<Arc<[u8]>, SessionError> {
    let key = value.as_bytes().filter(|key| (1..=64).contains(&key.len()));
    key.cloned().ok_or(SessionError::Handshake)
}

/// The message of `(key, message)`, if `key` is our random key.
pub(super) fn unwrap(ours: &[u8; 32], value: &Value) -> Result<Value, SessionError> {
    match value.as_seq() {
        Some([Value::Bytes(key), message]) if **key == ours[..] => Ok(message.clone()),
        _ => Err(SessionError::Handshake),
    }
}
