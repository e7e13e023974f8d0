//! The connection of a command to an appliance's Raft port: requests, and uploads in parts.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::utility::{PG_WITNESS, ProgramPart, StatusReply, UtilityRequest};
use pysyncobj::{Key, Value};

use crate::config::shown;
use crate::reactor::{Instant, Timer};
use crate::transport::utility_client::{NoReply, ask_in_turn, ask_or_why};
use crate::util::limits::{PROGRAM_PART_BYTES, UTILITY_TIME_MAX};

/// How long a reply may take: an appliance limits the CPU time of unidentified connections.
const REPLY_TIME_MAX: Duration = Duration::from_secs(20);

/// How long one connection is used. The appliance closes it after `UTILITY_TIME_MAX`.
const CONNECTION_TIME: Duration = Duration::from_secs(UTILITY_TIME_MAX.as_secs() / 6);

/// How often an unanswered request is sent.
const TRIES: u32 = 5;

/// An appliance's Raft port, and the keys of its password.
pub(super) struct Port {
    pub address: Address,
    pub keys: Vec<Arc<Key>>,
}

impl Port {
    /// Sends a request, and repeats it if the connection fails.
    pub async fn ask(&self, request: UtilityRequest) -> Result<Value, String> {
        let ask =
            async || ask_or_why(&self.address, &self.keys, request.clone(), REPLY_TIME_MAX).await;
        self.retrying(ask).await
    }

    /// Returns the node's status. Fails for a PySyncObj node, which our other requests would
    /// terminate (H2).
    pub async fn status(&self) -> Result<StatusReply, String> {
        match StatusReply::decode(&self.ask(UtilityRequest::Status).await?) {
            Ok(status) if status.version.starts_with(PG_WITNESS) => Ok(status),
            other => Err(format!(
                "{} is not a pg-witness appliance: it runs pysyncobj {}",
                self.address,
                shown(&other.map(|it| it.version).unwrap_or_default())
            )),
        }
    }

    /// Uploads `bytes` in requests of one `kind`. Calls `progress` with the number of bytes that have
    /// arrived. Returns the reply that refuses a part, if there is one.
    pub async fn upload(
        &self,
        kind: fn(ProgramPart) -> UtilityRequest,
        bytes: &[u8],
        progress: impl Fn(usize),
    ) -> Result<Option<Value>, String> {
        // Without a password, each connection gets so little CPU time that one for each part is faster.
        let connection_time = CONNECTION_TIME * u32::from(!self.keys.is_empty());
        let sent = Cell::new(0);
        let next = || {
            let part = bytes.get(sent.get()..)?.chunks(PROGRAM_PART_BYTES).next()?;
            Some(kind(ProgramPart {
                offset: sent.get().try_into().ok()?,
                total: bytes.len().try_into().ok()?,
                bytes: part.into(),
            }))
        };
        let refusal = Cell::new(None);
        let connection = async || {
            let (Some(first), began) = (next(), Instant::now()) else {
                return Ok(());
            };
            let on_reply = |reply: Value| {
                if reply.as_str() != Some(&next()?.outcome(true)) {
                    refusal.set(Some(reply));
                    return None;
                }
                sent.set(
                    sent.get()
                        .saturating_add(PROGRAM_PART_BYTES)
                        .min(bytes.len()),
                );
                progress(sent.get());
                next().filter(|_| Instant::now() - began < connection_time)
            };
            let limit = CONNECTION_TIME + REPLY_TIME_MAX;
            ask_in_turn(&self.address, &self.keys, first, on_reply, limit).await
        };
        while sent.get() < bytes.len() {
            self.retrying(&connection).await?;
            if let Some(reply) = refusal.take() {
                return Ok(Some(reply));
            }
        }
        Ok(None)
    }

    async fn retrying<T>(
        &self,
        attempt: impl AsyncFn() -> Result<T, NoReply>,
    ) -> Result<T, String> {
        for _ in 1..TRIES {
            match attempt().await {
                Err(NoReply::Late | NoReply::Ended(_)) => {
                    Timer::after(Duration::from_secs(1)).await
                }
                result => return result.map_err(|error| format!("{} {error}", self.address)),
            };
        }
        (attempt().await).map_err(|error| format!("{} {error}", self.address))
    }
}
