//! The SMTP client's state machine (RFC 5321): the relay's bytes in, the next step out. Pure.
//!
//! STARTTLS (RFC 3207) is never optional: if it is configured and not offered, nothing is sent. The
//! login is AUTH PLAIN or LOGIN (RFC 4954). A rejected recipient does not prevent delivery to the
//! others (RFC 5321, 4.5.3.1.10). The next attempt omits the recipients that already have the mail.

use std::net::IpAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::mail::mail;
use super::notification::{Delivery, Notification};
use crate::util::limits::{MAIL_CHECK_TIME_MAX, NOTIFY_ANSWER_BYTES_MAX, NOTIFY_TIME_MAX};
use crate::util::secret::Secret;
use crate::util::text::escaped;

/// Longest reply that is shown, in characters.
const REPLY_CHARS_MAX: usize = 160;

/// The next step.
#[derive(Debug, PartialEq, Eq)]
pub enum SmtpStep {
    /// Read, then call [`SmtpConversation::on_bytes`].
    Read,
    /// Send this.
    Send(Vec<u8>),
    /// Perform the TLS handshake, and give up if it fails.
    StartTls,
    /// Close the connection.
    End(Delivery),
}

/// Which command the next reply is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SmtpStage {
    /// No command has been sent; the relay's greeting is expected.
    Greeting,
    Ehlo,
    StartTls,
    /// No reply is expected; the TLS handshake is next.
    Handshake,
    AuthLogin,
    /// The user name of AUTH LOGIN.
    AuthUser,
    /// The last message of either mechanism.
    AuthPassword,
    From,
    /// The recipient of this index.
    To(usize),
    Data,
    Mail,
    Quit,
}

/// The SMTP session that delivers one mail to a relay.
pub struct SmtpConversation<'a> {
    from: &'a str,
    to: &'a [String],
    host: String,
    /// Whether STARTTLS is still to be done.
    needs_starttls: bool,
    login: Option<&'a (String, Secret)>,
    mail: Vec<u8>,
    stage: SmtpStage,
    received: Vec<u8>,
    to_send: Vec<u8>,
    /// The first reply that rejected a recipient permanently.
    refused: Option<String>,
    /// The first reply that deferred a recipient.
    deferred: Option<String>,
    /// The recipients that were accepted or permanently rejected, including in earlier attempts.
    settled: Vec<String>,
    /// Whether a recipient was accepted.
    has_recipient: bool,
    delivery: Option<Delivery>,
}

impl<'a> SmtpConversation<'a> {
    /// Returns a conversation that sends the notification in the format of [`super::mail`].
    pub fn new(notification: &Notification, from: &'a str, to: &'a [String]) -> Self {
        Self {
            from,
            to,
            mail: data(&mail(notification, from, to)),
            ..Self::without_mail(&notification.witness)
        }
    }

