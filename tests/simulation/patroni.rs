//! The Patronis of a world with a script. In each loop the primary's refreshes the leader key, and
//! each one its member key. How long a refresh takes decides whether PostgreSQL stays up: Patroni
//! demotes the primary after `retry_timeout`, 10 s.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pg_witness::reactor::{Timer, simulated, wall_clock};

use crate::client::set_at;

/// The key that the primary holds.
pub const LEADER_KEY: &str = "/service/orders/leader";
/// Patroni's `ttl`.
pub const TTL: Duration = Duration::from_secs(30);
/// How long one attempt to refresh the leader key may take: Patroni's `retry_timeout`.
const REFRESH_TIME: Duration = Duration::from_secs(10);
/// The timeout for refreshing a member key (spec 6.3).
const TOUCH_TIME: Duration = Duration::from_secs(2);
/// From an error to the next attempt (spec 6.6).
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The state that all Patronis of a run share.
#[derive(Default)]
pub struct Patronis {
    /// The hosts that run Patroni.
    pub hosts: RefCell<Vec<IpAddr>>,
    /// The host of the primary.
    pub primary: Cell<Option<IpAddr>>,
    /// Patroni's `loop_wait`.
    pub loop_wait: Cell<Duration>,
    /// Whether `conn_url` has names, which match no address of the Raft group.
    pub use_names: Cell<bool>,
    /// The start time of the refresh in progress.
    began: Cell<Option<Duration>>,
    longest: Cell<Duration>,
}

impl Patronis {
    /// Returns `true` if any host runs Patroni.
    pub fn are_there(&self) -> bool {
        !self.hosts.borrow().is_empty()
    }

    /// Returns the longest refresh since the previous call, including one in progress.
    pub fn take_longest_refresh(&self) -> Duration {
        let under_way = self.began.get().map(|began| simulated::passed() - began);
        self.longest.take().max(under_way.unwrap_or_default())
    }
}

/// Runs the Patroni of one host. `write` returns `true` if a command is acknowledged in time.
pub async fn run(
    patronis: &Patronis,
    host: IpAddr,
    write: impl AsyncFn(Arc<[u8]>, Duration) -> bool,
) {
    if !patronis.hosts.borrow().contains(&host) {
        return std::future::pending().await;
    }
    let name = format!("pg-{host}");
    let url_host = match patronis.use_names.get() {
        true => format!("{name}.example"),
        false => host.to_string(),
    };
    let member_key = format!("/service/orders/members/{name}");
    let url = format!("postgres://{url_host}:5432/postgres");
    loop {
        let is_primary = patronis.primary.get() == Some(host);
        let role = if is_primary { "primary" } else { "replica" };
        let member = format!(r#"{{"conn_url":"{url}","state":"running","role":"{role}"}}"#);
        if is_primary {
            let began = simulated::passed();
            patronis.began.set(Some(began));
            while !write(set(LEADER_KEY, &name), REFRESH_TIME).await {
                Timer::after(RETRY_PAUSE).await;
            }
            patronis.began.set(None);
            let took = simulated::passed() - began;
            patronis.longest.update(|longest| longest.max(took));
        }
        write(set(&member_key, &member), TOUCH_TIME).await;
        Timer::after(patronis.loop_wait.get()).await;
    }
}

/// Returns the command that sets a key, stamped with this host's clock.
fn set(key: &str, value: &str) -> Arc<[u8]> {
    let now = wall_clock().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    set_at(key, value, TTL, now.as_secs_f64())
}
