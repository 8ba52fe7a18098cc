//! `/v1`: keys and values for clients that speak only HTTP. The tests write raw HTTP/1.1.

mod conditions;
mod keys;
mod watch;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::{Server, soon};

/// A response: its status, its headers with lowercase names, and its body.
pub struct Answer {
    pub status: u16,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
}

impl Answer {
    fn header(&self, name: &str) -> &str {
        self.headers.iter().find(|(its, _)| its == name).map_or("", |(_, value)| value)
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).expect("JSON")
    }

    /// The status and the ETag.
    fn found(&self) -> (u16, &str) {
        (self.status, self.header("etag"))
    }

    /// Asserts that the response has this status and an error that contains `why`.
    fn refuses(&self, status: u16, why: &str) {
        let said = self.json();
        let error = said["error"].as_str().expect("an error");
        assert!(self.status == status && error.contains(why), "{} {error}, not {status} {why}", self.status);
    }
}

/// Sends a request like `PUT /v1/kv/a` with headers like `if-match: 7`.
async fn send(server: &Server, request: &str, headers: &[&str], body: &[u8]) -> TcpStream {
    let mut socket = soon(TcpStream::connect(server.address)).await.expect("it listens");
    let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    let length = body.len();
    let head =
        format!("{request} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n{headers}content-length: {length}\r\n\r\n");
    soon(socket.write_all(&[head.as_bytes(), body].concat())).await.expect("sent");
    socket
}

async fn answer(mut socket: TcpStream) -> Answer {
    let mut bytes = Vec::new();
    soon(socket.read_to_end(&mut bytes)).await.expect("an answer");
    let end = bytes.windows(4).position(|part| part == b"\r\n\r\n").expect("a head and a body");
    let head = String::from_utf8(bytes[..end].to_vec()).expect("a head is text");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    let headers = head.lines().skip(1).filter_map(|line| line.split_once(": "));
    let headers = headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
    Answer { status, headers, body: bytes[end + 4..].to_vec() }
}

pub async fn call(server: &Server, request: &str, headers: &[&str], body: impl AsRef<[u8]>) -> Answer {
    answer(send(server, request, headers, body.as_ref()).await).await
}

async fn get(server: &Server, path: &str) -> Answer {
    call(server, &format!("GET {path}"), &[], "").await
}

/// Waits until the server has `count` watchers.
async fn watched_by(server: &Server, count: u32) {
    let line = format!("etcd_debugging_mvcc_watcher_total {count}\n");
    soon(async { while !server.page("/metrics").await.contains(&line) {} }).await;
}

async fn compact(server: &Server, revision: i64) {
    let request = quorate_etcd_messages::etcdserverpb::CompactionRequest { revision, physical: false };
    soon(server.kv().compact(request)).await.expect("a compaction");
}
