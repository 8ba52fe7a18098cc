//! The table of users and roles in the form that answers "may this user do that?" quickly.
//!
//! Each role has its keys as sorted intervals. A check walks through the intervals of all roles of the user, so neighbours join: `[a, c)`
//! of one role and `[c, e)` of another allow `[a, e)`. Rejected: one list for each user, whose memory is users times permissions.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_control::auth::{Access, ROOT, Role, Table, User};
use quorate_kv::Span;

use super::needs::Need;
use crate::request::Right;

/// One revision of the users and roles.
#[derive(Debug, Default)]
pub(crate) struct Policy {
    pub table: Arc<Table>,
    /// For each role, the keys that it may read, and those that it may write.
    keys: BTreeMap<String, [Intervals; 2]>,
    /// The name of the user of each access key.
    access_keys: BTreeMap<String, String>,
}

/// Where an interval ends.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum End {
    Before(Bytes),
    Never,
}

/// Sorted intervals that neither overlap nor touch.
type Intervals = Vec<(Bytes, End)>;

/// A user under a policy.
#[derive(Clone, Copy)]
pub(crate) struct Subject<'p> {
    policy: &'p Policy,
    pub name: &'p str,
    pub user: &'p User,
}

impl Policy {
    pub fn new(table: Arc<Table>) -> Self {
        let both = |role| [Access::Read, Access::Write].map(|access| intervals(role, access));
        let keys = table.roles.iter().map(|(name, role)| (name.clone(), both(role))).collect();
        let mut access_keys = BTreeMap::new();
        for (name, user) in &table.users {
            access_keys.extend(user.access_keys.keys().map(|id| (id.clone(), name.clone())));
        }
        Self { table, keys, access_keys }
    }

    pub fn subject(&self, name: &str) -> Option<Subject<'_>> {
        self.table.users.get_key_value(name).map(|(name, user)| Subject { policy: self, name, user })
    }

    pub fn owner_of(&self, access_key: &str) -> Option<Subject<'_>> {
        self.subject(self.access_keys.get(access_key)?)
    }
}

impl<'p> Subject<'p> {
    /// Whether the table alone shows that the user has the permission. For a lease, that takes the right on all keys.
    pub fn has(self, need: &Need<'_>) -> bool {
        let roles = &self.user.roles;
        roles.contains(ROOT)
            || match need {
                Need::User => true,
                Need::Root(_) => false,
                Need::IsUser(name) => *name == self.name,
                Need::HasRole(name) => roles.contains(*name),
                Need::Keys(right, span) => self.covers(*right, span),
                Need::LeasedKeys(right, _) => self.covers(*right, &Span::all()),
                Need::LeaseEnd(_) => self.covers(Right::Write, &Span::all()),
                Need::Grant(verb, resource, name) => {
                    let roles = roles.iter().filter_map(|role| self.policy.table.roles.get(role));
                    roles.flat_map(|role| &role.grants).any(|grant| grant.allows(*verb, *resource, *name))
                }
            }
    }

    pub fn covers(self, right: Right, span: &Span) -> bool {
        let mut next: &[u8] = if span.start().is_empty() { b"\0" } else { span.start() }; // no key is empty
        loop {
            match (self.reach(right, next), span) {
                (None, _) => return false,
                (Some(End::Never), _) | (_, Span::Key(_)) => return true,
                (Some(End::Before(reached)), Span::Range(_, end)) if reached >= end => return true,
                (Some(End::Before(reached)), _) => next = reached,
            }
        }
    }

    /// The end of the longest allowed interval that contains `key`.
    pub fn reach(self, right: Right, key: &[u8]) -> Option<&'p End> {
        let ends = self.user.roles.iter().filter_map(|role| {
            let intervals = &self.policy.keys.get(role)?[right as usize];
            let (_, end) = intervals[..intervals.partition_point(|(start, _)| &start[..] <= key)].last()?;
            Some(end)
        });
        ends.max().filter(|end| !matches!(end, End::Before(end) if &end[..] <= key))
    }
}

fn intervals(role: &Role, wanted: Access) -> Intervals {
    let mut merged = Intervals::new();
    for (range, _) in role.permissions.iter().filter(|(_, access)| [wanted, Access::ReadWrite].contains(access)) {
        let end = match range.range_end[..] {
            [] => End::Before([&range.key[..], b"\0"].concat().into()),
            [0] => End::Never,
            _ => End::Before(range.range_end.clone()),
        };
        match merged.last_mut() {
            Some((_, last)) if *last >= End::Before(range.key.clone()) => *last = end.max(last.clone()),
            _ => merged.push((range.key.clone(), end)),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use quorate_control::auth::KeyRange;

    use super::*;

    #[test]
    fn a_span_is_allowed_exactly_if_each_of_its_keys_is() {
        let ranges = ["\0", "a", "b", "c"]
            .into_iter()
            .flat_map(|key| ["", "\0", "a", "b", "c"].map(|end| KeyRange { key: key.into(), range_end: end.into() }));
        let ranges: Vec<_> = ranges.collect();
        let span = |range: &KeyRange| Span::of(range.key.clone(), range.range_end.clone());
        let keys = ["\0", "0", "a", "a0", "b", "b0", "c", "c0"].map(str::as_bytes);
        let pairs = ranges.iter().flat_map(|one| ranges.iter().map(move |other| [one, other]));
        for (granted, roles) in pairs.flat_map(|pair| [(pair, ["x", "x"]), (pair, ["x", "y"])]) {
            let mut table = Table::default();
            for (range, role) in granted.into_iter().zip(roles) {
                table.roles.entry(role.into()).or_default().permissions.insert(range.clone(), Access::Read);
                table.users.entry("u".into()).or_default().roles.insert(role.into());
            }
            let policy = Policy::new(Arc::new(table));
            let subject = policy.subject("u").expect("it was added");
            for asked in ranges.iter().map(span).filter(|asked| !asked.is_empty()) {
                let is_granted = |key: &[u8]| granted.iter().any(|range| span(range).contains(key));
                let expected = keys.iter().all(|key| !asked.contains(key) || is_granted(key));
                assert_eq!(subject.covers(Right::Read, &asked), expected, "{asked:?} with {granted:?}");
                assert!(!subject.covers(Right::Write, &asked));
            }
        }
    }
}
