//! The integration tests, in one binary so that the library is linked once.
//!
//! All tests share a process. `members::rig` installs its only logger, which keeps the lines of each
//! thread apart. A test that measures CPU time must use the clock of its own thread.

// A test fails by panicking.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing
)]

mod common;
mod documents;
mod engine_gate;
mod kv;
mod kv_differential;
mod members;
mod patroni_differential;
mod probe_properties;
mod wire_properties;
mod wire_read_back;
mod wire_vectors;
