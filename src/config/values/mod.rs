//! Parses the kinds of values that several sections have.

pub(super) mod address;
pub(super) mod level;
pub(super) mod list;
pub(super) mod network;
pub(super) mod remote;
pub(super) mod tls;
