//! The documents in Herd's catalog. Keys and members are a stored format: add to them, but change nothing.
//!
//! | key | document |
//! |---|---|
//! | `machine/ARN` | [`StateMachine`], which is small: lists and every start read it |
//! | `source/ID` | [`Source`]: a line of JSON, then the definition as it was given. It never changes, so nodes cache it by its id |
//! | `version/ARN/NUMBER` | [`Version`]; the number is subtracted from 2^32 - 1, so that the newest comes first |
//! | `alias/ARN/NAME` | [`Alias`] |
//! | `schedule/ARN/NAME` | [`Schedule`] |
//! | `due/TIME/ARN/NAME` | [`Due`]: the next tick of each schedule, the earliest first |
//! | `trigger/ARN/NAME` | [`Trigger`] |
//! | `builds/ARN` | the [`Build`]s of a workflow that is code, the oldest first |
//! | `policy/ARN`, `policies` | Herd's [`Policy`](quorate_herd::Policy) of a machine or an activity; what tells nodes of a change |
//! | `deleting/ARN` | the ARN of a machine whose deletion is not finished |
//! | `activity/ARN` | [`Activity`] |
//! | `tags/ARN` | the tags of a machine or an activity, as a list of [`Tag`] |
//!
//! Why requests at several nodes are safe:
//! 1. A request that changes a machine's source, versions, aliases or schedules first reads the `Machine`, then whatever else it needs, and
//!    writes the `Machine` together with its change, on the condition that the `Machine` has not changed. So these requests have one order,
//!    and rules over several documents hold, such as "an alias routes to versions that exist".
//! 2. A source belongs to the machine, to one version, or to both, and is deleted together with its last owner. A reader that misses a
//!    source has met such a change, and begins again.
//! 3. A change whose outcome is unknown is not tried again here, because the second try could take the first for somebody else's.
//!
//! Rejected: one document for a machine with all its versions and aliases, because each start would read and parse them all.

use std::ops::Range;

use bytes::Bytes;
use quorate_herd::Document;
use quorate_states_language::time::Millis;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Api;
use crate::exception::Exception;
use crate::page::Page;

/// How often a request begins again because another one changed the same documents.
pub const ATTEMPTS_MAX: usize = 32;

/// A state machine.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct StateMachine {
    /// Tells it from earlier machines with its ARN. Its executions are listed under this id.
    pub id: String,
    pub created: Millis,
    pub is_express: bool,
    pub is_deleting: bool,
    /// The id of its current source.
    pub source: String,
    /// The version that has the current source.
    pub published: Option<u32>,
    /// The number of the latest version, which may have been deleted. Numbers are not reused.
    pub last_version: u32,
    pub version_count: usize,
    /// The [`Alias::number`] of the latest alias.
    pub last_alias: u64,
    /// A hash of `publish` and `versionDescription` of the request that created it, to recognize that request.
    pub publication: u64,
    /// Whether it has a limit, which a node that starts it then has to know. From feature level 15 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_limited: bool,
}

/// One revision of a machine.
#[derive(Clone, PartialEq)]
pub struct Source {
    pub settings: Settings,
    pub definition: String,
}

/// All of a revision but its definition. Executions keep it too.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// `None` until the first update.
    pub revision_id: Option<String>,
    pub updated: Millis,
    /// The user with whose rights tasks run.
    pub author: Option<String>,
    pub role_arn: String,
    /// This and the next two are as the API has them.
    pub logging: Value,
    pub tracing: Value,
    pub encryption: Option<Value>,
}

/// A published revision.
#[derive(Serialize, Deserialize)]
pub struct Version {
    pub number: u32,
    pub created: Millis,
    pub source: String,
    pub description: Option<String>,
}

/// A name for one or two versions.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Alias {
    /// Orders the aliases of a machine by their creation.
    pub number: u64,
    pub created: Millis,
    pub updated: Millis,
    pub description: Option<String>,
    pub routes: Vec<Route>,
}

/// The share of an alias's executions that a version gets.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Route {
    pub version: u32,
    /// The version's source, which saves each start a read.
    pub source: String,
    pub percent: u64,
}

/// Starts executions at certain times.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Schedule {
    /// The ARN of the machine, or of one of its versions or aliases.
    pub target: String,
    pub times: Times,
    pub input: String,
    /// The next tick, if there is one.
    pub due: Option<Millis>,
    /// This and the following from feature level 15 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlap: Option<Overlap>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
    /// With a rule for overlaps: the last tick that was allowed to start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<Millis>,
}

