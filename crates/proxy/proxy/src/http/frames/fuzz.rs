//! The fuzz target for what reads HTTP/2 before h2 does: the scanner, the editor, and the stand-ins of paths.

use std::time::Instant;

use super::editor::{Editor, Notes};
use super::paths::{self, Paths};
use super::scanner::Scanner;
use super::{DATA, HEAD_BYTES, HEADERS, PREFACE_BYTES, Peer, SETTINGS};
use crate::fuzz::{pieces, split};
use crate::http::spelling;

/// Reads the bytes as the frames of a client and of a target, and as a path. True if a frame was edited.
///
/// # Panics
/// When it finds a bug.
pub fn frames(bytes: &[u8]) -> bool {
    let ((seed, text), now) = (split(bytes), Instant::now());
    let mut is_edited = false;
    for (peer, preface_bytes) in [(Peer::Client, PREFACE_BYTES), (Peer::Target, 0)] {
        let sent = [&vec![0; preface_bytes][..], &[0, 0, 0, SETTINGS, 0, 0, 0, 0, 0], text].concat();
        let read = |pieces: &mut dyn Iterator<Item = &[u8]>| {
            let (mut scanner, mut editor, notes) = (Scanner::new(peer), Editor::new(peer), Notes::default());
            let (mut verdict, mut output) = (Ok(()), Vec::new());
            for piece in pieces {
                verdict = verdict.and_then(|()| scanner.scan(piece, || now));
                output.extend_from_slice(editor.edit(piece, &notes).as_deref().unwrap_or(piece));
            }
            (verdict, output, notes.granted_bytes())
        };
        let whole = read(&mut [&sent[..]].into_iter());
        assert_eq!(whole, read(&mut pieces(seed, &sent)), "the split matters");
        assert_eq!(outline(&whole.1[preface_bytes..]), outline(&sent[preface_bytes..]), "other frames were changed");
        is_edited |= !sent.starts_with(&whole.1);
    }
    path_comes_back(&[b"/", &text[..text.len().min(4000)]].concat());
    is_edited
}

/// The whole frames, without what the editor may change.
fn outline(mut bytes: &[u8]) -> Vec<&[u8]> {
    let mut frames = Vec::new();
    while let Some(&[a, b, c, kind, flags, ..]) = bytes.first_chunk::<HEAD_BYTES>()
        && let Some(frame) = bytes.split_off(..HEAD_BYTES + u32::from_be_bytes([0, a, b, c]) as usize)
    {
        match kind {
            HEADERS => frames.push(&frame[3..HEAD_BYTES]),
            DATA if frame.len() == HEAD_BYTES && flags & 1 == 0 => {}
            _ => frames.push(frame),
        }
    }
    frames
}

fn path_comes_back(path: &[u8]) {
    let mut frame = vec![0, 0, 0, HEADERS, 0, 0, 0, 0, 1, 0x44];
    paths::put_string(&mut frame, path);
    let mut paths = Paths::default();
    let Some(edited) = paths.replace(&frame) else { return assert_eq!(spelling::escape(path), None) };
    assert_eq!(edited.len(), frame.len(), "the dynamic tables would differ");
    paths.forget_unused();
    let stand_in = http::uri::PathAndQuery::try_from(&edited[edited.len() - path.len()..]);
    let (mut request, ()) = http::Request::new(()).into_parts();
    request.uri = stand_in.expect("h2 accepts a stand-in").into();
    paths.restore(&mut request);
    crate::http::fuzz::assert_is_sent_as(&request, path);
}
