//! `pg-witness update push`: sends a new version of the program to a board, through its Raft
//! port. The board verifies it, says whether it takes it, and decides when to try it.

use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pysyncobj::Value;
use pysyncobj::address::Address;
use pysyncobj::utility::UtilityRequest;

use super::failure::Failure;
use super::output::{complain, print};
use super::password::PasswordSource;
use super::raft;
use super::upload::Port;
use crate::appliance::update::build::Fingerprint;
use crate::appliance::update::events::UpdateStep;
use crate::appliance::update::receipt::UpdateReceipt;
use crate::appliance::update::{SignedBinary, patience};
use crate::config::Env;
use crate::reactor::{self, Instant, Timer, within};
use crate::util::limits::{OLDEST_VERSION, PROGRAM_BYTES_MAX};
use crate::util::text::escaped;

/// The shortest interval between two reports of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// How long a board may take to answer: a slow one needs 180 s to store a system.
const RECEIPT_TIME_MAX: Duration = Duration::from_secs(240);

/// How often it is asked.
const RECEIPT_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub(super) struct UpdateArgs {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    password: PasswordSource,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Send FILE to the appliance with that Raft address. FILE is a binary or OS image for its architecture, with
    /// the signature FILE.minisig in the same directory.
    Push {
        #[arg(value_name = "HOST:PORT", value_parser = raft::address)]
        board: Address,
        file: PathBuf,
    },
}

/// Sends the program with its signature, and says what has become of it.
pub(super) fn main(args: &UpdateArgs, env: &Env) -> Result<(), Failure> {
    let Action::Push { board, file } = &args.action;
    let (bytes, signature) = read(file).map_err(Failure::Failed)?;
    let port = Port {
        address: board.clone(),
        keys: args.password.keys(board, env)?,
    };
    let told = reactor::block_on(push(&port, &bytes, signature));
    print(&(told.map_err(Failure::Failed)? + "\n"));
    Ok(())
}

/// The program behind its signature, which is in the file beside it, and that signature's fingerprint.
fn read(program: &Path) -> Result<(Vec<u8>, Fingerprint), String> {
    let signature = program.with_added_extension("minisig");
    let text = |file: &Path, error| format!("{}: {error}", file.display());
    let bytes = fs::read(program).map_err(|error| text(program, error))?;
    let signed = fs::read(&signature).map_err(|error| {
        text(&signature, error)
            + "; an update needs this signature file, which image/release --sign creates"
    })?;
    let signed = SignedBinary {
        signature: &crate::util::text::decode_lossy(&signed),
        program: &bytes,
    };
    if signed.release().is_none() {
        let file = signature.display();
        return Err(format!(
            "{file}: not the signature of a pg-witness binary or OS image; create one with \
             image/release --sign"
        ));
    }
    match signed.join() {
        Some(bundle) if bundle.len() <= PROGRAM_BYTES_MAX => Ok((bundle, signed.fingerprint())),
        _ => Err(format!(
            "{}: exceeds the limit of {PROGRAM_BYTES_MAX} bytes for an update; send the static \
             binary or OS image of a release",
            program.display()
        )),
    }
}

/// Returns what has become of the program.
async fn push(port: &Port, bytes: &[u8], signature: Fingerprint) -> Result<String, String> {
    let board = &port.address;
    port.status().await?;
    let before = port.ask(UtilityRequest::UpdateReceipt).await?;
    let before = receipt(&before).ok_or_else(|| {
        format!("{board} is not an appliance, or its OS image is older than {OLDEST_VERSION}; write a new card")
    })?;
    let reported = Cell::new(Instant::now());
    let progress = |sent: usize| {
        if sent == bytes.len() || Instant::now() - reported.get() >= PROGRESS_INTERVAL {
            reported.set(Instant::now());
            complain(&format_args!(
                "sent {} of {} kB",
                sent / 1000,
                bytes.len() / 1000
            ));
        }
    };
    if let Some(reply) = port.upload(UtilityRequest::Update, bytes, progress).await? {
        return Err(format!("{board}: {}", why(&reply)));
    }
    let answer = async {
        loop {
            // The witness or the whole board may be restarting.
            if let Ok(reply) = port.ask(UtilityRequest::UpdateReceipt).await
                && let Some(told) = receipt(&reply).and_then(|now| told(before, now, signature))
            {
                return told;
            }
            Timer::after(RECEIPT_PAUSE).await;
        }
    };
    match within(patience(RECEIPT_TIME_MAX), answer).await {
        Some(Ok(sentence)) => Ok(format!("{board}: {sentence}")),
        Some(Err(sentence)) => Err(format!("{board}: {sentence}")),
        None => Err(format!(
            "{board} has received the update, but has not said within {} s whether it accepts it; \
             check its status page",
            RECEIPT_TIME_MAX.as_secs()
        )),
    }
}

/// The text of the receipt in a reply; none if the board gives no receipts.
fn receipt(reply: &Value) -> Option<&str> {
    let success = UtilityRequest::UpdateReceipt.outcome(true);
    reply.as_str()?.strip_prefix(&success)
}

/// What the board says of the program with this signature, as an error if it refuses it. None until
/// its receipt is of that program, and is not the one from `before` the push.
fn told(before: &str, now: &str, signature: Fingerprint) -> Option<Result<String, String>> {
    let receipt: UpdateReceipt = now.parse().ok()?;
    let sentence = escaped(&receipt.event.sentence);
    (now != before && receipt.signature == signature).then(|| match receipt.event.step {
        UpdateStep::Refused => Err(sentence),
        UpdateStep::Installed => Ok(sentence),
        UpdateStep::Offered | UpdateStep::OnTrial => {
            Ok(sentence + " The appliance's status page shows the progress.")
        }
    })
}

fn why(reply: &Value) -> String {
    let text = reply.as_str().unwrap_or("unrecognized reply");
    escaped(text.strip_prefix("FAIL UPDATE ").unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_receipt_of_its_own_program_is_an_answer() {
        let (own, other) = (Fingerprint::of(b"own"), Fingerprint::of(b"other"));
        let before = format!("{own} 1 refused No key.");
        let waits = "It waits. The appliance's status page shows the progress.";
        for (now, expected) in [
            (String::new(), None),
            (before.clone(), None),
            (format!("{other} 2 refused No key."), None),
            (format!("{own} 2 lost It is gone."), None),
            (format!("{own} 2 refused No key."), Some(Err("No key."))),
            (format!("{own} 2 refused a\nb"), Some(Err("a\\nb"))),
            (format!("{own} 2 installed It runs."), Some(Ok("It runs."))),
            (format!("{own} 2 offered It waits."), Some(Ok(waits))),
            (format!("{own} 2 on-trial It waits."), Some(Ok(waits))),
        ] {
            let expected = expected.map(|it| it.map(String::from).map_err(String::from));
            assert_eq!(told(&before, &now, own), expected, "{now}");
        }
    }
}
