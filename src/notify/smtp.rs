//! The conversation that hands a mail to a relay (RFC 5321): its bytes in, the next step out.
//! Pure.
//!
//! Without TLS and without login. A recipient that is refused keeps the mail from no other one
//! (RFC 5321, 4.5.3.1.10). The next attempt leaves out those who have it.

use std::time::Duration;

use super::mail::mail;
use super::notification::{Delivery, Notification};
use crate::limits::{MAIL_CHECK_TIME_MAX, NOTIFY_ANSWER_BYTES_MAX, NOTIFY_TIME_MAX};
use crate::text::escaped;

/// Longest reply that is shown, in characters.
const REPLY_CHARS_MAX: usize = 160;

/// The next step.
#[derive(Debug, PartialEq, Eq)]
pub enum SmtpStep {
    /// Read, then call [`SmtpConversation::on_bytes`].
    Read,
    /// Send this.
    Send(Vec<u8>),
    /// Close the connection.
    End(Delivery),
}

/// Which command the next reply is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SmtpStage {
    /// None yet: the relay begins.
    Greeting,
    Ehlo,
    From,
    /// The recipient of this index.
    To(usize),
    Data,
    Mail,
    Quit,
}

/// One mail on its way to a relay.
pub struct SmtpConversation<'a> {
    from: &'a str,
    to: &'a [String],
    host: String,
    mail: Vec<u8>,
    stage: SmtpStage,
    received: Vec<u8>,
    to_send: Vec<u8>,
    /// The first reply that refused a recipient for good.
    refused: Option<String>,
    /// The first reply that put a recipient off.
    deferred: Option<String>,
    /// The recipients that were accepted or refused for good, also in earlier attempts.
    settled: Vec<String>,
    /// Whether a recipient was accepted.
    has_recipient: bool,
    delivery: Option<Delivery>,
}

impl<'a> SmtpConversation<'a> {
    /// A mail in the format of [`super::mail`].
    pub fn new(notification: &Notification, from: &'a str, to: &'a [String]) -> Self {
        let host = &notification.witness;
        let label = |b: u8| b.is_ascii_alphanumeric() || b"-.".contains(&b);
        // Relays refuse a name without a domain, and accept an address (RFC 5321, 4.1.3).
        let is_domain = host.contains('.') && host.bytes().all(label);
        Self {
            from,
            to,
            host: if is_domain { host } else { "[127.0.0.1]" }.into(),
            mail: data(&mail(notification, from, to)),
            stage: SmtpStage::Greeting,
            received: Vec::new(),
            to_send: Vec::new(),
            refused: None,
            deferred: None,
            settled: Vec::new(),
            has_recipient: false,
            delivery: None,
        }
    }

    /// Leaves out the recipients that earlier attempts have settled.
    #[must_use]
    pub fn without(mut self, settled: &[String]) -> Self {
        self.settled = settled.to_vec();
        self
    }

    /// The next step.
    pub fn step(&mut self) -> SmtpStep {
        if !self.to_send.is_empty() {
            return SmtpStep::Send(std::mem::take(&mut self.to_send));
        }
        match &self.delivery {
            Some(delivery) => SmtpStep::End(delivery.clone()),
            None => SmtpStep::Read,
        }
    }

    /// How long to wait for the next reply.
    pub fn reply_time_max(&self) -> Duration {
        match self.stage {
            SmtpStage::Mail => MAIL_CHECK_TIME_MAX,
            _ => NOTIFY_TIME_MAX,
        }
    }

    /// Handles what was read.
    pub fn on_bytes(&mut self, bytes: &[u8]) {
        self.received.extend_from_slice(bytes);
        while self.delivery.is_none()
            && let Some((code, text, length)) = reply(&self.received)
        {
            self.received.drain(..length);
            self.on_reply(code, &text);
        }
        if self.received.len() > NOTIFY_ANSWER_BYTES_MAX {
            self.end(Delivery::Failed("the reply is not SMTP".into()));
        }
    }

    /// The relay closed the connection, or it broke.
    pub fn on_end(&mut self) {
        let why = "the relay closed the connection before it accepted the mail";
        self.end(Delivery::Failed(why.into()));
    }

    /// The first result counts.
    fn end(&mut self, delivery: Delivery) {
        self.delivery.get_or_insert(delivery);
    }

    fn command(&mut self, stage: SmtpStage, line: &str) {
        self.stage = stage;
        self.to_send.extend_from_slice(line.as_bytes());
        self.to_send.extend_from_slice(b"\r\n");
    }

    fn quit(&mut self, delivery: Delivery) {
        self.command(SmtpStage::Quit, "QUIT");
        self.end(delivery);
    }

