//! The status as text, JSON, metrics and for the charm, also with hostile names in the store.

use std::assert_matches;

use super::*;

#[test]
fn nothing_that_is_stored_stops_it_or_gets_through_raw() {
    let mut case = Case::healthy();
    let evil = "\u{1b}[2J<script>\u{202e}\n\"";
    case.set("leader", evil);
    case.set(&format!("members/{evil}"), replica(""));
    case.set(
        "sync",
        format!("{{\"leader\": \"{}\"}}", "x".repeat(100_000)),
    );
    case.set("status", "{\"optime\": 99999999999999999999999999}");
    case.set("history", "[".repeat(70_000));
    case.keys.push(("/".into(), "x".into(), 0, None));
    case.keys.push(("".into(), "".into(), 0, None));
    case.keys.push(("leader".into(), "x".into(), 0, None));
    case.keys.push(("/members/".into(), "x".into(), 0, None));
    for number in 0..1_000 {
        let name = format!("/service/{number}/leader");
        case.keys
            .push((name, "x".into(), u64::MAX / 2, Some(u64::MAX / 2)));
        case.set(&format!("members/{number}"), replica(""));
    }
    let cluster = case.judged();
    assert_eq!(
        cluster.postgresql.len(),
        crate::util::limits::STATUS_SCOPES_MAX
    );
    for scope in &cluster.postgresql {
        assert!(scope.scope.members.len() <= crate::util::limits::STATUS_MEMBERS_MAX);
    }
    let told = format!("{cluster:?}");
    assert!(!told.contains('\u{1b}') && !told.contains('\u{202e}'));
}

/// The cluster of the page's nightmares: hostile names everywhere.
fn nightmare() -> crate::status::Overview {
    let mut case = Case::healthy();
    let evil = "\u{1b}[2J<script>alert(1)<b>\u{202e}\"\\\n{}";
    case.set("leader", evil);
    case.set(
        &format!("members/{evil}"),
        replica("").replace("\"replica\"", "\"primary\""),
    );
    case.set(
        &format!("members/{}", "n".repeat(5_000)),
        replica("").replace("running", evil),
    );
    case.raft.why = Some("a reason ".repeat(40));
    case.raft.votes = false;

    let mut cluster = case.judged();
    cluster.cluster = "orders".into();
    crate::status::Overview {
        watcher: crate::status::Watcher::default(),
        clusters: vec![cluster, Case::healthy().judged()],
    }
}

#[test]
fn no_line_is_wider_than_a_terminal() {
    use crate::status::table::{
        Detail, Style, TABLE_WIDTH, WIDTH, health, members, status, topology,
    };
    let overview = nightmare();
    let plain = Style::default();
    for text in [
        status(&overview, Detail::Normal, plain).collect::<String>(),
        status(&overview, Detail::Verbose, plain).collect(),
        topology(&overview, plain).collect(),
        members(&overview, plain).collect(),
        health(&overview, plain).collect(),
    ] {
        assert!(!text.contains('\u{1b}') && !text.contains('\u{202e}'));
        for line in text.lines() {
            // A word of somebody else's that is longer than a line stays whole.
            let long = line.split(' ').any(|word| word.chars().count() > WIDTH - 4);
            assert!(long || line.chars().count() <= TABLE_WIDTH, "{line}");
        }
    }
    let coloured: String = status(&overview, Detail::Normal, Style { colour: true }).collect();
    assert!(coloured.contains("\u{1b}[1;31m"));
}

#[test]
fn every_json_can_be_read_and_has_the_promised_keys() {
    let overview = nightmare();
    let read = |text: String| serde_json::from_str::<serde_json::Value>(&text).unwrap();
    let keys = |value: &serde_json::Value| {
        let mut keys: Vec<_> = value.as_object().unwrap().keys().cloned().collect();
        keys.sort();
        keys.join(" ")
    };
    let status = json::status(&overview).collect();
    let topology = json::topology(&overview).collect();
    let health = json::health(&overview).collect();
    let members = json::members(&overview).collect();
    let status = read(status);
    assert_eq!(keys(&status), "schema-version status success");
    assert_eq!(keys(&status["status"]), "clusters failover watcher");
    let topology = read(topology);
    assert_eq!(
        keys(&topology["topology"]),
        "postgresql-endpoints raft-status watcher"
    );
    assert_eq!(
        keys(&read(health)),
        "endpoints healthy-count schema-version success total-count"
    );
    assert_eq!(
        keys(&read(members)),
        "postgresql-members raft-members schema-version success"
    );
}

