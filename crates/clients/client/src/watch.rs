//! Watches: each change once and in order, whichever node reports it.
//!
//! A node sends the changes as server-sent events (`/v1/watch`). The id of an event is the revision up to which it has sent everything. A
//! watch hands out changes only when their id has come, so a revision is never cut in two. When the stream breaks, the watch asks the next
//! node for what came after the last id.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use quorate_http_client::Body;
use serde_json::Value;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::api::encoded_bytes;
use crate::client::Client;
use crate::entry::Entry;
use crate::error::Error;
use crate::http::{ANSWER_BYTES_MAX, Call, Reading};

/// A node sends something every 15 s. After this long it has stalled, which breaks no connection.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// The least time between two streams, since nodes may take a watch and end it at once, again and again.
const REOPEN_INTERVAL: Duration = Duration::from_millis(200);

/// What has happened to a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// It was written.
    Put(Entry),
    /// It was deleted.
    Deleted {
        /// The key.
        key: Vec<u8>,
        /// The revision of the deletion.
        revision: u64,
    },
}

impl Client {
    /// Watches a key. The watch reports the changes after revision `after`, or else those after this call has returned.
    ///
    /// # Errors
    /// As for [`Watch::next`].
    pub async fn watch(&self, key: impl AsRef<[u8]>, after: Option<u64>) -> Result<Watch, Error> {
        Watch::begin(self, format!("/v1/watch?key={}", encoded_bytes(key.as_ref())), after).await
    }

    /// Watches the keys that begin with `prefix`, as [`Client::watch`] does.
    ///
    /// ```no_run
    /// # use quorate_client::{Change, Client, Error};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let present = client.entries("workers/").await?;
    /// let mut watch = client.watch_prefix("workers/", Some(present.revision)).await?;
    /// loop {
    ///     match watch.next().await? {
    ///         Change::Put(worker) => println!("{:?} has come", worker.key),
    ///         Change::Deleted { key, .. } => println!("{key:?} has gone"),
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`Watch::next`].
    pub async fn watch_prefix(&self, prefix: impl AsRef<[u8]>, after: Option<u64>) -> Result<Watch, Error> {
        Watch::begin(self, format!("/v1/watch?prefix={}", encoded_bytes(prefix.as_ref())), after).await
    }
}

/// The changes of some keys. It goes on at another node when its node fails, and ends when it is dropped.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    path: String,
    /// The revision up to which all changes were received.
    after: Option<u64>,
    /// The changes up to that revision that were not handed out yet.
    ready: VecDeque<Change>,
    stream: Option<EventStream>,
    reopen_at: Instant,
}

impl Watch {
    async fn begin(client: &Client, path: String, after: Option<u64>) -> Result<Self, Error> {
        let (client, reopen_at) = (client.clone(), Instant::now());
        let mut watch = Self { client, path, after, ready: VecDeque::new(), stream: None, reopen_at };
        watch.receive().await?; // the first id says where the watch begins
        match watch.stream {
            Some(_) => Ok(watch),
            None => Err(Error::Unreachable("the node ended the watch before it began".into())),
        }
    }

    /// Waits for the next change. Dropping the future loses nothing.
    ///
    /// # Errors
    /// [`Error::Compacted`] when the next changes are forgotten: read the keys again, and watch after that revision.
    /// [`Error::Unreachable`] when no node has taken the watch for 10 s; the watch can be used again after that. See [`Error`].
    pub async fn next(&mut self) -> Result<Change, Error> {
        loop {
            if let Some(change) = self.ready.pop_front() {
                return Ok(change);
            }
            self.receive().await?;
        }
    }

    /// Receives the changes up to the next id, or drops the stream if it has broken.
    async fn receive(&mut self) -> Result<(), Error> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            None => {
                sleep_until(self.reopen_at).await;
                let after = self.after.map(|after| format!("&after={after}")).unwrap_or_default();
                let mut call = Call::new(Method::GET, &format!("{}{after}", self.path), Bytes::new());
                call.reading = Reading::Stream;
                let body = self.client.stream(&call).await?;
                self.reopen_at = Instant::now() + REOPEN_INTERVAL;
                self.stream.insert(EventStream { body, events: Events::default(), silent_until: None })
            }
        };
        match stream.next_id().await {
            Some(revision) => {
                self.after = Some(revision);
                self.ready.extend(stream.events.changes.drain(..));
            }
            // If a node has ended the stream for a reason that lasts, the next node refuses the watch for the same reason.
            None => self.stream = None,
        }
        Ok(())
    }
}

