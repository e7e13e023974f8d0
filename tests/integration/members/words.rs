//! A member's log and status: they give the reason for not voting, and report each event once.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use pg_witness::config::{Bind, ClusterConfig, Etcd3Config, ProbeConfig};
use pg_witness::driver::offline::{self, Adopted};
use pg_witness::failover::{Assessment, Failover, FailoverAnswer, Reason, VoteState};
use pg_witness::probe::Prober;
use pg_witness::reactor::{self, TcpListener, Timer};
use pg_witness::status::{Overview, Watcher, metrics};
use pg_witness::util::secret::Secret;
use pysyncobj::address::Address;
use pysyncobj::ids::Entry;
use pysyncobj::utility::{MemberTarget, NodeState, StatusReply, UtilityRequest};
use pysyncobj::{Key, Value};

use crate::members::fake::{Fake, id, noop, set, set_to};
use crate::members::rig::{Rig, Running, addresses, run, until};

/// Patroni's leader key, held by `name`.
fn leader_key(name: &str) -> Arc<[u8]> {
    set_to("/service/main/leader", Value::str(name), 30.0)
}

pub(super) fn condition(witness: &Running) -> Assessment {
    witness.member.assess(&[], Duration::from_secs(60))
}

/// A witness without partners, which leads.
async fn alone(rig: &Rig, w: &Address) -> Running {
    let witness = rig.start(rig.voter(w, &[])).await;
    let leads = |status: &StatusReply| status.state == NodeState::Leader;
    witness.shows("that it leads", leads).await;
    witness
}

/// Replicates and commits `entries` after the first entry.
async fn commits(leader: &Fake, term: u64, entries: &[Entry]) {
    let last = 1 + u64::try_from(entries.len()).unwrap();
    until("success", async || {
        leader.append(term, id(1, 0), entries, last);
        leader.answer().await.success
    })
    .await;
}

#[test]
fn status_reports_divergence_and_its_remedy() {
    // S2
    run(async {
        let rig = Rig::new();
        let [w, a, b]: [Address; 3] = addresses();
        let all = [&w, &a, &b];
        let (first, second) = (Fake::listen(&a, &all).await, Fake::listen(&b, &all).await);
        let witness = rig.start(rig.voter(&w, &[&a, &b])).await;
        first.dial(&w).await;
        second.dial(&w).await;
        let key = Entry {
            id: id(3, 5),
            command: leader_key("pg1"),
        };
        commits(&first, 5, &[noop(2, 5), key]).await;
        witness.shows("the commit", |s| s.commit_idx == 3).await;
        second.append(6, id(1, 0), &[noop(2, 6), noop(3, 6), noop(4, 6)], 4);
        until("the reason", async || {
            witness.member.reason() == Some(Reason::Diverged)
        })
        .await;
        second.append(6, id(4, 6), &[], 4);
        until("its leader", async || {
            condition(&witness).raft.leader.is_some()
        })
        .await;
        let cluster = condition(&witness);
        let raft = &cluster.raft;
        assert_eq!(raft.leader.as_deref(), Some(b.as_str()));
        assert_eq!((raft.state.as_str(), raft.votes), ("diverged", false));
        assert_eq!(raft.reason_code(), Some("diverged"));
        let verdict = &cluster.failover;
        assert_eq!(
            (verdict.answer, verdict.reason.as_str()),
            (FailoverAnswer::No, "no-vote")
        );
        assert!(verdict.sentence.contains("it has diverged"), "{verdict:?}");
        let remedy = verdict.remedy.as_ref().unwrap().to_string();
        assert!(remedy.contains(" reset "), "{remedy}");
        let unready = witness.member.unready().unwrap();
        assert!(unready.contains("no vote (diverged)") && unready.contains(&remedy));
        let clocks = cluster.postgresql.iter().flat_map(|it| &it.scope.members);
        assert!(
            clocks
                .clone()
                .all(|member| member.key.clock_ahead_ms.is_none())
        );
        assert!(witness.logged("DIVERGED")[0].contains(&remedy));
        witness.stop().await;
    });
}

