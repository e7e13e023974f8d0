//! Reads the fields of an X.509 certificate (RFC 5280, 4.1), of version 1 or 3. Pure.

use std::net::IpAddr;

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Decode as _, Reader as _, SliceReader};
use rustls::pki_types::SignatureVerificationAlgorithm;

// DER tags.
const BOOLEAN: u8 = 0x01;
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;

// Object identifiers, without tag and length.
const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const KEY_USAGE: &[u8] = &[0x55, 29, 15];
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 29, 17];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 29, 19];
const NAME_CONSTRAINTS: &[u8] = &[0x55, 29, 30];
const AUTHORITY_KEY_ID: &[u8] = &[0x55, 29, 35];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 29, 37];
const NETSCAPE_TYPE: &[u8] = &[0x60, 0x86, 0x48, 1, 0x86, 0xf8, 0x42, 1, 1];

/// The bit `keyCertSign` in the first byte of the extension `keyUsage`.
const KEY_CERT_SIGN: u8 = 0x04;

/// A parsed certificate. Nothing in it is verified.
#[derive(Default)]
pub struct X509<'a> {
    /// The encoded name of the issuer.
    pub issuer: &'a [u8],
    /// The encoded name of the subject.
    pub subject: &'a [u8],
    /// The start of the validity period, in seconds since 1970.
    pub not_before: u64,
    /// The end of the validity period.
    pub not_after: u64,
    /// The encoded `SubjectPublicKeyInfo`.
    pub public_key_info: &'a [u8],
    /// `false` for version 1, which has no extensions.
    pub has_version: bool,
    /// The flag `cA` of the basic constraints.
    pub is_ca: bool,
    /// Whether there are basic constraints without that flag: `CA:FALSE`.
    pub denies_ca: bool,
    /// The number of intermediate certificates that may follow a CA's.
    path_length: Option<u8>,
    /// The first byte of the key usage.
    pub key_usage: Option<u8>,
    /// The first byte of the obsolete extension `nsCertType`.
    pub netscape_type: Option<u8>,
    /// The extended key usages, if they are restricted.
    purposes: Option<Vec<&'a [u8]>>,
    /// The host names and addresses among the subject alternative names, if the extension exists.
    pub alt_names: Option<Vec<String>>,
    /// Whether a DNS name is among the subject alternative names.
    pub has_alt_dns_name: bool,
    /// Whether an IP address is among the subject alternative names.
    pub has_alt_address: bool,
    /// Whether the certificate identifies the key of its issuer.
    pub has_authority_key_id: bool,
    /// Whether there are name constraints, which this parser does not read.
    pub has_name_constraints: bool,
    /// The identifiers of the other critical extensions that this parser does not read.
    pub other_critical: Vec<&'a [u8]>,
    /// The content of the signature's `AlgorithmIdentifier`.
    pub signature_algorithm: &'a [u8],
    /// The content of the key's `AlgorithmIdentifier`.
    pub key_algorithm: &'a [u8],
    /// The encoded public key.
    pub key: &'a [u8],
    signed: &'a [u8],
    signature: &'a [u8],
}

impl<'a> X509<'a> {
    /// Parses a certificate in DER.
    pub fn parse(der: &'a [u8]) -> Option<Self> {
        let [certificate] = exactly(der)?;
        let [signed, algorithm, signature] = exactly(certificate.value)?;
        // The signature covers every other tag.
        if [certificate.tag, algorithm.tag, signature.tag] != [SEQUENCE, SEQUENCE, BIT_STRING] {
            return None;
        }
        let mut fields = elements(signed.value)?.into_iter().peekable();
        let has_version = fields.next_if(|it| it.tag == VERSION).is_some();
        let (issuer, validity) = (fields.nth(2)?, fields.next()?);
        let (subject, key_info) = (fields.next()?, fields.next()?);
        let [not_before, not_after] = exactly(validity.value)?;
        let [key_algorithm, key] = exactly(key_info.value)?;
        let mut parsed = Self {
            issuer: issuer.value,
            subject: subject.value,
            not_before: not_before.time()?,
            not_after: not_after.time()?,
            public_key_info: key_info.encoded,
            has_version,
            signed: signed.encoded,
            signature_algorithm: algorithm.value,
            signature: signature.bits()?,
            key_algorithm: key_algorithm.value,
            key: key.bits()?,
            ..Self::default()
        };
        if let Some(extensions) = fields.find(|it| it.tag == EXTENSIONS) {
            for extension in list(extensions.value)? {
                parsed.add_extension(extension)?;
            }
        }
        Some(parsed)
    }

