//! A new version of the program on its way onto a board. The witness receives it. PID 1
//! (`image/board/src/update/mod.rs`) verifies its signature, asks the witness for a quiet moment, tries
//! it, and keeps it or goes back. They are two processes, and tell each other by files:
//!
//! | the version | file | who writes it |
//! |---|---|---|
//! | arrives | `/data/update/arriving` | the witness: somebody sends it, or `daemon` fetches it |
//! | is offered | `/data/update/offered` | the witness, once it is whole ([`Inbox`]) |
//! | is answered | [`receipt::FILE`] | PID 1; the witness hands it to `update push` |
//! | waits | [`WANTED`], with its number | PID 1; the witness answers [`PERMITTED`] or [`WAITS`] |
//! | is on trial | `/data/update/trying`, with its [`build`] | PID 1; the next start refuses what it finds there |
//! | is kept | `/data/update/kept` | PID 1, which verifies it again at each start and runs it |
//! | was refused | `/data/update/refused` ([`refused`]) | PID 1; the witness fetches none of these |
//! | is old, on the card | `/data/update/left`, with its [`build`] | PID 1, which refuses it once |
//! | is a system that runs, is past or was tried | `/data/update/judged`, with its signature's fingerprint | PID 1; the witness fetches none of these as a namesake |
//!
//! PID 1 removes `offered` and `trying` when it has decided, and tells each step through a file of
//! [`events`]. A whole system is kept on the boot partition instead.
//!
//! A program travels behind its signature, as one bundle: the four lines that minisign writes,
//! then the program. The third line says what the program is, and is signed too ([`Release`]).
//!
//! * [`build`]: what tells namesakes apart, that is systems of one version;
//! * [`events`]: what becomes of it, for the witness to report;
//! * [`receipt`]: the first of that, for whoever has sent it;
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

/// Where programs are on a board.
pub const FOLDER: &str = "/data/update";

/// The version for which PID 1 waits. The file exists only while it does.
pub const WANTED: &str = "/run/appliance/update";

/// The version of the system that runs. The file exists only where another one can take its place.
pub const SYSTEM: &str = "/run/appliance/system";

/// Is there if PID 1 tells systems of one version apart. That of 0.2.0 does not.
pub const NAMESAKES: &str = "/run/appliance/namesakes";

/// How the witness tells PID 1 which version it may install now (`sd_notify(3)`).
pub const PERMITTED: &str = "X_UPDATE_PERMITTED";

/// How it tells why not now.
pub const WAITS: &str = "X_UPDATE_WAITS";

/// How the line begins that says what a program is.
const TRUSTED_COMMENT: &str = "trusted comment: ";

/// What must stay free on the data partition.
const FREE_BYTES_MIN: u64 = 4 << 20;

/// How much of [`FREE_BYTES_MIN`] a binary may occupy until it replaces the installed one. Without
/// this, a Raspberry Pi card of 0.2.0 has no room for two binaries of 6 MB. The Raft logs reserve
/// their own space.
const BORROWED_BYTES_MAX: u64 = 3 << 20;

/// Lines of a signature.
const SIGNATURE_LINES: usize = 4;

/// A version, such as `0.3.0`. That of a whole system has its kernel's behind it, `0.3.0+6.12.107`:
/// the same program may come with a newer kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    program: [u32; 3],
    /// None of a program alone.
    kernel: Option<[u32; 3]>,
}

impl Version {
    /// That of this program.
    pub fn own() -> Self {
        let program = numbers(env!("CARGO_PKG_VERSION")).unwrap_or_default();
        let kernel = None;
        Self { program, kernel }
    }

    /// That of the system that runs, if its PID 1 is this program.
    pub fn of_system() -> Self {
        Self::own().with_kernel(&rustix::system::uname().release().to_string_lossy())
    }

    /// That of a system with this program. `release`: the kernel as it calls itself,
    /// `6.12.107+deb13-amd64`.
    fn with_kernel(self, release: &str) -> Self {
        let kernel = release.split(['+', '-']).next().and_then(numbers);
        Self { kernel, ..self }
    }

    /// That of the program alone.
    pub fn of_program(self) -> Self {
        let kernel = None;
        Self { kernel, ..self }
    }
}

/// The three numbers of `0.3.0`.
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
        // One text for each version: no signs, no zeros in front.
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

/// What a program is, by its signature:
/// `pg-witness 0.3.0 aarch64 state-format 2 expires 2027-12-31`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    /// Whether it is a whole system, with kernel and PID 1: `pg-witness-system 0.3.0+6.12.107 ...`.
    pub is_system: bool,
    /// Its version.
    pub version: Version,
    /// For which processor it was built, as `std::env::consts::ARCH`.
    pub architecture: String,
    /// The newest format of the state that it writes.
    pub state_format: u32,
    /// The last day on which it may be installed, `YYYY-MM-DD`.
    pub expires: Option<String>,
}

