//! The fuzz targets for the request line of HTTP/1, the values of fields, and the paths of routes.

use std::io;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};
use quorate_service_catalog::Service;
use quorate_service_catalog::rules::Encoding;
use tokio::io::{AsyncRead, ReadBuf};

use super::client::{ForwardedClient, used_tls};
use super::compress::negotiate;
use super::feed::Feed;
pub use super::frames::fuzz::frames;
use super::route::{self, Route};
use super::spelling;
pub use super::target::fuzz::responses;
use crate::fuzz::{pieces, split};
use crate::guard::decode_credentials;

/// Feeds the bytes of a client. True if the target of its request was encoded.
///
/// # Panics
/// When it finds a bug.
pub fn requests(bytes: &[u8]) -> bool {
    let (seed, text) = split(&bytes[..bytes.len().min(4000)]);
    let (fed, spelling) = feed(Feed::new(Bytes::copy_from_slice(text)), std::iter::empty());
    assert_eq!((fed.clone(), spelling.clone()), feed(Feed::new(Bytes::new()), pieces(seed, text)), "the split matters");
    let Some(spelling) = spelling else {
        assert_eq!(fed, text);
        return false;
    };
    let [mut given, mut sent] = [&fed[..], text].map(|text| text.splitn(3, |&byte| byte == b' '));
    assert_eq!(given.next(), sent.next(), "the method was changed");
    let (given_target, sent_target) = (given.next().unwrap_or_default(), sent.next().unwrap_or_default());
    assert_eq!(given.next(), sent.next(), "more than the target was changed");
    if sent_target.starts_with(b"/") {
        let request = http::Request::get(given_target).extension(spelling).body(());
        assert_is_sent_as(&request.expect("hyper accepts what was encoded").into_parts().0, sent_target);
    }
    true
}

fn feed<'a>(mut feed: Feed, pieces: impl Iterator<Item = &'a [u8]>) -> (Vec<u8>, Option<spelling::Spelling>) {
    struct Reads<'a>(std::vec::IntoIter<&'a [u8]>);
    impl AsyncRead for Reads<'_> {
        fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            buffer.put_slice(self.0.next().unwrap_or_default());
            Poll::Ready(Ok(()))
        }
    }
    let (mut reads, mut fed) = (Reads(Vec::from_iter(pieces).into_iter()), Vec::new());
    loop {
        let mut room = [0; 300];
        let mut buffer = ReadBuf::new(&mut room);
        assert!(feed.poll_read(&mut reads, &mut Context::from_waker(Waker::noop()), &mut buffer).is_ready());
        if buffer.filled().is_empty() {
            return (fed, feed.begin_body(None));
        }
        fed.extend_from_slice(buffer.filled());
    }
}

/// An HTTP/1 target gets the client's bytes without the fragment, and they cannot end the request line.
pub(super) fn assert_is_sent_as(request: &Parts, written: &[u8]) {
    let (path, query) = (request.uri.path(), request.uri.query());
    let sent = spelling::restore(request, query.map_or([path, "", ""], |query| [path, "?", query])).concat();
    assert_eq!(Some(&sent[..]), written.split(|&byte| byte == b'#').next());
    assert!(sent.iter().all(|&byte| byte > b' ' && byte != 0x7f));
}

