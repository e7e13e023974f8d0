//! Words that people type because `patronictl`, `systemctl` or `docker` has them.

use super::failure::UsageError;

/// The command that a word stands for; most stand for themselves.
///
/// # Errors
/// It is the task of another program, which the error names.
pub fn meant(word: &str) -> Result<&str, UsageError> {
    let instead = match word {
        "list" => return Ok("members"),
        "log" | "logs" => {
            "to read the log, run journalctl -u pg-witness, or docker logs CONTAINER".into()
        }
        "start" | "stop" | "restart" | "reload" => {
            format!(
                "to control the service, run systemctl {word} pg-witness; for a container, see pg-witness help containers"
            )
        }
        "failover" | "switchover" | "pause" | "resume" => {
            format!("on a server, run patronictl {word}")
        }
        _ => return Ok(word),
    };
    let why = format!("unknown command \"{word}\"; {instead}");
    Err(UsageError::new(why))
}
