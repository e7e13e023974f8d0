//! Serves the page while no witness is running: the same site without clusters, with
//! PID 1's notes.

use std::rc::Rc;
use std::time::Duration;

use futures_channel::oneshot::{Receiver, Sender, channel};
use pg_witness::api::http::server;
use pg_witness::api::http::site::Site;
use pg_witness::config::{HttpConfig, ProbeConfig, appliance};
use pg_witness::driver::liveness::ProgressWatch;
use pg_witness::probe::Prober;
use pg_witness::reactor;

use super::background::Background;

/// How long the server may take to end.
const END_TIME_MAX: Duration = Duration::from_secs(5);

/// A running page server. Dropping it stops the server and frees its port.
pub struct Page {
    end: Option<Sender<()>>,
    server: Background<()>,
}

impl Page {
    /// Starts the server.
    pub fn serve(config: HttpConfig, probe: ProbeConfig) -> Self {
        let (end, ended) = channel();
        let work = move || serve(&config, &probe, ended);
        Self {
            end: Some(end),
            server: Background::begin("page", work),
        }
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        drop(self.end.take());
        // The server stops as soon as the channel is closed.
        self.server.wait(END_TIME_MAX, || ());
    }
}

/// Returns the server's settings for a valid configuration. The page keeps its TLS settings, host
/// names and token, so that the same clients can read it while the witness is down.
pub fn settings(configured: &HttpConfig) -> HttpConfig {
    HttpConfig {
        tls: configured.tls.clone(),
        hosts: configured.hosts.clone(),
        token: configured.token.clone(),
        read_only: configured.read_only || configured.token.is_none(),
        ..appliance::page()
    }
}

fn serve(config: &HttpConfig, probe: &ProbeConfig, ended: Receiver<()>) {
    let prober = Prober::new(probe);
    let progress = Rc::new(ProgressWatch::default());
    let site = Site::new(config, Vec::new, prober, Vec::new, progress);
    let serving = server::serve(Rc::new(site), config.clone());
    reactor::block_on(smol::future::or(serving, async {
        let _ = ended.await;
    }));
}
