//! Keeps the cluster's own roles, whose passwords give access to all data, out of the clients' networks. Pure.
//!
//! PostgreSQL uses the first record that matches. The records of the servers therefore precede the *rejection* of
//! these roles, and those of the clients follow it.

use super::secrets::{REWIND_ROLE, WRITE_CHECK_ROLE};

/// Returns the record that rejects the cluster's roles. The database `all` does not match physical replication.
pub(super) fn rejection(replication_role: &str) -> String {
    format!("host all,replication {replication_role},{REWIND_ROLE},{WRITE_CHECK_ROLE} all reject")
}

/// Returns a user field that matches every other role. It needs PostgreSQL 16.
pub(super) fn other_roles(replication_role: &str) -> String {
    format!("/^(?!({replication_role}|{REWIND_ROLE}|{WRITE_CHECK_ROLE})$)")
}

/// Returns the replication role if `record` is the rejection.
pub(super) fn rejected_role(record: &str) -> Option<&str> {
    let (role, _) = record.split_whitespace().nth(2)?.split_once(',')?;
    (record == rejection(role)).then_some(role)
}

/// Returns the index in `list` for new `records`, which is 0 unless they could then admit the cluster's roles. Records
/// that include one for the replication role belong to a server, and must admit them.
pub(in crate::cli) fn position(list: &[&str], records: &[&str]) -> usize {
    let mut list = list.iter().enumerate();
    let Some((index, role)) = list.find_map(|(index, it)| Some((index, rejected_role(it)?))) else {
        return 0;
    };
    let users = Vec::from_iter(records.iter().map(|it| admitted_roles(it)));
    let is_server = users.iter().flatten().any(|it| it.contains(&role));
    if is_server || users.iter().all(Option::is_some) {
        0
    } else {
        index + 1
    }
}

/// Returns the roles that a record admits over the network, or `None` unless it lists them by name.
fn admitted_roles(record: &str) -> Option<Vec<&str>> {
    let is_name =
        |it: &str| !it.is_empty() && (it.chars()).all(|c| c.is_alphanumeric() || "_-.".contains(c));
    match Vec::from_iter(record.split_whitespace()).as_slice() {
        ["local", ..] | [.., "reject"] => Some(Vec::new()),
        [_, databases, users, ..] if databases.split(',').all(is_name) => {
            let names = users.split(',');
            (names.map(|it| (is_name(it) && it != "all").then_some(it))).collect()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_follows_the_rejection_if_it_could_admit_the_clusters_roles() {
        const OPEN: &str = "hostssl all all 10.0.4.1/32 scram-sha-256";
        let rejection = rejection("replicator");
        let list = ["local all all peer", &rejection, "host all all all reject"];
        for (records, index) in [
            (&[OPEN][..], 2),
            (&["hostssl replication all 10.0.0.0/8 md5"], 2),
            (&["hostssl all app,all all md5"], 2),
            (&["hostssl all app, all all md5"], 2),
            (&["hostssl a, b all all md5"], 2),
            (&["hostssl \"a b\" all all md5"], 2),
            (&["hostssl all +group all md5"], 2),
            (&["hostssl all /.* all md5"], 2),
            (&["hostssl all @file all md5"], 2),
            (&["include more.conf"], 2),
            (&["hostssl app app all md5", OPEN], 2),
            (&["hostssl all app,reports all md5"], 0),
            (&["host all all 10.0.2.1/32 reject"], 0),
            (&["local all all md5"], 0),
            (&[OPEN, "hostssl replication replicator 10.0.4.1/32 md5"], 0),
        ] {
            assert_eq!(position(&list, records), index, "{records:?}");
            assert_eq!(position(&["host all a,b all reject"], records), 0);
        }
    }
}
