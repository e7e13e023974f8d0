//! Notes a cluster whose synchronous commits do not leave the primary's zone.

use std::collections::BTreeMap;

use crate::failover::{Level, Note, Remedy, Scope, Server, Topic};
use crate::patroni::Name;

/// Returns the note if another zone has a server, and the failure of the primary's zone would promote
/// none. `configured` overrides the servers' tags. A server of an unknown zone may be anywhere.
pub fn note(scope: &Scope, configured: &BTreeMap<String, String>) -> Option<Note> {
    let zone_of = |server: &Server| {
        let zone = configured.get(server.name.raw());
        zone.map(|it| Name::from(it.as_str()))
            .or_else(|| server.key.zone.clone())
    };
    let (primary, sync) = scope.primary_member().zip(scope.sync_in_force())?;
    let zone = zone_of(primary)?;
    let present = scope.replicas().filter(|it| !it.gone);
    let (near, mut distant): (Vec<_>, Vec<_>) =
        present.partition(|it| zone_of(it).as_ref() == Some(&zone));
    // A promotion needs one more than `quorum` of the synchronous standbys.
    let survivors = distant.iter().filter(|it| it.is_in_sync()).count() as u64;
    distant.retain(|it| zone_of(it).is_some());
    if survivors > sync.quorum || distant.is_empty() || !near.iter().any(|it| it.is_in_sync()) {
        return None;
    }
    let text = format!(
        "Commits wait only for servers in the primary's zone {zone}. If that zone fails, Patroni does not promote {}.",
        Name::join(distant.iter().map(|it| &it.name), " or ")
    );
    let note = if distant.iter().all(|it| it.key.nosync || it.key.nofailover) {
        let advice = "To promote a read replica, see pg-witness help promoting-it-without-a-dcs";
        Note::new(Level::Advice, text).with_remedy(Remedy::from(advice))
    } else {
        let count = near.iter().filter(|it| !it.key.nosync).count() + 1;
        let advice = "To let each commit also wait for another zone, run on a server";
        let action = scope.patronictl().set_synchronous_count(count);
        Note::new(Level::Warning, text).with_remedy(Remedy::running(advice, action))
    };
    Some(note.about(Topic::SynchronousZone))
}
