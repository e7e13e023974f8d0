//! Renders the assessments of `failover` for people and for monitoring. It decides nothing, does no
//! I/O and reads no clock. `api` serves the results.
//!
//! The formats are [`table`], [`summary`], [`history`], [`json`], [`charm`], [`metrics`] and
//! [`nagios`]. Names, states and messages come from the network, and every format escapes them.

mod certificates;
pub(crate) mod charm;
pub(crate) mod history;
pub mod json;
pub mod metrics;
pub(crate) mod nagios;
mod overview;
mod severity;
pub(crate) mod summary;
pub(crate) mod table;
#[cfg(test)]
mod tests;

pub use certificates::CertificateOverview;
pub use overview::{NotificationOverview, Overview, Watcher};
