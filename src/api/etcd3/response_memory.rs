//! The memory of the responses that clients have not read yet: all clients share it (S16).

use std::rc::Rc;

use crate::transport::budget::memory::{Pool, Reservation};
use crate::util::limits::{ETCD3_MEMORY_BYTES_RESERVED, ETCD3_RESPONSES_BYTES_MAX};

thread_local! {
    static RESPONSES: Rc<Pool> = Pool::new(ETCD3_RESPONSES_BYTES_MAX);
}

/// Returns an empty memory reservation for a response that its client has not read yet (S16). A
/// small response always fits.
pub fn hold_response() -> Reservation {
    let (reserve, most) = (ETCD3_MEMORY_BYTES_RESERVED, ETCD3_RESPONSES_BYTES_MAX);
    RESPONSES.with(|pool| Reservation::new(pool.clone(), reserve, most))
}
