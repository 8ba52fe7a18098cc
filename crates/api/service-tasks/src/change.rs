//! The task `quorate:changeService`: merge patches for the settings and the targets of a service, in one transaction.
//!
//! | danger | rule |
//! |--------|------|
//! | the call is made twice | a patch gives the same result again, and `IfGroups` also accepts the groups that the patch leads to |
//! | a call comes after a later step | each call writes the settings, even if they stay the same, so [`ServiceTask::write`] refuses the late one |
//! | a person has changed the weights | `IfGroups` fails |
//! | the requests would go to groups without a working target | `KeepServing` fails |
//!
//! Rejected: the fence of a lock. It does not order the steps of one holder, and a compensation runs without the lock.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_kv::{LeaseId, Op, Range, Txn};
use quorate_meter::Sample;
use quorate_service_catalog::change::{self, Change, Edit, Rejected, StoredKeys};
use quorate_service_catalog::effect::Scope;
use quorate_service_catalog::stored::{settings_key, target_key};
use quorate_service_catalog::{Service, check_name, check_target_address};
use quorate_workflow_host::{CallFailure, ServiceTask};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::proxies::{sample, works};
use crate::{Groups, divide_alike, failure, groups_in, invalid_parameter, other_groups};

/// The longest pause after another change has come between the read and the write.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// The most entries of `Targets`.
const TARGETS_MAX: usize = 100;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Parameters {
    service: String,
    #[serde(default)]
    settings: Map<String, Value>,
    /// A patch for each address, which adds the target if it is missing. Null removes the target.
    #[serde(default)]
    targets: BTreeMap<String, Option<Map<String, Value>>>,
    if_groups: Option<Groups>,
    #[serde(default)]
    keep_serving: bool,
}

pub(crate) async fn run(task: &ServiceTask<'_>) -> Result<Value, CallFailure> {
    let parameters: Parameters = task.parameters()?;
    parameters.check().map_err(invalid_parameter)?;
    let mut pause = Duration::ZERO;
    loop {
        // The conditions of an earlier attempt may have failed because of its own write.
        let doubted = |it: CallFailure| CallFailure { is_unknown: it.is_unknown || !pause.is_zero(), ..it };
        if let Some(result) = try_once(task, &parameters).await.map_err(doubted)? {
            return Ok(result);
        }
        sleep(pause).await;
        pause = (pause * 2).clamp(Duration::from_millis(1), PAUSE_MAX);
    }
}

async fn try_once(task: &ServiceTask<'_>, parameters: &Parameters) -> Result<Option<Value>, CallFailure> {
    let name = &parameters.service;
    // Asking the proxies may take seconds, in which the keys should be free to change.
    let reports = if parameters.keep_serving { Some(sample(task, name).await?) } else { None };
    let keys = StoredKeys { kvs: task.read(Range::of(change::span_of(name))).await? };
    let before = groups_in(name, &keys.kvs).map_err(failure)?;
    let (txn, service) = parameters.plan(&before, keys).map_err(failure)?;
    if reports.is_some_and(|reports| ends_service(name, &before, &service, &reports)) {
        let cause = format!("nothing was changed, since no group of {name} with a weight would have a working target");
        return Err(CallFailure::new("Quorate.Service.NoTargets", cause));
    }
    if parameters.settings.keys().any(|setting| setting != "groups") {
        check_among_others(task, name, &service).await?;
    }
    let revision = task.write(txn).await?;
    Ok(revision.map(|revision| json!({ "Revision": revision, "Groups": service.groups })))
}

/// As in `/v1`, an author that may not read all services gets only the checks within this one. The proxies report the rest.
async fn check_among_others(task: &ServiceTask<'_>, name: &str, service: &Service) -> Result<(), CallFailure> {
    let (kvs, scope) = match task.read(Range::of(change::span_of_all())).await {
        Err(refused) if refused.error == "States.Permissions" => {
            (task.read(Range::of(change::span_of(name))).await?, Scope::Part)
        }
        read => (read?, Scope::Cluster),
    };
    let (name, service) = (name.to_owned(), service.clone());
    let checked =
        spawn_blocking(move || change::check_among_others(&name, Some(service), &StoredKeys { kvs }, scope)).await;
    checked.map_err(|error| CallFailure::new("Quorate.Unavailable", error))?.map(drop).map_err(failure)
}

