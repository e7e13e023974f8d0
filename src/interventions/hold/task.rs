//! Writes and deletes the keys of holds: S34 (the last copy). The decisions are made in the parent module.

use std::sync::Arc;

use pysyncobj::command;

use super::{has_ended, required};
use crate::driver::client::ExecuteError;
use crate::failover::{Assessment, Hold};
use crate::interventions::Interventions;
use crate::kv::{Field, NewRecord};
use crate::patroni::Name;
use crate::probe::mark::Possession;
use crate::reactor::wall_seconds;
use crate::util::limits::ETCD3_WRITE_TIME_MAX;

impl Interventions {
    /// Holds each server that may have commits which `chosen` lacks.
    ///
    /// # Errors
    /// A hold could not be stored, so the mark must not be abandoned yet.
    pub(in crate::interventions) async fn hold_others(
        &self,
        path: &str,
        chosen: &str,
        possession: Possession,
    ) -> Result<(), ExecuteError> {
        let holds = (self.driver).view_store(|it| required(it.store, path, chosen, possession));
        for (server, hold) in holds.ok_or(ExecuteError::Unknown)? {
            let record = NewRecord::new(&hold.encode().unwrap_or_default())
                .time(Field::Created, wall_seconds())
                .time(Field::Updated, wall_seconds());
            let key = Hold::key(path, server.raw());
            let command = command::set(&key.as_str().into(), &record.build(), &[]);
            self.driver.commit(command, ETCD3_WRITE_TIME_MAX).await?;
            let name = &self.driver.name;
            log::warn!(
                "{name}: mark: a server is held, because it may have the only copy of commits: {server}"
            );
        }
        Ok(())
    }

    /// Returns the commands that delete the holds which have ended.
    pub(in crate::interventions) fn ended_holds(&self, cluster: &Assessment) -> Vec<Arc<[u8]>> {
        let scopes = cluster.postgresql.iter().map(|it| &it.scope);
        let holds =
            scopes.flat_map(|scope| scope.holds.iter().map(|(it, _)| (scope.path.raw(), it)));
        let deletion = |(path, server): (&str, &Name)| {
            self.driver.view_store(|view| {
                let (store, key) = (view.store, Hold::key(path, server.raw()));
                let unchanged = [store.record(&key)?.unless_changed()?];
                has_ended(store, path, server.raw())
                    .then(|| command::delete(&key.as_str().into(), &unchanged))
            })?
        };
        holds.filter_map(deletion).collect()
    }
}
