//! Sends one request to an appliance, and waits for its receipt.

use std::time::Duration;

use pysyncobj::utility::UtilityRequest;

use super::directory::Directory;
use crate::appliance::remote::RemoteState;
use crate::appliance::remote::keys::OperatorKey;
use crate::appliance::remote::request::{Operation, Request};
use crate::appliance::update::build::Fingerprint;
use crate::appliance::update::events::{UpdateEvent, UpdateStep};
use crate::cli::upload::Port;
use crate::reactor::{self, Timer, within};
use crate::transport::utility_client::ask;
use crate::util::text::escaped;

/// How long an appliance may take for a receipt, or for a reboot.
pub(super) const RECEIPT_TIME_MAX: Duration = Duration::from_secs(240);

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long one poll may take. It is short, because the address may be unused during a reboot.
pub(super) const POLL_TIME_MAX: Duration = Duration::from_secs(5);

/// The requests of one command.
pub(super) struct Exchange<'a> {
    key: &'a OperatorKey,
    recipients: Vec<String>,
}

impl<'a> Exchange<'a> {
    /// The recipient is named by the operator alone, never by a reply.
    pub fn new(directory: &'a Directory, port: &Port) -> Self {
        let configured = directory.config.clusters.iter().map(|it| &it.self_addr);
        let recipients = configured.chain([&port.address]);
        Self {
            key: &directory.key,
            recipients: recipients.map(ToString::to_string).collect(),
        }
    }

    /// Uploads a request, and returns its fingerprint.
    pub async fn upload(&self, port: &Port, operation: Operation) -> Result<Fingerprint, String> {
        let address = &port.address;
        let reply = port.ask(UtilityRequest::RemoteState).await?;
        let state = parse_state(reply.as_str()).ok_or_else(|| {
            format!("{address} is not an appliance, or its OS image predates remote administration; update the OS image, and see pg-witness help installing-an-update")
        })?;
        let challenge = state.challenge.ok_or_else(|| {
            format!("{address}: remote administration is off, because the card has no valid appliance.key; see pg-witness help appliance-updates/keys")
        })?;
        let request = Request {
            challenge,
            recipients: self.recipients.clone(),
            operation,
        };
        let sealed = self.key.seal(&request, reactor::draw());
        let sealed = sealed.ok_or("cannot sign the request")?;
        match port.upload(UtilityRequest::Remote, &sealed, |_| ()).await? {
            None => Ok(Fingerprint::of(&sealed)),
            Some(reply) => {
                let why = reply
                    .as_str()
                    .unwrap_or_default()
                    .trim_start_matches("FAIL UPDATE ");
                Err(format!("{address}: {}", escaped(why)))
            }
        }
    }

    /// Uploads a request, and returns the appliance's answer.
    pub async fn send(&self, port: &Port, operation: Operation) -> Result<String, String> {
        let request = self.upload(port, operation).await?;
        let receipt = async {
            loop {
                // The witness may be restarting.
                if let Some((_, event)) = poll(port).await.filter(|it| it.0 == request) {
                    return outcome(port, &event);
                }
                Timer::after(POLL_INTERVAL).await;
            }
        };
        let late = || Err(no_answer(port));
        within(RECEIPT_TIME_MAX, receipt).await.unwrap_or_else(late)
    }
}

fn parse_state(reply: Option<&str>) -> Option<RemoteState> {
    let success = UtilityRequest::RemoteState.outcome(true);
    reply?.strip_prefix(&success)?.parse().ok()
}

/// Returns the appliance's last request and its outcome, if the appliance answers now.
pub(super) async fn poll(port: &Port) -> Option<(Fingerprint, UpdateEvent)> {
    let request = UtilityRequest::RemoteState;
    let reply = ask(&port.address, &port.keys, request, POLL_TIME_MAX).await?;
    let receipt = parse_state(reply.as_str())?.receipt?;
    Some((receipt.signature, receipt.event))
}

/// Returns the appliance's sentence, as an error if it is a refusal.
pub(super) fn outcome(port: &Port, event: &UpdateEvent) -> Result<String, String> {
    let sentence = format!("{}: {}", port.address, escaped(&event.sentence));
    if event.step == UpdateStep::Refused {
        Err(sentence)
    } else {
        Ok(sentence)
    }
}

pub(super) fn no_answer(port: &Port) -> String {
    let address = &port.address;
    format!(
        "{address} has received the request, but has not reported the result; see its status page"
    )
}
