//! Checks the names of the parameters that a definition writes out.
//!
//! | a parameter | is | because |
//! |-------------|----|---------|
//! | that a task of [`OWN`] does not have | an error, as on AWS | the task would run without it, and a stored definition must go on doing so |
//! | that the table of a service lacks | a warning | AWS may have it by now, and the call names it when it fails |
//! | that is required and missing | a warning | the task can run with a mock |

use std::collections::BTreeMap;

use quorate_aws::nearest;
use quorate_states_language::definition::{Outline, Resource};
use quorate_states_language::{Definition, Diagnostic};
use quorate_stepfunctions::Review;
use serde_json::Value;

use super::{FINDINGS_MAX, NAME_BYTES_MAX, name_of, warn};
use crate::tasks::integrations::table::Service;

const CODE: &str = "TASK_PARAMETERS_NOT_VALID";

/// A task that reads its parameters itself.
struct OwnTask {
    name: (&'static str, &'static str),
    required: &'static [&'static str],
    /// The members of a parameter follow its name and a slash. One that has none here takes anything.
    optional: &'static [&'static str],
}

/// Source: the page of each integration in the developer guide of AWS Step Functions.
#[rustfmt::skip]
const OWN: [OwnTask; 9] = [
    OwnTask {
        name: ("apigateway", "invoke"), required: &["ApiEndpoint", "Method"],
        optional: &["AllowNullValues", "AuthType", "Headers", "Path", "QueryParameters", "RequestBody", "Stage"],
    },
    OwnTask {
        name: ("bedrock", "invokeModel"), required: &["ModelId"],
        optional: &[
            "Accept", "Body", "ContentType", "GuardrailIdentifier", "GuardrailVersion", "Input", "Input/S3Uri", "Output", "Output/S3Uri",
            "PerformanceConfigLatency", "ServiceTier", "Trace",
        ],
    },
    OwnTask {
        name: ("http", "invoke"), required: &["ApiEndpoint", "Method"],
        optional: &[
            "Headers", "QueryParameters", "RequestBody", "InvocationConfig", "InvocationConfig/ConnectionArn", "Authentication",
            "Authentication/ConnectionArn", "Transform", "Transform/RequestBodyEncoding", "Transform/RequestEncodingOptions",
            "Transform/RequestEncodingOptions/ArrayFormat",
        ],
    },
    OwnTask {
        name: ("lambda", "invoke"), required: &["FunctionName"],
        optional: &["ClientContext", "InvocationType", "LogType", "Payload", "Qualifier", "TenantId"],
    },
    OwnTask { name: ("quorate", "changeService"), required: &["Service"], optional: &["IfGroups", "KeepServing", "Settings", "Targets"] },
    OwnTask {
        name: ("quorate", "readVerdict"), required: &["Service", "Group", "Seconds"],
        optional: &["Baseline", "Comparisons", "FailingMax", "IfGroups", "LatencyMarginMs", "RuleOutPoints", "StatusMarginPoints", "Tally"],
    },
    OwnTask { name: ("quorate", "sendSignal"), required: &["ExecutionArn", "Name"], optional: &["Id", "Payload"] },
    OwnTask { name: ("quorate", "waitForSignal"), required: &["Name"], optional: &[] },
    OwnTask { name: ("states", "startExecution"), required: &["StateMachineArn"], optional: &["Input", "Name", "TraceHeader"] },
];

pub(super) fn check(definition: &Definition, review: &mut Review) {
    let mut tables = BTreeMap::new();
    for outline in definition.outlines() {
        let Resource::Service { service, operation, .. } = outline.resource else { continue };
        if let Some(task) = OWN.iter().find(|task| task.name == (service.as_str(), operation.as_str())) {
            task.refuse_unknown(&outline.parameters, "", &outline.location, &mut review.errors);
            for name in task.required.iter().filter(|name| outline.parameters.get(**name).is_none()) {
                warn_of_missing(review, &outline, name);
            }
        } else if let Some(known) = tables.entry(outline.resource).or_insert_with(|| in_table(service, operation)) {
            compare_with_table(review, &outline, known);
        }
    }
}

impl OwnTask {
    /// `within` is the way to `object`, with a final slash unless it is empty.
    fn refuse_unknown(&self, object: &Value, within: &str, location: &str, errors: &mut Vec<Diagnostic>) {
        let inner = self.ways().filter_map(|way| way.strip_prefix(within));
        let known: Vec<_> = inner.filter(|name| !name.contains('/')).collect();
        let Some(members) = object.as_object().filter(|_| !known.is_empty()) else { return };
        for (name, value) in members {
            if known.contains(&name.as_str()) {
                self.refuse_unknown(value, &format!("{within}{name}/"), &format!("{location}/{name}"), errors);
            } else if errors.len() < FINDINGS_MAX {
                let message = format!(
                    "The field \"{name:.NAME_BYTES_MAX$}\" is not supported by Step Functions. {}",
                    self.advice(name, &known)
                );
                errors.push(Diagnostic { code: "SCHEMA_VALIDATION_FAILED", message, location: Some(location.into()) });
            }
        }
    }

    fn advice(&self, name: &str, known: &[&str]) -> String {
        let longer = || known.iter().find(|known| !name.is_empty() && known.ends_with(name)).map(|&known| known.into());
        if let Some(meant) = nearest(name, known.iter().copied()).or_else(longer) {
            return format!("Did you mean '{meant}'?");
        }
        let mut nested = self.ways().filter_map(|way| way.rsplit_once('/'));
        match nested.find(|(_, member)| member.eq_ignore_ascii_case(name)) {
            Some((parent, member)) => format!("Did you mean '{member}' within '{parent}'?"),
            None => format!("These fields are: {}", known.join(", ")),
        }
    }

    fn ways(&self) -> impl Iterator<Item = &'static str> {
        self.required.iter().chain(self.optional).copied()
    }
}

/// The parameters of a task that passes them on to an API, and whether each is required.
fn in_table(service: &str, action: &str) -> Option<Vec<(&'static str, bool)>> {
    let sdk = match service.strip_prefix("aws-sdk:") {
        Some(sdk) => sdk,
        None if matches!(service, "elasticmapreduce" | "s3") => return None, // these have other names than their APIs
        None => Service::named(service)?.sdk,
    };
    let operation = (action.len() <= NAME_BYTES_MAX).then(|| quorate_aws::find(sdk, action))?;
    operation.ok().map(quorate_aws::Operation::parameters)
}

/// A call takes these names in any case.
fn compare_with_table(review: &mut Review, outline: &Outline, known: &[(&str, bool)]) {
    let given = || outline.parameters.as_object().into_iter().flatten().map(|(name, _)| name);
    let names = || known.iter().map(|(name, _)| *name);
    let unknown = given().filter(|name| !names().any(|known| known.eq_ignore_ascii_case(name)));
    for name in unknown.take(FINDINGS_MAX.saturating_sub(review.warnings.len())) {
        let hint = nearest(name, names()).map(|meant| format!(". Did you mean '{meant}'?")).unwrap_or_default();
        let message = format!("{} has no parameter '{name:.NAME_BYTES_MAX$}'{hint}", name_of(outline.resource));
        warn(review, CODE, message, Some(&outline.location));
    }
    for (name, is_required) in known {
        if *is_required && !given().any(|given| given.eq_ignore_ascii_case(name)) {
            warn_of_missing(review, outline, name);
        }
    }
}

fn warn_of_missing(review: &mut Review, outline: &Outline, name: &str) {
    let message = format!("{} will fail: the parameter '{name}' is required", name_of(outline.resource));
    warn(review, CODE, message, Some(&outline.location));
}