impl Parameters {
    fn check(&self) -> Result<(), String> {
        check_name(&self.service)?;
        if self.targets.len() > TARGETS_MAX {
            return Err(format!("`Targets` has more than {TARGETS_MAX} entries: change them in several steps"));
        }
        if !self.targets.is_empty() && self.settings.contains_key("targets") {
            return Err("`Settings` has `targets`, which replaces all: leave out that or `Targets`".to_owned());
        }
        self.targets.keys().try_for_each(|address| check_target_address(address))
    }

    /// The transaction, and the service with its settings as they will be. `before` are the groups in `keys`.
    fn plan(&self, before: &Groups, mut keys: StoredKeys) -> Result<(Txn, Service), Rejected> {
        let name = &self.service;
        if let Some(expected) = &self.if_groups
            && !divide_alike(before, expected)
            && !divide_alike(before, &self.patched(expected))
        {
            return Err(other_groups(name, before, expected));
        }
        // Targets that go must not keep the settings from dropping their group.
        let removed = |key: &[u8]| {
            self.targets.iter().any(|(address, patch)| patch.is_none() && key == target_key(name, address).as_bytes())
        };
        let staying = StoredKeys { kvs: keys.kvs.iter().filter(|kv| !removed(&kv.key)).cloned().collect() };
        let (mut txn, service) = change::plan_service(name, &edit(Edit::Patch, self.settings.clone()), &staying)?;
        // The conditions must know of all keys, so they come from a plan that changes nothing.
        txn.compare = change::plan_service(name, &edit(Edit::Delete, Map::new()), &keys)?.0.compare;
        // Targets that come must fit the settings as they will be.
        let key = settings_key(name);
        let settings = txn.success.iter().find_map(|op| match op {
            Op::Put(put) if put.key == key => Some(put.value.clone()),
            _ => None,
        });
        let stored = keys.kvs.iter_mut().find(|kv| kv.key == key).expect("the groups were read from it");
        stored.value = settings.expect("a patch writes the settings");
        for (address, patch) in &self.targets {
            let exists = keys.kvs.iter().any(|kv| kv.key == target_key(name, address));
            let wish = match patch {
                None => edit(Edit::Delete, Map::new()),
                Some(fields) => edit(if exists { Edit::Patch } else { Edit::Replace }, fields.clone()),
            };
            let planned = change::plan_target(name, address, &wish, &keys)?;
            txn.compare.extend(planned.compare.into_iter().skip(1)); // the first is about the settings
            txn.success.extend(planned.success);
        }
        Ok((txn, service.expect("a patch deletes no service")))
    }

    /// The groups that this change makes of `groups`.
    fn patched(&self, groups: &Groups) -> Groups {
        let Some(patch) = self.settings.get("groups") else { return groups.clone() };
        let Some(patch) = patch.as_object() else { return Groups::new() };
        let mut groups = groups.clone();
        for (group, weight) in patch {
            match weight.as_u64().and_then(|weight| weight.try_into().ok()) {
                Some(weight) => groups.insert(group.clone(), weight),
                None => groups.remove(group),
            };
        }
        groups
    }
}

fn edit(edit: Edit, fields: Map<String, Value>) -> Change {
    Change { edit, fields, lease: LeaseId(0), if_revision: None, if_match: None, if_none_match: None }
}

/// Whether the weights of `service` leave requests without a target that have one with the weights `before`: by the stored targets, or
/// at some proxy.
fn ends_service(name: &str, before: &Groups, service: &Service, reports: &Sample) -> bool {
    let ends = |working: Vec<&str>| {
        let serves = |groups: &Groups| working.iter().any(|group| groups.get(*group) != Some(&0));
        serves(before) && !serves(&service.groups)
    };
    let stored = service.targets.iter().filter(|target| target.weight > 0 && !target.draining);
    ends(stored.map(|target| target.group()).collect())
        || reports.served(name).values().any(|served| {
            ends(served.counters.targets.iter().filter(|target| works(target)).map(|target| &*target.group).collect())
        })
}
