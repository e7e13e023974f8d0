//! A notification as a mail (RFC 5322). Pure.

use std::fmt::Write as _;
use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::notification::Notification;
use crate::util::logging::utc;
use crate::util::text::escaped;

/// Longest line that is sent unencoded, in bytes; the protocol allows 998.
const LINE_BYTES_MAX: usize = 900;

/// Characters of Base64 in one line, and bytes of a text in one encoded word of a header.
const BASE64_LINE_CHARS: usize = 76;
const WORD_BYTES_MAX: usize = 42;

/// Returns the mail with its headers. Lines end in `\r\n`.
pub fn mail(notification: &Notification, from: &str, to: &[String]) -> String {
    let domain = from
        .rsplit_once('@')
        .map_or("localhost", |(_, domain)| domain);
    let since_epoch = notification
        .at
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    // Equal for each attempt, so that a mailbox can detect duplicates. The beginning and the end of a
    // problem have the same fingerprint.
    let id = format!(
        "{}.{:016x}.{}",
        since_epoch.as_millis(),
        notification.fingerprint(),
        notification.event.as_str()
    );
    let mut text = format!(
        "{}\n\nCluster: {}\nWitness: {}\nSince: {}\n",
        notification.text,
        escaped(&notification.cluster),
        escaped(&notification.witness),
        utc(notification.since),
    );
    let is_plain = text.is_ascii() && text.lines().all(|line| line.len() <= LINE_BYTES_MAX);
    let encoding = if is_plain { "7bit" } else { "base64" };
    if !is_plain {
        let encoded = BASE64.encode(&text);
        text = parts(&encoded, BASE64_LINE_CHARS).join("\n");
    }
    let mut mail = String::new();
    // Writing to a String cannot fail.
    let _ = write!(
        mail,
        "Date: {}\r\nFrom: pg-witness <{from}>\r\nTo: {}\r\nSubject: {}\r\n\
         Message-ID: <{id}@{domain}>\r\nAuto-Submitted: auto-generated\r\nMIME-Version: 1.0\r\n\
         Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: {encoding}\r\n\r\n",
        date(notification.at),
        to.join(",\r\n "),
        header(&format!("[pg-witness] {}", escaped(&notification.title))),
    );
    for line in text.lines() {
        mail.push_str(line);
        mail.push_str("\r\n");
    }
    mail
}

/// Splits a text into parts of at most `bytes_max` bytes, between characters.
fn parts(text: &str, bytes_max: usize) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some((part, behind)) = rest.split_at_checked(rest.floor_char_boundary(bytes_max))
        && !part.is_empty()
    {
        parts.push(part);
        rest = behind;
    }
    parts
}

/// The value of a header: plain, or in encoded words (RFC 2047).
fn header(text: &str) -> String {
    if text.is_ascii() && text.len() <= LINE_BYTES_MAX {
        return text.into();
    }
    let words = parts(text, WORD_BYTES_MAX).into_iter();
    let words = words.map(|word| format!("=?utf-8?B?{}?=", BASE64.encode(word)));
    words.collect::<Vec<_>>().join("\r\n ")
}

/// `29 Jun 2026 12:34:56 +0000`
fn date(time: SystemTime) -> String {
    const MONTHS: [&str; 12] = [
        "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
    ];
    let utc = utc(time);
    let part = |range: Range<usize>| utc.get(range).unwrap_or_default();
    let number = |range| part(range).parse::<usize>().ok();
    let month = number(5..7).and_then(|month| MONTHS.get(month.checked_sub(1)?));
    format!(
        "{} {} {} {} +0000",
        number(8..10).unwrap_or(1),
        month.unwrap_or(&"Jan"),
        part(0..4),
        part(11..19),
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn mail_of(title: &str, text: &str) -> (String, String) {
        let notification = Notification {
            cluster: "orders".into(),
            title: title.into(),
            text: text.into(),
            ..Notification::test("w1", UNIX_EPOCH + Duration::from_secs(1_782_736_496))
        };
        let to = ["a@example.org", "b@example.org"].map(String::from);
        let mail = mail(&notification, "w@example.org", &to);
        let (head, body) = mail.split_once("\r\n\r\n").unwrap();
        (head.into(), body.into())
    }

    #[test]
    fn an_ascii_mail_is_readable_as_it_is() {
        let (head, body) = mail_of("orders: a failover\nwould not work", "No.\n.");
        let expected = "Date: 29 Jun 2026 12:34:56 +0000\r\n\
             From: pg-witness <w@example.org>\r\n\
             To: a@example.org,\r\n b@example.org\r\n\
             Subject: [pg-witness] orders: a failover\\nwould not work\r\n\
             Message-ID: <1782736496000.";
        assert!(head.starts_with(expected), "{head}");
        assert!(head.ends_with("Content-Transfer-Encoding: 7bit"));
        let expected = "No.\r\n.\r\n\r\nCluster: orders\r\nWitness: w1\r\n\
             Since: 2026-06-29T12:34:56.000Z\r\n";
        assert_eq!(body, expected);
    }

    #[test]
    fn mails_of_the_same_millisecond_have_different_message_ids() {
        use crate::api::notify::notification::NotificationEvent as Event;
        let id = |(event, sequence)| {
            let notification = Notification {
                event,
                sequence,
                ..Notification::test("w1", UNIX_EPOCH)
            };
            let mail = mail(&notification, "w@example.org", &[]);
            let id = mail.lines().find(|line| line.starts_with("Message-ID"));
            id.unwrap().to_owned()
        };
        for [first, second] in [
            [(Event::Failover, 1), (Event::Failover, 2)],
            [(Event::WritesDown, 0), (Event::WritesResumed, 0)],
        ] {
            assert_ne!(id(first), id(second));
        }
    }

    #[test]
    fn any_other_mail_is_encoded() {
        let decoded = |text: &str| String::from_utf8(BASE64.decode(text).unwrap()).unwrap();
        let (title, text) = ("\u{e9}".repeat(60), "\u{e9}".repeat(99));
        let (head, body) = mail_of(&title, &text);
        assert!(head.is_ascii() && body.is_ascii());
        assert!(
            head.lines()
                .chain(body.lines())
                .all(|line| line.len() <= 78)
        );
        assert!(decoded(&body.replace("\r\n", "")).starts_with(&text));
        let subject = head.split("Subject: ").nth(1).unwrap();
        let subject = subject.split("\r\nMessage-ID").next().unwrap();
        let words = subject.split("\r\n ").map(|word| {
            let word = word.strip_prefix("=?utf-8?B?").unwrap();
            decoded(word.strip_suffix("?=").unwrap())
        });
        assert_eq!(words.collect::<String>(), format!("[pg-witness] {title}"));
    }
}