/// The stream of one node.
#[derive(Debug)]
struct EventStream {
    body: Body,
    events: Events,
    /// Kept here, so that a reader that often drops its future still notices a stalled node.
    silent_until: Option<Instant>,
}

impl EventStream {
    /// Reads up to the next id. Returns `None` when the stream has ended.
    async fn next_id(&mut self) -> Option<u64> {
        loop {
            if let Some(id) = self.events.parse().ok()? {
                return Some(id);
            }
            let deadline = *self.silent_until.get_or_insert_with(|| Instant::now() + SILENCE_MAX);
            let chunk = timeout_at(deadline, self.body.chunk()).await.ok()?.ok()??;
            self.silent_until = None;
            self.events.push(&chunk);
        }
    }
}

/// Parses server-sent events, as nodes write them.
#[derive(Debug, Default)]
struct Events {
    bytes: Vec<u8>,
    /// How many of the bytes are parsed.
    parsed_len: usize,
    /// The id of the event that is being read. It counts when that event is whole.
    id: Option<u64>,
    /// The changes since the last id.
    changes: Vec<Change>,
}

/// The stream has an error in it, or what is no event.
#[derive(PartialEq, Debug)]
struct Ended;

impl Events {
    fn push(&mut self, chunk: &[u8]) {
        self.bytes.drain(..std::mem::take(&mut self.parsed_len));
        self.bytes.extend_from_slice(chunk);
    }

    /// Parses up to the end of the next event that has an id. Returns `None` if more bytes are needed.
    fn parse(&mut self) -> Result<Option<u64>, Ended> {
        loop {
            let rest = &self.bytes[self.parsed_len..];
            let Some(line_len) = rest.iter().position(|byte| *byte == b'\n') else {
                return if rest.len() > ANSWER_BYTES_MAX { Err(Ended) } else { Ok(None) };
            };
            self.parsed_len += line_len + 1;
            let line = std::str::from_utf8(&rest[..line_len]).map_err(|_| Ended)?;
            match line.split_once(": ") {
                Some(("id", id)) => self.id = Some(id.parse().map_err(|_| Ended)?),
                Some(("data", data)) => self.changes.push(change(data).ok_or(Ended)?),
                Some(("event", "error")) => return Err(Ended),
                None if line.is_empty() && self.id.is_some() => return Ok(self.id.take()),
                _ => {} // a heartbeat, or the end of an event without an id
            }
        }
    }
}

fn change(data: &str) -> Option<Change> {
    let row: Value = serde_json::from_str(data).ok()?;
    let entry = Entry::from_v1(&row)?;
    match row["type"].as_str()? {
        "put" => Some(Change::Put(entry)),
        "delete" => Some(Change::Deleted { key: entry.key, revision: entry.revision }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_counts_only_when_its_last_event_is_whole() {
        let text = ":\n\ndata: {\"type\":\"delete\",\"key\":\"a\",\"revision\":8}\n\n\
                    id: 8\ndata: {\"type\":\"delete\",\"key_base64\":\"/w==\",\"revision\":8}\n\n";
        for cut in 0..text.len() {
            let mut events = Events::default();
            events.push(&text.as_bytes()[..cut]);
            assert_eq!(events.parse(), Ok(None), "after {cut} bytes");
            events.push(&text.as_bytes()[cut..]);
            assert_eq!(events.parse(), Ok(Some(8)));
            assert_eq!(events.changes, [b'a', 0xff].map(|key| Change::Deleted { key: vec![key], revision: 8 }));
            events.push(b"event: error\ndata: {\"error\":\"the node stops\"}\n\n");
            assert_eq!(events.parse(), Err(Ended));
        }
    }
}
