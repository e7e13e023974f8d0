//! The executor of this thread: every task of the process runs on it, in turns.
//! One thread runs everything, so nothing here is `Send`. Nothing that blocks may
//! be spawned.

use std::future::Future;

use async_executor::{LocalExecutor, StaticLocalExecutor};
use futures_channel::oneshot;
use futures_lite::future;

use super::epoll;
#[cfg(feature = "test-hooks")]
use super::simulated::nodes;

/// The maximum number of task polls between two checks for events.
const TASKS_BETWEEN_EVENTS: u32 = 200;

thread_local! {
    static EXECUTOR: &'static StaticLocalExecutor = LocalExecutor::new().leak();
}

/// Starts a task on this thread's executor, or on that of the simulated process
/// that is running. Dropping the handle cancels the task.
pub fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> smol::Task<T> {
    #[cfg(feature = "test-hooks")]
    let future = match nodes::spawn(future) {
        Ok(task) => return task,
        Err(future) => future,
    };
    EXECUTOR.with(|executor| executor.spawn(future))
}

/// Starts a task that runs to its end even if nobody waits for its result any more.
pub fn spawn_detached<T: 'static>(
    future: impl Future<Output = T> + 'static,
) -> oneshot::Receiver<T> {
    let (sender, receiver) = oneshot::channel();
    let task = async move {
        let _ = sender.send(future.await);
    };
    spawn(task).detach();
    receiver
}

/// Runs this thread's tasks, and waits for their events, until `future` is done.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let executor = EXECUTOR.with(|executor| *executor);
    // `run` would do the same for several threads, with a queue for each.
    let run_tasks = async {
        loop {
            for _ in 0..TASKS_BETWEEN_EVENTS {
                executor.tick().await;
            }
            future::yield_now().await;
        }
    };
    epoll::block_on(future::or(future, run_tasks))
}