/// What a tick does while the execution of the last one runs, other than starting beside it.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Overlap {
    /// It starts nothing.
    Skip,
    /// It stops that execution, and starts its own when that one has ended.
    Replace,
}

/// Starts an execution for each message or change.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Trigger {
    /// Each request that writes the trigger gives it a new one.
    pub id: String,
    /// The ARN of the machine, or of one of its versions or aliases.
    pub target: String,
    pub source: TriggerSource,
    pub author: Option<String>,
    pub is_paused: bool,
    /// All changes up to here have their executions.
    pub position: Option<String>,
    /// Why it starts nothing now.
    pub problem: Option<String>,
    /// What it has last missed.
    pub gap: Option<String>,
}

/// What a trigger reads.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TriggerSource {
    /// The changes of the keys with this prefix.
    Prefix(String),
    /// The messages of this queue of SQS.
    QueueUrl(String),
}

/// When a schedule ticks.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Times {
    Cron(String),
    EverySeconds(u64),
}

/// The next tick of a schedule.
#[derive(Serialize, Deserialize)]
pub struct Due {
    pub at: Millis,
    pub machine_arn: String,
    pub name: String,
    /// When the tick was computed, by the clock of the node that did it. 0 if an earlier release did.
    #[serde(default)]
    pub computed: Millis,
    /// When ticks were last skipped: from the tick before them to the time at which that was done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped: Option<Range<Millis>>,
}

/// One version of the code of a workflow. From feature level 15 on.
#[derive(Serialize, Deserialize)]
pub struct Build {
    pub name: String,
    pub created: Millis,
    /// Workers have registered it without a break between these two times.
    pub since: Millis,
    pub seen: Millis,
}

/// An activity.
#[derive(Serialize, Deserialize)]
pub struct Activity {
    pub created: Millis,
}

/// A tag.
#[derive(Serialize, Deserialize)]
pub struct Tag {
    pub key: String,
    pub value: String,
}

/// The keys. One with an empty last part is the prefix of all such keys.
pub mod key {
    use quorate_states_language::time::Millis;

    pub const DUE: &str = "due/";
    pub const TRIGGERS: &str = "trigger/";

    pub fn machine(arn: &str) -> String {
        ["machine/", arn].concat()
    }

    pub fn source(id: &str) -> String {
        format!("source/{id}")
    }

    pub fn versions(machine_arn: &str) -> String {
        format!("version/{machine_arn}/")
    }

    pub fn version(machine_arn: &str, number: u32) -> String {
        format!("{}{:010}", versions(machine_arn), u32::MAX - number)
    }

    pub fn alias(machine_arn: &str, name: &str) -> String {
        format!("alias/{machine_arn}/{name}")
    }

    pub fn schedule(machine_arn: &str, name: &str) -> String {
        format!("schedule/{machine_arn}/{name}")
    }

    pub fn trigger(machine_arn: &str, name: &str) -> String {
        format!("{TRIGGERS}{machine_arn}/{name}")
    }

    pub fn builds(machine_arn: &str) -> String {
        format!("builds/{machine_arn}")
    }

    pub fn due(at: Millis, machine_arn: &str, name: &str) -> String {
        format!("{DUE}{at:020}/{machine_arn}/{name}")
    }

    pub fn deleting(machine_arn: &str) -> String {
        format!("deleting/{machine_arn}")
    }

    pub fn activity(arn: &str) -> String {
        format!("activity/{arn}")
    }

    pub fn tags(arn: &str) -> String {
        format!("tags/{arn}")
    }
}

/// A document as it was read.
pub struct Stored<T> {
    pub key: String,
    pub revision: u64,
    pub value: T,
}

impl<T: DeserializeOwned> Stored<T> {
    fn decode(document: Document) -> Result<Self, Exception> {
        let value =
            serde_json::from_slice(&document.value).map_err(|error| Exception::unreadable(&document.key, error))?;
        Ok(Self { key: document.key, revision: document.revision, value })
    }
}

impl<T> Stored<T> {
    /// The last part of the key, which is the name of a machine, activity, alias or schedule.
    pub fn name(&self) -> &str {
        self.key.rsplit(['/', ':']).next().unwrap_or_default()
    }

