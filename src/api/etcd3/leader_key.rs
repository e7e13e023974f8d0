//! Protects Patroni's leader key from unconditional writes, for S19 (leases and their keys). Pure.
//!
//! Whenever its lease has changed, Patroni 3.0.2 writes the leader key without a condition, provided
//! that its cached copy of the store names it as the leader. After a network partition that copy is
//! stale, and the write would replace the new primary. The store therefore adds the conditions that
//! later releases send themselves: the key has the writer's name, or does not exist.

use super::request::Put;
use crate::kv::Record;
use crate::patroni::Key;

/// The holder of a leader key, from the point of view of a writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder {
    /// The key does not exist.
    Nobody,
    /// The key has the writer's name, under any lease.
    Writer,
    /// The key has another name.
    Other,
}

impl Holder {
    /// Returns the holder of a key whose record is `stored`. A key that Patroni's `raft:` wrote has
    /// no lease, so only the name is compared.
    pub fn of(stored: Option<Record<'_>>, put: &Put) -> Self {
        match stored.map(Record::value) {
            None => Self::Nobody,
            Some(Some(name)) if name == put.value => Self::Writer,
            Some(_) => Self::Other,
        }
    }
}

/// Returns `true` if `put` claims a leader key: `NAMESPACE/SCOPE[/CITUS_GROUP]/leader`, under a lease.
pub fn is_claim(put: &Put) -> bool {
    // A member may be named "leader", and a scope "members". Only a member key contains JSON.
    let is_member_key = Key::member(&put.key).is_some() && put.value.starts_with('{');
    put.lease.is_some() && put.key.ends_with(Key::Leader.suffix()) && !is_member_key
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::etcd3::leases::LeaseId;

    #[test]
    fn only_a_leased_put_of_a_leader_key_is_a_claim() {
        let lease = Some(LeaseId(7));
        for (key, value, lease, expected) in [
            ("/service/orders/leader", "pg1", lease, true),
            ("/prod/db/orders/leader", "pg1", lease, true),
            ("/service/citus/2/leader", "pg1", lease, true),
            ("/service/members/leader", "pg1", lease, true),
            ("/service/optime/leader", "pg1", lease, true),
            ("/service/orders/leader", "pg1", None, false),
            ("/service/orders/optime/leader", "50331648", None, false),
            ("/service/orders/members/leader", "{}", lease, false),
            ("/service/leader/members/pg1", "{}", lease, false),
            ("/app/cheerleader", "x", lease, false),
        ] {
            let put = Put {
                key: key.into(),
                value: value.into(),
                lease,
            };
            assert_eq!(is_claim(&put), expected, "{put:?}");
        }
    }
}
