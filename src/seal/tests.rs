use pysyncobj::value::Str;

use super::*;
use crate::config::seal::derive;
use crate::reactor::Instant;

const PREFIX: &str = "/service/orders/";
const CONFIG: &str = "/service/orders/config";
const FAILSAFE: &str = "/service/orders/failsafe";
const MEMBERS: [&str; 2] = ["/service/orders/members/pg1", "/service/orders/members/pg2"];

fn secrets(names: &[&str]) -> SealSecrets {
    SealSecrets::new(names.iter().copied().map(derive).collect())
}

pub(crate) fn enforcing(names: &[&str]) -> Seal {
    Seal::new(Some(secrets(names)), Some(Retained::new()))
}

fn beginning(names: &[&str]) -> Seal {
    Seal::new(Some(secrets(names)), None)
}

/// The two servers, and the records that both have applied.
struct Cluster {
    servers: [Seal; 2],
    records: BTreeMap<String, Value>,
}

impl Cluster {
    /// Returns a cluster in which both Patronis have written their keys.
    fn running(servers: [Seal; 2]) -> Self {
        let records = BTreeMap::new();
        let mut cluster = Self { servers, records };
        cluster.write(0, CONFIG, Some("first"));
        cluster.write(0, FAILSAFE, Some("{}"));
        (0..2).for_each(|server| cluster.renew(server));
        cluster
    }

    fn store(&self) -> Store {
        let pairs = self.records.iter();
        let pairs = pairs.map(|(key, it)| (Value::Str(Str::from(key.as_str())), it.clone()));
        Store::load(pairs, Instant::now())
    }

    fn put(&mut self, key: &str, value: Option<&str>, seal: Option<String>) {
        let value = value.map_or(Value::None, Value::str);
        let mut record = NewRecord::default().with(Field::Value, value);
        if let Some(seal) = seal {
            record = record.text(Field::Seal, &seal);
        }
        if Key::member(key).is_some() {
            record = record.expiring(1.0, std::time::Duration::from_secs(20));
        }
        self.records.insert(key.into(), record.build());
    }

    fn observe(&mut self, server: usize) -> Vec<(String, Defect)> {
        let (seal, records) = (&mut self.servers[server], self.records.iter());
        let defect = |(key, it): (&String, _)| Some((key.clone(), seal.observe(key, Record(it))?));
        records.filter_map(defect).collect()
    }

    /// A client writes through the port of `server`.
    fn write(&mut self, server: usize, key: &str, value: Option<&str>) {
        self.observe(server);
        let seal = &self.servers[server];
        self.put(key, value, seal.content(key, value).map(|it| seal.of(it)));
        self.observe(server);
    }

    fn renew(&mut self, server: usize) {
        self.write(server, MEMBERS[server], Some("member"));
    }

    /// Returns `true` if the server had a step to take.
    fn step(&mut self, server: usize) -> bool {
        self.observe(server);
        let (seal, store) = (self.servers[server].clone(), self.store());
        match seal.next_step(&store, MEMBERS.iter().all(|it| store.get(it).is_some())) {
            Some(SealStep::Rewrite(it)) => self.put(it.key, it.value, Some(seal.of(it))),
            Some(SealStep::Delete(key)) => drop(self.records.remove(key)),
            Some(SealStep::Enforce) => self.servers[server].enforce(),
            None => return false,
        }
        true
    }

    fn settle(&mut self) {
        let rounds = (0..10).take_while(|_| self.step(0) | self.step(1));
        assert!(rounds.count() < 10, "the servers undo each other's writes");
    }

    /// Returns what Patroni reads, with `None` for a value that makes the read fail.
    fn shown(&mut self, server: usize) -> BTreeMap<String, Option<String>> {
        self.observe(server);
        let store = self.store();
        let value = |it: Value| Record(&it).value().unwrap().to_owned();
        let records = self.servers[server].records(&store, PREFIX);
        records
            .map(|(key, it)| (key.into(), it.map(value)))
            .collect()
    }

    fn config(&mut self, server: usize) -> Option<String> {
        self.shown(server).remove(CONFIG).flatten()
    }

    /// Restarts a server's member with other secrets. Its Patroni then writes its member key again.
    fn restart(&mut self, server: usize, secrets: SealSecrets) {
        self.servers[server] = Seal::new(Some(secrets), self.servers[server].saved().cloned());
        self.renew(server);
    }

