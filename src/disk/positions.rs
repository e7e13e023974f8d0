//! Keeps the positions of resting sites durable: S32 (the resting witness). Runs on the disk thread.
//!
//! The sites share one file of two blocks, which are written in turn, so that a torn write leaves the previous
//! one. Each site's directory has a hard link to that file, so a directory stays complete by itself: it can be
//! moved, copied or opened by another process. A site that cannot be linked to an open file gets a new one.
//!
//! A file belongs to one run of one process, and no later run writes to it.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use pysyncobj::ids::{EntryId, LogIndex, Term};

use super::directory::{POSITIONS, at};
use super::format::{BLOCK, POSITIONS_MAX, PositionBlock};
use super::image::Image;
use super::operation::Done;
use super::storage::{File, Storage};
use super::{DiskError, HardState, Rest, VoterStatus};
use crate::reactor::Instant;
use crate::util::bugs::{Bug, planted};
use crate::util::limits::POSITION_INTERVAL;

/// The position of a site that has left no entry unwritten yet.
const START: EntryId = EntryId {
    index: LogIndex::FIRST,
    term: Term::ZERO,
};

/// Replaces [`Rest::Resting`] by the position that the directory has for it.
pub(super) fn resolve(
    storage: &dyn Storage,
    dir: &Path,
    state: &mut HardState,
) -> Result<(), DiskError> {
    let Some(Rest::Resting(key)) = state.rest else {
        return Ok(());
    };
    let image = Image::read(storage, &dir.join(POSITIONS), 2 * BLOCK)?;
    let blocks = [0, 1].map(|number| PositionBlock::decode(image.block(number)?));
    let newest = blocks.into_iter().flatten().max_by_key(|it| it.seq);
    let mut positions = newest.into_iter().flat_map(|it| it.positions);
    state.rest = positions.find_map(|(of, id)| (of == key).then_some(Rest::Behind(id)));
    if state.rest.is_none() && !planted(Bug::MissingPositionIgnored) {
        state.voter_status = VoterStatus::Recovering;
    }
    Ok(())
}

/// A site that asks for a place in a file.
pub(super) struct Joining {
    /// The ID of its open cluster.
    pub(super) id: u64,
    pub(super) key: u64,
    pub(super) dir: PathBuf,
    pub(super) storage: Arc<dyn Storage>,
    pub(super) done: Done,
}

struct Site {
    key: u64,
    position: EntryId,
    /// The site's link to the file, or `None` once the site is closed.
    path: Option<PathBuf>,
    /// Whether the position has changed since the last write.
    is_new: bool,
    /// Completed once the site is in a durable block.
    joined: Option<Done>,
}

struct PositionFile {
    file: Box<dyn File>,
    seq: u64,
    sites: BTreeMap<u64, Site>,
    /// The sites with a new position in the block that awaits its sync, and the result of its write.
    written: Option<(Vec<u64>, io::Result<()>)>,
}

/// The result of writing one block.
pub(super) struct Synced {
    /// The clusters for which it was written.
    pub(super) ids: Vec<u64>,
    /// The duration of the sync.
    pub(super) outcome: Result<Duration, DiskError>,
}

/// The files of all resting sites of one disk thread.
#[derive(Default)]
pub(super) struct Positions {
    files: Vec<PositionFile>,
    joining: Vec<Joining>,
    due: Option<Instant>,
    written_at: Option<Instant>,
}

impl Positions {
    /// Returns the time of the next write, if one is needed.
    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Adds a site with the next write.
    pub(super) fn join(&mut self, site: Joining, now: Instant) {
        self.joining.push(site);
        self.schedule(now);
    }

    /// Sets the position of a site for the next write.
    pub(super) fn advance(&mut self, id: u64, position: EntryId, now: Instant) {
        let mut files = self.files.iter_mut();
        if let Some(site) = files.find_map(|it| it.sites.get_mut(&id)) {
            (site.position, site.is_new) = (position, true);
            self.schedule(now);
        }
    }

    /// The batches of a single site are far enough apart, so its position is written at once.
    fn schedule(&mut self, now: Instant) {
        let sites = self.files.iter().map(|it| it.sites.len()).sum::<usize>() + self.joining.len();
        let next = self.written_at.map(|at| at + POSITION_INTERVAL);
        let due = next.filter(|_| sites > 1).map_or(now, |it| it.max(now));
        self.due.get_or_insert(due);
    }

