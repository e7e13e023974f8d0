//! Tests of the store and the speculative store through their interfaces.
//! `tests/integration/kv_differential.rs` shows that the rules are Python's. Here is what Python
//! does not have: ages, refusal of poison, order.

use std::assert_matches;

use pysyncobj::value::Str;

use super::*;
use crate::kv::{ProposalError, SpeculativeStore, call_of};

mod quota;

const TTL: Duration = Duration::from_secs(30);

fn str(text: &str) -> Value {
    Value::Str(text.into())
}

fn dict(pairs: &[(&str, Value)]) -> Value {
    let pair = |(key, value): &(&str, Value)| (str(key), value.clone());
    Value::Dict(pairs.iter().map(pair).collect())
}

/// A value as Patroni writes it (spec 6.3).
fn patroni_value(value: &str, updated: f64, ttl: Option<f64>) -> Value {
    let mut pairs = vec![
        ("value", str(value)),
        ("updated", Value::Float(updated)),
        ("created", Value::Float(updated)),
    ];
    pairs.extend(ttl.map(|ttl| ("expire", Value::Float(updated + ttl))));
    dict(&pairs)
}

fn call(function: i64, args: &[Value], kwargs: &[(&str, Value)]) -> Call {
    Call {
        function: Value::Int(function),
        args: args.to_vec(),
        kwargs: kwargs.iter().map(|(k, v)| (str(k), v.clone())).collect(),
    }
}

fn set(key: &str, value: Value) -> Call {
    call(2, &[str(key), value], &[])
}

fn lock(updated: f64) -> Call {
    set("/s/b/leader", patroni_value("a", updated, Some(30.0)))
}

/// The first write of a cluster waits for an election.
#[test]
fn a_write_that_was_held_up_shows_no_clock() {
    let (start, mut index) = (Instant::now(), LogIndex::FIRST);
    let mut store = Store::new(start);
    // Written at, applied at, in seconds.
    for (written, applied, is_confirmed) in [
        (0, 5, false),
        (15, 15, false),
        (25, 25, true),
        (3_635, 35, false),
        (3_645, 45, true),
    ] {
        (0..=applied).for_each(|second| store.tick(start + Duration::from_secs(second)));
        let now = start + Duration::from_secs(applied);
        index = index.next();
        store.apply(index, &lock(f64::from(written)), now);
        let life = store
            .lifetimes(now, Duration::from_secs(applied))
            .next()
            .unwrap();
        assert_eq!(life.is_clock_confirmed, is_confirmed, "{written}");
    }
}

/// A store with its log index and a simulated clock.
struct Bench {
    store: Store,
    index: LogIndex,
    now: Instant,
}

impl Bench {
    fn new() -> Self {
        let now = Instant::now();
        let (store, index) = (Store::new(now), LogIndex::FIRST);
        Self { store, index, now }
    }

    fn apply(&mut self, call: &Call) -> Applied {
        self.index = self.index.next();
        self.store.apply(self.index, call, self.now)
    }

    /// Advances the clock in steps, as a running process sees it.
    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now = end.min(self.now + Duration::from_millis(100));
            self.store.tick(self.now);
        }
    }

    fn due(&self) -> Vec<String> {
        let due = self.store.due(self.now);
        due.map(|write| self.expiry(write))
            .map(|call| call.args[0].as_str().unwrap().to_owned())
            .collect()
    }

    fn next_due(&self) -> Option<Instant> {
        self.store.next_due(self.now, |_| false)
    }

    fn keys(&self) -> Vec<&str> {
        let keys = self.store.iter();
        keys.map(|(key, _)| key.as_str().unwrap()).collect()
    }

    /// The expiry of a write, decoded from its command.
    fn expiry(&self, write: ExpiringWrite) -> Call {
        let command = self.store.expire_command(write).unwrap();
        call_of(&command).unwrap().unwrap()
    }

    /// The only expired write.
    fn only_due(&self) -> ExpiringWrite {
        let due: Vec<_> = self.store.due(self.now).collect();
        assert_eq!(due.len(), 1);
        due[0]
    }
}

