//! Seals the writes of clients, and carries out the steps of the seal: S35 (the seal). The rules are in
//! [`crate::seal`].

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use pysyncobj::Value;

use super::{Etcd3Service, RENEWALS_MAX, stamp};
use crate::api::etcd3::command;
use crate::api::etcd3::request::{KeyRange, WriteCondition};
use crate::api::etcd3::response::{self, Etcd3Error, KeyValue};
use crate::driver::client::Committed;
use crate::kv::Record;
use crate::member::Member;
use crate::member::replication::client::StoreView;
use crate::reactor::Timer;
use crate::seal::{self, Content, SealStep};
use crate::util::text;

/// The interval between two steps. It also limits the writes of servers whose secrets differ.
const STEP_INTERVAL: Duration = Duration::from_secs(1);

impl Etcd3Service {
    /// Carries out the steps of the seal, until the future is dropped.
    pub async fn keep_sealed(self: Rc<Self>) {
        let mut stored = self.member.ask(|it| it.seal().saved().cloned());
        while self.member.ask(|it| it.seal().secrets().is_some()) {
            if self.catch_up().await.is_ok() {
                self.member.observe_seals(true);
                // Each command is conditional, and a failed one is derived again.
                if let Ok(Some(command)) = self.take_step() {
                    let _ = self.commit(command).await;
                }
            }
            self.member.save_seal(&mut stored).await;
            Timer::some_time_after(STEP_INTERVAL).await;
        }
    }

    /// Returns the command of the next step, if it needs one.
    fn take_step(&self) -> Result<Option<Arc<[u8]>>, Etcd3Error> {
        let has_all_servers = self.member.ask(Member::has_all_servers);
        let mut enforces = false;
        let command = self.view(|view| match view.seal.next_step(view.store, has_all_servers)? {
            SealStep::Rewrite(content) => {
                if let Some(times) = self.throttles.count("seal") {
                    let (name, key) = (&self.member.name, text::escaped(content.key));
                    log::info!("{name}: etcd3: writing the last verified value with a new seal: {key}{times}");
                }
                Some(sealed(&view, content, None))
            }
            SealStep::Delete(key) => command::delete_unchanged(key, view.store.record(key)?),
            SealStep::Enforce => {
                enforces = true;
                None
            }
        })?;
        if enforces {
            self.member.enforce_seal();
        }
        Ok(command)
    }

    /// Lets the seal observe the latest changes, which precedes each read by a client.
    pub(in crate::api::etcd3) fn observe_seals(&self) {
        if self.view(|view| self.caught_up.get() == Some(view.reopened)) == Ok(true) {
            self.member.observe_seals(false);
        }
    }

    /// Returns the response to a range request.
    pub(super) fn range(&self, keys: &KeyRange) -> Result<String, Etcd3Error> {
        self.observe_seals();
        self.view(|view| {
            let records = view.seal.records(view.store, keys.start());
            let asked = records.filter(|(key, _)| keys.contains(key));
            let shown: Option<Vec<_>> = asked.map(|(key, it)| Some((key, it?))).collect();
            let shown = shown.ok_or(Etcd3Error::Unavailable)?;
            Ok(response::range(self.header(&view), pairs(&shown)))
        })?
    }

    /// Returns `true` if a write of this key must use [`Self::write_config`].
    pub(super) fn is_sealed_config(&self, key: &str) -> bool {
        seal::is_config(key) && self.member.ask(|it| it.seal().secrets().is_some())
    }

    /// Writes a `config` with the next serial number. Without a value, it records the key's removal.
    pub(super) async fn write_config(
        &self,
        key: &str,
        value: Option<&str>,
        condition: Option<&WriteCondition>,
    ) -> Result<Committed, Etcd3Error> {
        self.catch_up().await?;
        // The serial number must follow that of the value which the client has read, perhaps at another port.
        if let Some(WriteCondition::WrittenBy(seen)) = condition
            && self.view(|view| view.applied < *seen)?
        {
            self.barrier().await?;
        }
        for _ in 0..RENEWALS_MAX {
            self.observe_seals();
            let command =
                self.view(|view| Some(sealed(&view, view.seal.content(key, value)?, condition)))?;
            let committed = self.commit(command.ok_or(Etcd3Error::Unavailable)?).await?;
            if committed.changes > 0 || condition.is_some() {
                self.observe_seals();
                return Ok(committed);
            }
        }
        Err(Etcd3Error::Unavailable)
    }

    /// Records the removal of each `config` among `keys`. The servers would otherwise write it back.
    pub(super) async fn remove_configs(&self, keys: &KeyRange) -> Result<(), Etcd3Error> {
        self.observe_seals();
        let removed = self.view(|view| {
            let configs = view.seal.configs().filter(|it| keys.contains(it));
            Vec::from_iter(configs.map(String::from))
        })?;
        for key in removed {
            self.write_config(&key, None, None).await?;
        }
        Ok(())
    }
}

/// Returns the command that writes `content` with its seal. Without a `condition`, the key must be as in `view`.
fn sealed(
    view: &StoreView<'_>,
    content: Content<'_>,
    condition: Option<&WriteCondition>,
) -> Arc<[u8]> {
    let (old, seal) = (view.store.record(content.key), view.seal.of(content));
    command::put_lasting((content.key, content.value), &seal, old, condition, stamp())
}

pub(super) fn pairs<'a>(shown: &'a [(&'a str, Value)]) -> impl Iterator<Item = KeyValue<'a>> {
    shown.iter().map(|(key, it)| KeyValue {
        key,
        stored: Record(it),
    })
}