    /// Returns a conversation that ends after the login. `host` is the name of this host.
    pub fn without_mail(host: &str) -> Self {
        Self {
            from: "",
            to: &[],
            host: host.into(),
            needs_starttls: false,
            login: None,
            mail: Vec::new(),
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

    /// Sets our address on the connection. The greeting uses it if the host name is not fully
    /// qualified, because relays reject such a name (RFC 5321, 4.1.3 and 4.1.4).
    #[must_use]
    pub fn with_local_address(mut self, address: IpAddr) -> Self {
        if !is_fully_qualified(&self.host) {
            self.host = match address.to_canonical() {
                IpAddr::V4(address) => format!("[{address}]"),
                IpAddr::V6(address) => format!("[IPv6:{address}]"),
            };
        }
        self
    }

    /// Requires STARTTLS, a login, or both. A login without STARTTLS needs a connection with TLS.
    #[must_use]
    pub fn secured(mut self, starttls: bool, login: Option<&'a (String, Secret)>) -> Self {
        (self.needs_starttls, self.login) = (starttls, login);
        self
    }

    /// The next step.
    pub fn step(&mut self) -> SmtpStep {
        if self.stage == SmtpStage::Handshake {
            self.needs_starttls = false;
            self.greet();
            return SmtpStep::StartTls;
        }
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

    /// Returns the result if no reply has arrived in [`Self::reply_time_max`].
    pub fn timeout(&self, is_tls: bool) -> Delivery {
        let mut why = format!("not done within {} s", self.reply_time_max().as_secs());
        if self.stage == SmtpStage::Greeting && !is_tls {
            why += "; if the port begins with TLS, set tls to implicit";
        }
        Delivery::Failed(why)
    }

    /// Handles what was read.
    pub fn on_bytes(&mut self, bytes: &[u8]) {
        self.received.extend_from_slice(bytes);
        while self.delivery.is_none()
            && let Some((code, lines, length)) = reply(&self.received)
        {
            self.received.drain(..length);
            self.on_reply(code, &lines);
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

    /// Records the result, unless there already is one.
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

    fn greet(&mut self) {
        let line = format!("EHLO {}", self.host);
        self.command(SmtpStage::Ehlo, &line);
    }

    /// Continues after the reply to EHLO, whose `lines` list the relay's extensions.
    fn on_extensions(&mut self, lines: &[String]) {
        let offers = |extension: &str, parameter: Option<&str>| {
            lines.iter().any(|line| {
                let line = line.get(4..).unwrap_or_default().to_ascii_uppercase();
                let mut words = line.split([' ', '=']);
                words.next() == Some(extension)
                    && parameter.is_none_or(|it| words.any(|word| word == it))
            })
        };
        let failed = |why: &str| Delivery::Failed(why.into());
        match self.login {
            _ if self.needs_starttls && offers("STARTTLS", None) => {
                self.command(SmtpStage::StartTls, "STARTTLS");
            }
            _ if self.needs_starttls => {
                self.quit(failed("the relay does not offer STARTTLS; check its port"));
            }
            Some((user, password)) if offers("AUTH", Some("PLAIN")) => {
                let proof =
                    BASE64.encode([b"\0", user.as_bytes(), b"\0", password.expose()].concat());
                self.command(SmtpStage::AuthPassword, &format!("AUTH PLAIN {proof}"));
            }
            Some(_) if offers("AUTH", Some("LOGIN")) => {
                self.command(SmtpStage::AuthLogin, "AUTH LOGIN");
            }
            Some(_) => self.quit(failed("the relay offers neither AUTH PLAIN nor AUTH LOGIN")),
            None => self.begin_mail(),
        }
    }

    fn on_login_reply(&mut self, code: u16) {
        match (self.stage, code, self.login) {
            (SmtpStage::AuthLogin, 334, Some((user, _))) => {
                self.command(SmtpStage::AuthUser, &BASE64.encode(user));
            }
            (SmtpStage::AuthUser, 334, Some((_, password))) => {
                self.command(SmtpStage::AuthPassword, &BASE64.encode(password.expose()));
            }
            (SmtpStage::AuthPassword, 235, _) => self.begin_mail(),
            // The reply's text may repeat the password (S11). A reload can correct it, so we retry.
            _ => self.quit(Delivery::Failed(format!(
                "the relay rejects the login ({code}); check user and password_file"
            ))),
        }
    }

    fn begin_mail(&mut self) {
        if self.mail.is_empty() {
            return self.quit(Delivery::Accepted);
        }
        let line = format!("MAIL FROM:<{}>", self.from);
        self.command(SmtpStage::From, &line);
    }

    fn on_reply(&mut self, code: u16, lines: &[String]) {
        let text: String = lines.join(" ").chars().take(REPLY_CHARS_MAX).collect();
        let text = &*escaped(&text);
        match (self.stage, code) {
            (SmtpStage::Greeting, 200..300) => self.greet(),
            (SmtpStage::Ehlo, 200..300) => self.on_extensions(lines),
            (SmtpStage::StartTls, 220) => {
                // Anybody on the path may have appended replies in plain text.
                self.received.clear();
                self.stage = SmtpStage::Handshake;
            }
            (SmtpStage::StartTls, _) => self.quit(Delivery::Failed(text.into())),
            (SmtpStage::AuthLogin | SmtpStage::AuthUser | SmtpStage::AuthPassword, _) => {
                self.on_login_reply(code);
            }
            // A reload can correct this, so the mail is kept.
            (_, 530) => self.quit(Delivery::Failed(format!(
                "{text}; set tls, and user and password_file if the relay needs a login"
            ))),
            (SmtpStage::From, 200..300) => self.next_recipient(0),
            (SmtpStage::To(index), 200..300) => {
                self.has_recipient = true;
                self.settle(index);
            }
            // With 421 the relay closes the connection. 552 is an obsolete code for 452.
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

    /// Returns the result of the replies to the recipients, once the accepted ones have the mail.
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

/// Returns `true` for a valid domain name that is neither an address nor an installer's default.
fn is_fully_qualified(host: &str) -> bool {
    let is_label = |label: &str| {
        let is_valid = label
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b == b'-');
        is_valid && !label.is_empty() && label.trim_matches('-') == label
    };
    let top = host.rsplit_once('.').map(|(_, top)| top);
    let is_public =
        |top: &str| top.parse::<u64>().is_err() && !top.eq_ignore_ascii_case("localdomain");
    host.split('.').all(is_label) && top.is_some_and(is_public)
}

/// The first complete reply: its code, its lines, and its length in bytes. The code
/// is 0 if this is not SMTP.
fn reply(received: &[u8]) -> Option<(u16, Vec<String>, usize)> {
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
            return Some((code.unwrap_or(0), lines, length));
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
mod tests;