impl Release {
    /// The system that this program belongs to.
    pub fn of_this_system() -> Self {
        Self {
            is_system: true,
            version: Version::of_system(),
            architecture: std::env::consts::ARCH.into(),
            state_format: 0,
            expires: None,
        }
    }

    /// Reads the signed comment; none if it is not of a program of ours.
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

/// A program with its signature, neither of them verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SignedBinary<'a> {
    /// The file that minisign writes.
    pub signature: &'a str,
    /// The program.
    pub program: &'a [u8],
}

impl<'a> SignedBinary<'a> {
    /// Takes a bundle apart.
    pub fn split(bytes: &'a [u8]) -> Option<Self> {
        let ends = bytes.iter().enumerate().filter(|(_, byte)| **byte == b'\n');
        let (end, _) = ends.clone().nth(SIGNATURE_LINES - 1)?;
        let (signature, program) = bytes.split_at_checked(end + 1)?;
        Some(Self {
            signature: std::str::from_utf8(signature).ok()?,
            program,
        })
    }

    /// Both as one bundle. None if the signature is none of minisign's.
    pub fn join(&self) -> Option<Vec<u8>> {
        let mut lines = self.signature.lines();
        let lines: [&str; SIGNATURE_LINES] = std::array::from_fn(|_| lines.next().unwrap_or(""));
        let joined = [lines.join("\n").as_bytes(), b"\n", self.program].concat();
        lines.iter().all(|line| !line.is_empty()).then_some(joined)
    }

    /// What the program says that it is.
    pub fn release(&self) -> Option<Release> {
        let comment = self.signature.lines().nth(2)?;
        Release::parse(comment.strip_prefix(TRUSTED_COMMENT)?)
    }

    /// That of the signature's last line, which signs both the program and what it says that it is.
    pub fn fingerprint(&self) -> Fingerprint {
        let last = self.signature.lines().nth(SIGNATURE_LINES - 1);
        Fingerprint::of(last.unwrap_or_default().as_bytes())
    }
}

/// Where a board puts the program that it receives, part by part.
#[derive(Debug, Clone)]
pub struct Inbox(PathBuf);

impl Inbox {
    /// The inbox in a folder, which need not exist yet.
    pub fn new(folder: impl Into<PathBuf>) -> Self {
        Self(folder.into())
    }

    /// The program that has arrived whole.
    pub fn complete(&self) -> PathBuf {
        self.0.join("offered")
    }

    /// Takes the part that begins at `offset`; `total` is the length of all. Returns how much
    /// has arrived. A part at 0 begins anew.
    ///
    /// # Errors
    /// The part does not follow what has arrived, the program is too large, or the disk fails.
    pub fn take(&self, part: &[u8], offset: u64, total: u64) -> io::Result<u64> {
        if total > u64::try_from(PROGRAM_BYTES_MAX).unwrap_or(u64::MAX) {
            let why =
                format!("the upload of {total} bytes exceeds the limit of {PROGRAM_BYTES_MAX}");
            return Err(io::Error::other(why));
        }
        fs::create_dir_all(&self.0)?;
        let arriving = self.0.join("arriving");
        if offset == 0 {
            // First, because what a power cut has left there takes the room of the next one.
            File::create(&arriving)?;
            let disk = rustix::fs::statvfs(&self.0)?;
            let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
            let free = bytes(disk.f_bavail).saturating_add(self.freed_by(part));
            if let Some(why) = lack_of_room(total, free, bytes(disk.f_blocks)) {
                return Err(io::Error::other(why));
            }
        }
        let after = offset.saturating_add(u64::try_from(part.len()).unwrap_or(u64::MAX));
        let before = length(&arriving);
        // Sent once more, because the answer was lost.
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

/// Why a partition of this size, with so many bytes free, does not take a program of `total` bytes.
fn lack_of_room(total: u64, free: u64, size: u64) -> Option<&'static str> {
    match total.saturating_add(FREE_BYTES_MIN) {
        needed if needed > size => Some(
            "the data partition is too small for the update; write the new image to the card instead",
        ),
        needed if needed > free => Some(
            "the data partition has no room for the update; factory_reset empties it (see \
             pg-witness help appliance-updates)",
        ),
        _ => None,
    }
}

/// The version that PID 1 wants to install, if it waits for one.
pub fn wanted() -> Option<Version> {
    fs::read_to_string(WANTED).ok()?.parse().ok()
}

/// The version of the system that runs, if this board takes another one.
pub fn system() -> Option<Version> {
    fs::read_to_string(SYSTEM).ok()?.parse().ok()
}

/// How long to wait for something about an update. Tests are told to wait for a fraction.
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
mod tests {
    use super::*;

    const SIGNATURE: &str = "untrusted comment: signature\nRUQf\ntrusted comment: pg-witness 0.3.0 \
                             aarch64 state-format 2 expires 2027-12-31\nabcd\n";

