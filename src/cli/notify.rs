//! `notify --test`: sends a test notification to the configured targets and prints whether
//! each accepted it. This process sends them, so the witness need not run.

use std::process::ExitCode;

use super::failure;
use super::failure::Failure;
use super::output::{complain, print};
use crate::api::notify::deliver::{deliver, host_name, request_alive_url};
use crate::api::notify::notification::{Delivery, Notification};
use crate::api::notify::notifier::ALIVE_NAME;
use crate::config::{Channel, Config, NotifyConfig, nearest, shown};
use crate::reactor;

/// Tests all targets, or the one of that name.
pub fn main(config: Config, only: Option<&str>) -> Result<ExitCode, Failure> {
    let mut notify = config.notify;
    let mut names: Vec<String> = notify.targets.iter().map(|it| it.name.clone()).collect();
    names.extend(notify.alive_url.as_ref().map(|_| ALIVE_NAME.into()));
    if names.is_empty() {
        return Err(Failure::Failed(format!(
            "no notifications are configured: {} has no notify section, and no \
             PG_WITNESS_NOTIFY_* variable is set",
            config.source
        )));
    }
    if let Some(warning) = &notify.proxy_warning {
        complain(&format_args!("warning: {warning}"));
    }
    if let Some(only) = only {
        if !names.iter().any(|name| name == only) {
            let known: Vec<&str> = names.iter().map(String::as_str).collect();
            return Err(Failure::Failed(format!(
                "unknown notification target {}; did you mean {}?",
                shown(only),
                nearest(only, &known).map_or_else(|| known.join(" or "), str::to_owned)
            )));
        }
        notify.targets.retain(|target| target.name == only);
        notify.alive_url = notify.alive_url.filter(|_| only == ALIVE_NAME);
    }
    Ok(match reactor::block_on(reactor::spawn(test(notify))) {
        true => ExitCode::SUCCESS,
        false => failure::EXIT_FAILED.into(),
    })
}

/// Sends to all at the same time and prints the results in order. Returns whether all
/// succeeded.
async fn test(notify: NotifyConfig) -> bool {
    let notification = Notification {
        sequence: std::process::id().into(),
        ..Notification::test(&host_name(), reactor::wall_clock())
    };
    let mut attempts = Vec::new();
    for target in notify.targets {
        let notification = notification.clone();
        let line = format!("{:<12} {}", target.name, target.channel);
        let success = match target.channel {
            Channel::Syslog { tcp: false, .. } => {
                "sent; UDP does not confirm delivery, so check the syslog server"
            }
            _ => "accepted",
        };
        let attempt = async move { deliver(&target.channel, &notification, &[]).await };
        attempts.push((line, success, reactor::spawn(attempt)));
    }
    if let Some(url) = notify.alive_url {
        let line = format!("{ALIVE_NAME:<12} {url}");
        let attempt = async move { request_alive_url(&url).await };
        attempts.push((line, "accepted", reactor::spawn(attempt)));
    }
    let mut all = true;
    for (line, success, attempt) in attempts {
        let result = match attempt.await {
            Delivery::Accepted => success.to_owned(),
            Delivery::Refused(why) | Delivery::Failed(why) | Delivery::Partial { why, .. } => {
                all = false;
                format!("FAILED: {why}")
            }
        };
        print(&format!("{line}: {result}\n"));
    }
    all
}
