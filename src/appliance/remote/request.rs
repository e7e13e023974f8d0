//! An operator's request to an appliance, and its encoding. Pure.
//!
//! A request is a sequence of fields, each preceded by its length in four bytes: the challenge, the
//! recipients, the operation's name, and its arguments.

use std::time::Duration;

use zeroize::Zeroizing;

use crate::appliance::update::build::Fingerprint;
use crate::util::limits::REMOTE_FILES_MAX;

/// The files of a configuration, by name.
pub type Files = Vec<(String, Zeroizing<Vec<u8>>)>;

/// A request. It may hold secrets, so it has no `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub struct Request {
    /// The appliance's current challenge, which prevents a replay.
    pub challenge: u128,
    /// Raft addresses, one of which must be a `self_addr` of the appliance. Appliances that share
    /// a key therefore cannot be made to accept each other's requests.
    pub recipients: Vec<String>,
    /// The requested operation.
    pub operation: Operation,
}

/// An operation that an operator can request.
#[derive(Clone, PartialEq, Eq)]
pub enum Operation {
    /// Reboot with these files, and roll back unless they are confirmed within this time.
    Configure(Duration, Files),
    /// Switch to these files at once, if they add or remove no cluster but the one with this name, and change no other.
    ChangeSite(String, Files),
    /// Keep the configuration on trial, which the request with this fingerprint has delivered.
    Confirm(Fingerprint),
    /// Run `adopt` for this cluster.
    Adopt(String),
    /// Run `reset` for this cluster.
    Reset(String),
}

impl Request {
    pub(super) fn encode(&self) -> Zeroizing<Vec<u8>> {
        let mut bytes = Zeroizing::new(Vec::new());
        let mut put = |field: &[u8]| {
            bytes.extend(u32::try_from(field.len()).unwrap_or(u32::MAX).to_be_bytes());
            bytes.extend(field);
        };
        let (name, argument, files) = match &self.operation {
            Operation::Configure(time, files) => {
                ("configure", time.as_secs().to_string(), &files[..])
            }
            Operation::ChangeSite(cluster, files) => ("change-site", cluster.clone(), &files[..]),
            Operation::Confirm(request) => ("confirm", request.to_string(), &[][..]),
            Operation::Adopt(cluster) => ("adopt", cluster.clone(), &[][..]),
            Operation::Reset(cluster) => ("reset", cluster.clone(), &[][..]),
        };
        put(self.challenge.to_string().as_bytes());
        put(self.recipients.join(" ").as_bytes());
        put(name.as_bytes());
        put(argument.as_bytes());
        for (name, contents) in files {
            put(name.as_bytes());
            put(contents);
        }
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields(bytes);
        let challenge = fields.text()?.parse().ok()?;
        let recipients = fields.text()?.split(' ').map(Into::into).collect();
        let operation = match (fields.text()?, fields.text()?) {
            ("configure", seconds) => {
                let time = Duration::from_secs(seconds.parse::<u32>().ok()?.into());
                Operation::Configure(time, fields.files()?)
            }
            ("change-site", cluster) => Operation::ChangeSite(cluster.into(), fields.files()?),
            ("confirm", request) => Operation::Confirm(request.parse().ok()?),
            ("adopt", cluster) => Operation::Adopt(cluster.into()),
            ("reset", cluster) => Operation::Reset(cluster.into()),
            _ => return None,
        };
        fields.0.is_empty().then_some(Self {
            challenge,
            recipients,
            operation,
        })
    }
}

/// Returns `true` if `name` is that of a visible file directly in a directory.
pub fn is_file_name(name: &str) -> bool {
    !name.is_empty() && !name.starts_with('.') && !name.contains(['/', '\0'])
}

/// The fields that have not been read yet.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn bytes(&mut self) -> Option<&'a [u8]> {
        let (length, rest) = self.0.split_first_chunk()?;
        let (field, rest) = rest.split_at_checked(u32::from_be_bytes(*length).try_into().ok()?)?;
        self.0 = rest;
        Some(field)
    }

    fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.bytes()?).ok()
    }

    fn files(&mut self) -> Option<Files> {
        let mut files = Files::new();
        while !self.0.is_empty() && files.len() < REMOTE_FILES_MAX {
            let name = self.text().filter(|name| is_file_name(name))?;
            files.push((name.into(), self.bytes()?.to_vec().into()));
        }
        Some(files)
    }
}
