//! Lets clusters begin their segments on temporary threads. A new segment needs two syncs in a row, and with many
//! clusters every round of the disk thread would wait for one.

use std::collections::BTreeMap;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};

use super::DiskError;
use super::open_cluster::OpenCluster;
use super::worker::Job;

/// The most threads at a time. Any further cluster begins its segment within a round.
const THREADS_MAX: usize = 48;

/// A cluster that another thread has.
struct Lent {
    thread: JoinHandle<Option<OpenCluster>>,
    /// The jobs that have arrived for the cluster meanwhile.
    jobs: Vec<Job>,
    /// A failure of the shared positions in that time.
    failure: Option<DiskError>,
}

/// The clusters that are beginning a segment, by id. The default starts no thread.
#[derive(Default)]
pub(super) struct SegmentStarts {
    lent: BTreeMap<u64, Lent>,
    /// A strong reference would keep the disk thread from ending.
    inbox: Weak<Sender<Job>>,
}

impl SegmentStarts {
    /// Each thread sends [`Job::Return`] to `inbox` when it is done.
    pub(super) fn reporting_to(inbox: &Arc<Sender<Job>>) -> Self {
        Self {
            lent: BTreeMap::new(),
            inbox: Arc::downgrade(inbox),
        }
    }

    /// Lets a thread begin the cluster's segment. Returns the cluster if no thread is available.
    pub(super) fn begin(&mut self, id: u64, cluster: OpenCluster) -> Option<OpenCluster> {
        let (give, take) = channel::<OpenCluster>();
        let inbox = self
            .inbox
            .upgrade()
            .filter(|_| self.lent.len() < THREADS_MAX);
        let thread = inbox.and_then(|inbox| {
            let begin = move || {
                let mut cluster = take.recv().ok()?;
                cluster.begin_segment_alone();
                drop(inbox.send(Job::Return { id }));
                Some(cluster)
            };
            thread::Builder::new()
                .name("disk helper".into())
                .spawn(begin)
                .ok()
        });
        let Some(thread) = thread else {
            return Some(cluster);
        };
        self.lent.insert(
            id,
            Lent {
                thread,
                jobs: Vec::new(),
                failure: None,
            },
        );
        give.send(cluster).err().map(|it| it.0)
    }

    /// Returns the id of a cluster that is beginning a segment.
    pub(super) fn any(&self) -> Option<u64> {
        self.lent.keys().next().copied()
    }

    /// Keeps a job that needs such a cluster, and returns any other.
    pub(super) fn defer(&mut self, job: Job) -> Option<Job> {
        let (Job::Op { id, .. } | Job::AddPosition { id, .. } | Job::Release { id }) = &job else {
            return Some(job);
        };
        let Some(lent) = self.lent.get_mut(id) else {
            return Some(job);
        };
        lent.jobs.push(job);
        None
    }

    /// Fails the cluster when it returns.
    pub(super) fn fail(&mut self, id: u64, error: &DiskError) {
        if let Some(lent) = self.lent.get_mut(&id) {
            lent.failure.get_or_insert_with(|| error.clone());
        }
    }

    /// Waits for the cluster's thread. Returns the cluster with the jobs that were kept for it.
    pub(super) fn end(&mut self, id: u64) -> Option<(OpenCluster, Vec<Job>)> {
        let lent = self.lent.remove(&id)?;
        let mut cluster = lent.thread.join().ok()??;
        lent.failure.into_iter().for_each(|it| cluster.fail(it));
        Some((cluster, lent.jobs))
    }
}
