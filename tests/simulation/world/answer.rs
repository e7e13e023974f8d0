//! S25: the failover verdict is correct. The witness's status is compared with the actual state,
//! and then the primary's host fails.

use std::time::Duration;

use pg_witness::reactor::simulated::{self, network};
use pg_witness::status::json;
use rand::RngExt as _;
use serde_json::Value as Json;

use super::{Measured, World};
use crate::oracle::{Violation, ensure, ensure_data};
use crate::patroni::TTL;
use crate::{ha, journal};

/// After the verdict "yes", a failover must complete within `ttl` plus this time.
pub(super) const GRACE: Duration = Duration::from_secs(10);

/// The seconds without a change before the verdict is requested. The witness detects changes from
/// keys that are written every ten seconds, and from three probes.
const UNCHANGED_S: std::ops::Range<u64> = 35..70;

/// Enough time for one Patroni cycle and one probe.
const LOOP: Duration = Duration::from_secs(12);

/// The witness's report on its cluster in `/status.json`.
pub(super) struct Told(pub(super) Json);

impl Told {
    /// Returns the report on the PostgreSQL cluster of `ha`. The keys of `client` form another
    /// scope.
    fn scope(&self) -> &Json {
        let mut scopes = self.0["postgresql"].as_array().unwrap().iter();
        scopes.find(|it| it["scope"] == "orders").unwrap_or(&self.0)
    }

    pub(super) fn answer(&self) -> &str {
        self.scope()["failover"]["answer"].as_str().unwrap()
    }

    pub(super) fn reason(&self) -> &str {
        self.scope()["failover"]["reason"].as_str().unwrap()
    }

    fn has_not_checked(&self, name: &str) -> bool {
        let mut checks = self.scope()["failover"]["checks"]
            .as_array()
            .into_iter()
            .flatten();
        checks.any(|it| it["name"] == name && it["state"] == "not-checked")
    }

    /// Returns the verdict and the notes.
    fn statements(&self) -> impl Iterator<Item = &Json> {
        let notes = self.0["notes"].as_array().unwrap().iter();
        let is_of_client = |note: &Json| note["text"].as_str().unwrap().starts_with("demo: ");
        let notes = notes.filter(move |note| note["level"] != "advice" && !is_of_client(note));
        std::iter::once(&self.scope()["failover"]).chain(notes)
    }

    fn says(&self, words: &str) -> bool {
        self.statements().any(|it| it.to_string().contains(words))
    }

    /// The commands at the ends of its remedies.
    pub(super) fn commands(&self) -> Vec<String> {
        let remedies = self.statements().filter_map(|it| it["remedy"].as_str());
        let lines =
            remedies.filter_map(|remedy| Some(remedy.split_once("run")?.1.split_once(": ")?.1));
        lines
            .flat_map(|line| line.split(" && "))
            .map(str::to_owned)
            .collect()
    }

    pub(super) fn of_scope(&self, list: &str) -> &[Json] {
        self.scope()[list].as_array().map_or(&[], Vec::as_slice)
    }
}

impl World {
    /// Tests the verdict with the current faults in place, if the witness can be queried.
    pub(super) fn try_answer(&mut self, moment: &str) -> Result<(), Violation> {
        if !self.registry.ha.is_on.get() || !self.can_ask() {
            return Ok(());
        }
        self.pass_unchanged()?;
        if self.can_ask() {
            let told = self.ask_witness(moment)?;
            let measured = self.try_failover(&told, moment)?;
            let row = format!("{moment}: {}", measured.row);
            self.measured.push(Measured { row, ..measured });
        }
        Ok(())
    }

    pub(super) fn pass_unchanged(&mut self) -> Result<(), Violation> {
        let time = Duration::from_secs(self.rng.random_range(UNCHANGED_S));
        self.pass(time)
    }

    /// Returns the index of the witness that is queried.
    pub(super) fn witness(&self) -> usize {
        self.members.len() - 1
    }

