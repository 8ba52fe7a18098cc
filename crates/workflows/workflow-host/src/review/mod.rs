//! Finds the tasks of a definition that cannot run, before they do.
//!
//! | a task | is | because |
//! |--------|----|---------|
//! | that no release of Quorate and no region of AWS has: a misspelled name, `.sync` on what has no job | an error | it can never run |
//! | that AWS has, or may have by now, and Quorate has not | a warning | it can run with mocks, or on a path that is never taken |
//! | whose action begins with a capital | a warning | it runs here, but not on AWS |
//! | that this node's settings or the author's roles do not allow | a warning | settings and roles change |
//!
//! A name counts as misspelled only if a known name is close to it. The review is no part of the parser, so a stored definition stays valid.

mod parameters;

use quorate_aws::{Unknown, nearest};
use quorate_states_language::definition::{Kind, Pattern, Resource};
use quorate_states_language::execution::{Callee, UNSUPPORTED};
use quorate_states_language::{Definition, Diagnostic};
use quorate_stepfunctions::Review;

use crate::tasks::integrations::table::{SERVICES, Service};
use crate::tasks::{Need, NodeTasks, OWN_TASKS};

/// The names of AWS's services in `aws-sdk:`, so that none is taken for a misspelling of another. Source: the `serviceId`s of botocore.
const AWS_SERVICES: &str = include_str!("aws-services.txt");
/// The services that are not in the table of integrations, with their actions. Each but the tasks on signals accepts any pattern.
const OWN: [(&str, &[&str]); 4] = [
    ("http", &["invoke"]),
    ("lambda", &["invoke"]),
    ("quorate", &["changeService", "commit", "readVerdict", "sendSignal", "txn", "waitForSignal"]),
    ("states", &["startExecution"]),
];
/// The names that AWS's command line or IAM has for a service, where those in `aws-sdk:` are quite different.
const OTHER_NAMES: [(&str, &str); 10] = [
    ("ce", "costexplorer"),
    ("cognito-idp", "cognitoidentityprovider"),
    ("elbv2", "elasticloadbalancingv2"),
    ("es", "elasticsearch"),
    ("logs", "cloudwatchlogs"),
    ("monitoring", "cloudwatch"),
    ("s3api", "s3"),
    ("states", "sfn"),
    ("stepfunctions", "sfn"),
    ("tag", "resourcegroupstaggingapi"),
];
/// A review ends after so many errors and warnings.
const FINDINGS_MAX: usize = 100;
/// No name of a service or an action is longer.
const NAME_BYTES_MAX: usize = 100;

enum Flaw {
    /// With what to write instead.
    Wrong(String),
    Unsupported,
}

/// Reviews a definition as far as that needs no cluster.
#[must_use]
pub fn review(definition: &Definition) -> Review {
    let mut review = Review::default();
    for (resource, location) in &definition.mentions {
        let name = name_of(resource);
        match need_of(resource) {
            _ if review.errors.len() + review.warnings.len() >= FINDINGS_MAX => break,
            Ok(_) => {
                if let Some(meant) = spelling_on_aws(resource) {
                    let message = format!("AWS has no {name}, though Quorate takes it. Did you mean {meant}?");
                    warn(&mut review, "TASK_NOT_PORTABLE", message, Some(location));
                }
            }
            Err(Flaw::Wrong(advice)) => {
                let message = format!("The resource provided arn:aws:states:::{name} is not recognized. {advice}");
                review.errors.push(Diagnostic {
                    code: "SCHEMA_VALIDATION_FAILED",
                    message,
                    location: Some(location.clone()),
                });
            }
            Err(Flaw::Unsupported) => {
                let message = format!("Quorate cannot call {name}. Let a worker of an activity do it");
                warn(&mut review, "TASK_NOT_SUPPORTED", message, Some(location));
            }
        }
    }
    for (name, state) in &definition.states {
        if let Kind::Map(map) = &state.kind
            && let Some(setting) = map.item_reader.as_ref().and_then(|reader| reader.unsupported_setting())
        {
            let message = format!("The ItemReader of '{name}' has {setting}, which Quorate cannot read");
            warn(&mut review, "TASK_NOT_SUPPORTED", message, None);
        }
    }
    for location in &definition.spaced_braces {
        let message = "This string is a constant, because it has spaces around {% %}. Remove them if it is meant as an expression";
        warn(&mut review, "CONSTANT_WITH_BRACES", message.to_owned(), Some(location));
    }
    parameters::check(definition, &mut review);
    review
}

