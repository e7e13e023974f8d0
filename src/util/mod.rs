//! Logging, limits and small helpers that any module above `reactor` may use.

pub(crate) mod accounts;
pub mod bugs;
pub(crate) mod codes;
pub(crate) mod container;
pub(super) mod deflated;
pub mod format;
pub(crate) mod histogram;
pub(crate) mod json;
pub mod limits;
pub mod logging;
pub(crate) mod median;
pub mod memory;
pub mod secret;
pub mod text;
