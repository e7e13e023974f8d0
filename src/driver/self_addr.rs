//! Checks that `self_addr` belongs to this witness. At startup, another member's address is
//! rejected (see `member::eligibility::identity`).
//!
//! A periodic check then verifies that the address still resolves to this host. After a DHCP lease
//! expires or a DNS record changes, the data nodes may not find the witness. A mismatch is only
//! logged, because it is normal behind NAT.

use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use pysyncobj::address::Address;

use super::Driver;
use super::error::StartError;
use crate::appliance::host;
use crate::config::{ClusterConfig, StateClaim};
use crate::disk::{self, Records, Worker, relocation};
use crate::failover::Remedy;
use crate::member::eligibility::identity;
use crate::raft::generation::Generation;
use crate::raft::local_state::LocalState;
use crate::reactor::{self, TcpListener, Timer};
use crate::util::limits;

/// Name of the file that lists the Raft addresses this witness has used, one per line. It stays in
/// place when the Raft state is archived, because a witness without state overwrites it.
const FILE: &str = "addresses";

/// Returns the addresses in [`FILE`], the latest last.
fn addresses(records: &Records) -> Vec<Address> {
    let record = records.whole.concat();
    let lines = record.split(|byte| *byte == b'\n');
    let parse = |line| std::str::from_utf8(line).ok()?.parse().ok();
    lines.filter_map(parse).collect()
}

/// Returns the state that a cluster has on disk, which decides between two files that conflict. It blocks.
pub fn state_claim(config: &ClusterConfig) -> StateClaim {
    let relocated = relocation::location_on_appliance(&config.data_dir);
    let relocated = relocated.filter(|it| host::is_board() && it.exists());
    let directory = relocated.as_ref().unwrap_or(&config.data_dir);
    let records = disk::read_records(&directory.join(FILE), 1).unwrap_or_default();
    if addresses(&records).last() == Some(&config.self_addr) {
        StateClaim::ThisAddress
    } else if disk::has_state(directory) {
        StateClaim::OtherAddress
    } else {
        StateClaim::Absent
    }
}

/// Checks that the Raft state on disk would not vote as another member under `self_addr`, and
/// records the address (S7, voter eligibility).
///
/// # Errors
/// Fails if `self_addr` is the address of another member.
pub(super) async fn admit(
    config: &ClusterConfig,
    local: &LocalState,
    worker: &Worker,
) -> Result<(), StartError> {
    let (me, file) = (&config.self_addr, config.data_dir.join(FILE));
    // The list of our earlier addresses only guards against misconfiguration, so a failure to read
    // it does not prevent startup.
    let records = worker.read_records(&file, 1).await.unwrap_or_default();
    let known = addresses(&records);
    let mut members = local.log.members().clone();
    // `self_addr` looks like another member's address. But if it is on this host and its port is
    // free, this witness has moved there, and the group has already added the new address.
    if identity::is_of_another_member(&known, me, &members)
        && (is_just_recovered(local) || is_only_ours(me).await)
    {
        members.remove(me);
    }
    let remembered = identity::remembered(&known, me, &members, local.voter_status);
    let remembered = remembered.map_err(|latest| StartError::OtherMembersAddress {
        self_addr: me.clone(),
        latest,
        remedy: Box::new(Remedy::new(
            "Correct self_addr; if it is right and the Raft group has a leader, ",
            Some(config.commands.reset()),
        )),
    })?;
    if remembered == known {
        return Ok(());
    }
    let lines: Vec<&str> = remembered.iter().map(Address::as_str).collect();
    let saved = worker.save_record(&file, 0, lines.join("\n").as_bytes());
    if let Err(error) = saved.await {
        log::warn!(
            "{}: cannot record self_addr, so a later misconfiguration may go undetected: {error}",
            config.name
        );
    }
    Ok(())
}

/// Returns `true` if `recover` has written this state for the current address. Only it stores a vote
/// for the sole member of a recovered group in the term of the last entry without a leader.
fn is_just_recovered(local: &LocalState) -> bool {
    let (log, vote) = (&local.log, &local.vote);
    Generation::of(log.last().index).is_some_and(Generation::is_recovered)
        && log.members().iter().eq([&local.me])
        && (vote.node == local.me && !vote.committed && vote.term == log.last().term)
}

