//! Parses an HTTP response as its bytes arrive (RFC 9112). Pure.
//!
//! `ureq-proto` 0.7 is not used for this. It parses a response only after it has written the request, so
//! tokens and secret URLs would pass through its buffers, which it does not zeroize, and it writes
//! the raw bytes of a request to the log at the level `trace` (S11).

use std::io::{self, ErrorKind};

use httparse::Status;

use crate::net::tls::ALERT_RECORD;
use crate::util::limits::RESPONSE_HEAD_BYTES_MAX;

/// Maximum number of headers.
const HEADERS_MAX: usize = 100;

/// Maximum length of a chunk's size line, in bytes.
const CHUNK_LINE_BYTES_MAX: usize = 256;

/// How much of a response's body is read, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyLimit {
    /// The whole body. A longer or incomplete one is an error.
    Whole(usize),
    /// As much of its beginning as arrives promptly. The head alone is a valid response.
    Excerpt(usize),
}

/// A final response.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientResponse {
    /// The status code.
    pub code: u16,
    /// The reason phrase.
    pub reason: String,
    /// Names and values of the headers.
    pub headers: Vec<(String, String)>,
    /// The body, without chunk framing.
    pub body: Vec<u8>,
    /// Whether only the end of the connection delimited the body, which may then be truncated.
    pub is_unframed: bool,
}

impl ClientResponse {
    /// Returns the value of the first header with this name, in any case.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.headers.iter();
        let (_, value) = headers.find(|(found, _)| found.eq_ignore_ascii_case(name))?;
        Some(value)
    }
}

/// The part of the response that comes next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ResponsePart {
    Head,
    /// This many remaining bytes of the body.
    Body(usize),
    /// The body, up to the end of the connection.
    UnframedBody,
    ChunkSize,
    /// This many remaining bytes of a chunk.
    ChunkData(usize),
    /// The line break after a chunk.
    ChunkEnd,
    Complete,
}

/// The state of a response that is being received.
#[derive(Debug)]
pub struct ResponseParser {
    limit: BodyLimit,
    next: ResponsePart,
    unparsed: Vec<u8>,
    /// Length of the interim responses so far. They count towards the limit of the head.
    interim_bytes: usize,
    response: ClientResponse,
}

impl ResponseParser {
    /// Creates a parser for one response.
    pub fn new(limit: BodyLimit) -> Self {
        Self {
            limit,
            next: ResponsePart::Head,
            unparsed: Vec::new(),
            interim_bytes: 0,
            response: ClientResponse::default(),
        }
    }

    /// Returns `true` once the head of the final response has arrived.
    pub fn has_head(&self) -> bool {
        self.next != ResponsePart::Head
    }

    /// Returns `true` if no more input is needed.
    pub fn is_complete(&self) -> bool {
        self.next == ResponsePart::Complete
    }

