//! Writes an HTTP response: the head, the body in parts, and the final chunk.

use std::io;

use super::page;
use super::request::HttpRequest;
use crate::net::Stream;
use crate::util::limits::HTTP_PART_BYTES;

pub(super) const OK: &str = "200 OK";
pub(super) const NOT_FOUND: &str = "404 Not Found";
pub(super) const TEXT: &str = "text/plain; charset=utf-8";
pub(super) const JSON: &str = "application/json";

/// The header in every response by which our own commands recognize pg-witness.
pub const WITNESS_HEADER: &str = "PG-Witness";

/// The header from which our own commands read the failover verdict.
pub const VERDICT_HEADER: &str = "PG-Witness-Failover";

/// The header in the response to a health check. It is `all` if every server accepts connections.
pub const HEALTHY_HEADER: &str = "PG-Witness-Healthy";

/// Marks a status for a client that may not request a health check. The page then omits its button.
pub(super) const READ_ONLY_HEADER: &str = "PG-Witness-Read-Only";

/// The headers of every response: one request per connection, no caching, no cross-origin use.
const COMMON: &str = "PG-Witness: yes\r\n\
    Connection: close\r\n\
    Cache-Control: no-store\r\n\
    X-Content-Type-Options: nosniff\r\n\
    Cross-Origin-Resource-Policy: same-origin\r\n\
    Referrer-Policy: no-referrer\r\n";

/// A response that is being sent.
struct Writer<'a> {
    stream: &'a Stream,
    out: Vec<u8>,
    chunks: bool,
    /// Whether to send the body. The response to `HEAD` has none.
    body: bool,
}

impl<'a> Writer<'a> {
    fn begin(
        stream: &'a Stream,
        request: &HttpRequest,
        status: &str,
        content_type: &str,
        more: &str,
    ) -> Self {
        let framing = if request.chunks {
            "Transfer-Encoding: chunked\r\n"
        } else {
            ""
        };
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\n{framing}{more}{COMMON}\r\n"
        );
        Self {
            stream,
            out: head.into_bytes(),
            chunks: request.chunks,
            body: request.method != "HEAD",
        }
    }

    async fn part(&mut self, bytes: &[u8]) -> io::Result<()> {
        for bytes in bytes.chunks(HTTP_PART_BYTES) {
            if !self.body {
                break;
            }
            if self.chunks {
                self.out
                    .extend_from_slice(format!("{:x}\r\n", bytes.len()).as_bytes());
            }
            self.out.extend_from_slice(bytes);
            if self.chunks {
                self.out.extend_from_slice(b"\r\n");
            }
            if self.out.len() >= HTTP_PART_BYTES {
                self.flush().await?;
                smol::future::yield_now().await;
            }
        }
        Ok(())
    }

    async fn flush(&mut self) -> io::Result<()> {
        let out = std::mem::take(&mut self.out);
        self.stream.write_all(&out).await
    }

    async fn end(mut self) -> io::Result<()> {
        if self.chunks && self.body {
            self.out.extend_from_slice(b"0\r\n\r\n");
        }
        self.flush().await
    }
}

/// A body that is generated while it is sent.
pub(super) struct Body<'a> {
    content_type: &'static str,
    pieces: Box<dyn Iterator<Item = String> + 'a>,
}

impl<'a> Body<'a> {
    pub(super) fn new(
        content_type: &'static str,
        pieces: impl Iterator<Item = String> + 'a,
    ) -> Self {
        let pieces = Box::new(pieces);
        Self {
            content_type,
            pieces,
        }
    }
}

/// Sends a body in pieces, and yields to other tasks in between. `more` contains additional
/// headers.
pub(super) async fn send(
    stream: &Stream,
    request: &HttpRequest,
    mut more: String,
    body: Body<'_>,
) -> io::Result<()> {
    if body.content_type == page::CONTENT_TYPE {
        more += &page::security();
    }
    let mut writer = Writer::begin(stream, request, OK, body.content_type, &more);
    for piece in body.pieces {
        writer.part(piece.as_bytes()).await?;
        smol::future::yield_now().await;
    }
    writer.end().await
}

/// Sends a complete plain-text body.
pub(super) async fn whole(
    stream: &Stream,
    request: &HttpRequest,
    status: &str,
    more: &str,
    text: &str,
) -> io::Result<()> {
    let mut writer = Writer::begin(stream, request, status, TEXT, more);
    writer.part(text.as_bytes()).await?;
    writer.end().await
}
