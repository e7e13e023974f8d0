//! Runs real members in this process. Each test has its own loopback addresses, directory and
//! executor. Time and network are simulated, except with [`run_on_sockets`].

use std::cell::RefCell;
use std::net::IpAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use pg_witness::config::{
    Bind, Bootstrap, ClusterConfig, Commands, Election, PlacementConfig, RepairRequest, Timing,
};
use pg_witness::disk::{Faults, Worker};
use pg_witness::driver::{Driver, offline};
use pg_witness::failover::{Raft, Reason};
use pg_witness::interventions::Interventions;
use pg_witness::reactor::simulated::{self, nodes::Processes};
use pg_witness::reactor::{self, Instant};
use pg_witness::transport::utility_client::ask;
use pysyncobj::address::Address;
use pysyncobj::utility::{MembersReply, NodeState, StatusReply, UtilityRequest};
use pysyncobj::{Key, Value};

/// The timeout for any wait, allowing for a busy host.
pub const LIMIT: Duration = Duration::from_secs(30);

/// Simulated time that a test may take.
const TEST_TIME: Duration = Duration::from_secs(3_600);

/// Returns the seed for message delays, task order and election timeouts. A test must pass with any
/// seed, because any code change can shift the random sequence.
fn seed() -> u64 {
    std::env::var("MEMBERS_SEED").map_or(1, |seed| seed.parse().unwrap())
}

/// Runs a test under simulated time.
pub fn run(test: impl Future<Output = ()> + 'static) {
    keep_lines();
    let host = IpAddr::from([127, 0, 0, 1]);
    let mut machine = Processes::begin(seed());
    let test = machine.spawn(host, test);
    let ended = machine.run_until(TEST_TIME, || test.is_finished());
    assert!(ended, "the test does not end");
    // Panics if the test did.
    smol::block_on(test);
}

/// Runs a test with real sockets and real time.
pub fn run_on_sockets(test: impl Future<Output = ()>) {
    keep_lines();
    reactor::block_on(test);
}

fn keep_lines() {
    LOGGER.get_or_init(|| {
        log::set_boxed_logger(Box::new(Lines)).unwrap();
        log::set_max_level(log::LevelFilter::Info);
    });
}

static LOGGER: OnceLock<()> = OnceLock::new();

thread_local! {
    /// The log lines of this thread's test.
    static LINES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Keeps what the members log, and shows it when a test fails.
struct Lines;

impl log::Log for Lines {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        metadata.target().starts_with("pg_witness")
    }

    fn log(&self, record: &log::Record<'_>) {
        if self.enabled(record.metadata()) {
            let line = format!("{} {}", record.level(), record.args());
            println!("{line}");
            LINES.with_borrow_mut(|lines| lines.push(line));
        }
    }

    fn flush(&self) {}
}

/// `N` addresses that no other test uses, in ascending order: the later one
/// dials the earlier. All of 127.0.0.0/8 is this machine; the process id keeps
/// test runs apart.
pub fn addresses<const N: usize>() -> [Address; N] {
    // Addresses are compared as texts, so all have as many digits.
    const FIRST_HOST: u32 = 100;
    const HOSTS: u32 = 150;
    static NEXT: AtomicU32 = AtomicU32::new(0);
    // A simulated network is private, and the length of an address affects the random sequence.
    let pid = simulated::host().map_or(std::process::id(), |_| 0x1302);
    let taken = u32::try_from(N).unwrap();
    // The addresses of one call share a port, so that they sort by host.
    let next = |first: u32| {
        let fits = first % HOSTS + taken <= HOSTS;
        if fits {
            first
        } else {
            first.next_multiple_of(HOSTS)
        }
    };
    let update = |first: u32| Some(next(first) + taken);
    let first = NEXT.try_update(Ordering::Relaxed, Ordering::Relaxed, update);
    let first = next(first.unwrap());
    let port = 5010 + first / HOSTS;
    let net = (1 + (pid >> 8) % 254, pid & 0xff);
    std::array::from_fn(|n| {
        let host = FIRST_HOST + first % HOSTS + u32::try_from(n).unwrap();
        format!("127.{}.{}.{host}:{port}", net.0, net.1)
            .parse()
            .unwrap()
    })
}