    #[test]
    fn a_version_has_one_text_and_an_order() {
        let version = |text: &str| text.parse::<Version>();
        assert!(version("0.10.0") > version("0.9.9"));
        assert_eq!(version("1.2.3").unwrap().to_string(), "1.2.3");
        for wrong in [
            "", "1", "1.2", "1.2.3.4", "1.2.x", "01.2.3", "+1.2.3", "1.2.3 ", "1.2.3+", "1.2.3+4",
        ] {
            assert_eq!(version(wrong), Err(()), "{wrong}");
        }
        assert!(Version::own() > version("0.0.0").unwrap());
    }

    #[test]
    fn a_system_is_newer_by_its_program_or_by_its_kernel() {
        let ascending = ["0.3.0", "0.3.0+6.9.9", "0.3.0+6.12.107", "0.3.1+6.1.0"];
        let ascending = ascending.map(|text| text.parse::<Version>().unwrap());
        assert!(ascending.is_sorted_by(|a, b| a < b), "{ascending:?}");
        let [program, _, system, _] = ascending;
        assert_eq!(program.with_kernel("6.12.107+deb13-amd64"), system);
        assert_eq!(program.with_kernel("6.12.107-cloud"), system);
        assert_eq!(program.with_kernel("of somebody's own"), program);
        assert_eq!(system.to_string(), "0.3.0+6.12.107");
        assert_eq!(system.of_program(), program);
    }

    #[test]
    fn a_program_travels_behind_its_signature() {
        let signed = SignedBinary {
            signature: SIGNATURE,
            program: b"\x7fELF\n\n",
        };
        let bundle = signed.join().unwrap();
        assert_eq!(SignedBinary::split(&bundle), Some(signed));
        let release = signed.release().unwrap();
        assert_eq!(release.version.to_string(), "0.3.0");
        assert_eq!(release.architecture, "aarch64");
        assert_eq!(release.state_format, 2);
        assert_eq!(release.expires.as_deref(), Some("2027-12-31"));
        assert!(!release.is_system);
        let system = "pg-witness-system 0.3.0+7.3.4 aarch64 state-format 2 expires 2027-12-31";
        let system = Release::parse(system).unwrap();
        assert!(system.is_system && system.expires == release.expires);
        for wrong in [
            "",
            "timestamp:1700000000\tfile:x",
            "pg-witness 0.3 aarch64 state-format 2",
        ] {
            assert_eq!(Release::parse(wrong), None);
        }
        assert_eq!(SignedBinary::split(b"a\nb\nc\n"), None);
        let short = SignedBinary {
            signature: "a\nb\n",
            program: b"",
        };
        assert_eq!(short.join(), None);
    }

    #[test]
    fn a_reset_is_advised_only_where_it_makes_room() {
        let why = |total: u64, free: u64| lack_of_room(total << 20, free << 20, 17 << 20);
        assert_eq!(why(3, 7), None);
        assert!(why(3, 6).unwrap().contains("factory_reset"));
        assert!(why(22, 17).unwrap().contains("write the new image"));
    }

    #[test]
    fn only_a_binary_counts_the_space_of_the_one_that_it_replaces() {
        let directory = tempfile::tempdir().unwrap();
        let inbox = Inbox::new(directory.path());
        assert_eq!(inbox.freed_by(SIGNATURE.as_bytes()), 0);
        let installed = File::create(directory.path().join("kept")).unwrap();
        installed.set_len(1000).unwrap();
        assert_eq!(inbox.freed_by(SIGNATURE.as_bytes()), 1000);
        installed.set_len(6_000_000).unwrap();
        let always_free = FREE_BYTES_MIN - inbox.freed_by(SIGNATURE.as_bytes());
        assert_eq!(always_free, 1 << 20);
        let os_image = SIGNATURE.replace("pg-witness", "pg-witness-system");
        assert_eq!(inbox.freed_by(os_image.as_bytes()), 0);
        assert_eq!(inbox.freed_by(b"a configuration"), 0);
    }

    #[test]
    fn parts_arrive_in_their_order() {
        let folder = tempfile::tempdir().unwrap();
        let inbox = Inbox::new(folder.path().join("update"));
        assert_eq!(inbox.take(b"abc", 0, 5).unwrap(), 3);
        for (part, offset) in [(&b"d"[..], 4), (b"def", 3)] {
            let refused = inbox.take(part, offset, 5).unwrap_err().to_string();
            assert!(
                refused.starts_with("the upload was interrupted: 3 of 5 bytes have arrived"),
                "{refused}"
            );
        }
        assert!(!inbox.complete().exists());
        assert_eq!(inbox.take(b"c", 2, 5).unwrap(), 3);
        for _ in 0..2 {
            assert_eq!(inbox.take(b"de", 3, 5).unwrap(), 5);
        }
        assert_eq!(fs::read(inbox.complete()).unwrap(), b"abcde");
        // Another begins from the start, and the first one stays until it is whole.
        assert_eq!(inbox.take(b"x", 0, 2).unwrap(), 1);
        assert_eq!(fs::read(inbox.complete()).unwrap(), b"abcde");
        let too_much = u64::try_from(PROGRAM_BYTES_MAX).unwrap() + 1;
        assert!(inbox.take(b"x", 0, too_much).is_err());
    }
}
