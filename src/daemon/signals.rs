//! Delivers signals as events of the reactor. signal-hook's handler records each signal
//! and writes to a socket that the reactor polls.

use std::io;
use std::os::unix::net::UnixStream;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::SignalOnly;

use crate::reactor::Readable;

/// The request that a signal makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Signal {
    /// SIGTERM and SIGINT: shut down cleanly.
    End(&'static str),
    /// SIGHUP: read the configuration again.
    Reload,
}

/// The pending signals. Several of the same kind are merged into one.
pub(super) struct Signals {
    delivery: SignalDelivery<UnixStream, SignalOnly>,
    readable: Readable<UnixStream>,
}

impl Signals {
    /// Listens from now on, until dropped.
    ///
    /// # Errors
    /// The socket pair cannot be created or registered.
    pub(super) fn listen() -> io::Result<Self> {
        let (read, write) = UnixStream::pair()?;
        write.set_nonblocking(true)?;
        let readable = Readable::new(read.try_clone()?)?;
        let delivery =
            SignalDelivery::with_pipe(read, write, SignalOnly, [SIGTERM, SIGINT, SIGHUP])?;
        Ok(Self { delivery, readable })
    }

    /// Waits for the next signal. Termination takes precedence over a reload.
    pub(super) async fn next(&mut self) -> Signal {
        loop {
            match self.delivery.pending().min_by_key(|n| *n == SIGHUP) {
                Some(SIGTERM) => return Signal::End("SIGTERM"),
                Some(SIGINT) => return Signal::End("SIGINT"),
                Some(_) => return Signal::Reload,
                None => self.readable.ready().await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reactor::block_on;

    #[test]
    fn signals_wake_the_reactor_and_termination_comes_first() {
        let mut signals = Signals::listen().unwrap();
        let raise = |signal| signal_hook::low_level::raise(signal).unwrap();
        block_on(async {
            raise(SIGHUP);
            assert_eq!(signals.next().await, Signal::Reload);
            // This signal arrives while no other event would wake the thread.
            std::thread::spawn(move || raise(SIGTERM));
            assert_eq!(signals.next().await, Signal::End("SIGTERM"));
            raise(SIGHUP);
            raise(SIGINT);
            assert_eq!(signals.next().await, Signal::End("SIGINT"));
        });
    }
}
