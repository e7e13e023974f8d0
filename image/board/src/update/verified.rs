//! Whether an offered program may run here: it is signed with a known key, newer than the one that
//! runs, for this processor, and has not failed before. A slow processor or disk takes longer to
//! find out than the watchdog waits, so that is done on a thread, and PID 1 goes on.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use minisign_verify::{PublicKey, Signature};
use pg_witness::disk::STATE_FORMAT;
use pg_witness::logging::utc;
use pg_witness::update::refused::RefusedVersions;
use pg_witness::update::{self, Release, SignedProgram, Version};

use super::{UpdateStage, Updates};
use crate::background::Background;
use crate::files;
use crate::system::BootedSystem;

/// Where programs run from: the initial file system, in RAM.
const RAM: &str = "/programs";

/// How long a disk may take to store a system.
const STORE_TIME_MAX: Duration = Duration::from_secs(180);

/// A verified program in RAM, or a system in its place on the boot partition.
#[derive(Debug, Clone)]
pub(super) struct VerifiedProgram {
    pub(super) release: Release,
    pub(super) signature: String,
    /// The program; none of a system.
    pub(super) file: Option<PathBuf>,
}

impl VerifiedProgram {
    /// Stores it for the next starts: a program in this folder, a system by the word of the one that
    /// runs.
    pub(super) fn store(&self, folder: PathBuf, system: Option<BootedSystem>) -> Verification<()> {
        let program = self.clone();
        Verification::begin(move || {
            let result = program.write(&folder, system);
            result.map_err(|error| error.to_string())
        })
    }

    fn write(&self, folder: &Path, system: Option<BootedSystem>) -> io::Result<()> {
        // It has passed: whoever loses power now has it tried again.
        let _ = files::remove(folder, &["trying"]);
        let Some(file) = &self.file else {
            return system.map_or(Ok(()), |system| system.keep());
        };
        let signed = SignedProgram {
            signature: &self.signature,
            program: &fs::read(file)?,
        };
        let bundle = signed.join().unwrap_or_default();
        files::write_from(folder, "offered", "kept", &bundle)
    }

    /// Removes it: another one has arrived before this was tried.
    pub(super) fn forget(self) {
        let _ = fs::remove_file(update::WANTED);
        if let Some(file) = self.file {
            let _ = fs::remove_file(file);
        }
    }
}

/// Work of a [`Verifier`], or the storing of a program, on a thread of its own.
pub(super) struct Verification<T>(Background<Result<T, String>>);

impl<T: Send + 'static> Verification<T> {
    pub(super) fn begin(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Self {
        Self(Background::begin("verify", work))
    }

    /// Whether there is a result.
    pub(super) fn is_finished(&self) -> bool {
        self.0.is_finished()
    }

    /// The result. Calls `meanwhile` until there is one, but no longer than [`STORE_TIME_MAX`].
    pub(super) fn wait(self, meanwhile: impl FnMut()) -> Result<T, String> {
        self.0.wait(STORE_TIME_MAX, meanwhile);
        self.result()
    }

    /// The result; an error if there is none.
    pub(super) fn result(self) -> Result<T, String> {
        self.0.result().unwrap_or_else(|| {
            let limit_s = STORE_TIME_MAX.as_secs();
            let why = format!("the work on it crashed, or did not end within {limit_s} s");
            Err(format!("{why}; restart the board, or give it more memory"))
        })
    }
}

/// Knows what may run here.
pub(super) struct Verifier {
    keys: Vec<PublicKey>,
    /// The version of the program that runs.
    program: Version,
    /// The system that runs, where there can be two.
    system: Option<BootedSystem>,
    refused: RefusedVersions,
}

impl Updates {
    pub(super) fn verifier(&self) -> Verifier {
        Verifier {
            keys: self.keys.clone(),
            program: self.program(),
            system: self.system,
            refused: RefusedVersions::parse(&self.read("refused")),
        }
    }

    /// Calls `meanwhile` until no thread writes any more: the machine can end then. Not for ever: the
    /// watchdog must end a wait for a dead disk.
    pub fn finish(&self, meanwhile: impl FnMut()) {
        match &self.stage {
            UpdateStage::Offered(verification) => verification.0.wait(STORE_TIME_MAX, meanwhile),
            UpdateStage::Kept(_, storing) => storing.0.wait(STORE_TIME_MAX, meanwhile),
            _ => {}
        }
    }
}

impl Verifier {
    /// The version that another one must surpass.
    fn current(&self, is_system: bool) -> Version {
        match is_system {
            true => Version::of_system(),
            false => self.program,
        }
    }

