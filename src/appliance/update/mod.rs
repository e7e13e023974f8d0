//! Delivery of an update to an appliance. The witness receives the update. PID 1
//! (`image/board/src/update/mod.rs`) verifies its signature, asks the witness for a safe time to
//! restart, runs it on trial, and confirms it or rolls back. The two processes communicate through
//! files:
//!
//! | file | contents | writer and use |
//! |---|---|---|
//! | `/data/update/arriving` | a partial upload, or a download by `daemon` | the witness |
//! | `/data/update/offered` | the complete update | the witness ([`Inbox`]) |
//! | [`receipt::FILE`] | the response to the upload | PID 1; the witness relays it to `update push` |
//! | [`WANTED`] | the version that is waiting | PID 1; the witness replies [`PERMITTED`] or [`WAITS`] |
//! | [`LEFT_OUT`] | the clusters that are dark or paused | the witness; PID 1 needs no proof from them |
//! | `/data/update/trying` | the [`build`] on trial | PID 1, which refuses that build if the file exists at boot; the witness does not rest |
//! | `/data/update/kept` | the installed binary | PID 1, which verifies and runs it at each boot |
//! | `/data/update/refused` | the [`refused`] builds | PID 1; the witness does not download them |
//! | `/data/update/left` | an outdated [`build`] on the boot partition | PID 1, which reports its refusal only once |
//! | `/data/update/judged` | the signature fingerprints of running, outdated or tried OS images | PID 1; the witness does not download them as new builds |
//!
//! PID 1 removes `offered` and `trying` when the update is installed or refused. An OS image is
//! installed on the boot partition, not as `kept`.
//!
//! An update is transferred as one bundle: the four lines of its minisign signature, and then the
//! payload. The third line describes the update, and is also signed ([`Release`]).
//!
//! * [`build`]: distinguishes OS images of the same version;
//! * [`events`]: the steps of an update, which the witness reports;
//! * [`receipt`]: the first step, for the sender;
//! * [`refused`]: the versions that have failed;
//! * [`trust`]: the keys, for a refusal before the transfer.

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use self::build::Fingerprint;
use crate::util::limits::PROGRAM_BYTES_MAX;

pub mod build;
pub mod events;
pub mod receipt;
pub mod refused;
pub mod trust;

/// The directory for updates on an appliance's data partition.
pub const FOLDER: &str = "/data/update";

/// The file with the version that PID 1 is waiting to install. It exists only during that wait.
pub const WANTED: &str = "/run/appliance/update";

/// The file with the version of the running OS image. It exists only if that image can be updated.
pub const SYSTEM: &str = "/run/appliance/system";

/// The file with the names of the clusters that a trial leaves out, one on each line.
pub const LEFT_OUT: &str = "/data/update/left-out";

/// The name of the file in [`FOLDER`] with the build on trial.
pub const TRYING: &str = "trying";

/// A file that each supported PID 1 creates.
pub const SUPPORTED: &str = "/run/appliance/leaves-out";

/// The `sd_notify(3)` variable with the worst vote state among the clusters that are not dark.
pub const TRIAL_STATE: &str = "X_TRIAL_STATE";

/// The `sd_notify(3)` variable with the version that the witness permits PID 1 to install now.
pub const PERMITTED: &str = "X_UPDATE_PERMITTED";

/// The `sd_notify(3)` variable with the reason why the update must wait.
pub const WAITS: &str = "X_UPDATE_WAITS";

/// The prefix of the signature line that describes the release.
const TRUSTED_COMMENT: &str = "trusted comment: ";

/// The space that must stay free on the data partition.
const FREE_BYTES_MIN: u64 = 4 << 20;

/// How much of [`FREE_BYTES_MIN`] a binary may occupy until it replaces the installed one. Without
/// this, the smallest Raspberry Pi card has no room for two binaries. The Raft logs reserve
/// their own space.
const BORROWED_BYTES_MAX: u64 = 3 << 20;

/// The number of lines in a minisign signature.
const SIGNATURE_LINES: usize = 4;

/// A version, such as `0.3.0`. An OS image appends its kernel version, as in `0.3.0+6.12.107`,
/// because the same binary may ship with a newer kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    program: [u32; 3],
    /// The kernel version, or `None` for a binary.
    kernel: Option<[u32; 3]>,
}

impl Version {
    /// Returns the version of this binary.
    pub fn own() -> Self {
        let program = numbers(env!("CARGO_PKG_VERSION")).unwrap_or_default();
        let kernel = None;
        Self { program, kernel }
    }

    /// Returns the version of the running OS image, assuming that this binary is its PID 1.
    pub fn of_system() -> Self {
        Self::own().with_kernel(&rustix::system::uname().release().to_string_lossy())
    }

