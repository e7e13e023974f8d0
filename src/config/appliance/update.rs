//! The settings for an appliance's automatic updates.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::config::error::{ConfigError, Located};
use crate::config::schema::section::Section;
use crate::config::values::list::each;
use crate::config::values::remote::{HttpUrl, http_url};
use crate::net::tls::TlsClient;
use crate::util::limits::SERVERS_MAX;

/// The source of updates, and the keys that may sign them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UpdateConfig {
    /// The minisign public keys that are trusted in addition to the release key.
    pub keys: Vec<String>,
    /// A directory on a web server, which the appliance checks for updates once a day.
    pub from: Option<HttpUrl>,
    /// The earliest hour of the daily check, in UTC.
    pub hour: u8,
}

impl UpdateConfig {
    /// Validates the keys of `appliance` that begin with `update_`.
    pub(in crate::config) fn read(appliance: &Section) -> Result<Self, ConfigError> {
        let hour = |said: &Located<u32>| {
            let hour = u8::try_from(said.value).ok().filter(|hour| *hour < 24);
            let why = "write an hour from 0 to 23, UTC";
            hour.ok_or_else(|| said.place.refuse_value(&said.value.to_string(), why))
        };
        let tls = TlsClient {
            ca_file: appliance.path("update_ca_file").map(|it| it.value),
            ..TlsClient::default()
        };
        let from = appliance.text("update_from").map(|it| http_url(it, &tls));
        Ok(Self {
            hour: appliance.whole("update_hour").map_or(Ok(0), hour)?,
            keys: each(appliance.texts("update_keys"), SERVERS_MAX, public_key)?,
            from: from.transpose()?,
        })
    }
}

/// Validates a minisign public key, which encodes `Ed`, the key ID and the key.
fn public_key(text: &str) -> Result<String, &'static str> {
    let bytes = BASE64.decode(text).unwrap_or_default();
    match bytes.len() == 42 && bytes.starts_with(b"Ed") {
        true => Ok(text.to_owned()),
        false => Err("write a minisign public key, which begins with RW"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Place;
    use crate::config::schema::keys;
    use crate::config::syntax::json;

    #[test]
    fn keys_and_hours_are_checked() {
        let key = "RWQf6LRCGA9i53mlYecO4IzT51TGPpvWucNSCh1CBM0QTaLn73Y7GFO3";
        assert_eq!(public_key(key), Ok(key.into()));
        for wrong in [
            "",
            "RW",
            "untrusted comment: minisign public key",
            &key[4..],
        ] {
            assert!(public_key(wrong).is_err(), "{wrong}");
        }
        let hour = |hour: u8| {
            let text = format!("{{\"update_hour\": {hour}}}");
            UpdateConfig::read(&json::read(&text, &Place::top("t"), keys::APPLIANCE).unwrap())
        };
        assert_eq!(hour(23).unwrap().hour, 23);
        let refused = hour(24).unwrap_err().to_string();
        assert!(refused.contains("from 0 to 23"), "{refused}");
    }
}
