//! S25: tests the verdict under faults that random runs lack. Also runs the commands that the
//! status offers, and checks its predictions for the failure of another host or link.

use std::time::Duration;

use pg_witness::transport::utility_client::ask_for_change;
use pysyncobj::address::Address;
use pysyncobj::utility::{MemberTarget, UtilityRequest};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use serde_json::Value as Json;

use super::troubles::Trouble;
use super::{Measured, Role, Rows, World};
use crate::oracle::{Violation, ensure};
use crate::patroni::TTL;
use crate::world::answer::{GRACE, Told, broken};
use crate::{ha, journal};

/// The ranges of sync latency, in seconds, that make the witness lag.
const BEHIND_SYNCS_S: [[u64; 2]; 6] = [[1, 15], [9, 9], [6, 6], [3, 3], [0, 5], [12, 12]];

/// The number of seconds for which the verdict is polled.
const BEHIND_ASKED_S: u32 = 120;

impl World {
    /// Checks that the verdict blames only the witness's slow disk. Measures how long it is not
    /// "yes".
    pub(super) fn behind(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        self.registry.ha.is_on.set(true);
        let [least, most] = rows.pick(&BEHIND_SYNCS_S).map(Duration::from_secs);
        let roles = self.stage(rows.pick(&[Role::Primary, Role::Standby]))?;
        let row = self.begin_row(format!("syncs of {least:?} to {most:?}"));
        let disk = self.members[roles[Role::Witness]].disk().unwrap();
        disk.set_delay(least, most);
        let (second, mut time) = (Duration::from_secs(1), Duration::ZERO);
        for _ in 0..BEHIND_ASKED_S {
            self.pass(second)?;
            let told = self.ask_witness(&row)?;
            let blames_itself = ["slow-disk", "store-behind", "no-vote"].contains(&told.reason());
            if told.answer() != "yes" {
                time += second;
            }
            if told.answer() != "yes" && !blames_itself || journal::end().contains("outlive") {
                return Err(broken(&row, "it blames others"));
            }
        }
        Ok(Measured {
            row,
            time,
            witness_led: 0,
        })
    }

    /// Measures the failover time. The row states the verdict and the outcome.
    pub(super) fn answer(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        self.registry.ha.is_on.set(true);
        let (first, leader) = (rows.pick(&Trouble::ALL), rows.pick(&Role::ALL));
        // The first rows have a single fault and no random variation.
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

        let mut told = self.ask_witness(&row)?;
        if !told.commands().is_empty() && (is_plain || self.rng.random_bool(0.5)) {
            let (was_yes, members) = (told.answer() == "yes", self.living_members());
            for command in told.commands() {
                self.paste(&command).map_err(|what| broken(&row, &what))?;
            }
            self.pass_unchanged()?;
            told = self.ask_witness(&row)?;
            let is_copy = first == Trouble::CopiedFile && told.0["raft"]["votes"] == true;
            if self.living_members() != members || is_copy || was_yes && told.answer() != "yes" {
                return Err(broken(&row, "the remedy has done harm"));
            }
        }
        if !is_plain && self.rng.random_bool(0.3) && self.try_what_if(&told, &row)? {
            return Ok(Measured {
                row: "another failure is as foreseen".into(),
                time: Duration::ZERO,
                witness_led: 0,
            });
        }
        self.try_failover(&told, &row)
    }

    /// Returns the running members that all running data nodes list.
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

    /// Runs a command exactly as printed.
    fn paste(&mut self, command: &str) -> Result<(), String> {
        journal::write(&format!("WORLD the operator runs: {command}"));
        let (witness, ha) = (self.witness(), self.registry.ha.clone());
        let words = command.replace("patronictl -c /etc/patroni/config.yml", "patronictl");
        match *words.split(' ').collect::<Vec<_>>() {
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
                "--quiet",
                "-s",
                "synchronous_mode_strict=false",
            ] => ha.is_strict.set(false),
            [
                "sed",
                ..,
                "patronictl",
                "reload",
                "--force",
                "--",
                "orders",
                name,
            ] => {
                let mut hosts = self.servers().map(|n| self.members[n].host());
                let host = hosts.find(|it| ha::name(*it) == name).ok_or(command)?;
                ha.server(host).nofailover = false;
            }
            // The model promotes any standby that may race, so a forced failover adds nothing.
            ["patronictl", "failover", "orders", "--force", _] if self.primary().is_none() => {}
            _ => return Err(format!("it offers {command}")),
        }
        Ok(())
    }

    /// Fails another host or link, and checks the predicted effect on the primary. Returns `false`
    /// if the status has no such prediction.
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
