//! Problems at the port that serves Patroni's `etcd3:`: it cannot be opened, or a client uses the
//! wrong protocol or certificate.

use std::time::Duration;

use crate::failover::{Concern, Remedy};
use crate::member::Member;
use crate::reactor::Instant;

/// How long a client with the wrong protocol is reported. Patroni retries every 5 s.
const WRONG_PROTOCOL_TIME: Duration = Duration::from_secs(30);

/// The corresponding time for gRPC, whose clients wait up to 144 s between attempts.
const GRPC_CLIENT_TIME: Duration = Duration::from_secs(180);

/// A mismatch between a client's protocol and that of the `etcd3` port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WrongProtocol {
    /// The v2 API, which Patroni uses if its configuration has a section `etcd`.
    V2Api,
    /// TLS, which Patroni uses with `protocol: https`, on a port without a certificate.
    Tls,
    /// Plain text or a failed handshake, on a port with a certificate.
    FailedTls,
    /// gRPC, which etcd's other clients use.
    Grpc,
}

impl WrongProtocol {
    const fn reported_for(self) -> Duration {
        match self {
            Self::Grpc => GRPC_CLIENT_TIME,
            _ => WRONG_PROTOCOL_TIME,
        }
    }

    const fn concern(self) -> Concern {
        match self {
            Self::V2Api => Concern::StoreV2Client,
            Self::Tls => Concern::StoreTlsClient,
            Self::Grpc => Concern::StoreGrpcClient,
            Self::FailedTls => Concern::StoreTlsFailed,
        }
    }
}

/// The current problems of the `etcd3` port.
#[derive(Debug, Default)]
pub(in crate::member) struct StorePort {
    /// The error from opening the port, until it is open.
    listen_error: Option<String>,
    /// For each kind of protocol mismatch, the latest client's address and when it connected. The
    /// address is followed by the error text if the mismatch has several possible causes.
    wrong_clients: Vec<(WrongProtocol, String, Instant)>,
}

impl Member {
    /// Records why the port cannot be opened, or that it is open. Logs the first failure.
    pub(crate) fn note_store_listening(&mut self, error: Option<String>) {
        if let (Some(error), None) = (&error, &self.store_port.listen_error) {
            self.log_store_concern(Concern::StorePortUnusable, error);
        }
        self.store_port.listen_error = error;
    }

    /// Records a client with the wrong protocol. Logs it unless that protocol is already being
    /// reported, which limits the log to one line per protocol in [`WRONG_PROTOCOL_TIME`]:
    /// S16 (connection budgets).
    pub(crate) fn note_wrong_protocol(&mut self, protocol: WrongProtocol, client: String) {
        if !self.wrong_clients().any(|(known, _)| known == protocol) {
            self.log_store_concern(protocol.concern(), &client);
        }
        let clients = &mut self.store_port.wrong_clients;
        clients.retain(|(known, ..)| *known != protocol);
        clients.push((protocol, client, self.now));
    }

    /// Returns the remedy if the port cannot be opened.
    pub(super) fn store_port_remedy(&self) -> Option<Remedy> {
        let error = self.store_port.listen_error.as_ref()?;
        self.note(Concern::StorePortUnusable, error, None).remedy
    }

    /// Returns the current problems of the etcd API's port, each with its error or client address.
    pub(super) fn store_port_concerns(&self) -> impl Iterator<Item = (Concern, String)> {
        let error = self.store_port.listen_error.clone();
        let unusable = error.map(|error| (Concern::StorePortUnusable, error));
        let clients = self.wrong_clients();
        let clients = clients.map(|(protocol, client)| (protocol.concern(), client.to_string()));
        unusable.into_iter().chain(clients)
    }

    fn wrong_clients(&self) -> impl Iterator<Item = (WrongProtocol, &str)> {
        let clients = self.store_port.wrong_clients.iter();
        let recent = clients.filter(|(protocol, _, at)| self.since(*at) <= protocol.reported_for());
        recent.map(|(protocol, client, _)| (*protocol, client.as_str()))
    }
}
