//! How a cluster stores services: as ordinary keys, so that watches, leases, permissions and backups need nothing new.
//!
//! | key | value |
//! |-----|-------|
//! | `quorate/services/NAME/settings` | a [`Service`] without its targets, as JSON |
//! | `quorate/services/NAME/targets/ADDRESS` | a [`Target`] without its address, as JSON; it may have a lease |
//! | `quorate/proxies/NAME` | a [`RunningProxy`], with a lease |
//!
//! A user with these keys can write any value, and a later release may add fields. So a [`Mirror`] keeps the last value of each key
//! that it could read, and names the problem. Other keys under the prefix are ignored, since a later release may give them a meaning.
//!
//! Rejected: skipping unknown fields. A proxy that skipped a new setting which restricts access would serve without the restriction.

mod proxy;
mod rows;

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

pub use self::proxy::{RunningProxy, Taken};
pub use self::rows::{Changed, ServiceList, ServiceRow, TargetRow};
use crate::effect::Scope;
use crate::{Catalog, Problem, SERVICES_MAX, Service, TARGETS_MAX, Target, check_name, check_target_address};

/// How the keys of all services begin.
pub const SERVICES_PREFIX: &str = "quorate/services/";
/// How the keys of all running proxies begin.
pub const PROXIES_PREFIX: &str = "quorate/proxies/";
/// The longest settings of a service, as JSON.
pub const SETTINGS_BYTES_MAX: usize = 128 << 10;
/// The longest settings of all services together.
const ALL_SETTINGS_BYTES_MAX: usize = 128 << 20;
/// The most targets of all services together.
pub const ALL_TARGETS_MAX: usize = 100_000;
/// The longest settings of a target, as JSON.
const TARGET_BYTES_MAX: usize = 1 << 10;
/// How many problems of one service are named, and how long each may be.
const PROBLEMS_MAX: usize = 10;
const PROBLEM_CHARS_MAX: usize = 400;

/// How the keys of one service begin.
pub fn service_prefix(service: &str) -> String {
    format!("{SERVICES_PREFIX}{service}/")
}

/// The key of a service's settings.
pub fn settings_key(service: &str) -> String {
    format!("{SERVICES_PREFIX}{service}/settings")
}

/// The key of a target.
pub fn target_key(service: &str, address: &str) -> String {
    format!("{SERVICES_PREFIX}{service}/targets/{address}")
}

/// The service that a key belongs to, and the address if it is the key of a target.
fn parse_key(key: &[u8]) -> Option<(&str, Option<&str>)> {
    let (name, rest) = str::from_utf8(key).ok()?.strip_prefix(SERVICES_PREFIX)?.split_once('/')?;
    check_name(name).ok()?;
    if rest == "settings" {
        return Some((name, None));
    }
    let address = rest.strip_prefix("targets/")?;
    check_target_address(address).is_ok().then_some((name, Some(address)))
}

/// Reads the value of a target's key.
///
/// # Errors
/// What is wrong with the value.
pub fn read_target(address: &str, value: &[u8]) -> Result<Target, String> {
    let mut fields = read_object(if value.is_empty() { b"{}" } else { value }, TARGET_BYTES_MAX)?;
    if fields.insert("address".to_owned(), address.into()).is_some() {
        return Err("the address is the name of the target: leave `address` out".to_owned());
    }
    let target: Target = read_value(&fields.into())?;
    target.check().map(|()| target)
}

/// The value of a target's key.
pub fn write_target(target: &Target) -> String {
    let Ok(Value::Object(mut fields)) = serde_json::to_value(target) else { return "{}".to_owned() }; // only an address
    fields.shift_remove("address");
    Value::from(fields).to_string()
}

/// Reads settings from JSON that is parsed already.
///
/// # Errors
/// What is wrong with the value.
pub(crate) fn read_value<T: DeserializeOwned>(value: &Value) -> Result<T, String> {
    T::deserialize(value).map_err(|error| {
        // Of a number that does not fit, `serde_json` says what it expected only when it reads text.
        let error = serde_json::from_str::<T>(&value.to_string()).err().unwrap_or(error);
        let place = format!(" at line {} column {}", error.line(), error.column());
        error.to_string().trim_end_matches(&place).to_owned()
    })
}

fn read_settings(name: &str, value: &[u8]) -> Result<Service, String> {
    let fields = read_object(value, SETTINGS_BYTES_MAX)?;
    let service: Service = read_value(&fields.into())?;
    if !service.targets.is_empty() {
        return Err("each target has a key of its own: leave `targets` out".to_owned());
    }
    service.problems(name).first().map_or(Ok(service), |problem| Err(problem.to_string()))
}

