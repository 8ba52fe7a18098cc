//! Plans a change of a service or a target: from its keys as they were read, to a transaction that fails if they have changed meanwhile.
//! The caller reads the keys and runs the transaction, and starts again if it fails.
//!
//! Conflicts between services, such as two on one port, are checked apart ([`check_among_others`]), and not under that transaction. A proxy
//! finds those that slip through, and reports them.

use std::collections::BTreeSet;

use quorate_kv::{Compare, Comparison, Delete, KeyValue, LeaseId, Op, Operand, Put, Span, Txn};
use serde_json::{Map, Value};

use crate::effect::{Findings, Scope};
use crate::removal::check_removals;
use crate::stored::{
    Mirror, SERVICES_PREFIX, SETTINGS_BYTES_MAX, merge, read_target, read_value, service_prefix, settings_key,
    target_key, write_target,
};
use crate::{Catalog, SERVICES_MAX, Service, TARGETS_MAX, Target};

/// A change of one service or one target.
#[derive(Clone, Debug)]
pub struct Change {
    /// What to do with `fields`.
    pub edit: Edit,
    /// The new settings, or a JSON merge patch for them.
    pub fields: Map<String, Value>,
    /// The lease with which a new target disappears; 0 is none.
    pub lease: LeaseId,
    /// The revision that the key must have; 0 if it must not exist.
    pub if_revision: Option<i64>,
    /// The revisions of which the key must have one.
    pub if_match: Option<Revisions>,
    /// The revisions of which it must have none.
    pub if_none_match: Option<Revisions>,
}

/// The kinds of changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Edit {
    /// Creates the service or target, or replaces its settings.
    Replace,
    /// Changes the settings that are named.
    Patch,
    /// Deletes it, if it exists.
    Delete,
}

/// The revisions in a condition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Revisions {
    /// Any revision of a key that exists.
    Any,
    /// One of these.
    Of(Vec<i64>),
}

/// Why a change is not made. Each text says what to do instead.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Rejected {
    /// The change is wrong in itself.
    Invalid(String),
    /// Its service or target does not exist.
    Missing(String),
    /// It does not fit what is stored.
    Conflict(String),
    /// One of its conditions does not hold.
    Outdated(String),
}

/// Keys as they were at one revision.
#[derive(Debug, Default)]
pub struct StoredKeys {
    /// The keys of one service, or of all.
    pub kvs: Vec<KeyValue>,
}

/// Plans a change of the service `name`, which has `keys`. Also returns the service as it will be; `None` for a deletion.
///
/// # Errors
/// See [`Rejected`].
pub fn plan_service(name: &str, change: &Change, keys: &StoredKeys) -> Result<(Txn, Option<Service>), Rejected> {
    let key = settings_key(name);
    change.check(&format!("service {name}"), keys.get(&key))?;
    let (service, success) = match (change.edit, keys.get(&key)) {
        (Edit::Delete, _) if keys.kvs.is_empty() => (None, Vec::new()),
        (Edit::Delete, _) => (None, vec![Op::Delete(Delete { span: span_of(name), prev_kv: false })]),
        (Edit::Patch, None) => return Err(no_service(name)),
        (_, present) => {
            let (service, writes) = writes_of(name, change, change.applied_to(present)?, keys)?;
            (Some(service), writes)
        }
    };
    let newest = keys.kvs.iter().map(|kv| revision_of(Some(kv))).max().unwrap_or(0);
    let nothing_newer = Compare { span: span_of(name), result: Comparison::Less, operand: Operand::Mod(newest + 1) };
    Ok((Txn { compare: vec![keys.unchanged(&key), nothing_newer], success, failure: Vec::new() }, service))
}

/// Plans a change of a target of the service `name`, which has `keys`.
///
/// # Errors
/// See [`Rejected`].
pub fn plan_target(name: &str, address: &str, change: &Change, keys: &StoredKeys) -> Result<Txn, Rejected> {
    let key = target_key(name, address);
    let settings = settings_key(name);
    let present = keys.get(&key);
    if change.edit != Edit::Delete && keys.get(&settings).is_none() {
        return Err(no_service(name));
    }
    change.check(&format!("target {address}"), present)?;
    let success = match (change.edit, present) {
        (Edit::Delete, None) => Vec::new(),
        (Edit::Delete, Some(kv)) => vec![Op::Delete(Delete { span: Span::Key(kv.key.clone()), prev_kv: false })],
        (Edit::Patch, None) => {
            return Err(Rejected::Missing(format!("{name} has no target {address}: `quorate target add` adds one")));
        }
        (_, Some(kv)) if kv.lease == LeaseId(0) && change.lease != LeaseId(0) => {
            return Err(Rejected::Conflict(format!(
                "{address} is a target without a lease: remove it before you register it"
            )));
        }
        (_, None) if targets_in(name, keys).count() >= TARGETS_MAX => {
            return Err(Rejected::Conflict(format!("{name} has {TARGETS_MAX} targets already: remove one first")));
        }
        _ => {
            let value = change.applied_to(present)?.to_string();
            let target = read_target(address, value.as_bytes()).map_err(Rejected::Invalid)?;
            check_in(name, keys.get(&settings), &target)?;
            let (lease, ignore_lease) = (change.lease, change.edit == Edit::Patch);
            vec![Op::Put(Put { lease, ignore_lease, ..Put::new(key.clone(), write_target(&target)) })]
        }
    };
    let compare = vec![keys.unchanged(&settings), keys.unchanged(&key)];
    Ok(Txn { compare, success, failure: Vec::new() })
}