/// Reviews a definition with the settings of this node and the roles of its author.
pub(crate) async fn review_here(definition: &Definition, tasks: &NodeTasks, author: Option<&str>) -> Review {
    for (resource, _) in &definition.mentions {
        if let Resource::Service { service, .. } = resource
            && let Some(service) = service.strip_prefix("aws-sdk:").or(Service::named(service).map(|known| known.sdk))
        {
            quorate_aws::unpack(service).await;
        }
    }
    let (mut review, mut knows_level) = (review(definition), false);
    for (resource, location) in &definition.mentions {
        if !review.errors.is_empty() || review.warnings.len() >= FINDINGS_MAX {
            break;
        }
        let Ok(need) = need_of(resource) else { continue };
        // Each question about the level may wait some seconds for it.
        if matches!(need, Need::Upgrade) && std::mem::replace(&mut knows_level, true) {
            continue;
        }
        let Some(failure) = tasks.obstacle(need, author).await else { continue };
        let code = match failure.error.as_str() {
            UNSUPPORTED => "TASK_NOT_CONFIGURED",
            "States.Permissions" => "TASK_NOT_PERMITTED",
            _ => break, // the cluster does not say which roles the author has
        };
        warn(&mut review, code, format!("{} will fail: {}", name_of(resource), failure.cause), Some(location));
    }
    for outline in definition.outlines() {
        if review.errors.is_empty()
            && Callee::of(outline.resource) == Callee::Http
            && let Some(message) = tasks.http_obstacle(&outline.parameters)
        {
            warn(&mut review, "TASK_NOT_CONFIGURED", message, Some(&outline.location));
        }
    }
    review
}

/// Whether a cluster's settings decide if this definition can run.
#[must_use]
pub fn needs_settings(definition: &Definition) -> bool {
    definition.mentions.iter().any(|(resource, _)| need_of(resource).is_ok_and(|need| !matches!(need, Need::Nothing)))
}

fn warn(review: &mut Review, code: &'static str, message: String, location: Option<&String>) {
    if review.warnings.len() < FINDINGS_MAX {
        review.warnings.push(Diagnostic { code, message, location: location.cloned() });
    }
}

fn name_of(resource: &Resource) -> String {
    match resource {
        Resource::Activity(arn) | Resource::Lambda(arn) => format!("{arn:.200}"),
        Resource::Service { service, operation, pattern } => {
            format!("{service:.100}:{operation:.100}{}", pattern.suffix())
        }
    }
}

fn need_of(resource: &Resource) -> Result<Need<'_>, Flaw> {
    let (service, action, pattern) = match resource {
        Resource::Activity(_) => return Ok(Need::Nothing),
        Resource::Lambda(_) => return Ok(Need::Functions),
        Resource::Service { service, operation, pattern } => (service.as_str(), operation.as_str(), *pattern),
    };
    if service.starts_with("arn:") || service.len().max(action.len()) > NAME_BYTES_MAX {
        return Err(Flaw::Unsupported);
    }
    if let Some(service) = service.strip_prefix("aws-sdk:") {
        return sdk_need(service, action, pattern);
    }
    if let Some((_, actions)) = OWN.iter().find(|(name, _)| *name == service) {
        return match service {
            _ if !actions.contains(&action) => Err(no_such_action(service, action, actions)),
            "quorate" if action.ends_with("Signal") && pattern != Pattern::RequestResponse => {
                Err(suggestion(&format!("quorate:{action}")))
            }
            "http" => Ok(Need::Origins),
            "lambda" => Ok(Need::Functions),
            "quorate" if matches!(action, "changeService" | "readVerdict") => Ok(Need::Upgrade),
            _ => Ok(Need::Nothing),
        };
    }
    let Some(known) = Service::named(service) else { return Err(no_such_service(service, action)) };
    if known.missing.contains(&action) {
        return Err(Flaw::Unsupported);
    }
    if !known.supported().any(|name| name == action) {
        let actions: Vec<_> = known.supported().chain(known.missing.iter().copied()).collect();
        let differs_in_case = actions.iter().any(|name| name.eq_ignore_ascii_case(action));
        return Err(match quorate_aws::find(known.sdk, action) {
            Ok(operation) if !differs_in_case => suggestion(&format!("aws-sdk:{operation}")),
            _ => no_such_action(service, action, &actions),
        });
    }
    match (pattern, known.job(action)) {
        (Pattern::Sync2, Some(_)) => Err(suggestion(&format!("{service}:{action}.sync"))),
        (Pattern::Sync | Pattern::Sync2, None) => Err(no_job()),
        _ => Ok(Need::Service(known.sdk_of(action))),
    }
}