    fn add_extension(&mut self, extension: DerElement<'a>) -> Option<()> {
        let (id, is_critical, value) = match *elements(extension.value)? {
            [id, value] => (id.value, false, value.value),
            [id, critical, value] => (id.value, critical.value != [0], value.value),
            _ => return None,
        };
        match id {
            BASIC_CONSTRAINTS => {
                for field in list(value)? {
                    match (field.tag, field.value) {
                        (BOOLEAN, flag) => self.is_ca = flag != [0],
                        (INTEGER, [length]) => self.path_length = Some(*length),
                        _ => {}
                    }
                }
                self.denies_ca = !self.is_ca;
            }
            KEY_USAGE => {
                let [usage] = exactly(value)?;
                self.key_usage = Some(*usage.value.get(1)?);
            }
            EXTENDED_KEY_USAGE => {
                self.purposes = Some(list(value)?.iter().map(|it| it.value).collect());
            }
            SUBJECT_ALT_NAME => {
                let names = list(value)?;
                self.has_alt_dns_name = names.iter().any(|it| it.tag == DNS_NAME);
                self.has_alt_address = names.iter().any(|it| it.tag == IP_ADDRESS);
                self.alt_names = Some(names.iter().filter_map(DerElement::host).collect());
            }
            NAME_CONSTRAINTS => self.has_name_constraints = true,
            _ if is_critical => self.other_critical.push(id),
            AUTHORITY_KEY_ID => self.has_authority_key_id = true,
            NETSCAPE_TYPE => {
                self.netscape_type = exactly(value).and_then(|[it]| it.value.get(1).copied());
            }
            _ => {}
        }
        Some(())
    }

    /// Returns the first common name of the subject.
    pub fn common_name(&self) -> Option<String> {
        let sets = elements(self.subject)?;
        let attributes = sets.iter().filter_map(|set| elements(set.value)).flatten();
        let mut pairs = attributes.filter_map(|it| exactly(it.value));
        let [_, name] = pairs.find(|[id, _]| id.value == COMMON_NAME)?;
        Some(String::from_utf8_lossy(name.value).into())
    }

    /// Returns `true` if both are the same certificate.
    pub fn is(&self, other: &X509<'_>) -> bool {
        self.signed == other.signed
    }

    /// Returns `true` if both have the same subject and key, as a certificate and its renewal may.
    pub fn has_identity_of(&self, other: &X509<'_>) -> bool {
        self.subject == other.subject && self.public_key_info == other.public_key_info
    }

    /// Returns `true` if the subject is also the issuer, as in a root.
    pub fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    /// Returns `true` if `now`, in seconds since 1970, is in the validity period.
    pub fn is_valid_at(&self, now: u64) -> bool {
        (self.not_before..=self.not_after).contains(&now)
    }

    /// Returns `true` if the key usage excludes signing certificates.
    pub fn may_not_issue(&self) -> bool {
        self.key_usage.is_some_and(|it| it & KEY_CERT_SIGN == 0)
    }

    /// Returns `true` if the path length permits `count` CAs between this one and a peer.
    pub fn allows_cas_below(&self, count: usize) -> bool {
        self.path_length.is_none_or(|max| usize::from(max) >= count)
    }

    /// Returns `true` if the extended key usage is absent or includes `purpose`.
    pub fn allows_purpose(&self, purpose: &[u8]) -> bool {
        let purposes = self.purposes.as_ref();
        purposes.is_none_or(|it| it.contains(&purpose))
    }

    /// Returns `true` if the key of this certificate made `signature` with `algorithm`.
    pub fn has_signed(
        &self,
        algorithm: &dyn SignatureVerificationAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        *algorithm.public_key_alg_id() == *self.key_algorithm
            && algorithm
                .verify_signature(self.key, message, signature)
                .is_ok()
    }

    /// Returns `true` if the key of this certificate has signed `other`.
    pub fn has_issued(
        &self,
        other: &X509<'_>,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> bool {
        algorithms.iter().any(|it| {
            *it.signature_alg_id() == *other.signature_algorithm
                && self.has_signed(*it, other.signed, other.signature)
        })
    }
}

#[derive(Clone, Copy)]
struct DerElement<'a> {
    tag: u8,
    value: &'a [u8],
    /// Tag, length and value.
    encoded: &'a [u8],
}

impl<'a> DerElement<'a> {
    fn time(&self) -> Option<u64> {
        let time = UtcTime::from_der(self.encoded).map(|it| it.to_date_time());
        let long = || GeneralizedTime::from_der(self.encoded).map(|it| it.to_date_time());
        Some(time.or_else(|_| long()).ok()?.unix_duration().as_secs())
    }

    /// Returns a bit string that consists of whole bytes.
    fn bits(&self) -> Option<&'a [u8]> {
        self.value.strip_prefix(&[0])
    }

    fn host(&self) -> Option<String> {
        let v4 = <[u8; 4]>::try_from(self.value).map(IpAddr::from);
        let v6 = <[u8; 16]>::try_from(self.value).map(IpAddr::from);
        match self.tag {
            DNS_NAME => Some(String::from_utf8_lossy(self.value).into()),
            IP_ADDRESS => Some(v4.or(v6).ok()?.to_string()),
            _ => None,
        }
    }
}

/// Splits `bytes` into consecutive elements.
fn elements(bytes: &[u8]) -> Option<Vec<DerElement<'_>>> {
    let mut reader = SliceReader::new(bytes).ok()?;
    let mut found = Vec::new();
    while !reader.is_finished() {
        let encoded = reader.tlv_bytes().ok()?;
        found.push(DerElement {
            tag: *encoded.first()?,
            value: AnyRef::from_der(encoded).ok()?.value(),
            encoded,
        });
    }
    Some(found)
}

fn exactly<const N: usize>(bytes: &[u8]) -> Option<[DerElement<'_>; N]> {
    elements(bytes)?.try_into().ok()
}

/// Returns the elements of the one sequence in `bytes`.
fn list(bytes: &[u8]) -> Option<Vec<DerElement<'_>>> {
    let [sequence] = exactly(bytes)?;
    elements(sequence.value)
}
