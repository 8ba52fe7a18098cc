//! One node's part of a recording: the questions that the recording node puts to it, in their order.
//!
//! | question | the node |
//! |----------|----------|
//! | `Start` | begins to record its steps |
//! | `Await` | says whether it has recorded the awaited event, and waits a moment for that |
//! | `Hold` | drops no further steps, since some node has recorded that event |
//! | `End` | stops, and says what it has |
//! | `Fetch` | sends some of its steps |
//! | `Forget` | drops them |
//!
//! The questions renew a lease. When that runs out, the node drops its steps, so no recording outlasts the node that wanted it for long.

use std::time::Duration;

use quorate_events::{Cursor, Event, Filter, Journal};
use quorate_runtime::clock;
use quorate_runtime::recorder::{self, Extent, Occupied, Recording, Step, Text, What};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::Awaited;
use crate::service::Services;
use crate::survey::Question;

/// How long a node keeps its steps beyond the planned end, or after the last question.
const LEASE: Duration = Duration::from_secs(10);
/// How often a node looks whether that time has passed.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long [`Await`] waits.
pub(super) const AWAIT_MAX: Duration = Duration::from_secs(2);
/// The most steps of one answer. They are encoded and decoded on a gateway's thread.
const FETCH_LEN_MAX: usize = 1_000;

const GONE: &str = "it does not have the recording: it has started again, or was not reached when the recording began";

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Start {
    pub id: String,
    pub steps_max: usize,
    pub duration: Duration,
    /// Whether `duration` is the time that is kept before an event.
    pub waits: bool,
}

impl Question for Start {
    const NAME: &'static str = "trace.start";
    /// The cursor after the node's events so far.
    type Answer = Result<String, Occupied>;

    async fn answer(self, services: &Services) -> Result<Self::Answer, String> {
        let journal = journal()?;
        journal.observe(on_event);
        let me = services.frontend().cluster.me();
        let recording = Recording::new(self.id.clone(), me, self.steps_max, self.duration + LEASE);
        let recording = if self.waits { recording.waiting(self.duration) } else { recording };
        if let Err(occupied) = recording.start() {
            return Ok(Err(occupied));
        }
        tokio::spawn(forget_when_expired(self.id));
        Ok(Ok(journal.end().to_string()))
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Await {
    pub id: String,
    pub event: Awaited,
    pub after: String,
}

impl Question for Await {
    const NAME: &'static str = "trace.await";
    type Answer = bool;

    async fn answer(self, services: &Services) -> Result<bool, String> {
        renewed(&self.id, |_| ())?;
        let journal = journal()?;
        let me = services.frontend().cluster.me().0;
        let filter = Filter { node: Some(me), ..self.event.filter() };
        let mut cursor: Cursor = self.after.parse()?;
        let mut changes = journal.changes();
        let happened = async {
            loop {
                let page = journal.after(cursor, &filter, usize::MAX);
                // An event of another node may be older than the recording.
                if page.events.iter().any(|event| event.by == me) {
                    return;
                }
                cursor = page.cursor;
                let _ = changes.changed().await; // the journal keeps the sender
            }
        };
        let has_happened = timeout(AWAIT_MAX, happened).await.is_ok();
        if has_happened {
            // `Hold` comes a round trip later, when a short recording may have dropped the event itself.
            renewed(&self.id, Recording::hold)?;
        }
        Ok(has_happened)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Hold(pub String);

impl Question for Hold {
    const NAME: &'static str = "trace.hold";
    type Answer = ();

    async fn answer(self, _: &Services) -> Result<(), String> {
        renewed(&self.0, Recording::hold)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct End(pub String);

#[derive(Serialize, Deserialize)]
pub(crate) struct Ended {
    pub extent: Extent,
    /// The node's chip clock when it answered.
    pub now_ns: u64,
}

impl Question for End {
    const NAME: &'static str = "trace.end";
    type Answer = Ended;

    async fn answer(self, _: &Services) -> Result<Ended, String> {
        let extent = renewed(&self.0, Recording::end)?;
        Ok(Ended { extent, now_ns: clock::now().0 })
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Fetch {
    pub id: String,
    pub skipped: usize,
}

impl Question for Fetch {
    const NAME: &'static str = "trace.fetch";
    type Answer = Vec<Step>;

    async fn answer(self, _: &Services) -> Result<Vec<Step>, String> {
        renewed(&self.id, |recording| recording.steps(self.skipped, FETCH_LEN_MAX))
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Forget(pub String);

impl Question for Forget {
    const NAME: &'static str = "trace.forget";
    type Answer = ();

    async fn answer(self, _: &Services) -> Result<(), String> {
        forget(&self.0);
        Ok(())
    }
}

fn renewed<T>(id: &str, work: impl FnOnce(&mut Recording) -> T) -> Result<T, String> {
    let renew_and_work = |recording: &mut Recording| {
        recording.renew(LEASE);
        work(recording)
    };
    recorder::with(id, renew_and_work).ok_or_else(|| GONE.to_owned())
}

async fn forget_when_expired(id: String) {
    while recorder::with(&id, |recording| recording.is_expired()) == Some(false) {
        sleep(LEASE_CHECK_INTERVAL).await;
    }
    forget(&id);
}

fn forget(id: &str) {
    if let Some(recording) = recorder::take(id) {
        super::drop_elsewhere(recording);
    }
}

fn journal() -> Result<&'static Journal, String> {
    Journal::of_process().ok_or_else(|| "it keeps no events".to_owned())
}

fn on_event(event: &Event) {
    if recorder::is_on() {
        let what = What::Event(event.number, event.kind.as_str().into());
        recorder::record(what, Text::Written(event.message.as_str().into()));
    }
}
