//! The stream of changes that Patroni keeps its view of the cluster by: a response without an
//! end, in chunks, each a message.

use std::io;

use pysyncobj::ids::LogIndex;

use super::request::KeyRange;
use super::response;
use super::response_memory::hold_response;
use super::service::Etcd3Service;
use crate::net::Stream;
use crate::reactor::within;
use crate::util::limits::ETCD3_RESPONSE_TIME_MAX;

const HEAD: &str = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n\
    Transfer-Encoding: chunked\r\n\r\n";

/// Tells every change of `keys` from entry `from` on, once and in order, until the client
/// leaves. If some are no longer known it says so, and ends: the client then reads all keys
/// anew.
///
/// # Errors
/// The client has left, or does not read, or too many others do not.
pub async fn serve(
    service: &Etcd3Service,
    stream: &Stream,
    keys: &KeyRange,
    from: Option<LogIndex>,
) -> io::Result<()> {
    let _counted = Counted::new(service);
    send(stream, HEAD.into()).await?;
    if let Some(header) = service.fenced_header(Some(keys)) {
        // Nothing changes until a reset, and Patroni's copy is valid only while the watch lasts.
        let created = response::watch_created(header);
        send(stream, chunk(&format!("{created}\n"))).await?;
        return left(stream).await;
    }
    let mut next = from;
    let mut is_new = true;
    let mut opened = None;
    loop {
        let changed = service.member.store_changes();
        let Ok(messages) = service.view(|view| {
            let header = service.header(&view);
            let created = is_new.then(|| response::watch_created(header));
            let mut begin = next.unwrap_or(view.applied.next());
            // The client has read the store at this revision. After a snapshot the change itself is
            // not here.
            if is_new && begin == view.applied && view.recent.since(begin).is_none() {
                begin = begin.next();
            }
            next = Some(view.applied.next().max(begin));
            // A log that was opened again may begin anew: its changes would pass for told ones.
            let is_same_log = *opened.get_or_insert(view.reopened) == view.reopened;
            let Some(changes) = view.recent.since(begin).filter(|_| is_same_log) else {
                return (created, Some(response::watch_canceled(header)), true);
            };
            let mut changes = changes
                .filter(|change| change.key.as_str().is_some_and(|key| keys.contains(key)))
                .map(|change| (change.index, &change.key, change.stored.as_ref()))
                .peekable();
            let has_changed = changes.peek().is_some();
            let events = has_changed.then(|| response::watch_events(header, changes));
            (created, events, false)
        }) else {
            // It follows its cluster no longer. Patroni asks elsewhere, or again.
            return send(stream, chunk("")).await;
        };
        is_new = false;
        let (created, events, ends) = messages;
        let messages = [created, events].into_iter().flatten();
        for text in messages.map(|message| chunk(&format!("{message}\n"))) {
            send(stream, text).await?;
        }
        if ends {
            return send(stream, chunk("")).await;
        }
        smol::future::or(
            async {
                changed.await;
                Ok(())
            },
            left(stream),
        )
        .await?;
    }
}

/// A client that the status counts among those that follow.
struct Counted<'a>(&'a Etcd3Service);

impl<'a> Counted<'a> {
    fn new(service: &'a Etcd3Service) -> Self {
        service.member.count_clients(|counts| counts.watches += 1);
        Self(service)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.member.count_clients(|counts| counts.watches -= 1);
    }
}

/// Resolves with an error once the client has left. What it sends means nothing here.
async fn left(stream: &Stream) -> io::Result<()> {
    stream.drain().await?;
    Err(io::ErrorKind::ConnectionAborted.into())
}

fn chunk(text: &str) -> String {
    format!("{:x}\r\n{text}\r\n", text.len())
}

async fn send(stream: &Stream, text: String) -> io::Result<()> {
    let mut memory = hold_response();
    if !memory.resize(text.len()) {
        return Err(io::ErrorKind::OutOfMemory.into());
    }
    let sent = within(ETCD3_RESPONSE_TIME_MAX, stream.write_all(text.as_bytes())).await;
    sent.unwrap_or(Err(io::ErrorKind::TimedOut.into()))
}