fn read_object(value: &[u8], bytes_max: usize) -> Result<Map<String, Value>, String> {
    if value.len() > bytes_max {
        return Err(format!("the value is longer than {bytes_max} bytes"));
    }
    serde_json::from_slice(value).map_err(|error| format!("the value is no JSON object: {error}"))
}

/// Applies a JSON merge patch (RFC 7396). Recursion is bounded, because `serde_json` reads at most 128 levels.
pub(crate) fn merge(value: &mut Value, patch: Value) {
    let Value::Object(changes) = patch else { return *value = patch };
    let mut fields = if let Value::Object(fields) = value.take() { fields } else { Map::new() };
    for (name, change) in changes {
        if change.is_null() {
            fields.shift_remove(&name);
        } else {
            merge(fields.entry(name).or_insert(Value::Null), change);
        }
    }
    *value = fields.into();
}

/// What is known of one key.
#[derive(Clone, Debug)]
struct Entry<T> {
    /// The last value that could be read.
    value: Option<T>,
    /// Why the present value cannot be read.
    problem: Option<String>,
    revision: u64,
    lease: i64,
}

impl<T: Clone> Entry<T> {
    fn new(read: Result<T, String>, revision: u64, lease: i64, before: Option<&Self>) -> Self {
        let problem = read.as_ref().err().map(|why| why.chars().take(PROBLEM_CHARS_MAX).collect());
        let mut entry = Self { value: read.ok(), problem, revision, lease };
        entry.inherit(before);
        entry
    }

    fn inherit(&mut self, before: Option<&Self>) {
        if self.value.is_none() {
            self.value = before.and_then(|before| before.value.clone());
        }
    }
}

impl<T: PartialEq> Entry<T> {
    /// Its revision, unless its present value is `served`.
    fn unless(&self, served: Option<&T>) -> Option<u64> {
        (self.problem.is_some() || self.value.as_ref() != served).then_some(self.revision)
    }
}

/// The keys of one service.
#[derive(Clone, Debug, Default)]
struct Keys {
    settings: Option<Entry<Service>>,
    /// The length of the longest settings that it may hold.
    settings_bytes: usize,
    targets: BTreeMap<String, Entry<Target>>,
}

impl Keys {
    /// The service with all targets that fit it, and what is wrong.
    fn assemble(&self, name: &str) -> (Option<Service>, Vec<Problem>) {
        let Some(settings) = &self.settings else { return (None, Vec::new()) };
        let unreadable = |key: String, why: &String| {
            let next = "A proxy keeps what it read last; write the key again, or upgrade Quorate";
            Problem::new(name, "", format!("cannot read {key}: {why}. {next}"))
        };
        let mut problems = Vec::from_iter(settings.problem.iter().map(|why| unreadable(settings_key(name), why)));
        let Some(mut service) = settings.value.clone() else { return (None, problems) };
        for (address, entry) in &self.targets {
            problems.extend(entry.problem.iter().map(|why| unreadable(target_key(name, address), why)));
            if let Some(target) = &entry.value {
                match service.check_fit(target) {
                    Ok(()) => service.targets.push(target.clone()),
                    Err(why) => problems.push(Problem::new(name, "targets", format!("{why}. It is left out"))),
                }
            }
            problems.truncate(PROBLEMS_MAX);
        }
        (Some(service), problems)
    }
}

/// A copy of the keys under [`SERVICES_PREFIX`].
#[derive(Clone, Debug, Default)]
pub struct Mirror {
    services: BTreeMap<String, Keys>,
    target_count: usize,
    settings_bytes: usize,
    /// The first service of which a key was left out because of a limit.
    left_out: Option<String>,
}

impl Mirror {
    /// Notes that a key was written.
    pub fn put(&mut self, key: &[u8], value: &[u8], revision: u64, lease: i64) {
        let Some((name, address)) = parse_key(key) else { return };
        let settings_bytes = if address.is_none() { value.len().min(SETTINGS_BYTES_MAX) } else { 0 };
        let replaced_bytes = self.services.get(name).map_or(0, |keys| keys.settings_bytes);
        let grown_bytes = settings_bytes.saturating_sub(replaced_bytes);
        if !self.has_room(name, address) || self.settings_bytes + grown_bytes > ALL_SETTINGS_BYTES_MAX {
            self.left_out.get_or_insert_with(|| name.to_owned());
            return;
        }
        let keys = self.services.entry(name.to_owned()).or_default();
        if let Some(address) = address {
            let entry = Entry::new(read_target(address, value), revision, lease, keys.targets.get(address));
            self.target_count += usize::from(keys.targets.insert(address.to_owned(), entry).is_none());
        } else {
            keys.settings_bytes += grown_bytes;
            self.settings_bytes += grown_bytes;
            keys.settings = Some(Entry::new(read_settings(name, value), revision, lease, keys.settings.as_ref()));
        }
    }