/// S8: the lock expires exactly after its TTL by our clock, whatever the writer's clock
/// says, and `next_due` announces it.
#[test]
fn expires_by_monotonic_age() {
    for writers_clock in [0.0, 1.7e9, 4e9] {
        let mut bench = Bench::new();
        bench.apply(&lock(writers_clock));
        let due = bench.now + TTL;
        assert_eq!(bench.next_due(), Some(due));
        bench.pass(TTL - Duration::from_millis(1));
        assert!(bench.due().is_empty());
        assert_eq!(bench.next_due(), Some(due));
        bench.pass(Duration::from_millis(1));
        assert_eq!(bench.due(), ["/s/b/leader"]);
        assert_eq!(bench.next_due(), Some(bench.now));

        let expiry = bench.expiry(bench.only_due());
        let applied = bench.apply(&expiry);
        assert_matches!(applied.change, Change::Expired(key) if key.as_str() == Some("/s/b/leader"));
        assert!(applied.poison.is_none() && bench.store.is_empty());
        assert_eq!(bench.next_due(), None);
    }
}

/// S8: a refresh resets the age and voids an expiry that is in flight.
#[test]
fn a_refresh_beats_the_expiry_in_flight() {
    let mut bench = Bench::new();
    bench.apply(&lock(100.0));
    bench.pass(TTL);
    let expiry = bench.expiry(bench.only_due());
    let mut refresh = lock(100.0);
    refresh.args[1] = dict(&[
        ("value", str("a")),
        ("updated", Value::Float(110.0)),
        ("created", Value::Float(100.0)),
        ("expire", Value::Float(140.0)),
    ]);
    bench.apply(&refresh);
    assert_matches!(bench.apply(&expiry).change, Change::Nothing);
    bench.pass(TTL - Duration::from_millis(1));
    assert!(bench.due().is_empty());
}

/// S8: writing an identical value again (a client's retry) keeps its age.
#[test]
fn an_identical_value_keeps_its_age() {
    let mut bench = Bench::new();
    bench.apply(&lock(100.0));
    bench.pass(TTL / 2);
    assert_matches!(bench.apply(&lock(100.0)).change, Change::Set(_));
    bench.pass(TTL / 2);
    assert_eq!(bench.due(), ["/s/b/leader"]);
    let due = bench.only_due();
    bench.apply(&lock(100.0));
    assert_eq!(bench.only_due(), due, "still the same write");
}

/// S8: the ages of a loaded state start at zero, whatever its timestamps.
#[test]
fn a_restart_starts_the_age_anew() {
    let mut bench = Bench::new();
    bench.apply(&lock(100.0));
    bench.pass(TTL);
    let pairs: Vec<_> = bench
        .store
        .iter()
        .map(|(k, v)| (k.clone(), v.clone()))
        .collect();
    bench.store = Store::load(pairs, bench.now);
    assert!(bench.due().is_empty());
    bench.pass(TTL);
    assert_eq!(bench.due(), ["/s/b/leader"]);
}

/// S8: a process that was stopped does not expire keys whose refresh it could not
/// receive.
#[test]
fn a_stall_is_no_age() {
    let mut bench = Bench::new();
    bench.apply(&lock(100.0));
    bench.now += 10 * TTL;
    assert!(bench.due().is_empty());
    bench.store.tick(bench.now);
    bench.pass(TTL - Duration::from_millis(1001));
    assert!(bench.due().is_empty());
    bench.pass(Duration::from_millis(1));
    assert_eq!(bench.due(), ["/s/b/leader"]);
}

/// S8: keys without a TTL or with a malformed one do not expire.
#[test]
fn nonsense_does_not_expire() {
    let mut bench = Bench::new();
    bench.apply(&set("config", patroni_value("{}", 100.0, None)));
    for (key, ttl) in [
        ("nan", f64::NAN),
        ("inf", f64::INFINITY),
        ("past", -5.0),
        ("zero", 0.0),
    ] {
        bench.apply(&set(key, patroni_value("x", 100.0, Some(ttl))));
    }
    bench.pass(Duration::from_secs(600));
    assert!(bench.due().is_empty());
    assert_eq!(bench.next_due(), None);
}

