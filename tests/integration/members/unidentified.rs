//! S9, S10: connections from unknown or unidentified peers affect neither the witness nor its
//! connections to members.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use pg_witness::reactor::Instant;
use pg_witness::util::limits;
use pysyncobj::ids::Entry;
use pysyncobj::message::{Append, AppendBody, Hello, Message};
use pysyncobj::{Key, command};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use smol::io::{AsyncReadExt, AsyncWriteExt};
use smol::net::TcpStream;

use crate::members::fake::{Fake, id, index, noop, term};
use crate::members::hostile::linked;
use crate::members::rig::{Rig, Running, addresses, in_time, run_on_sockets, until};

async fn raw(member: &Running) -> TcpStream {
    TcpStream::connect((member.address.host(), member.address.port()))
        .await
        .unwrap()
}

/// Discards input until the peer closes the connection.
async fn closed(stream: &mut TcpStream) {
    in_time("being hung up on", async {
        let mut buffer = [0; 1024];
        while stream.read(&mut buffer).await.is_ok_and(|count| count > 0) {}
    })
    .await;
}

/// Asserts that the witness still replies to `status` and votes.
async fn lives(witness: &Running, a: &Rc<Fake>) {
    witness.shows("itself", |_| true).await;
    if !a.is_linked() {
        a.dial(&witness.address).await;
    }
    until("a vote", async || {
        // Read the term each time, because the witness may campaign.
        let above = witness.status().await.unwrap().raft_term.get() + 1;
        a.ask_vote(above, id(1 << 40, above));
        pg_witness::reactor::Timer::after(Duration::from_millis(100)).await;
        let voted = |m: &Message| matches!(m, Message::ResponseVote { .. });
        if !a.is_linked() {
            a.dial(&witness.address).await;
        }
        a.drain().iter().any(voted)
    })
    .await;
}

/// `a` leads, and its first entry is acknowledged.
async fn appended(witness: &Running, a: &Fake, entry: &Entry) {
    until("success", async || {
        // Read the term each time, because on a busy host the witness may have campaigned.
        let term = witness.status().await.unwrap().raft_term.get();
        a.append(term, id(1, 0), std::slice::from_ref(entry), 1);
        pg_witness::reactor::Timer::after(Duration::from_millis(50)).await;
        let done = |m: &Message| matches!(m, Message::NextNodeIdx(reply) if reply.success);
        a.drain().iter().any(done)
    })
    .await;
}

#[test]
fn malformed_hello_closes_the_connection() {
    run_on_sockets(async {
        let rig = Rig::new();
        let (witness, a, _b) = linked(&rig, &addresses()).await;
        let links = a.links.get();
        let mut rng = SmallRng::seed_from_u64(1);
        for round in 0..50_usize {
            let mut stream = raw(&witness).await;
            let mut bytes = vec![0; 1 + round * 7];
            rng.fill(&mut bytes[..]);
            if round % 2 == 0 {
                // A complete frame with random content.
                let length = u32::try_from(bytes.len()).unwrap();
                bytes.splice(0..0, length.to_be_bytes());
            }
            let _ = stream.write_all(&bytes).await;
            let _ = stream.shutdown(std::net::Shutdown::Write);
            closed(&mut stream).await;
        }
        let lines = witness.logged("unreadable message").len();
        assert!((1..=7).contains(&lines), "{lines} lines");
        assert_eq!(a.links.get(), links);
        lives(&witness, &a).await;
    });
}

#[test]
fn oversized_frame_closes_the_connection() {
    run_on_sockets(async {
        let rig = Rig::new();
        let (witness, a, _b) = linked(&rig, &addresses()).await;
        for length in [u32::MAX, i32::MAX as u32, 1 << 27, 17 << 10] {
            let mut stream = raw(&witness).await;
            stream.write_all(&length.to_be_bytes()).await.unwrap();
            closed(&mut stream).await;
        }
        lives(&witness, &a).await;
    });
}

#[test]
fn idle_connections_are_evicted_oldest_first() {
    // S10: the cap holds, established connections survive, and idle ones are evicted oldest first,
    // so that they block no new connection.
    run_on_sockets(async {
        let rig = Rig::new();
        let (witness, a, _b) = linked(&rig, &addresses()).await;
        let links = a.links.get();
        let begun = Instant::now();
        let mut crowd = Vec::new();
        for _ in 0..limits::PENDING_CONNECTIONS_MAX + 16 {
            crowd.push(raw(&witness).await);
        }
        for first in crowd.drain(..16) {
            closed(&mut { first }).await;
        }
        assert!(begun.elapsed() < limits::HELLO_TIME_MAX);
        assert!(!witness.logged("too many connections").is_empty());
        // New connections and existing members are still served.
        witness.shows("itself", |_| true).await;
        appended(&witness, &a, &noop(2, 1)).await;
        assert!(begun.elapsed() < limits::HELLO_TIME_MAX);
        for mut stream in crowd {
            closed(&mut stream).await;
        }
        witness.shows("itself", |_| true).await;
        assert_eq!(a.links.get(), links);
    });
}

