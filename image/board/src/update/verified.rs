//! Decides whether an offered update may run here. It must be signed with a known key, be newer
//! than the running version, match this architecture, and not have failed before. An OS image with
//! the same version is new too if its content differs. Verification runs on a separate thread,
//! because on a slow processor or disk it takes longer than the watchdog's timeout.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use minisign_verify::{PublicKey, Signature};
use pg_witness::appliance::update::build::{Build, Fingerprint};
use pg_witness::appliance::update::refused::RefusedVersions;
use pg_witness::appliance::update::trust;
use pg_witness::appliance::update::{self, Release, SignedBinary, Version};
use pg_witness::disk::STATE_FORMAT;
use pg_witness::util::logging::utc;

use super::{UpdateStage, Updates};
use crate::background::Background;
use crate::files;
use crate::system::BootedSystem;

/// The directory from which updated binaries run, in the initramfs.
const RAM: &str = "/programs";

/// How long a disk may take to store a system.
const STORE_TIME_MAX: Duration = Duration::from_secs(180);

/// A verified binary in RAM, or a verified OS image in its boot slot.
#[derive(Debug, Clone)]
pub(super) struct VerifiedBinary {
    pub(super) release: Release,
    pub(super) signature: String,
    /// The path of the binary; `None` for an OS image.
    pub(super) file: Option<PathBuf>,
    /// The fingerprint of an OS image's content.
    pub(super) content: Option<Fingerprint>,
    /// The fingerprint of the running OS image, if it has the same version.
    pub(super) namesake: Option<Fingerprint>,
}

/// The result for an offer that is not refused for a temporary reason, such as an unknown key.
#[derive(Debug)]
pub(super) enum Judgement {
    /// The update may be tried.
    New(VerifiedBinary),
    /// The update is already running. For a binary, only the version was compared.
    Runs(Build),
    /// The update is an OS image that is never tried, for this reason.
    Past(Build, String),
}

impl VerifiedBinary {
    /// Creates the description of an update that is not stored anywhere yet.
    pub(super) fn new(release: Release, signature: &str) -> Self {
        Self {
            release,
            signature: signature.into(),
            file: None,
            content: None,
            namesake: None,
        }
    }

    pub(super) fn build(&self) -> Build {
        let (version, content) = (self.release.version, self.content);
        Build { version, content }
    }

    /// Makes the update permanent: stores a binary in `folder`, or makes the running OS image the
    /// boot loader's default.
    pub(super) fn store(&self, folder: PathBuf, system: Option<BootedSystem>) -> Verification<()> {
        let program = self.clone();
        Verification::begin(move || {
            let result = program.write(&folder, system);
            result.map_err(|error| error.to_string())
        })
    }

    fn write(&self, folder: &Path, system: Option<BootedSystem>) -> io::Result<()> {
        // The trial has passed, so a power loss from now on must cause another trial, not a
        // refusal.
        let _ = files::remove(folder, &["trying"]);
        let Some(file) = &self.file else {
            return system.map_or(Ok(()), |system| system.keep());
        };
        let signed = SignedBinary {
            signature: &self.signature,
            program: &fs::read(file)?,
        };
        let bundle = signed.join().unwrap_or_default();
        files::write_from(folder, "offered", "kept", &bundle)
    }

    /// Discards an update that was superseded before its trial.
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
            let why = format!("processing the update crashed, or took more than {limit_s} s");
            Err(format!(
                "{why}; reboot the appliance, or give it more memory"
            ))
        })
    }
}

/// The keys and versions against which an update is verified.
pub(super) struct Verifier {
    keys: Vec<PublicKey>,
    /// The version of the program that runs.
    program: Version,
    /// The running OS image, if the appliance has two boot slots.
    system: Option<BootedSystem>,
    /// The version of the running OS image.
    pub(super) system_version: Version,
    /// The kernel and the initramfs of the running OS image.
    pub(super) system_files: Vec<PathBuf>,
    refused: RefusedVersions,
}

impl Updates {
    pub(super) fn verifier(&self) -> Verifier {
        Verifier {
            keys: self.keys.clone(),
            program: self.program(),
            system: self.system,
            system_version: Version::of_system(),
            system_files: self.system.map(|it| it.files()).unwrap_or_default(),
            refused: RefusedVersions::parse(&self.read("refused")),
        }
    }

    /// Calls `meanwhile` until no thread is writing, so that the host can shut down. The wait is
    /// limited, so that the watchdog can reset a host whose disk has failed.
    pub fn finish(&self, meanwhile: impl FnMut()) {
        match &self.stage {
            UpdateStage::Offered(verification) => verification.0.wait(STORE_TIME_MAX, meanwhile),
            UpdateStage::Kept(_, storing) => storing.0.wait(STORE_TIME_MAX, meanwhile),
            _ => {}
        }
    }
}

impl Verifier {
    /// Returns the version of the running OS image or binary.
    fn current(&self, is_system: bool) -> Version {
        match is_system {
            true => self.system_version,
            false => self.program,
        }
    }

    /// The content of the system that runs.
    pub(super) fn system_content(&self) -> Result<Fingerprint, String> {
        let content = Fingerprint::of_files(&self.system_files);
        content.map_err(|error| format!("the running OS image cannot be read: {error}"))
    }

    /// Whether a release is refused whatever its content: it is old, or has failed here.
    pub(super) fn is_past(&self, release: &Release) -> bool {
        release.version < self.current(release.is_system)
            || self.refused.why(release.version.into()).is_some()
    }