    fn can_ask(&self) -> bool {
        let host = self.members[self.witness()].host();
        self.registry.witness(host).is_some() && !self.nodes.is_frozen(host)
    }

    /// The data nodes whose Patroni runs, or is frozen.
    pub(super) fn servers(&self) -> impl Iterator<Item = usize> {
        (0..self.witness()).filter(|n| !self.is_witness(*n) && !self.faults.is_down(*n))
    }

    fn server(&self, n: usize) -> ha::Server {
        *self.registry.ha.server(self.members[n].host())
    }

    pub(super) fn primary(&self) -> Option<usize> {
        let primaries = self.servers().filter(|n| self.server(*n).is_primary);
        primaries.max_by_key(|n| self.server(*n).refreshed)
    }

    /// Returns `true` if the link between two members satisfies `is_so` in either direction.
    fn is_line(&self, ends: [usize; 2], is_so: impl Fn(&network::Line) -> bool) -> bool {
        let [one, other] = ends.map(|n| self.members[n].host());
        let mut found = false;
        for (from, to) in [(one, other), (other, one)] {
            network::set_line(from, to, |line| found |= is_so(line));
        }
        found
    }

    /// Returns `true` if a data node is running and its link to the witness is healthy.
    fn is_heard(&self, n: usize) -> bool {
        let runs = !self.nodes.is_frozen(self.members[n].host()) && !self.members[n].is_dead();
        runs && !self.is_line([n, self.witness()], is_faulty)
    }

    /// Returns the witness's status, or a violation if it contradicts the actual state.
    pub(super) fn ask_witness(&mut self, row: &str) -> Result<Told, Violation> {
        let host = self.members[self.witness()].host();
        let member = self.registry.witness(host);
        let member = member.ok_or_else(|| broken(row, "the witness does not run"))?;
        let prober = self.registry.ha.probers.borrow()[&host].upgrade().unwrap();
        let asks = self.nodes.spawn(host, async move {
            member.refresh_peers(1).await;
            let cluster = member.assess(&prober.reports(&member.name), prober.fresh());
            json::cluster(&cluster)
        });
        let patience = Duration::from_secs(3);
        assert!(self.nodes.run_until(patience, || asks.is_finished()));
        let told = Told(serde_json::from_str(&smol::block_on(asks)).unwrap());
        for statement in told.statements() {
            journal::write(&format!("STATUS {statement}"));
        }
        journal::write(&format!("STATUS {}", told.scope()["writes"]));
        journal::write(&format!("STATUS {}", told.0["raft"]["members"]));
        match self.contradiction(&told) {
            Some(what) => Err(broken(row, &format!("it says that {what}"))),
            None => Ok(told),
        }
    }

