//! S16: resource budgets. An expensive connection slows down only itself.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use pg_witness::reactor::{self, Instant, TcpListener, Timer};
use pg_witness::transport::budget::cpu::Account;
use pg_witness::transport::budget::{Class, Meter};
use pg_witness::transport::connection::{Closed, Connection};
use pg_witness::util::limits::{self, CpuShare};
use pysyncobj::message::Hello;
use pysyncobj::utility::UtilityRequest;
use pysyncobj::{Key, Session, Value, frame};
use rustix::time::{ClockId, clock_gettime};
use smol::io::{AsyncReadExt as _, AsyncWriteExt as _};
use smol::net::TcpStream;

use crate::members::fake::Fake;
use crate::members::rig::{Rig, Running, addresses, in_time, run_on_sockets, until};

/// A served connection, with its message count and its reason for closing.
struct Served {
    connection: Rc<Connection>,
    handled: Rc<Cell<usize>>,
    ended: Rc<RefCell<Option<Closed>>>,
}

/// Returns an accepted connection and its client socket.
async fn pair() -> (Rc<Connection>, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let at = listener.local_addr().unwrap();
    let client = TcpStream::connect(at).await.unwrap();
    let (stream, _) = listener.accept().await.unwrap();
    let session = Session::accept(&[], [0; 32], rand::random);
    (Connection::new(stream, session), client)
}

/// Calls `handle` for every message of a connection.
fn serve(connection: Rc<Connection>, handle: impl Fn(&Connection) + 'static) -> Served {
    let served = Served {
        connection: connection.clone(),
        handled: Rc::default(),
        ended: Rc::default(),
    };
    let (handled, ended) = (served.handled.clone(), served.ended.clone());
    reactor::spawn(async move {
        let closed = connection
            .serve(|_| {
                handle(&connection);
                handled.set(handled.get() + 1);
                std::future::ready(())
            })
            .await;
        *ended.borrow_mut() = Some(closed);
    })
    .detach();
    served
}

/// Returns `count` encoded `status` requests.
fn questions(count: usize) -> Vec<u8> {
    let mut one = Vec::new();
    let mut session = Session::dial(
        Hello::Utility(UtilityRequest::Status),
        None,
        [0; 32],
        rand::random,
    );
    session
        .start(&mut pysyncobj::Codec::default(), 0, &mut one)
        .unwrap();
    one.repeat(count)
}

fn thread_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    let (s, ns) = (time.tv_sec.try_into(), time.tv_nsec.try_into());
    Duration::new(s.unwrap(), ns.unwrap())
}

/// Consumes CPU time, like a message that is expensive to decode.
fn work(time: Duration) {
    let began = thread_time();
    while thread_time() - began < time {
        std::hint::spin_loop();
    }
}

#[test]
fn connection_yields_after_each_message() {
    run_on_sockets(async {
        let order = Rc::new(RefCell::new(Vec::new()));
        let (one, mut first) = pair().await;
        let (other, mut second) = pair().await;
        // Both sockets contain all their requests before either is served.
        first.write_all(&questions(20)).await.unwrap();
        second.write_all(&questions(20)).await.unwrap();
        for (name, connection) in [("one", one), ("other", other)] {
            let order = order.clone();
            serve(connection, move |_| order.borrow_mut().push(name));
        }
        until("all to be handled", async || order.borrow().len() == 40).await;
        let order = order.borrow();
        let turns = order.windows(2).filter(|pair| pair[0] != pair[1]).count();
        assert!(turns > 30, "{order:?}");
    });
}

#[test]
fn only_the_expensive_connection_is_throttled() {
    run_on_sockets(async {
        let (connection, mut client) = pair().await;
        connection.admit(Class::ReadOnly, Class::ReadOnly.account());
        let cost = Duration::from_millis(10);
        let costly = serve(connection, move |_| work(cost));
        let began = Instant::now();
        client.write_all(&questions(100)).await.unwrap();
        let burst = limits::READ_ONLY_CPU.burst.as_millis() / cost.as_millis();
        let handled = || u128::try_from(costly.handled.get()).unwrap();
        until("the burst", async || handled() >= burst).await;
        let mut answered = 0;
        // On a busy machine the burst alone may take as long.
        while answered < 2 || began.elapsed() < Duration::from_secs(2) {
            let (connection, mut client) = pair().await;
            let other = serve(connection, |connection| connection.send("FAIL"));
            client.write_all(&questions(1)).await.unwrap();
            in_time("an answer", client.read(&mut [0; 64]))
                .await
                .unwrap();
            assert_eq!(other.handled.get(), 1);
            answered += 1;
            Timer::after(Duration::from_millis(20)).await;
        }
        // The limit is the connection's budget, plus the one message that exceeds it.
        let repaid = began.elapsed() * limits::READ_ONLY_CPU.per_mille / 1_000;
        let most = burst + 1 + repaid.as_millis() / cost.as_millis();
        assert!(handled() <= most, "{} of {most}", handled());
        assert!(costly.ended.borrow().is_none(), "it is not closed");
    });
}