    fn on_reply(&mut self, code: u16, text: &str) {
        match (self.stage, code) {
            (SmtpStage::Greeting, 200..300) => {
                let line = format!("EHLO {}", self.host);
                self.command(SmtpStage::Ehlo, &line);
            }
            (SmtpStage::Ehlo, 200..300) => {
                let line = format!("MAIL FROM:<{}>", self.from);
                self.command(SmtpStage::From, &line);
            }
            (SmtpStage::From, 200..300) => self.next_recipient(0),
            (SmtpStage::To(index), 200..300) => {
                self.has_recipient = true;
                self.settle(index);
            }
            // With 421 the relay closes the connection. 552 is an old word for 452.
            (SmtpStage::To(index), 400..500 | 552) if code != 421 => {
                self.deferred.get_or_insert_with(|| text.to_owned());
                self.next_recipient(index.saturating_add(1));
            }
            (SmtpStage::To(index), 500..600) => {
                self.refused.get_or_insert_with(|| text.to_owned());
                self.settle(index);
            }
            (SmtpStage::Data, 300..400) => {
                self.stage = SmtpStage::Mail;
                self.to_send.extend_from_slice(&self.mail);
            }
            (SmtpStage::Mail, 200..300) => self.quit(self.result()),
            (_, 500..600) => self.quit(Delivery::Refused(text.into())),
            _ => self.quit(Delivery::Failed(text.into())),
        }
    }

    fn settle(&mut self, index: usize) {
        self.settled.extend(self.to.get(index).cloned());
        self.next_recipient(index.saturating_add(1));
    }

    /// Sends the first recipient from this index on that is not settled; after the last one, begins the
    /// mail.
    fn next_recipient(&mut self, index: usize) {
        let mut rest = self.to.iter().enumerate().skip(index);
        match rest.find(|(_, to)| !self.settled.contains(to)) {
            Some((index, to)) => self.command(SmtpStage::To(index), &format!("RCPT TO:<{to}>")),
            None if self.has_recipient => self.command(SmtpStage::Data, "DATA"),
            None => self.quit(self.result()),
        }
    }

    /// What the replies to the recipients come to, once the accepted ones have the mail.
    fn result(&self) -> Delivery {
        let mut why = String::from(if self.has_recipient {
            "some recipients: "
        } else {
            ""
        });
        why.extend(self.deferred.as_deref());
        if let Some(refused) = &self.refused {
            why.extend(self.deferred.is_some().then_some("; "));
            why.push_str(refused);
        }
        match (&self.deferred, &self.refused) {
            (None, None) => Delivery::Accepted,
            (None, Some(_)) => Delivery::Refused(why),
            (Some(_), _) if self.has_recipient => {
                let settled = self.settled.clone();
                Delivery::Partial { settled, why }
            }
            (Some(_), _) => Delivery::Failed(why),
        }
    }
}

/// The first complete reply: its code, its text for the log, and its length in bytes. The code
/// is 0 if this is not SMTP.
fn reply(received: &[u8]) -> Option<(u16, String, usize)> {
    let mut length = 0_usize;
    let mut lines = Vec::new();
    for line in received.split_inclusive(|b| *b == b'\n') {
        if !line.ends_with(b"\n") {
            return None;
        }
        length = length.saturating_add(line.len());
        let line = String::from_utf8_lossy(line);
        lines.push(line.trim_end().to_owned());
        let code = line.get(..3).and_then(|code| code.parse().ok());
        // `250-...` continues, `250 ...` is the last line.
        if code.is_none() || line.get(3..4) != Some("-") {
            let text: String = lines.join(" ").chars().take(REPLY_CHARS_MAX).collect();
            return Some((code.unwrap_or(0), escaped(&text), length));
        }
    }
    None
}

