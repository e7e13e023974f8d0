//! Runs `adopt`, `reset` or `recover` when the configuration requests it, for appliances without a
//! shell.
//!
//! A request must contain the repair code of the current state, which the remedy displays. The code
//! changes after each repair and when the data directory is lost. A request therefore runs once,
//! and has no effect on a later state if it stays in the configuration (S7, voter eligibility).

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use super::derive_keys;
use super::error::StartError;
use super::offline::{self, Adopted};
use super::recover::{self, Recovery, Refusal};
use crate::config::{ClusterConfig, RepairRequest, shown};
use crate::disk::{Worker, create_folder};
use crate::reactor;

/// The file in the data directory that stores the repair code: the one-time code that the operator
/// copies into the configuration to confirm `adopt` or `reset`.
const FILE: &str = "repair-code";

/// Characters of the one-time code that the operator types. Easily confused ones are omitted.
const ALPHABET: &[u8] = b"abcdefghkmnpqrstuvwxyz23456789";

const CODE_LENGTH: usize = 6;

/// Runs `adopt` or `reset` if the configuration requests it with the current one-time code. Stores
/// the next valid code in `config`, so that the status can show it to the operator.
///
/// # Errors
/// Fails if the requested `adopt` or `reset` fails.
pub async fn carry_out(config: &mut ClusterConfig, worker: &Worker) -> Result<(), StartError> {
    if !config.commands.are_for_a_board() {
        if config.repair != RepairRequest::default() {
            let name = &config.name;
            log::warn!(
                "{name}: adopt, reset and recover in the configuration apply only to appliances; use the commands instead"
            );
        }
        return Ok(());
    }
    let code = code_in(config).await;
    config.commands.name_code(code.clone());
    let is_ordered = |order: &Option<String>| order.is_some() && *order == code;
    let name = &config.name;
    if is_ordered(&config.repair.reset) {
        let folder = offline::reset(config)?;
        log::warn!(
            "{name}: reset, as configured: the state is kept in {}",
            folder.display()
        );
    } else if is_ordered(&config.repair.adopt) {
        let keys = derive_keys(config.password.clone()).await;
        offline::ensure_address_is_free(config, &keys).await?;
        match offline::adopt(config, worker).await? {
            Adopted::Now(last) => {
                log::warn!("{name}: adopted, as configured: the log ends with entry {last}");
            }
            Adopted::Already(_) => {
                log::info!("{name}: adopt was not needed: this witness is already a voter")
            }
        }
    } else if let Some(names) = requested_primaries(&config.repair, code.as_deref()) {
        // A refusal uses the code up too, so that the request cannot succeed at a later start.
        match recover_group(config, worker, names).await {
            Ok(Recovery { generation, .. }) => log::warn!(
                "{name}: recovered, as configured, as generation {generation}. Old members must stay off until they are reset. Only this server can become the primary: {}",
                shown(names)
            ),
            Err(refusal) => log::error!("{name}: cannot recover: {refusal}"),
        }
    } else {
        return Ok(());
    }
    let file = config.data_dir.join(FILE);
    if let Err(error) = smol::unblock(move || fs::remove_file(file)).await {
        log::warn!("{name}: cannot remove the used repair code: {FILE}: {error}");
    }
    let code = code_in(config).await;
    config.commands.name_code(code);
    Ok(())
}

/// Returns the primaries in a request of the form `CODE:NAME`, if it has the current `code`.
fn requested_primaries<'a>(request: &'a RepairRequest, code: Option<&str>) -> Option<&'a str> {
    let (given, names) = request.recover.as_ref()?.split_once(':')?;
    (Some(given) == code).then_some(names)
}

async fn recover_group(
    config: &ClusterConfig,
    worker: &Worker,
    names: &str,
) -> Result<Recovery, Refusal> {
    let keys = derive_keys(config.password.clone()).await;
    let inspection = recover::inspect(config, &keys, worker).await?;
    recover::recover(config, worker, &inspection, names).await
}

/// Returns the one-time code that confirms `adopt` or `reset`, creating one if necessary. Returns
/// `None` after an I/O error.
async fn code_in(config: &ClusterConfig) -> Option<String> {
    let (folder, fresh) = (config.data_dir.clone(), fresh_code());
    let code = smol::unblock(move || read_or_write(&folder, &fresh)).await;
    let name = &config.name;
    code.inspect_err(|error| {
        log::debug!("{name}: cannot read or write the repair code: {FILE}: {error}");
    })
    .ok()
}

