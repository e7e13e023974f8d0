//! Follows a new configuration through the appliance's reboot, and confirms it.

use std::time::Duration;

use pysyncobj::utility::{StatusReply, UtilityRequest};

use super::exchange::{
    Exchange, POLL_INTERVAL, POLL_TIME_MAX, RECEIPT_TIME_MAX, no_answer, outcome, poll,
};
use crate::appliance::remote::request::Operation;
use crate::appliance::update::build::Fingerprint;
use crate::appliance::update::events::UpdateStep;
use crate::cli::output::print;
use crate::cli::upload::Port;
use crate::reactor::{Instant, Timer, within};
use crate::transport::utility_client::ask;

/// An uploaded configuration.
pub(super) struct Trial<'a> {
    /// Where the appliance answers with the previous configuration, and with the new one.
    pub old: &'a Port,
    pub new: Port,
    /// The fingerprint of the request that has delivered it.
    pub request: Fingerprint,
    /// How long the appliance waits for the confirmation.
    pub time: Duration,
    /// The number of members to which the appliance must be connected for the confirmation.
    pub needed_members: usize,
}

/// How often the operator is told that the command is still waiting.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

/// Counts instead of naming them, because a new configuration can give a member another address.
pub(super) fn connected_members(status: &StatusReply) -> usize {
    status.partners.iter().filter(|it| it.connected).count()
}

/// The sender's observations so far.
#[derive(Default)]
struct Progress {
    is_accepted: bool,
    is_reached: bool,
    confirmation: Option<Fingerprint>,
}

impl Trial<'_> {
    /// Returns when the configuration is permanent, refused or rolled back.
    pub async fn confirm(&self, exchange: &Exchange<'_>) -> Result<String, String> {
        let follow = async {
            let mut progress = Progress::default();
            let mut reminder = Instant::now() + REMINDER_INTERVAL;
            loop {
                if Instant::now() >= reminder {
                    reminder = Instant::now() + REMINDER_INTERVAL;
                    print(match progress.is_reached {
                        true => {
                            "The appliance has rebooted. Waiting for it to reach the other members ...\n"
                        }
                        false => "Still waiting for the appliance ...\n",
                    });
                }
                if let Some(result) = self.step(exchange, &mut progress).await {
                    return result;
                }
                Timer::after(POLL_INTERVAL).await;
            }
        };
        // A rollback takes two reboots.
        let limit = self.time + 2 * RECEIPT_TIME_MAX;
        let late = || Err(no_answer(self.old));
        within(limit, follow).await.unwrap_or_else(late)
    }

    async fn step(
        &self,
        exchange: &Exchange<'_>,
        progress: &mut Progress,
    ) -> Option<Result<String, String>> {
        for (port, is_new) in [(self.old, false), (&self.new, true)] {
            let Some((request, event)) = poll(port).await else {
                continue;
            };
            if Some(request) == progress.confirmation {
                return Some(outcome(port, &event));
            }
            match event.step {
                _ if request != self.request => {}
                UpdateStep::Refused => {
                    return Some(outcome(port, &event).map_err(|it| it + &self.cause(progress)));
                }
                UpdateStep::OnTrial if is_new => {
                    (progress.is_accepted, progress.is_reached) = (true, true);
                    if progress.confirmation.is_none() && self.is_healthy().await {
                        let confirmation = exchange.upload(port, Operation::Confirm(request));
                        progress.confirmation = confirmation.await.ok();
                    }
                }
                _ if !progress.is_accepted => {
                    progress.is_accepted = true;
                    print(&format!(
                        "The configuration is valid. Waiting for the appliance to reboot, and to answer at {} ...\n",
                        self.new.address
                    ));
                }
                _ => {}
            }
        }
        None
    }

    async fn is_healthy(&self) -> bool {
        let Port { address, keys } = &self.new;
        let reply = ask(address, keys, UtilityRequest::Status, POLL_TIME_MAX).await;
        let status = reply.and_then(|it| StatusReply::decode(&it).ok());
        status.is_some_and(|it| connected_members(&it) >= self.needed_members)
    }

    /// Returns a sentence on why the configuration was rolled back.
    fn cause(&self, progress: &Progress) -> String {
        if progress.is_reached && progress.confirmation.is_none() {
            " With the new configuration, the appliance reached fewer members than before. If that is \
             expected, add --force."
                .into()
        } else if progress.is_accepted && !progress.is_reached {
            format!(
                " With the new configuration, the appliance did not answer at {}.",
                self.new.address
            )
        } else {
            String::new()
        }
    }
}
