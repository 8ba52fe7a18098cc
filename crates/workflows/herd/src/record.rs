//! What is stored of an execution, and the writes that take it from one step to the next.

use std::sync::Arc;

use bytes::Bytes;
use quorate_kv::{KeyValue, Op, Revision, Span};
use quorate_model::{DecodeError, Feature, Reader, Wire, Writer};
use quorate_states_language::execution::{
    Description, Event, Execution, PartId, Parts, Start, Status, TaskId, Version,
};
use quorate_states_language::time::Millis;
use serde::{Deserialize, Serialize};

use crate::callers::Claim;
use crate::layout::{self, AgeClass, Id};
use crate::policies::Known;
use crate::store::{decode, delete, delete_all, encode, put};
use crate::terms::Term;
use crate::tickets::Ticket;
use crate::{Error, Summary};

/// The label under which lists have the build of an execution that is code.
pub const BUILD_LABEL: &str = "quorate/build";
/// A page of events ends after so many bytes.
const PAGE_BYTES: usize = 64 << 10;

/// An execution as it is stored. A node refuses a record of a later version, since its next step would drop what it does not know.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Record {
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) version: Version,
    /// The interpreter's state.
    pub execution: Execution,
    /// The map run whose child it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub map_run_arn: Option<String>,
    /// What the API noted at its start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    pub(crate) id: Id,
    pub(crate) program: Id,
    /// The group in which it is listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<Id>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_express: bool,
    /// The time of its last step. The next step is not earlier, whichever node's clock it reads.
    pub(crate) stepped: Millis,
    /// Tasks whose claims may not have reached a worker, and when to offer each of them again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) unconfirmed: Vec<(TaskId, Millis)>,
    /// The client's token of the last redrive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) redrive_token: Option<String>,
    /// The client's token of the last skip. From the second version on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) skip_token: Option<String>,
    /// For the child of a map run: the latest call of its parent that it has seen. From the second version on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) fence: TaskId,
    /// The head that makes its calls. In the second and the third version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) caller: Option<Term>,
    /// Several heads may make the calls up to this one. From the second version on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) repeated: TaskId,
    /// The maker of each call that must be accounted for. From the fourth version on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) claims: Vec<Claim>,
    /// From the fourth version on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) tickets: Vec<Ticket>,
    /// Those under which it takes its step.
    #[serde(skip)]
    pub(crate) policies: Arc<Known>,
    /// The author of the program under which it takes its step.
    #[serde(skip)]
    pub(crate) author: Option<String>,
    /// The index of the shard that has it.
    #[serde(skip)]
    pub(crate) shard: usize,
    #[serde(skip)]
    pub(crate) revision: Revision,
    #[serde(skip)]
    pub(crate) stored_bytes: usize,
    /// The stored parts that are attached. A record that takes a step has all of them.
    #[serde(skip)]
    pub(crate) parts: Parts,
}

/// What an unfinished execution waits for. Every node keeps all of these in memory, so they are small.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Agenda {
    pub due: Option<Millis>,
    /// The tasks that wait for a worker, with their activities.
    pub activities: Vec<(TaskId, String)>,
    pub has_calls: bool,
    pub has_ended: bool,
    /// The time of the last step. From the second version on.
    pub stepped: Option<Millis>,
    /// Whether its compensation waits for a person. From the second version on.
    pub is_parked: Option<bool>,
    /// Since when it waits with no end in sight, if it does. From the fourth version on.
    #[expect(clippy::option_option, reason = "an earlier version does not say it")]
    pub waits_since: Option<Option<Millis>>,
    /// This and the tickets are stored only if there is either, from the fourth version on.
    pub priority: i8,
    pub tickets: Vec<Ticket>,
}

