//! Unpacks a received configuration into RAM, where its directory stands for the card.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use pg_witness::appliance::remote::request::Files;
use pg_witness::appliance::remote::{CONFIGURATION, UNPACKED};
use pg_witness::config::{self, Config, ConfigSource, Env};

use crate::mounts::WITNESS_ID;

/// A valid configuration in a directory.
pub(super) struct Unpacked {
    pub directory: PathBuf,
    pub config: Config,
}

impl Unpacked {
    /// Replaces the subdirectory `name` with these files, and loads the configuration.
    pub fn new(name: &str, files: &Files, env: &Env) -> Result<Self, String> {
        let directory = Path::new(UNPACKED).join(name);
        write(&directory, files).map_err(|error| format!("it cannot be unpacked: {error}"))?;
        let source = ConfigSource::named(Some(directory.join(CONFIGURATION)));
        match config::load(&source, env) {
            Ok(config) => Ok(Self { directory, config }),
            Err(error) => Err(relative(&directory, &error.to_string())),
        }
    }

    pub fn file(&self) -> PathBuf {
        self.directory.join(CONFIGURATION)
    }

    /// Returns a message with the files named as the sender knows them.
    pub fn relative(&self, message: &str) -> String {
        relative(&self.directory, message)
    }
}

fn relative(directory: &Path, message: &str) -> String {
    message.replace(&format!("{}/", directory.display()), "")
}

/// As on the card, only the witness can read the files. It may be running, so it never finds one missing or incomplete.
fn write(directory: &Path, files: &Files) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    let partial = directory.join(".partial");
    let _ = fs::remove_file(&partial);
    for (name, contents) in files {
        let mut options = OpenOptions::new();
        options.write(true).create_new(true).mode(0o400);
        let mut file = options.open(&partial)?;
        file.write_all(contents)?;
        fchown(&file, Some(WITNESS_ID), Some(WITNESS_ID))?;
        fs::rename(&partial, directory.join(name))?;
    }
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if files.iter().all(|(name, _)| entry.file_name() != **name) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
