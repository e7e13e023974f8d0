//! Distinguishes OS images that have the same version. A version identifies the binary and the
//! kernel, but not Debian's kernel revision, the drivers, or a corrected build.

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::path::PathBuf;
use std::str::FromStr;

use sha2::{Digest as _, Sha256};

use super::Version;

/// The first eight bytes of a SHA-256 digest, written `#0123456789abcdef`. It identifies signed
/// content, and never replaces a signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fingerprint(u64);

impl Fingerprint {
    /// Returns the fingerprint of `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        Self::of_hash(Sha256::new_with_prefix(bytes))
    }

    /// Returns the fingerprint of the concatenated files.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn of_files(files: &[PathBuf]) -> io::Result<Self> {
        let mut hash = Sha256::new();
        for file in files {
            let mut file = BufReader::new(File::open(file)?);
            while let part @ [_, ..] = file.fill_buf()? {
                hash.update(part);
                let length = part.len();
                file.consume(length);
            }
        }
        Ok(Self::of_hash(hash))
    }

    /// Parses one fingerprint per line, and skips invalid lines.
    pub fn all_in(text: &str) -> Vec<Self> {
        text.lines().filter_map(|line| line.parse().ok()).collect()
    }

    fn of_hash(hash: Sha256) -> Self {
        let first = hash.finalize().first_chunk().copied();
        Self(u64::from_be_bytes(first.unwrap_or_default()))
    }
}

impl FromStr for Fingerprint {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let digits = text.strip_prefix('#').filter(|digits| digits.len() == 16);
        let number = u64::from_str_radix(digits.ok_or(())?, 16);
        number.map(Self).map_err(drop)
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{:016x}", self.0)
    }
}

/// The identity of an update, written `0.3.0` or `0.3.0+6.12.107 #0123456789abcdef`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Build {
    /// The version of the binary or OS image.
    pub version: Version,
    /// The fingerprint of an OS image's kernel and initramfs. `None` matches every build of the
    /// version, and is used for a binary and for a stored refusal without a fingerprint.
    pub content: Option<Fingerprint>,
}

impl Build {
    /// Reads the build with which a line begins. Returns the rest of the line too.
    pub fn split(line: &str) -> Option<(Self, &str)> {
        let (version, rest) = first_word(line);
        let version = version.parse().ok()?;
        let (content, behind) = first_word(rest);
        let content = content.parse().ok();
        let rest = if content.is_some() { behind } else { rest };
        Some((Self { version, content }, rest))
    }
}

fn first_word(text: &str) -> (&str, &str) {
    text.split_once(' ').unwrap_or((text, ""))
}

impl From<Version> for Build {
    fn from(version: Version) -> Self {
        let content = None;
        Self { version, content }
    }
}

impl fmt::Display for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.content {
            Some(content) => write!(f, "{} {content}", self.version),
            None => self.version.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_begins_with_a_version_and_perhaps_a_fingerprint() {
        let abc = Fingerprint::of(b"abc");
        for (line, content, rest) in [
            ("1.0.0+6.1.2", None, ""),
            ("1.0.0+6.1.2 it ended", None, "it ended"),
            ("1.0.0+6.1.2 #1 ended", None, "#1 ended"),
            ("1.0.0+6.1.2 #ba7816bf8f01cfea", Some(abc), ""),
            (
                "1.0.0+6.1.2 #ba7816bf8f01cfea it ended",
                Some(abc),
                "it ended",
            ),
        ] {
            let version = "1.0.0+6.1.2".parse().unwrap();
            let build = Build { version, content };
            assert_eq!(Build::split(line), Some((build, rest)));
            assert_eq!(format!("{build} {rest}").trim_end(), line);
        }
        for wrong in ["", " ", "1.0", "#ba7816bf8f01cfea"] {
            assert_eq!(Build::split(wrong), None, "{wrong}");
        }
    }
}
