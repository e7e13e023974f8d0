use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::history::Condition::{self, Absent, Revision, Value};
use super::history::Response::{self, NotFound, NotWritten, Refused, Renewed, Written};
use super::history::{KeyValue, Lease, Operation, Request, Write};
use super::model::State;
use super::search::linearize;
use super::{STEPS_MAX, check, explain};

const LEASE: Lease = Lease {
    id: 7,
    ttl: Duration::from_secs(10),
};
const GET: Request = Request::Get;
const DELETE: Request = Request::Write(Write::Delete, Vec::new());
const LEASED: Request = Request::Write(Write::Put(1, Some(LEASE)), Vec::new());

fn put(value: u64) -> Request {
    put_if(value, &[])
}

fn put_if(value: u64, conditions: &[Condition]) -> Request {
    Request::Write(Write::Put(value, None), conditions.into())
}

fn renew(was_put: bool) -> Request {
    Request::Renew {
        lease: LEASE,
        was_put,
    }
}

fn seen(value: u64, revision: u64) -> KeyValue {
    KeyValue {
        value,
        revision,
        lease: None,
    }
}

fn found(value: u64, revision: u64) -> Response {
    Response::Found(seen(value, revision))
}

/// Returns the response that contains the value of `LEASED`.
fn found_leased(revision: u64) -> Response {
    Response::Found(KeyValue {
        lease: Some(LEASE.id),
        ..seen(1, revision)
    })
}

/// An operation between these seconds.
fn op(called_s: u64, returned_s: u64, request: Request, response: Response) -> Operation {
    Operation {
        returned: Some((Duration::from_secs(returned_s), response)),
        ..unknown(called_s, request)
    }
}

fn unknown(called_s: u64, request: Request) -> Operation {
    Operation {
        client: "w1a".into(),
        called: Duration::from_secs(called_s),
        request,
        returned: None,
    }
}

