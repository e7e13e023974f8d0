//! The disk thread's loop as a task under simulated time: between a write and its sync
//! the disk's latency passes, and other events, such as a power cut, can happen. Only
//! built with the feature `test-hooks`.

use std::sync::Arc;

use smol::channel::{Receiver, unbounded};

use super::operation::ClusterFile;
use super::storage::Storage;
use super::worker::{
    Job, Jobs, OpenClusters, Worker, accept, is_dirty, release, sync, sync_positions, write,
    write_positions,
};
use super::{Faults, SimulatedDisk};
use crate::reactor::{Instant, Timer, within};

impl Worker {
    /// Creates a worker without a thread, on a simulated disk. The caller runs the
    /// returned task, which does the disk thread's work. After the task is dropped,
    /// operations are not run any more.
    pub fn simulated(disk: SimulatedDisk) -> (Self, impl Future<Output = ()> + 'static) {
        let storage = Arc::new(disk.clone());
        Self::as_task(storage, async move || disk.pass().await)
    }

    /// As [`Worker::simulated`], on the machine's disk with injected faults. A sync takes
    /// no simulated time but the delay of those.
    pub fn simulated_with(faults: Faults) -> (Self, impl Future<Output = ()> + 'static) {
        let storage = Arc::new(faults.clone());
        Self::as_task(storage, async move || {
            Timer::after(faults.sync_delay()).await;
        })
    }

    fn as_task(
        storage: Arc<dyn Storage>,
        latency: impl AsyncFn() + 'static,
    ) -> (Self, impl Future<Output = ()> + 'static) {
        let (jobs, inbox) = unbounded();
        let worker = Self::served_by(Jobs::Task(jobs), storage);
        (worker, work(inbox, latency))
    }
}

/// Runs jobs until the last handle is dropped.
async fn work(inbox: Receiver<Job>, latency: impl AsyncFn()) {
    let mut clusters = OpenClusters::default();
    loop {
        let job = match clusters.positions.due() {
            Some(due) => within(due.saturating_duration_since(Instant::now()), inbox.recv()).await,
            None => Some(inbox.recv().await),
        };
        match job {
            Some(Ok(job)) => accept(&mut clusters, job),
            Some(Err(_)) => return,
            None => {}
        }
        let mut is_busy = true;
        while is_busy {
            while let Ok(job) = inbox.try_recv() {
                accept(&mut clusters, job);
            }
            is_busy = write(&mut clusters, ClusterFile::Log);
            pass_and_sync(&mut clusters, ClusterFile::Log, &latency).await;
            write(&mut clusters, ClusterFile::Hard);
            pass_and_sync(&mut clusters, ClusterFile::Hard, &latency).await;
            release(&mut clusters);
            if write_positions(&mut clusters) {
                latency().await;
                sync_positions(&mut clusters);
                is_busy = true;
            }
        }
    }
}

async fn pass_and_sync(clusters: &mut OpenClusters, part: ClusterFile, latency: &impl AsyncFn()) {
    if is_dirty(clusters) {
        latency().await;
        sync(clusters, part);
    }
}
