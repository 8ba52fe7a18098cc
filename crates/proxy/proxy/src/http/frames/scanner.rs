//! The rules about frames that h2 does not enforce. Each ends the connection, which RFC 9113, 5.4.1 always allows.
//!
//! | section | the peer                                       | h2 alone                                            |
//! |---------|------------------------------------------------|-----------------------------------------------------|
//! | 3.4     | does not begin with SETTINGS                   | goes on                                             |
//! | 4.3     | makes a stream depend on itself in HEADERS     | skips the field block, and misreads later ones      |
//! | 6.5.2   | is a target, and enables push                  | goes on                                             |
//! | 8.1     | is a client with a pseudo-header in trailers   | drops the field                                     |
//! | 10.5    | is a client that cancels request after request | notices only those that arrive with their reset     |
//!
//! The scanner looks at the head of each frame and at a few bytes behind it, and skips the rest. It does not decode
//! HPACK, so it misses a pseudo-header whose name comes from the dynamic table.

use std::time::Instant;

use super::{ACK, HEAD_BYTES, HEADERS, PADDED, PREFACE_BYTES, PRIORITY, Peer, RST_STREAM, SETTINGS, stream_id};

/// How many requests in a row a client may cancel.
const CANCELS_MAX: u32 = 1000;
/// How many more it may cancel each second. Apart from that, each request that it does not cancel pays for one.
const CANCELS_PER_SECOND: u32 = 100;

const SETTING_BYTES: usize = 6;
/// A pad length, a priority, and three bytes of the first field.
const HEADERS_START_BYTES: usize = 9;

const PUSH_ENABLED: [u8; SETTING_BYTES] = [0, 2, 0, 0, 0, 1];

/// Why the connection must end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Violation {
    #[error("the first frame is not SETTINGS")]
    NoSettings,
    #[error("a stream depends on itself")]
    SelfDependency,
    #[error("a server enables push")]
    PushEnabled,
    #[error("trailers have a pseudo-header field")]
    PseudoHeaderInTrailers,
    #[error("too many requests were cancelled")]
    RapidReset,
}

/// Follows the frames of one direction, however they are cut into reads.
pub(super) struct Scanner {
    peer: Peer,
    /// How many bytes to skip before the next piece.
    skipped: usize,
    next: Piece,
    collected: [u8; HEAD_BYTES],
    collected_bytes: usize,
    newest_stream: u32,
    /// A new stream adds one, and a reset takes two.
    credit: u32,
    refilled_at: Option<Instant>,
}

/// Bytes that are judged together. `left` is what remains of the frame, with the piece.
#[derive(Clone, Copy)]
enum Piece {
    FirstHead,
    Head,
    Setting { left: usize },
    HeadersStart { left: usize, flags: u8, stream: u32, is_trailers: bool },
}

impl Scanner {
    pub fn new(peer: Peer) -> Self {
        Self {
            peer,
            skipped: if peer == Peer::Client { PREFACE_BYTES } else { 0 },
            next: Piece::FirstHead,
            collected: [0; HEAD_BYTES],
            collected_bytes: 0,
            newest_stream: 0,
            credit: CANCELS_MAX,
            refilled_at: None,
        }
    }

    /// Takes the next bytes. It calls `now` only when a client has used up its cancellations.
    pub fn scan(&mut self, mut bytes: &[u8], now: impl Fn() -> Instant) -> Result<(), Violation> {
        loop {
            let skipped = self.skipped.min(bytes.len());
            self.skipped -= skipped;
            bytes = &bytes[skipped..];
            if bytes.is_empty() {
                return Ok(());
            }
            let size = match self.next {
                Piece::FirstHead | Piece::Head => HEAD_BYTES,
                Piece::Setting { .. } => SETTING_BYTES,
                Piece::HeadersStart { left, .. } => left.min(HEADERS_START_BYTES),
            };
            let (taken, rest) = bytes.split_at(bytes.len().min(size - self.collected_bytes));
            self.collected[self.collected_bytes..][..taken.len()].copy_from_slice(taken);
            self.collected_bytes += taken.len();
            bytes = rest;
            if self.collected_bytes == size {
                self.collected_bytes = 0;
                self.on_piece(size, &now)?;
            }
        }
    }

    fn on_piece(&mut self, size: usize, now: impl Fn() -> Instant) -> Result<(), Violation> {
        let piece = self.collected;
        match self.next {
            Piece::FirstHead if piece[3] != SETTINGS || piece[4] & ACK != 0 => return Err(Violation::NoSettings),
            Piece::FirstHead | Piece::Head => self.on_head(piece, now)?,
            Piece::Setting { .. } if piece[..size] == PUSH_ENABLED => return Err(Violation::PushEnabled),
            Piece::Setting { left } => self.expect_settings(left - size),
            Piece::HeadersStart { left, flags, stream, is_trailers } => {
                check_headers(&piece[..size], flags, stream, is_trailers)?;
                self.expect_head(left - size);
            }
        }
        Ok(())
    }

    fn on_head(&mut self, head: [u8; HEAD_BYTES], now: impl Fn() -> Instant) -> Result<(), Violation> {
        let [a, b, c, kind, flags, stream @ ..] = head;
        let (left, stream) = (u32::from_be_bytes([0, a, b, c]) as usize, stream_id(stream));
        self.expect_head(left);
        match (self.peer, kind) {
            (_, HEADERS) => {
                let is_trailers = self.peer == Peer::Client && stream <= self.newest_stream;
                if stream > self.newest_stream {
                    self.newest_stream = stream;
                    self.credit = CANCELS_MAX.min(self.credit + 1);
                }
                if left > 0 && (is_trailers || flags & PRIORITY != 0) {
                    (self.skipped, self.next) = (0, Piece::HeadersStart { left, flags, stream, is_trailers });
                }
            }
            (Peer::Client, RST_STREAM) => self.on_cancel(now)?,
            (Peer::Target, SETTINGS) => self.expect_settings(left),
            _ => {} // h2 enforces the rules of the others
        }
        Ok(())
    }

