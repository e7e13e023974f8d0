//! Finds out whether another machine has this board's IPv4 address (RFC 5227). Two witnesses with
//! one address would be one member with two votes.
//!
//! * `packet`: the encoding;
//! * `claim`: decides which packets to send, and who owns the address;
//! * `socket`: a claim on a real interface.

mod claim;
mod packet;
mod socket;

pub(super) use claim::Ownership;
pub(super) use socket::AddressCheck;
