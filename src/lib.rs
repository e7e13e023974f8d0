//! pg-witness: the third vote of a two-node PostgreSQL cluster run by Patroni.
//!
//! Start with the [`architecture`]. The code cites the [`safety`] rules as "S7", the hazards and
//! sections of the [`pysyncobj`] protocol as "H8" and "spec 3.8", and the [`raft::openraft_rules`]
//! as "E3".
//!
//! This library has no stable API: its items are public for the tests and for `image/board`. The
//! binary's interfaces are stable, and `tests/contract` checks them.

// Code of a member must use `reactor` for time, random numbers and name resolution
// (.clippy.toml).
#![deny(clippy::disallowed_methods)]
// A module with children is a directory with a `mod.rs`.
#![deny(clippy::self_named_module_files)]
// The documentation is for developers, and is built with `--document-private-items`.
#![allow(rustdoc::private_intra_doc_links)]

/// [SAFETY.md]: crate::safety
/// [PROTOCOL.md]: pysyncobj
/// [OPENRAFT.md]: crate::raft::openraft_rules
#[cfg(doc)]
#[doc = include_str!("ARCHITECTURE.md")]
pub mod architecture {}

/// [PROTOCOL.md]: pysyncobj
/// [OPENRAFT.md]: crate::raft::openraft_rules
#[cfg(doc)]
#[doc = include_str!("SAFETY.md")]
pub mod safety {}

// Interfaces.
pub mod api;
pub mod cli;
mod daemon;
mod host;

// The rules that override Patroni.
pub mod interventions;
pub mod seal;

// One cluster's member: its I/O and its decisions.
pub mod driver;
pub mod member;

// The failover verdict.
pub mod failover;
pub mod patroni;
pub mod probe;
pub mod status;

// Replication and storage.
pub mod disk;
pub mod kv;
pub mod raft;
pub mod transport;

// Foundations.
pub mod appliance;
pub mod config;
pub mod net;
pub mod reactor;
pub mod util;