    /// Returns a false statement in the status, if any.
    fn contradiction(&self, told: &Told) -> Option<&'static str> {
        let (witness, raft) = (self.witness(), &told.0["raft"]);
        let is_gone = |n: usize| {
            let name = ha::name(self.members[n].host());
            told.says(&format!("{name} has been down"))
        };
        let is_refreshed = |n| simulated::passed() - self.server(n).refreshed < LOOP;
        let mut lines = (0..=witness).flat_map(|one| (0..one).map(move |other| [one, other]));
        let is_any_cut = lines
            .clone()
            .any(|ends| self.is_line(ends, |line| line.cut));
        // As leader, the witness assumes that the others reach each other, unless it knows of a
        // partition.
        let knows_of_cut = ["not hear", "cannot reach each other", "could not reach"]
            .iter()
            .any(|words| told.says(words));
        let is_hedged = raft["state"] == "leader" && !knows_of_cut;
        let is_settled = |n| simulated::passed() - self.server(n).changed > LOOP;
        let has_orphan = (0..witness).any(|n| self.server(n).is_orphan)
            && (0..witness).all(|n| self.server(n).is_primary && is_settled(n) && self.is_heard(n));
        // A wiped witness does not know that server.
        let sees_orphan = has_orphan
            && !self.faults.has_forgotten(witness)
            && !self.registry.patronis.use_names.get()
            && raft["quorum"] == true;
        let has_skew = self
            .members
            .iter()
            .any(|it| simulated::skew(it.host()) != 0);
        let is_held_up = raft["disk"]["slow"] == true
            || lines.any(|ends| self.is_line(ends, is_faulty))
            || !self.servers().all(|n| self.is_heard(n));
        let is_late = told.says("arrive that late") && is_held_up;
        let contradictions = [
            (
                "a server is gone",
                self.servers().any(|n| self.is_heard(n) && is_gone(n)),
            ),
            (
                "writes are down",
                told.scope()["writes"]["reason"] == "no-primary"
                    && self
                        .primary()
                        .is_some_and(|n| is_refreshed(n) && is_settled(n) && self.is_heard(n)),
            ),
            (
                "writes are accepted",
                told.scope()["writes"]["answer"] == "yes"
                    && (0..witness)
                        .all(|n| !self.server(n).is_primary && is_settled(n) && self.is_heard(n)),
            ),
            ("a password is wrong", told.says("password mismatch")),
            (
                "the key is not refreshed",
                told.says("not refreshed") && self.primary().is_some_and(is_refreshed),
            ),
            (
                "one may fail",
                witness == 2 && raft["survives-one-more-loss"] == true && is_any_cut && !is_hedged,
            ),
            (
                "a clock is wrong",
                told.says("The clock of") && !has_skew && !is_late,
            ),
            (
                "nothing of a second primary",
                sees_orphan && !told.says("a primary") && !told.says("accept writes"),
            ),
        ];
        contradictions
            .into_iter()
            .find_map(|(what, is_so)| is_so.then_some(what))
    }

    /// Fails the primary's host and measures the failover time. The row states the verdict and the
    /// outcome.
    pub(super) fn try_failover(&mut self, told: &Told, row: &str) -> Result<Measured, Violation> {
        let (answer, sentence) = (told.answer(), &told.scope()["failover"]["sentence"]);
        let outcome = |what: &str, time| Measured {
            row: format!("{answer}, and {what}"),
            time,
            witness_led: 0,
        };
        let Some(old) = self.primary() else {
            ensure(answer != "yes", || {
                format!("S25: {row}: there is no primary: {sentence}")
            })?;
            return Ok(outcome("there is no primary", Duration::ZERO));
        };
        journal::write("WORLD the primary's machine dies");
        self.stop(old, true);
        let died = simulated::passed();
        let heir = |world: &Self| {
            world
                .primary()
                .filter(|n| world.server(*n).refreshed > died)
        };
        let time = self.time_until(TTL + GRACE, |world| heir(world).is_some())?;
        let has_all = heir(self).is_some_and(|new| self.server(new).can_take_over());
        let works = has_all && !self.registry.ha.is_strict.get();
        let any = |is_so: fn(ha::Server) -> bool| self.servers().any(|n| is_so(self.server(n)));
        let is_marked = told.has_not_checked("eligibility") && any(|it| it.watchdog_failed)
            || told.has_not_checked("liveness") && any(|it| it.is_postmaster_frozen)
            || told.has_not_checked("replay") && any(|it| it.replay_stall.is_some());
        ensure_data(answer != "yes" || works || is_marked, || {
            format!("S25: {row}: a wrong yes: {sentence}")
        })?;
        ensure(answer != "no" || !works, || {
            format!("S25: {row}: a wrong no: {sentence}")
        })?;
        Ok(match works {
            true => outcome("the failover works", time),
            false if answer == "yes" => outcome(
                "a check that was not made would have failed",
                Duration::ZERO,
            ),
            false => outcome("the failover does not work", Duration::ZERO),
        })
    }
}

pub(super) fn broken(row: &str, what: &str) -> Violation {
    Violation::always(format!("S25: {row}: {what}"))
}

fn is_faulty(line: &network::Line) -> bool {
    format!("{line:?}") != format!("{:?}", network::Line::default())
}
