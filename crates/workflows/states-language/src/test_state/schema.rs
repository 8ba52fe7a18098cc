//! The shapes that a mocked result must have, for AWS's optimized integrations with Lambda, EventBridge, DynamoDB, SQS,
//! SNS and Step Functions. The engine has the shapes of the other `aws-sdk:` tasks. A result of any further resource is taken as it is,
//! and so is a member that no shape names.
//!
//! Source: the API models in botocore.

use alloc::format;
use alloc::string::String;

use serde_json::Value;

use self::Shape::{Any, Boolean, Dictionary, Integer, List, Number, OneOf, Required, Structure, Text};
use super::ResultCheck;
use crate::definition::{Pattern, Resource};

enum Shape {
    Any,
    /// Also a timestamp or bytes.
    Text,
    OneOf(&'static [&'static str]),
    Integer,
    Number,
    Boolean,
    List(&'static Shape),
    Dictionary(&'static Shape),
    Structure(&'static [(&'static str, Shape)]),
    Required(&'static Shape),
}

const INVOCATION: Shape = Structure(&[
    ("StatusCode", Integer),
    ("FunctionError", Text),
    ("LogResult", Text),
    ("Payload", Text),
    ("ExecutedVersion", Text),
]);
const EVENTS: Shape = Structure(&[
    ("FailedEntryCount", Integer),
    ("Entries", List(&Structure(&[("EventId", Text), ("ErrorCode", Text), ("ErrorMessage", Text)]))),
]);
const MESSAGE: Shape = Structure(&[
    ("MessageId", Text),
    ("SequenceNumber", Text),
    ("MD5OfMessageBody", Text),
    ("MD5OfMessageAttributes", Text),
    ("MD5OfMessageSystemAttributes", Text),
]);
static ATTRIBUTE: Shape = Structure(&[
    ("S", Text),
    ("N", Text),
    ("B", Text),
    ("SS", List(&Text)),
    ("NS", List(&Text)),
    ("BS", List(&Text)),
    ("M", Dictionary(&ATTRIBUTE)),
    ("L", List(&ATTRIBUTE)),
    ("NULL", Boolean),
    ("BOOL", Boolean),
]);
const CAPACITY: Shape =
    Structure(&[("CapacityUnits", Number), ("ReadCapacityUnits", Number), ("WriteCapacityUnits", Number)]);
static ITEM: Shape = Structure(&[
    ("Item", Dictionary(&ATTRIBUTE)),
    ("Attributes", Dictionary(&ATTRIBUTE)),
    (
        "ConsumedCapacity",
        Structure(&[
            ("TableName", Text),
            ("CapacityUnits", Number),
            ("ReadCapacityUnits", Number),
            ("WriteCapacityUnits", Number),
            ("Table", CAPACITY),
            ("LocalSecondaryIndexes", Dictionary(&CAPACITY)),
            ("GlobalSecondaryIndexes", Dictionary(&CAPACITY)),
        ]),
    ),
    (
        "ItemCollectionMetrics",
        Structure(&[("ItemCollectionKey", Dictionary(&ATTRIBUTE)), ("SizeEstimateRangeGB", List(&Number))]),
    ),
]);
const START: Shape = Structure(&[("ExecutionArn", Required(&Text)), ("StartDate", Required(&Text))]);
const DETAILS: Shape = Structure(&[("Included", Boolean)]);
const STATUS: Shape = OneOf(&["RUNNING", "SUCCEEDED", "FAILED", "TIMED_OUT", "ABORTED", "PENDING_REDRIVE"]);
const EXECUTION: Shape = Structure(&[
    ("ExecutionArn", Required(&Text)),
    ("StateMachineArn", Required(&Text)),
    ("Status", Required(&STATUS)),
    ("StartDate", Required(&Text)),
    ("StopDate", Text),
    ("Name", Text),
    ("Input", Text),
    ("InputDetails", DETAILS),
    ("Output", Text),
    ("OutputDetails", DETAILS),
    ("Error", Text),
    ("Cause", Text),
    ("RedriveCount", Integer),
    ("RedriveStatus", OneOf(&["REDRIVABLE", "NOT_REDRIVABLE", "REDRIVABLE_BY_MAP_RUN"])),
]);
const CONTEXT: Shape = Structure(&[
    (
        "Execution",
        Structure(&[
            ("Id", Text),
            ("Input", Any),
            ("Name", Text),
            ("RoleArn", Text),
            ("StartTime", Text),
            ("RedriveCount", Integer),
            ("RedriveTime", Text),
        ]),
    ),
    ("State", Structure(&[("Name", Text), ("EnteredTime", Text), ("RetryCount", Integer)])),
    ("StateMachine", Structure(&[("Id", Text), ("Name", Text)])),
    ("Task", Structure(&[("Token", Text), ("OperationId", Text)])),
    ("Lock", Structure(&[("Name", Text), ("Fence", Integer)])),
]);

