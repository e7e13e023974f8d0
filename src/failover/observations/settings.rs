//! Determines each server's settings: those that the probe's login has read, and otherwise those of the
//! dynamic configuration. Only the login sees `ALTER SYSTEM` and a server's own files, so a host without
//! one takes the primary's `synchronous_commit` from the findings of the others.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::SETTLING_TIME;
use crate::failover::Scope;
use crate::patroni::Name;
use crate::patroni::settings::SynchronousCommit;
use crate::util::json::Object;

/// The settings that were last read from each server, as JSON. They are kept while the server is down,
/// because the loss of a failover depends on those of the failed primary.
#[derive(Debug, Default)]
pub(super) struct ProbedSettings(BTreeMap<Name, Rc<str>>);

impl ProbedSettings {
    /// Fills `settings` of each server, and of the scope with those of its primary.
    pub(super) fn observe(&mut self, scope: &mut Scope) {
        let mut before = std::mem::take(&mut self.0);
        let applied = scope
            .config
            .age
            .saturating_sub(scope.config.loop_wait() + SETTLING_TIME);
        for member in &mut scope.members {
            let is_up = member.accepts_connections();
            let probe = member.probe_within(u64::MAX).filter(|_| is_up);
            let read = probe.and_then(|it| it.settings.clone());
            let is_recent = Duration::from_millis(member.probe_age_ms()) < applied;
            let is_current = !is_up || read.is_some() && is_recent;
            let Some(json) = read.or_else(|| before.remove(&member.name)) else {
                continue;
            };
            let settings = Object::parse(&json)
                .map(|it| scope.config.postgresql.overridden_by(&it))
                // Only another reading shows that commits wait again.
                .filter(|it| is_current || it.synchronous_commit == SynchronousCommit::None);
            if let Some(settings) = settings {
                member.settings = settings;
                member.are_settings_probed = true;
                self.0.insert(member.name.clone(), json);
            }
        }
        let writer = scope.sync_in_force().map(|sync| &sync.leader);
        let name = scope.primary().or(writer).cloned();
        if let Some(primary) = scope
            .members
            .iter_mut()
            .find(|it| Some(&it.name) == name.as_ref())
        {
            let mut shared = scope.shared.iter();
            if !primary.are_settings_probed && shared.any(|(_, it)| it.asynchronous_primary == name)
            {
                primary.settings.synchronous_commit = SynchronousCommit::None;
            }
            scope.settings = primary.settings.clone();
        }
    }
}
