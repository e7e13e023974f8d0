//! Serves utility (administrative) requests from operators and other nodes (spec 3.8).
//!
//! `members`, `status`, `add`, `remove` and `transfer` behave as in PySyncObj. `update`,
//! `update_receipt`, `remote`, `remote_state`, `reach`, `knock` and `saved_state` are pg-witness
//! extensions.

use std::net::{IpAddr, SocketAddr};

use pysyncobj::address::Address;
use pysyncobj::pickle::Encode;
use pysyncobj::utility::{MemberTarget, UtilityRequest, set_version_reply};
use pysyncobj::{Value, command};

use super::Driver;
use super::recover::transfer;
use super::uploads::published;
use crate::appliance::remote;
use crate::appliance::update::receipt;
use crate::member::Member;
use crate::reactor::within;
use crate::transport::connection::Connection;
use crate::transport::utility_client::ask_status;
use crate::util::limits;

fn text(reply: &str) -> Box<dyn Encode> {
    Box::new(Value::str(reply))
}

impl Driver {
    /// Serves one utility request and returns the reply.
    pub(super) async fn on_utility(
        &self,
        request: UtilityRequest,
        connection: &Connection,
        from: SocketAddr,
    ) -> Box<dyn Encode> {
        let done = match &request {
            UtilityRequest::Members => return Box::new(self.ask(Member::members)),
            UtilityRequest::Status => return Box::new(self.ask(Member::extended_status)),
            UtilityRequest::SetVersion(version) => return text(&set_version_reply(*version)),
            UtilityRequest::Add(MemberTarget::Address(address)) => {
                self.change_members(true, address, from).await
            }
            // Not a valid address. This is routine: every `patronictl` invocation sends `add` with
            // the address `None` (spec 3.8).
            UtilityRequest::Add(other) => return text(other.complaint().unwrap_or_default()),
            UtilityRequest::Remove(MemberTarget::Address(address)) => {
                *address != self.me && self.change_members(false, address, from).await
            }
            UtilityRequest::Transfer(named) => self.transfer(named.as_ref()).await,
            UtilityRequest::Update(part) | UtilityRequest::Remote(part) => {
                return text(&self.receive_part(&request, part, connection).await);
            }
            UtilityRequest::UpdateReceipt => {
                return text(&published(&request, receipt::FILE).await);
            }
            UtilityRequest::RemoteState => return text(&published(&request, remote::STATE).await),
            UtilityRequest::SavedState(offset) => {
                return Box::new(transfer::part(&self.local.borrow(), *offset));
            }
            UtilityRequest::Reach(member, time_ms) => match self.reaches(member, *time_ms).await {
                Some(is_reached) => is_reached,
                None => return text(&UtilityRequest::Unknown.outcome(false)),
            },
            UtilityRequest::Knock(server) => match self.knock(server).await {
                Some(responds) => responds,
                None => return text(&UtilityRequest::Unknown.outcome(false)),
            },
            UtilityRequest::Remove(_) | UtilityRequest::Unknown => false,
        };
        text(&request.outcome(done))
    }

    /// Transfers leadership. Returns `true` once we follow the target.
    async fn transfer(&self, named: Option<&Address>) -> bool {
        let Some(target) = self.tell(|it| it.begin_transfer(named)) else {
            return false;
        };
        let follows = self.until(|it| it.known_leader().as_ref() == Some(&target));
        within(limits::TRANSFER_TIME_MAX, follows).await.is_some()
    }

    /// Adds or removes a member. Returns `true` if the change is committed and applied locally
    /// within [`limits::MEMBERSHIP_TIME_MAX`].
    async fn change_members(&self, add: bool, address: &Address, from: SocketAddr) -> bool {
        if self.ask(|it| it.is_member(address)) == add {
            // The log already contains the requested membership change, but an uncommitted entry
            // can still be truncated. Wait until it is applied.
            let applied = self.until(|_| {
                let local = self.local.borrow();
                local.log.members_at(local.applied).contains(address) == add
            });
            return within(limits::MEMBERSHIP_TIME_MAX, applied).await.is_some();
        }
        if add && self.ask(Member::is_of_recovered_group) {
            let keys = self.ask(Member::keys);
            let status = ask_status(address, &keys, limits::STATUS_TIME_MAX).await;
            if !self.tell(|it| it.admits(address, status.as_ref().ok())) {
                return false;
            }
        }
        let who = match self.member_at(from.ip()) {
            Some(member) => format!("from the host of member {member}"),
            None => "from a host that is not a member".into(),
        };
        if let Some(times) = self.throttles.count_of_member("membership") {
            let name = &self.name;
            if add {
                log::warn!("{name}: {from} asks to add {address}, {who}{times}")
            } else {
                log::warn!("{name}: {from} asks to remove {address}, {who}{times}")
            }
        }
        self.execute(
            command::membership(add, address),
            limits::MEMBERSHIP_TIME_MAX,
        )
        .await
        .is_ok()
    }

    /// Returns the member whose address has `ip` as its host. Host names are not resolved.
    fn member_at(&self, ip: IpAddr) -> Option<Address> {
        let local = self.local.borrow();
        let mut members = local.log.members().iter();
        let at = |address: &&Address| address.host().parse() == Ok(ip.to_canonical());
        members.find(at).cloned()
    }
}
