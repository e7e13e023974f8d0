//! One request to a time server and the interpretation of its response (RFC 4330: the
//! single-packet client of RFC 5905), without I/O. The result sets the wall clock, on
//! which no vote depends: the worst effects of a false response are wrong times in the log,
//! and that WireGuard's peers refuse this board if it had a later time before.
//!
//! `sntpc` was considered, but it measures with the wall clock, which is what we lack,
//! and needs a trait implementation; it would save only the two dozen lines below.

use std::time::Duration;

/// Size of a message without extensions, in bytes.
pub const BYTES: usize = 48;

/// Seconds from NTP's epoch, 1900, to 1970.
const NTP_TO_UNIX: u64 = 2_208_988_800;

/// Length of an NTP era in seconds.
const ERA: u64 = 1 << 32;

/// Why a response is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refused {
    /// Not a server's message, or the response to another request.
    NotOurs,
    /// The server reports that it does not know the time or refuses to answer.
    Unsynchronised,
}

/// A request: version 4, client mode, and a nonce that the response repeats.
pub fn question(nonce: u64) -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    let (head, transmitted) = bytes.split_at_mut(40);
    if let Some(first) = head.first_mut() {
        *first = 0b00_100_011;
    }
    transmitted.copy_from_slice(&nonce.to_be_bytes());
    bytes
}

/// The time since 1970 at the arrival of the response, which took `elapsed`.
///
/// # Errors
/// The response is not for us, or the server does not know the time.
pub fn time(answer: &[u8], nonce: u64, elapsed: Duration) -> Result<Duration, Refused> {
    let word = |at: usize| -> Option<u64> {
        let bytes = answer.get(at..at.checked_add(8)?)?;
        Some(u64::from_be_bytes(bytes.try_into().ok()?))
    };
    let (Some([first, stratum, ..]), Some(originate), Some(received), Some(sent)) =
        (answer.first_chunk::<BYTES>(), word(24), word(32), word(40))
    else {
        return Err(Refused::NotOurs);
    };
    if first & 0b111 != 4 || originate != nonce {
        return Err(Refused::NotOurs);
    }
    if first >> 6 == 3 || !(1..=15).contains(stratum) || sent == 0 {
        return Err(Refused::Unsynchronised);
    }
    let there = since_1970(sent).saturating_sub(since_1970(received));
    // Add half of the round trip, without the server's processing time.
    Ok(since_1970(sent) + elapsed.saturating_sub(there) / 2)
}

/// Converts 32 bits of seconds and a fraction. Values that would mean a time before
/// 1968 belong to the next era, which begins in 2036.
fn since_1970(timestamp: u64) -> Duration {
    let seconds = timestamp >> 32;
    let seconds = if seconds < 1 << 31 {
        seconds + ERA
    } else {
        seconds
    };
    let nanos = ((timestamp & 0xffff_ffff) * 1_000_000_000) >> 32;
    let nanos = u32::try_from(nanos).unwrap_or(0);
    Duration::new(seconds.saturating_sub(NTP_TO_UNIX), nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONCE: u64 = 0x0123_4567_89ab_cdef;

    fn answer(first: u8, stratum: u8, originate: u64, received: u64, sent: u64) -> Vec<u8> {
        let mut bytes = vec![0; BYTES];
        bytes[0] = first;
        bytes[1] = stratum;
        bytes[24..32].copy_from_slice(&originate.to_be_bytes());
        bytes[32..40].copy_from_slice(&received.to_be_bytes());
        bytes[40..48].copy_from_slice(&sent.to_be_bytes());
        bytes
    }

    /// 2026-11-23T00:00:00Z, and half a second.
    const RECEIVED: u64 = (4_004_380_800 << 32) + (1 << 31);
    const SENT: u64 = RECEIVED + (1 << 30);
    const SERVER: u8 = 0b00_100_100;

    #[test]
    fn half_of_the_round_trip_is_added() {
        let answer = answer(SERVER, 2, NONCE, RECEIVED, SENT);
        let time = time(&answer, NONCE, Duration::from_millis(450)).unwrap();
        assert_eq!(time, Duration::new(1_795_392_000, 850_000_000));
        assert_eq!(question(NONCE)[0], 0x23);
        assert_eq!(question(NONCE)[40..], NONCE.to_be_bytes());
    }

    #[test]
    fn the_next_era_begins_in_2036() {
        assert_eq!(
            since_1970(u64::from(u32::MAX) << 32).as_secs(),
            2_085_978_495
        );
        assert_eq!(since_1970(0).as_secs(), 2_085_978_496);
    }

    #[test]
    fn foreign_and_unsynchronised_responses_are_refused() {
        let second = Duration::from_secs(1);
        for (bytes, why) in [
            (
                answer(SERVER, 2, NONCE ^ 1, RECEIVED, SENT),
                Refused::NotOurs,
            ),
            (answer(0x23, 2, NONCE, RECEIVED, SENT), Refused::NotOurs),
            (
                answer(SERVER, 2, NONCE, RECEIVED, SENT)[..47].to_vec(),
                Refused::NotOurs,
            ),
            (Vec::new(), Refused::NotOurs),
            // Kiss-o'-death, alarm condition, no time.
            (
                answer(SERVER, 0, NONCE, RECEIVED, SENT),
                Refused::Unsynchronised,
            ),
            (
                answer(SERVER | 0xc0, 2, NONCE, RECEIVED, SENT),
                Refused::Unsynchronised,
            ),
            (
                answer(SERVER, 2, NONCE, RECEIVED, 0),
                Refused::Unsynchronised,
            ),
        ] {
            assert_eq!(time(&bytes, NONCE, second), Err(why));
        }
    }
}
