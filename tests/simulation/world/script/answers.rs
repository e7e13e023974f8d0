//! S25: the answer is true. Amid one or two troubles, or after they have ended, the witness is asked; what
//! it says is held against the world; an operator may paste the commands that it offers; and then the
//! primary's machine dies, or another machine or line of which it has said what would follow.

use std::time::Duration;

use pg_witness::address::Address;
use pg_witness::links::utility_client::ask_for_change;
use pg_witness::reactor::simulated::{self, network};
use pg_witness::status::{json, what_if};
use pg_witness::wire::utility::{MemberTarget, UtilityRequest};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use serde_json::Value as Json;

use super::troubles::Trouble;
use super::{Measured, Role, Rows, World};
use crate::oracle::{Violation, ensure};
use crate::patroni::TTL;
use crate::{ha, journal};

/// A yes comes true within the `ttl` and so much.
const GRACE: Duration = Duration::from_secs(10);

/// For how many seconds the world has been as it is when the witness is asked. It learns of a change by
/// keys that are written every ten seconds, and by three probes.
const UNCHANGED_S: std::ops::Range<u64> = 35..130;

/// What the witness has said, as `/status.json` has its cluster.
struct Told(Json);

impl Told {
    fn answer(&self) -> &str {
        self.0["failover"]["answer"].as_str().unwrap()
    }

    /// The answer and the notes.
    fn statements(&self) -> impl Iterator<Item = &Json> {
        let notes = self.0["notes"].as_array().unwrap().iter();
        let notes = notes.filter(|note| note["level"] != "advice");
        std::iter::once(&self.0["failover"]).chain(notes)
    }

    fn says(&self, words: &str) -> bool {
        self.statements().any(|it| it.to_string().contains(words))
    }

    /// The commands at the ends of its remedies.
    fn commands(&self) -> Vec<String> {
        let remedies = self.statements().filter_map(|it| it["remedy"].as_str());
        let lines =
            remedies.filter_map(|remedy| Some(remedy.split_once("run")?.1.split_once(": ")?.1));
        lines
            .flat_map(|line| line.split(" && "))
            .map(str::to_owned)
            .collect()
    }

    fn of_scope(&self, list: &str) -> &[Json] {
        self.0["postgresql"][0][list]
            .as_array()
            .map_or(&[], Vec::as_slice)
    }
}

impl World {
    /// Measures how long a takeover takes. The row says what was answered, and what came of it.
    pub(super) fn answer(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        self.registry.ha.is_on.set(true);
        let (first, leader) = (rows.pick(&Trouble::ALL), rows.pick(&Role::ALL));
        // The first rows are plain.
        let is_plain = rows.0 == 0;
        let roles = self.stage(leader)?;
        if is_plain && self.registry.patronis.use_names.replace(false) {
            self.pass(GRACE + GRACE)?;
        }
        let second = *Trouble::ALL.choose(&mut self.rng).unwrap();
        let is_storm = first == Trouble::Storm;
        let may_follow = !second.changes_members() && second != Trouble::Storm && !is_storm;
        let has_second = !is_plain && may_follow && self.rng.random_bool(0.5);
        let troubles = [first, if has_second { second } else { Trouble::None }];
        let is_healed =
            is_storm || !is_plain && !first.changes_members() && self.rng.random_bool(0.2);
        let healed = if is_healed { ", healed" } else { "" };
        let row = self.begin_row(format!("{troubles:?}{healed}, {leader:?} leads"));
        for trouble in troubles {
            self.make(trouble, roles)?;
        }
        if !is_storm {
            self.pass_unchanged()?;
        }
        if is_healed {
            self.end_troubles();
            self.pass_unchanged()?;
        }
        let broken = |what: String| Violation::always(format!("S25: {row}: {what}"));
        let mut told = self.ask_witness(&troubles).map_err(broken)?;
        if !told.commands().is_empty() && (is_plain || self.rng.random_bool(0.5)) {
            let (was_yes, members) = (told.answer() == "yes", self.living_members());
            for command in told.commands() {
                self.paste(&command).map_err(broken)?;
            }
            self.pass_unchanged()?;
            told = self.ask_witness(&troubles).map_err(broken)?;
            let is_copy = first == Trouble::CopiedFile && told.0["raft"]["votes"] == true;
            if self.living_members() != members || is_copy || was_yes && told.answer() != "yes" {
                return Err(broken("the remedy has done harm".into()));
            }
        }
        let (what, time) =
            match !is_plain && self.rng.random_bool(0.3) && self.try_what_if(&told, &row)? {
                true => ("another failure is as foreseen".into(), Duration::ZERO),
                false => self.try_failover(&told, &row)?,
            };
        Ok(Measured {
            row: what,
            time,
            witness_led: 0,
        })
    }