    fn on_cancel(&mut self, now: impl Fn() -> Instant) -> Result<(), Violation> {
        if self.credit < 2 {
            let now = now();
            // The first time only starts the clock, and grants one second's worth.
            let millis = self.refilled_at.replace(now).map_or(1000, |earlier| now.duration_since(earlier).as_millis());
            let earned = (millis * u128::from(CANCELS_PER_SECOND) / 1000).min(CANCELS_MAX.into());
            self.credit += earned as u32;
        }
        self.credit = self.credit.checked_sub(2).ok_or(Violation::RapidReset)?;
        Ok(())
    }

    fn expect_head(&mut self, after_bytes: usize) {
        (self.skipped, self.next) = (after_bytes, Piece::Head);
    }

    fn expect_settings(&mut self, left: usize) {
        (self.skipped, self.next) =
            if left < SETTING_BYTES { (left, Piece::Head) } else { (0, Piece::Setting { left }) };
    }
}

/// Judges the start of the payload of HEADERS. h2 refuses one that is too short for its flags.
fn check_headers(start: &[u8], flags: u8, stream: u32, is_trailers: bool) -> Result<(), Violation> {
    let mut rest = start.get(usize::from(flags & PADDED != 0)..).unwrap_or_default();
    if flags & PRIORITY != 0 {
        if rest.first_chunk().is_some_and(|&dependency| stream_id(dependency) == stream) {
            return Err(Violation::SelfDependency);
        }
        rest = rest.get(5..).unwrap_or_default();
    }
    if is_trailers && starts_with_pseudo_header(rest) { Err(Violation::PseudoHeaderInTrailers) } else { Ok(()) }
}

/// h2 refuses a pseudo-header after a regular field, so only the first field matters. The forms are those of RFC 7541, 6.
fn starts_with_pseudo_header(block: &[u8]) -> bool {
    match *block {
        // The entries 1 to 14 of the static table, as a whole field or as the name of a literal.
        [0x81..=0x8e | 0x41..=0x4e | 0x01..=0x0e | 0x11..=0x1e, ..] => true,
        // A short, new name that starts with a colon, plain or as the Huffman code 1011100.
        [0x40 | 0x00 | 0x10, 0x01..=0x7e, b':', ..] | [0x40 | 0x00 | 0x10, 0x81..=0xfe, 0xb8 | 0xb9, ..] => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
    }

    fn greeted(peer: Peer) -> Scanner {
        let mut scanner = Scanner::new(peer);
        let preface = [vec![0; scanner.skipped], frame(SETTINGS, 0, 0, &[])].concat();
        assert_eq!(scanner.scan(&preface, Instant::now), Ok(()));
        scanner
    }

    #[test]
    fn the_verdict_does_not_depend_on_how_frames_are_cut_into_reads() {
        let request = [frame(HEADERS, PRIORITY, 1, &[0, 0, 0, 0, 0, 0x82]), frame(0, 0, 1, &[HEADERS; 40])].concat();
        let cases = [
            (Peer::Client, frame(HEADERS, 0, 1, b"\0\x01a\0"), Ok(())),
            (Peer::Client, frame(HEADERS, PADDED | PRIORITY, 1, &[1]), Ok(())),
            (Peer::Client, frame(SETTINGS, 0, 0, &PUSH_ENABLED), Ok(())),
            (Peer::Target, frame(HEADERS, 0, 1, &[0x88]), Ok(())),
            (Peer::Client, frame(HEADERS, PADDED, 1, b"\0\0\x02:a\0"), Err(Violation::PseudoHeaderInTrailers)),
            (Peer::Client, frame(HEADERS, PRIORITY, 3, &[0x80, 0, 0, 3, 0]), Err(Violation::SelfDependency)),
            (Peer::Target, frame(SETTINGS, 0, 0, &[[0; 6], PUSH_ENABLED].concat()), Err(Violation::PushEnabled)),
        ];
        for (peer, last, verdict) in cases {
            let bytes = [&request[..], &last].concat();
            for size in 1..=bytes.len() {
                let mut scanner = greeted(peer);
                assert_eq!(bytes.chunks(size).try_for_each(|read| scanner.scan(read, Instant::now)), verdict);
            }
        }
    }

    /// How many requests a client gets to cancel, of 10,000, if it also completes `completed` for each.
    fn cancels(completed: u32, pause: Duration) -> usize {
        let (mut scanner, start) = (greeted(Peer::Client), Instant::now());
        let survives = |round: &u32| {
            let streams = (0..=completed).map(|number| (round * (completed + 1) + number) * 2 + 1);
            let mut bytes: Vec<u8> = streams.flat_map(|stream| frame(HEADERS, 0, stream, &[0x82])).collect();
            bytes.extend(frame(RST_STREAM, 0, 1, &[0; 4]));
            scanner.scan(&bytes, || start + pause * *round).is_ok()
        };
        (0..10_000).take_while(survives).count()
    }

    #[test]
    fn only_a_client_that_cancels_most_of_its_requests_and_quickly_is_cut_off() {
        assert!((1000..1200).contains(&cancels(0, Duration::ZERO)));
        assert!(cancels(0, Duration::from_millis(5)) < 1300);
        assert_eq!(cancels(0, Duration::from_millis(10)), 10_000);
        assert_eq!(cancels(1, Duration::ZERO), 10_000);
    }
}
