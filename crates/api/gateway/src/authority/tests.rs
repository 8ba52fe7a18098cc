//! Frames as clients send them, and as no client should.

use std::collections::VecDeque;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const END_HEADERS: u8 = 0x4;
const INVALID: &str = "http://127.0.0.1:2379";

/// A client that remembers headers as Go's does: it adds every literal to its table and forgets the oldest entry first.
struct Client {
    authority: &'static str,
    /// Size and name of each entry, the newest first.
    table: VecDeque<(usize, &'static str)>,
    stream: u32,
}

impl Client {
    fn new(authority: &'static str) -> Self {
        Self { authority, table: VecDeque::new(), stream: 1 }
    }

    fn remember(&mut self, name: &'static str, value: &str) {
        self.table.push_front((name.len() + value.len() + 32, name));
        while self.table.iter().map(|(bytes, _)| bytes).sum::<usize>() > TABLE_BYTES {
            self.table.pop_back();
        }
    }

    /// A request whose `grpc-timeout` no other request has.
    fn request(&mut self, timeout: &str) -> Vec<u8> {
        let mut block = vec![0x83, 0x86, 0x04, 4, b'/', b'a', b'/', b'b']; // POST, http, a path that stays out of the table
        match self.table.iter().position(|(_, name)| *name == ":authority") {
            Some(at) if at < 65 => block.push(0x80 | u8::try_from(62 + at).expect("a short table")),
            Some(at) => block.extend([0xff, u8::try_from(at - 65).expect("a short table")]),
            None => {
                block.push(0x41);
                let mut code = Vec::new();
                httlib_huffman::encode(self.authority.as_bytes(), &mut code).expect("any text has a code");
                block.push(0x80 | u8::try_from(code.len()).expect("a short text"));
                block.extend(code);
                self.remember(":authority", self.authority);
            }
        }
        block.extend([0x40, 12]);
        block.extend(b"grpc-timeout");
        block.push(u8::try_from(timeout.len()).expect("a short text"));
        block.extend(timeout.as_bytes());
        self.remember("grpc-timeout", timeout);
        let mut frame = frame(HEADERS, END_HEADERS | 1, &block);
        frame[5..9].copy_from_slice(&self.stream.to_be_bytes());
        self.stream += 2;
        frame
    }
}

fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let [_, a, b, c] = u32::try_from(payload.len()).expect("a short payload").to_be_bytes();
    [&[a, b, c, kind, flags, 0, 0, 0, 1], payload].concat()
}

fn opening() -> Vec<u8> {
    [PREFACE, &[0, 0, 0, 4, 0, 0, 0, 0, 0]].concat() // an empty SETTINGS frame
}

/// What passes when the bytes arrive in `pieces`, and whether later bytes would be checked.
fn checked<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> (Vec<u8>, bool) {
    let (mut rewriter, mut out, mut goes_on) = (FrameRewriter::default(), BytesMut::new(), true);
    for piece in pieces {
        if goes_on {
            goes_on = rewriter.check(piece, &mut out);
        } else {
            out.extend_from_slice(piece);
        }
    }
    rewriter.release_held(&mut out);
    (out.to_vec(), goes_on)
}

#[test]
fn valid_requests_pass_unchanged_and_end_the_check() {
    for bytes in [
        b"GET / HTTP/1.1\r\nHost: a\r\n\r\n".to_vec(),
        b"PRI * HTTP/1.1\r\n\r\n".to_vec(),
        [opening(), Client::new("localhost:2379").request("1S")].concat(),
        [opening(), frame(HEADERS, END_HEADERS, &[0x41, 0xff, 0xff, 0xff, 0xff, 0xff]), vec![7; 99]].concat(),
        [opening(), frame(HEADERS, 0, &[0x41]), frame(9, END_HEADERS, &[1, b'/'])].concat(),
        [opening(), frame(HEADERS, END_HEADERS | PADDED, &[200, 1])].concat(),
        [opening(), vec![0xff; 40_000]].concat(),
    ] {
        let (whole, goes_on) = checked([&bytes[..]]);
        assert_eq!(whole, bytes);
        assert!(!goes_on || bytes.ends_with(&[0xff]), "{bytes:?}");
        assert_eq!(checked(bytes.chunks(1)).0, bytes);
    }
}

#[test]
fn a_frame_that_breaks_off_is_passed_on() {
    let bytes = [opening(), Client::new(INVALID).request("1S")].concat();
    for cut in 0..bytes.len() {
        assert_eq!(checked([&bytes[..cut]]).0, bytes[..cut]);
    }
}

#[test]
fn an_invalid_authority_is_replaced_however_the_bytes_arrive() {
    let mut client = Client::new(INVALID);
    let bytes = [opening(), client.request("1S"), frame(0, 1, &[0; 300]), client.request("2S")].concat();
    let (whole, goes_on) = checked([&bytes[..]]);
    let host = [&[0x41], HOST].concat();
    assert!(goes_on && whole.windows(host.len()).any(|part| part == host));
    for size in [1, 2, 7, 50] {
        assert_eq!(checked(bytes.chunks(size)).0, whole);
    }
}