    /// Whether a release is refused whenever it is offered: it is old, or has failed here.
    pub(super) fn is_past(&self, release: &Release) -> bool {
        release.version < self.current(release.is_system)
            || self.refused.why(release.version).is_some()
    }

    /// Verifies an offered program; none if it runs already.
    pub(super) fn take(
        &self,
        bundle: &[u8],
        now: Option<SystemTime>,
    ) -> Result<Option<VerifiedProgram>, String> {
        let release = SignedProgram::split(bundle).and_then(|signed| signed.release());
        if release.is_some_and(|it| it.version == self.current(it.is_system)) {
            return Ok(None);
        }
        match self.objection(bundle, now) {
            Some(why) => Err(why),
            None => self.verify(bundle).map(Some),
        }
    }

    /// Why an offered program is not to be tried, by its signed comment. This is not asked of the
    /// one that is kept. `now`: none if the time is not known.
    pub(super) fn objection(&self, bundle: &[u8], now: Option<SystemTime>) -> Option<String> {
        let release = SignedProgram::split(bundle)?.release()?;
        let version = release.version;
        let has_passed = |day: &String| now.is_some_and(|now| is_over(day, now));
        if let Some(day) = release.expires.filter(has_passed) {
            return Some(format!("{version} was to be installed by {day}"));
        }
        let why = self.refused.why(version)?;
        Some(format!("{version} {why}"))
    }

    /// Whether an offered program takes the place of one that waits.
    ///
    /// # Errors
    /// It may not run here, or is older.
    pub(super) fn replaces(
        &self,
        waiting: Version,
        bundle: &[u8],
        architecture: &str,
        now: Option<SystemTime>,
    ) -> Result<(), String> {
        if let Some(why) = self.objection(bundle, now) {
            return Err(why);
        }
        let version = self.check(bundle, architecture)?.version;
        match version >= waiting {
            true => Ok(()),
            false => Err(format!("{version} is older than the one that waits")),
        }
    }

    /// Verifies a program and puts it into RAM.
    pub(super) fn verify(&self, bundle: &[u8]) -> Result<VerifiedProgram, String> {
        let release = self.check(bundle, std::env::consts::ARCH)?;
        let signed = SignedProgram::split(bundle).ok_or("it is damaged")?;
        let file = match self.system.filter(|_| release.is_system) {
            Some(system) => system.install(signed.program).map(|()| None),
            None => into_ram(release.version, signed.program).map(Some),
        };
        Ok(VerifiedProgram {
            release,
            signature: signed.signature.into(),
            file: file.map_err(|error| format!("it cannot be stored: {error}"))?,
        })
    }

    /// What the program is, if it may run here.
    pub(super) fn check(&self, bundle: &[u8], architecture: &str) -> Result<Release, String> {
        if self.keys.is_empty() {
            return Err("no key is known; write update_keys into pg-witness.json".into());
        }
        let signed = SignedProgram::split(bundle).ok_or("it has no signature")?;
        let signature =
            Signature::decode(signed.signature).map_err(|_| "its signature is damaged")?;
        let is_valid = |key: &PublicKey| key.verify(signed.program, &signature, false).is_ok();
        if !self.keys.iter().any(is_valid) {
            return Err("its signature is of no key that this board knows".into());
        }
        let release = signed.release().ok_or("it is signed as something else")?;
        let version = release.version;
        if release.architecture != architecture {
            return Err(format!(
                "it is for {}, and this board is {architecture}",
                release.architecture
            ));
        }
        if release.is_system && self.system.is_none() {
            return Err("this board takes no system; write a new card".into());
        }
        let current = self.current(release.is_system);
        if version <= current {
            return Err(format!("{version} is not newer than {current}"));
        }
        if release.state_format > STATE_FORMAT {
            // The program of the card, which no update replaces, must be able to read it too.
            let remedy = match self.system {
                Some(_) => "install a whole system between them first",
                None => "write a new card",
            };
            return Err(format!(
                "{version} writes state that {} could not read after it; {remedy}",
                Version::own()
            ));
        }
        Ok(release)
    }
}

/// Whether a day, `YYYY-MM-DD`, has ended.
fn is_over(day: &str, now: SystemTime) -> bool {
    let now = utc(now);
    day < now.as_str() && !now.starts_with(day)
}

/// Puts a program where it can be run.
fn into_ram(version: Version, program: &[u8]) -> io::Result<PathBuf> {
    fs::create_dir_all(RAM)?;
    let file = Path::new(RAM).join(version.to_string());
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o755);
    options.open(&file)?.write_all(program)?;
    Ok(file)
}
