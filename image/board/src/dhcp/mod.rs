//! A DHCP client for one interface (RFC 2131): lease, renewal, rebinding and expiry as
//! a state machine without I/O, and the encoding of its messages.
//!
//! Why not a library: `edge-dhcp` 0.6 panics on a router option whose length is not a
//! multiple of four (with `panic = "abort"`, any machine on the network could stop the
//! witness), reads a padding option as one with a length, and writes the broadcast flag
//! into the wrong byte. `dhcproto` brings in a resolver and Unicode tables.
//!
//! * [`packet`]: the encoding;
//! * [`client`]: when to send what, and how to interpret a response.

pub mod client;
pub mod packet;

pub use client::{Client, DhcpAction, Lease};
