//! Faults on a connection between two simulated hosts. A simulation needs its own thread, which
//! each test has.

use std::cell::RefCell;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use super::network;
use crate::reactor::simulated::nodes::Processes;
use crate::reactor::{Instant, TcpListener, TcpStream, Timer, simulated, within};

const ONE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
const OTHER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));
const USER_TIMEOUT: Duration = Duration::from_secs(10);

/// The recorded events, each with the second in which it happened.
#[derive(Clone, Default)]
struct Notes(Rc<RefCell<Vec<String>>>);

impl Notes {
    fn add(&self, what: String) {
        let second = simulated::passed().as_secs();
        self.0.borrow_mut().push(format!("{second}s {what}"));
    }

    fn all(&self) -> Vec<String> {
        self.0.borrow().clone()
    }
}

/// ONE writes "a" every second to OTHER, which notes what it reads.
fn begin(notes: &Notes) -> Processes {
    let mut nodes = Processes::begin(1);
    let read = notes.clone();
    let served = async move {
        let listener = TcpListener::bind((OTHER, 1).into()).unwrap();
        let (stream, from) = listener.accept().await.unwrap();
        assert_eq!(from.ip(), ONE);
        let mut buffer = [0; 8];
        loop {
            match stream.read(&mut buffer).await {
                Ok(0) => break read.add("read the end".into()),
                Ok(count) => read.add(format!("read {count}")),
                Err(error) => break read.add(format!("reading: {:?}", error.kind())),
            }
        }
    };
    nodes.spawn(OTHER, served).detach();
    let wrote = notes.clone();
    let writing = async move {
        let stream = TcpStream::connect((OTHER, 1).into()).await.unwrap();
        stream.set_user_timeout(USER_TIMEOUT);
        loop {
            if let Err(error) = stream.write_all(b"a").await {
                break wrote.add(format!("writing: {:?}", error.kind()));
            }
            Timer::after(Duration::from_secs(1)).await;
        }
    };
    nodes.run_for(Duration::from_millis(1));
    nodes.spawn(ONE, writing).detach();
    nodes.run_for(Duration::from_millis(500));
    assert_eq!(notes.all(), ["0s read 1"]);
    nodes
}

fn cut(from: IpAddr, to: IpAddr) {
    network::set_line(from, to, |line| line.cut = true);
}

#[test]
fn blocked_data_arrives_after_the_partition_heals() {
    let notes = Notes::default();
    let mut nodes = begin(&notes);
    cut(ONE, OTHER);
    nodes.run_for(Duration::from_secs(3));
    assert_eq!(notes.all().len(), 1);
    network::heal();
    // The longest retransmission timeout.
    nodes.run_for(Duration::from_secs(2));
    let counts = |note: &String| {
        note.split(' ')
            .next_back()
            .unwrap()
            .parse::<usize>()
            .unwrap()
    };
    let notes = notes.all();
    assert_eq!(notes.iter().map(counts).sum::<usize>(), 6, "{notes:?}");
}

#[test]
fn user_timeout_expires_if_either_direction_is_cut() {
    for (from, to) in [(ONE, OTHER), (OTHER, ONE)] {
        let test = move || {
            let notes = Notes::default();
            let mut nodes = begin(&notes);
            cut(from, to);
            nodes.run_for(Duration::from_secs(30));
            notes.all()
        };
        let notes = std::thread::spawn(test).join().unwrap();
        let end = notes.last().unwrap();
        assert!(end.ends_with("writing: TimedOut"), "{notes:?}");
        let second: u64 = end.split('s').next().unwrap().parse().unwrap();
        assert!((10..=12).contains(&second), "{notes:?}");
    }
}

#[test]
fn killed_process_closes_its_connections() {
    let notes = Notes::default();
    let mut nodes = begin(&notes);
    nodes.kill(ONE);
    nodes.run_for(Duration::from_secs(1));
    assert_eq!(notes.all().last().unwrap(), "0s read the end");
}

#[test]
fn restarted_host_resets_old_connections() {
    let notes = Notes::default();
    let mut nodes = begin(&notes);
    nodes.power_off(OTHER);
    nodes.run_for(Duration::from_secs(3));
    assert_eq!(notes.all().len(), 1);
    network::power_on(OTHER);
    nodes.run_for(Duration::from_secs(3));
    assert!(
        notes.all()[1].ends_with(&format!("writing: {:?}", ErrorKind::ConnectionReset)),
        "{:?}",
        notes.all()
    );
}

