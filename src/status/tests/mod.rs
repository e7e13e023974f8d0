//! The output formats, for the clusters of `failover`'s tests.

use std::time::Duration;

use super::*;
use crate::config::Commands;
use crate::failover::tests::*;
use crate::failover::*;
use crate::reactor::Instant;

mod findings;
mod formats;
mod monitoring;
mod schema;
mod untrusted;

/// A witness without a vote, of a cluster that needs it, or does not.
fn without_vote(spare: usize) -> Overview {
    let mut case = Case::healthy();
    let context = RemedyContext {
        commands: &Commands::of_a_test("orders", "10.0.0.9:5010"),
        member: None,
        are_all_reachable: true,
        may_adopt: false,
    };
    let reason = Reason::Diverged;
    case.raft.votes = false;
    case.raft.why = Some(format!("it {}", reason.words()));
    case.raft.reason = Some(reason);
    case.raft.remedy = Some(reason.remedy(&context));
    for number in 0..spare {
        let address = format!("10.0.1.{number}:5010");
        case.raft.members.push(member(&address, false));
    }
    let mut cluster = case.judged();
    cluster.cluster = "orders".into();
    Overview {
        watcher: Watcher::default(),
        clusters: vec![cluster],
    }
}
