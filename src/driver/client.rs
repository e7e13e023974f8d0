//! The key-value store interface for `api::etcd3` and `interventions`.

use std::sync::Arc;
use std::time::Duration;

use event_listener::EventListener;
use pysyncobj::address::Address;
use pysyncobj::ids::{EntryId, LogIndex};
use pysyncobj::message::{ApplyError, ApplyOutcome};

use super::Driver;
use crate::failover::Etcd3Clients;
use crate::member::Member;
use crate::member::replication::client::{FencedView, StoreView};
use crate::member::report::store_certificates::ClientConnection;
use crate::member::report::store_port::WrongProtocol;
use crate::net::tls::PeerCertificate;
use crate::reactor::within;

/// The reason why a command was not confirmed as applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExecuteError {
    /// The leader rejected the command, so it will not be applied.
    Refused,
    /// The outcome is unknown: the command may have been applied, or may be applied later.
    Unknown,
}

/// A command that is committed and applied locally.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Committed {
    /// The command's log index.
    pub index: LogIndex,
    /// Number of keys that the command wrote or removed; 0 if its condition failed.
    pub changes: usize,
}

impl Driver {
    /// Returns `true` if this member serves Patroni's `etcd3:`.
    pub(crate) fn serves_etcd3(&self) -> bool {
        self.config.etcd3.is_some()
    }

    /// Starts recording recent changes of the key-value store, which `view_store` requires.
    pub fn follow_changes(&self) {
        self.local.borrow_mut().follow_changes();
    }

    /// Calls `read` with a view of the key-value store. Returns `None` if a leader's log has
    /// contradicted our committed entries (S2, committed entries are permanent).
    pub fn view_store<T>(&self, read: impl FnOnce(StoreView<'_>) -> T) -> Option<T> {
        self.member.borrow().view_store(read)
    }

    /// Calls `read` if this member is replaced, and a Patroni must give up its primary (S28).
    pub fn view_fenced<T>(&self, read: impl FnOnce(FencedView<'_>) -> T) -> Option<T> {
        self.member.borrow().view_fenced(read)
    }

    /// Updates the etcd client counters that the status reports.
    pub fn count_clients(&self, change: impl FnOnce(&mut Etcd3Clients)) {
        change(self.member.borrow_mut().client_counts());
    }

    /// Returns the member's address in its Raft group.
    pub fn self_addr(&self) -> &Address {
        &self.me
    }

    /// Records for the status why the etcd API's port cannot be opened, or `None` once it is open.
    pub fn note_store_listening(&self, error: Option<String>) {
        self.tell(|it| it.note_store_listening(error));
    }

    /// Reports a client that uses the wrong protocol or certificate.
    pub fn note_wrong_protocol(&self, protocol: WrongProtocol, client: String) {
        self.tell(|it| it.note_wrong_protocol(protocol, client));
    }

    /// Records the certificate that the etcd API's port presents.
    pub fn note_store_certificate(&self, own: Option<PeerCertificate>) {
        self.tell(|it| it.note_store_certificate(own));
    }

    /// Records a request of an authenticated client, whose certificate the status watches.
    pub fn note_store_client(&self, client: &ClientConnection) {
        self.tell(|it| it.note_store_client(client));
    }

    /// Returns the client URLs of the other members that serve the etcd API, or `None` if this
    /// member has no leader and has not learned any of those URLs yet.
    pub fn other_client_urls(&self) -> Option<Vec<String>> {
        self.member.borrow().other_client_urls()
    }

    /// Resolves when a leader is known.
    pub async fn led(&self) {
        self.until(|it| it.known_leader().is_some()).await;
    }

    /// Resolves when the store may have changed after this call.
    pub fn store_changes(&self) -> EventListener {
        self.wakers.changed.listen()
    }

    /// Commits a command through the current leader, and waits until it is applied locally.
    ///
    /// # Errors
    /// Fails if the leader rejects the command, or if the outcome is not known within `limit`.
    pub async fn commit(
        &self,
        command: Arc<[u8]>,
        limit: Duration,
    ) -> Result<Committed, ExecuteError> {
        let index = self.execute(command, limit).await?;
        let changes = self.view_store(|view| {
            let later = view.recent.since(index)?;
            Some(later.take_while(|change| change.index == index).count())
        });
        match changes.flatten() {
            Some(changes) => Ok(Committed { index, changes }),
            None => Err(ExecuteError::Unknown),
        }
    }

    /// Proposes an operator's or client's command to the leader, which may be this member, and
    /// waits until it is applied locally. Returns the command's log index.
    pub(crate) async fn execute(
        &self,
        command: Arc<[u8]>,
        limit: Duration,
    ) -> Result<LogIndex, ExecuteError> {
        let work = async {
            // H20: the client may send its command only once, so wait for a leader to be elected
            // instead of failing.
            self.until(Member::can_confirm_writes).await;
            let outcome = self
                .tell(|it| it.submit(command))
                .ok_or(ExecuteError::Unknown)?;
            match outcome.await.ok() {
                Some(ApplyOutcome::Appended(id)) if self.applied(id).await == Some(true) => {
                    Ok(id.index)
                }
                Some(ApplyOutcome::Refused(ApplyError::RequestDenied | ApplyError::QueueFull)) => {
                    Err(ExecuteError::Refused)
                }
                _ => Err(ExecuteError::Unknown),
            }
        };
        let executed = within(limit, work).await;
        executed.unwrap_or(Err(ExecuteError::Unknown))
    }

    pub(super) async fn applied(&self, id: EntryId) -> Option<bool> {
        let applied = self.local.borrow_mut().await_applied(id);
        applied.await.ok()
    }
}
