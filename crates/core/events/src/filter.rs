//! Which events somebody wants to see.

use crate::event::time_text;
use crate::{Event, Kind, Severity};

/// Conditions that must all hold. The default lets every event pass.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// A kind, or a group of kinds.
    pub kind: Option<String>,
    /// The least severity.
    pub severity: Option<Severity>,
    /// The node that recorded the event, or that it is about.
    pub node: Option<u32>,
    /// A keyspace. The name of a hashed one stands for all its shards.
    pub keyspace: Option<String>,
    /// The earliest time, in milliseconds since 1970.
    pub since_ms: Option<u64>,
}

impl Filter {
    /// Refuses a kind that no event has, since an empty answer would look as if nothing had happened.
    ///
    /// # Errors
    /// A sentence that names the groups.
    pub fn check(&self) -> Result<(), String> {
        let Some(wanted) = &self.kind else { return Ok(()) };
        if Kind::ALL.iter().any(|kind| is_within(kind.name(), wanted, '.')) {
            return Ok(());
        }
        let mut groups: Vec<_> = Kind::ALL.iter().filter_map(|kind| kind.name().split('.').next()).collect();
        groups.dedup();
        Err(format!("no event has the kind {wanted:?}: give one like `member.left`, or one of {}", groups.join(", ")))
    }

    pub(crate) fn test(&self) -> impl Fn(&Event) -> bool {
        let since = self.since_ms.map(time_text).unwrap_or_default();
        move |event| {
            let is_about = |wanted: &String| event.keyspace.as_ref().is_some_and(|name| is_within(name, wanted, ':'));
            self.kind.as_ref().is_none_or(|wanted| is_within(&event.kind, wanted, '.'))
                && self.severity.is_none_or(|least| event.severity >= least)
                && self.node.is_none_or(|node| event.by == node || event.node == Some(node))
                && self.keyspace.as_ref().is_none_or(is_about)
                && event.time >= since
        }
    }
}

/// Whether `name` is `wanted`, or begins with it and the separator.
fn is_within(name: &str, wanted: &str, separator: char) -> bool {
    name.strip_prefix(wanted).is_some_and(|rest| rest.is_empty() || rest.starts_with(separator))
}