/// S8: an expired write can be distinguished from a later write of the same key.
#[test]
fn an_overwrite_is_a_new_write() {
    let mut bench = Bench::new();
    bench.apply(&lock(100.0));
    bench.apply(&set(
        "/s/b/members/a",
        patroni_value("{}", 100.0, Some(30.0)),
    ));
    assert_eq!(bench.store.due(bench.now).count(), 0);
    bench.pass(TTL);
    let first: Vec<_> = bench.store.due(bench.now).collect();
    assert_eq!(bench.due(), ["/s/b/leader", "/s/b/members/a"]);
    assert_eq!(
        bench.store.next_due(bench.now, |w| first.contains(&w)),
        None
    );
    // An overwrite starts a new lifetime, and so does a write after a delete.
    bench.apply(&lock(130.0));
    bench.apply(&call(0, &[str("/s/b/members/a")], &[]));
    bench.apply(&set(
        "/s/b/members/a",
        patroni_value("{}", 100.0, Some(30.0)),
    ));
    for old in &first {
        assert!(bench.store.expire_command(*old).is_none(), "stored no more");
    }
    let next = bench.store.next_due(bench.now, |w| first.contains(&w));
    assert_eq!(next, Some(bench.now + TTL));
    bench.pass(TTL);
    let second: Vec<_> = bench.store.due(bench.now).collect();
    assert_eq!(bench.due(), ["/s/b/leader", "/s/b/members/a"]);
    assert!(second.iter().all(|write| !first.contains(write)));
}

/// H1: a retried `cancel_initialization` is applied as False, and refused as a proposal
/// even while the first one is in flight.
#[test]
fn poison_changes_nothing_and_is_refused() {
    let mut bench = Bench::new();
    bench.apply(&set("/s/b/initialize", patroni_value("1", 100.0, None)));
    let cancel = call(
        0,
        &[str("/s/b/initialize")],
        &[("recursive", Value::Bool(false))],
    );
    let mut speculative = SpeculativeStore::of(&bench.store);
    let (first, second) = (bench.index.next(), bench.index.next().next());
    assert_eq!(speculative.propose(first, &cancel), Ok(()));
    let refused = ProposalError::Poison(Poison::MissingKey);
    assert_eq!(speculative.propose(second, &cancel), Err(refused));

    assert_matches!(&bench.apply(&cancel).change, Change::Deleted(keys) if keys.len() == 1);
    let again = bench.apply(&cancel);
    assert_matches!(again.result, Value::Bool(false));
    assert_matches!(again.change, Change::Nothing);
    assert_eq!(again.poison, Some(Poison::MissingKey));
}

/// S6: a speculative store recreated after a truncation forgets the truncated entries.
#[test]
fn a_speculative_store_is_rebuilt_from_store_and_entries() {
    let bench = Bench::new();
    let (first, second) = (bench.index.next(), bench.index.next().next());
    let delete = call(0, &[str("k")], &[]);
    let mut speculative = SpeculativeStore::of(&bench.store);
    speculative.append(first, &set("k", patroni_value("x", 1.0, None)));
    assert_eq!(speculative.propose(second, &delete), Ok(()));
    speculative = SpeculativeStore::of(&bench.store);
    speculative.append(first, &delete);
    let refused = ProposalError::Poison(Poison::MissingKey);
    assert_eq!(speculative.propose(second, &delete), Err(refused));
}

/// S6: commands whose stored value makes Python fail later are refused as proposals,
/// and applied if they are committed.
#[test]
fn harm_to_python_nodes_is_refused() {
    let number = call(2, &[Value::Int(5), patroni_value("x", 1.0, None)], &[]);
    let bare = set("k", dict(&[("value", str("x"))]));
    let mut odd = patroni_value("x", 1.0, None);
    if let Value::Dict(pairs) = &odd {
        let expire = [(str("expire"), str("soon"))];
        odd = Value::Dict(pairs.iter().cloned().chain(expire).collect());
    }
    let zero = call(
        2,
        &[str("k"), patroni_value("x", 1.0, None)],
        &[("prevIndex", Value::Int(0))],
    );
    let anew = call(
        2,
        &[str("k"), patroni_value("x", 1.0, None)],
        &[("_doApply", Value::None)],
    );
    for (call, poison, keys) in [
        (number, Poison::KeyNotText, 1),
        (bare, Poison::Callback, 1),
        (set("k", odd), Poison::ExpireNotNumber, 1),
        (zero, Poison::AmbiguousIndex, 0),
        (anew, Poison::Reproposes, 0),
    ] {
        let mut bench = Bench::new();
        let mut speculative = SpeculativeStore::of(&bench.store);
        assert_eq!(
            speculative.propose(bench.index.next(), &call),
            Err(ProposalError::Poison(poison))
        );
        assert_eq!(bench.apply(&call).poison, Some(poison));
        assert_eq!(bench.store.len(), keys, "{poison}");
    }
}

