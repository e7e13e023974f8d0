//! Reads single values of Patroni's JSON as Patroni and PostgreSQL interpret them.

use std::time::Duration;

use crate::util::json::Object;

/// Whether a mode is on, as Patroni reads its configuration (`parse_bool`).
pub(in crate::patroni) fn is_on(config: &Object<'_>, mode: &str) -> bool {
    config.get::<bool>(&[mode]).unwrap_or_else(|| {
        let number = || Some(config.get::<u64>(&[mode])?.to_string());
        let word = config.get::<String>(&[mode]).or_else(number);
        let word = word.unwrap_or_default().to_lowercase();
        matches!(&*word, "on" | "true" | "yes" | "1")
    })
}

/// A time as PostgreSQL reads a parameter whose own unit is the millisecond.
pub(in crate::patroni) fn milliseconds(config: &Object<'_>, path: &[&str]) -> Option<Duration> {
    let (number, unit) = quantity(config, path)?;
    let unit_s = match &*unit {
        "us" => 1e-6,
        "" | "ms" => 1e-3,
        "s" => 1.0,
        "min" => 60.0,
        "h" => 3_600.0,
        "d" => 86_400.0,
        _ => return None,
    };
    Duration::try_from_secs_f64(number * unit_s).ok()
}

/// Reads a size as PostgreSQL reads a parameter whose own unit is the megabyte.
pub(crate) fn megabytes(config: &Object<'_>, path: &[&str]) -> Option<i32> {
    let (number, unit) = quantity(config, path)?;
    let exponent = match &*unit {
        "B" => -2,
        "kB" => -1,
        "" | "MB" => 0,
        "GB" => 1,
        "TB" => 2,
        _ => return None,
    };
    let size = number * 1024_f64.powi(exponent);
    format!("{size:.0}").parse().ok()
}

/// Splits a value into its number and its unit.
fn quantity(config: &Object<'_>, path: &[&str]) -> Option<(f64, String)> {
    let number = || Some(config.get::<f64>(path)?.to_string());
    let text = config.get::<String>(path).or_else(number)?;
    let number = text.trim_end().trim_end_matches(char::is_alphabetic);
    let unit = text.trim_end().strip_prefix(number)?;
    Some((number.trim().parse().ok()?, unit.into()))
}

/// A truth as Python sees it, in any of the shapes that YAML gives it.
pub(in crate::patroni) fn truth(json: &Object<'_>, path: &[&str]) -> Option<bool> {
    json.get::<bool>(path)
        .or_else(|| json.get::<f64>(path).map(|number| number != 0.0))
        .or_else(|| json.get::<String>(path).map(|text| !text.is_empty()))
}

/// A whole number as Patroni reads one (`parse_int`): it may be a text, and have a fraction.
pub(in crate::patroni) fn integer(json: &Object<'_>, path: &[&str]) -> Option<i64> {
    let rounded = |number: f64| format!("{number:.0}").parse().ok();
    let text = || {
        let text = json.get::<String>(path)?;
        let text = text.trim();
        let octal = text
            .strip_prefix('0')
            .and_then(|it| i64::from_str_radix(it, 8).ok());
        match text.strip_prefix("0x") {
            Some(digits) => i64::from_str_radix(digits, 16).ok(),
            None => octal.or_else(|| rounded(text.parse().ok()?)),
        }
    };
    // A log position may have more digits than a float.
    let whole = json
        .get::<i64>(path)
        .filter(|it| it.unsigned_abs() > 1 << 53);
    whole.or_else(|| rounded(json.get(path)?)).or_else(text)
}