/// Refuses a change that gives this or another service a problem that it does not have now, and returns the warnings of the change.
/// `service` is what [`plan_service`] returned. `known` has the keys of all services, unless `scope` is [`Scope::Part`].
///
/// # Errors
/// [`Rejected::Conflict`] with the first new problem.
pub fn check_among_others(
    name: &str,
    service: Option<Service>,
    known: &StoredKeys,
    scope: Scope,
) -> Result<Vec<String>, Rejected> {
    let mirror = known.mirror();
    if service.is_some() && !mirror.has_room(name, None) {
        return Err(Rejected::Conflict(format!("there are {SERVICES_MAX} services already: delete one first")));
    }
    let judge = |catalog: &Catalog| {
        let Findings { hazards, warnings } = catalog.findings(scope);
        let between = if scope == Scope::Part { Vec::new() } else { catalog.problems() };
        ([between, hazards].concat(), warnings)
    };
    let mut catalog = mirror.catalog().0;
    let (problems_before, warnings_before) = judge(&catalog);
    match service {
        Some(service) => catalog.services.insert(name.to_owned(), service),
        None => catalog.services.remove(name),
    };
    let (problems, warnings) = judge(&catalog);
    if let Some(problem) = problems.iter().find(|problem| !problems_before.contains(problem)) {
        return Err(Rejected::Conflict(format!("nothing was changed, since it would lead to this: {problem}")));
    }
    let before: BTreeSet<_> =
        warnings_before.iter().filter(|old| old.service != name).map(ToString::to_string).collect();
    Ok(warnings.iter().map(ToString::to_string).filter(|warning| !before.contains(warning)).collect())
}

/// A transaction that does nothing, and needs the same permissions as `txn`: they are checked also for a branch that cannot be taken.
#[must_use]
pub fn dry_run(txn: Txn) -> Txn {
    let never = |own: Compare| Compare { span: own.span, result: Comparison::Less, operand: Operand::Mod(0) };
    Txn { compare: txn.compare.into_iter().map(never).collect(), ..txn }
}

/// The keys of one service.
#[must_use]
pub fn span_of(name: &str) -> Span {
    Span::prefix(service_prefix(name).into())
}

/// The keys of all services.
#[must_use]
pub fn span_of_all() -> Span {
    Span::prefix(SERVICES_PREFIX.into())
}

/// Says that there is no service with this name.
#[must_use]
pub fn no_service(name: &str) -> Rejected {
    Rejected::Missing(format!("there is no service {name}: `quorate service list` shows which there are"))
}

impl Change {
    /// Checks the conditions on the key, which people call `what`.
    fn check(&self, what: &str, present: Option<&KeyValue>) -> Result<(), Rejected> {
        let now = revision_of(present);
        let matches = |revisions: &Revisions| match revisions {
            Revisions::Any => now > 0,
            Revisions::Of(revisions) => revisions.contains(&now),
        };
        let all_hold = self.if_revision.is_none_or(|wanted| wanted == now)
            && self.if_match.as_ref().is_none_or(matches)
            && !self.if_none_match.as_ref().is_some_and(matches);
        if all_hold {
            return Ok(());
        }
        let why = match now {
            0 => format!("nothing was changed: there is no {what}"),
            _ if self.if_revision == Some(0) || self.if_none_match == Some(Revisions::Any) => {
                format!(
                    "the {what} exists already: change it with `quorate service update`, `quorate target update` or PATCH"
                )
            }
            _ => format!("nothing was changed: the {what} is at revision {now}. Read it again before you change it"),
        };
        Err(Rejected::Outdated(why))
    }

    /// The new value of a key, as JSON.
    fn applied_to(&self, present: Option<&KeyValue>) -> Result<Value, Rejected> {
        let mut value = match present.filter(|kv| self.edit == Edit::Patch && !kv.value.is_empty()) {
            None => Value::Null,
            Some(kv) => serde_json::from_slice(&kv.value).map_err(|_| {
                Rejected::Conflict(
                    "what is stored is no JSON: replace it, with `quorate service update --file` or PUT".to_owned(),
                )
            })?,
        };
        merge(&mut value, self.fields.clone().into());
        Ok(value)
    }
}

