//! Handshake and codec of one connection, without its socket: bytes in, values out, and
//! the reverse (spec 1.3, 1.4, 2).
//!
//! The hello is always sent first: any other first message crashes a peer (H2). On an
//! encrypted connection every message is checked for our random key, so a recorded
//! message is not accepted on another connection.

use std::fmt;
use std::sync::Arc;

use encryption::{Encryption, Raw, Wrapped, random_key, unwrap};
use pysyncobj_fernet::{Key, TokenError};
pub use repeated::Repetition;
use repeated::{LastReceived, LastSent};

use super::frame::{self, FrameBuffer, FrameError, Inflater};
use super::message::Hello;
use super::pickle::{self, Decoder, Encode, PickleError};
use super::value::Value;
use crate::limits::{
    FRAME_BYTES_MAX, HELLO_BYTES_MAX, HELLO_VALUES_MAX, KEPT_BUFFER_BYTES_MAX, PASSWORDS_MAX,
    PICKLE_VALUES_MAX, READ_ONLY_BYTES_MAX, READ_ONLY_VALUES_MAX,
};

/// Buffers and codec states shared by all connections of a thread, so that a connection
/// itself needs only a few hundred bytes.
#[derive(Default)]
pub struct Codec {
    decoder: Decoder,
    inflater: Inflater,
    /// The pickle of the current message.
    pickle: Vec<u8>,
    /// Its zlib stream, before it is encrypted.
    zlib: Vec<u8>,
    /// Its token, before base64.
    raw: Vec<u8>,
}

impl Codec {
    fn release_memory(&mut self) {
        for buffer in [&mut self.pickle, &mut self.zlib, &mut self.raw] {
            buffer.clear();
            buffer.shrink_to(KEPT_BUFFER_BYTES_MAX);
        }
    }
}

/// Why a connection must be closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionError {
    /// An invalid frame.
    Frame(FrameError),
    /// A frame that cannot be decrypted with the cluster's password.
    Token(TokenError),
    /// The peer encrypts, but this cluster has no password.
    Encrypted,
    /// A message whose pickle does not decode.
    Pickle(PickleError),
    /// An invalid handshake, or a message recorded on another connection.
    Handshake,
    /// The handshake is not complete, so nothing can be sent yet.
    NotUp,
}

impl fmt::Display for SessionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Frame(error) => error.fmt(f),
            Self::Token(error) => error.fmt(f),
            Self::Encrypted => {
                f.write_str("message is encrypted, but this cluster has no password")
            }
            Self::Pickle(error) => error.fmt(f),
            Self::Handshake => f.write_str("the peer sent an invalid Raft handshake"),
            Self::NotUp => f.write_str("the Raft handshake is not complete"),
        }
    }
}

impl std::error::Error for SessionError {}

impl From<FrameError> for SessionError {
    fn from(error: FrameError) -> Self {
        Self::Frame(error)
    }
}

/// State of the handshake.
enum Phase {
    /// Dialler: holds the hello, which is sent by [`Session::start`] or, with
    /// encryption, once the peer's random key is known.
    Dialling(Hello),
    /// Acceptor with encryption: waiting for the peer's random key.
    AwaitKey,
    /// Acceptor: waiting for the hello.
    AwaitHello,
    /// The handshake is complete.
    Up,
}

/// Caps on one message, by kind of sender (S16).
#[derive(Debug, Clone, Copy)]
struct Caps {
    /// Size of a frame's body, and of its inflated content.
    bytes: usize,
    /// Number of values in its pickle.
    values: usize,
}

impl Caps {
    /// A peer that has not sent its hello.
    const PENDING: Self = Self {
        bytes: HELLO_BYTES_MAX,
        values: HELLO_VALUES_MAX,
    };
    const READ_ONLY: Self = Self {
        bytes: READ_ONLY_BYTES_MAX,
        values: READ_ONLY_VALUES_MAX,
    };
    /// Members, and peers that we dialled.
    const MEMBER: Self = Self {
        bytes: FRAME_BYTES_MAX,
        values: PICKLE_VALUES_MAX,
    };
}

/// The keys of a cluster's passwords; the current one is first.
pub type Keys = heapless::Vec<Arc<Key>, PASSWORDS_MAX>;

/// Returns an unpredictable initialization vector. Each encrypted message needs a new one.
pub type NewIv = fn() -> [u8; 16];

/// One connection.
pub struct Session {
    phase: Phase,
    encryption: Option<Encryption>,
    caps: Caps,
    input: FrameBuffer,
    /// The last message received: most repeat the one before.
    last: LastReceived,
    /// The last message sent.
    sent: LastSent,
}

