//! What operators have decided for single state machines and activities: their limits, and how long their executions are kept.
//!
//! Each policy is a document of the catalog. Steps need them, and must not wait for another shard. So every node keeps all of them in
//! memory, and watches one more document, which each change writes too. A node that cannot reach the catalog goes on with what it knows.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_states_language::execution::{Start, Status, Version};
use quorate_states_language::expression::ReferencePath;
use quorate_states_language::json;
use serde::{Deserialize, Serialize};

use crate::catalog::Catalog;
use crate::layout::Id;
use crate::store::decode;
use crate::time::sleep;
use crate::{Error, lock};

/// The key of the document that each change of a policy writes.
pub const POLICIES_CHANGED: &str = "policies";
const PREFIX: &str = "policy/";
/// How often a node looks for changes.
pub(crate) const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// How many policies are read at once.
const AT_ONCE: usize = 500;

/// The policy of a state machine or of an activity. A stored format.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    /// How many of its executions or tasks may run, and begin.
    pub limit: Option<Limit>,
    /// How long its executions are kept.
    pub retention: Retention,
}

/// A limit. What is `None` is not limited. A stored format, which the API shows as it is.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Limit {
    /// How many may run at once.
    pub concurrency: Option<u64>,
    /// How many may begin within any period.
    pub rate: Option<u64>,
    /// The period of both rates. Default: 1.
    pub period_seconds: Option<u64>,
    /// The place in the input whose value is the key, as a reference path.
    pub key: Option<String>,
    /// How many with the same key may run at once.
    pub key_concurrency: Option<u64>,
    /// How many with the same key may begin within any period.
    pub key_rate: Option<u64>,
}

/// How long an execution is kept after each kind of end. `None` is as long as the cluster says. A stored format, which the API shows as
/// it is.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Retention {
    succeeded_seconds: Option<u64>,
    failed_seconds: Option<u64>,
    timed_out_seconds: Option<u64>,
    aborted_seconds: Option<u64>,
}

impl Policy {
    /// The key of the document for the state machine or the activity with this ARN.
    #[must_use]
    pub fn key(arn: &str) -> String {
        [PREFIX, arn].concat()
    }
}

impl Retention {
    pub(crate) fn after(self, status: Status) -> Option<Duration> {
        let seconds = match status {
            Status::Running => None,
            Status::Succeeded => self.succeeded_seconds,
            Status::Failed => self.failed_seconds,
            Status::TimedOut => self.timed_out_seconds,
            Status::Aborted => self.aborted_seconds,
        };
        seconds.map(Duration::from_secs)
    }
}

/// All policies, as a node has read them.
#[derive(Default)]
pub(crate) struct Known {
    /// That of [`POLICIES_CHANGED`].
    pub revision: u64,
    /// By the ARN of each subject that has a limit.
    limited: BTreeMap<String, Limited>,
    pub retentions: BTreeMap<String, Retention>,
}

/// What a step needs to know of a limit.
pub(crate) struct Limited {
    pub subject: Id,
    pub key: Option<ReferencePath>,
}

impl Known {
    pub fn has_limits(&self) -> bool {
        !self.limited.is_empty()
    }

    pub fn limited(&self, arn: &str) -> Option<&Limited> {
        self.limited.get(arn)
    }

    /// Whether an execution has to wait for its turn. A test case calls nothing, and does not count.
    pub fn queues(&self, start: &Start, version: Version) -> bool {
        version >= Version::FOURTH && start.mocks.is_none() && self.limited.contains_key(&start.machine_arn)
    }

    pub fn limited_arns(&self) -> impl Iterator<Item = &str> {
        self.limited.keys().map(String::as_str)
    }

    pub fn arn_of(&self, subject: Id) -> Option<&str> {
        self.limited.iter().find(|(_, limited)| limited.subject == subject).map(|(arn, _)| arn.as_str())
    }

    fn add(&mut self, arn: &str, policy: Policy) {
        if let Some(limit) = policy.limit {
            let key = limit.key.and_then(|path| ReferencePath::parse(&path).ok());
            self.limited.insert(arn.to_owned(), Limited { subject: Id::of(arn), key });
        }
        if policy.retention != Retention::default() {
            self.retentions.insert(arn.to_owned(), policy.retention);
        }
    }
}

impl Limited {
    /// A hash of the key in an input. All inputs without one share a key.
    pub fn key_in(&self, input: &str) -> u64 {
        let Some(path) = &self.key else { return 0 };
        let input = json::parse(input).unwrap_or_default();
        path.get(&input).map_or(0, |key| Id::of(json::text(key)).short())
    }
}

/// Keeps this node's copy of all policies.
pub struct Policies {
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) known: Mutex<Option<Arc<Known>>>,
}

impl Policies {
    /// After a change: reads it here, and gives the other nodes the time in which they read it.
    pub async fn spread(&self) {
        let _ = self.refresh().await; // the change is made, and the next look finds it
        sleep(2 * LOOK_INTERVAL).await;
    }

    /// Reads the policies again, unless this node knows that the subject with this ARN has a limit.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn learn_limit_of(&self, arn: &str) -> Result<(), Error> {
        if !self.is_limited(arn) {
            Box::pin(self.refresh()).await?;
        }
        Ok(())
    }

    /// Whether this node knows that the subject with this ARN has a limit.
    #[must_use]
    pub fn is_limited(&self, arn: &str) -> bool {
        lock(&self.known).as_ref().is_some_and(|known| known.limited(arn).is_some())
    }

    /// Only the first call after a start of the node has to read.
    pub(crate) async fn current(&self) -> Result<Arc<Known>, Error> {
        match self.last() {
            Some(known) => Ok(known),
            None => Box::pin(self.refresh()).await,
        }
    }

    pub(crate) fn last(&self) -> Option<Arc<Known>> {
        lock(&self.known).clone()
    }

    /// Runs until the future is dropped.
    pub(crate) async fn refresh_regularly(&self) {
        loop {
            let _ = self.refresh().await; // what is known stays in use
            sleep(LOOK_INTERVAL).await;
        }
    }

    pub(crate) async fn refresh(&self) -> Result<Arc<Known>, Error> {
        let revision = self.catalog.get(POLICIES_CHANGED).await?.map_or(0, |document| document.revision);
        if let Some(known) = self.last().filter(|known| known.revision >= revision) {
            return Ok(known);
        }
        let (mut read, mut after) = (Known { revision, ..Known::default() }, None);
        let mut has_more = revision > 0;
        while has_more {
            let documents = self.catalog.list(PREFIX, after.as_deref(), AT_ONCE).await?;
            has_more = documents.len() == AT_ONCE;
            for document in documents {
                read.add(&document.key[PREFIX.len()..], decode(&document.value)?);
                after = Some(document.key);
            }
        }
        let mut known = lock(&self.known);
        known.take_if(|known| known.revision < revision);
        Ok(Arc::clone(known.get_or_insert_with(|| Arc::new(read))))
    }
}
