//! Checks whether the witness's vote adds fault tolerance, given its zone and the group's size.
//!
//! A witness in a data node's zone fails together with that node, exactly when its vote is needed.
//! Added to an odd number of members, it increases the quorum without tolerating another failure.
//! Both conditions are derived from the key-value store and the configuration.

use std::collections::BTreeMap;
use std::mem;
use std::rc::Rc;

use pysyncobj::ids::majority_of;

use crate::config::{PlacementConfig, VotePolicy, ZonePolicy};
use crate::failover::{Reason, Remedy, RemedyContext};
use crate::member::{Member, RebuildReason};
use crate::reactor::Instant;
use crate::util::format::in_sentence;
use crate::util::limits::{self, GONE_SERVER_TIME};

/// Whether the witness shares a data node's zone, and whether its vote is needed and allowed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Placement {
    /// The witness's zone.
    pub zone: Option<Rc<str>>,
    /// The known zones of the data nodes, by node name.
    pub zones: BTreeMap<Rc<str>, Rc<str>>,
    /// The data nodes that share the witness's zone.
    sharing: Vec<Rc<str>>,
    /// The reason why the witness must not vote, if any: [`Reason::NeverVotes`] or
    /// [`Reason::SharedZone`].
    pub withheld: Option<Reason>,
    /// The number of other members, if it makes our vote unnecessary (odd and at least three) and
    /// `vote: always` prevents automatic withdrawal.
    needless_among: Option<usize>,
    /// `true` if the witness has `vote: never` but is still a member, and so counts towards the
    /// quorum size.
    counts_without_vote: bool,
}

/// The last known zones of the data nodes. A zone is remembered after the node's member key
/// expires, because a node that is down is still in that zone. It is forgotten eventually, because
/// the node may have been replaced.
#[derive(Debug, Default)]
pub struct KnownZones {
    /// Each server's zone and, if the key-value store no longer lists it, the time when it
    /// disappeared.
    zones: BTreeMap<Rc<str>, (Rc<str>, Option<Instant>)>,
    /// The largest number of servers that the key-value store has listed at the same time.
    servers_max: usize,
}

impl KnownZones {
    /// Records the zones of the currently listed `servers`, and forgets servers that have long been
    /// absent.
    fn notice<'a>(
        &mut self,
        servers: impl ExactSizeIterator<Item = (&'a Rc<str>, Option<&'a Rc<str>>)>,
        now: Instant,
    ) {
        self.servers_max = self.servers_max.max(servers.len());
        for (_, gone) in self.zones.values_mut() {
            gone.get_or_insert(now);
        }
        for (name, zone) in servers {
            let Some(zone) = zone else { continue };
            if self.zones.len() < limits::MEMBERS_MAX || self.zones.contains_key(name) {
                self.zones.insert(name.clone(), (zone.clone(), None));
            }
        }
        let is_known = |gone: Instant| now.saturating_duration_since(gone) < GONE_SERVER_TIME;
        self.zones.retain(|_, (_, gone)| gone.is_none_or(is_known));
    }

    /// Returns `true` if every remembered server is still listed, so that no zone is due to be
    /// forgotten.
    pub fn is_settled(&self) -> bool {
        self.zones.values().all(|(_, gone)| gone.is_none())
    }
}

/// The size of the Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Voters {
    /// The number of members other than this one.
    others: usize,
    /// `true` if this witness is a member.
    includes_us: bool,
}

/// Checks whether the witness shares a data node's zone, and whether its vote is needed and
/// allowed. Configured zones override those from the key-value store.
fn evaluate(config: &PlacementConfig, known: &KnownZones, voters: Voters) -> Placement {
    let zones = known.zones.iter();
    let mut zones: BTreeMap<Rc<str>, Rc<str>> = zones
        .map(|(member, (zone, _))| (member.clone(), zone.clone()))
        .collect();
    for (member, zone) in &config.member_zones {
        zones.insert(member.as_str().into(), zone.as_str().into());
    }
    let shares = |zone: &Rc<str>| config.zone.as_deref() == Some(&**zone);
    let sharing: Vec<Rc<str>> = zones
        .iter()
        .filter(|(_, zone)| shares(zone))
        .map(|(member, _)| member.clone())
        .collect();
    let enforced = config.zone_policy == ZonePolicy::Enforce && !sharing.is_empty();
    let withheld = match config.vote {
        VotePolicy::Never => Some(Reason::NeverVotes),
        VotePolicy::Always | VotePolicy::Auto if enforced => Some(Reason::SharedZone),
        VotePolicy::Always | VotePolicy::Auto => None,
    };
    let odd = config.vote == VotePolicy::Always
        && voters.others >= 3
        && voters.others % 2 == 1
        && known.servers_max >= 3;
    Placement {
        zone: config.zone.as_deref().map(Into::into),
        zones,
        sharing,
        withheld,
        needless_among: (odd && voters.includes_us && withheld.is_none()).then_some(voters.others),
        counts_without_vote: config.vote == VotePolicy::Never && voters.includes_us,
    }
}

