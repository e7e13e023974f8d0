//! Runs jobs that wait for the disk on temporary threads.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;

/// The number of jobs that run at a time.
pub(super) const AT_ONCE: usize = 16;

/// Runs `job` for each item, and returns the results in the items' order. The calling thread takes part, so this
/// also works if the operating system refuses further threads.
pub(super) fn at_once<T, R: Send>(
    items: impl ExactSizeIterator<Item = T> + Send,
    job: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let threads = items.len().min(AT_ONCE);
    let (items, results) = (Mutex::new(items.enumerate()), Mutex::new(BTreeMap::new()));
    let next = || lock(&items).next();
    let work = || {
        while let Some((number, item)) = next() {
            let result = job(item);
            lock(&results).insert(number, result);
        }
    };
    thread::scope(|scope| {
        for _ in 1..threads {
            drop(
                thread::Builder::new()
                    .name("disk helper".into())
                    .spawn_scoped(scope, work),
            );
        }
        work();
    });
    std::mem::take(&mut *lock(&results)).into_values().collect()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn jobs_overlap_and_results_keep_their_order() {
        let all_run = Barrier::new(AT_ONCE);
        let results = at_once(0..2 * AT_ONCE, |number| (all_run.wait(), number).1);
        assert_eq!(results, Vec::from_iter(0..2 * AT_ONCE));
    }
}
