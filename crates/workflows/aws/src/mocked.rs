//! Checks a result that somebody has made up for a test against the response of its operation, in the words of AWS's `TestState`.

use serde_json::Value;

use crate::Operation;
use crate::table::{Member, Shape};

/// Whether a mocked result must have the members that the response always has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Required {
    /// It must.
    Demanded,
    /// Only the members that it has are checked.
    Waived,
}

impl Operation {
    /// Checks the mocked result of an `aws-sdk:` task. A member that the response does not have is let through.
    ///
    /// # Errors
    /// With the first flaw.
    pub fn check_mocked(self, result: &Value, required: Required) -> Result<(), String> {
        self.check_members(self.outputs(), result, required)
    }

    fn check_members(self, members: &[Member], object: &Value, required: Required) -> Result<(), String> {
        for member in members {
            let name = member.sdk_name();
            match object.get(name) {
                Some(value) => self.check_value(member, name, value, required)?,
                None if member.is_required && required == Required::Demanded => {
                    return Err(format!("Required field '{name}' is missing"));
                }
                None => {}
            }
        }
        Ok(())
    }

    fn check_value(self, member: &Member, field: &str, value: &Value, required: Required) -> Result<(), String> {
        let expected = match (self.shape(member), value) {
            (Shape::Document, _)
            | (Shape::String | Shape::Blob | Shape::Stream | Shape::Timestamp, Value::String(_))
            | (Shape::Float, Value::Number(_))
            | (Shape::Boolean, Value::Bool(_)) => return Ok(()),
            (Shape::Integer, Value::Number(number)) if !number.is_f64() => return Ok(()),
            (Shape::Structure(members), Value::Object(_)) => return self.check_members(members, value, required),
            (Shape::List(item), Value::Array(items)) => {
                return items.iter().try_for_each(|value| self.check_value(item, field, value, required));
            }
            (Shape::Map(entry), Value::Object(entries)) => {
                return entries.values().try_for_each(|value| self.check_value(&entry[1], field, value, required));
            }
            (Shape::String | Shape::Blob | Shape::Stream | Shape::Timestamp, _) => "a string",
            (Shape::Integer | Shape::Float, _) => "a number",
            (Shape::Boolean, _) => "a boolean",
            (Shape::List(_), _) => "an array",
            (Shape::Structure(_) | Shape::Map(_), _) => "an object",
        };
        Err(format!("Field '{field}' must be {expected}"))
    }
}