    /// Whether the limits allow this service, or this target of it.
    pub fn has_room(&self, name: &str, address: Option<&str>) -> bool {
        let has_room_for_target = self.target_count < ALL_TARGETS_MAX;
        match (self.services.get(name), address) {
            (None, _) => self.services.len() < SERVICES_MAX && (address.is_none() || has_room_for_target),
            (Some(_), None) => true,
            (Some(keys), Some(address)) => {
                keys.targets.contains_key(address) || (has_room_for_target && keys.targets.len() < TARGETS_MAX)
            }
        }
    }

    /// Notes that a key was deleted.
    pub fn delete(&mut self, key: &[u8]) {
        let Some((name, address)) = parse_key(key) else { return };
        let Some(keys) = self.services.get_mut(name) else { return };
        match address {
            Some(address) => self.target_count -= usize::from(keys.targets.remove(address).is_some()),
            None => {
                keys.settings = None;
                self.settings_bytes -= std::mem::take(&mut keys.settings_bytes);
            }
        }
        if keys.settings.is_none() && keys.targets.is_empty() {
            self.services.remove(name);
        }
    }

    /// For each key that cannot be read, takes over the value that an earlier copy had.
    pub fn inherit(&mut self, earlier: &Self) {
        for (name, keys) in &mut self.services {
            let Some(before) = earlier.services.get(name) else { continue };
            keys.settings.iter_mut().for_each(|entry| entry.inherit(before.settings.as_ref()));
            keys.targets.iter_mut().for_each(|(address, entry)| entry.inherit(before.targets.get(address)));
        }
    }

    /// Each key with the last value that could be read. [`Self::put`] makes the same services of them.
    pub fn readable_keys(&self) -> BTreeMap<String, String> {
        let mut readable = BTreeMap::new();
        for (name, keys) in &self.services {
            let Some(service) = keys.settings.as_ref().and_then(|entry| entry.value.as_ref()) else { continue };
            readable.insert(settings_key(name), serde_json::to_string(service).expect("plain fields can be written"));
            for target in keys.targets.values().filter_map(|entry| entry.value.as_ref()) {
                readable.insert(target_key(name, &target.address), write_target(target));
            }
        }
        readable
    }

    /// Each service, and the revision at which its settings were written.
    pub fn revisions(&self) -> impl Iterator<Item = (&str, u64)> {
        self.services.iter().filter_map(|(name, keys)| Some((&**name, keys.settings.as_ref()?.revision)))
    }

    /// The newest revision of a service's keys that `served` does not follow. `now` stands for that of a key that is deleted.
    pub fn newest_refused(&self, name: &str, served: Option<&Service>, now: u64) -> Option<u64> {
        let Keys { settings, targets, .. } = self.services.get(name)?;
        let served_targets = served.iter().flat_map(|served| &served.targets);
        let served_targets: BTreeMap<_, _> = served_targets.map(|target| (&target.address, target)).collect();
        let served = served.map(|served| Service { targets: Vec::new(), ..served.clone() });
        let of_targets = targets.iter().filter_map(|(address, key)| key.unless(served_targets.get(address).copied()));
        let of_deleted = served_targets.keys().any(|address| !targets.contains_key(*address)).then_some(now);
        of_targets.chain(settings.as_ref()?.unless(served.as_ref())).chain(of_deleted).max()
    }

    /// Whether a key was left out because of a limit.
    pub fn has_left_out(&self) -> bool {
        self.left_out.is_some()
    }

    /// The services that can be served, and what is wrong with their keys.
    pub fn catalog(&self) -> (Catalog, Vec<Problem>) {
        let (mut catalog, mut problems) = (Catalog::default(), Vec::new());
        for (name, keys) in &self.services {
            let (service, own) = keys.assemble(name);
            catalog.services.extend(service.map(|service| (name.clone(), service)));
            problems.extend(own);
        }
        catalog.revisions.extend(self.revisions().map(|(name, revision)| (name.to_owned(), revision)));
        if let Some(name) = &self.left_out {
            let limits = format!(
                "{SERVICES_MAX} services with {} MiB of settings, {TARGETS_MAX} targets each, {ALL_TARGETS_MAX} in all",
                ALL_SETTINGS_BYTES_MAX >> 20
            );
            problems.push(Problem::new(
                name,
                "",
                format!("keys beyond the limits ({limits}) are left out: remove some"),
            ));
        }
        (catalog, problems)
    }

    /// Like [`Self::rows`], with the settings that have no effect.
    pub fn rows_with_warnings(&self, scope: Scope) -> impl Iterator<Item = ServiceRow> {
        let mut warnings = BTreeMap::<String, Vec<String>>::new();
        for warning in self.catalog().0.findings(scope).all() {
            warnings.entry(warning.service.clone()).or_default().push(warning.to_string());
        }
        self.rows().map(move |row| ServiceRow { warnings: warnings.remove(&row.name).unwrap_or_default(), ..row })
    }

