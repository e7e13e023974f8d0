//! Stores the marker of a successor in its state: a digest of the old Raft password, and then the word
//! `finished`. It outlasts the file from which it came, as when an appliance gets a new configuration.

use std::rc::Rc;

use super::Driver;

const FILE: &str = "replacement";
const FINISHED: &str = " finished";

impl Driver {
    /// Gives the member its marker, unless the replacement is finished.
    pub(super) async fn recall_replacement(&self) {
        let read = self
            .worker
            .read_records(&self.config.data_dir.join(FILE), 1);
        let saved = read.await.ok().and_then(|it| it.whole.into_iter().next());
        let mut marker = saved.map(String::from_utf8_lossy_owned);
        if let Some(digest) = &self.config.replaced_password
            && marker.as_ref().is_none_or(|it| !it.starts_with(digest))
        {
            self.save_marker(marker.insert(digest.clone())).await;
        }
        if let Some(digest) = marker.filter(|it| !it.ends_with(FINISHED)) {
            self.tell(|it| it.mark_as_successor(digest));
        }
    }

    pub(super) async fn finish_replacement(self: Rc<Self>, digest: String) {
        self.save_marker(&(digest + FINISHED)).await;
    }

    async fn save_marker(&self, marker: &str) {
        let file = self.config.data_dir.join(FILE);
        if let Err(error) = self.worker.save_record(&file, 0, marker.as_bytes()).await {
            log::warn!(
                "{}: cannot save the state of the replacement: {error}",
                self.name
            );
        }
    }
}
