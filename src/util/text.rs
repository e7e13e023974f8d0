//! External text: how a file becomes text, which characters may reach a terminal, a log or a page,
//! and how to quote text for a shell.

pub use pysyncobj::text::is_harmful;
use zeroize::Zeroizing;

/// Returns the text of a file that a person has saved: UTF-8, or what its byte order mark says.
///
/// # Errors
/// The bytes are invalid in that encoding. The error has the text, with U+FFFD in their place.
pub fn decode(bytes: &[u8]) -> Result<Zeroizing<String>, Zeroizing<String>> {
    match encoding_rs::UTF_8.decode(bytes) {
        (text, _, false) => Ok(text.into_owned().into()),
        (text, _, true) => Err(text.into_owned().into()),
    }
}

/// Like [`decode`], but accepts invalid bytes.
pub fn decode_lossy(bytes: &[u8]) -> Zeroizing<String> {
    let (Ok(text) | Err(text)) = decode(bytes);
    text
}

/// Returns the text as one line, with each harmful character replaced by its escape.
pub fn escaped(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\n' | '\r' | '\t' => line.extend(c.escape_default()),
            c if is_harmful(c) => line.extend(c.escape_unicode()),
            c => line.push(c),
        }
    }
    line
}

/// Capitalizes the first letter. Use it for fixed text only, never for a name.
pub fn capital(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |first| {
        first.to_uppercase().chain(chars).collect()
    })
}

/// Quotes a text as one word for a shell.
pub fn shell_word(text: &str) -> String {
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"_./:=,@%+-".contains(&b);
    match !text.is_empty() && text.bytes().all(plain) {
        true => text.into(),
        false => format!("'{}'", text.replace('\'', "'\\''")),
    }
}

/// Quotes the last arguments of a command. `--` precedes them if one would be taken for an option.
pub fn shell_operands(operands: &[&str]) -> String {
    let end_of_options = operands
        .iter()
        .any(|it| it.starts_with('-'))
        .then(|| "--".into());
    let words = operands.iter().map(|it| shell_word(it));
    Vec::from_iter(end_of_options.into_iter().chain(words)).join(" ")
}

/// Formats `host:port` as in a URL, with an IPv6 address in brackets.
pub fn authority(host: &str, port: u16) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn harmful_characters_are_escaped() {
        for (text, expected) in [
            ("pg1 \"é\" 数", "pg1 \"é\" 数"),
            ("a\nb", "a\\nb"),
            ("\u{1b}[2J", "\\u{1b}[2J"),
            ("a\u{202e}b\u{2028}c", "a\\u{202e}b\\u{2028}c"),
            ("pg\u{200b}1", "pg\\u{200b}1"),
        ] {
            assert_eq!(escaped(text), expected);
        }
    }

    #[test]
    fn a_shell_reads_a_quoted_word_unchanged() {
        for text in ["", "a b", "it's", "$HOME", "a\"b\\", "orders", "-n", "é;&|"] {
            let line = format!("printf %s {}", shell_word(text));
            let shell = Command::new("sh").arg("-c").arg(line).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&shell.stdout), text);
        }
    }
}
