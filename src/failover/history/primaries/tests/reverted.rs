//! The WAL position of a primary that takes its expired leader key again.

use super::*;

fn is_reverted(meanwhile: fn(&mut Watch)) -> bool {
    let mut watch = Watch::new();
    for second in [0, CURRENT] {
        watch.see(second, "pg1", Some(1), None);
    }
    watch.see(30, "", None, Some(Freed::Expired));
    watch.lsn = 500;
    meanwhile(&mut watch);
    watch.see(60, "pg1", Some(2), None);
    watch.primaries.scopes[PATH].wal.reverted.is_some()
}

#[test]
fn lower_position_is_a_revert_although_the_key_has_expired() {
    assert!(is_reverted(|_| ()));
}

#[test]
fn crash_restore_and_another_primary_are_no_revert() {
    assert!(!is_reverted(|it| it.lsn = 1_100));
    assert!(!is_reverted(|it| it.records.initialized = Some(7)));
    assert!(!is_reverted(|it| drop(it.see(40, "pg2", Some(1), None))));
}
