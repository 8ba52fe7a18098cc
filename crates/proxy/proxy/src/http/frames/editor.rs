//! Counts frames on their way to h2, and changes the few that h2 would refuse without need.
//!
//! | peer   | frame                                | what is done                                                             |
//! |--------|--------------------------------------|--------------------------------------------------------------------------|
//! | both   | DATA                                 | counted, so that the waiting ones are packed in time                     |
//! | client | HEADERS with an unusual path         | the path gets a stand-in                                                 |
//! | target | WINDOW_UPDATE of the connection      | added up, since h2 does not tell how much may be sent                    |
//! | target | empty DATA that ends no stream       | dropped: h2 ends a connection after 100 that follow another empty one    |
//!
//! A frame that must be read is held back until it is whole. h2 could not use it earlier.

use std::cell::{Cell, RefCell};

use http::request::Parts;

use super::paths::Paths;
use super::{DATA, END_STREAM, FRAME_BYTES_MAX, HEAD_BYTES, HEADERS, PREFACE_BYTES, Peer, WINDOW_UPDATE, stream_id};

/// After so many DATA frames, the connection pauses.
const DATA_FRAMES_MAX: u32 = 1024;
/// So many empty DATA frames reach h2, which notices those on a wrong stream.
const EMPTY_FRAMES_MAX: u32 = 50;

/// What the editor of a connection has noted.
#[derive(Default)]
pub(in crate::http) struct Notes {
    pause: Cell<Pause>,
    paths: RefCell<Paths>,
    granted_bytes: Cell<u64>,
}

/// While a connection pauses, h2 gets no more bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Pause {
    #[default]
    None,
    Due,
    /// h2 has asked for more, so it has worked on all whole frames.
    Begun,
}

impl Notes {
    /// Ends a pause, and says whether there was one. The caller has accepted all requests. It packs the inboxes and polls again.
    pub fn resume(&self) -> bool {
        let has_paused = self.pause.get() == Pause::Begun;
        if has_paused {
            self.pause.set(Pause::None);
            self.paths.borrow_mut().forget_unused();
        }
        has_paused
    }

    /// Gives a request its own path, if it has a stand-in.
    pub fn restore_path(&self, request: &mut Parts) {
        self.paths.borrow().restore(request);
    }

    /// By how much the target has enlarged the connection's window so far.
    pub fn granted_bytes(&self) -> u64 {
        self.granted_bytes.get()
    }

    /// h2 asks for more. True if it must wait.
    pub(super) fn pauses(&self) -> bool {
        if self.pause.get() == Pause::Due {
            self.pause.set(Pause::Begun);
        }
        self.pause.get() == Pause::Begun
    }
}

/// Follows the frames of one direction, however they are cut into reads.
pub(super) struct Editor {
    peer: Peer,
    /// How many bytes pass before the next frame.
    skipped: usize,
    /// The beginning of the next frame.
    held: Vec<u8>,
    data_frames: u32,
    empty_frames: u32,
}

impl Editor {
    pub fn new(peer: Peer) -> Self {
        let skipped = if peer == Peer::Client { PREFACE_BYTES } else { 0 };
        Self { peer, skipped, held: Vec::new(), data_frames: 0, empty_frames: 0 }
    }

    /// Takes the next bytes, and gives those that h2 gets in their place, unless they are the same.
    pub fn edit(&mut self, fresh: &[u8], notes: &Notes) -> Option<Vec<u8>> {
        let mut held = std::mem::take(&mut self.held);
        let has_held = !held.is_empty();
        if has_held {
            held.extend_from_slice(fresh);
        }
        let input = if has_held { &held[..] } else { fresh };
        let (mut output, mut copied, mut at) = (Vec::new(), 0, 0);
        loop {
            let skipped = self.skipped.min(input.len() - at);
            (self.skipped, at) = (self.skipped - skipped, at + skipped);
            let Some(&[a, b, c, kind, ..]) = input[at..].first_chunk::<HEAD_BYTES>() else { break };
            let length = u32::from_be_bytes([0, a, b, c]) as usize;
            let is_read = match (self.peer, kind) {
                (Peer::Client, HEADERS) => length <= FRAME_BYTES_MAX,
                (Peer::Target, WINDOW_UPDATE) => length == 4,
                _ => false,
            };
            let Some(frame) = input[at..].get(..HEAD_BYTES + if is_read { length } else { 0 }) else { break };
            match self.on_frame(frame, length, notes) {
                None => self.skipped = HEAD_BYTES + length,
                Some(replacement) => {
                    output.extend_from_slice(&input[copied..at]);
                    output.extend_from_slice(&replacement);
                    at += frame.len();
                    copied = at;
                }
            }
        }
        if !has_held && copied == 0 && at == input.len() {
            return None;
        }
        output.extend_from_slice(&input[copied..at]);
        self.held = if has_held && at == 0 { held } else { input[at..].to_vec() };
        Some(output)
    }

    /// Gives the replacement of a frame. `frame` is only its head, unless it is one of those that are read.
    fn on_frame(&mut self, frame: &[u8], length: usize, notes: &Notes) -> Option<Vec<u8>> {
        match (self.peer, &frame[3..]) {
            (Peer::Target, &[DATA, flags, ..]) if length == 0 && flags & END_STREAM == 0 => {
                self.empty_frames = self.empty_frames.saturating_add(1);
                return (self.empty_frames > EMPTY_FRAMES_MAX).then(Vec::new);
            }
            (_, [DATA, ..]) => {
                self.data_frames = (self.data_frames + 1) % DATA_FRAMES_MAX;
                if self.data_frames == 0 {
                    notes.pause.set(Pause::Due);
                }
            }
            (Peer::Client, [HEADERS, ..]) => {
                return notes.paths.borrow_mut().replace(frame).inspect(|_| notes.pause.set(Pause::Due));
            }
            (Peer::Target, &[WINDOW_UPDATE, _, 0, 0, 0, 0, a, b, c, d]) => {
                // An increment has a reserved bit, like a stream's id.
                notes.granted_bytes.update(|bytes| bytes + u64::from(stream_id([a, b, c, d])));
            }
            _ => {} // h2 reads the others
        }
        None
    }
}
