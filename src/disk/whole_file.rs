//! Replaces and removes a small file beside a cluster's state durably, for data that exceeds a block of `records`.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use futures_channel::oneshot;

use super::Worker;
use super::worker::Job;

impl Worker {
    /// Runs `work` on the disk thread, between its rounds. Returns `None` if that has stopped.
    pub fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Option<T>> + 'static {
        let (done, result) = oneshot::channel();
        self.send(Job::Call(Box::new(move || drop(done.send(work())))));
        async move { result.await.ok() }
    }
}

/// Creates or replaces a private file. After a power cut, it has the old content or the new.
///
/// # Errors
/// The file cannot be written.
pub fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let new = path.with_added_extension("new");
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(&new)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(new, path)?;
    sync_directory_of(path)
}

/// Removes a file, if it exists.
///
/// # Errors
/// The file cannot be removed.
pub fn remove_file(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_directory_of(path)),
    }
}

fn sync_directory_of(path: &Path) -> io::Result<()> {
    File::open(path.with_file_name("."))?.sync_all()
}
