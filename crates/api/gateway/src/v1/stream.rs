//! `GET /v1/stream?topics=events,chains`: several topics on one connection, as server-sent events.
//!
//! ```text
//! event: chains
//! data: {"asked":1,"revision":7,…}
//!
//! event: events
//! id: events=1-17.2-40
//! data: {"asked":1,"events":[…],…}
//! ```
//!
//! A topic is a route of `/v1`. The stream asks that route once a second on its client's behalf, and sends the answer if it is news. So:
//!
//! - A topic has the JSON, the parameters (`locks.prefix=jobs/`) and the permission of its route, which is checked for each answer.
//! - Nothing is asked before the client has read the last answer. A slow client has no queue: it skips states, and misses no event.
//! - The id holds the cursors of the topics that have one. With it, a client goes on at any node, and gets the other topics afresh.
//!
//! Rejected: a signal from each source. It would be quicker, but the status and the figures of other nodes have to be asked for anyway.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{self, BoxStream, SelectAll};
use futures_util::{FutureExt as _, StreamExt as _};
use percent_encoding::percent_encode;
use quorate_frontend::{Error, offload_message};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::body::Body;

use super::content::{EventStream, Served};
use super::page::IN_QUERY;
use super::parameter::{in_header, query};
use super::permission::Needs;
use super::request::Head;
use super::request::{decoded, text};
use super::route::routes;
use super::stream_places::Place;
use super::watch::{HEARTBEAT, LAST_EVENT_ID, event_stream};
use crate::refusal::Refused;
use crate::service::Services;

/// All topics.
#[rustfmt::skip]
const TOPICS: &[Topic] = &[
    Topic { name: "events", defaults: "max_age=1s", news: News::AfterCursor },
    Topic { name: "figures", defaults: "", news: News::AfterCursor },
    Topic { name: "nodes", defaults: "", news: News::AnyChangeBut("news_ms load_per_mille incarnation") },
    Topic { name: "chains", defaults: "", news: News::AnyChangeBut("revision lease_ms last committed round_trip_ms sync_ms") },
    Topic { name: "keyspaces", defaults: "", news: News::AnyChangeBut("revision") },
    Topic { name: "status", defaults: "", news: News::AnyChangeBut(MEASURED_IN_STATUS) },
    Topic { name: "locks", defaults: "limit=100", news: News::AnyChangeBut("left_ms") },
];
const MEASURED_IN_STATUS: &str =
    "revision applied_index bytes leases connections memory_bytes lease_ms last committed lag round_trip_ms sync_ms";

/// The pause between two requests for a topic.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a cursor has moved, when more may be waiting.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(100);
/// How long the stream waits for the first answers before it begins.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

routes! {
    |services, name, head, body|

    /// Hear of several topics on one connection.
    ///
    /// Server-sent events. The type of an event is its topic, and `data` is the answer of `GET /v1/TOPIC`: first as it is, and then within a
    /// second whenever it has changed. `events` and `figures` send only what is new. `TOPIC.NAME=VALUE` gives a topic a parameter of its route,
    /// as in `locks.prefix=jobs/`. Each topic needs the permission of its route all the time. An event of the type `error` has `topic`,
    /// `status`, `error`, and `ended` if that topic does not go on.
    ///
    /// Answer: a stream that ends when all its topics have ended.
    stream: GET "/v1/stream" -> EventStream {
        needs: Needs::Status,
        run: open(services, head),
        parameters: &[
            query("topics", "Some of `events`, `figures`, `nodes`, `chains`, `keyspaces`, `status` and `locks`, with commas between.").required().example("nodes"),
            in_header("last-event-id", "The last `id` of an earlier stream, of any node."),
        ],
        answer_examples: &["event: nodes\ndata: {\"asked\":1,"],
    }
}
struct Topic {
    /// Its route is `/v1/NAME`.
    name: &'static str,
    /// Its parameters, unless the client gives others.
    defaults: &'static str,
    news: News,
}

