//! The two keys of remote administration. Pure.
//!
//! The operator's key signs a request and encrypts it. The appliance's key decrypts it and verifies
//! the signature, but cannot sign: whoever reads the card, or takes over the witness, cannot send
//! requests.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use zeroize::Zeroizing;

use super::cipher::{self, KeyBytes, Nonce};
use super::request::Request;
use crate::util::text::decode_lossy;

/// The file of the operator's key, beside the appliance's directory.
pub const OPERATOR_KEY_FILE: &str = "operator.key";

/// The file of the appliance's key, on the card. Without it the appliance accepts no request.
pub const APPLIANCE_KEY_FILE: &str = "appliance.key";

const OPERATOR_LABEL: &str = "pg-witness-operator-key-1:";
const APPLIANCE_LABEL: &str = "pg-witness-appliance-key-1:";

/// The operator's key. It contains secrets, so it does not implement `Debug`.
pub struct OperatorKey {
    seed: Zeroizing<KeyBytes>,
    appliance: ApplianceKey,
}

/// The appliance's key. It contains a secret, so it does not implement `Debug`.
#[derive(PartialEq, Eq)]
pub struct ApplianceKey {
    public: KeyBytes,
    encryption: Zeroizing<KeyBytes>,
}

impl OperatorKey {
    /// Makes a key of random bytes. Returns `None` in a build without TLS.
    pub fn new(seed: KeyBytes, encryption: KeyBytes) -> Option<Self> {
        Some(Self {
            appliance: ApplianceKey {
                public: cipher::public_key(&seed)?,
                encryption: encryption.into(),
            },
            seed: seed.into(),
        })
    }

    /// Parses the contents of [`OPERATOR_KEY_FILE`].
    pub fn parse(text: &str) -> Option<Self> {
        let (seed, encryption) = decode(OPERATOR_LABEL, text)?;
        Self::new(seed, encryption)
    }

    /// Returns `true` if a file with these contents holds an operator's key.
    pub fn is_in(contents: &[u8]) -> bool {
        decode_lossy(contents).contains(OPERATOR_LABEL)
    }

    /// Returns the contents of [`OPERATOR_KEY_FILE`].
    pub fn text(&self) -> Zeroizing<String> {
        encode(OPERATOR_LABEL, &self.seed, &self.appliance.encryption)
    }

    /// Returns the key that belongs on the card.
    pub fn appliance_key(&self) -> &ApplianceKey {
        &self.appliance
    }

    /// Signs and encrypts a request. `nonce` must be random.
    pub fn seal(&self, request: &Request, nonce: Nonce) -> Option<Vec<u8>> {
        let message = request.encode();
        let mut text = [&cipher::sign(&self.seed, &message)?, &message[..]].concat();
        cipher::encrypt(&self.appliance.encryption, nonce, &mut text)?;
        Some([&nonce, &text[..]].concat())
    }
}

impl ApplianceKey {
    /// Parses the contents of [`APPLIANCE_KEY_FILE`].
    pub fn parse(text: &str) -> Option<Self> {
        let (public, encryption) = decode(APPLIANCE_LABEL, text)?;
        let encryption = encryption.into();
        Some(Self { public, encryption })
    }

    /// Returns the contents of [`APPLIANCE_KEY_FILE`].
    pub fn text(&self) -> Zeroizing<String> {
        encode(APPLIANCE_LABEL, &self.public, &self.encryption)
    }

    /// Decrypts a request and verifies its signature.
    ///
    /// # Errors
    /// Returns the reason, as the end of a sentence.
    pub fn open(&self, sealed: &[u8]) -> Result<Request, &'static str> {
        const UNSIGNED: &str = "it is damaged, or not signed with this appliance's operator.key";
        let (nonce, text) = sealed.split_first_chunk().ok_or(UNSIGNED)?;
        let mut text = Zeroizing::new(text.to_vec());
        let text = cipher::decrypt(&self.encryption, *nonce, &mut text).ok_or(UNSIGNED)?;
        let (signature, message) = text.split_first_chunk().ok_or(UNSIGNED)?;
        cipher::verify(&self.public, message, signature).ok_or(UNSIGNED)?;
        Request::decode(message).ok_or("this OS image does not support it; update the OS image")
    }
}

fn encode(label: &str, first: &KeyBytes, second: &KeyBytes) -> Zeroizing<String> {
    let bytes = Zeroizing::new([*first, *second].concat());
    format!("{label}{}\n", BASE64.encode(bytes)).into()
}

fn decode(label: &str, text: &str) -> Option<(KeyBytes, KeyBytes)> {
    let bytes = Zeroizing::new(BASE64.decode(text.trim().strip_prefix(label)?).ok()?);
    let (first, second) = bytes.split_first_chunk()?;
    Some((*first, second.try_into().ok()?))
}