/// A warning for the operator about the witness's placement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advice {
    /// The problem, without an initial capital or a final full stop.
    pub text: String,
    /// The action that resolves the problem.
    pub remedy: Remedy,
}

impl Placement {
    /// Returns a warning for each placement problem.
    pub fn advice(&self, context: &RemedyContext<'_>) -> Vec<Advice> {
        let mut advice = Vec::new();
        let leave = |first: &str| {
            let step = context.member.map(|m| context.commands.remove_this_from(m));
            let and = if step.is_some() { ", and " } else { "" };
            Remedy::new(&format!("{first}{and}"), step)
        };
        if let (Some(zone), [_, ..]) = (&self.zone, self.sharing.as_slice()) {
            let names: Vec<String> = self.sharing.iter().map(|name| in_sentence(name)).collect();
            let outcome = match self.withheld {
                Some(Reason::SharedZone) => "it does not vote (zone_policy: enforce)",
                _ => "a zone outage would take down both the server and this witness",
            };
            advice.push(Advice {
                text: format!(
                    "this witness shares zone {} with {}: {outcome}",
                    in_sentence(zone),
                    names.join(", ")
                ),
                remedy: Remedy::new("Move the witness to a zone of its own", None),
            });
        }
        // Advise leaving only while all members are reachable: a missing one may be lost
        // permanently, and then our vote is needed.
        if let Some(others) = self.needless_among.filter(|_| context.are_all_reachable) {
            advice.push(Advice {
                text: format!(
                    "this witness is not needed, because the other {others} members are an odd number: its vote raises the quorum from {} to {} and so lowers partition tolerance",
                    majority_of(others),
                    majority_of(others.saturating_add(1))
                ),
                remedy: leave(
                    "Set vote to never, restart, remove this witness from partner_addrs on the servers",
                ),
            });
        }
        if self.counts_without_vote {
            advice.push(Advice {
                text: format!(
                    "{}, but is still a member, so it counts towards the majority",
                    Reason::NeverVotes
                ),
                remedy: leave("Remove this witness from partner_addrs on the servers"),
            });
        }
        advice
    }
}

impl Member {
    /// Refreshes the list of PostgreSQL servers from the key-value store, and signals any change.
    pub(in crate::member) fn refresh_servers(&mut self) {
        if (self.servers.list).refresh(&self.local.borrow().store, &self.seal.rule) {
            self.wakers.servers_changed.notify(usize::MAX);
        }
    }

