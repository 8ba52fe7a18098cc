//! The changes of the keys with a prefix, by a watch with the rights of the trigger's author. A position is a revision.
//!
//! If a compaction has removed changes that the trigger has not read, it lists the keys instead, and takes each that is newer than its
//! position for a change. Only deletions and overwritten values are then lost, and the trigger says so.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use quorate_control::swami::Replication;
use quorate_frontend::{Call, Error, Listener, RangeRequest, WatchEnd, WatchRequest, WatchSpec, WatchStream};
use quorate_herd::Error as HerdError;
use quorate_kv::{EventKind, Found, KeyValue, Range, Revision, Span};
use quorate_states_language::json::DATA_BYTES_MAX;
use quorate_stepfunctions::{Batch, Exception, Feed, Message, Subscriber};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::problem;
use crate::caller::exception;
use crate::stores::classified;
use crate::tasks::{NodeTasks, call_of};

/// After so long without a change, the watch is asked how far it has come.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// How many keys one page of a listing has, and about how many bytes.
const PAGE_KEYS_MAX: u64 = 256;
const PAGE_BYTES_MAX: u64 = 4 << 20;

pub(super) struct Changes {
    tasks: Arc<NodeTasks>,
    call: Call,
    span: Span,
    /// All changes up to here have been handed out.
    reached: Revision,
    state: State,
}

enum State {
    Closed,
    Watching(Box<WatchStream>, mpsc::Sender<Result<WatchRequest, Error>>),
    /// The keys that are left, and the revision at which the listing began.
    Listing(Span, Revision),
}

impl Changes {
    pub fn new(tasks: Arc<NodeTasks>, subscriber: &Subscriber, prefix: &str) -> Self {
        let (call, span) = (call_of(subscriber.author.as_deref()), Span::prefix(prefix.to_owned().into()));
        Self { tasks, call, span, reached: Revision(0), state: State::Closed }
    }

    pub fn after(self, position: Option<&str>) -> Self {
        Self { reached: Revision(position.and_then(|text| text.parse().ok()).unwrap_or(0)), ..self }
    }

    /// The revision of the keys. Fails unless the author may read all of them, and they have one order of changes.
    pub async fn present(&mut self) -> Result<Revision, Exception> {
        let (revision, _) = self.page(Range { limit: 1, keys_only: true, ..Range::of(self.span.clone()) }).await?;
        let frontend = &self.tasks.frontend;
        frontend.watches.keyspace_of(&self.span).map_err(refusal)?;
        if frontend.topology.replication_of(self.span.start()) == Replication::Gossip {
            return Err(problem(
                "the keys of a gossip keyspace have no common order of changes, so they cannot have a trigger",
            ));
        }
        Ok(revision)
    }

    async fn page(&mut self, range: Range) -> Result<(Revision, Found), Exception> {
        let request = RangeRequest { page_bytes: Some(PAGE_BYTES_MAX), ..RangeRequest::new(range) };
        let page = self.tasks.frontend.keys.range_whole(&self.call, request).await.map_err(refusal)?;
        Ok((page.revision, page.found))
    }

    async fn open(&mut self) -> Result<State, Exception> {
        let present = self.present().await?;
        if present < self.reached {
            self.reached = Revision(0); // these are other keys now, with revisions of their own
            return Ok(State::Listing(self.span.clone(), present));
        }
        let (requests, mut asked) = mpsc::channel(1);
        let spec = WatchSpec { start: Some(Revision(self.reached.0 + 1)), ..WatchSpec::new(self.span.clone()) };
        requests.try_send(Ok(WatchRequest::Create(spec))).expect("the channel is new");
        let asked = futures_util::stream::poll_fn(move |context| asked.poll_recv(context)).boxed();
        let listener = Listener { requires_leader: true, forwarded_for: None };
        let answers = self.tasks.frontend.watches.open(&self.call, asked, listener).await.map_err(refusal)?;
        Ok(State::Watching(Box::new(answers), requests))
    }

