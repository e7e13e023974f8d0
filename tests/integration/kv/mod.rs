//! Random commands for the key-value store, and Patroni's implementation as a reference.

pub mod commands;
pub mod oracle;