    /// The ARN of a machine or an activity.
    pub fn arn(&self) -> &str {
        self.key.split_once('/').unwrap_or_default().1
    }
}

/// Writes that happen together, and only if certain documents are as they were read.
#[derive(Default)]
pub struct Change {
    expected: Vec<(String, u64)>,
    writes: Vec<(String, Option<Bytes>)>,
}

impl Change {
    /// A change on the condition that a document is as it was read.
    pub fn after<T>(read: &Stored<T>) -> Self {
        let mut change = Self::default();
        change.expect(read.key.clone(), read.revision);
        change
    }

    /// Adds a condition. Revision 0 means that there is no such document.
    pub fn expect(&mut self, key: String, revision: u64) {
        self.expected.push((key, revision));
    }

    pub fn put(&mut self, key: String, value: &impl Serialize) {
        self.writes.push((key, Some(encode(value).into())));
    }

    pub fn put_source(&mut self, id: &str, source: &Source) {
        self.writes
            .push((key::source(id), Some([&encode(&source.settings), "\n", &source.definition].concat().into())));
    }

    pub fn delete(&mut self, key: String) {
        self.writes.push((key, None));
    }
}

/// A document as text.
pub fn encode(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("documents have only text as keys")
}

impl Api {
    pub(crate) async fn read<T: DeserializeOwned>(&self, key: &str) -> Result<Option<Stored<T>>, Exception> {
        self.herd.catalog.get(key).await?.map(Stored::decode).transpose()
    }

    /// The first `limit` documents with this prefix after a key.
    pub(crate) async fn read_many<T: DeserializeOwned>(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<Stored<T>>, Exception> {
        self.herd.catalog.list(prefix, after, limit).await?.into_iter().map(Stored::decode).collect()
    }

    /// A page of the documents with this prefix, and the token of the next page.
    pub(crate) async fn read_page<T: DeserializeOwned>(
        &self,
        prefix: &str,
        page: &Page,
    ) -> Result<(Vec<Stored<T>>, Option<String>), Exception> {
        let after = page.position.as_ref().map(|position| format!("{prefix}{position}"));
        let mut documents = self.read_many(prefix, after.as_deref(), page.size + 1).await?;
        let token = page.cut(&mut documents, |last| last.key[prefix.len()..].to_owned());
        Ok((documents, token))
    }

    pub(crate) async fn read_source(&self, id: &str) -> Result<Option<Source>, Exception> {
        let Some(document) = self.herd.catalog.get(&key::source(id)).await? else { return Ok(None) };
        let text = str::from_utf8(&document.value).map_err(|error| Exception::unreadable(&document.key, error))?;
        let (settings, definition) = text.split_once('\n').unwrap_or_default();
        let settings = serde_json::from_str(settings).map_err(|error| Exception::unreadable(&document.key, error))?;
        Ok(Some(Source { settings, definition: definition.to_owned() }))
    }

    pub(crate) async fn builds(&self, machine_arn: &str) -> Result<Vec<Build>, Exception> {
        Ok(self.read(&key::builds(machine_arn)).await?.map(|stored| stored.value).unwrap_or_default())
    }

    pub(crate) async fn find_machine(&self, arn: &str) -> Result<Option<Stored<StateMachine>>, Exception> {
        self.read(&key::machine(arn)).await
    }

    /// A machine, also one that is being deleted.
    pub(crate) async fn machine(&self, arn: &str) -> Result<Stored<StateMachine>, Exception> {
        self.find_machine(arn).await?.ok_or_else(|| Exception::no_machine(arn))
    }

    /// A machine that is not being deleted.
    pub(crate) async fn active_machine(&self, arn: &str) -> Result<Stored<StateMachine>, Exception> {
        let machine = self.machine(arn).await?;
        if machine.value.is_deleting { Err(Exception::deleting(arn)) } else { Ok(machine) }
    }

    /// Returns whether the conditions held.
    pub(crate) async fn commit(&self, change: Change) -> Result<bool, Exception> {
        Ok(self.herd.catalog.update(&change.expected, change.writes).await?)
    }

    /// Commits a change together with the machine that it concerns, if that machine has not changed since it was read.
    pub(crate) async fn commit_to(
        &self,
        machine: &Stored<StateMachine>,
        mut change: Change,
    ) -> Result<bool, Exception> {
        change.expect(machine.key.clone(), machine.revision);
        change.put(machine.key.clone(), &machine.value);
        self.commit(change).await
    }
}
