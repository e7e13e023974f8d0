//! Recognizes a write of Patroni's leader key, to which `interventions::old_primary` applies. Pure.

use super::request::Put;
use crate::patroni::Key;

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
