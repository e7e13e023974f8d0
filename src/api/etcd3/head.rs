//! The head of an etcd client's HTTP request. Pure.

use pysyncobj::utility::is_authority;

use super::response::Etcd3Error;
use crate::api::http::request::split_target;
use crate::util::limits::{ETCD3_BODY_BYTES_MAX, HTTP_HEADERS_MAX};

/// The relevant parts of a request head.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Head {
    /// `GET`, `POST` or another.
    pub method: String,
    /// The path.
    pub path: String,
    /// `Host`, if it is a plain `host:port`.
    pub host: Option<String>,
    /// The length of the head in bytes.
    pub length: usize,
    /// The length of the body in bytes.
    pub body: usize,
    /// `Authorization`: the token without a scheme, as etcd has it.
    pub token: Option<Vec<u8>>,
    /// Whether `User-Agent` names Patroni, which is also true for `patronictl`.
    pub is_patroni: bool,
    /// Whether the client waits for `100 Continue` before it sends the body.
    pub expects_continue: bool,
    /// Whether this is the connection's last request.
    pub closes: bool,
}

/// Why a head is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeadRefusal {
    /// The request is not valid HTTP, or the length of its body is unknown or ambiguous.
    Malformed,
    /// The body is longer than any that Patroni sends.
    TooLong,
    /// A browser sent the request on behalf of a web page (CSRF).
    Browser,
    /// The client starts a TLS handshake.
    Tls,
    /// The client starts HTTP/2, as gRPC does.
    Grpc,
}

impl HeadRefusal {
    /// The status line's code and reason.
    pub const fn status(self) -> &'static str {
        match self {
            Self::Malformed | Self::Tls | Self::Grpc => "400 Bad Request",
            Self::TooLong => "413 Content Too Large",
            Self::Browser => "403 Forbidden",
        }
    }

    /// Returns the error for the client, with etcd's text if etcd has one.
    pub const fn error(self) -> Etcd3Error {
        Etcd3Error::Invalid(match self {
            Self::Malformed => {
                "a request must be valid HTTP with exactly one Content-Length header"
            }
            Self::TooLong => "etcdserver: request is too large",
            Self::Browser => "the etcd3 port rejects requests from web browsers",
            Self::Tls => "this port does not use TLS",
            Self::Grpc => "pg-witness does not serve gRPC",
        })
    }
}

impl Head {
    /// Returns `true` if this is a request of a Patroni whose configuration has a section `etcd`.
    pub fn is_patroni_v2(&self) -> bool {
        self.is_patroni && self.path.starts_with("/v2/")
    }

    /// Returns `true` if this is a request for `/health`.
    pub fn is_health_check(&self) -> bool {
        self.method == "GET" && self.path.split('?').next() == Some("/health")
    }

    /// Parses the head at the start of `bytes`. Returns `None` if it is incomplete.
    ///
    /// # Errors
    /// The head is rejected, and the connection must be closed.
    pub fn parse(bytes: &[u8]) -> Result<Option<Self>, HeadRefusal> {
        // A TLS record of the type "handshake", with the major version 3.
        if let [0x16] | [0x16, 0x03, ..] = bytes {
            return Err(HeadRefusal::Tls);
        }
        if bytes.starts_with(b"PRI * HTTP/2") {
            return Err(HeadRefusal::Grpc);
        }
        let mut headers = [httparse::EMPTY_HEADER; HTTP_HEADERS_MAX];
        let mut parsed = httparse::Request::new(&mut headers);
        let length = match parsed.parse(bytes) {
            Ok(httparse::Status::Complete(length)) => length,
            Ok(httparse::Status::Partial) => return Ok(None),
            Err(_) => return Err(HeadRefusal::Malformed),
        };
        let mut head = Self {
            method: parsed.method.unwrap_or_default().into(),
            path: split_target(parsed.path.unwrap_or_default()).1.into(),
            length,
            closes: parsed.version == Some(0),
            ..Self::default()
        };
        let mut has_length = false;
        for header in parsed.headers.iter() {
            let value = header.value.trim_ascii();
            match header.name.to_ascii_lowercase().as_str() {
                "content-length" => {
                    let length = std::str::from_utf8(value).ok().and_then(|v| v.parse().ok());
                    head.body = length.ok_or(HeadRefusal::Malformed)?;
                    if std::mem::replace(&mut has_length, true) {
                        return Err(HeadRefusal::Malformed);
                    }
                }
                "transfer-encoding" => return Err(HeadRefusal::Malformed),
                "origin" | "sec-fetch-site" => return Err(HeadRefusal::Browser),
                "host" => {
                    let host = std::str::from_utf8(value).ok();
                    head.host = host.filter(|it| is_authority(it)).map(Into::into);
                }
                "authorization" => head.token = Some(value.to_vec()),
                "user-agent" => head.is_patroni = value.starts_with(b"Patroni/"),
                "expect" => head.expects_continue = value.eq_ignore_ascii_case(b"100-continue"),
                "connection" => head.closes |= value.eq_ignore_ascii_case(b"close"),
                _ => {}
            }
        }
        match head.body > ETCD3_BODY_BYTES_MAX {
            true => Err(HeadRefusal::TooLong),
            false => Ok(Some(head)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATRONIS: &str = "POST /v3/kv/put HTTP/1.1\r\nHost: 127.0.0.1:2379\r\n\
        Accept-Encoding: identity\r\nContent-Length: 7\r\nUser-Agent: Patroni/4.1.5\r\n\
        authorization: abc.7\r\nContent-Type: application/json\r\n\r\n";

    #[test]
    fn head_is_parsed_only_when_complete() {
        let (begun, _) = PATRONIS.as_bytes().split_at(PATRONIS.len() - 1);
        assert_eq!(Head::parse(begun), Ok(None));
        let head = Head::parse(format!("{PATRONIS}{{\"a\":1}}GET").as_bytes());
        let expected = Head {
            method: "POST".into(),
            path: "/v3/kv/put".into(),
            host: Some("127.0.0.1:2379".into()),
            length: PATRONIS.len(),
            body: 7,
            token: Some(b"abc.7".to_vec()),
            is_patroni: true,
            ..Head::default()
        };
        assert_eq!(head, Ok(Some(expected)));
    }

    #[test]
    fn unsupported_heads_are_rejected() {
        for (headers, refusal) in [
            ("Content-Length: x\r\n", HeadRefusal::Malformed),
            ("Content-Length: 7\r\n", HeadRefusal::Malformed), // A second one.
            ("Transfer-Encoding: chunked\r\n", HeadRefusal::Malformed),
            ("Origin: http://evil.example\r\n", HeadRefusal::Browser),
            ("Sec-Fetch-Site: none\r\n", HeadRefusal::Browser),
        ] {
            let text = PATRONIS.replacen("Host:", &format!("{headers}Host:"), 1);
            assert_eq!(Head::parse(text.as_bytes()), Err(refusal), "{headers}");
        }
        let long = PATRONIS.replace("Content-Length: 7", "Content-Length: 1500001");
        assert_eq!(Head::parse(long.as_bytes()), Err(HeadRefusal::TooLong));
        assert_eq!(Head::parse(b"\x16\x03\x01"), Err(HeadRefusal::Tls));
        assert_eq!(Head::parse(b"\x00\x03\x01"), Err(HeadRefusal::Malformed));
    }
}
