//! Reads a key for Patroni's hooks and wrappers. Patroni's account cannot read the configuration of pg-witness, so they
//! ask the `etcd3` port with Patroni's own login.

use std::io;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::config::{PatroniDcs, shown};
use crate::net::Endpoint;
use crate::net::http::{BodyLimit, ClientRequest};

/// Each start of PostgreSQL waits for the response.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(2);

const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The state that a read must see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Consistency {
    /// Every acknowledged write, which needs a quorum.
    Linearizable,
    /// The writes that this store has applied, as in Patroni's own cache.
    Local,
}

/// Returns the value of `key`, or `None` if the key is absent.
pub(super) async fn read(
    dcs: &PatroniDcs,
    endpoint: &Endpoint,
    key: &str,
    consistency: Consistency,
) -> io::Result<Option<Vec<u8>>> {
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
    let range = json!({"key": BASE64_STANDARD.encode(key), "serializable": consistency == Consistency::Local});
    let found = post(endpoint, "/v3/kv/range", token, &range).await?;
    let value = |pair: &Value| BASE64_STANDARD.decode(pair.get("value")?.as_str()?).ok();
    Ok(found
        .pointer("/kvs/0")
        .map(|it| value(it).unwrap_or_default()))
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
