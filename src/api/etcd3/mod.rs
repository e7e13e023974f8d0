//! The key-value store for Patroni's `etcd3:`, so that pg-witness beside Patroni takes the
//! place of an etcd server.
//!
//! Patroni speaks etcd's JSON gateway: HTTP/1.1 with JSON bodies, keys and values in base64,
//! 64-bit numbers mostly as text. This module answers the requests that Patroni makes, and refuses
//! all others with a reason. Behind it is the cluster's replicated store, the same one that
//! Patroni's `raft:` uses: a write becomes a command in the Raft log, and is answered once it
//! is applied here.
//!
//! * [`request`]: what is asked; pure;
//! * [`response`]: what is answered; pure;
//! * [`cluster_id`]: the ID that all members report; pure;
//! * [`command`]: a write as a command for the log; pure;
//! * [`leader_key`]: which writes claim Patroni's leader key; pure;
//! * [`leases`]: which leases live; pure;
//! * [`service`]: carries out a request on the cluster's member;
//! * [`response_memory`]: the memory of responses that clients have not read yet;
//! * [`head`]: the head of an HTTP request; pure;
//! * [`connection`]: HTTP, request by request; [`watch`]: the stream of changes;
//! * [`server`]: accepts connections.

mod client_certificate;
mod cluster_id;
pub mod command;
mod connection;
mod head;
mod leader_key;
pub mod leases;
pub mod request;
pub mod response;
pub mod response_memory;
mod server;
pub mod service;
mod watch;

pub use server::serve;
