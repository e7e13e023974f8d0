//! Runs a script as root on a host, through the operator's own `ssh`. It decides nothing.

use std::fs::{self, DirBuilder};
use std::io::{self, Read, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::{env, thread};

use super::driver::HostError;
use super::remote::{EXIT_NOT_HERE, SHELL, START};
use crate::reactor;

/// The operator's configuration decides everything else, including the check of host keys. A host gets neither the
/// agent nor any other forwarding. One connection serves all steps, so that a key needs one confirmation.
const OPTIONS: [&str; 7] = [
    "ClearAllForwardings=yes",
    "RemoteCommand=none",
    "ConnectTimeout=15",
    "ServerAliveInterval=5",
    "ServerAliveCountMax=4",
    "ControlMaster=auto",
    "ControlPersist=30",
];

const EXIT_SSH_ERROR: i32 = 255;

/// A plan has about 500 kB. A host that sends more than this cannot exhaust the memory.
const OUTPUT_BYTES_MAX: u64 = 16 << 20;

pub(super) struct Ssh {
    user: Option<String>,
    /// The private directory of the control sockets.
    sockets: PathBuf,
}

impl Ssh {
    pub(super) fn new(user: Option<String>) -> Result<Self, String> {
        let sockets = env::temp_dir().join(format!("pg-witness-{:08x}", reactor::draw::<u32>()));
        let created = DirBuilder::new().mode(0o700).create(&sockets);
        created.map_err(|error| format!("cannot create {}: {error}", sockets.display()))?;
        Ok(Self { user, sockets })
    }

    /// Returns the script's output. Without a `destination`, it runs on this host.
    pub(super) fn run(&self, destination: Option<&str>, script: &str) -> Result<String, HostError> {
        let mut command = Command::new(if destination.is_some() { "ssh" } else { "sh" });
        match destination {
            Some(destination) => {
                command
                    .arg("-akxT")
                    .args(OPTIONS.iter().flat_map(|it| ["-o", it]));
                command.arg("-S").arg(self.sockets.join("%C"));
                command.args(self.user.iter().flat_map(|it| ["-l", it]));
                command.args(["--", destination, SHELL])
            }
            None => command.args(["-c", SHELL]),
        };
        let (status, output, errors) = communicate(&mut command, script).map_err(|error| {
            HostError::Unreachable(format!(
                "cannot run {}: {error}",
                command.get_program().display()
            ))
        })?;
        match (status, output.split_once(START)) {
            (Some(0), Some((_, output))) => Ok(output.into()),
            (Some(EXIT_NOT_HERE), _) => Err(HostError::NotHere),
            (Some(EXIT_SSH_ERROR) | None, _) => Err(HostError::Unreachable(errors)),
            (_, Some(_)) => Err(HostError::Failed(errors)),
            (_, None) => Err(HostError::Failed(
                errors
                    + "The account must be root, or have sudo without a password; see --ssh-user.",
            )),
        }
    }
}

impl Drop for Ssh {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.sockets);
    }
}

/// Returns the exit status, the output and the errors.
fn communicate(command: &mut Command, input: &str) -> io::Result<(Option<i32>, String, String)> {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let (output, errors) = thread::scope(|scope| {
        // A command that has not read its input reports its own error.
        scope.spawn(|| stdin.map(|mut it| it.write_all(input.as_bytes())));
        let errors = scope.spawn(|| read(stderr));
        (read(stdout), errors.join().unwrap_or_default())
    });
    Ok((child.wait()?.code(), output, errors))
}

fn read(stream: Option<impl Read>) -> String {
    let mut bytes = Vec::new();
    let _ = stream.map(|it| it.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes));
    String::from_utf8_lossy_owned(bytes).replace("\r\n", "\n")
}