/// What is a flaw, besides a member of the wrong type.
#[derive(Clone, Copy, PartialEq)]
enum Also {
    Nothing,
    Missing,
    Unknown,
}

/// Checks a mocked result in the `fieldValidationMode` `STRICT` or `PRESENT`. The error is the reason.
pub(super) fn check(result: &Value, resource: &Resource, mode: &str, other: ResultCheck) -> Result<(), String> {
    let Resource::Service { service, operation, pattern } = resource else { return Ok(()) };
    let shape = match (service.strip_prefix("aws-sdk:").unwrap_or(service), operation.as_str()) {
        // The result of `.sync` is the response of the operation that AWS polls, and that of a token is whatever its holder sends.
        ("states", "startExecution") if matches!(pattern, Pattern::Sync | Pattern::Sync2) => &EXECUTION,
        _ if *pattern != Pattern::RequestResponse => return Ok(()),
        ("lambda", "invoke") => &INVOCATION,
        ("events" | "eventbridge", "putEvents") => &EVENTS,
        ("sqs", "sendMessage") | ("sns", "publish") => &MESSAGE,
        ("dynamodb", "getItem" | "putItem" | "updateItem" | "deleteItem") => &ITEM,
        ("states" | "sfn", "startExecution") => &START,
        ("sfn", "describeExecution") => &EXECUTION,
        _ => {
            let checked = service.strip_prefix("aws-sdk:").and_then(|service| other(service, operation, result, mode));
            return checked.map_or(Ok(()), |checked| worded(result, checked));
        }
    };
    let also = if mode == "STRICT" { Also::Missing } else { Also::Nothing };
    worded(result, shape.check(result, "", also))
}

fn worded(result: &Value, checked: Result<(), String>) -> Result<(), String> {
    if !result.is_object() {
        return Err("Mocked result must be a JSON object.".into());
    }
    checked.map_err(|flaw| format!("Mock result schema validation error: {flaw}"))
}

pub(super) fn check_context(context: &Value) -> Result<(), String> {
    CONTEXT.check(context, "Context", Also::Unknown)
}

impl Shape {
    fn check(&self, value: &Value, field: &str, also: Also) -> Result<(), String> {
        let expected = match (self, value) {
            (Any, _) | (Text, Value::String(_)) | (Number, Value::Number(_)) | (Boolean, Value::Bool(_)) => {
                return Ok(());
            }
            (Integer, Value::Number(number)) if !number.is_f64() => return Ok(()),
            (OneOf(words), Value::String(word)) if words.contains(&word.as_str()) => return Ok(()),
            (OneOf(_), Value::String(_)) => return Err(format!("Field '{field}' is not an expected value")),
            (Required(shape), _) => return shape.check(value, field, also),
            (List(shape), Value::Array(items)) => {
                return items.iter().try_for_each(|item| shape.check(item, field, also));
            }
            (Dictionary(shape), Value::Object(members)) => {
                return members.values().try_for_each(|member| shape.check(member, field, also));
            }
            (Structure(shapes), Value::Object(members)) => {
                let is_missing =
                    |(name, shape): &&(&str, Self)| matches!(shape, Required(_)) && !members.contains_key(*name);
                if let Some((name, _)) = shapes.iter().find(is_missing).filter(|_| also == Also::Missing) {
                    return Err(format!("Required field '{name}' is missing"));
                }
                return members.iter().try_for_each(|(name, member)| {
                    match shapes.iter().find(|(known, _)| known == name) {
                        Some((_, shape)) => shape.check(member, name, also),
                        None if also == Also::Unknown => Err(format!("Field '{name}' is not allowed")),
                        None => Ok(()),
                    }
                });
            }
            (Text | OneOf(_), _) => "a string",
            (Integer | Number, _) => "a number",
            (Boolean, _) => "a boolean",
            (List(_), _) => "an array",
            (Dictionary(_) | Structure(_), _) => "an object",
        };
        Err(format!("Field '{field}' must be {expected}"))
    }
}