    async fn list(&mut self, left: Span, began: Revision) -> Result<Batch, Exception> {
        let (_, found) = self.page(Range { limit: PAGE_KEYS_MAX, ..Range::of(left.clone()) }).await?;
        let is_missed = |kv: &&KeyValue| self.reached < kv.mod_revision && kv.mod_revision <= began;
        let messages = found.kvs.iter().filter(is_missed).map(|kv| message(EventKind::Put, kv)).collect();
        if let Some(last) = found.kvs.last().filter(|_| found.more) {
            let next = Bytes::from([&last.key[..], b"\0"].concat());
            self.state = State::Listing(
                if let Span::Range(_, end) = left { Span::Range(next, end) } else { Span::From(next) },
                began,
            );
            return Ok(Batch { messages, ..Batch::default() });
        }
        let gap = format!(
            "the history from revision {} to {} was gone when the trigger read it. Each key that had changed got one execution; \
             deletions and overwritten values got none",
            self.reached.0, began.0
        );
        (self.reached, self.state) = (began, State::Closed);
        Ok(Batch { messages, position: Some(began.0.to_string()), gap: Some(gap) })
    }

    async fn read(&mut self) -> Result<Batch, Exception> {
        loop {
            let (answers, requests) = match &mut self.state {
                State::Watching(answers, requests) => (answers, requests),
                State::Listing(left, began) => {
                    let (left, began) = (left.clone(), *began);
                    return self.list(left, began).await;
                }
                State::Closed => {
                    self.state = self.open().await?;
                    continue;
                }
            };
            let Ok(answer) = timeout(PROGRESS_INTERVAL, answers.next()).await else {
                let _ = requests.try_send(Ok(WatchRequest::Progress)); // one that still waits is enough
                continue;
            };
            let answer = answer.unwrap_or(Err(Error::Stopped)).map_err(refusal)?;
            match answer.end {
                Some(WatchEnd::Compacted(_)) => self.state = State::Listing(self.span.clone(), self.present().await?),
                Some(WatchEnd::Refused(error)) => return Err(refusal(error)),
                Some(WatchEnd::Cancelled) => return Err(refusal(Error::Stopped)),
                None if answer.created => {}
                None => {
                    let events: Vec<_> = answer.events.into_iter().collect();
                    self.reached = events.last().map_or(answer.revision, |last| last.kv.mod_revision).max(self.reached);
                    let messages = events.iter().map(|event| message(event.kind, &event.kv)).collect();
                    return Ok(Batch { messages, position: Some(self.reached.0.to_string()), gap: None });
                }
            }
        }
    }
}

impl Feed for Changes {
    fn next(&mut self) -> BoxFuture<'_, Result<Batch, Exception>> {
        Box::pin(self.read())
    }
}

/// A value that is too long for an input is left out, and after it the key.
fn message(kind: EventKind, kv: &KeyValue) -> Message {
    let mut input =
        json!({"type": if kind == EventKind::Put { "PUT" } else { "DELETE" }, "revision": kv.mod_revision.0});
    let value = (kind == EventKind::Put).then_some(("value", &kv.value));
    for (name, bytes) in [("key", &kv.key)].into_iter().chain(value) {
        let (member, text) = match str::from_utf8(bytes) {
            Ok(text) => (name.to_owned(), Value::from(text)),
            Err(_) => (format!("{name}Base64"), BASE64_STANDARD.encode(bytes).into()),
        };
        let fits = input.to_string().len() + text.to_string().len() + 64 <= DATA_BYTES_MAX;
        match fits {
            true => input[member] = text,
            false => input[format!("{name}Bytes")] = bytes.len().into(),
        }
    }
    Message { id: [&kv.mod_revision.0.to_be_bytes()[..], &kv.key].concat(), input: input.to_string(), receipt: None }
}

fn refusal(error: Error) -> Exception {
    if error.is_about_access() {
        return exception(&error);
    }
    match classified(error) {
        HerdError::Refused(why) => problem(why),
        HerdError::Unavailable(why) | HerdError::Unknown(why) => Exception::new(503, "ServiceUnavailable", why),
    }
}