    fn pass_unchanged(&mut self) -> Result<(), Violation> {
        let time = Duration::from_secs(self.rng.random_range(UNCHANGED_S));
        self.pass(time)
    }

    fn witness(&self) -> usize {
        self.members.len() - 1
    }

    /// The data nodes whose Patroni runs, or is frozen.
    fn servers(&self) -> impl Iterator<Item = usize> {
        (0..self.witness()).filter(|n| !self.faults.is_down(*n))
    }

    fn server(&self, n: usize) -> ha::Server {
        *self.registry.ha.server(self.members[n].host())
    }

    fn primary(&self) -> Option<usize> {
        let primaries = self.servers().filter(|n| self.server(*n).is_primary);
        primaries.max_by_key(|n| self.server(*n).refreshed)
    }

    /// The members that run, and that all who run list.
    fn living_members(&self) -> Vec<Address> {
        let views: Vec<_> = self
            .servers()
            .filter_map(|n| self.members[n].view())
            .collect();
        let living = self
            .servers()
            .chain([self.witness()])
            .map(|n| self.members[n].address());
        living
            .filter(|it| views.iter().all(|view| view.members.contains(*it)))
            .cloned()
            .collect()
    }

    fn is_cut(&self, one: usize, other: usize) -> bool {
        let mut is_cut = false;
        network::set_line(
            self.members[one].host(),
            self.members[other].host(),
            |line| is_cut = line.cut,
        );
        is_cut
    }

    /// What the witness says, unless the world contradicts it.
    fn ask_witness(&mut self, troubles: &[Trouble]) -> Result<Told, String> {
        let (witness, host) = (self.witness(), self.members[self.witness()].host());
        let member = self
            .registry
            .witness(host)
            .ok_or("the witness does not run")?;
        let prober = self.registry.ha.prober.borrow().upgrade().unwrap();
        let asks = self.nodes.spawn(host, async move {
            member.refresh_peers(1).await;
            let mut cluster = member.condition(&prober.reports(&member.name), prober.fresh());
            what_if::foresee(&mut cluster);
            json::encode(&cluster).unwrap()
        });
        assert!(
            self.nodes
                .run_until(Duration::from_secs(3), || asks.is_finished())
        );
        let told = Told(serde_json::from_slice(&smol::block_on(asks)).unwrap());
        told.statements()
            .for_each(|it| journal::write(&format!("STATUS {it}")));

        let has = |trouble| troubles.contains(&trouble);
        let is_heard = |n: &usize| !self.is_cut(*n, witness) && !has(Trouble::StandbyFrozen);
        let names = self
            .servers()
            .filter(is_heard)
            .map(|n| ha::name(self.members[n].host()));
        let is_gone = |name: String| {
            ["", ","]
                .iter()
                .any(|comma| told.says(&format!("{name}{comma} has been gone")))
        };
        let is_refreshed =
            |n| simulated::passed() - self.server(n).refreshed < Duration::from_secs(12);
        let is_any_cut = [(0, 1), (0, witness), (1, witness)]
            .iter()
            .any(|(a, b)| self.is_cut(*a, *b));
        // As a leader it says "if the others hear each other", unless it knows that they did not.
        let is_hedged = told.0["raft"]["state"] == "leader" && !told.says("not hear");
        // The probe needs one turn after the promotion.
        let is_settled = |n| simulated::passed() - self.server(n).changed > Duration::from_secs(12);
        let has_two = (0..witness).all(|n| self.server(n).is_primary && is_settled(n));
        let has_orphan = has_two
            && has(Trouble::PrimarysPatroniKilled)
            && self.servers().count() == 1
            && self.servers().all(|n| is_heard(&n));
        let is_seen = !has(Trouble::WitnessWiped)
            && !self.registry.patronis.use_names.get()
            && !self.is_cut(0, witness)
            && !self.is_cut(1, witness);
        let has_skew = has(Trouble::PrimarysClockAhead) || has(Trouble::StandbysClockBehind);
        let contradictions = [
            ("a server is gone", names.into_iter().any(is_gone)),
            ("a password is wrong", told.says("password mismatch")),
            (
                "the key is not refreshed",
                told.says("not refreshed") && self.primary().is_some_and(is_refreshed),
            ),
            (
                "one may fail",
                told.0["raft"]["survives-one-more-loss"] == true && is_any_cut && !is_hedged,
            ),
            ("a clock is wrong", told.says("The clock of") && !has_skew),
            (
                "nothing of a second primary",
                has_orphan
                    && is_seen
                    && told.0["raft"]["quorum"] == true
                    && !told.says("a primary")
                    && !told.says("take writes"),
            ),
        ];
        match contradictions.iter().find(|(_, is_so)| *is_so) {
            Some((what, _)) => Err(format!("it says that {what}")),
            None => Ok(told),
        }
    }

