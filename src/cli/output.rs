//! What a command writes.

use std::fmt;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use serde::Serialize;

use crate::util::text::is_harmful;

/// To standard output. That a reader went away is no reason to fail.
pub(super) fn print(text: &str) {
    let _ = io::stdout().write_all(text.as_bytes());
}

/// One line to standard error.
pub(super) fn complain(error: &dyn fmt::Display) {
    let _ = writeln!(io::stderr(), "pg-witness: {error}");
}

/// To a new file that only its owner can read. Nothing is overwritten.
pub(super) fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let mut options = File::options();
    options.write(true).create_new(true).mode(0o600);
    let mut file = options.open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// Returns `value` as one line of JSON. Characters that could harm a terminal are written as escapes.
pub(super) fn json(value: &impl Serialize) -> String {
    // Only a map whose keys are not strings can fail, and no output has one.
    let text = serde_json::to_string(value).unwrap_or_default();
    let mut line = String::with_capacity(text.len());
    for c in text.chars() {
        if is_harmful(c) {
            line.extend(
                c.encode_utf16(&mut [0; 2])
                    .iter()
                    .map(|unit| format!("\\u{unit:04x}")),
            );
        } else {
            line.push(c);
        }
    }
    line + "\n"
}