#[test]
fn a_frozen_process_misses_nothing() {
    let notes = Notes::default();
    let mut nodes = begin(&notes);
    nodes.freeze(OTHER);
    nodes.run_for(Duration::from_secs(20));
    assert_eq!(notes.all().len(), 1);
    nodes.thaw(OTHER);
    nodes.run_for(Duration::from_millis(100));
    assert!(notes.all()[1].starts_with("20s read "), "{:?}", notes.all());
}

#[test]
fn low_water_mark_defers_reads_until_lifted_or_closed() {
    let notes = Notes::default();
    let mut nodes = Processes::begin(1);
    let read = notes.clone();
    let served = async move {
        let listener = TcpListener::bind((OTHER, 1).into()).unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let mut buffer = [0; 8];
        stream.set_low_water(3);
        read.add(format!("read {:?}", stream.read(&mut buffer).await));
        let none = within(Duration::from_millis(1_500), stream.read(&mut buffer)).await;
        assert!(none.is_none());
        let silence_ms = stream.silence().unwrap().as_millis();
        assert!((450..=550).contains(&silence_ms), "{silence_ms}");
        stream.set_low_water(1);
        read.add(format!("read {:?}", stream.read(&mut buffer).await));
        Timer::after(Duration::from_secs(1)).await;
        stream.set_low_water(100);
        // Setting the mark lets one read bypass it.
        read.add(format!("read {:?}", stream.read(&mut buffer).await));
        read.add(format!("read {:?}", stream.read(&mut buffer).await));
        read.add(format!("read {:?}", stream.read(&mut buffer).await));
    };
    nodes.spawn(OTHER, served).detach();
    nodes.run_for(Duration::from_millis(1));
    let writing = async move {
        let stream = TcpStream::connect((OTHER, 1).into()).await.unwrap();
        while stream.write_all(b"a").await.is_ok() {
            Timer::after(Duration::from_secs(1)).await;
        }
    };
    nodes.spawn(ONE, writing).detach();
    nodes.run_for(Duration::from_millis(6_500));
    nodes.kill(ONE);
    nodes.run_for(Duration::from_secs(1));
    let expected = [
        "2s read Ok(3)",
        "3s read Ok(1)",
        "4s read Ok(1)",
        "6s read Ok(2)",
        "6s read Ok(0)",
    ];
    assert_eq!(notes.all(), expected);
}

/// Returns when the timer from `begin` resolves, in ms, if other timers wake the thread at
/// `others`.
fn resolves(begin: fn() -> Timer, others: &[u64]) -> Option<u128> {
    let ms = Duration::from_millis;
    let mut nodes = Processes::begin(1);
    for other in others.iter().copied() {
        nodes
            .spawn(ONE, async move {
                Timer::after(ms(other)).await;
            })
            .detach();
    }
    let passed = Rc::new(RefCell::new(None));
    let noted = passed.clone();
    let waiting = async move {
        begin().await;
        *noted.borrow_mut() = Some(simulated::passed().as_millis());
    };
    nodes.spawn(ONE, waiting).detach();
    nodes.run_for(ms(1_000));
    passed.take()
}

#[test]
fn a_patient_timer_does_not_wake_the_thread_before_it_must() {
    let half_a_second = || Timer::some_time_after(Duration::from_millis(500));
    for (others, at) in [
        (vec![], 950),
        (vec![499], 950),
        (vec![560, 640], 560),
        (vec![970], 950),
    ] {
        assert_eq!(resolves(half_a_second, &others), Some(at), "{others:?}");
    }
}

#[test]
fn patient_timer_with_a_deadline_is_never_late() {
    let half_a_second: fn() -> Timer =
        || Timer::at_latest(Instant::now() + Duration::from_millis(500));
    let soon: fn() -> Timer = || Timer::at_latest(Instant::now() + Duration::from_millis(100));
    for (begin, others, at) in [
        (half_a_second, vec![], 500),
        (half_a_second, vec![49], 500),
        (half_a_second, vec![60, 490], 60),
        // A near deadline does not fire early, so a caller that sets the timer again cannot
        // spin.
        (soon, vec![50], 100),
    ] {
        assert_eq!(resolves(begin, &others), Some(at), "{others:?}");
    }
}