#[test]
fn replayed_entries_are_not_reported_again() {
    // S8: a replayed entry also gives no measurement of clock skew.
    run(async {
        let rig = Rig::new();
        let [w]: [Address; 1] = addresses();
        let witness = alone(&rig, &w).await;
        let client = Fake::client(&w).await;
        let member = Value::str("{\"conn_url\":\"postgres://10.0.0.1:5432/postgres\"}");
        // Measuring clock skew needs two writes.
        for ttl in [599.0, 600.0] {
            client
                .write(set_to("/service/main/members/pg1", member.clone(), ttl))
                .await;
            pg_witness::reactor::Timer::after(Duration::from_secs(1)).await;
        }
        client.write(set("/service/main/leader", 0.5)).await;
        until("the expiry", async || {
            witness.raft().counters.keys_expired > 0
        })
        .await;
        let before = condition(&witness);
        assert_eq!(before.raft.counters.keys_expired, 1);
        assert!(
            before.postgresql[0].scope.members[0]
                .key
                .clock_ahead_ms
                .is_some()
        );
        witness.stop().await;

        let again = rig.start(rig.voter(&w, &[])).await;
        until("all applied", async || {
            condition(&again).raft.applied_index > before.raft.applied_index
        })
        .await;
        let after = condition(&again);
        assert_eq!(again.logged("key expired").len(), 1);
        assert_eq!(after.raft.counters.keys_expired, 0);
        assert_eq!(
            after.postgresql[0].scope.members[0].key.clock_ahead_ms,
            None
        );
        again.stop().await;
    });
}

#[test]
fn a_failover_names_both_primaries() {
    run(async {
        let rig = Rig::new();
        let [w]: [Address; 1] = addresses();
        let witness = alone(&rig, &w).await;
        let client = Fake::client(&w).await;
        let server = |name: &str, role: &str, ttl| {
            let url = format!("postgres://10.0.0.{}:5432/postgres", &name[2..]);
            let json = format!(r#"{{"conn_url":"{url}","state":"running","role":"{role}"}}"#);
            let key = format!("/service/main/members/{name}");
            set_to(&key, Value::str(&json), ttl)
        };
        client.write(server("pg1", "primary", 2.0)).await;
        client.write(server("pg2", "replica", 600.0)).await;
        let held = |name, ttl| set_to("/service/main/leader", Value::str(name), ttl);
        client.write(held("pg1", 2.0)).await;
        until("the primary", async || {
            witness.logged("PostgreSQL main: pg1 is the primary").len() == 1
        })
        .await;
        until("its end", async || {
            witness
                .logged("there is no primary: the leader key of pg1 expired")
                .len()
                == 1
        })
        .await;
        client.write(held("pg2", 600.0)).await;
        let line = "PRIMARY of main: pg1 -> pg2";
        until("the new holder", async || {
            witness.logged("pg2 took the leader key").len() == 1
        })
        .await;
        assert!(witness.logged(line).is_empty(), "it is not promoted yet");
        client.write(server("pg2", "primary", 600.0)).await;
        until("the next", async || witness.logged(line).len() == 1).await;
        until("pg1 to be gone", async || {
            condition(&witness).postgresql[0]
                .scope
                .members
                .iter()
                .any(|m| m.gone)
        })
        .await;
        let cluster = condition(&witness);
        let scope = &cluster.postgresql[0].scope;
        assert_eq!(scope.previous_primary, Some("pg1".into()));
        assert_eq!(scope.primary_changes, 1);
        let gone: Vec<_> = scope.members.iter().filter(|m| m.gone).collect();
        assert_eq!((gone.len(), gone[0].name.raw()), (1, "pg1"));
        assert_eq!(gone[0].key.host.as_deref(), Some("10.0.0.1"));
        // Just after a successful failover, the missing replica does not make the verdict "no".
        let verdict = &cluster.failover;
        let told = (verdict.answer, verdict.reason.as_str());
        assert_eq!(told, (FailoverAnswer::UnderWay, "failed-over"));
        let sentence = "pg2 has been the primary for ";
        assert!(verdict.sentence.contains(sentence), "{verdict:?}");
        assert!(
            !witness
                .logged("(verdict under-way, reason failed-over)")
                .is_empty()
        );
        let overview = Overview {
            watcher: Watcher::default(),
            clusters: vec![cluster],
        };
        let metrics: String = metrics::text(&overview, metrics::MetricsFormat::Text).collect();
        let scope = "namespace=\"/service\",scope=\"main\"";
        for sample in [
            format!(
                "pg_witness_patroni_primary{{cluster=\"{}\",{scope},server=\"pg2\"}} 1\n",
                w.host()
            ),
            format!(
                "pg_witness_patroni_primary_changes_total{{cluster=\"{}\",{scope}}} 1\n",
                w.host()
            ),
        ] {
            assert!(metrics.contains(&sample), "{sample}");
        }
        let history = |witness: &Running| -> Vec<String> {
            let failovers = witness.member.failovers().into_iter();
            let line = |it: Failover| format!("{} {it}, {}", it.number, it.cause.as_str());
            failovers.map(line).collect()
        };
        let before = history(&witness);
        assert_eq!(before[0], "1 PRIMARY of main: pg1, unknown");
        assert!(before[1].starts_with("2 PRIMARY of main: pg1 -> pg2"));
        assert!(before[1].ends_with(", expired"), "{before:?}");
        witness.stop().await;

        // The history is kept, and a restart is no change of primary.
        let again = rig.start(rig.voter(&w, &[])).await;
        assert_eq!(history(&again), before);
        until("the primary", async || {
            again.logged("PostgreSQL main: pg2 is the primary").len() == 1
        })
        .await;
        assert_eq!(again.logged(line).len(), 1);
        assert_eq!(again.logged("PostgreSQL main: pg1 is the primary").len(), 1);
        again.stop().await;
    });
}

pub(super) fn concerns(witness: &Running) -> Vec<&'static str> {
    let notes = condition(witness).notes.into_iter();
    notes
        .filter_map(|note| Some(note.reason?.as_str()))
        .collect()
}

