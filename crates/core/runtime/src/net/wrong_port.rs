//! Connections to the wrong port: a client dials the port for nodes, or a node dials the port for clients.
//!
//! Clients speak HTTP, and no frame of the nodes' protocol looks like the start of HTTP. So each side can recognise the mistake, and a
//! client gets an answer that it understands.
//!
//! | the dialer | what happens |
//! |------------|--------------|
//! | an HTTP/1.1 client, at a port for nodes | it gets status 421 and the reason as `{"error": "..."}` |
//! | a gRPC client (HTTP/2), at a port for nodes | its first call fails with `FailedPrecondition` and the reason |
//! | a node, at a port for clients | the answer begins with `HTTP/`, so the node reports [`HelloError::ForClients`] |
//!
//! Source: frames of HTTP/2, RFC 9113 (4.1); its headers, RFC 7541 (5, A); gRPC over HTTP/2 (Trailers-Only).

use bytes::{Buf, BytesMut};
use quorate_tls::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::hello::{HELLO_TIMEOUT, HelloError};

/// The text that a client gets.
const WHY: &str =
    "this port is for other nodes (`peer` in the configuration): use the one for clients (`client`, most often 2379)";

/// The first bytes of an HTTP/2 connection.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// An empty SETTINGS frame, and one that acknowledges the settings of the other side.
const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 4, 1, 0, 0, 0, 0];
const FRAME_HEAD_BYTES: usize = 9;
const HEADERS: u8 = 1;
/// The most bytes that are read before the first call of a client.
const READ_BYTES_MAX: usize = 64 << 10;

/// Whether these first bytes of a connection are the method of an HTTP request, so that the dialer is a client.
pub(super) fn is_client(first: &[u8]) -> bool {
    let end = first.iter().position(|byte| !byte.is_ascii_uppercase());
    end.is_some_and(|end| end >= 3 && first[end] == b' ')
}

/// The error for an answer that shows that a port is not for nodes.
pub(super) fn is_for_clients(answer: &[u8]) -> Option<HelloError> {
    answer.starts_with(b"HTTP/").then_some(HelloError::ForClients)
}

/// Tells a client which port to use. `received` holds the bytes that the client has sent.
pub(super) async fn explain(mut stream: Stream, mut received: BytesMut) {
    let explained = async {
        let answer = if PREFACE.starts_with(&received[..received.len().min(PREFACE.len())]) {
            stream.write_all(SETTINGS).await?;
            let Some(call) = first_call(&mut stream, &mut received).await? else { return Ok(()) };
            refusal(call)
        } else {
            let body = format!("{{\"error\":\"{WHY}\"}}\n");
            let head = "HTTP/1.1 421 Misdirected Request\r\ncontent-type: application/json\r\nconnection: close";
            format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into_bytes()
        };
        stream.write_all(&answer).await?;
        stream.shutdown().await?;
        // The kernel resets a connection that is closed with unread bytes, and then the answer may not arrive.
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
        Ok::<_, std::io::Error>(())
    };
    let _ = timeout(HELLO_TIMEOUT, explained).await; // a client that does not read its answer is not waited for
}

/// The HTTP/2 stream of the client's first call; `None` if the client ends the connection or sends too much before it.
async fn first_call(stream: &mut Stream, received: &mut BytesMut) -> std::io::Result<Option<[u8; 4]>> {
    let (mut read_bytes, mut skip) = (received.len(), PREFACE.len());
    loop {
        let skipped = skip.min(received.len());
        received.advance(skipped);
        skip -= skipped;
        if let (0, Some(&[a, b, c, kind, _, ref id @ ..])) = (skip, received.first_chunk::<FRAME_HEAD_BYTES>()) {
            if kind == HEADERS {
                return Ok(Some(*id));
            }
            skip = FRAME_HEAD_BYTES + u32::from_be_bytes([0, a, b, c]) as usize;
            continue;
        }
        let count = if read_bytes < READ_BYTES_MAX { stream.read_buf(received).await? } else { 0 };
        if count == 0 {
            return Ok(None);
        }
        read_bytes += count;
    }
}

/// The HEADERS frame that ends a call as refused.
fn refusal(call: [u8; 4]) -> Vec<u8> {
    let mut headers = vec![0x88, 0x0f, 0x10]; // `:status` 200 and the name `content-type`, as indexes of the static table
    put_text(&mut headers, "application/grpc");
    for (name, value) in [("grpc-status", "9"), ("grpc-message", WHY)] {
        headers.push(0);
        put_text(&mut headers, name);
        put_text(&mut headers, value);
    }
    const ENDS_ALL: u8 = 0x5;
    let [_, a, b, c] = (headers.len() as u32).to_be_bytes();
    [&[a, b, c, HEADERS, ENDS_ALL][..], &call, &headers].concat()
}

/// Appends a short text without compression: its length in seven bits and, if that is not enough, the rest of the length in a second byte.
fn put_text(out: &mut Vec<u8>, text: &str) {
    match text.len() as u8 {
        len @ 0..127 => out.push(len),
        len => out.extend([127, len - 127]),
    }
    out.extend(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_recognised_by_their_first_bytes() {
        for first in [&b"GET / HTTP/1"[..], b"POST /v3/kv/", b"OPTIONS * HT", PREFACE] {
            assert!(is_client(first));
        }
        for first in [&b"Qr\x01\x01\0\0\0\0"[..], b"\x16\x03\x01\x02\0\x01", b"HTTP/1.1 400", b"GET", b""] {
            assert!(!is_client(first));
        }
        assert_eq!(is_for_clients(b"HTTP/1.1 400"), Some(HelloError::ForClients));
        assert!(WHY.len() < 254 && WHY.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"' || byte == b' '));
    }
}
