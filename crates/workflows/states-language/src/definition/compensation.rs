//! Reads the fields that AWS does not have: `OperationId`, `Affects`, `Combines`, `Compensate`, `Pivot`, `AtMostOnce`, `Lock` and `Saga`.
//! In a JSONPath state, a name is computed as in a payload template: `"OperationId.$": "$.order"`.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::object::{Field, Object};
use super::parser::Parser;
use super::task::SECONDS_MAX;
use super::{Combines, Compensate, Language, Saga, Unknown};
use crate::expression::Template;

/// How many resources a task may list in `Affects`, and how many patterns in `Combines`.
const RESOURCES_MAX: usize = 32;

impl Default for Saga {
    fn default() -> Self {
        Self { on_failure: true, on_abort: true, on_timeout: true }
    }
}

impl Parser<'_> {
    pub(super) fn saga(&mut self, machine: &mut Object) -> Saga {
        let read = |parser: &mut Self, saga: &mut Object| {
            let mut compensates = |name| parser.word(saga, name, &["COMPENSATE", "KEEP"]) != Some("KEEP");
            Some(Saga {
                on_failure: compensates("OnFailure"),
                on_abort: compensates("OnAbort"),
                on_timeout: compensates("OnTimeout"),
            })
        };
        machine.take("Saga").and_then(|field| self.object(field, read)).unwrap_or_default()
    }

    /// Takes the field `name` or `name.$`, and returns it with the name that it has.
    fn take_either<'v>(&mut self, object: &mut Object<'v>, name: &str) -> Option<(String, Field<'v>)> {
        let computed = format!("{name}.$");
        self.at_most_one(object, &[name, &computed]);
        let plain = object.take(name).map(|field| (name.into(), field));
        self.take_in(Language::JsonPath, object, &computed).map(|field| (computed, field)).or(plain)
    }

    /// `OperationId` or `Lock`.
    pub(super) fn name_template(&mut self, object: &mut Object, name: &str) -> Option<Template> {
        let (key, field) = self.take_either(object, name)?;
        self.name(&key, &field)
    }

    fn name(&mut self, key: &str, field: &Field) -> Option<Template> {
        if key.ends_with(".$") {
            return self.path_or_call(key, field).map(Template);
        }
        match self.string(field)? {
            "" => self.refuse(&field.at, "Value cannot be empty"),
            // Taken as it is, it would give all executions the same name.
            text if !self.is_jsonata()
                && ["{%", "$.", "$$.", "States."].iter().any(|start| text.starts_with(start)) =>
            {
                let message = format!(
                    "This is a constant. To compute it, use the field '{key}.$', or set the QueryLanguage to 'JSONata'"
                );
                self.refuse(&field.at, &message);
            }
            _ => {}
        }
        Some(self.template(field))
    }

    pub(super) fn affects(&mut self, object: &mut Object) -> Vec<Template> {
        let Some((key, field)) = self.take_either(object, "Affects") else { return Vec::new() };
        if field.value.is_string() {
            return self.name(&key, &field).into_iter().collect();
        }
        if field.value.as_array().is_some_and(|names| names.len() > RESOURCES_MAX) {
            self.refuse(&field.at, &format!("A task can affect at most {RESOURCES_MAX} resources"));
        }
        self.items(field, 0, |parser, item| parser.name(&key, &item))
    }

    pub(super) fn combines(&mut self, object: &mut Object) -> Vec<(String, Combines)> {
        let Some(field) = object.take("Combines") else { return Vec::new() };
        if !object.has("Affects") && !object.has("Affects.$") {
            self.refuse(&field.at, "'Combines' needs 'Affects', which names the resources");
        }
        let rules = field.value.as_object().filter(|rules| rules.len() <= RESOURCES_MAX);
        let rules = self.demand(rules, &field.at, &format!("Expected an object with at most {RESOURCES_MAX} patterns"));
        let read = |(pattern, value): (&String, _)| {
            let rule = Field { value, at: field.at.field(pattern) };
            if pattern.is_empty() || pattern.strip_suffix('*').unwrap_or(pattern).contains('*') {
                self.refuse(
                    &rule.at,
                    "A pattern is the name of a resource, or the start of such a name followed by '*'",
                );
            }
            Some((pattern.clone(), self.combination(rule)?))
        };
        rules.into_iter().flatten().filter_map(read).collect()
    }

    fn combination(&mut self, field: Field) -> Option<Combines> {
        let message = r#"Expected "COMMUTE", "SERIAL", "REJECT" or {"Merge": arguments}"#;
        match field.value.as_str() {
            Some("COMMUTE") => Some(Combines::Commute),
            Some("SERIAL") => Some(Combines::Serial),
            Some("REJECT") => Some(Combines::Reject),
            Some(_) => self.demand(None, &field.at, message),
            None => self.with_operation(field, |parser, rule| {
                let merge = parser.take_either(rule, "Merge");
                let (key, merge) = parser.demand(merge, &rule.at, message)?;
                let template = if key == "Merge" {
                    parser.object_template(merge)
                } else {
                    parser.path_or_call(&key, &merge).map(Template)
                };
                template.map(Combines::Merge)
            }),
        }
    }

    /// `unknown` is the default of `Unknown`.
    pub(super) fn compensate_or_pivot(&mut self, object: &mut Object, unknown: Unknown) -> (Option<Compensate>, bool) {
        let (field, is_pivot) = (object.take("Compensate"), self.flag(object, "Pivot"));
        if field.is_some() && is_pivot {
            self.refuse(&object.at, "A 'Pivot' is never compensated, so it cannot have 'Compensate'");
        }
        if (field.is_some() || is_pivot) && self.is_distributed {
            self.refuse(
                &object.at,
                "'Compensate' and 'Pivot' are not supported within a DISTRIBUTED Map: use the mode INLINE",
            );
        }
        let read = |parser: &mut Self, object: &mut Object| parser.compensate(object, unknown);
        (field.and_then(|field| self.with_operation(field, read)), is_pivot)
    }

    fn compensate(&mut self, object: &mut Object, default: Unknown) -> Option<Compensate> {
        let word = self.word(object, "Unknown", &["RETRY", "QUERY_THEN_UNDO", "UNDO_ANYWAY", "PARK"]);
        let unknown = match word {
            Some("QUERY_THEN_UNDO") => {
                let query = self.required(object, "Query")?;
                Unknown::QueryThenUndo(self.object(query, Self::resource)?)
            }
            Some("UNDO_ANYWAY") => Unknown::UndoAnyway,
            Some("PARK") => Unknown::Park,
            Some(_) => Unknown::Retry,
            None => default,
        };
        Some(Compensate {
            resource: self.resource(object)?,
            arguments: self.arguments(object),
            retriers: self.retriers(object),
            timeout_seconds: self.count(object, "TimeoutSeconds", 1..=SECONDS_MAX),
            heartbeat_seconds: self.count(object, "HeartbeatSeconds", 1..=SECONDS_MAX),
            unknown,
        })
    }

    /// Reads an object within which `$operation` is not a variable of the user's.
    fn with_operation<T>(&mut self, field: Field, read: impl FnOnce(&mut Self, &mut Object) -> Option<T>) -> Option<T> {
        let was_read = self.current.reads.contains("operation");
        let parsed = self.object(field, read);
        if !was_read {
            self.current.reads.remove("operation");
        }
        parsed
    }
}
