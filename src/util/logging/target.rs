//! The `target` field of JSON and logfmt records. Its value is a module path, on which operators
//! filter, so a module that has moved keeps the path under which it was released.

use std::borrow::Cow;

const CRATE: &str = "pg_witness::";

/// The current and the released path of each moved module that logs.
#[rustfmt::skip]
const MOVED: &[(&str, &str)] = &[
    ("api::etcd3::server", "etcd3::server"),
    ("api::etcd3::service", "etcd3::service"),
    ("api::etcd3::service::leasing", "etcd3::service::leasing"),
    ("api::http::server", "http::server"),
    ("api::http::site", "http::site"),
    ("api::notify::dispatcher", "notify::notifier"),
    ("api::notify::notifier", "notify::notifier"),
    ("daemon", "cli::run"),
    ("daemon::certificates", "cli::run::certificates"),
    ("daemon::clusters", "cli::run::clusters"),
    ("daemon::descriptors", "cli::run::descriptors"),
    ("daemon::memory", "cli::run::memory"),
    ("daemon::sandbox", "cli::run::sandbox"),
    ("daemon::updates", "cli::run::updates"),
    ("driver::repair_requests", "driver::orders"),
    ("interventions::fast_failover::task", "driver::early_release"),
    ("interventions::isolated_primary::task", "driver::isolation"),
    ("interventions::stall_failover::task", "driver::write_check"),
    ("interventions::sync_check::task", "driver::sync_check"),
    ("member::election::campaign", "member::elections"),
    ("member::election::leadership_transfer", "member::hand_over"),
    ("member::election::partial_partition", "member::hearing"),
    ("member::election::pre_vote", "member::pre_vote"),
    ("member::election::reservation_release", "member::taking_back"),
    ("member::election::voting", "member::voting"),
    ("member::eligibility::duplicate_address", "member::twin"),
    ("member::eligibility::quarantine", "member::sidelined"),
    ("member::eligibility::slow_disk", "member::slow_disk"),
    ("member::eligibility::voter_status", "member::standing"),
    ("member::engine_supervisor", "member::machinery"),
    ("member::membership::auto_vote", "member::auto_vote"),
    ("member::membership::joining", "member::joining"),
    ("member::membership::partners", "member::partners"),
    ("member::membership::pending_members", "member::newcomers"),
    ("member::membership::placement", "member::placement"),
    ("member::peers::connections", "member::links"),
    ("member::peers::peer_status", "member::peer_status"),
    ("member::replication::expiry", "member::expiry"),
    ("member::replication::follower", "member::following"),
    ("member::replication::heartbeat", "member::heartbeat"),
    ("member::replication::leader", "member::leading"),
    ("member::replication::quota", "member::quota"),
    ("member::replication::sending", "member::sending"),
    ("member::replication::snapshot_repair", "member::restoring"),
    ("member::report::concern_note", "member::concern_note"),
    ("member::report::concerns", "member::concerns"),
    ("member::report::failovers", "member::failovers"),
    ("member::report::no_vote", "member::no_vote"),
    ("raft::state_machine", "raft::machine"),
    ("transport::connection", "links::connection"),
];

/// Returns the `target` of the records that `module` logs.
pub(super) fn of(module: &str) -> Cow<'_, str> {
    let path = module.strip_prefix(CRATE);
    match MOVED.iter().find(|(current, _)| Some(*current) == path) {
        Some((_, released)) => format!("{CRATE}{released}").into(),
        None => module.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn moved_module_keeps_its_released_target() {
        assert_eq!(
            of("pg_witness::member::election::campaign"),
            "pg_witness::member::elections"
        );
        for unmoved in ["pg_witness::member", "openraft::core", "api::http::server"] {
            assert_eq!(of(unmoved), unmoved);
        }
    }

    #[test]
    fn every_listed_module_exists() {
        let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        for (module, _) in MOVED {
            let path = src.join(module.replace("::", "/"));
            assert!(
                path.is_dir() || path.with_extension("rs").is_file(),
                "{module} has moved again: update its row"
            );
        }
    }
}
