//! Asks another member whether a port responds, and serves such requests. Fast and stall failover need
//! that second observer.

use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::utility::UtilityRequest;

use super::Driver;
use crate::member::Member;
use crate::patroni::host_and_port;
use crate::transport::reach::{PortState, stays};
use crate::transport::utility_client::ask;
use crate::util::limits::{FAILURE_TIMEOUT_MAX, REACH_REPLY_TIME_MAX, SILENCE_CONFIRMATION_TIME};

impl Driver {
    /// Sends `witness` a request to test a port for `time`. Returns `true` if the witness got no response.
    pub(crate) async fn finds_no_response(
        &self,
        witness: &Address,
        request: UtilityRequest,
        time: Duration,
    ) -> bool {
        let (lost, keys) = (request.outcome(false), self.ask(Member::keys));
        let reply = ask(witness, &keys, request, time + REACH_REPLY_TIME_MAX).await;
        reply.is_some_and(|reply| reply.as_str() == Some(&lost))
    }

    /// Serves a `reach` request. Returns whether the host of `member` responds within `time_ms`, or
    /// `None` if that is unknown. Only two tests run at a time, and only against a member.
    pub(super) async fn reaches(&self, member: &Address, time_ms: u64) -> Option<bool> {
        let time = Duration::from_millis(time_ms);
        let is_valid = time <= FAILURE_TIMEOUT_MAX && self.ask(|it| it.is_member(member));
        let _turn = self.reach_test.try_acquire().filter(|_| is_valid)?;
        let port = [(member.host(), member.port())];
        let is_silent = Box::pin(stays(PortState::Silent, &port, time)).await?;
        // A host that cannot accept connections, as with a full table of its firewall, may still use open ones.
        let silence = self.ask(|it| it.peer_silence(member));
        Some(!is_silent || silence.is_some_and(|it| it < time))
    }

    /// Serves a `knock` request. Returns whether the postmaster of `server` responds, or `None` if that
    /// is unknown. Only two tests run at a time, and only against a server that the probe reaches.
    pub(super) async fn knock(&self, server: &str) -> Option<bool> {
        let reports = self.prober.borrow().as_ref()?.reports(&self.name);
        let report = &reports.iter().find(|it| *it.member == *server)?.report;
        let _turn = self
            .reach_test
            .try_acquire()
            .filter(|_| report.has_route())?;
        let (host, port) = host_and_port(&format!("postgres://{}", report.target));
        let port = [(&*host?, port?)];
        let is_mute = Box::pin(stays(PortState::Mute, &port, SILENCE_CONFIRMATION_TIME)).await?;
        Some(!is_mute)
    }
}
