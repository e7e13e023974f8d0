//! Lets a write of Patroni's `sync` key fail until commits wait for the standby that it names: S30
//! (proven synchronous standby).

use super::Etcd3Service;
use crate::api::etcd3::request::{Operation, Transaction, WriteCondition};
use crate::api::etcd3::response::Etcd3Error;
use crate::patroni::Key;

impl Etcd3Service {
    /// Returns `false` if the transaction must be answered as a failed comparison, which Patroni
    /// repeats in its next cycle.
    pub(super) async fn admits_sync(&self, tried: &Transaction) -> Result<bool, Etcd3Error> {
        let (WriteCondition::WrittenBy(seen), Operation::Put(put)) =
            (&tried.condition, &tried.operation)
        else {
            return Ok(true);
        };
        let Some((path, Key::Sync)) =
            Key::parse(&put.key).filter(|_| self.interventions.guards_sync())
        else {
            return Ok(true);
        };
        // Patroni may have removed the standby through another member.
        if self.view(|view| view.applied < *seen)? {
            self.barrier().await?;
        }
        Ok(self.interventions.admits_sync(path, &put.value))
    }
}
