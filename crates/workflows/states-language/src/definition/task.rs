//! Reads a `Task` state with its resource, and the `Retry` and `Catch` that it shares with `Parallel` and `Map`.
//!
//! The ARN of any service is valid here, so that a stored definition stays valid whatever a release knows about services. The node
//! reviews [`Definition::mentions`](super::Definition::mentions) when somebody creates or validates a definition.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::object::{Field, Object};
use super::parser::Parser;
use super::{Catcher, Pattern, Resource, Retrier, Task, Unknown};
use crate::expression::Template;

/// The limit of all durations, and of attempts. Source: the developer guide.
pub(super) const SECONDS_MAX: u64 = 99_999_999;
const DELAY_SECONDS_MAX: u64 = 31_622_400;
const ALL_ERRORS: &str = "States.ALL";

const PATTERNS: [(&str, Pattern); 3] =
    [("sync", Pattern::Sync), ("sync:2", Pattern::Sync2), ("waitForTaskToken", Pattern::WaitForTaskToken)];

impl Parser<'_> {
    pub(super) fn task(&mut self, object: &mut Object) -> Option<Task> {
        let resource = self.resource(object);
        let timeout_seconds = self.computed_count(object, "TimeoutSeconds", 1..=SECONDS_MAX);
        let heartbeat_seconds = self.computed_count(object, "HeartbeatSeconds", 1..=SECONDS_MAX);
        let credentials = object.take("Credentials").and_then(|field| self.credentials(field));
        let operation_id = self.name_template(object, "OperationId");
        let (affects, combines) = (self.affects(object), self.combines(object));
        let is_at_most_once = self.flag(object, "AtMostOnce");
        let unknown = if is_at_most_once { Unknown::Park } else { Unknown::Retry };
        let (compensate, is_pivot) = self.compensate_or_pivot(object, unknown);
        Some(Task {
            location: object.at.absolute.clone(),
            resource: resource?,
            timeout_seconds,
            heartbeat_seconds,
            credentials,
            operation_id,
            affects,
            combines,
            compensate,
            is_pivot,
            is_at_most_once,
        })
    }

    fn credentials(&mut self, field: Field) -> Option<Template> {
        if let Some(fields) = field.value.as_object()
            && !fields.contains_key("RoleArn")
            && (self.is_jsonata() || !fields.contains_key("RoleArn.$"))
        {
            self.refuse(&field.at, "The field 'RoleArn' is required but was missing");
        }
        self.object_template(field)
    }

    /// Takes the field `Resource`, which is required.
    pub(super) fn resource(&mut self, object: &mut Object) -> Option<Resource> {
        let field = self.required(object, "Resource")?;
        let arn = self.string(&field)?;
        let Some(resource) = resource(arn) else {
            let advice = pattern_advice(arn).unwrap_or_default();
            self.refuse(&field.at, &format!("Value is not a valid resource ARN{advice}"));
            return None;
        };
        match &resource {
            Resource::Activity(_) if self.is_express => {
                self.refuse(&field.at, "Express state machine does not support Activity ARN")
            }
            Resource::Service { pattern, .. } if self.is_express && *pattern != Pattern::RequestResponse => {
                let suffix = if *pattern == Pattern::WaitForTaskToken { "waitForTaskToken" } else { "sync" };
                self.refuse(
                    &field.at,
                    &format!("Express state machine does not support '.{suffix}' service integration "),
                );
            }
            _ => {}
        }
        if !matches!(resource, Resource::Activity(_)) {
            self.mentions.entry(resource.clone()).or_insert_with(|| field.at.absolute.clone());
        }
        Some(resource)
    }

    pub(super) fn retriers(&mut self, object: &mut Object) -> Vec<Retrier> {
        self.handlers(object, "Retry", |parser, retrier, errors| {
            let backoff_rate = retrier.take("BackoffRate").and_then(|field| parser.number(&field, 1.0..=f64::MAX));
            Some(Retrier {
                errors,
                interval_seconds: parser.count(retrier, "IntervalSeconds", 1..=SECONDS_MAX).unwrap_or(1),
                attempts_max: parser.count(retrier, "MaxAttempts", 0..=SECONDS_MAX).unwrap_or(3),
                backoff_rate: backoff_rate.unwrap_or(2.0),
                delay_seconds_max: parser.count(retrier, "MaxDelaySeconds", 1..=DELAY_SECONDS_MAX),
                has_jitter: parser.word(retrier, "JitterStrategy", &["FULL", "NONE"]) == Some("FULL"),
            })
        })
    }

    pub(super) fn catchers(&mut self, object: &mut Object) -> Vec<Catcher> {
        self.handlers(object, "Catch", |parser, catcher, errors| {
            let next = parser.required(catcher, "Next").and_then(|field| parser.target(field))?;
            Some(Catcher {
                errors,
                next,
                result_path: parser.result_path(catcher),
                output: parser.output(catcher),
                assign: parser.assign(catcher),
            })
        })
    }

    /// Reads a list of objects with `ErrorEquals`.
    fn handlers<T>(
        &mut self,
        object: &mut Object,
        name: &str,
        read: impl Fn(&mut Self, &mut Object, Vec<String>) -> Option<T>,
    ) -> Vec<T> {
        let Some(list) = object.take(name) else { return Vec::new() };
        let mut left = list.value.as_array().map_or(0, Vec::len);
        self.items(list, 0, |parser, handler| {
            left -= 1;
            parser.object(handler, |parser, handler| {
                let field = parser.required(handler, "ErrorEquals")?;
                let errors = parser.items(field, 1, |parser, error| parser.string(&error).map(String::from));
                if errors.iter().any(|error| error == ALL_ERRORS) && (errors.len() > 1 || left > 0) {
                    parser.refuse(&handler.at, "States.ALL must appear alone and at end of list");
                }
                read(parser, handler, errors)
            })
        })
    }
}