/// A client with the password has a member's budget, so heavy writing is not throttled.
#[test]
fn authenticated_reader_gets_a_members_cpu_budget() {
    run_on_sockets(async {
        let (connection, mut client) = pair().await;
        let account = Class::of_read_only_client(true).account();
        connection.admit(Class::of_read_only_client(true), account.clone());
        let cost = Duration::from_millis(10);
        let most = limits::READ_ONLY_CPU.burst + limits::ALL_READ_ONLY_CPU.burst;
        let count = usize::try_from(2 * most.as_millis() / cost.as_millis()).unwrap();
        let served = serve(connection, move |_| work(cost));
        client.write_all(&questions(count)).await.unwrap();
        until("all of it", async || served.handled.get() == count).await;
        assert_eq!(account.borrow().pause(Instant::now()), None);
    });
}

#[test]
fn reconnect_does_not_reset_the_cpu_budget() {
    run_on_sockets(async {
        let account = Class::Member.account();
        let burst = limits::MEMBER_CPU.burst;
        account.borrow_mut().charge(Instant::now(), burst);
        let began = Instant::now();
        for _ in 0..2 {
            let (connection, mut client) = pair().await;
            connection.admit(Class::Member, account.clone());
            let served = serve(connection, |_| work(Duration::from_millis(50)));
            client.write_all(&questions(10)).await.unwrap();
            until("its messages", async || served.handled.get() == 10).await;
        }
        // One second of work at half speed, minus the last message.
        assert!(began.elapsed() > Duration::from_millis(1_800));
    });
}

/// On a slow or starved CPU, the key exchange alone can exceed the budget of a new connection.
#[test]
fn handshake_is_not_paused_but_the_next_message_is() {
    run_on_sockets(async {
        for key in [Some(Arc::new(Key::from_bytes([1; 32]))), None] {
            let listener = TcpListener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
            let dialled = reactor::TcpStream::connect(listener.local_addr().unwrap()).await;
            let session = Session::accept(key.as_slice(), [0; 32], rand::random);
            let connection = Connection::new(listener.accept().await.unwrap().0, session);
            let began = Instant::now();
            let account = Class::Pending.account();
            account.borrow_mut().charge(began, Duration::MAX);
            connection.admit(Class::Pending, account);
            let server = serve(connection, |it| it.send("FAIL"));

            let hello = Hello::Utility(UtilityRequest::Status);
            let session = Session::dial(hello, key, [1; 32], rand::random);
            let connection = Connection::new(dialled.unwrap(), session);
            let client = serve(connection, |it| it.send(&UtilityRequest::Status));
            until("the first reply", async || client.handled.get() > 0).await;
            assert!(began.elapsed() < limits::HELLO_TIME_MAX);
            until("the second request", async || server.handled.get() > 1).await;
            assert!(began.elapsed() >= limits::PENDING_CPU.pause_max);
            client.connection.close();
        }
    });
}

#[test]
fn preempted_connection_is_not_charged_for_other_tasks() {
    run_on_sockets(async {
        for class in [Class::Pending, Class::ReadOnly] {
            let (meter, account) = (Meter::new(class), class.account());
            meter.admit(class, account.clone());
            let time = Duration::from_millis(400);
            work(time);
            meter.measure(async { std::thread::sleep(time) }).await;
            let debt = account.borrow().debt(Instant::now());
            assert!(debt < time / 4, "{class:?} owes {debt:?}");
        }
    });
}

#[test]
fn unread_replies_cause_backpressure() {
    run_on_sockets(async {
        let (connection, mut client) = pair().await;
        // Remove the CPU limit.
        let share = CpuShare {
            per_mille: 1_000,
            ..limits::MEMBER_CPU
        };
        let account = Rc::new(RefCell::new(Account::new(share, Instant::now())));
        connection.admit(Class::Pending, account);
        let reply = "x".repeat(1_000);
        let served = serve(connection, move |connection| {
            connection.send(reply.as_str())
        });
        let asking = reactor::spawn(async move {
            // More than the socket buffers of either side can hold.
            let _ = client.write_all(&questions(400_000)).await;
            client
        });
        let mut last = (0, Instant::now());
        until("it to be read no more", async || {
            assert!(served.connection.queued() <= limits::UNSENT_BYTES_MAX + 2_000);
            if served.handled.get() != last.0 {
                last = (served.handled.get(), Instant::now());
            }
            let still = last.1.elapsed() > Duration::from_secs(1);
            still && served.connection.queued() > limits::UNSENT_BYTES_MAX
        })
        .await;
        drop(asking);
    });
}

#[test]
fn incomplete_message_times_out() {
    run_on_sockets(async {
        let rig = Rig::new();
        let [w, a, b] = &addresses();
        let witness = rig.start(rig.voter(w, &[a, b])).await;
        witness.shows("itself", |_| true).await;
        let mut reader = reader(&witness).await;
        let begun = Instant::now();
        // A length, and then a byte from time to time.
        reader.write_all(&200_000_i32.to_le_bytes()).await.unwrap();
        in_time("the end", async {
            while reader.write_all(&[0]).await.is_ok() {
                Timer::after(Duration::from_millis(100)).await;
            }
        })
        .await;
        assert!(begun.elapsed() >= limits::MESSAGE_TIME_MAX);
        assert_eq!(
            witness
                .logged("timed out waiting for the rest of a message")
                .len(),
            1
        );
    });
}