#[test]
fn evicted_pending_member_must_reconnect() {
    // S10: a pending member is evicted before its `add` arrives. Its closed connection must not be
    // treated as established.
    run_on_sockets(async {
        let rig = Rig::new();
        let mut all = addresses();
        // The higher address dials, which here is the pending member.
        all.sort();
        let [w, a, b, new] = all;
        let (witness, a, _b) = linked(&rig, &[w, a, b]).await;
        let newcomer = Fake::listen(&new, &[&new]).await;
        newcomer.dial(&witness.address).await;
        let mut crowd = Vec::new();
        for _ in 0..limits::PENDING_CONNECTIONS_MAX {
            crowd.push(raw(&witness).await);
        }
        until("the newcomer out", async || {
            pg_witness::reactor::Timer::after(Duration::from_millis(20)).await;
            !newcomer.is_linked()
        })
        .await;
        let connected = format!("{new} connected");
        let add = Entry {
            command: command::membership(true, &new),
            ..noop(2, 1)
        };
        appended(&witness, &a, &add).await;
        witness.shows("itself", |_| true).await;
        assert!(witness.logged(&connected).is_empty());
        newcomer.dial(&witness.address).await;
        until("the newcomer in", async || {
            pg_witness::reactor::Timer::after(Duration::from_millis(20)).await;
            !witness.logged(&connected).is_empty()
        })
        .await;
    });
}

#[test]
fn address_outside_allow_from_is_refused() {
    run_on_sockets(async {
        let rig = Rig::new();
        let [w, other, a] = &addresses();
        let _peer = Fake::listen(a, &[w, other, a]).await;
        let mut config = rig.voter(w, &[a]);
        config.allow_from = vec!["10.0.0.0/8".parse().unwrap()];
        let witness = rig.start(config).await;
        let mut stream = None;
        until("it to listen", async || {
            stream = TcpStream::connect((w.host(), w.port())).await.ok();
            stream.is_some()
        })
        .await;
        // The connection is closed or reset without a reply.
        let read = in_time("the end", stream.unwrap().read(&mut [0])).await;
        assert!(!matches!(read, Ok(1..)), "{read:?}");
        assert!(witness.status().await.is_none());
        assert!(
            !witness
                .logged("is not in any network listed in allow_from")
                .is_empty()
        );

        let mut config = rig.voter(other, &[a]);
        config.allow_from = ["10.0.0.0/8", "127.0.0.0/8"]
            .map(|network| network.parse().unwrap())
            .to_vec();
        let open = rig.start(config).await;
        open.shows("itself", |_| true).await;
        assert_eq!(open.raft().counters.refused_connections, 0);
    });
}

#[test]
fn unknown_node_and_impostor_are_rejected() {
    run_on_sockets(async {
        let rig = Rig::new();
        let here = addresses::<4>();
        let trio = [here[0].clone(), here[1].clone(), here[2].clone()];
        let (witness, a, _b) = linked(&rig, &trio).await;
        let unknown = Fake::listen(&here[3], &[]).await;
        unknown.dial(&witness.address).await;
        unknown.append(9, id(1, 0), &[noop(2, 9)], 2);
        until("the unknown node to be shown out", async || {
            !unknown.is_linked()
        })
        .await;
        assert_eq!(witness.logged("which is not a member").len(), 1);
        assert_eq!(witness.status().await.unwrap().log_len, 1);

        // A peer that claims the witness's own address.
        let stream = pg_witness::transport::resolve::connect(&witness.address)
            .await
            .unwrap();
        let hello = Hello::Member(witness.address.clone());
        let session = pysyncobj::Session::dial(hello, None, [0; 32], rand::random);
        let mirror = pg_witness::transport::connection::Connection::new(stream, session);
        mirror.send(&Message::AppendEntries(Append {
            term: term(9),
            commit: index(2),
            body: AppendBody::Entries {
                prev: Some(id(1, 0)),
                entries: vec![noop(2, 9)],
            },
        }));
        let serve = mirror.serve(|_| std::future::ready(()));
        in_time("the impostor to be shown out", serve).await;
        assert_eq!(witness.status().await.unwrap().log_len, 1);
        lives(&witness, &a).await;
    });
}

#[test]
fn wrong_password_is_rejected_and_logged() {
    run_on_sockets(async {
        let rig = Rig::new();
        let [w, a, b] = addresses();
        let (ours, other) = (
            Arc::new(Key::from_bytes([1; 32])),
            Arc::new(Key::from_bytes([2; 32])),
        );
        // `w` is dialled, `b` dials.
        let config = rig.voter(&b, &[&w, &a]);
        let witness = rig.start_with(config, vec![ours.clone()]).await;
        let dialled = Fake::listen(&w, &[&w, &a, &b]).await;
        *dialled.keys.borrow_mut() = vec![other.clone()];
        let odd = Fake::listen(&a, &[&w, &a, &b]).await;
        witness.shows("itself", |_| true).await;
        for _ in 0..20 {
            let mut stream = raw(&witness).await;
            let mut token = Vec::new();
            other.encrypt(b"anything", 1, [3; 16], &mut Vec::new(), &mut token);
            let length = u32::try_from(token.len()).unwrap();
            stream.write_all(&length.to_be_bytes()).await.unwrap();
            stream.write_all(&token).await.unwrap();
            closed(&mut stream).await;
        }
        let lines = witness.logged("password mismatch?");
        assert!((1..=7).contains(&lines.len()), "{lines:?}");
        // Repeated dials to such a peer do not flood the log either.
        pg_witness::reactor::Timer::after(Duration::from_secs(2)).await;
        let about = witness.logged(w.host());
        assert!(about.len() <= 4, "{about:#?}");

        // Plain text, where a password is asked for.
        let mut stream = raw(&witness).await;
        let _ = stream.write_all(b"\0\0\0\x04abcd").await;
        closed(&mut stream).await;
        *odd.keys.borrow_mut() = vec![ours.clone()];
        *dialled.keys.borrow_mut() = vec![ours];
        in_time("the link", dialled.linked()).await;
    });
}
