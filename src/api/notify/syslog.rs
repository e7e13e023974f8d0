//! A notification as a syslog message (RFC 5424); over TCP with octet counting (RFC 6587,
//! 3.4.1). Pure.

use super::notification::{Notification, NotificationEvent};
use crate::util::logging::utc;
use crate::util::text::escaped;

/// `daemon`
const FACILITY: u8 = 3;

/// Longest message, in bytes: what every receiver should accept (RFC 5424, 6.1).
const MESSAGE_BYTES_MAX: usize = 2048;

/// Longest name of a host, in bytes (RFC 5424, 6.2.4).
const HOST_BYTES_MAX: usize = 255;

/// The message. `process` is the ID of this process.
pub fn message(notification: &Notification, process: u32) -> Vec<u8> {
    let severity = match notification.event {
        NotificationEvent::WritesDown => 2,
        _ if notification.is_warning() => 4,
        _ => 5,
    };
    let mut host: String = notification.witness.clone();
    host.retain(|c| c.is_ascii_graphic());
    host.truncate(HOST_BYTES_MAX);
    let mut text = format!(
        "<{}>1 {} {} pg-witness {process} {} - {}. {}",
        FACILITY * 8 + severity,
        utc(notification.at),
        if host.is_empty() { "-" } else { &host },
        notification.event.as_str(),
        escaped(&notification.title),
        escaped(&notification.text),
    );
    text.truncate(text.floor_char_boundary(MESSAGE_BYTES_MAX));
    text.into_bytes()
}

/// The message with its length in front, for TCP.
pub fn counted(message: &[u8]) -> Vec<u8> {
    let mut frame = format!("{} ", message.len()).into_bytes();
    frame.extend_from_slice(message);
    frame
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn a_message_is_one_line_of_bounded_length() {
        let mut notification = Notification {
            event: NotificationEvent::FailoverImpossible,
            title: "orders: a failover would not work".into(),
            text: "No. pg2 is \u{e9}\n<0>away.".into(),
            ..Notification::test("my witness", UNIX_EPOCH)
        };
        let sent = message(&notification, 42);
        let expected = "<28>1 1970-01-01T00:00:00.000Z mywitness pg-witness 42 \
                        failover-impossible - orders: a failover would not work. No. pg2 is \
                        \u{e9}\\n<0>away.";
        assert_eq!(String::from_utf8(sent.clone()).unwrap(), expected);
        let length = sent.len().to_string();
        assert!(counted(&sent).starts_with(format!("{length} <28>1 ").as_bytes()));
        notification.text = "\u{e9}".repeat(MESSAGE_BYTES_MAX);
        notification.witness = " ".into();
        let sent = String::from_utf8(message(&notification, 42)).unwrap();
        assert!((MESSAGE_BYTES_MAX - 1..=MESSAGE_BYTES_MAX).contains(&sent.len()));
        assert!(sent.contains("Z - pg-witness"));
    }
}