/// Connects as a read-only client.
async fn reader(witness: &Running) -> TcpStream {
    let address = (witness.address.host(), witness.address.port());
    let mut stream = TcpStream::connect(address).await.unwrap();
    let mut hello = Vec::new();
    Session::dial(Hello::ReadOnly, None, [0; 32], rand::random)
        .start(&mut pysyncobj::Codec::default(), 0, &mut hello)
        .unwrap();
    stream.write_all(&hello).await.unwrap();
    stream
}

#[test]
fn new_reader_evicts_the_oldest_idle_one() {
    run_on_sockets(async {
        let rig = Rig::new();
        let [w, a, b] = &addresses();
        let all = [w, a, b];
        let _a = Fake::listen(a, &all).await;
        let witness = rig.start(rig.voter(w, &[a, b])).await;
        witness.shows("itself", |_| true).await;
        let mut readers = Vec::new();
        for count in 1..=limits::READ_ONLY_MAX + 1 {
            readers.push(reader(&witness).await);
            let count = count.min(limits::READ_ONLY_MAX);
            witness
                .shows("the readers", |s| s.readonly.len() == count)
                .await;
        }
        // The last reader has evicted the first.
        let end = in_time("the end of the first", readers[0].read(&mut [0])).await;
        assert!(!matches!(end, Ok(1..)), "{end:?}");
        assert!(!witness.logged("too many read-only clients").is_empty());
    });
}

#[test]
fn oversized_frame_disconnects_a_reader() {
    run_on_sockets(async {
        let rig = Rig::new();
        let [w, a, b] = &addresses();
        let witness = rig.start(rig.voter(w, &[a, b])).await;
        witness.shows("itself", |_| true).await;
        let mut reader = reader(&witness).await;
        let body = vec![0; limits::READ_ONLY_BYTES_MAX + 1];
        let mut large = Vec::new();
        frame::write_frame::<frame::FrameError>(&mut large, body.len(), |out| {
            out.extend_from_slice(&body);
            Ok(())
        })
        .unwrap();
        in_time("the end", async {
            let _ = reader.write_all(&large).await;
            let _ = reader.read(&mut [0]).await;
        })
        .await;
        witness.shows("no reader", |s| s.readonly.is_empty()).await;
        let _: Option<Value> = witness.ask(UtilityRequest::Members).await;
    });
}

#[test]
fn immediate_close_is_logged_once_with_likely_causes() {
    // Only the peer has a password, so it cannot decode the witness's hello.
    run_on_sockets(async {
        let rig = Rig::new();
        let [a, b, w] = &addresses();
        let peer = TcpListener::bind(a.as_str().parse().unwrap()).unwrap();
        let dialled = Rc::new(Cell::new(0));
        let count = dialled.clone();
        let _accepting = reactor::spawn(async move {
            while let Ok((stream, _)) = peer.accept().await {
                let _ = stream.read(&mut [0; 512]).await;
                count.set(count.get() + 1);
            }
        });
        let witness = rig.start(rig.voter(w, &[a, b])).await;
        until("it to dial", async || dialled.get() >= 20).await;
        assert_eq!(witness.logged(&format!("{a} connected")).len(), 0);
        let said = witness.logged(a.host());
        let why = "it closes every connection immediately; the likely cause is a Raft password mismatch, or";
        let about: Vec<_> = said.iter().filter(|line| line.contains(why)).collect();
        assert_eq!(about.len(), 1, "{said:#?}");
        assert!(about[0].contains(&format!("its partner_addrs lacks {w}")));
    });
}

#[test]
fn log_of_rejected_hellos_is_throttled() {
    run_on_sockets(async {
        let rig = Rig::new();
        let [w, a, b] = &addresses();
        let witness = rig.start(rig.voter(w, &[a, b])).await;
        witness.shows("itself", |_| true).await;
        for _ in 0..40 {
            let mut stream = TcpStream::connect((w.host(), w.port())).await.unwrap();
            let mut hello = Vec::new();
            Session::dial(Hello::Member(w.clone()), None, [0; 32], rand::random)
                .start(&mut pysyncobj::Codec::default(), 0, &mut hello)
                .unwrap();
            stream.write_all(&hello).await.unwrap();
            in_time("the end", async {
                while stream.read(&mut [0; 64]).await.is_ok_and(|count| count > 0) {}
            })
            .await;
        }
        // The 1st, 2nd, 4th, 8th, 16th and 32nd.
        let said = witness.logged("which is not a member");
        assert_eq!(said.len(), 6, "{said:#?}");
        assert!(said[5].ends_with("(repeated 16 times)"));
    });
}
