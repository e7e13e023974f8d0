//! Uses the operator's terminal, which can be lost at any time without being closed. sudo-rs, for
//! example, stops reading it when SSH disconnects, and a write then blocks forever.

use std::io::{self, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

/// The time for which a write may block. Further output is discarded until that write ends.
const WRITE_TIME_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy)]
pub(super) enum Stream {
    Output,
    Errors,
}

/// Passes output to a thread, which is the only one that can block.
struct Writer {
    requests: Sender<(Stream, Vec<u8>)>,
    done: Receiver<()>,
    is_blocked: bool,
}

static WRITER: LazyLock<Mutex<Writer>> = LazyLock::new(|| {
    let ((requests, received), (report, done)) = (channel::<(_, Vec<u8>)>(), channel());
    thread::spawn(move || {
        for (stream, bytes) in received {
            let _ = match stream {
                Stream::Output => io::stdout().write_all(&bytes).and(io::stdout().flush()),
                Stream::Errors => io::stderr().write_all(&bytes),
            };
            let _ = report.send(());
        }
    });
    Mutex::new(Writer {
        requests,
        done,
        is_blocked: false,
    })
});

pub(super) fn write(stream: Stream, bytes: &[u8]) {
    let mut writer = WRITER.lock().unwrap_or_else(PoisonError::into_inner);
    if !writer.is_blocked || writer.done.try_recv().is_ok() {
        let _ = writer.requests.send((stream, bytes.into()));
        writer.is_blocked = writer.done.recv_timeout(WRITE_TIME_MAX).is_err();
    }
}

pub(super) fn print(line: &str) {
    write(Stream::Output, format!("{line}\n").as_bytes());
}

pub(super) fn complain(error: &str) {
    write(Stream::Errors, format!("pg-witness: {error}\n").as_bytes());
}

/// Relays the terminal's input through a pipe, until it is dropped. A command that asks a question then
/// reads the end of its input. With the terminal itself, apt would wait for an answer forever.
pub(super) struct InputRelay(Child);

impl InputRelay {
    /// Returns the relay and its pipe. There is none unless this process may read from a terminal.
    pub(super) fn start() -> Option<(Self, Stdio)> {
        let foreground = rustix::termios::tcgetpgrp(io::stdin()).ok()?;
        (foreground == rustix::process::getpgrp()).then_some(())?;
        let mut cat = Command::new("cat");
        let mut relay = Self(
            cat.stdout(Stdio::piped())
                .stderr(Stdio::null())
                .spawn()
                .ok()?,
        );
        let pipe = relay.0.stdout.take()?;
        Some((relay, pipe.into()))
    }
}

impl Drop for InputRelay {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