impl StoredKeys {
    /// The services that the keys describe.
    #[must_use]
    pub fn mirror(&self) -> Mirror {
        let mut mirror = Mirror::default();
        for kv in &self.kvs {
            mirror.put(&kv.key, &kv.value, kv.mod_revision.0, kv.lease.0);
        }
        mirror
    }

    fn get(&self, key: &str) -> Option<&KeyValue> {
        self.kvs.iter().find(|kv| kv.key == key)
    }

    /// The condition that a key is still as it was read.
    fn unchanged(&self, key: &str) -> Compare {
        let operand = Operand::Mod(revision_of(self.get(key)));
        Compare { span: Span::Key(key.to_owned().into()), result: Comparison::Equal, operand }
    }
}

/// The service that `value` describes, with the targets that it will have, and the writes that lead there.
fn writes_of(name: &str, change: &Change, value: Value, keys: &StoredKeys) -> Result<(Service, Vec<Op>), Rejected> {
    let not_understood = |error: String| Rejected::Invalid(format!("the settings are not understood: {error}"));
    let mut service: Service = read_value(&value).map_err(not_understood)?;
    // What is stored may have keys of a later release, and those can be removed.
    if keys.get(&settings_key(name)).is_none_or(|kv| serde_json::from_slice::<Service>(&kv.value).is_ok()) {
        check_removals(&change.fields).map_err(not_understood)?;
    }
    let settings = Service { targets: Vec::new(), ..service.clone() };
    let settings = serde_json::to_string(&settings).expect("plain fields can be written");
    if settings.len() > SETTINGS_BYTES_MAX {
        let why = format!("the settings are longer than {SETTINGS_BYTES_MAX} bytes: divide the routes among services");
        return Err(Rejected::Invalid(why));
    }
    let mut writes = vec![Op::Put(Put::new(settings_key(name), settings))];
    for target in &mut service.targets {
        let key = target_key(name, &target.address);
        // A patch that only names a target leaves its weight, group and drain as they are.
        if change.edit == Edit::Patch
            && write_target(target) == "{}"
            && let Some(present) = keys.get(&key).and_then(|kv| read_target(&target.address, &kv.value).ok())
        {
            *target = present;
        }
        let value = write_target(target);
        if keys.get(&key).is_none_or(|kv| kv.value != value || kv.lease != LeaseId(0)) {
            writes.push(Op::Put(Put::new(key, value)));
        }
    }
    let listed: BTreeSet<_> = service.targets.iter().map(|target| target.address.clone()).collect();
    for (address, kv) in targets_in(name, keys).filter(|(address, _)| !listed.contains(*address)) {
        if change.fields.contains_key("targets") && kv.lease == LeaseId(0) {
            writes.push(Op::Delete(Delete { span: Span::Key(kv.key.clone()), prev_kv: false }));
        } else {
            service.targets.extend(read_target(address, &kv.value));
        }
    }
    check(name, &service)?;
    Ok((service, writes))
}

fn targets_in<'k>(name: &str, keys: &'k StoredKeys) -> impl Iterator<Item = (&'k str, &'k KeyValue)> + use<'k> {
    let prefix = target_key(name, "");
    keys.kvs.iter().filter_map(move |kv| Some((str::from_utf8(&kv.key).ok()?.strip_prefix(&prefix)?, kv)))
}

/// Checks that a target fits its service. Targets can also be changed while the settings cannot be read.
fn check_in(name: &str, settings: Option<&KeyValue>, target: &Target) -> Result<(), Rejected> {
    let service = settings.and_then(|kv| serde_json::from_slice::<Service>(&kv.value).ok());
    let service = service.filter(|service| service.problems(name).is_empty());
    service.map_or(Ok(()), |service| check(name, &Service { targets: vec![target.clone()], ..service }))
}

fn check(name: &str, service: &Service) -> Result<(), Rejected> {
    let problems: Vec<_> = service.problems(name).iter().map(ToString::to_string).collect();
    if !problems.is_empty() {
        return Err(Rejected::Invalid(problems.join("; ")));
    }
    // A file shows groups and targets together. Here they come one by one, and a canary must not get a full share in between.
    let unweighted = service.targets.iter().find(|target| target.group.is_some() && service.groups.is_empty());
    unweighted.map_or(Ok(()), |target| {
        let (address, group) = (&target.address, target.group());
        Err(Rejected::Invalid(format!(
            "{address} would be in the group {group}, which has no weight: `quorate service update {name} --group {group}=WEIGHT` gives it one"
        )))
    })
}

/// The revision of a key's last change; 0 if the key does not exist.
fn revision_of(kv: Option<&KeyValue>) -> i64 {
    kv.map_or(0, |kv| kv.mod_revision.0.cast_signed())
}
