//! Makes a status page safe for a terminal. With `--url`, another host has written it. Pure.

use crate::util::format::harmless;

/// Replaces each control character, except line breaks, tabs and the colours of the status.
pub(super) fn printable(page: &str) -> String {
    let mut text = String::with_capacity(page.len());
    for (at, c) in page.char_indices() {
        let is_colour = || {
            let rest = page.get(at..).and_then(|it| it.strip_prefix("\u{1b}["));
            rest.is_some_and(|rest| COLOURS.iter().any(|it| rest.starts_with(it)))
        };
        if matches!(c, '\n' | '\t') || is_colour() {
            text.push(c);
        } else {
            text += &harmless([c].into_iter());
        }
    }
    text
}

/// The ends of the sequences that `status::table` writes. Others could conceal text.
const COLOURS: [&str; 7] = ["0m", "2m", "31m", "33m", "1;31m", "1;32m", "1;33m"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_colours_of_the_status_remain() {
        let status = "\u{1b}[1;32morders: Yes\u{1b}[0m\n  é\n";
        assert_eq!(printable(status), status);
        assert_eq!(
            printable("\u{1b}]52;c;YQ==\u{7}\u{1b}[8ma\r\u{202e}\u{1b}"),
            "\u{fffd}]52;c;YQ==\u{fffd}\u{fffd}[8ma\u{fffd}\u{fffd}\u{fffd}"
        );
    }
}