fn fresh_code() -> String {
    let letter = || {
        let at = usize::from(reactor::draw::<u8>()) % ALPHABET.len();
        ALPHABET.get(at).copied().map_or('a', char::from)
    };
    std::iter::repeat_with(letter).take(CODE_LENGTH).collect()
}

fn read_or_write(folder: &Path, fresh: &str) -> io::Result<String> {
    let file = folder.join(FILE);
    match fs::read_to_string(&file) {
        Ok(code) if code.len() == CODE_LENGTH => return Ok(code),
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    create_folder(folder)?;
    let mut file = File::create(file)?;
    file.write_all(fresh.as_bytes())?;
    // The one-time code must survive a power loss: the operator reads it, then powers the appliance
    // off to enter it in the configuration.
    file.sync_all()?;
    File::open(folder)?.sync_all()?;
    Ok(fresh.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ConfigSource, Env, load};

    #[test]
    fn configured_adopt_or_reset_runs_once_and_only_with_the_current_confirmation_code() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("pg-witness.json");
        let configured = |more: &str| {
            let text = format!(
                r#"{{"data_dir": "{}", "clusters": [{{"name": "main", "self_addr": "127.0.0.9:1",
                "partner_addrs": ["127.0.0.1:1"]{more}}}]}}"#,
                folder.path().display()
            );
            fs::write(&file, text).unwrap();
            let env: Env = [("PG_WITNESS_APPLIANCE", "1")].into_iter().collect();
            let config = load(&ConfigSource::named(Some(file.clone())), &env);
            config.unwrap().clusters.remove(0)
        };
        let worker = Worker::start().unwrap();
        let run = |more: &str| {
            let mut config = configured(more);
            reactor::block_on(carry_out(&mut config, &worker)).unwrap();
            // Extract the one-time code from the `reset` instruction that the operator would see.
            let command = config.commands.reset().action.unwrap().command;
            command.split('"').nth(3).unwrap().to_owned()
        };
        let state = |name: &str| folder.path().join("main").join(name).exists();
        let first = run("");
        assert_eq!(run(""), first);
        assert_eq!(run(r#", "adopt": "wrong1", "reset": "wrong2""#), first);
        assert!(!state("hard-state"));
        let adopt = format!(r#", "adopt": "{first}""#);
        let second = run(&adopt);
        assert!(second != first && state("hard-state"));
        // An `adopt` request that stays in the configuration does not run again at the next start.
        assert_eq!(run(&adopt), second);
        let third = run(&format!(r#", "reset": "{second}""#));
        assert!(third != second && !state("hard-state"));
        // A one-time code that was issued before the data directory was lost is no longer valid.
        fs::remove_dir_all(folder.path().join("main")).unwrap();
        let adopt = format!(r#", "adopt": "{third}""#);
        assert!(run(&adopt) != third && !state("hard-state"));
    }

    #[test]
    fn configured_recovery_runs_once_and_a_refusal_uses_the_code_up() {
        let directory = tempfile::tempdir().unwrap();
        let (file, worker) = (
            directory.path().join("pg-witness.json"),
            Worker::start().unwrap(),
        );
        // Returns the line with the current code, and the generation of the state.
        let start = |line: &str| {
            let text = format!(
                r#"{{"data_dir": "{}", "clusters": [{{{line} "name": "main",
                "self_addr": "127.0.0.9:1", "partner_addrs": ["127.0.0.1:1"]}}]}}"#,
                directory.path().display()
            );
            fs::write(&file, text).unwrap();
            let env: Env = [("PG_WITNESS_APPLIANCE", "1")].into_iter().collect();
            let config = load(&ConfigSource::named(Some(file.clone())), &env);
            let mut config = config.unwrap().clusters.remove(0);
            reactor::block_on(async {
                carry_out(&mut config, &worker).await.unwrap();
                offline::adopt(&config, &worker).await.unwrap();
                let saved = recover::inspect(&config, &[], &worker).await.unwrap().saved;
                let reset = config.commands.reset().action.unwrap().command;
                let line = format!(r#""recover": "{}:NAME","#, reset.split('"').nth(3).unwrap());
                (line, saved.generation().map(|it| it.number()))
            })
        };
        let (first, _) = start("");
        let (second, refused) = start(&first.replace("NAME", "pg1,pg2"));
        assert_eq!(
            (refused, start(&first.replace("NAME", "pg1")).1),
            (None, None)
        );
        let line = second.replace("NAME", "pg1");
        assert_eq!((start(&line).1, start(&line).1), (Some(1), Some(1)));
    }
}
