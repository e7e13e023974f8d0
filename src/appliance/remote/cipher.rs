//! Ed25519 and ChaCha20-Poly1305 from ring.

use ring::aead::{self, Aad, CHACHA20_POLY1305, LessSafeKey, UnboundKey};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};

/// A secret or public key.
pub(super) type KeyBytes = [u8; 32];
pub(super) type Nonce = [u8; 12];
pub(super) type Signature = [u8; 64];

pub(super) fn public_key(seed: &KeyBytes) -> Option<KeyBytes> {
    let pair = Ed25519KeyPair::from_seed_unchecked(seed).ok()?;
    pair.public_key().as_ref().try_into().ok()
}

pub(super) fn sign(seed: &KeyBytes, message: &[u8]) -> Option<Signature> {
    let pair = Ed25519KeyPair::from_seed_unchecked(seed).ok()?;
    pair.sign(message).as_ref().try_into().ok()
}

pub(super) fn verify(public: &KeyBytes, message: &[u8], signature: &Signature) -> Option<()> {
    let key = UnparsedPublicKey::new(&ED25519, public);
    key.verify(message, signature).ok()
}

pub(super) fn encrypt(key: &KeyBytes, nonce: Nonce, text: &mut Vec<u8>) -> Option<()> {
    let nonce = aead::Nonce::assume_unique_for_key(nonce);
    let sealed = aead_key(key)?.seal_in_place_append_tag(nonce, Aad::empty(), text);
    sealed.ok()
}

pub(super) fn decrypt<'a>(
    key: &KeyBytes,
    nonce: Nonce,
    text: &'a mut [u8],
) -> Option<&'a mut [u8]> {
    let nonce = aead::Nonce::assume_unique_for_key(nonce);
    aead_key(key)?.open_in_place(nonce, Aad::empty(), text).ok()
}

fn aead_key(key: &KeyBytes) -> Option<LessSafeKey> {
    let key = UnboundKey::new(&CHACHA20_POLY1305, key);
    key.ok().map(LessSafeKey::new)
}
