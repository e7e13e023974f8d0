//! Composes the report. Its first paragraph names the most likely cause and its remedy. Pure.

use std::net::Ipv4Addr;
use std::time::Duration;

use pg_witness::appliance::update::Version;
use pg_witness::failover::VoteState;

use crate::limits::REPORT_BYTES;
use crate::network::WantedAddress;
use crate::notes::Topic;
use crate::setup_lints::CardLints;

const UNKNOWN: &str = "The witness has not given a reason. Look for an error in the log below. If there is none, leave the appliance on for five minutes, and read this file again.";

/// All that is known about an appliance that does not vote.
pub(super) struct Evidence<'a> {
    /// The finding of the search, if the card lacks a configuration.
    pub missing_file: Option<String>,
    pub notes: Vec<(Topic, String)>,
    pub lints: &'a CardLints,
    pub address: Option<WantedAddress>,
    /// The text of `/proc/net/arp`.
    pub arp_table: String,
    /// The state of the witness, if it runs.
    pub state: Option<VoteState>,
    /// The witness's own explanation.
    pub obstacle: Option<&'a str>,
}

/// How well a finding explains the missing vote, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    NotRunning,
    NoNetwork,
    Certain,
    /// A setting that is unusual, and can be right, for example behind NAT.
    Likely,
    /// The witness has no response, which any of the above would explain.
    Symptom,
    Unrelated,
}

impl Evidence<'_> {
    /// Returns the report with as many of the latest log lines as fit. The log contains no secrets.
    pub(super) fn report(&self, uptime: Duration, log: &[String]) -> String {
        let mut findings = self.findings().into_iter();
        let mut text = format!(
            "The pg-witness appliance does not vote.\n\n{}\n\n\
             Version {} wrote this report {} s after the last boot. It also found:\n\n",
            findings.next().unwrap_or_default(),
            Version::own(),
            uptime.as_secs()
        );
        text.extend(
            findings
                .chain([self.network()])
                .map(|it| format!("* {it}\n")),
        );
        text += "\nThe end of the log follows. Its times are wrong unless an NTP server has responded.\n\n";
        let mut room = REPORT_BYTES.saturating_sub(text.len());
        let fits = |line: &&String| {
            room.checked_sub(line.len())
                .inspect(|it| room = *it)
                .is_some()
        };
        let latest = Vec::from_iter(log.iter().rev().take_while(fits));
        text.extend(latest.into_iter().rev().map(String::as_str));
        text
    }

    fn findings(&self) -> Vec<String> {
        let ranked = |rank| move |text: String| (rank, text);
        let mut notes = self.notes.clone();
        // A missing link explains a missing address.
        notes.sort_by_key(|(topic, _)| (*topic != Topic::Link, *topic));
        let mut all = Vec::from_iter(self.missing_file.clone().map(ranked(Rank::NotRunning)));
        all.extend(
            notes
                .into_iter()
                .map(|(topic, text)| (self.rank(topic), text)),
        );
        all.extend(
            self.lints
                .mistakes
                .iter()
                .map(|it| (Rank::Certain, it.to_string())),
        );
        if self.state == Some(VoteState::Searching) {
            all.extend(self.wrong_network().map(ranked(Rank::Likely)));
        }
        let is_certain = self.state != Some(VoteState::Searching);
        let rank = if is_certain {
            Rank::Certain
        } else {
            Rank::Symptom
        };
        all.extend(self.obstacle.map(|it| (rank, it.into())));
        if all.iter().all(|(rank, _)| *rank == Rank::Unrelated) {
            all.push((Rank::Symptom, UNKNOWN.into()));
        }
        all.sort_by_key(|(rank, _)| *rank);
        all.dedup_by(|a, b| a.1 == b.1);
        all.into_iter().map(|(_, text)| text).collect()
    }

    fn rank(&self, topic: Topic) -> Rank {
        use Topic as T;
        match topic {
            T::Card | T::Configuration | T::Witness => Rank::NotRunning,
            T::Data if self.state.is_none() => Rank::NotRunning,
            T::Link | T::Taken | T::Network => Rank::NoNetwork,
            T::Rival | T::SelfAddr | T::Misnamed | T::Ipv6 | T::Tunnel => Rank::Likely,
            T::Data | T::Disks | T::Remote | T::Update | T::Clock | T::Watchdog => Rank::Unrelated,
        }
    }

    fn wrong_network(&self) -> Option<String> {
        let WantedAddress {
            address,
            prefix,
            gateway,
        } = self.address?;
        if let Some(gateway) = gateway.filter(|it| is_unanswered(&self.arp_table, *it)) {
            return Some(format!(
                "The gateway {gateway} does not respond, so the appliance is probably not in the network of its address {address}/{prefix}. Connect it to that network, or correct \"address\" and \"gateway\" in pg-witness.json."
            ));
        }
        let expected = self.lints.self_addrs.iter().find(|it| **it != address)?;
        Some(format!(
            "The appliance has the address {address}, but its self_addr is {expected}. Unless a router translates that address, connect the appliance to the network of {expected}, and reserve that address for it. If you do not know {expected}, the card has the file of another cluster."
        ))
    }

    fn network(&self) -> String {
        let Some(WantedAddress {
            address,
            prefix,
            gateway,
        }) = self.address
        else {
            return "The appliance has no IPv4 address yet.".into();
        };
        let gateway = gateway.map_or("no gateway".into(), |it| format!("the gateway {it}"));
        format!("The appliance has the address {address}/{prefix}, and {gateway}.")
    }
}

