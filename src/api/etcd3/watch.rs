//! The stream of changes with which Patroni updates its view of the cluster: an unending chunked
//! response, with one message in each chunk.

use std::io;

use pysyncobj::ids::LogIndex;

use super::request::KeyRange;
use super::response;
use super::response_memory::hold_response;
use super::service::Etcd3Service;
use crate::interventions::Wakes;
use crate::kv::Record;
use crate::net::Stream;
use crate::reactor::{before, within};
use crate::seal::Shown;
use crate::util::limits::ETCD3_RESPONSE_TIME_MAX;

const HEAD: &str = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n\
    Transfer-Encoding: chunked\r\n\r\n";

/// Sends every change of `keys` from entry `from` on, once and in order, until the client
/// disconnects. If some changes are no longer available, the watch is canceled, and the client then
/// reads all keys again.
///
/// # Errors
/// The client has disconnected or does not read, or unread responses exceed the memory limit.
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
    let (mut opened, mut wakes) = (None, Wakes::default());
    loop {
        let changed = service.member.store_changes();
        service.observe_seals();
        let Ok(messages) = service.view(|view| {
            let header = service.header(&view);
            let created = is_new.then(|| response::watch_created(header));
            let mut begin = next.unwrap_or(view.applied.next());
            // The client has read the store at this revision. After a snapshot the change itself is
            // unavailable.
            if is_new && begin == view.applied && view.recent.since(begin).is_none() {
                begin = begin.next();
            }
            next = Some(view.applied.next().max(begin));
            // A reopened log may reuse indices, so its changes would be mistaken for ones already
            // sent.
            let is_same_log = *opened.get_or_insert(view.reopened) == view.reopened;
            let Some(changes) = view.recent.since(begin).filter(|_| is_same_log) else {
                return (
                    [created, Some(response::watch_canceled(header)), None],
                    true,
                );
            };
            let mut changes = changes
                .filter_map(|change| {
                    let key = change.key.as_str().filter(|key| keys.contains(key))?;
                    let stored = change.stored.as_ref();
                    let shown = match view.seal.show(key, stored.map(Record), keys.start()) {
                        Shown::Stored => stored,
                        Shown::Absent => None,
                        // The client keeps the value that it has.
                        Shown::Retained(_) | Shown::Unknown => return None,
                    };
                    Some((change.index, &change.key, shown))
                })
                .peekable();
            let has_changed = changes.peek().is_some();
            let events = has_changed.then(|| response::watch_events(header, changes));
            let wake = service.wake_message(&view, keys, &mut wakes);
            ([created, events, wake], false)
        }) else {
            // The member no longer follows its cluster. Patroni retries here or at another member.
            return send(stream, chunk("")).await;
        };
        is_new = false;
        let (messages, ends) = messages;
        let messages = messages.into_iter().flatten();
        for text in messages.map(|message| chunk(&format!("{message}\n"))) {
            send(stream, text).await?;
        }
        if ends {
            return send(stream, chunk("")).await;
        }
        let next_wake = service.next_wake(keys, &mut wakes);
        let has_news = async {
            match next_wake {
                Some(at) => _ = before(at, changed).await,
                None => changed.await,
            }
            Ok(())
        };
        smol::future::or(has_news, left(stream)).await?;
    }
}

/// Counts a watch in the status until it is dropped.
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

/// Returns an error once the client has disconnected. Any data that it sends is discarded.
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
