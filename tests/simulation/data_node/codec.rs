//! PySyncObj's framing: pickle, zlib, Fernet if there is a password, and a length prefix (spec 2).

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use pg_witness::reactor::draw;
use pysyncobj::frame::{self, FrameBuffer, FrameError, Inflater};
use pysyncobj::{Key, Value, pickle};

/// The largest frame, and what it may inflate to.
const FRAME_MAX: usize = 64 << 20;

/// Appends the frame of a message; `stamp_s` is the time of its token.
pub(super) fn write_frame(
    message: &Value,
    key: Option<&Arc<Key>>,
    stamp_s: u64,
    out: &mut Vec<u8>,
) {
    let mut pickled = Vec::new();
    pickle::encode(message, &mut pickled);
    let written: Result<(), FrameError> = frame::write_frame(out, FRAME_MAX, |body| {
        match key {
            Some(key) => {
                let mut zlib = Vec::new();
                frame::store(&pickled, &mut zlib);
                key.encrypt(&zlib, stamp_s, draw(), &mut Vec::new(), body);
            }
            None => frame::store(&pickled, body),
        }
        Ok(())
    });
    written.unwrap();
}

/// Input on which PySyncObj closes the connection.
pub(super) struct Unreadable;

/// The frame decoder of one connection.
pub(super) struct Reader {
    frames: FrameBuffer,
    inflater: Inflater,
    key: Option<Arc<Key>>,
    checks_time: bool,
    /// The time of the last token.
    stamp: [u8; 8],
}

impl Reader {
    /// `checks_time`: whether a token may not be earlier than the one before.
    pub(super) fn new(key: Option<Arc<Key>>, checks_time: bool) -> Self {
        Self {
            frames: FrameBuffer::default(),
            inflater: Inflater::default(),
            key,
            checks_time,
            stamp: [0; 8],
        }
    }

    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.frames.feed(bytes);
    }

    /// The next message, if it is complete.
    pub(super) fn next(&mut self) -> Result<Option<Value>, Unreadable> {
        let body = self.frames.next(FRAME_MAX).map_err(|_| Unreadable)?;
        let Some(body) = body else {
            return Ok(None);
        };
        let mut raw = Vec::new();
        let zlib = match &self.key {
            Some(key) => {
                let stamp = stamp_of(body).ok_or(Unreadable)?;
                if self.checks_time && stamp < self.stamp {
                    return Err(Unreadable);
                }
                self.stamp = stamp;
                key.decrypt(body, &mut raw).map_err(|_| Unreadable)?
            }
            None => body,
        };
        let mut pickled = Vec::new();
        let inflated = self.inflater.inflate(zlib, FRAME_MAX, &mut pickled);
        inflated.map_err(|_| Unreadable)?;
        let value = pickle::decode(&pickled).map_err(|_| Unreadable)?;
        Ok(Some(value))
    }
}

/// The time in a token: big-endian, behind the version.
fn stamp_of(token: &[u8]) -> Option<[u8; 8]> {
    let head = URL_SAFE.decode(token.get(..12)?).ok()?;
    head.get(1..9)?.try_into().ok()
}
