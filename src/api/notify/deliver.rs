//! One attempt to notify a target: the socket I/O for `syslog`, `http` and `smtp`, and the command
//! of `on_change`. An attempt completes within [`limits::NOTIFY_TIME_MAX`], unless a relay takes
//! longer to check a mail, and never blocks the thread.

use std::ffi::OsStr;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};

use super::notification::{Delivery, Notification, NotificationEvent};
use super::smtp::{SmtpConversation, SmtpStep};
use super::{http, syslog};
use crate::config::{Channel, HttpFormat, HttpUrl, MailRelay, SHELL};
use crate::net::http::{BodyLimit, ClientRequest};
use crate::net::tls::{ALERT_RECORD, TlsError};
use crate::net::{Endpoint, Stream};
use crate::reactor::{self, Timer, within};
use crate::util::limits;
use crate::util::logging::utc;
use crate::util::secret::Secret;

/// Bytes read at once.
const READ_BYTES: usize = 2048;

/// How long to wait for the error that a datagram was refused.
const REFUSAL_TIME: Duration = Duration::from_millis(200);

/// How often to check whether a command has ended.
const COMMAND_PAUSE: Duration = Duration::from_millis(50);

/// The variables of our environment that a command inherits. The others may hold passwords.
const INHERITED_VARIABLES: [&str; 5] = ["PATH", "HOME", "LANG", "LC_ALL", "TZ"];

/// Returns the name of this host.
pub fn host_name() -> String {
    let names = rustix::system::uname();
    names.nodename().to_string_lossy().into_owned()
}

/// Sends a notification to a target; a mail to all its recipients but the `settled` ones.
pub async fn deliver(
    channel: &Channel,
    notification: &Notification,
    settled: &[String],
) -> Delivery {
    let limit = match channel {
        Channel::Smtp { .. } => limits::NOTIFY_TIME_MAX + limits::MAIL_CHECK_TIME_MAX,
        _ => limits::NOTIFY_TIME_MAX,
    };
    in_time(limit, async {
        match channel {
            Channel::Syslog { server, tcp } => {
                let message = syslog::message(notification, std::process::id());
                let is_test = notification.event == NotificationEvent::Test;
                match tcp {
                    true => send_over_tcp(server, &syslog::counted(&message), is_test).await,
                    false => send_over_udp(server, &message).await,
                }
            }
            Channel::Http {
                url, format, token, ..
            } => {
                let post = http::post(notification, *format, token.as_ref());
                let headers: Vec<_> = post.headers.iter().map(|it| (it.0, &*it.1)).collect();
                let post = ClientRequest {
                    method: "POST",
                    path: url.path.expose(),
                    headers: &headers,
                    token: post.token,
                    body: post.body.as_bytes(),
                };
                request(url, post, Some(*format)).await
            }
            Channel::Smtp { relay, from, to } => {
                let conversation = SmtpConversation::new(notification, from, to);
                mail(relay, conversation.without(settled)).await
            }
            Channel::Command(line) => run(line, notification).await,
        }
    })
    .await
}

/// Requests `alive_url`.
pub async fn request_alive_url(url: &HttpUrl) -> Delivery {
    let get = ClientRequest::get(url.path.expose());
    in_time(limits::NOTIFY_TIME_MAX, request(url, get, None)).await
}

/// Establishes TLS with a relay and logs in, without sending a mail.
///
/// # Errors
/// The text says why that failed.
pub async fn check_relay(relay: &MailRelay) -> Result<(), String> {
    let conversation = SmtpConversation::without_mail(&host_name());
    match in_time(limits::NOTIFY_TIME_MAX * 2, mail(relay, conversation)).await {
        Delivery::Accepted => Ok(()),
        Delivery::Refused(why) | Delivery::Failed(why) | Delivery::Partial { why, .. } => Err(why),
    }
}

async fn in_time(limit: Duration, attempt: impl Future<Output = io::Result<Delivery>>) -> Delivery {
    let done = within(limit, attempt).await;
    let done = done.unwrap_or_else(|| Err(too_late(limit)));
    done.unwrap_or_else(|error| Delivery::Failed(error.to_string()))
}

fn too_late(limit: Duration) -> io::Error {
    io::Error::other(format!("not done within {} s", limit.as_secs()))
}

fn no_address() -> io::Error {
    io::Error::other("the host name does not resolve to an address")
}

/// Sends a datagram. UDP has no acknowledgment; at most, the host reports that no server listens.
async fn send_over_udp(server: &Endpoint, message: &[u8]) -> io::Result<Delivery> {
    let addresses = reactor::resolve(&server.host, server.port).await?;
    let address = addresses.first().ok_or_else(no_address)?;
    let any = match address {
        SocketAddr::V4(_) => "0.0.0.0:0",
        SocketAddr::V6(_) => "[::]:0",
    };
    let socket = UdpSocket::bind(any)?;
    socket.set_nonblocking(true)?;
    socket.connect(address)?;
    socket.send(message)?;
    Timer::after(REFUSAL_TIME).await;
    match socket.take_error()? {
        Some(error) => Err(error),
        None => Ok(Delivery::Accepted),
    }
}

/// Sends a frame over TCP or TLS. Syslog has no replies, so we learn only when closing the
/// connection that the server is down or has rejected our certificate.
async fn send_over_tcp(server: &Endpoint, frame: &[u8], is_test: bool) -> io::Result<Delivery> {
    let stream = server.connect().await?;
    stream.write_all(frame).await?;
    if stream.is_tls() {
        return stream.close().await.map(|()| Delivery::Accepted);
    }
    let closed = within(limits::CLOSE_TIME_MAX, closes_with_tls_alert(stream)).await;
    Ok(match closed.unwrap_or(Ok(false)) {
        Err(error) => Delivery::Failed(format!("{error}; if the port uses TLS, write tls://")),
        Ok(has_alert) if has_alert || (is_test && expects_tls(server).await) => {
            Delivery::Failed("the server expects TLS; write tls://".into())
        }
        Ok(_) => Delivery::Accepted,
    })
}

