//! Generates the matching `etcd3` sections of pg-witness and of the Patroni on the same host.

use crate::util::json::encode;
use crate::util::secret::Secret;

const USER: &str = "patroni";

/// The settings on which pg-witness and Patroni must agree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Etcd3Section {
    /// The address of the port, as `host:port`.
    pub address: String,
    /// The user name and password. Only an existing port can lack them.
    pub login: Option<(String, Secret)>,
}

impl Etcd3Section {
    /// Returns the settings of a new port. It needs a password even on the loopback, because any
    /// account that can write to the DCS can run commands as `postgres`.
    pub fn new(password: &str) -> Self {
        Self {
            address: "127.0.0.1:2379".into(),
            login: Some((USER.into(), Secret::verbatim(password))),
        }
    }

    /// Returns the key and its value for a cluster in pg-witness's configuration.
    pub fn json(&self) -> String {
        let mut text = format!(r#""etcd3": {{"listen": {}"#, quoted(&self.address));
        if let Some((user, password)) = &self.login {
            let (user, password) = (quoted(user), quoted(password.expose()));
            text += &format!(r#", "user": {user}, "password": {password}"#);
        }
        text + "}"
    }

    /// Returns the section for Patroni's configuration, without a final newline.
    pub fn yaml(&self) -> String {
        let mut text = format!("etcd3:\n  hosts: {}", self.address);
        if let Some((user, password)) = &self.login {
            let user = if user == USER { user } else { &quoted(user) };
            let password = quoted(password.expose());
            text += &format!("\n  username: {user}\n  password: {password}");
        }
        text
    }
}

/// Returns a string literal for JSON or YAML.
fn quoted(text: impl AsRef<[u8]>) -> String {
    encode(&&*String::from_utf8_lossy(text.as_ref())).unwrap_or_default()
}
