//! Command lines, and replies as they are shown.

use pysyncobj::ids::Term;
use pysyncobj::utility::{MemberStatus, MembersReply, NodeState, PartnerStatus, StatusReply};

use super::membership::check_listed;
use super::transfer::{check_leader, check_target};
use super::*;
use crate::cli::commands::Command;
use crate::cli::parse::parsed;

fn addr(text: &str) -> Address {
    text.parse().unwrap()
}

#[test]
fn command_lines_mean_what_help_says() {
    let node = Some(addr("fd00::1:2222"));
    let (a, member) = (addr("a:1"), addr("::1:2"));
    for (line, question) in [
        (
            "members [fd00::1]:2222",
            RaftQuestion::Members(AnyNode { node }),
        ),
        (
            "--json remove a:1 [::1]:2",
            RaftQuestion::Remove(Change {
                node: a.clone(),
                member,
            }),
        ),
        (
            "transfer a:1 --json",
            RaftQuestion::Transfer {
                node: a,
                member: None,
            },
        ),
    ] {
        let Ok(Command::Raft(args)) = parsed(&format!("raft {line}")) else {
            panic!("{line}");
        };
        assert_eq!(
            (args.question, args.json.is_set()),
            (question, line.contains("--json"))
        );
    }
    for (line, complaint) in [
        ("sttus a:1", "'status'"),
        ("transfer", "<HOST:PORT>"),
        ("status a", "an address must be host:port"),
        ("add a:1", "<MEMBER>"),
        ("status a:1 -c x --password-file y", "cannot be used with"),
        // S11: not even by mistake.
        ("status a:1 --password secret", "--password-file"),
        ("status a:1 --password=secret", "--password-file"),
    ] {
        let told = parsed(&format!("raft {line}")).unwrap_err();
        assert!(
            told.contains(complaint) && !told.contains("secret"),
            "{told}"
        );
    }
}

#[test]
fn without_an_address_the_only_configured_member_is_asked() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("config");
    let asked = |clusters: &[&str]| {
        let text = format!(
            r#"{{"data_dir": "/d", "clusters": [{}]}}"#,
            clusters.join(",")
        );
        std::fs::write(&file, text).unwrap();
        let line = format!("raft members -o json -c {}", file.display());
        let Ok(Command::Raft(order)) = parsed(&line) else {
            panic!("{line}");
        };
        let env = Env::default();
        own_node(&order.password.config(&env), &env).map_err(|error| error.to_string())
    };
    let a = r#"{"name": "a", "self_addr": "w:1", "partner_addrs": ["a:1"]}"#;
    let b = r#"{"name": "b", "self_addr": "w:2", "partner_addrs": ["b:1"]}"#;
    assert_eq!(asked(&[a]), Ok(addr("w:1")));
    let refused = asked(&[a, b]).unwrap_err();
    assert!(
        refused.contains("has 2 clusters; specify the node"),
        "{refused}"
    );
}

fn status(version: &str, state: NodeState) -> StatusReply {
    StatusReply {
        version: version.into(),
        this: Some(addr("10.0.0.1:2222")),
        state,
        leader: Some(addr("10.0.0.2:2222")),
        has_quorum: true,
        has_vote: true,
        leader_is_silent: false,
        disk_fault: None,
        missing_passwords: Default::default(),
        etcd3: None,
        partners: vec![PartnerStatus {
            address: addr("10.0.0.2:2222"),
            connected: true,
            next: Some(8),
            matched: Some(7),
        }],
        readonly: vec![("1".into(), true)],
        log_len: 3,
        last_applied: 7,
        commit_idx: 7,
        raft_term: Term::new(2).unwrap(),
        leader_commit_idx: None,
        uptime_s: 3700,
        self_code_version: 0,
        enabled_code_version: 0,
    }
}

