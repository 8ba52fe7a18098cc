//! Joins workflows and the proxy, which do not know each other: the tasks `quorate:changeService` and `quorate:readVerdict`.
//!
//! | module    | does                                                                      |
//! |-----------|---------------------------------------------------------------------------|
//! | `change`  | patches the settings and targets of a service, in one transaction         |
//! | `verdict` | measures an experiment for some seconds, and judges it                    |
//! | `tally`   | what was counted so far, which a workflow carries from one call to the next |
//! | `proxies` | asks the proxies for their reports                                        |

mod change;
mod proxies;
mod tally;
mod verdict;

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use quorate_service_catalog::change::{Rejected, no_service};
use quorate_service_catalog::stored::settings_key;
use quorate_workflow_host::{CallFailure, ServiceTask, ServiceTasks};
use serde::Deserialize;
use serde_json::Value;

/// The weights of a service's groups.
type Groups = BTreeMap<String, u32>;

/// Carries out the tasks on services.
pub struct Services;

impl ServiceTasks for Services {
    fn change<'t>(&'t self, task: ServiceTask<'t>) -> BoxFuture<'t, Result<Value, CallFailure>> {
        Box::pin(async move { change::run(&task).await })
    }

    fn read_verdict<'t>(&'t self, task: ServiceTask<'t>) -> BoxFuture<'t, Result<Value, CallFailure>> {
        Box::pin(async move { verdict::run(&task).await })
    }
}

/// The groups in the settings of the service `name`, if these are among `kvs`.
fn groups_in(name: &str, kvs: &[quorate_kv::KeyValue]) -> Result<Groups, Rejected> {
    #[derive(Deserialize)]
    struct Settings {
        #[serde(default)]
        groups: Groups,
    }
    let key = settings_key(name);
    let stored = kvs.iter().find(|kv| kv.key == key).ok_or_else(|| no_service(name))?;
    let unreadable = |error| Rejected::Conflict(format!("cannot read {key}: {error}. Write the settings again"));
    serde_json::from_slice(&stored.value).map(|Settings { groups }| groups).map_err(unreadable)
}

/// Whether the groups have the same weights. One with the weight 0 counts as missing, so the next release can be prepared meanwhile.
fn divide_alike(one: &Groups, other: &Groups) -> bool {
    let has_weight = |(_, weight): &(&String, &u32)| **weight > 0;
    one.iter().filter(has_weight).eq(other.iter().filter(has_weight))
}

/// Says that a service does not have the groups of `IfGroups`.
fn other_groups(name: &str, present: &Groups, expected: &Groups) -> Rejected {
    let [present, expected] = [present, expected].map(|groups| {
        let weights = Vec::from_iter(groups.iter().map(|(group, weight)| format!("{group}={weight}")));
        if weights.is_empty() { "none".to_owned() } else { weights.join(",") }
    });
    Rejected::Outdated(format!("the groups of {name} were changed from {expected} to {present}"))
}

fn failure(rejected: Rejected) -> CallFailure {
    match rejected {
        Rejected::Invalid(why) => CallFailure::new("Quorate.Service.Invalid", why),
        Rejected::Missing(why) => CallFailure::new("Quorate.Service.Missing", why),
        Rejected::Conflict(why) => CallFailure::new("Quorate.Service.Conflict", why),
        Rejected::Outdated(why) => CallFailure::new("Quorate.Service.Changed", why),
    }
}

fn invalid_parameter(why: String) -> CallFailure {
    CallFailure::new("States.Runtime", why)
}