#[test]
fn addresses_ascend_as_the_wire_compares_them() {
    for _ in 0..100 {
        assert!(addresses::<2>().is_sorted() && addresses::<3>().is_sorted());
    }
}

/// Times short enough for a test and long enough for a busy machine.
pub fn quick() -> Timing {
    let ms = Duration::from_millis;
    Timing {
        append_entries_period: ms(50),
        min_timeout: ms(300),
        max_timeout: ms(700),
        connection_timeout: ms(2_000),
        connection_retry_time: ms(100),
        leader_fallback_timeout: ms(1_500),
    }
}

/// The resources that the members of one test share.
pub struct Rig {
    folder: tempfile::TempDir,
    pub worker: Worker,
    pub faults: Faults,
}

impl Rig {
    pub fn new() -> Self {
        let faults = Faults::default();
        let worker = match simulated::host() {
            Some(_) => {
                let (worker, work) = Worker::simulated_with(faults.clone());
                reactor::spawn(work).detach();
                worker
            }
            None => Worker::start_with(faults.clone()).unwrap(),
        };
        Self {
            // /tmp may be a tmpfs, of which each member would warn.
            folder: tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap(),
            worker,
            faults,
        }
    }

    /// Returns the configuration of an empty member with `election: equal`.
    pub fn config(&self, me: &Address, partners: &[&Address]) -> ClusterConfig {
        ClusterConfig {
            name: me.host().into(),
            self_addr: me.clone(),
            bind_addr: Some(Bind {
                host: me.host().into(),
                port: me.port(),
            }),
            partner_addrs: partners.iter().map(|a| (*a).clone()).collect(),
            data_dir: self.folder.path().join(me.host()),
            password: None,
            password_file: None,
            replaced_password: None,
            seal: None,
            bootstrap: Bootstrap::Unset,
            election: Election::Equal,
            timing: quick(),
            placement: PlacementConfig::default(),
            allow_from: Vec::new(),
            etcd3: None,
            patroni_config: None,
            repair: RepairRequest::default(),
            commands: Commands::default(),
        }
    }

    /// Returns the configuration of a voter. A missing data directory is created by `adopt`.
    pub fn voter(&self, me: &Address, partners: &[&Address]) -> ClusterConfig {
        let config = ClusterConfig {
            bootstrap: Bootstrap::New,
            ..self.config(me, partners)
        };
        if !config.data_dir.exists() {
            let worker = Worker::start().unwrap();
            smol::block_on(offline::adopt(&config, &worker)).unwrap();
        }
        config
    }

    pub async fn start(&self, config: ClusterConfig) -> Running {
        self.start_with(config, Vec::new()).await
    }

    pub async fn start_with(&self, config: ClusterConfig, keys: Vec<Arc<Key>>) -> Running {
        let (address, data_dir) = (config.self_addr.clone(), config.data_dir.clone());
        let derived = std::future::ready(keys.clone());
        let member = Driver::start(config, derived, &self.worker).await.unwrap();
        let task = reactor::spawn(member.clone().run());
        Running {
            address,
            data_dir,
            keys,
            member,
            task: RefCell::new(Some(task)),
        }
    }
}

/// A member that runs.
pub struct Running {
    pub address: Address,
    data_dir: PathBuf,
    keys: Vec<Arc<Key>>,
    pub member: Rc<Driver>,
    task: RefCell<Option<smol::Task<()>>>,
}

impl Running {
    pub fn interventions(&self) -> Rc<Interventions> {
        Interventions::new(self.member.clone())
    }

    /// Stops the member, and waits until its connections are closed.
    pub async fn stop(&self) {
        self.member.stop();
        let task = self.task.borrow_mut().take();
        in_time("stopping", task.unwrap()).await;
    }

    /// Returns the member's log lines that contain `what`, including those of earlier runs. Use it
    /// to test messages, or causes and past states that nothing else exposes.
    pub fn logged(&self, what: &str) -> Vec<String> {
        let name = format!(" {}: ", self.address.host());
        let about = |line: &&String| line.contains(&name) && line.contains(what);
        LINES.with_borrow(|lines| lines.iter().filter(about).cloned().collect())
    }

    /// Returns the Raft section of the member's status.
    pub fn raft(&self) -> Raft {
        self.member.assess(&[], Duration::ZERO).raft
    }