/// Reads the bytes as the value of each field that rules take apart. True if one of them says something.
///
/// # Panics
/// When it finds a bug.
pub fn fields(bytes: &[u8]) -> bool {
    if HeaderValue::from_bytes(bytes).is_err() {
        return false;
    }
    let field = |name, appended: &str| {
        let value = HeaderValue::from_bytes(&[bytes, appended.as_bytes()].concat()).expect("both parts are valid");
        HeaderMap::from_iter([(HeaderName::from_static(name), value)])
    };
    let client = |name, appended| Some(ForwardedClient::find(&field(name, appended), &Service::default())?.text);
    for (name, appended) in [("x-forwarded-for", ", 192.0.2.1"), ("forwarded", ", for=192.0.2.1;host=\"a\"")] {
        assert_eq!(client(name, appended).as_deref(), Some("192.0.2.1"), "the client hid what a proxy appended");
    }
    let text = String::from_utf8_lossy(bytes).to_ascii_lowercase();
    let encoding = negotiate(&[Encoding::Gzip], &field("accept-encoding", ""));
    assert!(encoding.is_none() || text.contains("gzip") || text.contains('*'), "it was not asked for");
    let mut buffer = [0; 64];
    let credentials = decode_credentials(bytes, &mut buffer);
    if let Some((name, password)) = credentials {
        let written = STANDARD_NO_PAD.encode([name, b":", password].concat());
        assert!(!name.contains(&b':') && text.contains(&written.to_ascii_lowercase()), "they were not sent");
    }
    let named = client("forwarded", "").or(client("x-forwarded-for", ""));
    used_tls(&field("forwarded", "")).is_some() || named.is_some() || encoding.is_some() || credentials.is_some()
}

/// Routes a path, and reads it as each kind of server does. True if the route is unclear.
///
/// # Panics
/// When a server would read the path as that of another route.
pub fn routes(bytes: &[u8]) -> bool {
    static ROUTES: LazyLock<[Route; 1]> = LazyLock::new(|| {
        let written = serde_json::from_str(r#"{ "path": "/a/b", "to": "guarded" }"#).expect("the keys are known");
        [Route::new(&written, None).expect("the route is valid")]
    });
    let Ok(uri) = http::uri::PathAndQuery::try_from([b"/", &bytes[..bytes.len().min(4000)]].concat()) else {
        return false;
    };
    let Ok(found) = route::find(&*ROUTES, "GET", b"a", uri.path(), |_| true) else { return true };
    for habits in 0..1 << 7 {
        let read = read_as_server(uri.path().as_bytes(), |habit| habits >> habit & 1 == 1);
        let is_guarded = read.len() >= 2 && read[0] == b"a" && read[1] == b"b";
        assert_eq!(is_guarded, found.is_some(), "{uri} is read as {read:?} with the habits {habits:#b}");
    }
    false
}

/// The segments of a path.
fn read_as_server(path: &[u8], has_habit: impl Fn(u32) -> bool) -> Vec<Vec<u8>> {
    let [cuts_early, splits_decoded, takes_backslash, cuts_late, merges, resolves, ends_at_nul] =
        [0, 1, 2, 3, 4, 5, 6].map(has_habit);
    let cut =
        |segment: &[u8], cuts: bool| Vec::from_iter(segment.iter().copied().take_while(|&byte| !cuts || byte != b';'));
    let mut segments: Vec<Vec<u8>> = Vec::new();
    for written in path[1..].split(|&byte| byte == b'/' || (takes_backslash && byte == b'\\')) {
        let mut decoded = decode(&cut(written, cuts_early));
        let nul = decoded.iter().position(|&byte| ends_at_nul && byte == 0);
        decoded.truncate(nul.unwrap_or(decoded.len()));
        for segment in decoded.split(|&byte| splits_decoded && (byte == b'/' || (takes_backslash && byte == b'\\'))) {
            match &cut(segment, cuts_late)[..] {
                b"" if merges => {}
                b"." if resolves => {}
                b".." if resolves => drop(segments.pop()),
                name => segments.push(name.to_vec()),
            }
        }
        if nul.is_some() {
            break;
        }
    }
    segments
}

fn decode(mut text: &[u8]) -> Vec<u8> {
    let mut decoded = Vec::new();
    while let Some(&byte) = text.split_off_first() {
        let digits = text.get(..2).filter(|digits| byte == b'%' && digits.iter().all(u8::is_ascii_hexdigit));
        let escaped = digits.and_then(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok());
        text = &text[if escaped.is_some() { 2 } else { 0 }..];
        decoded.push(escaped.unwrap_or(byte));
    }
    decoded
}