#[test]
fn a_node_that_would_die_of_it_is_not_asked_to_transfer() {
    // H2
    for (version, state, allowed) in [
        ("0.3.17", NodeState::Leader, true),
        ("0.3.16", NodeState::Leader, true),
        ("pg-witness 0.1.0", NodeState::Leader, true),
        ("1.0.0", NodeState::Leader, true),
        ("0.3.14", NodeState::Leader, false),
        ("0.3.11", NodeState::Leader, false),
        ("nonsense", NodeState::Leader, false),
        ("", NodeState::Leader, false),
        ("0.3.17", NodeState::Follower, false),
    ] {
        let judged = check_leader(&addr("a:1"), &status(version, state));
        assert_eq!(judged.is_ok(), allowed, "{version}");
    }
}

#[test]
fn transfer_to_a_member_that_cannot_become_leader_names_the_cause() {
    let (member, leader) = (addr("10.0.0.2:2222"), status("0.3.17", NodeState::Leader));
    let mut alone = leader.clone();
    alone.partners[0].connected = false;
    let old = status("0.3.14", NodeState::Follower);
    let recovering = StatusReply {
        has_vote: false,
        ..status("pg-witness 0.3.0", NodeState::Follower)
    };
    for (target, leader, own, cause) in [
        (&addr("x:1"), &leader, None, "is not a member"),
        (&member, &alone, None, "is not connected"),
        (&member, &leader, Some(&old), "upgrade it to 0.3.16"),
        (&member, &leader, Some(&recovering), "cannot vote"),
    ] {
        let found = check_target(target, leader, own).unwrap_err();
        assert!(found.contains(cause), "{found}");
    }
    assert_eq!(check_target(&member, &leader, None), Ok(()));
}

#[test]
fn replies_are_shown_to_people_and_programs() {
    let shown = ShownReply::Status(Box::new(status("0.3.14\u{1b}[2J", NodeState::Follower)));
    let text = shown.text();
    assert!(!text.contains('\u{1b}'), "{text:?}");
    assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    assert!(
        text.contains("state     follower of 10.0.0.2:2222, term 2\n"),
        "{text}"
    );
    assert!(text.contains("up 1 h 1 min"), "{text}");
    let json: serde_json::Value = serde_json::from_str(&shown.json()).unwrap();
    assert_eq!(json["commit-index"], 7);
    assert_eq!(json["version"], r"0.3.14\u{1b}[2J");
    assert_eq!(json["members"][0]["match-index"], 7);
    let members = ShownReply::Members(MembersReply(vec![MemberStatus {
        address: addr("a:1"),
        leader: true,
        connected: true,
    }]));
    assert_eq!(members.text(), "a:1  connected  leader\n");
    let json: serde_json::Value = serde_json::from_str(&members.json()).unwrap();
    assert_eq!(json["members"][0]["leader"], true);
    let ShownReply::Outcome { success, why } =
        outcome(&UtilityRequest::Transfer(None), Err("why?".into()))
    else {
        panic!("no outcome");
    };
    assert_eq!((success, why.as_str()), (false, "FAIL TRANSFER: why?"));
}

#[test]
fn only_a_member_can_be_removed() {
    let member = |address: &str| MemberStatus {
        address: addr(address),
        leader: false,
        connected: true,
    };
    let reply = MembersReply(vec![member("a:1"), member("b:2")]);
    assert_eq!(check_listed(&addr("b:2"), &addr("a:1"), &reply), Ok(()));
    let told = check_listed(&addr("B:2"), &addr("a:1"), &reply).unwrap_err();
    let expected = "nothing was removed, because B:2 is not a member according to a:1. The members \
                    are a:1, b:2. If a removal has just failed, it may still be rolled back";
    assert_eq!(told, expected);
}

#[test]
fn a_version_that_could_deceive_is_shown_harmless() {
    let status = status("0.3.17\u{202e}\u{2028}\u{1b}[2J", NodeState::Leader);
    let shown = ShownReply::Status(Box::new(status));
    for text in [shown.json(), shown.text()] {
        let harmful = |c: char| crate::util::text::is_harmful(c) && c != '\n';
        assert!(!text.contains(harmful), "{text:?}");
    }
}
