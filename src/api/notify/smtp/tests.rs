use std::assert_matches;
use std::time::UNIX_EPOCH;

use super::*;

fn notification() -> Notification {
    Notification::test("w1", UNIX_EPOCH)
}

/// Returns our reply to each of a relay's lines, and the result.
fn conversation(lines: &[&str]) -> (Vec<String>, Option<Delivery>) {
    let to = ["a@example.org", "b@example.org"].map(String::from);
    play(
        SmtpConversation::new(&notification(), "w@example.org", &to)
            .with_local_address([10, 0, 3, 9].into()),
        lines,
    )
}

#[test]
fn greeting_has_the_qualified_host_name_or_the_address_of_the_connection() {
    for (host, address, expected) in [
        ("w1.example.org", "10.0.3.9", "EHLO w1.example.org"),
        ("w1", "10.0.3.9", "EHLO [10.0.3.9]"),
        ("w1", "fd00::9", "EHLO [IPv6:fd00::9]"),
        ("w1", "::ffff:10.0.3.9", "EHLO [10.0.3.9]"),
        ("w1.", "10.0.3.9", "EHLO [10.0.3.9]"),
        ("10.0.3.8", "10.0.3.9", "EHLO [10.0.3.9]"),
        ("localhost.localdomain", "10.0.3.9", "EHLO [10.0.3.9]"),
        ("w1.example.org\r\nQUIT", "10.0.3.9", "EHLO [10.0.3.9]"),
    ] {
        let conversation = SmtpConversation::without_mail(host);
        let conversation = conversation.with_local_address(address.parse().unwrap());
        assert_eq!(play(conversation, &["220 hi"]).0, [expected], "{host}");
    }
}

fn play(mut conversation: SmtpConversation<'_>, lines: &[&str]) -> (Vec<String>, Option<Delivery>) {
    let (mut sent, mut lines) = (Vec::new(), lines.iter());
    loop {
        match conversation.step() {
            SmtpStep::Read => match lines.next() {
                // Deliver the line in parts, as a network may.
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
            SmtpStep::StartTls => sent.push("(TLS)".into()),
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
        "EHLO [10.0.3.9]",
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
fn reply_code_decides_whether_to_retry() {
    let refused = |why: &str| Some(Delivery::Refused(why.into()));
    let failed = |why: &str| Some(Delivery::Failed(why.into()));
    let ok = "250 ok";
    for (lines, expected) in [
        (&["554 no"][..], refused("554 no")),
        (&["421 busy"], failed("421 busy")),
        (&["SSH-2.0-OpenSSH"], failed("SSH-2.0-OpenSSH")),
        (
            &["220 hi", ok, "530 TLS first"],
            failed("530 TLS first; set tls, and user and password_file if the relay needs a login"),
        ),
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
fn deferred_recipient_does_not_block_the_others() {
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
    // The relay may take longer to check the mail than to reply to other commands.
    assert_eq!(conversation.reply_time_max(), MAIL_CHECK_TIME_MAX);
    conversation.on_bytes(b"250 queued\r\n");
    assert_matches!(conversation.step(), SmtpStep::Send(_));
    // The reply to QUIT does not affect the result.
    conversation.on_end();
    assert_eq!(conversation.step(), SmtpStep::End(Delivery::Accepted));
}

#[test]
fn oversized_reply_fails_the_attempt() {
    let to = [String::new()];
    let mut conversation = SmtpConversation::new(&notification(), "", &to);
    conversation.on_bytes(&[b'a'; NOTIFY_ANSWER_BYTES_MAX + 1]);
    conversation.on_end();
    let why = "the reply is not SMTP".to_owned();
    assert_eq!(conversation.step(), SmtpStep::End(Delivery::Failed(why)));
}

#[test]
fn leading_dots_are_doubled() {
    let sent = String::from_utf8(data("a: b\r\n\r\nNo.\r\n.\r\n..b\r\n")).unwrap();
    assert_eq!(sent, "a: b\r\n\r\nNo.\r\n..\r\n...b\r\n.\r\n");
}

#[test]
fn password_is_sent_only_after_starttls() {
    const OFFER: &str = "250-mail\r\n250-AUTH PLAIN\r\n250 starttls";
    let login = ("u".to_owned(), Secret::verbatim("p"));
    let failed = |why: &str| Delivery::Failed(why.into());
    for (lines, commands, expected) in [
        (
            &[
                OFFER,
                "220 go",
                "250-mail\r\n250 AUTH LOGIN PLAIN",
                "235 ok",
            ][..],
            "STARTTLS, (TLS), EHLO w.example, AUTH PLAIN AHUAcA==, QUIT",
            Delivery::Accepted,
        ),
        (
            &[
                OFFER,
                "220 go",
                "250-mail\r\n250 AUTH=LOGIN",
                "334 U",
                "334 P",
                "235 ok",
            ],
            "STARTTLS, (TLS), EHLO w.example, AUTH LOGIN, dQ==, cA==, QUIT",
            Delivery::Accepted,
        ),
        (
            &[
                OFFER,
                "220 go",
                "250-mail\r\n250 AUTH PLAIN",
                "535 no AHUAcA==",
            ],
            "STARTTLS, (TLS), EHLO w.example, AUTH PLAIN AHUAcA==, QUIT",
            failed("the relay rejects the login (535); check user and password_file"),
        ),
        (
            &[OFFER, "220 go", "250-mail\r\n250 AUTH XOAUTH2"],
            "STARTTLS, (TLS), EHLO w.example, QUIT",
            failed("the relay offers neither AUTH PLAIN nor AUTH LOGIN"),
        ),
        (
            &["250-mail\r\n250 AUTH PLAIN"],
            "QUIT",
            failed("the relay does not offer STARTTLS; check its port"),
        ),
        (&[OFFER, "554 no"], "STARTTLS, QUIT", failed("554 no")),
    ] {
        let conversation = SmtpConversation::without_mail("w.example");
        let lines = [&["220 hi"], lines].concat();
        let (sent, delivery) = play(conversation.secured(true, Some(&login)), &lines);
        assert_eq!(
            (sent[1..].join(", "), delivery),
            (commands.into(), Some(expected))
        );
    }
}

#[test]
fn plain_text_after_the_consent_to_starttls_is_discarded() {
    let mut conversation = SmtpConversation::without_mail("w").secured(true, None);
    for reply in ["220 hi\r\n", "250-mail\r\n250 STARTTLS\r\n"] {
        conversation.on_bytes(reply.as_bytes());
        assert_matches!(conversation.step(), SmtpStep::Send(_));
    }
    conversation.on_bytes(b"220 go\r\n250 injected\r\n");
    assert_eq!(conversation.step(), SmtpStep::StartTls);
    assert_matches!(conversation.step(), SmtpStep::Send(_));
    assert_eq!(conversation.step(), SmtpStep::Read);
}
