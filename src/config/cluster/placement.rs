//! The zones of the witness and the data nodes, and their effect on the vote: `zone` and
//! `zone_policy` at the top level, and `member_zones`, `vote` and `vote_withdraws_after` of a
//! cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::config::error::{ConfigError, Located, Place};
use crate::config::schema::section::Section;
use crate::util::limits::{MEMBERS_MAX, SECONDS_MAX, ZONE_BYTES_MAX};

/// How long a group must be stable before a vote that it does not need is withdrawn.
const WITHDRAWS_AFTER: Duration = Duration::from_secs(600);

/// The minimum of `vote_withdraws_after` in seconds, because polling every member takes time.
const WITHDRAWS_AFTER_MIN_S: f64 = 10.0;

/// The zones of a cluster's members, and the voting policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacementConfig {
    /// The failure domain of this witness, such as an availability zone.
    pub zone: Option<String>,
    /// The zones of Patroni's members, by member name. An entry overrides the member's tag `zone`.
    pub member_zones: BTreeMap<String, String>,
    /// The reaction to a data node in the witness's zone.
    pub zone_policy: ZonePolicy,
    /// The conditions under which the witness votes.
    pub vote: VotePolicy,
    /// With [`VotePolicy::Auto`]: how long a group must have been stable before a vote
    /// that it does not need is withdrawn.
    pub vote_withdraws_after: Duration,
}

impl Default for PlacementConfig {
    fn default() -> Self {
        Self {
            zone: None,
            member_zones: BTreeMap::new(),
            zone_policy: ZonePolicy::default(),
            vote: VotePolicy::default(),
            vote_withdraws_after: WITHDRAWS_AFTER,
        }
    }
}

/// The reaction to a data node in the witness's zone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ZonePolicy {
    /// Report a warning.
    #[default]
    Warn,
    /// Report a warning, and neither vote nor start elections.
    Enforce,
}

impl std::fmt::Display for ZonePolicy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Warn => "warn",
            Self::Enforce => "enforce",
        })
    }
}

/// Whether the witness votes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum VotePolicy {
    /// Votes like any other member.
    #[default]
    Always,
    /// Votes while the number of data nodes is even or less than three. Otherwise the witness
    /// leaves the Raft group and only reads.
    Auto,
    /// Stores and reports the state, but neither votes nor starts elections.
    Never,
}

impl std::fmt::Display for VotePolicy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Always => "always",
            Self::Auto => "auto",
            Self::Never => "never",
        })
    }
}

impl PlacementConfig {
    /// Validates the placement keys of a cluster and of the top level of its file.
    pub(in crate::config) fn read(cluster: &Section, top: &Section) -> Result<Self, ConfigError> {
        let policies = [("warn", ZonePolicy::Warn), ("enforce", ZonePolicy::Enforce)];
        let votes = [
            ("always", VotePolicy::Always),
            ("auto", VotePolicy::Auto),
            ("never", VotePolicy::Never),
        ];
        let zone = top.text("zone");
        let zone_policy = top.word("zone_policy", &policies)?.unwrap_or_default();
        if let (Some(said), None, ZonePolicy::Enforce) =
            (top.text("zone_policy"), zone, zone_policy)
        {
            let why =
                "enforce requires the witness's own zone; set zone, or set zone_policy to warn";
            return Err(said.place.refuse(why));
        }
        let vote = cluster.word("vote", &votes)?.unwrap_or_default();
        let after = cluster.seconds("vote_withdraws_after");
        let vote_withdraws_after = after.map_or(Ok(WITHDRAWS_AFTER), withdraws_after)?;
        if let Some(said) = zone {
            check(&said.value, &said.place)?;
        }
        let member_zones = cluster.zones("member_zones").map(member_zones);
        Ok(Self {
            zone: zone.map(|said| said.value.clone()),
            member_zones: member_zones.transpose()?.unwrap_or_default(),
            zone_policy,
            vote,
            vote_withdraws_after,
        })
    }
}

fn member_zones(
    said: &Located<BTreeMap<String, String>>,
) -> Result<BTreeMap<String, String>, ConfigError> {
    if said.value.len() > MEMBERS_MAX {
        let why = format!("more than the limit of {MEMBERS_MAX} members");
        return Err(said.place.refuse(why));
    }
    for (member, zone) in &said.value {
        check(zone, &said.place.key(member))?;
    }
    Ok(said.value.clone())
}

fn withdraws_after(said: &Located<f64>) -> Result<Duration, ConfigError> {
    said.duration(WITHDRAWS_AFTER_MIN_S).ok_or_else(|| {
        let why = format!("must be from {WITHDRAWS_AFTER_MIN_S} to {SECONDS_MAX} seconds");
        said.place.refuse_value(&said.value.to_string(), why)
    })
}

fn check(zone: &str, place: &Place) -> Result<(), ConfigError> {
    let fits = !zone.is_empty() && zone.len() <= ZONE_BYTES_MAX;
    if fits && !zone.chars().any(char::is_control) {
        return Ok(());
    }
    let why = format!("a zone name must have 1 to {ZONE_BYTES_MAX} bytes");
    Err(place.refuse(why))
}