    /// Checks the zones and the member count again, logs new warnings, and steps down if the
    /// witness must no longer vote.
    pub(crate) fn consider_placement(&mut self) {
        self.refresh_servers();
        if self.config.etcd3.is_some() {
            // A member that serves `etcd3` runs on a data node, so it shares that node's zone by
            // design.
            return;
        }
        let servers = self.postgres_servers();
        let zones = servers.iter().map(|it| (&it.name, it.zone.as_ref()));
        self.servers.known_zones.notice(zones, self.now);
        let voters = Voters {
            others: self.local.borrow().others().count(),
            includes_us: self.is_member(&self.me),
        };
        let placement = evaluate(&self.config.placement, &self.servers.known_zones, voters);
        // Fast path: the placement rarely changes.
        if placement == self.servers.placement {
            return;
        }
        let before = mem::replace(&mut self.servers.placement, placement);
        let now = &self.servers.placement;
        let (told, advice) = self.with_remedy_context(None, |context| {
            (before.advice(context), now.advice(context))
        });
        for Advice { text, remedy } in advice.iter().filter(|advice| !told.contains(advice)) {
            log::warn!("{}: placement: {text}. {remedy}", self.name);
        }
        match (before.withheld, now.withheld) {
            (None, Some(_)) => self.report_no_vote(),
            (Some(_), None) => log::info!(
                "{}: placement no longer prevents this witness from voting",
                self.name
            ),
            _ => {}
        }
        if now.withheld.is_some() && self.leads() {
            self.report(RebuildReason::VoteWithheld);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Updates `known` as if the key-value store listed these (name, zone) pairs.
    fn notice(known: &mut KnownZones, servers: &[(&str, Option<&str>)], now: Instant) {
        let server = |(name, zone): &(&str, Option<&str>)| ((*name).into(), zone.map(Into::into));
        let servers: Vec<(Rc<str>, Option<Rc<str>>)> = servers.iter().map(server).collect();
        let servers = servers.iter().map(|(name, zone)| (name, zone.as_ref()));
        known.notice(servers, now);
    }

    fn config(zone: Option<&str>, policy: ZonePolicy, vote: VotePolicy) -> PlacementConfig {
        PlacementConfig {
            zone: zone.map(Into::into),
            zone_policy: policy,
            vote,
            ..PlacementConfig::default()
        }
    }

    /// Formats all placement warnings with their remedies, one per line.
    fn advice(evaluated: &Placement) -> String {
        let commands = crate::config::Commands::of_a_test("orders", "W:2222");
        let context = RemedyContext {
            commands: &commands,
            member: Some("A:2222"),
            are_all_reachable: true,
            may_adopt: false,
        };
        let advice = evaluated.advice(&context).into_iter();
        advice
            .map(|Advice { text, remedy }| format!("{text}. {remedy}\n"))
            .collect()
    }

    const TWO: Voters = Voters {
        others: 2,
        includes_us: true,
    };

    #[test]
    fn witness_in_a_data_nodes_zone_warns_and_does_not_vote_if_zone_policy_is_enforce() {
        use VotePolicy::{Always, Never};
        use ZonePolicy::{Enforce, Warn};
        for (ours, theirs, policy, vote, sharing, withheld) in [
            (None, ["a", "b"], Warn, Always, 0, None),
            (Some("c"), ["a", "b"], Enforce, Always, 0, None),
            (Some("a"), ["a", "b"], Warn, Always, 1, None),
            (
                Some("a"),
                ["a", "b"],
                Enforce,
                Always,
                1,
                Some(Reason::SharedZone),
            ),
            (
                Some("a"),
                ["a", "a"],
                Enforce,
                Always,
                2,
                Some(Reason::SharedZone),
            ),
            (
                Some("c"),
                ["a", "b"],
                Warn,
                Never,
                0,
                Some(Reason::NeverVotes),
            ),
            (
                Some("a"),
                ["a", "b"],
                Enforce,
                Never,
                1,
                Some(Reason::NeverVotes),
            ),
        ] {
            let mut known = KnownZones::default();
            let servers = [("pg1", Some(theirs[0])), ("pg2", Some(theirs[1]))];
            notice(&mut known, &servers, Instant::now());
            let evaluated = evaluate(&config(ours, policy, vote), &known, TWO);
            assert_eq!(evaluated.sharing.len(), sharing);
            assert_eq!(evaluated.withheld, withheld);
            let told = advice(&evaluated).contains("shares zone");
            assert_eq!(told, sharing > 0);
        }
    }

    #[test]
    fn data_node_zone_is_remembered_for_a_while_after_it_goes_down_and_can_be_configured() {
        let enforce = config(Some("a"), ZonePolicy::Enforce, VotePolicy::Always);
        let mut known = KnownZones::default();
        let now = Instant::now();
        notice(&mut known, &[("pg1", Some("a")), ("pg2", None)], now);
        notice(&mut known, &[("pg2", None)], now);
        assert!(evaluate(&enforce, &known, TWO).withheld.is_some());
        // pg1 has been absent for so long that it is assumed to have been replaced.
        notice(&mut known, &[("pg2", None)], now + GONE_SERVER_TIME);
        assert!(evaluate(&enforce, &known, TWO).withheld.is_none());
        notice(&mut known, &[("pg1", Some("a"))], now);
        assert!(evaluate(&enforce, &known, TWO).withheld.is_some());
        // pg1 has moved to another zone.
        notice(&mut known, &[("pg1", Some("b")), ("pg2", None)], now);
        assert!(evaluate(&enforce, &known, TWO).withheld.is_none());
        let mut said = enforce;
        said.member_zones.insert("pg2".into(), "a".into());
        assert_eq!(*evaluate(&said, &known, TWO).sharing, ["pg2".into()]);
    }

    #[test]
    fn vote_is_flagged_as_unnecessary_with_an_odd_number_of_data_nodes() {
        let (always, auto) = (
            PlacementConfig::default(),
            config(None, ZonePolicy::Warn, VotePolicy::Auto),
        );
        for (nodes, others, includes_us, needless) in [
            (2, 2, true, None),
            (2, 3, true, None),
            (3, 3, true, Some(3)),
            (3, 2, true, None),
            (4, 4, true, None),
            (5, 5, true, Some(5)),
            (3, 3, false, None),
        ] {
            let mut known = KnownZones::default();
            let names = ["pg1", "pg2", "pg3", "pg4", "pg5"];
            let servers = names.map(|name| (name, None::<&str>));
            notice(&mut known, &servers[..nodes], Instant::now());
            // pg1 is down: its member key has expired, but it is still a Raft member.
            notice(&mut known, &servers[1..nodes], Instant::now());
            let evaluated = evaluate(
                &always,
                &known,
                Voters {
                    others,
                    includes_us,
                },
            );
            assert_eq!(evaluated.needless_among, needless, "{nodes} {others}");
            let evaluated = evaluate(
                &auto,
                &known,
                Voters {
                    others,
                    includes_us,
                },
            );
            assert_eq!(evaluated.needless_among, None, "{nodes} {others}");
        }
    }

    #[test]
    fn member_with_vote_never_is_advised_to_leave_the_group() {
        let never = config(None, ZonePolicy::Warn, VotePolicy::Never);
        let evaluated = evaluate(&never, &KnownZones::default(), TWO);
        assert!(
            advice(&evaluated).ends_with(
                "Remove this witness from partner_addrs on the servers, and run: pg-witness raft remove \
                 A:2222 W:2222\n"
            ),
            "{}",
            advice(&evaluated)
        );
        let outside = Voters {
            others: 3,
            includes_us: false,
        };
        assert_eq!(
            advice(&evaluate(&never, &KnownZones::default(), outside)),
            ""
        );
    }
}