impl Wire for Agenda {
    fn encode(&self, out: &mut Writer) {
        self.due.encode(out);
        self.activities.encode(out);
        self.has_calls.encode(out);
        self.has_ended.encode(out);
        if let (Some(stepped), Some(is_parked)) = (self.stepped, self.is_parked) {
            stepped.encode(out);
            is_parked.encode(out);
        }
        if let Some(waits_since) = self.waits_since {
            waits_since.encode(out);
        }
        if self.priority != 0 || !self.tickets.is_empty() {
            u64::from(self.priority.cast_unsigned()).encode(out);
            self.tickets.encode(out);
        }
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            due: Wire::decode(input)?,
            activities: Wire::decode(input)?,
            has_calls: Wire::decode(input)?,
            has_ended: Wire::decode(input)?,
            stepped: if input.left() > 0 { Some(Wire::decode(input)?) } else { None },
            is_parked: if input.left() > 0 { Some(Wire::decode(input)?) } else { None },
            waits_since: if input.left() > 0 { Some(Wire::decode(input)?) } else { None },
            priority: if input.left() > 0 { u64::decode(input)? as i8 } else { 0 },
            tickets: if input.left() > 0 { Wire::decode(input)? } else { Vec::new() },
        })
    }
}

/// The facts about a record that have keys of their own.
pub(crate) struct Indexed {
    /// The version of the record, which decides under which keys it is listed.
    pub version: Version,
    pub summary: Summary,
    /// `None` once the execution has ended and has no calls left.
    pub agenda: Option<Agenda>,
    pub usage: Bytes,
    pub map_runs: Vec<String>,
    /// The id of the first event that the history keeps.
    pub first_event: u64,
}

impl Record {
    pub(crate) fn of(kv: &KeyValue) -> Result<Self, Error> {
        #[derive(Deserialize)]
        struct Head {
            #[serde(default)]
            version: Version,
        }
        let record = decode::<Self>(&kv.value);
        let version = match &record {
            Ok(record) => record.version,
            Err(_) => decode::<Head>(&kv.value)?.version,
        };
        if version > Version::NEWEST {
            let (Version(stored), Version(known)) = (version, Version::NEWEST);
            return Err(Error::Unavailable(format!(
                "the execution is stored in version {stored}, and this node knows only up to {known}: ask an upgraded node"
            )));
        }
        Ok(Self { revision: kv.mod_revision, stored_bytes: kv.value.len(), ..record? })
    }

    /// The newest version that all nodes of a cluster at this feature level can read.
    pub(crate) fn version_at(level: u32) -> Version {
        let versions = [
            (Feature::FourthExecutions, Version::FOURTH),
            (Feature::ThirdExecutions, Version::THIRD),
            (Feature::SecondExecutions, Version::SECOND),
        ];
        let newest = versions.into_iter().find(|(feature, _)| feature.is_on(level));
        newest.map_or(Version::FIRST, |(_, version)| version)
    }

    /// The version of a new record. An earlier release refuses a record with mocks, where it would drop them and make real calls.
    pub(crate) fn version_for(start: &Start, level: u32) -> Result<Version, Error> {
        if start.mocks.is_some() && !Feature::ThirdExecutions.is_on(level) {
            return Err(Error::Unavailable(format!(
                "a test case needs {}, and the cluster is at {level}: upgrade all nodes",
                Feature::ThirdExecutions
            )));
        }
        Ok(Self::version_at(level))
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.execution.status() != Status::Running
    }

    /// When its next timer fires.
    pub(crate) fn due(&self) -> Option<Millis> {
        self.unconfirmed.iter().map(|(_, at)| *at).chain(self.execution.agenda().due).min()
    }

    pub(crate) fn indexed(&self) -> Indexed {
        let Description { start, status, started, stopped, redrive_count, redriven, error, .. } =
            self.execution.describe_briefly();
        let (mut next, has_ended) = (self.execution.agenda(), status != Status::Running);
        let held_back = self.held_back();
        next.activities.retain(|(task, _)| !held_back.contains(task));
        let due = self.unconfirmed.iter().map(|(_, at)| *at).chain(next.due).min();
        let stepped = (self.version >= Version::SECOND).then_some(self.stepped);
        let is_parked = (self.version >= Version::SECOND).then(|| self.execution.is_parked());
        let agenda = Agenda {
            due,
            activities: next.activities,
            has_calls: !next.calls.is_empty(),
            has_ended,
            stepped,
            is_parked,
            waits_since: (self.version >= Version::FOURTH).then(|| self.execution.waits_since()),
            priority: start.priority,
            tickets: self.tickets.clone(),
        };
        let agenda = (!has_ended || agenda.has_calls || next.due.is_some()).then_some(agenda);
        let (class, ended) = match (&agenda, self.is_express) {
            (Some(_), _) => (AgeClass::Unfinished, 0),
            (None, true) => (AgeClass::Express, stopped.unwrap_or(started)),
            (None, false) if self.version >= Version::FOURTH && self.map_run_arn.is_none() => {
                (AgeClass::after(status), stopped.unwrap_or(started))
            }
            (None, false) => (AgeClass::Standard, stopped.unwrap_or(started)),
        };
        let mut labels = start.labels;
        labels.extend(self.execution.build().map(|build| (BUILD_LABEL.to_owned(), build.to_owned())));
        let summary = Summary {
            arn: start.arn,
            name: start.name,
            machine_arn: start.machine_arn,
            version_arn: start.version_arn,
            alias_arn: start.alias_arn,
            status,
            started,
            stopped,
            redrive_count,
            redriven,
            error: error.filter(|_| self.version >= Version::FOURTH),
            labels,
        };
        let map_runs = self.execution.map_runs();
        let map_runs = map_runs.iter().filter_map(|run| Some(run["mapRunArn"].as_str()?.to_owned())).collect();
        let usage = layout::usage(self.program, class, ended, self.id);
        Indexed { version: self.version, summary, agenda, usage, map_runs, first_event: self.execution.first_event() }
    }

