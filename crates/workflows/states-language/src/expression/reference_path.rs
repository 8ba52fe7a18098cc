//! One place within some data, such as the `ResultPath` at which a state's result is put. Missing objects on the way are created.

use alloc::format;
use alloc::string::String;

use serde_json::{Map, Value};

use super::Failure;
use super::path::{Path, Root, Step, position};
use crate::json;

/// A path into the data that has only names and single indexes.
#[derive(Clone, Debug)]
pub struct ReferencePath(Path);

impl ReferencePath {
    /// The path `$`.
    pub fn root() -> Self {
        Self(Path::root())
    }

    /// Parses a path. The error is the reason.
    pub fn parse(text: &str) -> Result<Self, String> {
        match Path::parse(text)? {
            path if path.root != Root::Data => Err("it must not refer to the context or to a variable".into()),
            path if !path.is_reference() => Err("it must name a single place".into()),
            path => Ok(Self(path)),
        }
    }

    /// Whether this is `$`.
    pub fn is_root(&self) -> bool {
        self.0.is_root()
    }

    /// What the data has at this place.
    pub fn get<'v>(&self, data: &'v Value) -> Option<&'v Value> {
        self.0.steps.iter().try_fold(data, |within, step| match step {
            Step::Name(name) => within.get(name),
            Step::Index(index) => within.get(position(*index, within.as_array()?.len())?),
            _ => None, // a reference path has no other steps
        })
    }

    /// Returns `target` with `value` at this place. Fails if something on the way has the wrong type.
    pub fn insert(&self, mut target: Value, value: Value) -> Result<Value, Failure> {
        if !self.applies_to(&target) {
            let cause = format!("Unable to apply ReferencePath {} to input {}", self.0, json::text(&target));
            return Err(Failure { error: "States.ResultPathMatchFailure", cause, location: None });
        }
        let mut place = &mut target;
        for step in &self.0.steps {
            if place.is_null() {
                *place = Map::new().into();
            }
            place = match (step, place) {
                (Step::Name(name), Value::Object(fields)) => fields.entry(name).or_insert(Value::Null),
                (Step::Index(index), Value::Array(items)) => {
                    let index = position(*index, items.len()).expect("the path applies");
                    &mut items[index]
                }
                _ => unreachable!("the path applies"),
            };
        }
        *place = value;
        Ok(target)
    }

    fn applies_to(&self, target: &Value) -> bool {
        let end = self.0.steps.iter().try_fold(target, |place, step| match (step, place) {
            (Step::Name(name), Value::Object(_) | Value::Null) => Some(&place[name]),
            (Step::Index(index), Value::Array(items)) => items.get(position(*index, items.len())?),
            _ => None,
        });
        end.is_some()
    }
}
