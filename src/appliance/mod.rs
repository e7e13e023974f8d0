//! The witness's side of the appliance: the state that PID 1 (`image/board`) reports, updates, and
//! remote administration.

pub mod host;
pub mod remote;
pub mod update;