    fn assert_nothing_is_hidden(&mut self, config: &str) {
        for server in 0..2 {
            assert_eq!(self.observe(server), []);
            assert_eq!(self.config(server).as_deref(), Some(config));
            assert!(
                MEMBERS
                    .iter()
                    .all(|it| self.shown(server).contains_key(*it))
            );
        }
    }
}

/// A seeded generator of numbers below `limit`.
fn draw(state: &mut u64, limit: usize) -> usize {
    *state = state
        .wrapping_mul(6_364_136_223_846_793_005)
        .wrapping_add(1);
    usize::try_from(*state >> 33).unwrap() % limit
}

/// The forger has seen every record, and writes between any two actions of the servers.
#[test]
fn forger_never_changes_what_a_server_shows() {
    let keys = [
        CONFIG,
        FAILSAFE,
        MEMBERS[0],
        MEMBERS[1],
        "/service/orders/members/",
    ];
    for mut seed in 0..60 {
        let mut cluster = Cluster::running([enforcing(&["a"]), enforcing(&["a"])]);
        let (mut seen, mut edits, mut newest) = (Vec::new(), 0, [0; 2]);
        cluster.write(0, CONFIG, Some("0"));
        cluster.observe(1);
        for _ in 0..60 {
            seen.extend(cluster.records.values().cloned());
            let (key, server) = (keys[draw(&mut seed, keys.len())], draw(&mut seed, 2));
            let old = seen[draw(&mut seed, seen.len())].clone();
            let old_seal = Record(&old).text(Field::Seal).map(String::from);
            match draw(&mut seed, 9) {
                0 => cluster.put(key, Some("forged"), None),
                1 => cluster.put(key, Some("forged"), old_seal),
                2 => cluster.put(key, None, old_seal),
                3 => drop(cluster.records.insert(key.into(), old)),
                4 => drop(cluster.records.remove(key)),
                5 => cluster.restart(server, secrets(&["a"])),
                6 => {
                    edits += 1;
                    cluster.write(server, CONFIG, Some(&edits.to_string()));
                    cluster.observe(1 - server);
                }
                _ => drop(cluster.step(server)),
            }
            for (server, newest) in newest.iter_mut().enumerate() {
                let mut shown = cluster.shown(server);
                let config: u32 = shown.remove(CONFIG).flatten().unwrap().parse().unwrap();
                assert!(
                    config >= *newest && config == edits,
                    "{config} after {newest}"
                );
                *newest = config;
                for (key, value) in shown {
                    let written = if key == FAILSAFE { "{}" } else { "member" };
                    assert!(keys[1..4].contains(&key.as_str()), "{key}");
                    assert_eq!(value.as_deref(), Some(written), "{key}");
                }
            }
        }
        cluster.settle();
        assert_eq!(cluster.store().value(CONFIG), Some(&*edits.to_string()));
    }
}

#[test]
fn each_key_that_patroni_takes_for_a_member_needs_a_seal() {
    for (key, prefix, expected) in [
        (CONFIG, PREFIX, true),
        (FAILSAFE, PREFIX, true),
        (MEMBERS[0], MEMBERS[0], true),
        ("/service/orders/members/", PREFIX, true),
        ("/service/orders/3/members/a", PREFIX, true),
        ("/orders/members/leader", "/orders/", true),
        (
            "/pg-witness/sync-check/members/a.result",
            "/pg-witness/sync-check/",
            true,
        ),
        // The interventions write these on any host.
        ("/service/members/leader", "/service/members/", false),
        ("/service/orders/leader", PREFIX, false),
        ("/service/orders/sync", PREFIX, false),
    ] {
        assert_eq!(needs_seal(key, prefix), expected, "{key}");
        assert!(
            !expected || needs_seal(key, ""),
            "{key} would not be sealed"
        );
    }
}

/// Each order of the servers' commands, and of an edit through a server that lacks the secret.
#[test]
fn seal_is_enforced_only_when_every_key_has_one() {
    for (first, second) in [(0, 1), (1, 0)] {
        let mut cluster = Cluster::running(Default::default());
        cluster.restart(first, secrets(&["a"]));
        for config in ["second", "third"] {
            cluster.write(first, CONFIG, Some(config));
        }
        cluster.settle();
        cluster.write(second, CONFIG, Some("unsealed edit"));
        cluster.restart(second, secrets(&["a"]));
        cluster.settle();
        cluster.assert_nothing_is_hidden("unsealed edit");
        assert!(!cluster.servers.iter().any(Seal::is_enforced));

        cluster.write(second, CONFIG, Some("unsealed edit"));
        let absent = cluster.records.remove(MEMBERS[first]).unwrap();
        cluster.settle();
        assert!(!cluster.servers.iter().any(Seal::is_enforced));
        cluster.records.insert(MEMBERS[first].into(), absent);
        cluster.settle();
        assert!(cluster.servers.iter().all(Seal::is_enforced));
        cluster.assert_nothing_is_hidden("unsealed edit");
    }
}

