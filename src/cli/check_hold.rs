//! `pg-witness check-hold`: tells the wrappers of `postgres` and `pg_rewind` whether their server is held.
//!
//! Patroni's account cannot read the configuration of pg-witness, so the command asks the `etcd3` port with
//! Patroni's own login. That read is linearizable, and a hold is stored before the new primary's leader key.

use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::failure::{EXIT_NO, Failure};
use super::output::print;
use crate::config::{PatroniDcs, shown};
use crate::failover::Hold;
use crate::net::Endpoint;
use crate::net::http::{BodyLimit, ClientRequest};
use crate::reactor;

/// Each start of PostgreSQL waits for the response.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(2);

const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// `file` is Patroni's configuration.
pub(super) fn main(file: &Path) -> Result<ExitCode, Failure> {
    let mut errors = Vec::new();
    let Some(dcs) = PatroniDcs::read(file)? else {
        return Ok(ExitCode::SUCCESS);
    };
    for endpoint in &dcs.endpoints {
        match reactor::block_on(is_held(&dcs, endpoint)) {
            Ok(false) => return Ok(ExitCode::SUCCESS),
            Ok(true) => {
                print(&format!(
                    "{} is held, because it may have the only copy of commits; see pg-witness help a-held-server\n",
                    shown(&dcs.server)
                ));
                return Ok(EXIT_NO.into());
            }
            Err(error) => errors.push(format!("{endpoint}: {error}")),
        }
    }
    Err(Failure::Failed(format!(
        "cannot ask the DCS whether this server is held: {}",
        errors.join("; ")
    )))
}

async fn is_held(dcs: &PatroniDcs, endpoint: &Endpoint) -> io::Result<bool> {
    let mut session = Value::Null;
    if let Some((name, password)) = &dcs.login {
        let login = json!({"name": name, "password": String::from_utf8_lossy(password.expose())});
        // A port without authentication refuses the login, and permits the read.
        session = post(endpoint, "/v3/auth/authenticate", None, &login)
            .await
            .unwrap_or_default();
    }
    let token = session.get("token").and_then(Value::as_str);
    let token = token.filter(|it| !it.contains(char::is_control));
    let range = json!({"key": BASE64_STANDARD.encode(Hold::key(&dcs.path, &dcs.server))});
    let found = post(endpoint, "/v3/kv/range", token, &range).await?;
    Ok(found.pointer("/kvs/0").is_some())
}

async fn post(
    endpoint: &Endpoint,
    path: &str,
    token: Option<&str>,
    body: &Value,
) -> io::Result<Value> {
    let request = ClientRequest {
        method: "POST",
        headers: &Vec::from_iter(token.map(|it| ("Authorization", it))),
        body: &serde_json::to_vec(body)?,
        ..ClientRequest::get(path.as_bytes())
    };
    let limit = BodyLimit::Whole(RESPONSE_BYTES_MAX);
    let response = request.send(endpoint, limit, RESPONSE_TIME_MAX).await?;
    let json: Value = serde_json::from_slice(&response.body)?;
    if response.code == 200 {
        return Ok(json);
    }
    let message = json.get("message").and_then(Value::as_str);
    Err(io::Error::other(shown(message.unwrap_or(&response.reason))))
}
