//! Which executions a search or a count wants, and which keys of the indexes lead to them.

use bytes::Bytes;
use quorate_kv::Span;
use quorate_states_language::execution::{Labels, Status};
use quorate_states_language::time::Millis;

use crate::host::offload;
use crate::layout::{self, Id, List, Place};
use crate::store::decode;
use crate::{Error, Summary};

/// More summaries than this are decoded on another thread.
const SHORT_BATCH: usize = 256;

const STATUSES: [Status; 5] = [Status::Running, Status::Succeeded, Status::Failed, Status::TimedOut, Status::Aborted];

/// Which executions are wanted. The default accepts all.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// Only those with this status.
    pub status: Option<Status>,
    /// Only those whose name has this text, whatever the case of its ASCII letters. No index helps with that.
    pub name: Option<String>,
    /// Only those whose name begins with this text, whatever the case of its ASCII letters.
    pub name_prefix: Option<String>,
    /// Only those with exactly this name.
    pub name_exact: Option<String>,
    /// Only those that started at this time or later.
    pub since: Option<Millis>,
    /// Only those that started at this time or earlier.
    pub until: Option<Millis>,
    /// Only those that were started through the version or alias with this ARN. No index helps with that.
    pub target: Option<String>,
    /// Only those that were redriven, or were not.
    pub is_redriven: Option<bool>,
    /// Only those that ended with this error. The index by status helps with that.
    pub error: Option<String>,
    /// Only those that have all of these labels. No index helps with that.
    pub labels: Labels,
}

impl Filter {
    /// Whether this execution is wanted.
    #[must_use]
    pub fn accepts(&self, summary: &Summary) -> bool {
        let has = |text: &String| {
            text.is_empty()
                || summary.name.as_bytes().windows(text.len()).any(|it| it.eq_ignore_ascii_case(text.as_bytes()))
        };
        let begins = |text: &String| summary.name.get(..text.len()).is_some_and(|it| it.eq_ignore_ascii_case(text));
        self.status.is_none_or(|status| status == summary.status)
            && self.name.as_ref().is_none_or(has)
            && self.name_prefix.as_ref().is_none_or(begins)
            && self.name_exact.as_ref().is_none_or(|name| *name == summary.name)
            && self.accepts_start(summary.started)
            && (self.target.is_none() || summary.version_arn == self.target || summary.alias_arn == self.target)
            && self.is_redriven.is_none_or(|is_redriven| is_redriven == (summary.redrive_count > 0))
            && (self.error.is_none() || summary.error == self.error)
            && self.labels.iter().all(|(name, value)| summary.labels.get(name) == Some(value))
    }

    pub(crate) fn accepts_start(&self, started: Millis) -> bool {
        self.since.is_none_or(|since| since <= started) && self.until.is_none_or(|until| started <= until)
    }

    /// Decodes summaries, and keeps the wanted ones.
    pub(crate) async fn sift(&self, stored: Vec<Bytes>) -> Result<Vec<Summary>, Error> {
        let (filter, is_short) = (self.clone(), stored.len() <= SHORT_BATCH);
        let sift = move || {
            let summaries = stored.iter().map(|value| decode::<Summary>(value));
            summaries.filter(|read| read.as_ref().ok().is_none_or(|summary| filter.accepts(summary))).collect()
        };
        if is_short { sift() } else { offload(sift).await? }
    }

    /// The keys of a list that have a wanted time, and come after a place.
    pub(crate) fn span(&self, list: &List, after: Option<Place>) -> Span {
        let span = list.between(self.since, self.until);
        match after {
            Some(place) => layout::after(&list.key(place), &span),
            None => span,
        }
    }

    /// The lists of the index by status that may have wanted executions.
    pub(crate) fn status_lists(&self, group: Id) -> Vec<(Status, List)> {
        let mut lists = Vec::new();
        let may_have_error = |status: &Status| !matches!(status, Status::Running | Status::Succeeded);
        let wanted = STATUSES.into_iter().filter(|status| self.status.is_none_or(|wanted| wanted == *status));
        for status in wanted.filter(|status| self.error.is_none() || may_have_error(status)) {
            for redrive_count in [0, 1] {
                if self.is_redriven.is_none_or(|is_redriven| is_redriven == (redrive_count > 0)) {
                    lists.push((status, List::with_status(group, status, redrive_count)));
                }
            }
        }
        lists
    }

    /// The keys of the index by name that may lead to wanted executions. `None` if that index does not help.
    pub(crate) fn names(&self, group: Id) -> Option<Span> {
        match (&self.name_exact, &self.name_prefix) {
            (Some(name), _) => Some(List::with_name(group, name).all()),
            (None, Some(beginning)) => Some(layout::names_beginning(group, beginning)),
            (None, None) => None,
        }
    }

    /// Whether each execution in [`Filter::status_lists`] at a wanted time is wanted.
    pub(crate) fn is_decided_by_status(&self) -> bool {
        let Self {
            name,
            name_prefix,
            name_exact,
            target,
            error,
            labels,
            status: _,
            is_redriven: _,
            since: _,
            until: _,
        } = self;
        [name, name_prefix, name_exact, target, error].into_iter().all(Option::is_none) && labels.is_empty()
    }
}