/// Returns `true` if `address` belongs to this host and no other process is bound to it. Loopback
/// addresses never qualify, because every host has them.
async fn is_only_ours(address: &Address) -> bool {
    let found = reactor::resolve(address.host(), address.port()).await;
    let is_free = |at: &SocketAddr| {
        let is_ours = !at.ip().is_loopback() && reactor::is_surely_ours(at.ip());
        is_ours && TcpListener::bind(*at).is_ok()
    };
    found.is_ok_and(|found| found.iter().any(is_free))
}

/// The result of resolving `self_addr`.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Resolution {
    /// At least one resolved IP address belongs to this host.
    ThisMachine,
    /// No resolved IP address belongs to this host. Contains the first one.
    AnotherMachine(IpAddr),
    /// The host name does not resolve.
    Unresolved,
}

impl Resolution {
    /// Resolves `address`. Returns `None` if it cannot be determined whether the result is local.
    async fn of(address: &Address) -> Option<Self> {
        let Ok(found) = reactor::resolve(address.host(), address.port()).await else {
            return Some(Self::Unresolved);
        };
        for target in &found {
            if reactor::is_ours(target.ip())? {
                return Some(Self::ThisMachine);
            }
        }
        let another = |first: &SocketAddr| Self::AnotherMachine(first.ip());
        Some(found.first().map_or(Self::Unresolved, another))
    }
}

impl Driver {
    /// Resolves `self_addr` every [`limits::SELF_ADDR_PERIOD`] and logs each change.
    pub(super) async fn watch_self_addr(self: Rc<Self>) {
        let mut before = None;
        loop {
            // Boxed to keep this mostly idle task small.
            if let Some(now) = Box::pin(Resolution::of(&self.me)).await
                && before.as_ref() != Some(&now)
            {
                self.report_resolution(before.as_ref(), &now);
                self.tell(|it| it.set_lacks_address(matches!(now, Resolution::AnotherMachine(_))));
                before = Some(now);
            }
            Timer::after(limits::SELF_ADDR_PERIOD).await;
        }
    }

    fn report_resolution(&self, before: Option<&Resolution>, now: &Resolution) {
        let (name, me) = (&self.name, &self.me);
        match (before, now) {
            (None, Resolution::ThisMachine) => {}
            (Some(_), Resolution::ThisMachine) => {
                log::info!("{name}: self_addr {me} is an address of this machine again");
            }
            (Some(Resolution::ThisMachine), Resolution::AnotherMachine(ip)) => log::warn!(
                "{name}: self_addr {me} is no longer an address of this machine ({ip}), so the servers cannot connect to this witness; restore the address, or change self_addr"
            ),
            (_, Resolution::AnotherMachine(ip)) => log::info!(
                "{name}: self_addr {me} is not an address of this machine ({ip}); correct it, unless the other members reach this host through NAT"
            ),
            (_, Resolution::Unresolved) => {
                log::warn!(
                    "{name}: self_addr {me} cannot be resolved on this host; add the name to DNS or the hosts file"
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reactor::simulated;

    #[test]
    fn address_is_exclusively_ours_only_if_local_unbound_and_not_loopback() {
        let this = "10.0.3.9".parse().unwrap();
        let taken = "10.0.3.9:2223".parse().unwrap();
        let _other = simulated::on(this, || TcpListener::bind(taken)).unwrap();
        let is_only_ours = |text: &str| {
            simulated::on(this, || {
                smol::block_on(is_only_ours(&text.parse().unwrap()))
            })
        };
        assert!(is_only_ours("10.0.3.9:2222"));
        for other in [
            "10.0.1.1:2222",
            "10.0.3.9:2223",
            "127.0.0.1:2222",
            "nobody:2222",
        ] {
            assert!(!is_only_ours(other), "{other}");
        }
    }

    #[test]
    fn resolution_distinguishes_local_from_remote_addresses() {
        let of = |text: &str| smol::block_on(Resolution::of(&text.parse().unwrap()));
        assert_eq!(of("127.0.0.1:2222"), Some(Resolution::ThisMachine));
        // RFC 5737 reserves this address for documentation, so no host has it.
        let nobody = "192.0.2.1".parse().unwrap();
        let another = Resolution::AnotherMachine(nobody);
        assert_eq!(of("192.0.2.1:2222"), Some(another));
    }
}
