use std::assert_matches;

use pysyncobj::Value;

use super::Claim::{Acquisition, Unconditional, Update};
use super::*;
use crate::reactor::Instant;

type Key = (&'static str, &'static str);

const INITIALIZE: Key = ("initialize", "7311");
const STATUS: Key = ("status", r#"{"optime":1}"#);
const SYNCHRONOUS: Key = ("config", r#"{"synchronous_mode":true}"#);
const QUORUM: Key = ("config", r#"{"synchronous_mode":"quorum"}"#);
const ONLY_NEW: Key = ("sync", r#"{"leader":"new","sync_standby":null}"#);
const BOTH: Key = ("sync", r#"{"leader":"old","sync_standby":"new"}"#);
const OLD_PRIMARY: Key = ("members/old", r#"{"role":"primary","timeline":1}"#);
const OLD_STANDBY: Key = ("members/old", r#"{"role":"replica","timeline":1}"#);
const PROMOTED: Key = ("members/old", r#"{"role":"primary","timeline":2}"#);
const PAUSED: Key = ("config", r#"{"synchronous_mode":true,"pause":true}"#);
const NEW_LED_2: Key = ("history", r#"[[1,96,"no target","2026","new"]]"#);
const STOPPED: Key = ("members/old", r#"{"role":"primary","state":"stopped"}"#);

/// Returns a holder whose write is later than that of any other key.
const fn held_by(name: &str) -> LastHolder<'_> {
    LastHolder::Member { name, written: 99 }
}

/// Decides a claim of the member `old`. The keys were written in the given order, from entry 10 on.
fn ruling(claim: Claim, holder: LastHolder<'_>, keys: &[Key]) -> Ruling {
    let pairs = keys.iter().zip(10..).map(|((key, value), index)| {
        let stored = Value::dict([("value", Value::str(value)), ("index", Value::Int(index))]);
        (Value::str(&format!("/service/orders/{key}")), stored)
    });
    let store = Store::load(pairs, Instant::now());
    ClusterKeys::new(&store, "/service/orders/leader", "old").decide(claim, holder)
}

#[test]
fn update_is_refused_after_another_holder_whatever_sync_says() {
    let refused = Ruling::Refuse(Refusal::Succeeded("new".into()));
    let paused = ("config", r#"{"pause":true}"#);
    for keys in [
        &[INITIALIZE][..],
        &[INITIALIZE, paused],
        // In quorum mode, `sync` lags the promotion.
        &[INITIALIZE, QUORUM, BOTH],
        &[INITIALIZE, SYNCHRONOUS, ONLY_NEW, OLD_STANDBY],
        &[ONLY_NEW],
    ] {
        for claim in [Update, Unconditional] {
            assert_eq!(ruling(claim, held_by("new"), keys), refused, "{keys:?}");
        }
    }
    assert_eq!(ruling(Update, held_by("new"), &[]), refused);
}

#[test]
fn last_holder_takes_its_own_key_back() {
    for claim in [Acquisition, Update, Unconditional] {
        let keys = [INITIALIZE, SYNCHRONOUS, OLD_PRIMARY, BOTH];
        assert_eq!(ruling(claim, held_by("old"), &keys), Ruling::Allow);
    }
}

#[test]
fn update_is_undecidable_if_a_snapshot_hides_the_holder() {
    let unknown = |claim, keys: &[Key]| ruling(claim, LastHolder::Unknown, keys);
    for claim in [Update, Unconditional] {
        assert_eq!(unknown(claim, &[INITIALIZE, STATUS]), Ruling::Undecidable);
        let refused = unknown(claim, &[INITIALIZE, SYNCHRONOUS, ONLY_NEW]);
        assert_matches!(refused, Ruling::Refuse(_), "{refused:?}");
        // The store was reset while Patroni was running.
        assert_eq!(unknown(claim, &[]), Ruling::Allow);
    }
    assert_eq!(unknown(Acquisition, &[INITIALIZE, STATUS]), Ruling::Allow);
}

#[test]
fn keys_of_a_previous_cluster_do_not_prevent_a_bootstrap() {
    let previous = LastHolder::Member {
        name: "new",
        written: 9,
    };
    for holder in [previous, LastHolder::Unknown, LastHolder::Nobody] {
        for claim in [Acquisition, Unconditional] {
            let keys = [STATUS, ONLY_NEW, INITIALIZE, SYNCHRONOUS];
            assert_eq!(ruling(claim, holder, &keys), Ruling::Allow, "{holder:?}");
        }
    }
}

#[test]
fn member_that_sync_omits_acquires_the_key_only_for_a_current_reason() {
    let refused = || Ruling::Refuse(Refusal::NotSynchronous("new".into()));
    let allowed = || Ruling::Allow;
    let config = |json| ("config", json);
    let failover = |json| ("failover", json);
    let scheduled =
        failover(r#"{"leader":"new","member":"old","scheduled_at":"2027-01-05T02:00:00+00:00"}"#);
    let follows = config(r#"{"synchronous_mode":true,"standby_cluster":{"host":"a"}}"#);
    let named = ("sync", r#"{"leader":"new","sync_standby":"third,OLD"}"#);
    let history = ("history", r#"[[1,96,"no recovery target specified"]]"#);
    for (keys, expected) in [
        // An old primary skips Patroni's check of `sync`, and `history` may lag.
        (&[SYNCHRONOUS, ONLY_NEW, OLD_PRIMARY][..], refused()),
        (&[QUORUM, ONLY_NEW, OLD_PRIMARY], refused()),
        (&[SYNCHRONOUS, ONLY_NEW, history, PROMOTED], refused()),
        // A standby has stalled since it won the race.
        (&[SYNCHRONOUS, OLD_STANDBY, ONLY_NEW], refused()),
        (&[SYNCHRONOUS, ONLY_NEW], refused()),
        (
            &[SYNCHRONOUS, ONLY_NEW, failover(r#"{"member":"new"}"#)],
            refused(),
        ),
        (
            &[SYNCHRONOUS, ONLY_NEW, failover(r#"{"member":"old"}"#)],
            allowed(),
        ),
        (&[SYNCHRONOUS, ONLY_NEW, OLD_PRIMARY, scheduled], refused()),
        (&[SYNCHRONOUS, named, scheduled], allowed()),
        (&[QUORUM, ONLY_NEW, OLD_STANDBY], allowed()),
        (&[SYNCHRONOUS, ONLY_NEW, PROMOTED], allowed()),
        (&[SYNCHRONOUS, named], allowed()),
        (&[SYNCHRONOUS, ("sync", "{}")], allowed()),
        (&[config("{}"), ONLY_NEW], allowed()),
        (&[PAUSED, ONLY_NEW], allowed()),
        (&[follows, ONLY_NEW], allowed()),
    ] {
        let keys = [&[INITIALIZE], keys].concat();
        let found = ruling(Acquisition, held_by("new"), &keys);
        assert_eq!(found, expected, "{keys:?}");
    }
}

#[test]
fn primary_of_an_earlier_timeline_is_refused_in_a_pause() {
    let asynchronous = ("config", r#"{"pause":true}"#);
    let demoted = ("members/old", r#"{"role":"demoted"}"#);
    for keys in [
        &[PAUSED, ONLY_NEW, OLD_PRIMARY][..],
        &[PAUSED, BOTH, OLD_PRIMARY],
        &[asynchronous, OLD_PRIMARY],
        &[PAUSED, ONLY_NEW, STOPPED],
        &[PAUSED, ONLY_NEW, demoted],
        &[PAUSED, ONLY_NEW],
    ] {
        let keys = [&[INITIALIZE, NEW_LED_2], keys].concat();
        for holder in [held_by("new"), LastHolder::Unknown] {
            let found = ruling(Acquisition, holder, &keys);
            assert_eq!(
                found,
                Ruling::Refuse(Refusal::TimelineBehind(2)),
                "{keys:?}"
            );
        }
    }
}

#[test]
fn maintenance_in_a_pause_gets_the_key() {
    let restored = ("members/old", r#"{"role":"primary","timeline":3}"#);
    let own = ("history", r#"[[1,96,"no target","2026","old"]]"#);
    let chosen = ("failover", r#"{"member":"old"}"#);
    for (case, keys) in [
        ("rename", &[INITIALIZE, NEW_LED_2, PROMOTED][..]),
        (
            "rename on timeline 1",
            &[INITIALIZE, ("history", "[]"), STOPPED],
        ),
        ("pg_ctl promote", &[INITIALIZE, NEW_LED_2, OLD_STANDBY]),
        (
            "forced failover",
            &[INITIALIZE, NEW_LED_2, OLD_PRIMARY, chosen],
        ),
        ("pg_upgrade", &[NEW_LED_2, OLD_PRIMARY]),
        (
            "pg_upgrade, new ID set",
            &[NEW_LED_2, INITIALIZE, OLD_PRIMARY],
        ),
        (
            "restore to a new timeline",
            &[INITIALIZE, NEW_LED_2, restored],
        ),
        (
            "restore of the last primary",
            &[INITIALIZE, own, OLD_PRIMARY],
        ),
        ("restore without history", &[INITIALIZE, OLD_PRIMARY]),
    ] {
        let keys = [keys, &[PAUSED, ONLY_NEW]].concat();
        assert_eq!(
            ruling(Acquisition, held_by("new"), &keys),
            Ruling::Allow,
            "{case}"
        );
    }
}

#[test]
fn after_a_recovery_only_the_confirmed_primary_gets_the_key_in_every_mode() {
    let confirmed = ("failover", r#"{"member":"old","pg_witness_recovery":{}}"#);
    let other = ("failover", r#"{"member":"new","pg_witness_recovery":{}}"#);
    let refused = Ruling::Refuse(Refusal::NotConfirmed("new".into()));
    let paused = ("config", r#"{"pause":true}"#);
    for config in [STATUS, SYNCHRONOUS, QUORUM, paused] {
        for claim in [Acquisition, Update, Unconditional] {
            let decide = |keys: &[Key]| ruling(claim, LastHolder::Unknown, keys);
            assert_eq!(decide(&[INITIALIZE, config, confirmed]), Ruling::Allow);
            assert_eq!(decide(&[config, other, OLD_STANDBY, INITIALIZE]), refused);
        }
    }
    let requested = [INITIALIZE, STATUS, ("failover", r#"{"member":"new"}"#)];
    assert_eq!(
        ruling(Acquisition, LastHolder::Unknown, &requested),
        Ruling::Allow
    );
}