    /// Adds the kernel version from `release`, which is the output of `uname -r`, such as
    /// `6.12.107+deb13-amd64`.
    fn with_kernel(self, release: &str) -> Self {
        let kernel = release.split(['+', '-']).next().and_then(numbers);
        Self { kernel, ..self }
    }

    /// Returns the version without its kernel part.
    pub fn of_program(self) -> Self {
        let kernel = None;
        Self { kernel, ..self }
    }
}

/// Parses the three numbers of a version such as `0.3.0`.
fn numbers(text: &str) -> Option<[u32; 3]> {
    let parts = text.split('.').map_while(|part| part.parse().ok());
    parts.collect::<Vec<u32>>().try_into().ok()
}

impl FromStr for Version {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (program, kernel) = match text.split_once('+') {
            Some((program, kernel)) => (program, numbers(kernel)),
            None => (text, None),
        };
        let program = numbers(program).ok_or(())?;
        // Accept only the canonical form, without signs or leading zeros.
        let version = Self { program, kernel };
        (version.to_string() == text).then_some(version).ok_or(())
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.program;
        write!(f, "{major}.{minor}.{patch}")?;
        match self.kernel {
            Some([major, minor, patch]) => write!(f, "+{major}.{minor}.{patch}"),
            None => Ok(()),
        }
    }
}

/// The signed description of an update, such as
/// `pg-witness 0.3.0 aarch64 state-format 2 expires 2027-12-31`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    /// Whether the update is an OS image: `pg-witness-system 0.3.0+6.12.107 ...`.
    pub is_system: bool,
    /// The version of the update.
    pub version: Version,
    /// The target architecture, as in `std::env::consts::ARCH`.
    pub architecture: String,
    /// The newest state format that the binary writes.
    pub state_format: u32,
    /// The last day on which the update may be installed, as `YYYY-MM-DD`.
    pub expires: Option<String>,
}

impl Release {
    /// Describes the OS image that contains this binary.
    pub fn of_this_system() -> Self {
        Self {
            is_system: true,
            version: Version::of_system(),
            architecture: std::env::consts::ARCH.into(),
            state_format: 0,
            expires: None,
        }
    }

    /// Parses the trusted comment. Returns `None` unless it describes a pg-witness release.
    pub fn parse(comment: &str) -> Option<Self> {
        let words: Vec<&str> = comment.split_whitespace().collect();
        let (name, words) = words.split_first()?;
        let (version, architecture, format, expires) = match *words {
            [version, architecture, "state-format", format] => {
                (version, architecture, format, None)
            }
            [
                version,
                architecture,
                "state-format",
                format,
                "expires",
                day,
            ] => (version, architecture, format, Some(day.to_owned())),
            _ => return None,
        };
        Some(Self {
            is_system: match *name {
                "pg-witness" => false,
                "pg-witness-system" => true,
                _ => return None,
            },
            version: version.parse().ok()?,
            architecture: architecture.into(),
            state_format: format.parse().ok()?,
            expires,
        })
    }
}

/// A binary or OS image with its unverified signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SignedBinary<'a> {
    /// The contents of the `.minisig` file.
    pub signature: &'a str,
    /// The binary or OS image.
    pub program: &'a [u8],
}

impl<'a> SignedBinary<'a> {
    /// Splits a bundle into its signature and its payload.
    pub fn split(bytes: &'a [u8]) -> Option<Self> {
        let ends = bytes.iter().enumerate().filter(|(_, byte)| **byte == b'\n');
        let (end, _) = ends.clone().nth(SIGNATURE_LINES - 1)?;
        let (signature, program) = bytes.split_at_checked(end + 1)?;
        Some(Self {
            signature: std::str::from_utf8(signature).ok()?,
            program,
        })
    }

    /// Returns the bundle, or `None` if the signature lacks any of minisign's four lines.
    pub fn join(&self) -> Option<Vec<u8>> {
        let mut lines = self.signature.lines();
        let lines: [&str; SIGNATURE_LINES] = std::array::from_fn(|_| lines.next().unwrap_or(""));
        let joined = [lines.join("\n").as_bytes(), b"\n", self.program].concat();
        lines.iter().all(|line| !line.is_empty()).then_some(joined)
    }

    /// Returns the release that the unverified signature describes.
    pub fn release(&self) -> Option<Release> {
        let comment = self.signature.lines().nth(2)?;
        Release::parse(comment.strip_prefix(TRUSTED_COMMENT)?)
    }

    /// Returns the fingerprint of the signature's last line, which covers both the payload and the
    /// trusted comment.
    pub fn fingerprint(&self) -> Fingerprint {
        let last = self.signature.lines().nth(SIGNATURE_LINES - 1);
        Fingerprint::of(last.unwrap_or_default().as_bytes())
    }
}