    /// Removes a closed site. If it `has_failed`, its position stays for the next opening.
    pub(super) fn leave(&mut self, id: u64, has_failed: bool) {
        self.joining.retain(|it| it.id != id);
        for file in &mut self.files {
            match file.sites.get_mut(&id) {
                Some(site) if has_failed => site.path = None,
                _ => drop(file.sites.remove(&id)),
            }
        }
        self.files.retain(|it| it.path().is_some());
    }

    /// Writes each block that has changed, if that is due. Returns the clusters that now wait for [`Self::sync`].
    pub(super) fn write(&mut self, now: Instant) -> Vec<u64> {
        if self.due.take_if(|due| *due <= now).is_none() {
            return Vec::new();
        }
        self.written_at = Some(now);
        // With all links made first, the first sync of a directory commits the others too.
        let joining = std::mem::take(&mut self.joining).into_iter();
        let linked = Vec::from_iter(joining.map(|site| (self.link(&site), site)));
        for (linked, site) in linked {
            let synced = linked.and_then(|()| site.storage.sync_dir(&site.dir));
            let mut files = self.files.iter_mut();
            match (synced, files.find_map(|it| it.sites.get_mut(&site.id))) {
                (Ok(()), Some(added)) => added.joined = Some(site.done),
                (Ok(()), None) => {}
                (Err(error), _) => {
                    self.leave(site.id, false);
                    let error = DiskError::io(&site.dir.join(POSITIONS), "create", &error);
                    drop(site.done.send(Err(error)));
                }
            }
        }
        self.files.iter_mut().flat_map(|it| it.write()).collect()
    }

    fn link(&mut self, site: &Joining) -> io::Result<()> {
        let (storage, path) = (&site.storage, site.dir.join(POSITIONS));
        match storage.remove(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let is_linked = |file: &&mut PositionFile| {
            let link = |from| storage.link(from, &path).is_ok();
            file.sites.len() < POSITIONS_MAX && file.path().is_some_and(link)
        };
        let file = match self.files.iter_mut().find(is_linked) {
            Some(file) => file,
            None => self
                .files
                .push_mut(PositionFile::create(&**storage, &path)?),
        };
        let added = Site {
            key: site.key,
            position: START,
            path: Some(path),
            is_new: true,
            joined: None,
        };
        file.sites.insert(site.id, added);
        Ok(())
    }

    /// Syncs the written blocks. A file that fails is closed, and the result then names all its sites.
    pub(super) fn sync(&mut self) -> Vec<Synced> {
        let mut results = Vec::new();
        self.files.retain_mut(|file| {
            let synced = file.sync();
            let has_failed = synced.as_ref().is_some_and(|it| it.outcome.is_err());
            results.extend(synced);
            !has_failed
        });
        results
    }
}

impl PositionFile {
    fn create(storage: &dyn Storage, path: &Path) -> io::Result<Self> {
        let file = storage.open(path, true)?;
        // No later write needs space.
        file.write_at(0, &vec![0; 2 * BLOCK])?;
        Ok(Self {
            file,
            seq: 0,
            sites: BTreeMap::new(),
            written: None,
        })
    }

    /// Returns the link of any open site.
    fn path(&self) -> Option<&Path> {
        self.sites.values().find_map(|it| it.path.as_deref())
    }

    fn write(&mut self) -> Vec<u64> {
        let sites = self.sites.iter_mut();
        let ids = sites.filter_map(|(id, site)| std::mem::take(&mut site.is_new).then_some(*id));
        let ids = Vec::from_iter(ids);
        if !ids.is_empty() {
            self.seq += 1;
            let positions = self.sites.values().map(|it| (it.key, it.position));
            let block = PositionBlock {
                seq: self.seq,
                positions: positions.collect(),
            };
            let offset = self.seq % 2 * BLOCK as u64;
            let block = block.encode().ok_or(ErrorKind::FileTooLarge.into());
            let result = block.and_then(|block| self.file.write_at(offset, &block));
            self.written = Some((ids.clone(), result));
        }
        ids
    }

    fn sync(&mut self) -> Option<Synced> {
        let ((mut ids, written), began) = (self.written.take()?, Instant::now());
        let synced = written.and_then(|()| self.file.sync());
        let synced = synced.map_err(at(self.path()?, "write"));
        if synced.is_err() {
            ids = self.sites.keys().copied().collect();
        }
        for done in self.sites.values_mut().filter_map(|it| it.joined.take()) {
            drop(done.send(synced.clone()));
        }
        let outcome = synced.map(|()| began.elapsed());
        Some(Synced { ids, outcome })
    }
}