#[test]
fn the_reason_and_the_remedy_of_a_vote_that_is_withheld_are_on_every_face() {
    use crate::status::table::{Detail, Style, status};
    // (members that are spared, where the remedy stands)
    for (spare, in_verdict) in [(0, true), (2, false)] {
        let overview = without_vote(spare);
        let command = "\n      pg-witness reset orders\n";
        let text: String = status(&overview, Detail::Normal, Style::default()).collect();
        assert_eq!(text.matches(command).count(), 1, "{text}");
        assert!(text.contains("(diverged)"), "{text}");
        let json = json::cluster(&overview.clusters[0]);
        let json: serde_json::Value = serde_json::from_str(&json).unwrap();
        let remedy = "If the servers' DCS contents are correct, stop this witness and run: \
                      pg-witness reset orders";
        assert_eq!(json["raft"]["reason"], "diverged");
        assert_eq!(json["raft"]["remedy"], remedy);
        let verdict = &json["failover"]["remedy"];
        let notes = json["notes"].as_array().unwrap();
        let note = notes.iter().find(|note| note["remedy"] == remedy);
        assert_eq!(
            (verdict == remedy, note.is_some()),
            (in_verdict, !in_verdict)
        );
        assert!(note.is_none_or(|note| note["level"] == "alarm"));
        let metrics: String =
            metrics::text(&overview, metrics::MetricsFormat::OpenMetrics).collect();
        let sample = "pg_witness_raft_no_vote{cluster=\"orders\",reason=\"diverged\"} 1\n";
        assert!(metrics.contains(sample));
    }
}

#[test]
fn a_member_without_a_vote_is_shown_as_one() {
    use crate::status::table::{Style, members, topology};
    let mut case = Case::healthy();
    case.raft.members[1].no_vote = true;
    let overview = crate::status::Overview {
        watcher: crate::status::Watcher::default(),
        clusters: vec![case.judged()],
    };
    let plain = Style::default();
    for (text, word) in [
        (topology(&overview, plain).collect::<String>(), "NO VOTE"),
        (members(&overview, plain).collect(), "no vote"),
    ] {
        let with_it: Vec<_> = text.lines().filter(|line| line.contains(word)).collect();
        assert_matches!(with_it[..], [line] if line.contains("10.0.0.2:5010"),
            "{text}");
    }
    // The page has it from here.
    let json = json::cluster(&overview.clusters[0]);
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    let told = json["raft"]["members"].as_array().unwrap().iter();
    let told: Vec<_> = told.map(|member| &member["no-vote"]).collect();
    assert_eq!(told, [false, true, false]);
}

#[test]
fn metrics_escape_what_they_did_not_write() {
    let overview = nightmare();
    let text: String = metrics::text(&overview, metrics::MetricsFormat::OpenMetrics).collect();
    assert!(text.ends_with("# EOF\n"));
    assert!(text.contains("pg_witness_failover_possible{cluster=\"orders\"} 0\n"));
    assert!(text.contains("alert(1)<b>\u{fffd}\\\"\\\\\u{fffd}{}"));
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let value = line.rsplit(' ').next().unwrap();
        assert!(value.parse::<f64>().is_ok(), "{line}");
    }
}

/// `vote: auto`: a witness that left three data nodes to themselves is no fault of
/// theirs, and they are judged by their own votes.
#[test]
fn a_witness_that_withdrew_is_no_fault() {
    let withdrawn = || {
        let mut case = Case::healthy();
        case.raft.members[2] = member("10.0.0.3:5010", false);
        case.raft.votes = false;
        case.raft.reason = Some(Reason::NotWanted);
        case.raft.why = Some(format!("it {}", Reason::NotWanted.words()));
        case.raft.count();
        case
    };
    let well = withdrawn();
    let raft = &well.raft;
    assert!(raft.quorum && raft.survives_one_more_loss && raft.has_withdrawn());
    let well = well.judged();
    assert_eq!(
        well.failover.answer,
        FailoverAnswer::Yes,
        "{}",
        well.failover.sentence
    );
    let notes: Vec<_> = well
        .notes
        .iter()
        .filter(|n| n.text.contains("no vote"))
        .collect();
    assert_eq!(notes.len(), 1, "{notes:?}");
    assert_eq!(notes[0].level, Level::Advice);
    // What is wrong is said of the data nodes.
    for (gone, reason) in [
        (&["10.0.0.3:5010"][..], "no-majority-left"),
        (&["10.0.0.2:5010", "10.0.0.3:5010"], "no-quorum"),
    ] {
        let mut case = withdrawn();
        for address in gone {
            case.unlink(address);
        }
        case.raft.count();
        assert_eq!(case.judged().failover.reason, reason, "{gone:?}");
    }
    let mut leaderless = withdrawn();
    leaderless.raft.leader = None;
    leaderless.raft.count();
    assert_eq!(leaderless.judged().failover.reason, "no-raft-leader");
}