    /// Judges an offered program, and stores it if it is new.
    pub(super) fn take(&self, bundle: &[u8], now: Option<SystemTime>) -> Result<Judgement, String> {
        match self.judge(bundle, std::env::consts::ARCH, now)? {
            Judgement::New(program) => self.place(program, bundle).map(Judgement::New),
            other => Ok(other),
        }
    }

    /// Evaluates an update that is offered while another waits. A new one replaces the waiting one.
    ///
    /// # Errors
    /// It may not run here, or is older.
    pub(super) fn replaces(
        &self,
        waiting: Version,
        bundle: &[u8],
        architecture: &str,
        now: Option<SystemTime>,
    ) -> Result<Judgement, String> {
        match self.judge(bundle, architecture, now)? {
            Judgement::New(program) if program.release.version < waiting => {
                let version = program.release.version;
                Err(format!(
                    "{version} is older than the update that is already waiting"
                ))
            }
            other => Ok(other),
        }
    }

    /// Evaluates an offered update. `now` is `None` if the time is not known.
    pub(super) fn judge(
        &self,
        bundle: &[u8],
        architecture: &str,
        now: Option<SystemTime>,
    ) -> Result<Judgement, String> {
        let signed = SignedBinary::split(bundle).ok_or("it has no signature")?;
        // A binary is identified by its version alone.
        if let Some(release) = signed.release().filter(|it| !it.is_system) {
            if release.version == self.program {
                return Ok(Judgement::Runs(release.version.into()));
            }
            if let Some(why) = self.objection(&release, None, now) {
                return Err(why);
            }
        }
        let mut new = VerifiedBinary::new(self.check(bundle, architecture)?, signed.signature);
        if !new.release.is_system {
            return Ok(Judgement::New(new));
        }
        // The first line, the kernel's length, is not part of the image's files.
        let files = signed.program.splitn(2, |byte| *byte == b'\n').last();
        new.content = files.map(Fingerprint::of);
        if new.release.version == self.system_version {
            new.namesake = Some(self.system_content()?);
        }
        Ok(match self.objection(&new.release, new.content, now) {
            _ if new.content == new.namesake => Judgement::Runs(new.build()),
            Some(why) => Judgement::Past(new.build(), why),
            None => Judgement::New(new),
        })
    }

    /// Returns why an offered update must not be tried. The kept binary is exempt from this check.
    fn objection(
        &self,
        release: &Release,
        content: Option<Fingerprint>,
        now: Option<SystemTime>,
    ) -> Option<String> {
        let version = release.version;
        let has_passed = |day: &&String| now.is_some_and(|now| is_over(day, now));
        if let Some(day) = release.expires.as_ref().filter(has_passed) {
            return Some(format!("{version} expired on {day}"));
        }
        let why = self.refused.why(Build { version, content })?;
        Some(format!("{version} {why}"))
    }

    /// Verifies the kept program and puts it into RAM.
    pub(super) fn verify(&self, bundle: &[u8]) -> Result<VerifiedBinary, String> {
        let release = self.check(bundle, std::env::consts::ARCH)?;
        let signed = SignedBinary::split(bundle).filter(|_| !release.is_system);
        let signature = signed.ok_or("it is an OS image, not a binary")?.signature;
        self.place(VerifiedBinary::new(release, signature), bundle)
    }

    /// Writes a verified binary to RAM, or an OS image to the other boot slot.
    fn place(&self, program: VerifiedBinary, bundle: &[u8]) -> Result<VerifiedBinary, String> {
        let signed = SignedBinary::split(bundle).ok_or("it is damaged")?;
        let file = match self.system.filter(|_| program.release.is_system) {
            Some(system) => system.install(signed.program).map(|()| None),
            None => into_ram(program.release.version, signed.program).map(Some),
        };
        let file = file.map_err(|error| format!("it cannot be stored: {error}"))?;
        Ok(VerifiedBinary { file, ..program })
    }

    /// Verifies an update, and returns its release if it may run here.
    pub(super) fn check(&self, bundle: &[u8], architecture: &str) -> Result<Release, String> {
        if self.keys.is_empty() {
            return Err(trust::NO_KEY.into());
        }
        let signed = SignedBinary::split(bundle).ok_or("it has no signature")?;
        let signature =
            Signature::decode(signed.signature).map_err(|_| "its signature is damaged")?;
        let is_valid = |key: &PublicKey| key.verify(signed.program, &signature, false).is_ok();
        if !self.keys.iter().any(is_valid) {
            return Err(trust::OTHER_KEY.into());
        }
        let release = signed
            .release()
            .ok_or("its signature is not for a pg-witness binary or OS image")?;
        let version = release.version;
        if release.architecture != architecture {
            return Err(format!(
                "it is built for {}, but this appliance is {architecture}",
                release.architecture
            ));
        }
        if release.is_system && self.system.is_none() {
            return Err(
                "this appliance cannot install OS images; write the new image to a card".into(),
            );
        }
        let current = self.current(release.is_system);
        if version < current || (version == current && !release.is_system) {
            return Err(format!("{version} is not newer than {current}"));
        }
        if release.state_format > STATE_FORMAT {
            // The OS image's binary, which is the fallback, must be able to read the state too.
            let remedy = match self.system {
                Some(_) => "install an OS image of an intermediate version first",
                None => "write the new image to a card",
            };
            return Err(format!(
                "{version} writes Raft state that {} could not read after a rollback; {remedy}",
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
