//! Shows a long text in the user's pager.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, IsTerminal as _, Seek as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::fs::{MemfdFlags, memfd_create};

use super::output::print;

/// The lines of a standard terminal. A shorter text is printed directly.
const SCREEN_LINES: usize = 24;

/// On a terminal, replaces this process with a pager that shows `text`, so that only the pager
/// receives Ctrl-C. Prints `text` if no pager can be started, as in the container.
pub(super) fn show(text: &str) {
    let is_capable = std::env::var_os("TERM").is_some_and(|it| !it.is_empty() && it != "dumb");
    if io::stdout().is_terminal() && is_capable && text.lines().count() >= SCREEN_LINES {
        for mut pager in pagers(std::env::var_os("PAGER").as_deref()) {
            if std::env::var_os("LESS").is_none() {
                // Exit if the text fits on the screen, and leave it there for copying commands.
                pager.env("LESS", "FRX");
            }
            if let Ok(input) = in_memory(text) {
                let _not_started = pager.stdin(input).exec();
            }
        }
    }
    print(text);
}

/// Returns the commands to try for this value of `PAGER`.
fn pagers(configured: Option<&OsStr>) -> Vec<Command> {
    let Some(line) = configured.map(OsStr::to_string_lossy) else {
        return ["less", "more"].map(Command::new).into();
    };
    // Without a shell, a missing program is noticed while the text can still be printed.
    let needs_shell = line.contains(|c| "|&;<>()$`\\\"'*?~=".contains(c));
    let words = if needs_shell {
        vec!["sh", "-c", &line]
    } else {
        line.split_whitespace().collect()
    };
    let command = words.split_first().map(|(program, arguments)| {
        let mut command = Command::new(program);
        command.args(arguments);
        command
    });
    command.into_iter().collect()
}

/// Returns a file with `text`. A pipe could be too small, and no process would remain to refill it.
fn in_memory(text: &str) -> io::Result<File> {
    let mut file = File::from(memfd_create("manual", MemfdFlags::CLOEXEC)?);
    file.write_all(text.as_bytes())?;
    file.rewind()?;
    Ok(file)
}
