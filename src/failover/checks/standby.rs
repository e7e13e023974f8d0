//! The faults of a standby that the eligibility and replication checks share.

use std::time::Duration;

use super::quorum::{REPAIR_DNS, is_unresolved};
use super::reverted;
use crate::config::Commands;
use crate::failover::{Diagnosis, Raft, RaftMember, Scope, Server};
use crate::patroni::Name;
use crate::util::format::{ms, seconds};
use crate::util::limits::RECEIVE_STALL_TIME;

/// Returns a fault of a standby's replication, with the advice for what was observed.
pub fn not_streaming(server: &Server, cause: impl Into<String>) -> Diagnosis {
    let name = &server.name;
    let advice = if server.key.replicates != Some(true) {
        format!("If this lasts, {}", server.read_errors())
    } else if server.wal.lag_ms.unwrap_or(0) < ms(RECEIVE_STALL_TIME) {
        format!(
            "{name} streams and keeps up, so wait. If this lasts, undo any ALTER SYSTEM of synchronous_standby_names on \
             the primary"
        )
    } else {
        format!(
            "{name} is connected, so wait if its disk is busy. Otherwise test its network, including the MTU, with {}",
            Commands::network_check_of_the_package()
        )
    };
    Diagnosis::new(cause, advice)
}

/// PostgreSQL accepts the confirmation of a commit from any standby with the right name.
pub fn namesake(server: &Server) -> Option<Diagnosis> {
    let (name, address) = (&server.name, server.wal.sender.namesake?);
    Some(Diagnosis::new(
        format!(
            "shares its name with a server at {address}, which can confirm commits in its place"
        ),
        format!("If {address} is a copy of {name}, stop it, or remove its primary_conninfo"),
    ))
}

pub fn older_timeline(scope: &Scope, server: &Server) -> Option<Diagnosis> {
    let (own, theirs) = server.key.timeline.zip(scope.timeline())?;
    let name = &server.name;
    let advice = if reverted::may_have_only_copy(scope, server) {
        format!(
            "Copy the data directory of {name}, which may have commits that the primary lacks. Then see \
             pg-witness help a-standby-that-cannot-rejoin"
        )
    } else {
        format!("If this lasts, {}", server.read_errors())
    };
    let cause = format!("is on timeline {own}, and the primary is on timeline {theirs}");
    (own < theirs).then(|| Diagnosis::new(cause, advice))
}

/// The cause for which a server does not renew its member key.
pub enum Silence {
    /// Nothing shows that its Patroni runs. The cause follows the server's name.
    Absent(Diagnosis),
    /// The standby's Patroni runs, but its writes do not reach the DCS. The cause is a clause.
    Unheard(Diagnosis),
}

/// Patroni's main loop blocks if the primary's host fails during one of its queries there.
const IF_BLOCKED: &str = "If Patroni has stopped logging, kill it and start it again";

/// Returns the cause if the server has no key, or has not renewed it although it could have.
pub fn silence(raft: &Raft, scope: &Scope, server: &Server) -> Option<Silence> {
    // A Raft group that has just elected its leader could not accept a write for a while.
    let led = raft.leader_since_ms.map(Duration::from_millis);
    let could_write = led.is_none_or(|led| led > scope.config.renewal_time(server.key.release));
    if !(server.gone || server.stale && could_write) {
        return None;
    }
    let (name, age) = (&server.name, seconds(server.last_seen_ms));
    let members = raft.members_of(scope, server).into_iter();
    let members: Vec<_> = members.filter_map(|at| raft.members.get(at)).collect();
    let is_in_raft =
        !members.is_empty() && members.iter().all(|it| it.connected && it.is_patroni());
    if is_in_raft || server.patroni_within(server.key.age_ms).is_some() {
        return Some(Silence::Unheard(unheard(scope, server, &members)));
    }
    let cause = match (server.gone, server.responds()) {
        (true, true) => format!("accepts connections, but its Patroni has not reported for {age}"),
        (true, false) => format!("has been down for {age}"),
        (false, _) => format!("has not reported for {age}"),
    };
    let advice = if members.iter().any(|it| is_unresolved(it)) {
        format!("{REPAIR_DNS}{}", super::quorum::if_host_is_lost(raft))
    } else if members.iter().any(|it| !it.connected && it.is_pg_witness()) {
        let lost = super::quorum::if_host_is_lost(raft);
        format!(
            "Start pg-witness and Patroni on {name}; if they are running, check its address and its network{lost}"
        )
    } else if server.responds() {
        format!("Start Patroni on {name}; if it is running, check its network. {IF_BLOCKED}")
    } else {
        format!(
            "Start Patroni on {name}; if it exits or is running, {}",
            server.read_errors()
        )
    };
    let advice = server.unless_maintained(advice);
    Some(Silence::Absent(Diagnosis::new(cause, advice)))
}

/// Explains why the writes of a running Patroni do not arrive. `members` are those on its host.
fn unheard(scope: &Scope, server: &Server, members: &[&RaftMember]) -> Diagnosis {
    let (name, age) = (&server.name, seconds(server.last_seen_ms));
    let cause = format!("its Patroni is running, but has not written to the DCS for {age}");
    if let Some(disk) = members.iter().find_map(|it| it.disk_diagnosis()) {
        disk.within(|disk| format!("{cause}, because {disk}"))
    } else if members.iter().any(|it| !it.connected && !it.is_patroni()) {
        Diagnosis::new(
            format!("{cause}, and pg-witness on {name} is unreachable"),
            format!(
                "Start pg-witness on {name}; if it is running, check the network to its Raft port"
            ),
        )
    } else if scope.expires_too_soon.as_ref() == Some(name) {
        early_expiry(name)
    } else {
        Diagnosis::new(
            cause,
            format!("Check Patroni's log on {name}. {IF_BLOCKED}"),
        )
    }
}

/// Returns the fault of a server whose key a PySyncObj leader expires at once (H19), as a clause.
pub fn early_expiry(name: &Name) -> Diagnosis {
    Diagnosis::new(
        format!(
            "the member key of {name} expires too soon, because its clock is behind the Raft leader's"
        ),
        super::quorum::SET_CLOCKS,
    )
}
