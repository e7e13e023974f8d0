//! Advises on a server that has counted checksum failures. The other server may have the only good copy of
//! those pages.

use super::rejoining;
use crate::failover::{Remedy, Scope, Server};
use crate::patroni::{Name, SyncMode};

/// Returns the step towards replacing the data of `damaged`, if another server without failures runs.
pub fn remedy(scope: &Scope, damaged: &Name) -> Option<Remedy> {
    let primary = scope.primary()?;
    let repair = format!("Repair the storage of {damaged}");
    if primary != damaged {
        let standby = scope.replicas().find(|it| it.name == *damaged)?;
        let copy = rejoining::new_copy(scope, standby, "Then replace its data");
        return (!scope.has_checksum_failures(primary)).then_some(copy?.after(&repair));
    }
    let is_eligible =
        |it: &Server| it.is_in_sync() || scope.config.synchronous_mode == SyncMode::Off;
    let mut standbys = scope.replicas().filter(|it| !it.stale && it.is_running());
    let name = &standbys
        .find(|it| is_eligible(it) && !scope.has_checksum_failures(&it.name))?
        .name;
    let advice = format!(
        "{name} may have the only good copy of those pages, so keep its data. Switch over to it, and then \
         follow the status. Run on a server"
    );
    let (from, to) = (damaged.shown(), name.shown());
    Some(Remedy::running(
        &advice,
        scope.patronictl().switch_over(&from, &to),
    ))
}