#[test]
fn of_many_clusters_there_is_a_line_for_each_the_worst_first() {
    use crate::status::summary::{ClusterSummary, Summary};
    use crate::status::table::{Detail, Style, WIDTH, summary};
    let mut clusters: Vec<ClusterSummary> = Vec::new();
    for number in 0..300 {
        let mut case = Case::healthy();
        if number == 207 {
            case.remove("members/b");
        }
        let mut cluster = case.judged();
        cluster.cluster = format!("customer-{number:03}-with-a-long-name");
        clusters.push(cluster.into());
    }
    clusters.push(
        Assessment::not_started("new", "W:2222", crate::failover::Absence::StartFailed).into(),
    );
    let list = Summary::new(crate::status::Watcher::default(), clusters);
    let text: String = summary(&list, Detail::Normal, Style::default()).collect();
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines[0], "A failover would work in 299 of 301 clusters.");
    assert!(
        lines[2].starts_with("  customer-207-with-a-lon…  No. "),
        "{text}"
    );
    assert!(
        lines[3].starts_with("  new                       No. "),
        "{text}"
    );
    assert!(
        lines[4].starts_with("  customer-000-with-a-lon…  Yes. "),
        "{text}"
    );
    let command = "add: --cluster customer-207-with-a-long-name";
    assert!(text.contains(command), "{text}");
    let wide = |line: &&&str| line.chars().count() > WIDTH && !line.contains(command);
    assert_eq!(lines.iter().find(wide), None);
    assert_eq!(list.worst().answer, FailoverAnswer::No);
}

#[test]
fn a_charm_can_pass_on_what_is_printed() {
    use crate::status::charm;
    type Json = serde_json::Value;
    let printed = |overview: &crate::status::Overview| -> [Json; 3] {
        let texts: [String; 3] = [
            charm::status(overview).collect(),
            charm::topology(overview).collect(),
            charm::health(overview).collect(),
        ];
        texts.map(|text| serde_json::from_str(&text).unwrap())
    };
    let inner = |outer: &Json, key: &str| -> Json {
        serde_json::from_str(outer[key].as_str().unwrap()).unwrap()
    };
    let one = crate::status::Overview {
        watcher: crate::status::Watcher::default(),
        clusters: vec![Case::healthy().judged()],
    };
    let [status, topology, health] = printed(&one);
    assert_eq!(status["success"], "True");
    let cluster = inner(&status, "status");
    assert_eq!(cluster["clustername"], "orders");
    assert_eq!(
        (&cluster["status"], &cluster["primary"]),
        (&"ok".into(), &"10.0.0.1:5432".into())
    );
    assert_eq!(cluster["topology"]["b"]["memberrole"], "sync_standby");
    assert_eq!(cluster["topology"]["watcher"]["voting"], true);
    let topology = inner(&topology, "topology");
    assert_eq!(topology["watcher"]["ip"], "10.0.0.9");
    assert_eq!(topology["postgresql_endpoints"][1]["healthy"], true);
    assert_eq!(topology["raft_status"]["has_quorum"], true);
    assert_eq!(
        (&health["healthy-count"], &health["total-count"]),
        (&2.into(), &2.into())
    );
    let endpoints = inner(&health, "endpoints");
    assert_eq!(endpoints["10.0.0.2"], "healthy");
    // Several clusters, with names that somebody else chose.
    let [status, topology, health] = printed(&nightmare());
    assert_eq!(
        inner(&status, "status")["clusters"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    assert_eq!(
        inner(&topology, "topology")["clusters"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    assert_eq!(inner(&health, "endpoints")["orders/10.0.0.1"], "healthy");
}

#[test]
fn why_a_board_has_started_is_told() {
    use crate::appliance::host::start::StartCause;
    use crate::status::table::{Detail, Style, status};
    let mut overview = nightmare();
    overview.watcher.start_cause = Some(StartCause::Watchdog);
    let text: String = status(&overview, Detail::Normal, Style::default()).collect();
    let line = "\nThis appliance started because the hardware watchdog had reset it.\n";
    assert!(text.ends_with(line), "{text}");
    let json = json::status(&overview).collect::<String>();
    assert!(json.contains("\"start-cause\":\"watchdog\""), "{json}");
}