#[test]
fn padding_and_priority_stay() {
    let invalid = |text: &[u8]| {
        let payload = [&[3, 0, 0, 0, 0, 9, 0x41], text, &[0x83, 0, 0, 0]].concat();
        [opening(), frame(HEADERS, END_HEADERS | PADDED | PRIORITY, &payload)].concat()
    };
    assert_eq!(checked([&invalid(b"\x07a://b:1")[..]]).0, invalid(HOST));
}

#[test]
fn a_value_that_empties_the_table_is_left_alone() {
    for (len, is_rewritten) in [(TABLE_BYTES - ENTRY_BYTES, true), (TABLE_BYTES - ENTRY_BYTES + 1, false)] {
        let [low, high] = [(len - 127) % 128, (len - 127) / 128].map(|part| u8::try_from(part).expect("7 bits"));
        let block = [&[0x41, 0x7f, 0x80 | low, high][..], &vec![b'/'; len]].concat();
        let bytes = [opening(), frame(HEADERS, END_HEADERS, &block)].concat();
        assert_eq!(checked([&bytes[..]]).0 != bytes, is_rewritten, "{len}");
    }
}

#[tokio::test]
async fn a_client_that_does_not_show_its_protocol_in_time_is_disconnected() {
    for said in [&b""[..], b"PRI * HT"] {
        let (mut client, server) = tokio::io::duplex(64);
        client.write_all(said).await.expect("the pipe has space");
        let ended = AuthorityRewriter::new(server, Duration::from_millis(1)).read_to_end(&mut Vec::new()).await;
        assert_eq!(ended.expect_err("it said no more").kind(), io::ErrorKind::TimedOut);
    }
}

#[test]
fn damaged_bytes_are_passed_on_the_same_however_they_come() {
    let mut draw = ChaCha8Rng::seed_from_u64(1);
    let mut client = Client::new(INVALID);
    let fine = [opening(), client.request("1S"), frame(0, 1, &[0; 9]), client.request("2S")].concat();
    for _ in 0..20_000 {
        let mut bytes = fine.clone();
        for _ in 0..draw.random_range(1..6) {
            let at = draw.random_range(PREFACE.len()..bytes.len());
            bytes[at] = draw.random();
        }
        let whole = checked([&bytes[..]]).0;
        assert_eq!(checked(bytes.chunks(draw.random_range(1..40))).0, whole);
    }
}

/// With a longer host, the server's table would forget entries before the client's does.
#[tokio::test]
async fn the_servers_table_has_every_entry_that_the_client_refers_to() {
    const REQUESTS: usize = 500;
    let (mut client, server) = tokio::io::duplex(1 << 20);
    let said = tokio::spawn(async move {
        let mut bytes = opening();
        let mut invalid = Client::new(INVALID);
        for request in 0..REQUESTS {
            bytes.extend(invalid.request(&format!("{}m", 10_000 + request)));
        }
        client.write_all(&bytes).await.expect("it is read");
        client.read_to_end(&mut Vec::new()).await // until the server is done
    });
    let (reader, writer) = tokio::io::split(server);
    let server = tokio::io::join(AuthorityRewriter::new(reader, Duration::from_secs(60)), writer);
    let mut server = h2::server::handshake(server).await.expect("HTTP/2");
    for request in 0..REQUESTS {
        let (head, mut respond) = server.accept().await.expect("a request").expect("no error");
        assert_eq!(head.uri().authority().map(Authority::as_str), Some("-"));
        assert_eq!(head.headers()["grpc-timeout"], format!("{}m", 10_000 + request));
        respond.send_response(http::Response::new(()), true).expect("it is open");
    }
    drop(server);
    said.await.expect("no panic").expect("no error");
}

/// The gRPC library for C++ and Python spells the name out. It lists all addresses of its target, and may continue in further frames.
#[test]
fn an_authority_with_a_literal_name_is_replaced() {
    let mut coded = Vec::new();
    httlib_huffman::encode(b":authority", &mut coded).expect("any text has a code");
    let coded = [vec![0x80 | u8::try_from(coded.len()).expect("a short text")], coded].concat();
    for name in [&b"\x0a:authority"[..], &coded] {
        for (representation, flags) in [(0x40, END_HEADERS), (0, END_HEADERS), (0x10, END_HEADERS), (0x40, 0)] {
            let request = |value: &[u8]| {
                let block = [b"\x40\x05:path\x04/a/b", &[representation][..], name, value, &[0x83]].concat();
                [opening(), frame(HEADERS, flags, &block)].concat()
            };
            assert_eq!(checked([&request(b"\x07a:1,b:2")[..]]).0, request(HOST));
            assert_eq!(checked([&request(b"\x03a:1")[..]]).0, request(b"\x03a:1"));
        }
    }
}
