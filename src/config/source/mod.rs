//! Finds and reads the files and environment variables of a configuration. `load` decides which apply.

pub(super) mod demo;
pub(super) mod dialect;
pub(super) mod env;
pub(super) mod file;
pub(super) mod load;
pub(super) mod service;
pub(super) mod variables;