    pub(crate) fn part_bytes(&self) -> usize {
        self.parts.values().map(|text| text.len()).sum()
    }

    /// Writes the record and its new parts, and deletes the parts that it has dropped.
    fn own_writes(&mut self) -> Vec<Op> {
        let hash = |text: &str| PartId::from_be_bytes(Id::of(text).bytes());
        let split = if self.version >= Version::THIRD { self.execution.split(hash) } else { None };
        let (bytes, parts) = match split {
            Some((stored, parts)) => {
                let whole = std::mem::replace(&mut self.execution, stored);
                let bytes = encode(self);
                self.execution = whole;
                (bytes, parts)
            }
            None => (encode(self), Parts::new()),
        };
        self.stored_bytes = bytes.len();
        let before = std::mem::replace(&mut self.parts, parts);
        let new = self.parts.iter().filter(|(name, _)| !before.contains_key(name));
        let dropped = before.keys().filter(|name| !self.parts.contains_key(name));
        let mut writes = vec![put(layout::record(self.id), bytes)];
        writes.extend(new.map(|(name, text)| put(layout::part(self.id, *name), text.as_bytes().to_vec())));
        writes.extend(dropped.map(|name| delete(layout::part(self.id, *name))));
        writes
    }

    /// The writes of a step that led from `before` to this record, which is indexed as `now`.
    pub(crate) fn writes(&mut self, before: Option<&Indexed>, now: &Indexed, events: &[Event]) -> Vec<Op> {
        let has_no_gap = events.is_sorted_by(|earlier, later| earlier.id + 1 == later.id);
        assert!(has_no_gap, "a history has no gaps, so a page's key gives the id of each of its events");
        let id = self.id;
        let mut writes = self.own_writes();
        writes.extend(self.spool_writes());
        if before.is_some_and(|before| before.first_event < now.first_event) {
            writes.push(delete_all(Span::Range(layout::page(id, 0), layout::page(id, now.first_event))));
        }
        let mut page = String::new();
        for (at, event) in events.iter().enumerate() {
            event.write(&mut page);
            page.push('\n');
            if page.len() >= PAGE_BYTES || at + 1 == events.len() {
                writes.push(put(layout::page(id, event.id), std::mem::take(&mut page)));
            }
        }
        // The agenda is written with each step, so that its revision is that of the record.
        match &now.agenda {
            Some(agenda) => writes.push(put(layout::agenda(id), agenda.to_bytes())),
            None => writes.extend(before.map(|_| delete(layout::agenda(id)))),
        }
        if before.is_none_or(|before| before.usage != now.usage) {
            writes.extend(before.map(|before| delete(before.usage.clone())));
            writes.push(put(now.usage.clone(), ""));
        }
        writes.extend(self.summary_writes(before, now));
        let known = before.map_or(&[][..], |before| &before.map_runs);
        let (new, gone) = (
            now.map_runs.iter().filter(|arn| !known.contains(arn)),
            known.iter().filter(|arn| !now.map_runs.contains(arn)),
        );
        writes.extend(new.map(|arn| put(layout::map_run(arn), id.bytes().to_vec())));
        writes.extend(gone.map(|arn| delete(layout::map_run(arn))));
        writes
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