impl Session {
    /// A connection that we dial, with its hello. `random_key` must be fresh for each
    /// connection. It is not used without a password.
    pub fn dial(hello: Hello, key: Option<Arc<Key>>, random_key: [u8; 32], new_iv: NewIv) -> Self {
        let keys = key.into_iter().collect();
        Self::new(Phase::Dialling(hello), keys, random_key, new_iv)
    }

    /// A connection that we accept. Without keys it is not encrypted. If there are
    /// several, the first frame shows which one the peer uses.
    pub fn accept(keys: &[Arc<Key>], random_key: [u8; 32], new_iv: NewIv) -> Self {
        let phase = if keys.is_empty() {
            Phase::AwaitHello
        } else {
            Phase::AwaitKey
        };
        Self::new(
            phase,
            keys.iter().take(PASSWORDS_MAX).cloned().collect(),
            random_key,
            new_iv,
        )
    }

    fn new(phase: Phase, keys: Keys, ours: [u8; 32], new_iv: NewIv) -> Self {
        let encryption = (!keys.is_empty()).then_some(Encryption {
            keys,
            ours,
            theirs: None,
            stamp_s: 0,
            new_iv,
        });
        Self {
            phase,
            encryption,
            caps: Caps::PENDING,
            input: FrameBuffer::default(),
            last: LastReceived::default(),
            sent: LastSent::default(),
        }
    }

    /// Writes the dialler's first message; an acceptor writes nothing. `now_s`: any
    /// clock that does not go back.
    ///
    /// # Errors
    /// The hello exceeds a frame, which no address can cause.
    pub fn start(
        &mut self,
        codec: &mut Codec,
        now_s: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), SessionError> {
        match (&self.phase, &self.encryption) {
            (Phase::Dialling(_), None) => self.say_hello(codec, now_s, out),
            (Phase::Dialling(_), Some(encryption)) => {
                let ours = encryption.ours;
                self.write(codec, &Raw(&ours), frame::store, now_s, out)
            }
            _ => Ok(()),
        }
    }

    /// True while we have to send the hello.
    pub fn is_dialler(&self) -> bool {
        matches!(self.phase, Phase::Dialling(_))
    }

    /// True if messages can be sent: for a dialler once its hello is written, for an
    /// acceptor once the peer's hello has arrived.
    pub fn is_up(&self) -> bool {
        matches!(self.phase, Phase::Up)
    }

    /// Memory allocated for received bytes.
    pub fn buffered(&self) -> usize {
        self.input.capacity()
    }

    /// True if a message has arrived in part.
    pub fn is_amid_message(&self) -> bool {
        !self.input.is_empty()
    }