/// Returns `true` if the kernel has asked for the MAC address of `host`, and has had no reply.
fn is_unanswered(arp_table: &str, host: Ipv4Addr) -> bool {
    arp_table.lines().any(|line| {
        let mut columns = line.split_whitespace();
        columns.next() == Some(&host.to_string()) && columns.nth(1) == Some("0x0")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(change: fn(&mut Evidence<'_>), log: &[String]) -> String {
        let mut evidence = Evidence {
            missing_file: None,
            notes: vec![(Topic::Clock, "clock".into()), (Topic::Data, "data".into())],
            lints: &CardLints::default(),
            address: Some(WantedAddress {
                address: [10, 0, 3, 9].into(),
                prefix: 24,
                gateway: Some([10, 0, 3, 1].into()),
            }),
            arp_table: "10.0.3.1 0x1 0x2\n10.0.3.11 0x1 0x0".into(),
            state: Some(VoteState::Searching),
            obstacle: Some("witness"),
        };
        change(&mut evidence);
        evidence.report(Duration::from_secs(60), log)
    }

    #[test]
    fn cause_precedes_its_symptoms() {
        let first = |change| report(change, &[]).lines().nth(2).unwrap().to_owned();
        assert_eq!(first(|_| ()), "witness");
        assert_eq!(first(|it| it.obstacle = None), UNKNOWN);
        assert_eq!(first(|it| it.state = None), "data");
        assert_eq!(
            first(|it| it.notes.push((Topic::Link, "cable".into()))),
            "cable"
        );
        assert_eq!(
            first(|it| it.notes.push((Topic::Misnamed, "name".into()))),
            "name"
        );
        assert!(first(|it| it.arp_table = "10.0.3.1 0x1 0x0".into()).starts_with("The gateway"));
        let beside_a_guess = first(|it| {
            it.notes.push((Topic::Misnamed, "name".into()));
            it.state = Some(VoteState::Hindered);
        });
        assert_eq!(beside_a_guess, "witness");
    }

    #[test]
    fn long_log_loses_its_oldest_lines() {
        let log = Vec::from_iter((0..99).map(|it| format!("{it:>999}\n")));
        let text = report(|_| (), &log);
        assert!(text.len() <= REPORT_BYTES && text.contains("* clock\n"));
        assert!(text.ends_with(" 98\n") && !text.contains(" 0\n"));
    }
}
