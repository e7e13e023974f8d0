//! A sole survivor is recovered, members of the old group return, and the group grows back to three.

use std::assert_matches;

use pg_witness::disk::{self, Backup, Disk, HardState};
use pg_witness::driver::recover::{self, Refusal};
use pg_witness::reactor::simulated::{self, network};
use pysyncobj::ids::Term;
use rand::RngExt as _;

use super::super::releases::seconds;
use super::super::{Measured, Rows, World};
use super::{Cluster, Host};
use crate::oracle::{Violation, ensure};

/// A term above that of any recovered group in these scripts.
const HIGH_TERM: u64 = 5_000_000;

/// The event that follows the loss of the two other hosts. They have the longer log and the higher term.
#[derive(Debug, Clone, Copy)]
enum Event {
    /// Both return, and reach the new group.
    PairReturns,
    /// Both return during a partition and commit, before they reach the new group.
    PairCommits,
    /// Both are rebuilt and join, and then the old disk of one returns to its host.
    OldDiskReturns,
    /// The old disk returns after a second recovery from it, during a partition.
    IndependentRecovery,
    /// The command is killed at each call to the disk.
    Killed,
}

impl World {
    pub(in crate::world::script) fn forced_recovery(
        &mut self,
        mut rows: Rows,
    ) -> Result<Measured, Violation> {
        use Event::{IndependentRecovery, Killed, OldDiskReturns, PairCommits, PairReturns};
        let event = rows.pick(&[
            PairReturns,
            PairCommits,
            OldDiskReturns,
            IndependentRecovery,
            Killed,
        ]);
        let first = rows.pick(&[0, 1, 2]);
        let cluster = self.start_cluster()?;
        let [survivor, one, other] = [0, 1, 2].map(|n| &cluster.hosts[(first + n) % 3]);
        let row = self.begin_row(format!("{event:?}, survivor {}", survivor.name));
        let old_disk = self.outlive(survivor, [one, other])?;
        if matches!(event, Killed) {
            self.kill_at_each_call(&cluster, survivor)?;
        }
        let began = simulated::passed();
        self.recover_alone(&cluster, survivor)?;
        self.promote_confirmed_primary(survivor)?;
        let time = simulated::passed() - began;
        match event {
            PairReturns | Killed => self.return_as_pair(survivor, [one, other], false)?,
            PairCommits => self.return_as_pair(survivor, [one, other], true)?,
            OldDiskReturns | IndependentRecovery => {
                for host in [one, other] {
                    host.disk.wipe();
                    self.start_host(host);
                }
                self.await_three(&cluster)?;
                self.stop_host(one, true);
                one.disk.restore(&old_disk);
                if matches!(event, IndependentRecovery) {
                    self.set_partition(one, &[survivor, other], true);
                    ensure(self.run_recover(one).is_ok(), || {
                        "no second recovery".into()
                    })?;
                    network::heal();
                }
                self.return_to_member_address(one, [survivor, other])?;
            }
        }
        for host in [one, other]
            .into_iter()
            .filter(|it| it.value("new").is_none())
        {
            self.run_reset(host);
        }
        self.await_three(&cluster)?;
        self.check_tolerates_loss_of(&cluster, survivor, one)?;
        Ok(Measured {
            row,
            time,
            witness_led: 0,
        })
    }

    /// Stops the survivor, lets the `pair` continue without it, and then stops that too. Returns the
    /// disk of the first of them.
    fn outlive(&mut self, survivor: &Host, pair: [&Host; 2]) -> Result<Backup, Violation> {
        self.stop_host(survivor, true);
        self.pass(seconds(10))?;
        let is_written = (0..20).all(|n| self.put(pair[0], "old", &n.to_string()));
        ensure(is_written, || "the old group does not commit".into())?;
        let refusal = self.run_recover(survivor);
        ensure(matches!(refusal, Err(Refusal::Quorum(_))), || {
            format!("S28: beside a quorum, recover ends with {refusal:?}")
        })?;
        for host in pair {
            self.stop_host(host, true);
            self.offline(host, async |config, worker| {
                let opened = Disk::open_readable(&config.data_dir, worker, |_| Ok(()));
                let (disk, found) = opened.await.unwrap();
                let state = HardState {
                    term: Term::new(HIGH_TERM).unwrap(),
                    voted_for: Some(config.self_addr.clone()),
                    committed: false,
                    ..found.hard_state.unwrap()
                };
                disk.save_hard_state(state).await.unwrap();
                disk.close().await.unwrap();
            });
        }
        Ok(pair[0].disk.backup())
    }

    fn recover_alone(&mut self, cluster: &Cluster, survivor: &Host) -> Result<(), Violation> {
        let result = self.run_recover(survivor);
        ensure(result.is_ok(), || format!("S28: recover fails: {result:?}"))?;
        self.start_host(survivor);
        self.expect(10, "the survivor leads", || survivor.is_ready())?;
        ensure(self.put(survivor, "new", "1"), || {
            "S28: the survivor cannot commit".into()
        })?;
        cluster.check_keys(survivor)
    }