/// After each beginning, one ending is linearizable and the other is not.
#[test]
#[rustfmt::skip]
fn accepts_only_linearizable_histories() {
    let one = || op(0, 1, put(1), Written(10));
    let leased = || op(0, 1, LEASED, Written(10));
    for (what, beginning, good, bad) in [
        ("a value from nowhere", vec![],
            op(0, 1, GET, NotFound), op(0, 1, GET, found(1, 10))),
        ("a lost write", vec![one()],
            op(2, 3, GET, found(1, 10)), op(2, 3, GET, NotFound)),
        ("a stale read", vec![one(), op(2, 4, put(2), Written(11))],
            op(4, 6, GET, found(1, 10)), op(5, 6, GET, found(1, 10))),
        ("a read that goes back", vec![one(), op(2, 9, put(2), Written(11)), op(3, 4, GET, found(2, 11))],
            op(5, 6, GET, found(2, 11)), op(5, 6, GET, found(1, 10))),
        ("writes in the order of their revisions", vec![op(0, 2, put(1), Written(11)), op(1, 3, put(2), Written(10))],
            op(4, 5, GET, found(1, 11)), op(4, 5, GET, found(2, 10))),
        ("a revision that does not rise", vec![one()],
            op(2, 3, put(2), Written(11)), op(2, 3, put(2), Written(10))),
        ("a revision that rises by itself", vec![one()],
            op(2, 3, GET, found(1, 10)), op(2, 3, GET, found(1, 11))),
        ("a delete that misses", vec![one()],
            op(2, 3, DELETE, Written(11)), op(2, 3, DELETE, NotWritten)),
        ("two deletes of one value", vec![one(), op(2, 4, DELETE, Written(11))],
            op(3, 5, DELETE, NotWritten), op(3, 5, DELETE, Written(12))),
        ("two creators", vec![op(0, 2, put_if(1, &[Absent]), Written(10))],
            op(1, 3, put_if(2, &[Absent]), NotWritten), op(1, 3, put_if(2, &[Absent]), Written(11))),
        ("two swaps of one value", vec![one(), op(2, 4, put_if(2, &[Value(1)]), Written(11))],
            op(3, 5, put_if(3, &[Value(1)]), NotWritten), op(3, 5, put_if(3, &[Value(1)]), Written(12))),
        ("an old revision", vec![one(), op(2, 3, put(2), Written(11))],
            op(4, 5, put_if(3, &[Revision(seen(2, 11))]), Written(12)),
            op(4, 5, put_if(3, &[Revision(seen(1, 10))]), Written(12))),
        ("a transaction in two steps", vec![one(), op(2, 5, DELETE, Written(11))],
            op(3, 4, put_if(2, &[Value(1)]), NotWritten), op(3, 4, put_if(2, &[Value(1), Absent]), NotWritten)),
        ("a refused write", vec![op(0, 1, put(1), Refused)],
            op(2, 3, GET, NotFound), op(2, 3, GET, found(1, 10))),
        ("an unknown write before its call", vec![unknown(5, put(1))],
            op(6, 7, GET, found(1, 10)), op(3, 4, GET, found(1, 10))),
        ("an unknown write that is late", vec![unknown(0, put(2)), one(), op(2, 3, GET, found(1, 10))],
            op(90, 91, GET, found(2, 11)), op(90, 91, GET, found(2, 9))),
        ("an unknown write made twice", vec![unknown(0, DELETE), one(), op(2, 3, GET, NotFound), op(4, 5, put(2), Written(12))],
            op(6, 7, GET, found(2, 12)), op(6, 7, GET, NotFound)),
        ("unknown writes in a chain", vec![one(), unknown(2, put_if(2, &[Absent])), unknown(3, put_if(3, &[Value(4)])), unknown(4, DELETE)],
            op(5, 6, GET, found(2, 12)), op(5, 6, GET, found(3, 12))),
        ("an early expiry", vec![leased()],
            op(9, 10, GET, NotFound), op(8, 9, GET, NotFound)),
        ("an expiry that another sees too soon", vec![leased(), op(2, 20, put_if(2, &[Absent]), Written(12))],
            op(3, 10, GET, found(2, 12)), op(3, 9, GET, found(2, 12))),
        ("an expiry without a lease", vec![leased(), op(2, 3, put(2), Written(11))],
            op(20, 21, GET, found(2, 11)), op(20, 21, GET, NotFound)),
        ("an expiry that is undone", vec![leased(), op(11, 12, GET, NotFound)],
            op(13, 14, GET, NotFound), op(13, 14, GET, found_leased(10))),
        ("an expiry despite a renewal", vec![leased(), op(5, 6, renew(true), Renewed)],
            op(14, 15, GET, NotFound), op(13, 14, GET, NotFound)),
        ("the same after an unknown put", vec![unknown(0, LEASED), op(2, 3, GET, found_leased(10)), op(5, 6, renew(false), Renewed)],
            op(14, 15, GET, NotFound), op(13, 14, GET, NotFound)),
        ("an unknown renewal promises nothing", vec![leased(), unknown(5, renew(true))],
            op(9, 10, GET, NotFound), op(8, 9, GET, NotFound)),
        ("a lease that outlives its key", vec![leased(), op(2, 3, put(2), Written(11))],
            op(4, 5, renew(true), Refused), op(4, 5, renew(true), Renewed)),
        ("a lease that the key has lost", vec![leased()],
            op(2, 3, GET, found_leased(10)), op(2, 3, GET, found(1, 10))),
        ("a renewed revision that falls", vec![leased(), op(2, 3, renew(true), Renewed), op(4, 5, GET, found_leased(11))],
            op(6, 7, GET, found_leased(11)), op(6, 7, GET, found_leased(10))),
        ("a revision that a renewal spoils", vec![leased(), op(2, 3, renew(true), Renewed)],
            op(4, 5, put_if(2, &[Revision(seen(1, 10))]), Written(12)),
            op(4, 5, put_if(2, &[Revision(seen(1, 10))]), NotWritten)),
    ] {
        let [good, bad] = [good, bad].map(|ending| [&beginning[..], &[ending]].concat());
        assert_eq!(check(&good), Ok(()), "{what}");
        assert!(check(&bad).is_err_and(|why| why.starts_with("is not linearizable")), "{what}");
    }
}

