//! Lets the witness refuse an update from its first bytes if no trusted key has signed it. This only
//! saves the transfer: PID 1 verifies every signature itself.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::SignedBinary;

/// The public keys that PID 1 trusts, one on each line.
pub const FILE: &str = "/run/appliance/update-keys";

/// The reason for a refusal if the appliance trusts no key.
pub const NO_KEY: &str = "no key is known for updates; add the public signing key to appliance.update_keys in pg-witness.json";

/// The reason for a refusal if the appliance trusts other keys.
pub const OTHER_KEY: &str = "it is not signed with a key listed in appliance.update_keys";

/// Returns why PID 1 would refuse the update that begins with these bytes, if that is certain.
pub fn refusal(beginning: &[u8]) -> Option<&'static str> {
    refusal_by(&fs::read_to_string(FILE).ok()?, beginning)
}

fn refusal_by(keys: &str, beginning: &[u8]) -> Option<&'static str> {
    if keys.is_empty() {
        return Some(NO_KEY);
    }
    let signer = key_id(SignedBinary::split(beginning)?.signature.lines().nth(1)?)?;
    let is_trusted = keys.lines().any(|key| key_id(key) == Some(signer));
    (!is_trusted).then_some(OTHER_KEY)
}

/// Returns the ID that follows the algorithm in both a public key and a signature of minisign.
fn key_id(line: &str) -> Option<[u8; 8]> {
    BASE64.decode(line.trim()).ok()?.get(2..10)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn update_is_refused_early_only_if_its_key_is_certainly_not_trusted() {
        let [first, second] = [b"Ed11111111key", b"Ed22222222key"].map(|it| BASE64.encode(it));
        let update = format!("a\n{}\nb\nc\nbinary", BASE64.encode(b"ED22222222signature"));
        let refusal = |keys: &str| refusal_by(keys, update.as_bytes());
        assert_eq!(refusal(""), Some(NO_KEY));
        assert_eq!(refusal(&first), Some(OTHER_KEY));
        assert_eq!(refusal(&format!("{first}\n{second}")), None);
        assert_eq!(refusal_by(&first, b"a very long comment"), None);
    }
}