#[test]
fn status_reports_a_port_in_use() {
    run(async {
        let rig = Rig::new();
        let [w]: [Address; 1] = addresses();
        let taken = TcpListener::bind(w.as_str().parse().unwrap()).unwrap();
        let witness = rig.start(rig.voter(&w, &[])).await;
        until("the note", async || concerns(&witness) == ["port-unusable"]).await;
        let condition = condition(&witness);
        let note = condition.notes.iter().find(|note| note.reason.is_some());
        let note = note.unwrap();
        assert!(note.text.contains(w.as_str()), "{note:?}");
        assert!(note.remedy.is_some());
        drop(taken);
        until("it to listen", async || concerns(&witness).is_empty()).await;
        witness.stop().await;
    });
}

#[test]
fn unresolvable_bind_address_is_logged_once() {
    run(async {
        let rig = Rig::new();
        let [w]: [Address; 1] = addresses();
        let bind = Bind {
            host: "nobody".into(),
            port: w.port(),
        };
        let config = ClusterConfig {
            bind_addr: Some(bind),
            ..rig.voter(&w, &[])
        };
        let witness = rig.start(config).await;
        until("the note", async || concerns(&witness) == ["port-unusable"]).await;
        Timer::after(Duration::from_secs(10)).await;
        assert_eq!(witness.logged("cannot listen on nobody").len(), 1);
        witness.stop().await;
    });
}

#[test]
fn status_reports_a_password_mismatch() {
    run(async {
        let rig = Rig::new();
        let [a, b]: [Address; 2] = addresses();
        let key = |text: &str| Arc::new(Key::derive(text.as_bytes()));
        let one = rig.start_with(rig.voter(&a, &[&b]), vec![key("one")]).await;
        let other = rig
            .start_with(rig.voter(&b, &[&a]), vec![key("other")])
            .await;
        for member in [&one, &other] {
            until("the note", async || {
                concerns(member).contains(&"password-mismatch")
            })
            .await;
        }
        let unready = one.member.unready().unwrap();
        assert!(unready.contains("password mismatch?"), "{unready}");
        assert_eq!(one.member.vote_state(), VoteState::Hindered);
        other.stop().await;
        let mended = rig.start_with(rig.voter(&b, &[&a]), vec![key("one")]).await;
        // Each now recognizes the other as a witness.
        for member in [&one, &mended] {
            until("no note", async || concerns(member) == ["second-witness"]).await;
        }
        mended.stop().await;
        one.stop().await;
    });
}

#[test]
fn data_node_members_do_not_count_as_witnesses() {
    run(async {
        let rig = Rig::new();
        let [a, b, w]: [Address; 3] = addresses();
        let of_data_node = |me: &Address, partners: &[&Address]| ClusterConfig {
            etcd3: Some(Etcd3Config {
                listen: Bind {
                    host: me.host().into(),
                    port: 2379,
                },
                url: format!("http://{}:2379", me.host()),
                login: Some(("patroni".into(), Secret::verbatim("secret"))),
                tls: None,
                allows_no_password: true,
            }),
            ..rig.voter(me, partners)
        };
        let members = [
            rig.start(of_data_node(&a, &[&b, &w])).await,
            rig.start(of_data_node(&b, &[&a, &w])).await,
            rig.start(rig.voter(&w, &[&a, &b])).await,
        ];
        for member in &members {
            until("it to know them all", async || {
                let known = condition(member).raft.members;
                known.len() == 3 && known.iter().all(|member| member.version.is_some())
            })
            .await;
            let found = concerns(member);
            assert!(found.iter().all(|it| *it == "no-seal"), "{found:?}");
        }
        // A second witness does not join, and its status offers only one remedy.
        let [more] = addresses();
        let second = rig.start(rig.config(&more, &[&a, &b])).await;
        until("it to say why", async || {
            let verdict = condition(&second).failover;
            verdict.sentence.contains("has a witness already")
        })
        .await;
        Timer::after(Duration::from_secs(10)).await;
        let state = second.member.vote_state();
        assert_eq!(state, VoteState::Stuck(Some(Reason::NoMember)));
        let notes = condition(&second).notes;
        assert!(notes.iter().all(|it| it.remedy.is_none()), "{notes:?}");
        for member in members.iter().chain([&second]) {
            member.stop().await;
        }
    });
}