/// Decides linearizability by trying every order, and every instant for an expiry.
fn has_an_order(state: State, rest: &[&Operation]) -> bool {
    let Some(now) = rest.iter().filter_map(|it| Some(it.returned?.0)).min() else {
        return true;
    };
    let comes_first = |n: usize| {
        let others = [&rest[..n], &rest[n + 1..]].concat();
        let after = state.after(rest[n]).filter(|_| rest[n].called <= now);
        after.is_some_and(|after| has_an_order(after, &others))
    };
    let expired = state.expired(now);
    (0..rest.len()).any(comes_first) || expired.is_some_and(|state| has_an_order(state, rest))
}

#[test]
fn search_agrees_with_brute_force() {
    let mut rng = SmallRng::seed_from_u64(1);
    let mut good = 0;
    for _ in 0..3_000 {
        let draw = |n: u64| {
            let (called_s, other) = (rng.random_range(3 * n..3 * n + 6), rng.random_range(1..=n));
            let written = Written(n + rng.random_range(0..3));
            let choices = [
                (GET, NotFound),
                (GET, found(other, other + 1)),
                (if n == 1 { LEASED } else { put(n) }, written),
                (DELETE, written),
                (put_if(n, &[Absent]), NotWritten),
                (put_if(n, &[Value(other), Absent]), written),
                (renew(false), Renewed),
            ];
            let (request, response) = choices.choose(&mut rng).unwrap().clone();
            match rng.random_bool(0.4) {
                true => unknown(called_s, request),
                false => op(
                    called_s,
                    called_s + rng.random_range(0..8),
                    request,
                    response,
                ),
            }
        };
        let history: Vec<Operation> = (1..=6).map(draw).collect();
        let expected = has_an_order(State::default(), &Vec::from_iter(&history));
        assert_eq!(
            linearize(&history, STEPS_MAX).is_ok(),
            expected,
            "{history:#?}"
        );
        good += usize::from(expected);
    }
    assert!((500..2_500).contains(&good), "one verdict is rare: {good}");
}

#[test]
fn unknown_outcomes_keep_the_search_small() {
    let mut history: Vec<Operation> = (100..140).map(|value| unknown(0, put(value))).collect();
    history.extend((1..=10).map(|n| op(2 * n, 2 * n + 1, put(n), Written(n))));
    history.push(op(30, 31, GET, found(9, 9)));
    let impasse = linearize(&history, 50_000).unwrap_err();
    assert_eq!((impasse.at, impasse.gave_up), (50, false));
}

#[test]
fn exhausted_search_is_undecided() {
    let history: Vec<Operation> = (0..6).map(|_| op(0, 1, GET, NotFound)).collect();
    assert_eq!(check(&history), Ok(()));
    let impasse = linearize(&history, 100).unwrap_err();
    assert!(explain(&history, &impasse).starts_with("is undecided"));
}

#[test]
fn violation_lists_the_related_operations() {
    let history = [
        op(0, 1, LEASED, Written(10)),
        unknown(2, put_if(2, &[Value(1), Absent])),
        unknown(3, GET),
        op(4, 5, GET, NotFound),
        op(6, 7, DELETE, NotWritten),
    ];
    let shown = "is not linearizable: no order explains the marked operation
    0.000000 to 1.000000 w1a: put 1 under lease 7 of 10s: written at revision 10
    2.000000 on w1a: put 2 if it is 1 or absent: unknown
  > 4.000000 to 5.000000 w1a: get: not found
    before it returned, the key was 1 at revision 10 under lease 7 until 10.000000";
    assert_eq!(check(&history), Err(shown.into()));
}