    /// After each kill, the old log is in place or archived, the member starts, and a repeated
    /// recovery succeeds.
    fn kill_at_each_call(&mut self, cluster: &Cluster, host: &Host) -> Result<(), Violation> {
        let (before, keys) = (host.disk.backup(), self.registry.keys().to_vec());
        let last_entries = move |world: &mut Self| {
            let keys = keys.clone();
            world.offline(host, async move |config, worker| {
                let mut archived = config.clone();
                archived.data_dir.push("stale-generation-0");
                let mut found = Vec::new();
                for config in [config, &archived] {
                    let inspection = recover::inspect(config, &keys, worker).await;
                    found.push(inspection.ok().map(|it| it.saved.last()));
                }
                assert_matches!(disk::read_only(worker, &config.data_dir), Ok(Ok(Some(_))));
                found
            })
        };
        let old = last_entries(self)[0];
        for calls in 0.. {
            host.disk.fail_after(calls);
            let is_complete = self.run_recover(host).is_ok();
            host.disk.heal();
            if self.rng.random() {
                host.disk.power_cut();
            }
            let found = last_entries(self);
            ensure(found.contains(&old), || {
                format!("S28: after {calls} calls the old log {old:?} is lost: {found:?}")
            })?;
            self.start_host(host);
            self.pass(seconds(2))?;
            self.stop_host(host, false);
            self.recover_alone(cluster, host)?;
            self.promote_confirmed_primary(host)?;
            self.stop_host(host, false);
            host.disk.restore(&before);
            if is_complete {
                return ensure(calls > 50, || {
                    format!("only {calls} calls were interrupted")
                });
            }
        }
        Ok(())
    }

    fn set_partition(&mut self, host: &Host, others: &[&Host], is_cut: bool) {
        for other in others {
            network::set_line(host.ip(), other.ip(), |line| line.cut = is_cut);
            network::set_line(other.ip(), host.ip(), |line| line.cut = is_cut);
        }
    }

    fn return_as_pair(
        &mut self,
        new: &Host,
        pair: [&Host; 2],
        commits: bool,
    ) -> Result<(), Violation> {
        self.set_partition(new, &pair, commits);
        pair.iter().for_each(|host| self.start_host(host));
        if commits {
            self.expect(30, "the old pair has a quorum", || pair[0].is_ready())?;
            ensure(self.put(pair[0], "old", "again"), || {
                "the old pair does not commit".into()
            })?;
            network::heal();
        }
        self.pass(seconds(30))?;
        self.check_unaffected(new, pair[0], 1)?;
        // The old members remember their replacement when they no longer reach the new group.
        self.set_partition(new, &pair, true);
        for host in pair {
            self.stop_host(host, true);
            self.start_host(host);
        }
        self.pass(seconds(20))?;
        let reasons = pair.map(Host::reason);
        ensure(
            reasons == [Some("replaced"); 2] && !self.put(pair[0], "old", "last"),
            || format!("S28: the old pair has not stopped voting: {reasons:?}"),
        )?;
        network::heal();
        Ok(())
    }

    /// Starts `old` at the address of a member of the new `group`, whose quorum must not include it.
    fn return_to_member_address(&mut self, old: &Host, group: [&Host; 2]) -> Result<(), Violation> {
        self.start_host(old);
        self.pass(seconds(30))?;
        self.check_unaffected(group[0], old, 3)?;
        self.stop_host(group[1], true);
        self.pass(seconds(40))?;
        ensure(!self.put(group[0], "new", "with an old vote"), || {
            "S28: an old member is part of the new group's quorum".into()
        })?;
        self.start_host(group[1]);
        self.expect(30, "the quorum returns", || {
            group.iter().all(|it| it.is_ready())
        })
    }

    fn check_unaffected(
        &mut self,
        new: &Host,
        old: &Host,
        members: usize,
    ) -> Result<(), Violation> {
        let is_separate = new.value("old").is_none() && old.value("new").is_none();
        let commits = new.value("new").is_some() && self.put(new, "new", "2");
        ensure(
            is_separate && commits && new.members().len() == members,
            || format!("S28: {} has entered or overwritten the new group", old.name),
        )?;
        let (status, address) = (self.status_of(new), old.config.self_addr.as_str());
        let is_reported = status["notes"].as_array().unwrap().iter().any(|note| {
            let is_alarm = note["reason"] == "old-member" && note["level"] == "alarm";
            is_alarm && note["text"].as_str().unwrap().contains(address)
        });
        ensure(is_reported, || {
            format!("S28: no alarm about {address}: {}", status["notes"])
        })
    }

    fn await_three(&mut self, cluster: &Cluster) -> Result<(), Violation> {
        let has_joined =
            |it: &Host| it.is_ready() && it.members().len() == 3 && it.value("new").is_some();
        self.expect(40, "all three hosts vote in the new group", || {
            cluster.hosts.iter().all(has_joined)
        })
    }

    fn check_tolerates_loss_of(
        &mut self,
        cluster: &Cluster,
        lost: &Host,
        other: &Host,
    ) -> Result<(), Violation> {
        self.stop_host(lost, true);
        self.pass(seconds(10))?;
        ensure(self.put(other, "new", "3"), || {
            "S28: the new group does not survive the loss of its first member".into()
        })?;
        cluster.check_keys(other)
    }
}