/// Which answers of a route are sent.
#[derive(Clone, Copy)]
enum News {
    /// The route is asked for what is `after` the `cursor` of its last answer, and an answer is sent if the cursor has moved.
    AfterCursor,
    /// An answer is sent if it differs from the last one in other fields than these, which are measurements and change all the time.
    AnyChangeBut(&'static str),
}

/// One topic of one stream.
struct Subscription {
    services: Services,
    topic: &'static Topic,
    /// The client's parameters, as they are in a URL.
    parameters: Vec<String>,
    cursor: Option<String>,
    /// Stands for the last answer or refusal that was sent.
    sent: Option<u64>,
    pause: Duration,
    has_ended: bool,
}

/// An answer of a topic's route.
struct Answer {
    json: String,
    cursor: Option<String>,
    /// Differs between two answers if the second one is news.
    digest: u64,
}

struct Message {
    topic: &'static str,
    outcome: Result<Answer, Refused>,
}

/// The messages of all topics, as one text after the other.
struct Merged {
    topics: SelectAll<BoxStream<'static, Message>>,
    /// By topic: how far the client has been told.
    cursors: BTreeMap<&'static str, String>,
    _place: Place,
}

/// Streams the topics until the client disconnects, or may see none of them any more.
async fn open(services: &Services, head: &Head) -> Served<EventStream> {
    let mut subscriptions = subscriptions(services, head)?;
    let place = Place::take(services.frontend().auth.identity_of(&services.call().caller).await.ok())?;
    let resumed = subscriptions.iter().filter_map(|one| Some((one.topic.name, one.cursor.clone()?)));
    let mut merged = Merged { topics: SelectAll::new(), cursors: resumed.collect(), _place: place };

    let firsts = join_all(subscriptions.iter_mut().map(|one| timeout(FIRST_ANSWER_TIMEOUT, one.look()))).await;
    for (subscription, first) in subscriptions.into_iter().zip(firsts) {
        let first = match first.ok().flatten() {
            // A browser that gets status 200 reconnects whenever the stream ends, for ever.
            Some(Message { topic, outcome: Err(Refused(code, why)) }) if code.is_lasting() => {
                return Err(Refused(code, format!("{why} (topic `{topic}`)")));
            }
            first => first,
        };
        merged.topics.push(stream::iter(first).chain(stream::unfold(subscription, Subscription::next)).boxed());
    }
    Ok(event_stream(services, stream::unfold(merged, Merged::next)).into())
}

/// The topics that a request names, each with its parameters and its cursor.
fn subscriptions(services: &Services, head: &Head) -> Result<Vec<Subscription>, Refused> {
    let query: Vec<_> = pairs(head.uri.query().unwrap_or_default()).collect();
    let names = query.iter().find(|(name, _)| *name == "topics").map(|(_, names)| text(&decoded(names)));
    let mut all: Vec<Subscription> = Vec::new();
    for name in names.unwrap_or_default().split(',') {
        let Some(topic) = TOPICS.iter().find(|topic| topic.name == name) else {
            let known = Vec::from_iter(TOPICS.iter().map(|topic| topic.name)).join(",");
            return Err(Refused::bad_request(format!("there is no topic `{name}`: choose from `?topics={known}`")));
        };
        if all.iter().all(|one| one.topic.name != name) {
            all.push(Subscription::new(services.clone(), topic));
        }
    }

    for (name, value) in query.into_iter().filter(|(name, _)| *name != "topics") {
        let (topic, parameter) = name.split_once('.').unwrap_or_default();
        match all.iter_mut().find(|one| one.topic.name == topic) {
            Some(one) if parameter != "wait" => one.parameters.push(format!("{parameter}={value}")),
            _ => {
                let why = "only `topics`, and those of the chosen topics, such as `events.kind` or `locks.prefix`";
                return Err(Refused::bad_request(format!("there is no parameter `{name}` here, {why}")));
            }
        }
    }

    let id = head.headers.get(&LAST_EVENT_ID).map(|id| text(id.as_bytes())).unwrap_or_default();
    for (topic, cursor) in pairs(&id) {
        if let Some(one) = all.iter_mut().find(|one| one.topic.name == topic) {
            one.cursor = Some(cursor.to_owned());
        }
    }
    Ok(all)
}

fn pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

impl Subscription {
    fn new(services: Services, topic: &'static Topic) -> Self {
        let pause = Duration::ZERO;
        Self { services, topic, parameters: Vec::new(), cursor: None, sent: None, pause, has_ended: false }
    }

    /// Waits for news, or for a refusal.
    async fn next(mut self) -> Option<(Message, Self)> {
        while !self.has_ended {
            sleep(self.pause).await;
            if let Some(message) = self.look().await {
                return Some((message, self));
            }
        }
        None
    }