    /// Adds bytes received from the socket. Call [`next`](Self::next) until it returns
    /// none before feeding more.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.input.feed(bytes);
    }

    /// Returns the next message; for an acceptor the first one is the hello. Replies of
    /// the handshake are written to `out`.
    ///
    /// # Errors
    /// The connection is unusable and must be closed.
    pub fn next(
        &mut self,
        codec: &mut Codec,
        now_s: u64,
        out: &mut Vec<u8>,
    ) -> Result<Option<Value>, SessionError> {
        while let Some(value) = self.receive(codec)? {
            match (&mut self.phase, &mut self.encryption) {
                (Phase::AwaitKey, Some(encryption)) => {
                    encryption.theirs = Some(random_key(&value)?);
                    let ours = encryption.ours;
                    self.write(codec, &Raw(&ours), frame::store, now_s, out)?;
                    self.phase = Phase::AwaitHello;
                }
                (Phase::Dialling(_), Some(encryption)) => {
                    let payload = unwrap(&encryption.ours, &value)?;
                    encryption.theirs = Some(random_key(&payload)?);
                    self.say_hello(codec, now_s, out)?;
                }
                // Without encryption a dialler is up from the start.
                (Phase::Dialling(_) | Phase::AwaitKey, _) => return Err(SessionError::Handshake),
                // A PySyncObj candidate may send `request_vote` before the keys are
                // exchanged. If we closed the connection, it would dial again only
                // after five seconds. Without our key the request cannot count. The
                // hello follows.
                (Phase::AwaitHello, Some(_)) if matches!(value, Value::Dict(_)) => {}
                (Phase::AwaitHello | Phase::Up, encryption) => {
                    let value = match encryption {
                        Some(encryption) => unwrap(&encryption.ours, &value)?,
                        None => value,
                    };
                    if let Phase::AwaitHello = self.phase {
                        self.accept_first(&value);
                    }
                    return Ok(Some(value));
                }
            }
        }
        Ok(None)
    }

    /// Writes a message.
    ///
    /// # Errors
    /// The handshake is not complete, or the message exceeds a frame.
    pub fn send<T: Encode + ?Sized>(
        &mut self,
        codec: &mut Codec,
        message: &T,
        now_s: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), SessionError> {
        self.send_with(codec, message, frame::store, now_s, out)
    }

    /// Sends a message whose zlib stream is written by `to_zlib`.
    ///
    /// # Errors
    /// The same as for [`Session::send`].
    pub fn send_with<T: Encode + ?Sized>(
        &mut self,
        codec: &mut Codec,
        message: &T,
        to_zlib: frame::ZlibWriter,
        now_s: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), SessionError> {
        // Replies to utility requests are sent although the connection never gets up.
        if !matches!(self.phase, Phase::Up | Phase::AwaitHello) {
            return Err(SessionError::NotUp);
        }
        self.write(codec, message, to_zlib, now_s, out)
    }

    /// Sets phase and caps by the first message. Text is a hello, which completes the
    /// handshake. After a utility request more of them may follow.
    fn accept_first(&mut self, value: &Value) {
        if let Value::Str(_) = value {
            self.phase = Phase::Up;
        }
        match Hello::decode(value) {
            Ok(Hello::Member(_)) => self.caps = Caps::MEMBER,
            Ok(Hello::ReadOnly) => self.caps = Caps::READ_ONLY,
            Ok(Hello::Utility(_)) | Err(_) => {}
        }
    }

    fn say_hello(
        &mut self,
        codec: &mut Codec,
        now_s: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), SessionError> {
        let Phase::Dialling(hello) = std::mem::replace(&mut self.phase, Phase::Up) else {
            return Err(SessionError::Handshake);
        };
        self.caps = Caps::MEMBER;
        self.write(codec, &hello, frame::store, now_s, out)
    }

    /// Decodes the next frame.
    fn receive(&mut self, codec: &mut Codec) -> Result<Option<Value>, SessionError> {
        let Some(body) = self.input.next(self.caps.bytes)? else {
            return Ok(None);
        };
        let value = decode_body(
            codec,
            self.encryption.as_mut(),
            body,
            self.caps,
            &mut self.last,
        );
        codec.release_memory();
        value.map(Some)
    }

    fn write<T: Encode + ?Sized>(
        &mut self,
        codec: &mut Codec,
        message: &T,
        to_zlib: frame::ZlibWriter,
        now_s: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), SessionError> {
        let Codec {
            pickle, zlib, raw, ..
        } = codec;
        self.pickle(message, pickle);
        if self.sent.pickle == *pickle {
            self.send_again(out);
            codec.release_memory();
            return Ok(());
        }
        let begin = out.len();
        let written = frame::write_frame(out, FRAME_BYTES_MAX, |out| {
            match &mut self.encryption {
                Some(encryption) => {
                    encryption.stamp_s = encryption.stamp_s.max(now_s);
                    to_zlib(pickle, zlib);
                    encryption.encrypt(zlib, raw, out);
                }
                None => to_zlib(pickle, out),
            }
            Ok(())
        });
        self.sent.note(pickle, out.get(begin..).unwrap_or_default());
        codec.release_memory();
        written
    }

    /// Pickles a message as it is sent to this peer.
    fn pickle<T: Encode + ?Sized>(&self, message: &T, out: &mut Vec<u8>) {
        let theirs = self.encryption.as_ref().and_then(|s| s.theirs.as_deref());
        match theirs {
            Some(key) => pickle::encode(&Wrapped { key, message }, out),
            None => pickle::encode(message, out),
        }
    }
}

/// Decodes a frame's body.
fn decode_body(
    codec: &mut Codec,
    encryption: Option<&mut Encryption>,
    body: &[u8],
    caps: Caps,
    last: &mut LastReceived,
) -> Result<Value, SessionError> {
    let zlib = match encryption {
        Some(encryption) => encryption
            .decrypt(body, &mut codec.raw)
            .map_err(SessionError::Token)?,
        // The base64 of a token begins with its version.
        None if body.starts_with(b"gAAAA") => return Err(SessionError::Encrypted),
        None => body,
    };
    let pickled = &mut codec.pickle;
    let mut decode = || -> Result<Value, SessionError> {
        codec.inflater.inflate(zlib, caps.bytes, pickled)?;
        let caps = pickle::PickleCaps::MESSAGE.with_values(caps.values);
        let value = codec.decoder.decode_within(pickled, caps);
        value.map_err(SessionError::Pickle)
    };
    if let Some(value) = last.again(zlib) {
        debug_assert_eq!(format!("{:?}", decode()), format!("Ok({value:?})"));
        return Ok(value);
    }
    let value = decode()?;
    last.note(body, zlib, pickled.len(), &value);
    Ok(value)
}

mod encryption;
mod repeated;
#[cfg(test)]
mod tests;
