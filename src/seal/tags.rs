//! The text of a seal: a serial number, and then one tag for each secret, separated by spaces. A tag is the
//! HMAC-SHA256 of the serial number, the key and the value, in base64.

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use crate::kv::{Field, Record};
use crate::util::limits::SEAL_SECRETS_MAX;
use crate::util::secret::Secret;

/// The data that a seal covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Content<'a> {
    /// The whole key, so that a value cannot be moved to another one.
    pub key: &'a str,
    /// `None` records that a server has removed the key.
    pub value: Option<&'a str>,
    /// Orders the values of `config`. It is 0 for the other keys.
    pub serial: u64,
}

impl<'a> Content<'a> {
    /// Returns the content that a record claims, or `None` if it has no seal.
    pub(super) fn claimed(key: &'a str, record: Record<'a>) -> Option<Self> {
        let serial = record.text(Field::Seal)?.split(' ').next()?.parse().ok()?;
        let value = record.value();
        Some(Self { key, value, serial })
    }

    /// Returns the text of the seal.
    pub(super) fn seal(self, secrets: &[Secret]) -> String {
        let macs = secrets.iter().filter_map(|it| self.mac(it));
        let tags = macs.map(|it| BASE64_STANDARD_NO_PAD.encode(it.finalize().into_bytes()));
        tags.fold(self.serial.to_string(), |text, tag| text + " " + &tag)
    }

    /// Returns `true` if `seal` has a tag that `secret` has made for this content.
    pub(super) fn is_sealed_by(self, secret: &Secret, seal: Option<&str>) -> bool {
        let words = seal.unwrap_or_default().split(' ');
        let tags = words.skip(1).take(SEAL_SECRETS_MAX);
        let mut tags = tags.filter_map(|it| BASE64_STANDARD_NO_PAD.decode(it).ok());
        let mac = self.mac(secret);
        mac.is_some_and(|mac| tags.any(|tag| mac.clone().verify_slice(&tag).is_ok()))
    }

    fn mac(self, secret: &Secret) -> Option<Hmac<Sha256>> {
        let mac = Hmac::<Sha256>::new_from_slice(secret.expose()).ok()?;
        Some(
            mac.chain_update(self.serial.to_be_bytes())
                .chain_update((self.key.len() as u64).to_be_bytes())
                .chain_update(self.key)
                .chain_update([u8::from(self.value.is_some())])
                .chain_update(self.value.unwrap_or_default()),
        )
    }
}
