//! The driver's connection bookkeeping. Established peer connections belong to `Member` instead.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use pysyncobj::address::Address;

use crate::member::state::ConnectionsById;
use crate::transport::budget::Class;
use crate::transport::budget::cpu::Account;
use crate::transport::connection::Connection;

/// Unidentified incoming connections, and each member's dial task and CPU budget.
#[derive(Default)]
pub(super) struct Sockets {
    /// Incoming connections whose caller has not identified itself yet.
    pub(super) pending: ConnectionsById,
    members: BTreeMap<Address, MemberSockets>,
}

/// Per-member state that survives reconnections.
struct MemberSockets {
    /// Limits the CPU time spent on this member's messages. Reconnecting does not reset the limit.
    account: Rc<RefCell<Account>>,
    /// The task that dials the member, if we are the side that connects.
    dialling: Option<smol::Task<()>>,
}

impl Sockets {
    fn member(&mut self, address: &Address) -> &mut MemberSockets {
        self.members
            .entry(address.clone())
            .or_insert_with(|| MemberSockets {
                account: Class::Member.account(),
                dialling: None,
            })
    }

    /// Charges `connection` to the CPU budget of the member at `address`.
    pub(super) fn admit(&mut self, address: &Address, connection: &Connection) {
        connection.admit(Class::Member, self.member(address).account.clone());
    }

    /// Starts the dial task for `address`, unless one is already running.
    pub(super) fn keep_dialling(
        &mut self,
        address: &Address,
        start: impl FnOnce() -> smol::Task<()>,
    ) {
        self.member(address).dialling.get_or_insert_with(start);
    }

    /// Cancels the dial task for `address` and drops its CPU budget.
    pub(super) fn forget(&mut self, address: &Address) {
        self.members.remove(address);
    }

    /// Cancels all dial tasks and drops all CPU budgets.
    pub(super) fn forget_all(&mut self) {
        self.members.clear();
    }
}