/// Spec 7.3: a snapshot has the order of a Python dict.
#[test]
fn order_is_pythons() {
    let mut bench = Bench::new();
    for key in ["a", "b", "c", "a"] {
        bench.apply(&set(key, patroni_value(key, 1.0, None)));
    }
    assert_eq!(bench.keys(), ["a", "b", "c"]);
    bench.apply(&call(0, &[str("a")], &[]));
    bench.apply(&set("a", patroni_value("a", 1.0, None)));
    assert_eq!(bench.keys(), ["b", "c", "a"]);
}

/// The memory count follows every change and returns to zero.
#[test]
fn bytes_are_measured() {
    let mut bench = Bench::new();
    bench.apply(&set("a", patroni_value(&"x".repeat(10_000), 1.0, None)));
    let big = bench.store.bytes();
    assert!((10_000..11_000).contains(&big), "{big}");
    bench.apply(&set("a", patroni_value("x", 1.0, None)));
    assert!(bench.store.bytes() < 1000);
    bench.apply(&set("b", patroni_value("x", 1.0, None)));
    bench.apply(&call(0, &[str("")], &[("recursive", Value::Int(1))]));
    assert_eq!(bench.store.bytes(), 0);
}

/// H6: text iterates by character, lone surrogates included.
#[test]
fn text_iterates_by_character() {
    let text = Str::from_checked(b"a\xc3\xa9\xed\xa0\x80\xf0\x9f\x90\x98");
    let command = Value::Tuple([Value::Int(2), Value::Str(text)].into());
    let call = Call::from_command(&command).unwrap();
    let widths = call.args.iter().map(|c| match c {
        Value::Str(c) => c.as_bytes().len(),
        _ => 0,
    });
    assert_eq!(widths.collect::<Vec<_>>(), [1, 2, 3, 4]);
}

/// S9: a condition on a hostile value takes neither quadratic nor exponential time.
#[test]
fn hostile_conditions_end() {
    let reversed = |pairs: &[(Value, Value)]| Value::Dict(pairs.iter().rev().cloned().collect());
    let ordered = |pairs: &[(Value, Value)]| Value::Dict(pairs.into());
    let many: Vec<_> = (0..100_000).map(|i| (Value::Int(i), Value::None)).collect();
    let (mut one, mut other) = (Value::None, Value::None);
    for _ in 0..crate::util::limits::PICKLE_DEPTH_MAX {
        one = ordered(&[(str("x"), one), (str("y"), Value::Int(1))]);
        other = reversed(&[(str("x"), other), (str("y"), Value::Int(1))]);
    }
    for (stored, wanted) in [(ordered(&many), reversed(&many)), (one, other)] {
        let mut bench = Bench::new();
        let created = ("created", Value::Int(1));
        bench.apply(&set("k", dict(&[("value", stored), created])));
        let condition = call(0, &[str("k")], &[("prevValue", wanted)]);
        assert_matches!(bench.apply(&condition).change, Change::Deleted(_));
    }
}

/// The CPU time of this thread, which other processes do not affect.
fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(
        time.tv_sec.try_into().unwrap(),
        time.tv_nsec.try_into().unwrap(),
    )
}

/// CPU time of 500 writes in a store with `keys` keys, the best of three.
fn time_of_writes(keys: usize) -> Duration {
    let name = |n: usize| format!("/s/b/{n}");
    let mut bench = Bench::new();
    let pairs = (0..keys).map(|n| (str(&name(n)), patroni_value("x", 1.0, Some(30.0))));
    bench.store = Store::load(pairs, bench.now);
    let calls: Vec<_> = (keys - 500..keys)
        .map(|n| set(&name(n), patroni_value("y", 2.0, Some(30.0))))
        .collect();
    let mut time = || {
        let began = cpu_time();
        for call in &calls {
            assert_matches!(bench.apply(call).change, Change::Set(_));
            assert!(bench.next_due().is_some());
        }
        cpu_time() - began
    };
    (0..3).map(|_| time()).min().unwrap()
}

#[test]
fn a_write_costs_the_same_at_any_size() {
    let (few, many) = (time_of_writes(500), time_of_writes(25_000));
    println!("500 writes at 500 keys {few:?}, at 25,000 {many:?}");
    assert!(many < few * 10, "{many:?} against {few:?}");
}
