//! Any bytes as a peer's certificates: no panic, no unbounded chain, and no control
//! character in a message.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    pg_witness::net::check_certificates(bytes);
});
