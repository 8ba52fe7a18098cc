//! Paths and queries with bytes that RFC 3986 forbids, and that clients send anyway: `?query=up{job="node"}`.
//!
//! nginx and HAProxy pass them on, but `http::Uri` cannot hold them. So they are percent-encoded before hyper or h2 reads
//! the request, and the client's [`Spelling`] travels beside it. Routes, rules and logs see the encoded form, which means the
//! same. An HTTP/1 target gets the client's bytes. None of them is a space or a control character, so none can end a line.

use std::io::Write;

use bytes::Bytes;
use http::request::Parts;

/// The path and the query as the client wrote them. It is an extension of a request whose URI differs from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Spelling(Bytes);

impl Spelling {
    /// `target` is a request's target in origin form or in absolute form.
    pub fn of(target: &[u8]) -> Self {
        let target = target.split(|&byte| byte == b'#').next().unwrap_or_default();
        let authority = memchr::memmem::find(target, b"://").filter(|_| !target.starts_with(b"/"));
        let target = &target[authority.map_or(0, |at| at + 3)..];
        let start = memchr::memchr2(b'/', b'?', target).unwrap_or(target.len());
        Self(Bytes::copy_from_slice(&target[start..]))
    }

    fn path_and_query(&self) -> (&[u8], &[u8]) {
        let (path, query) = self.0.split_at(memchr::memchr(b'?', &self.0).unwrap_or(self.0.len()));
        (if path.is_empty() { b"/" } else { path }, query.get(1..).unwrap_or_default())
    }
}

/// The path, `?` and the query for an HTTP/1 target: the client's own bytes, for each part that no rule has changed.
pub(super) fn restore<'a>(request: &'a Parts, [path, mark, query]: [&'a str; 3]) -> [&'a [u8]; 3] {
    let Some(spelling) = request.extensions.get::<Spelling>() else { return [path, mark, query].map(str::as_bytes) };
    let (spelled_path, spelled_query) = spelling.path_and_query();
    [
        if path == request.uri.path() { spelled_path } else { path.as_bytes() },
        mark.as_bytes(),
        if Some(query) == request.uri.query() { spelled_query } else { query.as_bytes() },
    ]
}

/// Whether [`escape`] may change this byte.
pub(super) fn is_unusual(byte: u8) -> bool {
    matches!(byte, b'"' | b'<' | b'>' | b'`' | 0x80..)
}

/// `target` in a form that `Uri` can hold. `None` if it has that form already, or has a byte that no request may have.
pub(super) fn escape(target: &[u8]) -> Option<Vec<u8>> {
    if !target.iter().copied().any(is_unusual) || target.iter().any(|byte| matches!(byte, 0..=b' ' | 0x7f)) {
        return None;
    }
    let is_text = str::from_utf8(target).is_ok();
    let (mut escaped, mut is_in_query) = (Vec::with_capacity(target.len() + 16), false);
    for &byte in target {
        is_in_query |= byte == b'?';
        let is_refused = match byte {
            b'<' | b'>' => true,
            b'"' => is_in_query,
            b'`' => !is_in_query,
            0x80.. => !is_text,
            _ => false,
        };
        if is_refused {
            write!(escaped, "%{byte:02X}").expect("a Vec takes every write");
        } else {
            escaped.push(byte);
        }
    }
    (escaped.len() > target.len()).then_some(escaped)
}

#[cfg(test)]
mod tests {
    use http::{Request, Uri};

    use super::*;

    fn request(target: &[u8]) -> Option<Parts> {
        let uri = Uri::try_from(escape(target).as_deref().unwrap_or(target)).ok()?;
        Some(Request::get(uri).extension(Spelling::of(target)).body(()).ok()?.into_parts().0)
    }

    #[test]
    fn every_visible_byte_reaches_the_target_as_it_was_written_and_no_other_does() {
        for byte in (0..=u8::MAX).filter(|byte| !b"#?".contains(byte)) {
            let target = [b"/a", &[byte][..], b"%22?", &[byte], b"%3C<"].concat();
            let sent = request(&target).map(|request| {
                restore(&request, [request.uri.path(), "?", request.uri.query().unwrap_or_default()]).concat()
            });
            assert_eq!(sent, (byte > b' ' && byte != 0x7f).then_some(target), "{byte}");
        }
    }

    #[test]
    fn the_authority_and_the_fragment_are_left_out_and_a_rewritten_part_stays_rewritten() {
        for (target, path, sent) in [
            ("http://a/<?\"#b", "/%3C", "/<?\""),
            ("http://a?\"", "/", "/?\""),
            ("/http://a/<?\"", "/http://a/%3C", "/http://a/<?\""),
            ("/<?\"", "/b", "/b?\""),
        ] {
            let request = request(target.as_bytes()).expect("it is valid");
            assert_eq!(restore(&request, [path, "?", "%22"]).concat(), sent.as_bytes());
        }
    }
}