    /// Waits until the member stops voting for this reason.
    pub async fn loses_its_vote(&self, reason: Reason) {
        until(reason.name(), async || self.member.reason() == Some(reason)).await;
    }

    /// Waits until the member can vote.
    pub async fn gets_its_vote(&self) {
        until("a vote that counts", async || {
            self.member.reason().is_none()
        })
        .await;
    }

    /// Returns the number of archived stale logs (S13).
    pub fn stale_pasts(&self) -> usize {
        let files = std::fs::read_dir(&self.data_dir).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.starts_with("stale")).count()
    }

    /// Sends a utility request to the member.
    pub async fn ask(&self, request: UtilityRequest) -> Option<Value> {
        ask(&self.address, &self.keys, request, Duration::from_secs(15)).await
    }

    pub async fn status(&self) -> Option<StatusReply> {
        StatusReply::decode(&self.ask(UtilityRequest::Status).await?).ok()
    }

    /// Waits until every peer has replied to `status`. A peer that reported an empty log after a
    /// commit would appear to have lost its state (S13).
    pub async fn has_heard_all(&self) {
        until("a status of each", async || {
            let members = self.raft().members;
            members.iter().all(|member| member.version.is_some())
        })
        .await;
    }

    /// Waits until its status satisfies `wanted`.
    pub async fn shows(&self, what: &str, wanted: impl Fn(&StatusReply) -> bool) -> StatusReply {
        let shown = Rc::new(RefCell::new(None));
        let poll = async {
            loop {
                let status = self.status().await;
                if let Some(status) = status.clone().filter(&wanted) {
                    return Some(status);
                }
                *shown.borrow_mut() = status;
                pg_witness::reactor::Timer::after(Duration::from_millis(20)).await;
            }
        };
        let end = async {
            pg_witness::reactor::Timer::after(LIMIT).await;
            None
        };
        smol::future::or(poll, end)
            .await
            .unwrap_or_else(|| panic!("{} never shows {what}: {:?}", self.address, shown.borrow()))
    }

    /// Waits until it has no link to a member.
    pub async fn loses(&self, peer: &Address) {
        let lost = |status: &StatusReply| {
            let mut partners = status.partners.iter();
            partners.any(|partner| partner.address == *peer && !partner.connected)
        };
        self.shows("a lost link", lost).await;
    }

    /// Returns the sorted reply to `members`.
    pub async fn members(&self) -> Vec<Address> {
        let reply = self.ask(UtilityRequest::Members).await.unwrap();
        let mut members: Vec<Address> = MembersReply::decode(&reply)
            .unwrap()
            .0
            .into_iter()
            .map(|member| member.address)
            .collect();
        members.sort();
        members
    }
}

/// Waits for a condition, asked every few milliseconds.
pub async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    in_time(what, async {
        while !condition().await {
            pg_witness::reactor::Timer::after(Duration::from_millis(20)).await;
        }
    })
    .await;
}

/// Awaits `future`, and panics after [`LIMIT`].
pub async fn in_time<T>(what: &str, future: impl Future<Output = T>) -> T {
    let limit = async {
        pg_witness::reactor::Timer::after(LIMIT).await;
        panic!("never: {what}");
    };
    smol::future::or(future, limit).await
}

/// Waits until all of `members` name one of themselves as leader, all the same
/// one; returns it.
pub async fn leader_of<'a>(members: &[&'a Running]) -> &'a Running {
    let found = RefCell::new(None);
    until("one leader", async || {
        let mut named = Vec::new();
        for member in members {
            let status = member.status().await;
            named.push(status.and_then(|status| status.leader));
        }
        let first = named[0].clone();
        let all = first.is_some() && named.iter().all(|name| *name == first);
        let leader = members.iter().find(|m| Some(&m.address) == first.as_ref());
        if let Some(leader) = leader.filter(|_| all) {
            let leads = leader.status().await.map(|s| s.state) == Some(NodeState::Leader);
            *found.borrow_mut() = leads.then_some(*leader);
        }
        found.borrow().is_some()
    })
    .await;
    found.take().unwrap()
}

/// Runs `check` repeatedly for the duration `time`.
pub async fn during(time: Duration, mut check: impl AsyncFnMut()) {
    let end = Instant::now() + time;
    while Instant::now() < end {
        check().await;
        pg_witness::reactor::Timer::after(Duration::from_millis(20)).await;
    }
}