    /// The operator runs a command, word for word.
    fn paste(&mut self, command: &str) -> Result<(), String> {
        journal::write(&format!("WORLD the operator runs: {command}"));
        let (witness, ha) = (self.witness(), self.registry.ha.clone());
        match *command.split(' ').collect::<Vec<_>>() {
            ["pg-witness", "raft", verb, asked, about] => {
                let (asked, registry) = (asked.parse().unwrap(), self.registry.clone());
                let about = MemberTarget::Address(about.parse().unwrap());
                let request = if verb == "add" {
                    UtilityRequest::Add
                } else {
                    UtilityRequest::Remove
                };
                let asks = async move {
                    ask_for_change(&asked, registry.keys(), request(about), GRACE).await
                };
                let asks = self.nodes.spawn(self.members[witness].host(), asks);
                self.nodes.run_until(2 * GRACE, || asks.is_finished());
            }
            ["pg-witness", "adopt", "--accept-loss", _] => {
                self.stop(witness, false);
                self.members[witness].is_adopted(&mut self.nodes);
                self.start(witness);
            }
            ["pg-witness", "reset", _] => {
                self.stop(witness, false);
                self.forgets(witness);
                self.members[witness].reset();
                self.start(witness);
            }
            ["patronictl", "resume", "orders"] => ha.is_paused.set(false),
            [
                "patronictl",
                "edit-config",
                "orders",
                "--force",
                "-s",
                "synchronous_mode_strict=false",
            ] => ha.is_strict.set(false),
            _ => return Err(format!("it offers {command}")),
        }
        Ok(())
    }

    /// The primary's machine dies.
    fn try_failover(&mut self, told: &Told, row: &str) -> Result<(String, Duration), Violation> {
        let (answer, sentence) = (told.answer(), &told.0["failover"]["sentence"]);
        let Some(old) = self.primary() else {
            ensure(answer != "yes", || {
                format!("S25: {row}: there is no primary: {sentence}")
            })?;
            return Ok((format!("{answer}, and there is no primary"), Duration::ZERO));
        };
        journal::write("WORLD the primary's machine dies");
        self.stop(old, true);
        let time = self.time_until(TTL + GRACE, |world| world.primary().is_some())?;
        let has_all = self
            .primary()
            .is_some_and(|new| !self.server(new).is_unreplicated);
        let works = has_all && !self.registry.ha.is_strict.get();
        let hides_watchdog =
            told.says("the watchdog of") && self.servers().any(|n| self.server(n).watchdog_failed);
        ensure(answer != "yes" || works || hides_watchdog, || {
            format!("S25: {row}: a wrong yes: {sentence}")
        })?;
        ensure(answer != "no" || !works, || {
            format!("S25: {row}: a wrong no: {sentence}")
        })?;
        Ok(match works {
            true => (format!("{answer}, and the failover works"), time),
            false if answer == "yes" => (
                "yes with a watchdog that is not checked, and fails".into(),
                Duration::ZERO,
            ),
            false => (
                format!("{answer}, and the failover does not work"),
                Duration::ZERO,
            ),
        })
    }

    /// Another machine or a line fails, of which it is said whether the primary stays. Whether there was
    /// one.
    fn try_what_if(&mut self, told: &Told, row: &str) -> Result<bool, Violation> {
        let member = |name: &Json| match name.as_str()? {
            "this witness" => Some(self.witness()),
            name => self
                .servers()
                .find(|n| ha::name(self.members[*n].host()) == name),
        };
        let machines = told.of_scope("machines").iter().skip(1);
        let machines = machines.filter_map(|it| Some((it, [member(&it["name"])?; 2])));
        let lines = told.of_scope("lines").iter();
        let lines = lines
            .filter_map(|it| Some((it, [member(&it["between"][0])?, member(&it["between"][1])?])));
        let stays = |risk: &Json| match risk["what-if"]["outcome"].as_str()? {
            "goes-on" | "writes-wait" => Some(true),
            "failover" => Some(false),
            "outage" => Some(!risk.to_string().contains("demoted")),
            _ => None,
        };
        let foreseen = machines
            .chain(lines)
            .filter_map(|(risk, ends)| Some((risk, ends, stays(risk)?)));
        let foreseen: Vec<_> = foreseen.collect();
        let (Some((risk, [one, other], stays)), Some(primary)) =
            (foreseen.choose(&mut self.rng), self.primary())
        else {
            return Ok(false);
        };
        journal::write(&format!("WORLD {risk}"));
        match one == other {
            true => self.stop(*one, true),
            false => self.set_cut([*one, *other], [true; 2]),
        }
        let watched = TTL + GRACE;
        let stayed = self.time_until(watched, |world| world.primary() != Some(primary))? > watched;
        ensure(stayed == *stays, || {
            format!("S25: {row}: not so: {}", risk["what-if"]["sentence"])
        })?;
        Ok(true)
    }
}
