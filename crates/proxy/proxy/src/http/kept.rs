//! The copy of a request's body from which the request can be sent again.
//!
//! A short body is kept as the pieces in which it arrived. A target of HTTP/2 can refuse a request, by `GOAWAY`, after as much of
//! the body has been sent as its window and the sockets hold. So for such a target more is kept, until its response begins,
//! and within a limit for the whole thread.
//!
//! Rejected: a temporary file for the rest. It would block the thread, and put users' data on a disk.

use std::cell::Cell;

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;

/// How much of any body is kept.
pub(super) const SHORT_BYTES_MAX: usize = 64 << 10;
/// How much of a body is kept for a target of HTTP/2.
pub(super) const LONG_BYTES_MAX: usize = 32 << 20;
/// How much one thread keeps, beyond `SHORT_BYTES_MAX` of each body.
const THREAD_BYTES_MAX: usize = 128 << 20;
/// How many pieces are kept without a copy. Each may hold on to a whole read buffer.
const SHARED_PIECES_MAX: usize = 16;
/// Later pieces are copied into blocks of about this size.
const BLOCK_BYTES: usize = 64 << 10;

thread_local! {
    static THREAD_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// All that was read of a body.
pub(super) struct Kept {
    pieces: Vec<Piece>,
    /// How many of the pieces the current exchange has taken.
    taken: usize,
    bytes: usize,
    pub bytes_max: usize,
}

enum Piece {
    Shared(Bytes),
    Block(Vec<u8>),
    Trailers(Box<HeaderMap>),
}

impl Kept {
    pub fn new() -> Self {
        Self { pieces: Vec::new(), taken: 0, bytes: 0, bytes_max: SHORT_BYTES_MAX }
    }

    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// Whether the current exchange has taken all that is kept.
    pub fn is_taken(&self) -> bool {
        self.taken == self.pieces.len()
    }

    pub fn rewind(&mut self) {
        self.taken = 0;
    }

    /// The next frame that the current exchange has not taken.
    pub fn take(&mut self) -> Option<Frame<Bytes>> {
        let frame = match self.pieces.get(self.taken)? {
            Piece::Shared(data) => Frame::data(data.clone()),
            Piece::Block(data) => Frame::data(Bytes::copy_from_slice(data)),
            Piece::Trailers(trailers) => Frame::trailers(HeaderMap::clone(trailers)),
        };
        self.taken += 1;
        Some(frame)
    }

    /// Adds a frame that the current exchange takes from the client. False if there is no room for it.
    pub fn push(&mut self, frame: &Frame<Bytes>) -> bool {
        if let Some(data) = frame.data_ref() {
            let bytes = self.bytes + data.len();
            let thread_bytes = THREAD_BYTES.get() + charged(bytes) - charged(self.bytes);
            if bytes > self.bytes_max || thread_bytes > THREAD_BYTES_MAX {
                return false;
            }
            THREAD_BYTES.set(thread_bytes);
            self.bytes = bytes;
            let is_shared = self.pieces.len() < SHARED_PIECES_MAX;
            match self.pieces.last_mut() {
                _ if is_shared => self.pieces.push(Piece::Shared(data.clone())),
                Some(Piece::Block(block)) if block.len() + data.len() <= BLOCK_BYTES => block.extend_from_slice(data),
                _ => self.pieces.push(Piece::Block(data.to_vec())),
            }
        }
        self.pieces.extend(frame.trailers_ref().map(|trailers| Piece::Trailers(Box::new(trailers.clone()))));
        self.taken = self.pieces.len();
        true
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        THREAD_BYTES.set(THREAD_BYTES.get() - charged(self.bytes));
    }
}

fn charged(bytes: usize) -> usize {
    bytes.saturating_sub(SHORT_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_in_many_pieces_is_given_back_whole_with_its_trailers() {
        let (mut kept, body) = (Kept::new(), Vec::from_iter((0..200_000_u32).map(|number| (number % 251) as u8)));
        kept.bytes_max = LONG_BYTES_MAX;
        assert!(body.chunks(7).all(|piece| kept.push(&Frame::data(Bytes::copy_from_slice(piece)))));
        assert!(kept.push(&Frame::trailers(HeaderMap::new())) && kept.is_taken());
        kept.rewind();
        let frames = Vec::from_iter(std::iter::from_fn(|| kept.take()));
        assert!(frames.len() < 25 && frames.last().is_some_and(Frame::is_trailers));
        assert!(frames.iter().filter_map(Frame::data_ref).flatten().eq(&body));
    }

    #[test]
    fn long_bodies_share_a_limit_and_short_ones_are_kept_beyond_it() {
        let piece = Frame::data(Bytes::from(vec![0; LONG_BYTES_MAX]));
        let keep = || {
            let mut kept = Kept::new();
            kept.bytes_max = LONG_BYTES_MAX;
            kept.push(&piece).then_some(kept)
        };
        let mut all = Vec::from_iter((0..9).map_while(|_| keep()));
        assert_eq!(all.len(), THREAD_BYTES_MAX / LONG_BYTES_MAX);
        assert!(Kept::new().push(&Frame::data(Bytes::from(vec![0; SHORT_BYTES_MAX]))));
        all.pop();
        assert!(keep().is_some());
    }
}
