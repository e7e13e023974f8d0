//! The key-value store for Patroni's `etcd3:`, which lets pg-witness on Patroni's host replace an
//! etcd server.
//!
//! Patroni uses etcd's JSON gateway: HTTP/1.1 with JSON bodies, keys and values in base64, and
//! 64-bit numbers mostly as strings. This module serves the requests that Patroni makes, and
//! rejects all others with a reason. It is backed by the cluster's replicated store, which
//! Patroni's `raft:` uses too: a write becomes a command in the Raft log, and is acknowledged once
//! it is applied locally.
//!
//! * [`request`]: parses requests; pure;
//! * [`response`]: formats responses; pure;
//! * [`cluster_id`]: the ID that all members report; pure;
//! * [`command`]: a write as a command for the log; pure;
//! * [`leader_key`]: which writes claim Patroni's leader key; pure;
//! * [`leases`]: tracks the granted leases; pure;
//! * [`service`]: executes a request on the cluster's member;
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