/// The mail as `DATA` transmits it: a dot at the beginning of a line is doubled, and a single
/// one is the end (RFC 5321, 4.5.2).
fn data(mail: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(mail.len());
    for line in mail.split_inclusive("\r\n") {
        if line.starts_with('.') {
            bytes.push(b'.');
        }
        bytes.extend_from_slice(line.as_bytes());
    }
    bytes.extend_from_slice(b".\r\n");
    bytes
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    fn notification() -> Notification {
        Notification::test("w1", UNIX_EPOCH)
    }

    /// What we send in reply to each of a relay's lines, and the result.
    fn conversation(lines: &[&str]) -> (Vec<String>, Option<Delivery>) {
        let to = ["a@example.org", "b@example.org"].map(String::from);
        let mut conversation = SmtpConversation::new(&notification(), "w@example.org", &to);
        let (mut sent, mut lines) = (Vec::new(), lines.iter());
        loop {
            match conversation.step() {
                SmtpStep::Read => match lines.next() {
                    // In parts, as from a network.
                    Some(line) => {
                        let (first, rest) = line.split_at(line.len() / 2);
                        conversation.on_bytes(first.as_bytes());
                        conversation.on_bytes(format!("{rest}\r\n").as_bytes());
                    }
                    None => return (sent, None),
                },
                SmtpStep::Send(bytes) => {
                    let text = String::from_utf8(bytes).unwrap();
                    sent.push(text.lines().next().unwrap().to_owned());
                }
                SmtpStep::End(delivery) => return (sent, Some(delivery)),
            }
        }
    }

    #[test]
    fn a_relay_accepts_the_mail() {
        let lines = [
            "220-mail.example.org\r\n220 ready",
            "250-mail.example.org\r\n250-PIPELINING\r\n250 8BITMIME",
            "250 2.1.0 Ok",
            "250 2.1.5 Ok",
            "251 forwarded",
            "354 End data with <CR><LF>.<CR><LF>",
            "250 2.0.0 Ok: queued",
        ];
        let (sent, delivery) = conversation(&lines);
        assert_eq!(delivery, Some(Delivery::Accepted));
        let expected = [
            "EHLO [127.0.0.1]",
            "MAIL FROM:<w@example.org>",
            "RCPT TO:<a@example.org>",
            "RCPT TO:<b@example.org>",
            "DATA",
            "Date: 1 Jan 1970 00:00:00 +0000",
            "QUIT",
        ];
        assert_eq!(sent, expected);
        for count in 0..lines.len() {
            assert_eq!(conversation(&lines[..count]).1, None, "{count}");
        }
    }

    #[test]
    fn a_reply_says_whether_to_try_again() {
        let refused = |why: &str| Some(Delivery::Refused(why.into()));
        let failed = |why: &str| Some(Delivery::Failed(why.into()));
        let ok = "250 ok";
        for (lines, expected) in [
            (&["554 no"][..], refused("554 no")),
            (&["421 busy"], failed("421 busy")),
            (&["SSH-2.0-OpenSSH"], failed("SSH-2.0-OpenSSH")),
            (&["220 hi", ok, "530 TLS first"], refused("530 TLS first")),
            (
                &["220 hi", ok, ok, "450 later", "452 full"],
                failed("450 later"),
            ),
            (
                &["220 hi", ok, ok, "550 no", "452 full"],
                failed("452 full; 550 no"),
            ),
            (&["220 hi", ok, ok, ok, "421 bye"], failed("421 bye")),
            (
                &["220 hi", ok, ok, "452 full", ok, "354 go", "451 no"],
                failed("451 no"),
            ),
            (&["220 hi", ok, ok, "550 no", "550 nor"], refused("550 no")),
            (
                &["220 hi", ok, ok, "550 no", ok, "354 go", ok],
                refused("some recipients: 550 no"),
            ),
            (
                &["220 hi", ok, ok, ok, ok, "354 go", "451 full"],
                failed("451 full"),
            ),
        ] {
            assert_eq!(conversation(lines).1, expected, "{lines:?}");
        }
    }

    #[test]
    fn a_recipient_that_is_put_off_keeps_the_mail_from_no_other() {
        let ok = "250 ok";
        for (first, second, has_it, why) in [
            (ok, "452 too many", "a@example.org", "452 too many"),
            (ok, "552 too many", "a@example.org", "552 too many"),
            ("450 later", ok, "b@example.org", "450 later"),
        ] {
            let (_, delivery) = conversation(&["220 hi", ok, ok, first, second, "354 go", ok]);
            let (settled, why) = (vec![has_it.into()], format!("some recipients: {why}"));
            assert_eq!(delivery, Some(Delivery::Partial { settled, why }));
        }
    }

    #[test]
    fn a_mail_that_the_relay_has_is_not_sent_again() {
        let to = ["a@example.org".to_owned()];
        let mut conversation = SmtpConversation::new(&notification(), "w@example.org", &to);
        for line in ["220 hi", "250 ok", "250 ok", "250 ok", "354 go"] {
            assert_eq!(conversation.reply_time_max(), NOTIFY_TIME_MAX, "{line}");
            conversation.on_bytes(format!("{line}\r\n").as_bytes());
        }
        // It may check it for longer than it may take to say hello.
        assert_eq!(conversation.reply_time_max(), MAIL_CHECK_TIME_MAX);
        conversation.on_bytes(b"250 queued\r\n");
        assert!(matches!(conversation.step(), SmtpStep::Send(_)));
        // The farewell no longer matters.
        conversation.on_end();
        assert_eq!(conversation.step(), SmtpStep::End(Delivery::Accepted));
    }

    #[test]
    fn an_endless_reply_is_given_up() {
        let to = [String::new()];
        let mut conversation = SmtpConversation::new(&notification(), "", &to);
        conversation.on_bytes(&[b'a'; NOTIFY_ANSWER_BYTES_MAX + 1]);
        conversation.on_end();
        let why = "the reply is not SMTP".to_owned();
        assert_eq!(conversation.step(), SmtpStep::End(Delivery::Failed(why)));
    }

    #[test]
    fn no_line_of_a_mail_ends_it() {
        let sent = String::from_utf8(data("a: b\r\n\r\nNo.\r\n.\r\n..b\r\n")).unwrap();
        assert_eq!(sent, "a: b\r\n\r\nNo.\r\n..\r\n...b\r\n.\r\n");
    }
}
