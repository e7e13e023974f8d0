//! Finds an appliance's static addresses in a file that is not valid JSON, so that the status page
//! can show the error at the address where the operator expects it. Pure.

use zeroize::Zeroizing;

use crate::config::error::Place;
use crate::config::schema::keys;
use crate::config::schema::section::{Section, Written};
use crate::util::text::decode_lossy;

/// Returns files with fewer and fewer of the address keys in `bytes`, since any value may be invalid.
pub(in crate::config) fn candidates(bytes: &[u8]) -> [Section; 3] {
    let members = appliance_members(&plain_text(bytes));
    let all = ["address", "address6", "gateway", "gateway6"];
    [&all[..], &["address", "address6"], &[]].map(|wanted| file(&members, wanted))
}

/// Returns a file whose section `appliance` has those of the `wanted` keys that are in `members`.
fn file(members: &str, wanted: &[&'static str]) -> Section {
    let place = Place::top("");
    let mut appliance = Section::new(place.clone(), keys::APPLIANCE);
    for key in wanted {
        let value = members.split_once(&format!("\"{key}\""));
        let value = value.and_then(|(_, rest)| rest.split('"').nth(1));
        appliance.set(key, value.map(|it| Written::Text(place.with(it.into()))));
    }
    let mut top = Section::new(place, keys::FILE);
    top.set("appliance", Some(Written::Sections(vec![appliance])));
    top
}

/// Reverts what editors do to ASCII text, and drops comment lines.
fn plain_text(bytes: &[u8]) -> Zeroizing<String> {
    let mut text = Zeroizing::new(decode_lossy(bytes).replace(['“', '”', '„'], "\""));
    for rtf_quote in ["\\'93", "\\'94", "\\'84"] {
        text = text.replace(rtf_quote, "\"").into();
    }
    let is_code = |line: &&str| !line.trim_start().starts_with(['#', '/']);
    Zeroizing::new(text.lines().filter(is_code).collect())
}

/// Returns the text of the object `appliance` without nested objects: `wireguard` has an address too.
fn appliance_members(text: &str) -> Zeroizing<String> {
    let (_, rest) = text.split_once("\"appliance\"").unwrap_or_default();
    let mut members = Zeroizing::new(String::with_capacity(rest.len()));
    let mut depth = 0_usize;
    for character in rest.chars() {
        match character {
            '{' => depth = depth.saturating_add(1),
            '}' if depth <= 1 => break,
            '}' => depth = depth.saturating_sub(1),
            _ if depth <= 1 => members.push(character),
            _ => {}
        }
    }
    members
}