/// What to write if only the pattern at the end of an ARN is wrong.
fn pattern_advice(arn: &str) -> Option<String> {
    let (call, suffix) = arn.split_once('.')?;
    let Resource::Service { .. } = resource(call)? else { return None };
    Some(match PATTERNS.iter().find(|(known, _)| known.eq_ignore_ascii_case(suffix)) {
        Some((known, _)) => format!(". Did you mean .{known}?"),
        None => ". Only .sync, .sync:2 or .waitForTaskToken can follow the action".into(),
    })
}

fn resource(arn: &str) -> Option<Resource> {
    let ["arn", partition, service, _region, _account, rest] = arn.splitn(6, ':').collect::<Vec<_>>()[..] else {
        return None;
    };
    if !matches!(service, "states" | "lambda") {
        // The specification allows any ARN. The prefix keeps it apart from the services behind `states`.
        let is_whole = ![partition, service, rest].contains(&"");
        let service = format!("arn:{partition}:{service}");
        return is_whole.then(|| Resource::Service {
            service,
            operation: rest.into(),
            pattern: Pattern::RequestResponse,
        });
    }
    let (kind, name) =
        rest.split_once(':').filter(|(kind, name)| !partition.is_empty() && !kind.is_empty() && !name.is_empty())?;
    match (service, kind) {
        // The name of a function may be followed by one version or alias.
        ("lambda", "function") => {
            (name.split(':').count() <= 2 && !name.split(':').any(str::is_empty)).then(|| Resource::Lambda(arn.into()))
        }
        ("states", "activity") => Some(Resource::Activity(arn.into())),
        ("states", "stateMachine" | "execution") => None,
        ("states", _) => {
            let (call, pattern) = match rest.split_once('.') {
                Some((call, suffix)) => (call, PATTERNS.iter().find(|(known, _)| *known == suffix)?.1),
                None => (rest, Pattern::RequestResponse),
            };
            let (service, operation) = call.rsplit_once(':')?;
            let is_word =
                |word: &str| !word.is_empty() && word.chars().all(|next| next.is_ascii_alphanumeric() || next == '-');
            (call.split(':').all(is_word) && service != "aws-sdk").then(|| Resource::Service {
                service: service.into(),
                operation: operation.into(),
                pattern,
            })
        }
        _ => None,
    }
}
