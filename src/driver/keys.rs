//! Derives the encryption keys from the Raft passwords.
//!
//! A derivation takes seconds on slow hardware, so it runs on the thread pool, never on the Raft thread.
//! They leave one core free: hundreds at once would take the CPU from the running clusters and the pool from name
//! resolution, and none would finish early.

use std::sync::{Arc, LazyLock};
use std::thread::available_parallelism;

use pysyncobj::Key;
use smol::lock::Semaphore;

use crate::util::secret::Secret;

/// The most derivations at a time, which is all that a Raspberry Pi can spare.
const AT_ONCE_MAX: usize = 3;

/// Orders the derivations of this process.
static QUEUE: LazyLock<Queue> = LazyLock::new(|| {
    let spare_cores = available_parallelism().map_or(0, |it| it.get() - 1);
    Queue::new(spare_cores.clamp(1, AT_ONCE_MAX))
});

struct Queue {
    /// Held by the ordinary jobs that run, or are the next to run.
    ordinary: Semaphore,
    /// Held by the jobs that run.
    running: Semaphore,
}

impl Queue {
    const fn new(at_once: usize) -> Self {
        Self {
            ordinary: Semaphore::new(at_once),
            running: Semaphore::new(at_once),
        }
    }

    /// Runs `job` on the thread pool. An urgent job overtakes the ordinary ones that wait.
    async fn run<T: Send + 'static>(
        &'static self,
        is_urgent: bool,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let _place = if is_urgent {
            None
        } else {
            Some(self.ordinary.acquire().await)
        };
        let running = self.running.acquire().await;
        smol::unblock(move || {
            // The thread holds the permit, because it continues if the caller is cancelled.
            let _running = running;
            job()
        })
        .await
    }
}

/// Derives the key from `password`, after those that were requested earlier. The result is empty if there
/// is no password.
pub async fn derive_keys(password: Option<Secret>) -> Vec<Arc<Key>> {
    derive(password, false).await
}

/// Derives the new key of a running cluster, ahead of those of the clusters that are starting.
pub async fn derive_keys_first(password: Option<Secret>) -> Vec<Arc<Key>> {
    derive(password, true).await
}

async fn derive(password: Option<Secret>, is_urgent: bool) -> Vec<Arc<Key>> {
    let Some(password) = password else {
        return Vec::new();
    };
    // A key returned by value would leave a copy in the task's memory that is never zeroed (S11, secret
    // redaction).
    let job = move || Arc::new(Key::derive(password.expose()));
    vec![QUEUE.run(is_urgent, job).await]
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::reactor;

    #[test]
    fn jobs_run_one_at_a_time_and_an_urgent_one_overtakes() {
        static QUEUE: Queue = Queue::new(1);
        let (record, recorded) = mpsc::channel();
        let (release, released) = mpsc::channel();
        let start = |name: &'static str, wait: Option<mpsc::Receiver<()>>| {
            let record = record.clone();
            reactor::spawn(QUEUE.run(name == "urgent", move || {
                wait.into_iter().for_each(|it| it.recv().unwrap());
                record.send(name).unwrap();
            }))
        };
        reactor::block_on(async {
            let mut tasks = vec![start("first", Some(released))];
            tasks.extend(["second", "third", "urgent"].map(|name| start(name, None)));
            // The pool serves other work, such as name resolution, while the first job blocks.
            reactor::spawn(smol::unblock(|| ())).await;
            release.send(()).unwrap();
            for task in tasks {
                task.await;
            }
        });
        let order: Vec<_> = recorded.try_iter().collect();
        assert_eq!(order, ["first", "urgent", "second", "third"]);
    }
}