/// Returns `true` if the server answers an empty connection with a TLS alert. rsyslog does so, whereas
/// it may discard plain text silently. A handshake would put binary data into a plain server's log.
async fn expects_tls(server: &Endpoint) -> bool {
    let attempts = async {
        for _ in 0..limits::SYSLOG_TLS_CHECKS {
            if let Ok(stream) = server.connect().await
                && matches!(closes_with_tls_alert(stream).await, Ok(true))
            {
                return true;
            }
        }
        false
    };
    within(limits::SYSLOG_TLS_CHECK_TIME_MAX, attempts).await == Some(true)
}

/// Closes a plain connection, and returns `true` if the server replies with a TLS alert.
async fn closes_with_tls_alert(stream: Stream) -> io::Result<bool> {
    let mut first = [0];
    stream.finish().await;
    stream.read(&mut first).await?;
    if first == [ALERT_RECORD] {
        return Ok(true);
    }
    stream.drain().await.map(|()| false)
}

/// Sends a request. `format` is that of its body.
async fn request(
    url: &HttpUrl,
    request: ClientRequest<'_>,
    format: Option<HttpFormat>,
) -> io::Result<Delivery> {
    let (stream, server) = (connect(url).await?, &url.server);
    let limit = BodyLimit::Excerpt(limits::NOTIFY_ANSWER_BYTES_MAX);
    let response = match &url.proxy {
        Some(proxy) => proxy.exchange(request, &stream, server, limit).await?,
        None => request.exchange(&stream, server, limit).await?,
    };
    let _ = stream.close().await;
    Ok(match &url.proxy {
        Some(proxy) if !stream.is_tls() => http::forwarded_delivery(&response, &proxy.server),
        _ => http::delivery(&response, format),
    })
}

async fn connect(url: &HttpUrl) -> io::Result<Stream> {
    match &url.proxy {
        Some(proxy) => proxy.connect(&url.server).await,
        None => url.server.connect().await,
    }
}

async fn mail(relay: &MailRelay, conversation: SmtpConversation<'_>) -> io::Result<Delivery> {
    let stream = relay.server.connect().await?;
    let mut conversation = conversation
        .secured(relay.starttls.is_some(), relay.login.as_ref())
        .with_local_address(stream.socket().local_addr()?.ip());
    let mut buffer = [0; READ_BYTES];
    loop {
        match conversation.step() {
            SmtpStep::Send(bytes) => {
                if stream.write_all(&bytes).await.is_err() {
                    conversation.on_end();
                }
            }
            SmtpStep::Read => {
                let limit = conversation.reply_time_max();
                let read = within(limit, stream.read(&mut buffer)).await;
                let Some(read) = read else {
                    return Ok(conversation.timeout(stream.is_tls()));
                };
                match read {
                    Err(error) if TlsError::cause_of(&error).is_some() => return Err(error),
                    Ok(0) | Err(_) => conversation.on_end(),
                    Ok(count) => conversation.on_bytes(buffer.get(..count).unwrap_or_default()),
                }
            }
            SmtpStep::StartTls => {
                let tls = relay.starttls.clone().unwrap_or_default();
                stream.start_tls(&tls, &relay.server.host).await?;
            }
            SmtpStep::End(delivery) => {
                let _ = stream.close().await;
                return Ok(delivery);
            }
        }
    }
}

/// A command. Dropping it kills it and the processes that it has started.
struct RunningCommand(Option<Child>);

impl RunningCommand {
    /// The result, once it has ended.
    fn result(&mut self) -> io::Result<Option<Delivery>> {
        let Some(child) = &mut self.0 else {
            return Ok(None);
        };
        let Some(status) = child.try_wait()? else {
            return Ok(None);
        };
        self.0 = None;
        Ok(Some(match status.success() {
            true => Delivery::Accepted,
            false => Delivery::Failed(status.to_string()),
        }))
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        let Some(mut child) = self.0.take() else {
            return;
        };
        let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
        // Reap the child, so that no zombie remains. This may block for a while.
        smol::unblock(move || child.wait()).detach();
    }
}

/// Runs a command. The notification is passed in environment variables, because on the command line
/// its text could be executed.
async fn run(line: &Secret, notification: &Notification) -> io::Result<Delivery> {
    let inherited = INHERITED_VARIABLES.iter();
    let inherited = inherited.filter_map(|name| Some((*name, std::env::var_os(name)?)));
    let mut command = Command::new(SHELL);
    command
        .arg("-c")
        .arg(OsStr::from_bytes(line.expose()))
        .env_clear()
        .envs(inherited)
        .env("NOTIFY_EVENT", notification.event.as_str())
        .env("NOTIFY_ALARM", &notification.alarm)
        .env("NOTIFY_CLUSTER", &notification.cluster)
        .env("NOTIFY_WITNESS", &notification.witness)
        .env("NOTIFY_TITLE", &notification.title)
        .env("NOTIFY_TEXT", &notification.text)
        .env("NOTIFY_SINCE", utc(notification.since))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::inherit())
        .process_group(0);
    // The shell's binary may be on a slow disk. A command that starts after the timeout is killed.
    let spawn = move || Ok::<_, io::Error>(RunningCommand(Some(command.spawn()?)));
    let mut running = smol::unblock(spawn).await?;
    loop {
        if let Some(delivery) = running.result()? {
            return Ok(delivery);
        }
        Timer::after(COMMAND_PAUSE).await;
    }
}