    /// Asks the route once.
    async fn look(&mut self) -> Option<Message> {
        // In a task of its own, the request ends although the client reads nothing. It may hold locks for which other clients wait.
        // The set ends the task when the client leaves, so that the limit on streams also bounds their requests.
        let mut asking = JoinSet::new();
        asking.spawn(ask(self.services.for_caller(self.services.call().caller.uncounted()), self.topic, self.uri()));
        let outcome = asking.join_next().await.and_then(Result::ok).unwrap_or_else(|| Err(Error::Stopped.into()));
        let digest = outcome.as_ref().map_or_else(|Refused(code, why)| digest(&(code, why)), |answer| answer.digest);
        self.pause = INTERVAL;
        if self.sent.replace(digest) == Some(digest) {
            return None;
        }
        match &outcome {
            Ok(Answer { cursor: Some(cursor), .. }) => {
                self.cursor = Some(cursor.clone());
                self.pause = CATCH_UP_INTERVAL;
            }
            Ok(_) => {}
            Err(Refused(code, _)) => self.has_ended = code.is_lasting(),
        }
        Some(Message { topic: self.topic.name, outcome })
    }

    /// Of two parameters with one name, a route takes the first.
    fn uri(&self) -> String {
        let after =
            self.cursor.as_ref().map(|cursor| format!("after={}&", percent_encode(cursor.as_bytes(), IN_QUERY)));
        format!(
            "/v1/{}?{}{}&{}",
            self.topic.name,
            after.unwrap_or_default(),
            self.parameters.join("&"),
            self.topic.defaults
        )
    }
}

/// Serves the topic's route as if the client had asked it.
fn ask(services: Services, topic: &'static Topic, uri: String) -> BoxFuture<'static, Result<Answer, Refused>> {
    async move {
        let response = super::answer(&services, "", &super::own_request(&uri)?, Body::empty()).await?;
        let body = super::content::collected(response).await?;
        Ok(offload_message(move || Answer::of(&body, topic.news)).await?)
    }
    .boxed()
}

impl Answer {
    fn of(json: &Bytes, news: News) -> Self {
        let mut value: Value = serde_json::from_slice(json).unwrap_or_default();
        match news {
            News::AfterCursor => {
                let cursor = value["cursor"].as_str().map(str::to_owned);
                Self { json: text(json), digest: digest(&cursor), cursor }
            }
            News::AnyChangeBut(measured) => {
                remove_fields(&mut value, &Vec::from_iter(measured.split(' ')));
                Self { json: text(json), digest: digest(&value.to_string()), cursor: None }
            }
        }
    }
}

fn remove_fields(value: &mut Value, names: &[&str]) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !names.contains(&name.as_str()));
            fields.values_mut().for_each(|field| remove_fields(field, names));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| remove_fields(item, names)),
        _ => {}
    }
}

fn digest(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Merged {
    /// The next text of the stream; `None` when all topics have ended.
    async fn next(mut self) -> Option<(String, Self)> {
        let text = match timeout(HEARTBEAT, self.topics.next()).await {
            Ok(message) => self.encode(message?),
            Err(_) => ":\n\n".to_owned(),
        };
        Some((text, self))
    }

    fn encode(&mut self, Message { topic, outcome }: Message) -> String {
        match outcome {
            Ok(Answer { json, cursor: None, .. }) => format!("event: {topic}\ndata: {json}\n\n"),
            Ok(Answer { json, cursor: Some(cursor), .. }) => {
                self.cursors.insert(topic, cursor);
                let id = Vec::from_iter(self.cursors.iter().map(|(topic, cursor)| format!("{topic}={cursor}")));
                format!("event: {topic}\nid: {}\ndata: {json}\n\n", id.join("&"))
            }
            Err(Refused(code, why)) => {
                let status = code.status().as_u16();
                let error = json!({ "topic": topic, "status": status, "error": why, "ended": code.is_lasting(), "code": code.name() });
                format!("event: error\ndata: {error}\n\n")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_topic_is_a_route() {
        for topic in TOPICS {
            let path = format!("/v1/{}", topic.name);
            assert_eq!(super::super::own_request(&path).expect("it has a route").route.path, path);
        }
    }
}