#[test]
fn membership_change_logs_its_requester() {
    run(async {
        let rig = Rig::new();
        let [w, added]: [Address; 2] = addresses();
        let witness = alone(&rig, &w).await;
        let target = MemberTarget::Address(added.clone());
        witness.ask(UtilityRequest::Add(target)).await.unwrap();
        let asked = format!("asks to add {added}, from a host that is not a member");
        assert_eq!(witness.logged(&asked).len(), 1);
        let line = format!("new member {added}; the Raft group has 2 members");
        until("the line", async || witness.logged(&line).len() == 1).await;
        witness.stop().await;
    });
}

#[test]
fn adopt_recognizes_an_existing_voter() {
    run(async {
        let rig = Rig::new();
        let [w, a]: [Address; 2] = addresses();
        let voter = rig.voter(&w, &[]);
        let witness = rig.start(voter.clone()).await;
        witness
            .shows("that it leads", |s| s.state == NodeState::Leader)
            .await;
        witness.stop().await;
        let adopted = offline::adopt(&voter, &rig.worker).await.unwrap();
        assert_matches!(adopted, Adopted::Already(_), "{adopted:?}");
        let lost = rig.config(&a, &[&w]);
        for expected in [false, true] {
            let adopted = offline::adopt(&lost, &rig.worker).await.unwrap();
            assert_eq!(matches!(adopted, Adopted::Already(_)), expected);
        }
    });
}

#[test]
fn log_status_and_metrics_agree_after_a_reset() {
    // S7: a reset is reported neither as damage nor as existing state.
    run(async {
        let rig = Rig::new();
        let [w, a, b]: [Address; 3] = addresses();
        let config = rig.voter(&w, &[&a, &b]);
        let witness = rig.start(config.clone()).await;
        witness.stop().await;
        assert_eq!(witness.logged("state found").len(), 1);
        let kept = offline::reset(&config).unwrap();

        let again = rig.start(config.clone()).await;
        let line = format!(
            "an earlier Raft state was archived; it is kept in {}",
            kept.display()
        );
        assert_eq!(again.logged(&line).len(), 1);
        assert_eq!(again.logged("no state in").len(), 1);
        assert_eq!(again.logged("cannot be used"), [""; 0]);
        assert_eq!(again.logged("state found").len(), 1);
        let cluster = condition(&again);
        assert_eq!(
            (cluster.raft.votes, cluster.raft.reason_code()),
            (false, Some("recovering"))
        );
        let why = cluster.raft.why.clone().unwrap();
        let unready = again.member.unready().unwrap();
        assert!(
            unready.starts_with("no vote (recovering): it started without Raft state"),
            "{unready}"
        );
        // With no reachable peer, the verdict gives another reason, so this one is in the notes.
        let mut notes = cluster.notes.iter();
        assert!(notes.any(|note| note.text.contains(&why)), "{cluster:?}");
        let overview = Overview {
            watcher: Watcher::default(),
            clusters: vec![cluster],
        };
        let metrics: String = metrics::text(&overview, metrics::MetricsFormat::Text).collect();
        let sample = format!(
            "pg_witness_raft_no_vote{{cluster=\"{}\",reason=\"recovering\"}} 1\n",
            w.host()
        );
        assert!(metrics.contains(&sample), "{metrics}");
        again.stop().await;

        // The next start finds the state of a non-voter.
        let third = rig.start(config).await;
        assert_eq!(
            third.logged("state found, term 0, not a voter yet").len(),
            1
        );
        assert_eq!(third.logged("was archived").len(), 1);
        third.stop().await;
    });
}

#[test]
fn verdict_is_evaluated_although_the_servers_keep_changing() {
    run(async {
        let rig = Rig::new();
        let [w, postgresql]: [Address; 2] = addresses();
        let witness = alone(&rig, &w).await;
        let client = Fake::client(&w).await;
        let prober = Prober::new(&ProbeConfig::default());
        let _probing = reactor::spawn(witness.interventions().run(prober));
        let mut database = 0;
        until("a verdict that nobody has requested", async || {
            database += 1;
            let json = format!(r#"{{"conn_url":"postgres://{postgresql}/db{database}"}}"#);
            let member = set_to("/service/main/members/pg1", Value::str(&json), 600.0);
            client.write(member).await;
            !witness.logged("would a failover work?").is_empty()
        })
        .await;
    });
}