    /// All services, as `/v1/services` shows them.
    pub fn rows(&self) -> impl Iterator<Item = ServiceRow> {
        self.services.iter().filter_map(|(name, keys)| {
            let settings = keys.settings.as_ref()?;
            let targets = keys.targets.values().filter_map(|entry| {
                let Target { address, weight, group, connections_max, draining, backup, health_port } =
                    entry.value.clone()?;
                let (revision, lease) = (entry.revision, (entry.lease != 0).then(|| format!("{:x}", entry.lease)));
                Some(TargetRow {
                    address,
                    weight,
                    group,
                    connections_max,
                    draining,
                    backup,
                    health_port,
                    revision,
                    lease,
                })
            });
            let readable = settings.value.as_ref().and_then(|service| serde_json::to_value(service).ok());
            Some(ServiceRow {
                name: name.clone(),
                revision: settings.revision,
                settings: readable.unwrap_or_else(|| Map::new().into()),
                targets: targets.collect(),
                problems: keys.assemble(name).1.into_iter().map(|problem| problem.message).collect(),
                warnings: Vec::new(),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn mirror(keys: &[(&str, &str)]) -> Mirror {
        let mut mirror = Mirror::default();
        keys.iter().for_each(|(key, value)| put(&mut mirror, key, value));
        mirror
    }

    fn put(mirror: &mut Mirror, key: &str, value: &str) {
        mirror.put(format!("{SERVICES_PREFIX}{key}").as_bytes(), value.as_bytes(), 1, 0);
    }

    #[test]
    fn a_key_that_cannot_be_read_keeps_its_last_value_while_other_keys_change() {
        let good = mirror(&[("web/settings", r#"{"retries": 1}"#), ("web/targets/a:1", r#"{"weight": 3}"#)]);
        for garbage in ["[", "[]", r#"{"later": 1}"#, r#"{"connections_max": 0}"#, r#"{"targets": ["c:1"]}"#] {
            let keys = [("web/settings", garbage), ("web/targets/a:1", garbage), ("web/targets/b:1", "")];
            let (mut watched, mut listed) = (good.clone(), mirror(&keys));
            keys.iter().for_each(|(key, value)| put(&mut watched, key, value));
            assert!(listed.catalog().0.services.is_empty(), "{garbage}");
            listed.inherit(&good);
            for (catalog, problems) in [watched.catalog(), listed.catalog()] {
                let web = &catalog.services["web"];
                assert_eq!((web.retries.0, web.targets[0].weight, web.targets.len(), problems.len()), (1, 3, 2, 2));
            }
        }
    }

    #[test]
    fn a_target_of_an_unknown_group_is_left_out_and_foreign_keys_are_ignored() {
        let (catalog, problems) = mirror(&[
            ("web/settings", r#"{"groups": {"a": 1}}"#),
            ("web/targets/a:1", r#"{"group": "a"}"#),
            ("web/targets/b:1", "{}"),
            ("web/later", "?"),
            ("Web/settings", "{}"),
        ])
        .catalog();
        assert_eq!((catalog.services.len(), catalog.services["web"].targets.len(), problems.len()), (1, 1, 1));
        assert_eq!(catalog.problems(), []);
    }

    #[test]
    fn services_beyond_the_limit_are_left_out_until_one_is_deleted() {
        let mut mirror = Mirror::default();
        (0..=SERVICES_MAX).for_each(|number| put(&mut mirror, &format!("s{number}/settings"), "{}"));
        let (catalog, problems) = mirror.catalog();
        assert_eq!((catalog.services.len(), problems.len()), (SERVICES_MAX, 1));
        assert!(!mirror.has_room("new", None));
        mirror.delete(settings_key("s0").as_bytes());
        assert!(mirror.has_room("new", None));
    }

    #[test]
    fn a_number_that_does_not_fit_is_named() {
        let error = read_target("127.0.0.1:80", br#"{"weight": -1}"#).expect_err("a weight has no sign");
        assert!(error.contains("`-1`, expected") && !error.contains("line"), "{error}");
    }

    #[test]
    fn a_patch_merges_objects_replaces_lists_and_deletes_with_null() {
        let mut value = json!({"a": {"b": 1, "c": 2}, "d": [1, 2], "e": 1});
        merge(&mut value, json!({"a": {"b": null, "f": 3}, "d": [3], "e": {"g": null}}));
        assert_eq!(value, json!({"a": {"c": 2, "f": 3}, "d": [3], "e": {}}));
    }
}