    /// Consumes input.
    ///
    /// # Errors
    /// The response is malformed or exceeds a limit.
    pub fn on_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut unparsed = std::mem::take(&mut self.unparsed);
        unparsed.extend_from_slice(bytes);
        let mut rest = unparsed.as_slice();
        while !rest.is_empty() && !self.is_complete() {
            match self.parse(rest) {
                Ok(Some(count)) => rest = rest.get(count..).unwrap_or_default(),
                Ok(None) => break,
                Err(_) if self.has_head() && matches!(self.limit, BodyLimit::Excerpt(_)) => {
                    self.next = ResponsePart::Complete;
                }
                Err(error) => return Err(error),
            }
        }
        self.unparsed = rest.to_vec();
        Ok(())
    }

    /// Handles the end of the connection.
    ///
    /// # Errors
    /// The response is incomplete.
    pub fn on_end(&mut self) -> io::Result<()> {
        let why = match self.next {
            ResponsePart::UnframedBody | ResponsePart::Complete => {
                self.next = ResponsePart::Complete;
                return Ok(());
            }
            ResponsePart::Head if self.unparsed.is_empty() => {
                "the server closed the connection without a response"
            }
            _ => "the server closed the connection before the end of the response",
        };
        Err(io::Error::new(ErrorKind::UnexpectedEof, why))
    }

    /// Returns the response as far as it has arrived.
    ///
    /// # Errors
    /// Its head has not arrived.
    pub fn into_response(self) -> io::Result<ClientResponse> {
        if self.has_head() {
            Ok(self.response)
        } else {
            Err(not_http())
        }
    }

    /// Parses the next part, and returns the number of bytes used, or `None` if it needs more.
    fn parse(&mut self, bytes: &[u8]) -> io::Result<Option<usize>> {
        let (count, next) = match self.next {
            ResponsePart::Head => return self.parse_head(bytes),
            ResponsePart::Body(left) | ResponsePart::ChunkData(left) => {
                let count = left.min(bytes.len());
                self.append(bytes.get(..count).unwrap_or_default())?;
                let next = match (self.next, left - count) {
                    (ResponsePart::Body(_), 0) => ResponsePart::Complete,
                    (ResponsePart::Body(_), left) => ResponsePart::Body(left),
                    (_, 0) => ResponsePart::ChunkEnd,
                    (_, left) => ResponsePart::ChunkData(left),
                };
                (count, next)
            }
            ResponsePart::UnframedBody => {
                self.append(bytes)?;
                (bytes.len(), self.next)
            }
            ResponsePart::ChunkSize => {
                let line = bytes.get(..CHUNK_LINE_BYTES_MAX).unwrap_or(bytes);
                match httparse::parse_chunk_size(line) {
                    // Trailers are not read, because the connection is not reused.
                    Ok(Status::Complete((count, 0))) => (count, ResponsePart::Complete),
                    Ok(Status::Complete((count, size))) => {
                        let size = usize::try_from(size).unwrap_or(usize::MAX);
                        (count, ResponsePart::ChunkData(size))
                    }
                    Ok(Status::Partial) if line.len() < CHUNK_LINE_BYTES_MAX => return Ok(None),
                    _ => return Err(malformed("the response has a malformed chunk")),
                }
            }
            ResponsePart::ChunkEnd => match bytes {
                [b'\r'] => return Ok(None),
                [b'\r', b'\n', ..] => (2, ResponsePart::ChunkSize),
                _ => return Err(malformed("the response has a malformed chunk")),
            },
            ResponsePart::Complete => return Ok(None),
        };
        self.next = next;
        Ok(Some(count))
    }

    fn parse_head(&mut self, bytes: &[u8]) -> io::Result<Option<usize>> {
        if bytes.first() == Some(&ALERT_RECORD) {
            return Err(malformed("the server expects TLS; use https://"));
        }
        let room = RESPONSE_HEAD_BYTES_MAX.saturating_sub(self.interim_bytes);
        let bytes = bytes.get(..room).unwrap_or(bytes);
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut head = httparse::Response::new(&mut headers);
        let count = match head.parse(bytes) {
            Ok(Status::Complete(count)) => count,
            Ok(Status::Partial) if bytes.len() < room => return Ok(None),
            Ok(Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
                return Err(malformed("the response headers are too large"));
            }
            Err(_) => return Err(not_http()),
        };
        let code = head.code.unwrap_or_default();
        // A server may send `100 Continue` unasked (RFC 9110, 15.2).
        if (100..200).contains(&code) {
            self.interim_bytes += count;
            return Ok(Some(count));
        }
        self.response.code = code;
        self.response.reason = head.reason.unwrap_or_default().into();
        for header in head.headers {
            let value = String::from_utf8_lossy(header.value).trim().into();
            self.response.headers.push((header.name.into(), value));
        }
        self.next = self.framing()?;
        self.response.is_unframed = self.next == ResponsePart::UnframedBody;
        Ok(Some(count))
    }

    /// Returns how the body of the response is delimited.
    fn framing(&self) -> io::Result<ResponsePart> {
        let response = &self.response;
        if matches!(response.code, 204 | 304) {
            return Ok(ResponsePart::Complete);
        }
        let encoding = response.header("transfer-encoding");
        if encoding.is_some_and(|it| it.to_ascii_lowercase().ends_with("chunked")) {
            return Ok(ResponsePart::ChunkSize);
        }
        match (
            response.header("content-length").map(str::parse),
            self.limit,
        ) {
            (None, _) => Ok(ResponsePart::UnframedBody),
            (Some(Ok(0)), _) | (Some(Err(_)), BodyLimit::Excerpt(_)) => Ok(ResponsePart::Complete),
            (Some(Ok(length)), BodyLimit::Whole(max)) if length > max => Err(too_large(max)),
            (Some(Ok(length)), _) => Ok(ResponsePart::Body(length)),
            (Some(Err(_)), _) => Err(malformed("the response has an invalid Content-Length")),
        }
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let (BodyLimit::Whole(max) | BodyLimit::Excerpt(max)) = self.limit;
        let room = max.saturating_sub(self.response.body.len());
        let fitting = bytes.get(..room).unwrap_or(bytes);
        self.response.body.extend_from_slice(fitting);
        if bytes.len() > room {
            return Err(too_large(max));
        }
        Ok(())
    }
}

fn malformed(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

fn not_http() -> io::Error {
    malformed("the response is not HTTP")
}

fn too_large(max: usize) -> io::Error {
    malformed(&format!("the response is larger than {max} bytes"))
}