fn sdk_need<'a>(service: &'a str, action: &str, pattern: Pattern) -> Result<Need<'a>, Flaw> {
    match quorate_aws::find(service, action) {
        Ok(_) if service == "sfn" => Ok(Need::Nothing),
        Ok(_) if matches!(pattern, Pattern::Sync | Pattern::Sync2) => Err(no_job()),
        Ok(_) => Ok(Need::Service(service)),
        Err(Unknown::Action { nearest: Some(name) }) => Err(suggestion(&format!("aws-sdk:{service}:{name}"))),
        Err(Unknown::Action { nearest: None }) => Err(Flaw::Unsupported),
        Err(Unknown::Service { .. }) if AWS_SERVICES.split_whitespace().any(|name| name == service) => {
            Err(Flaw::Unsupported)
        }
        Err(Unknown::Service { .. }) => {
            let renamed = Service::named(service).map(|known| known.sdk.to_owned()).filter(|sdk| !sdk.is_empty());
            let name =
                renamed.or_else(|| sdk_name_for(service)).or_else(|| nearest(service, AWS_SERVICES.split_whitespace()));
            Err(name.map_or(Flaw::Unsupported, |name| suggestion(&format!("aws-sdk:{name}:{action}"))))
        }
    }
}

/// The service that is meant by one of [`OTHER_NAMES`], or by a name of two letters, which is too short for [`nearest`].
fn sdk_name_for(service: &str) -> Option<String> {
    let names = || AWS_SERVICES.split_whitespace();
    if names().any(|name| name == service) {
        return None;
    }
    let other = OTHER_NAMES.iter().find(|(other, _)| *other == service).map(|(_, sdk)| *sdk);
    let is_near = |name: &&str| (name.len(), service.len()) == (2, 2) && name.as_bytes()[0] == service.as_bytes()[0];
    other.or_else(|| names().find(is_near)).map(str::to_owned)
}

/// The name of an `aws-sdk:` task whose action is spelled as in the API's reference.
fn spelling_on_aws(resource: &Resource) -> Option<String> {
    let Resource::Service { service, operation, .. } = resource else { return None };
    let service = service.strip_prefix("aws-sdk:").filter(|_| operation.starts_with(char::is_uppercase))?;
    quorate_aws::find(service, operation).ok().map(|operation| format!("aws-sdk:{operation}"))
}

fn no_such_service(service: &str, action: &str) -> Flaw {
    let by_sdk_name =
        SERVICES.iter().find(|known| known.sdk == service && known.supported().any(|name| name == action));
    if let Some(known) = by_sdk_name {
        return suggestion(&format!("{}:{action}", known.name));
    }
    let sdk = sdk_name_for(service).unwrap_or_else(|| service.to_owned());
    if let Ok(operation) = quorate_aws::find(&sdk, action) {
        return suggestion(&format!("aws-sdk:{operation}"));
    }
    if AWS_SERVICES.split_whitespace().any(|name| name == service) {
        return Flaw::Unsupported;
    }
    let names = SERVICES.iter().map(|known| known.name).chain(OWN.map(|(name, _)| name));
    nearest(service, names).map_or(Flaw::Unsupported, |name| suggestion(&format!("{name}:{action}")))
}

fn no_such_action(service: &str, action: &str, actions: &[&str]) -> Flaw {
    match nearest(action, actions.iter().copied()) {
        Some(name) => suggestion(&format!("{service}:{name}")),
        None if service == "quorate" => Flaw::Wrong(OWN_TASKS.to_owned()),
        None => Flaw::Unsupported,
    }
}

fn suggestion(name: &str) -> Flaw {
    Flaw::Wrong(format!("Did you mean {name}?"))
}

fn no_job() -> Flaw {
    Flaw::Wrong("This action starts no job to wait for, so leave out `.sync`".to_owned())
}
