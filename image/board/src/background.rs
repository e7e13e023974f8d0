//! Runs work on separate threads, alongside PID 1's main loop. A thread that the kernel refuses for
//! lack of memory is retried until it starts, because an appliance is unattended.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{Builder, JoinHandle, sleep};
use std::time::{Duration, Instant};

/// The interval between checks whether the awaited work is done.
const WAIT_PAUSE: Duration = Duration::from_millis(10);

/// The threads that have not started yet.
static WAITING: Mutex<Vec<WaitingThread>> = Mutex::new(Vec::new());

type Work = Box<dyn FnOnce() + Send>;

/// A thread that has not started. It takes its work only once it runs.
struct WaitingThread {
    name: &'static str,
    work: Arc<Mutex<Option<Work>>>,
    /// Whether it was logged that it cannot start.
    is_logged: bool,
}

impl WaitingThread {
    fn new(name: &'static str, work: impl FnOnce() + Send + 'static) -> Self {
        let work: Work = Box::new(work);
        Self {
            name,
            work: Arc::new(Mutex::new(Some(work))),
            is_logged: false,
        }
    }
}

/// Runs `work` on a new thread with this name.
pub(super) fn spawn(name: &'static str, work: impl FnOnce() + Send + 'static) {
    lock(&WAITING).push(WaitingThread::new(name, work));
    start_threads();
}

/// Starts the threads that could not start before. Must be called periodically.
pub(super) fn start_threads() {
    start(&mut lock(&WAITING), Builder::spawn);
}

fn start(
    waiting: &mut Vec<WaitingThread>,
    spawn: impl Fn(Builder, Work) -> io::Result<JoinHandle<()>>,
) {
    waiting.retain_mut(|thread| {
        let work = thread.work.clone();
        let run = move || {
            let work = lock(&work).take();
            if let Some(work) = work {
                work();
            }
        };
        let started = spawn(Builder::new().name(thread.name.into()), Box::new(run));
        if let Err(error) = &started
            && !std::mem::replace(&mut thread.is_logged, true)
        {
            log::warn!(
                "cannot start the thread for {}; retrying: {error}",
                thread.name
            );
        }
        started.is_err()
    });
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Work that has a result.
#[derive(Debug)]
pub(super) struct Background<T>(Arc<Mutex<Option<T>>>);

impl<T: Send + 'static> Background<T> {
    /// Begins the work, on a thread of this name.
    pub(super) fn begin(name: &'static str, work: impl FnOnce() -> T + Send + 'static) -> Self {
        let result = Arc::new(Mutex::new(None));
        let found = result.clone();
        spawn(name, move || {
            let done = work();
            *lock(&found) = Some(done);
        });
        Self(result)
    }

    /// Whether the work is over.
    pub(super) fn is_finished(&self) -> bool {
        // The thread keeps a reference to the result until it finishes.
        Arc::strong_count(&self.0) == 1
    }

    /// Calls `meanwhile` until the work is over, but no longer than `limit`.
    pub(super) fn wait(&self, limit: Duration, mut meanwhile: impl FnMut()) {
        let start = Instant::now();
        while !self.is_finished() && start.elapsed() < limit {
            start_threads();
            meanwhile();
            sleep(WAIT_PAUSE);
        }
    }

    /// The result; none if the work is not over, or has crashed.
    pub(super) fn result(self) -> Option<T> {
        Arc::into_inner(self.0)?.into_inner().ok()?
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_thread_that_cannot_start_is_started_later() {
        let (sender, done) = mpsc::channel();
        let work = move || {
            let _ = sender.send("done");
        };
        let mut waiting = vec![WaitingThread::new("test", work)];
        start(&mut waiting, |_, _| Err(io::ErrorKind::OutOfMemory.into()));
        assert_eq!(waiting.len(), 1);
        start(&mut waiting, Builder::spawn);
        assert_eq!((waiting.len(), done.recv()), (0, Ok("done")));
    }

    #[test]
    fn work_is_waited_for_within_a_limit() {
        let (disk, written) = mpsc::channel::<()>();
        let work = Background::begin("test", move || written.recv().is_err());
        work.wait(WAIT_PAUSE, || ());
        assert!(!work.is_finished());
        // The disk completes the write.
        let mut disk = Some(disk);
        work.wait(Duration::from_secs(60), || drop(disk.take()));
        assert_eq!(work.result(), Some(true));
    }
}
