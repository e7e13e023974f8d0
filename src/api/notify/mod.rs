//! Notifies the operator when a failover would not work, when it would work again, when one has
//! happened, and when committed entries were lost. While there is no problem, a URL is requested
//! every minute, so that a monitoring service notices if the witness is down.
//!
//! * [`notification`]: the content of a notification;
//! * [`watch`]: decides when to notify;
//! * [`queue`]: the pending notifications of a target, and the time of the next attempt;
//! * [`syslog`], [`http`], [`mail`]: the notification as each receiver expects it; [`smtp`]: the
//!   conversation with a mail relay;
//! * [`saved`] and [`outbox`]: the undelivered notifications and the open problems on disk;
//! * [`deliver`]: one attempt, with its socket or process;
//! * [`dispatcher`]: a task for each target; [`notifier`]: the task that checks the clusters.
//!
//! The modules listed before `saved` are pure. No member uses this module: it reads the same status
//! as `http`, so a target that fails or hangs cannot affect voting. No log line, error or status
//! shows a secret (S11).

pub(crate) mod deliver;
mod dispatcher;
pub(crate) mod download;
mod http;
mod mail;
pub(crate) mod notification;
pub(crate) mod notifier;
mod outbox;
mod queue;
mod saved;
mod smtp;
mod syslog;
mod watch;

pub use notifier::{ClusterNotifier, NotifierSources};