/// The directory in which an appliance assembles an upload from its parts.
#[derive(Debug, Clone)]
pub struct Inbox(PathBuf);

impl Inbox {
    /// Returns the inbox in a directory, which need not exist yet.
    pub fn new(folder: impl Into<PathBuf>) -> Self {
        Self(folder.into())
    }

    /// Returns the path of the completed upload.
    pub fn complete(&self) -> PathBuf {
        self.0.join("offered")
    }

    /// Stores the part at `offset` of an upload of `total` bytes, and returns the number of bytes
    /// received so far. Offset 0 starts a new upload.
    ///
    /// # Errors
    /// The part is out of order, the upload is too large, or the disk fails.
    pub fn take(&self, part: &[u8], offset: u64, total: u64) -> io::Result<u64> {
        if total > u64::try_from(PROGRAM_BYTES_MAX).unwrap_or(u64::MAX) {
            let why =
                format!("the upload of {total} bytes exceeds the limit of {PROGRAM_BYTES_MAX}");
            return Err(io::Error::other(why));
        }
        fs::create_dir_all(&self.0)?;
        let arriving = self.0.join("arriving");
        if offset == 0 {
            // Truncate first, so that an interrupted upload does not count as used space.
            File::create(&arriving)?;
            let disk = rustix::fs::statvfs(&self.0)?;
            let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
            let free = bytes(disk.f_bavail).saturating_add(self.freed_by(part));
            // A configuration has its own inbox, but shares the partition with updates.
            let is_updating = Self::new(FOLDER).complete().exists();
            if let Some(why) = lack_of_room(total, free, bytes(disk.f_blocks), is_updating) {
                return Err(io::Error::other(why));
            }
        }
        let after = offset.saturating_add(u64::try_from(part.len()).unwrap_or(u64::MAX));
        let before = length(&arriving);
        // The sender repeats a part if the reply was lost.
        if offset > 0 && (before == after || (after == total && length(&self.complete()) == after))
        {
            return Ok(after);
        }
        if before != offset || after > total {
            let why = format!(
                "the upload was interrupted: {before} of {total} bytes have arrived, but the \
                 sender continues at {offset}; send it again"
            );
            return Err(io::Error::other(why));
        }
        let mut file = OpenOptions::new().append(true).open(&arriving)?;
        file.write_all(part)?;
        if after == total {
            file.sync_all()?;
            fs::rename(&arriving, self.complete())?;
            File::open(&self.0)?.sync_all()?;
        }
        Ok(after)
    }

    /// Returns the space that counts as free because the upload will replace the installed binary.
    /// An OS image or a configuration does not replace it.
    fn freed_by(&self, first_part: &[u8]) -> u64 {
        let release = SignedBinary::split(first_part).and_then(|signed| signed.release());
        if release.is_some_and(|release| !release.is_system) {
            length(&self.0.join("kept")).min(BORROWED_BYTES_MAX)
        } else {
            0
        }
    }
}

/// Returns the length of a file, or 0 if it is missing.
fn length(file: &Path) -> u64 {
    fs::metadata(file).map_or(0, |found| found.len())
}

/// Returns the refusal if a partition of `size` bytes, of which `free` are available, cannot store
/// an upload of `total` bytes.
///
/// An update occupies extra space until it is installed or refused, so a factory reset is not
/// advised while one is in progress.
fn lack_of_room(total: u64, free: u64, size: u64, is_updating: bool) -> Option<&'static str> {
    match total.saturating_add(FREE_BYTES_MIN) {
        needed if needed > size => Some(
            "the data partition is too small for the update; write the new image to the card instead",
        ),
        needed if needed > free && is_updating => Some(
            "the data partition has no room while an update is in progress; try again after that \
             update is installed or refused (see pg-witness help installing-an-update)",
        ),
        needed if needed > free => Some(
            "the data partition has no room for the update; while all servers are up, empty it \
             with factory_reset (see pg-witness help installing-an-update)",
        ),
        _ => None,
    }
}

/// Returns the version that PID 1 is waiting to install, if any.
pub fn wanted() -> Option<Version> {
    fs::read_to_string(WANTED).ok()?.parse().ok()
}

/// Returns the version of the running OS image, if this appliance can update it.
pub fn system() -> Option<Version> {
    fs::read_to_string(SYSTEM).ok()?.parse().ok()
}

/// Returns the duration of an update's wait. Test builds divide it by `PG_WITNESS_HURRY`.
pub fn patience(time: Duration) -> Duration {
    #[cfg(feature = "test-hooks")]
    if let Some(factor) = std::env::var("PG_WITNESS_HURRY")
        .ok()
        .and_then(|text| text.parse().ok())
    {
        return time.checked_div(factor).unwrap_or(time);
    }
    time
}

#[cfg(test)]
mod tests;