#[test]
fn servers_with_different_secrets_never_begin_to_enforce() {
    let mut cluster = Cluster::running([beginning(&["a"]), beginning(&["b"])]);
    cluster.settle();
    assert!(!cluster.servers.iter().any(Seal::is_enforced));
    cluster.assert_nothing_is_hidden("first");
}

#[test]
fn value_that_is_only_accepted_is_never_sealed() {
    let mut cluster = Cluster::running([beginning(&["a"]), beginning(&["a"])]);
    for key in [CONFIG, FAILSAFE] {
        cluster.put(key, Some("forged"), None);
    }
    assert!(!cluster.step(0) && !cluster.step(1));
}

#[test]
fn change_of_the_secret_hides_nothing() {
    let mut cluster = Cluster::running([enforcing(&["old"]), enforcing(&["old"])]);
    let before = cluster.records.clone();
    for names in [&["old", "new"][..], &["new"]] {
        for server in 0..2 {
            cluster.restart(server, secrets(names));
            cluster.assert_nothing_is_hidden("first");
            cluster.settle();
        }
    }
    cluster.records = before;
    assert_eq!(cluster.observe(0).len(), 4);
}

#[test]
fn prepared_downgrade_accepts_everything_until_it_is_withdrawn() {
    let mut cluster = Cluster::running([enforcing(&["a"]), enforcing(&["a"])]);
    let open = SealSecrets {
        accepts_unsealed: true,
        ..secrets(&["a"])
    };
    cluster.restart(0, open);
    cluster.settle();
    cluster.servers[1] = Seal::default();
    cluster.write(1, CONFIG, Some("edit"));
    cluster.renew(1);
    cluster.settle();
    cluster.assert_nothing_is_hidden("edit");
    (0..2).for_each(|server| cluster.restart(server, secrets(&["a"])));
    cluster.write(0, CONFIG, Some("edit"));
    cluster.settle();
    assert!(cluster.servers.iter().all(Seal::is_enforced));
}

/// A new server's Patroni can write `bootstrap.dcs` if the forger has deleted `config`.
#[test]
fn server_that_has_retained_nothing_cannot_revert_the_configuration() {
    for edits in 0..2 {
        let mut cluster = Cluster::running([enforcing(&["a"]), enforcing(&["a"])]);
        (0..edits).for_each(|_| cluster.write(0, CONFIG, Some("first")));
        cluster.servers[1].forget();
        cluster.put(CONFIG, Some("forged"), None);
        assert_eq!(cluster.shown(1).get(CONFIG), Some(&None));
        cluster.records.remove(CONFIG);
        cluster.write(1, CONFIG, Some("bootstrap.dcs"));
        assert_eq!(cluster.observe(0), [(CONFIG.into(), Defect::Outdated)]);
        cluster.settle();
        cluster.assert_nothing_is_hidden("first");
    }
}

#[test]
fn removed_configuration_does_not_return() {
    let mut cluster = Cluster::running([enforcing(&["a"]), enforcing(&["a"])]);
    cluster.observe(1);
    cluster.write(0, CONFIG, None);
    // The other server is down until the keys are deleted.
    cluster.records.clear();
    cluster.settle();
    assert_eq!([cluster.shown(0).len(), cluster.shown(1).len()], [0, 0]);
    cluster.write(1, CONFIG, Some("new"));
    (0..2).for_each(|server| cluster.renew(server));
    cluster.assert_nothing_is_hidden("new");
}

/// Stored seals must stay valid in later versions.
#[test]
fn format_of_a_seal_and_of_the_retained_values_is_stable() {
    let mut seal = enforcing(&["a"]);
    let text = seal.of(seal.content(CONFIG, Some("{}")).unwrap());
    assert_eq!(text, "1 oKH++D2OAHnsnPA19gasG3ZGlZFiy578ykUFIKfKBJs");
    let record = NewRecord::new("{}").text(Field::Seal, &text).build();
    assert_eq!(seal.observe(CONFIG, Record(&record)), None);
    let saved = serde_json::to_string(&seal.saved()).unwrap();
    assert_eq!(
        saved,
        r#"{"/service/orders/config":{"serial":1,"value":"{}"}}"#
    );
}
