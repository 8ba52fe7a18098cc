//! Checks a request against the constraints of AWS's model, and words the violations as AWS does.
//!
//! Afterwards a handler can rely on each member's presence, type and range. Members that are `null` or not in the model are dropped, so
//! a checked structure is small enough to be stored.

use serde_json::{Map, Value};

use crate::exception::Exception;
use crate::wire::excerpt;

/// The most violations that one error lists.
const VIOLATIONS_MAX: usize = 10;

/// A member of a structure.
pub struct Member {
    pub name: &'static str,
    pub shape: Shape,
    is_required: bool,
}

/// A member that has to be there.
pub const fn required(name: &'static str, shape: Shape) -> Member {
    Member { name, shape, is_required: true }
}

/// A member that may be absent.
pub const fn optional(name: &'static str, shape: Shape) -> Member {
    Member { name, shape, is_required: false }
}

/// A type with its constraints. Two numbers are the least and the most that is allowed.
pub enum Shape {
    /// Text, by its characters.
    Text(usize, usize),
    /// Text that errors do not repeat, by its characters.
    Sensitive(usize, usize),
    /// JSON within a string, which errors do not repeat, by its bytes.
    Data(usize, usize),
    /// Text, and the regular expression that the function implements.
    Pattern(usize, usize, &'static str, fn(&str) -> bool),
    Enum(&'static [&'static str]),
    Integer(i64, i64),
    Percentage,
    Boolean,
    /// An object with any members, which its handler checks.
    Object,
    List(usize, usize, &'static Shape),
    /// A structure, with its name in the model.
    Structure(&'static str, &'static [Member]),
}

/// A request that has passed the check.
pub struct Request(Value);

impl Request {
    /// Checks the members of a request.
    pub fn new(mut given: Map<String, Value>, members: &[Member]) -> Result<Self, Exception> {
        let mut check = Check::default();
        check.structure(&mut given, members)?;
        match check.violations.len() {
            0 => Ok(Self(Value::Object(given))),
            count => {
                let (plural, list) = (if count == 1 { "" } else { "s" }, check.violations.join("; "));
                Err(Exception::validation(format!("{count} validation error{plural} detected: {list}")))
            }
        }
    }

    /// A request that a handler makes itself, of members that are valid.
    pub fn of(members: Value) -> Self {
        Self(members)
    }

    pub fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name)
    }

    /// A text that is required.
    pub fn text(&self, name: &str) -> &str {
        self.optional(name).unwrap_or_default()
    }

    /// A text that may be absent.
    pub fn optional(&self, name: &str) -> Option<&str> {
        self.0[name].as_str()
    }

    /// A copy of a text that may be absent.
    pub fn owned(&self, name: &str) -> Option<String> {
        self.optional(name).map(str::to_owned)
    }

    /// Moves a text out.
    pub fn take(&mut self, name: &str) -> Option<String> {
        match self.0.get_mut(name)?.take() {
            Value::String(text) => Some(text),
            _ => None,
        }
    }

    pub fn number(&self, name: &str) -> Option<u64> {
        self.0[name].as_u64()
    }

    pub fn is_true(&self, name: &str) -> bool {
        self.0[name] == true
    }

    /// The items of a list; none if it is absent.
    pub fn list(&self, name: &str) -> &[Value] {
        self.0[name].as_array().map_or(&[], Vec::as_slice)
    }

    /// Whether the answer is to hold definitions, inputs and outputs.
    pub fn wants_data(&self) -> bool {
        self.optional("includedData") != Some("METADATA_ONLY")
    }

    pub fn into_value(self) -> Value {
        self.0
    }
}

/// One step of the way from a request to a value.
enum Step {
    Member(&'static str),
    Item(usize),
}

#[derive(Default)]
struct Check {
    path: Vec<Step>,
    violations: Vec<String>,
}

impl Check {
    fn structure(&mut self, given: &mut Map<String, Value>, members: &[Member]) -> Result<(), Exception> {
        given.retain(|name, value| !value.is_null() && members.iter().any(|member| member.name == name));
        for member in members {
            self.path.push(Step::Member(member.name));
            match given.get_mut(member.name) {
                Some(value) => self.value(value, &member.shape)?,
                None if member.is_required => self.violate(&Value::Null, &member.shape, "not be null"),
                None => {}
            }
            self.path.pop();
        }
        Ok(())
    }

    fn value(&mut self, value: &mut Value, shape: &Shape) -> Result<(), Exception> {
        let length = |length: usize, min: &usize, max: &usize| beyond("length", length, *min, *max);
        let broken = match (shape, &mut *value) {
            (Shape::Text(min, max) | Shape::Sensitive(min, max), Value::String(text)) => {
                length(text.chars().count(), min, max)
            }
            (Shape::Data(min, max), Value::String(text)) => length(text.len(), min, max),
            (Shape::Pattern(min, max, pattern, matches), Value::String(text)) => length(text.chars().count(), min, max)
                .or_else(|| (!matches(text)).then(|| format!("satisfy regular expression pattern: {pattern}"))),
            (Shape::Enum(names), Value::String(text)) => {
                (!names.contains(&text.as_str())).then(|| format!("satisfy enum value set: [{}]", names.join(", ")))
            }
            (Shape::Integer(min, max), Value::Number(number)) if number.is_i64() => {
                number.as_i64().and_then(|number| beyond("value", number, *min, *max))
            }
            (Shape::Percentage, Value::Number(number)) => {
                number.as_f64().and_then(|number| beyond("value", number, 0.0, 100.0))
            }
            (Shape::Boolean, Value::Bool(_)) | (Shape::Object, Value::Object(_)) => None,
            (Shape::List(min, max, item_shape), Value::Array(items)) => {
                for (index, item) in items.iter_mut().enumerate() {
                    self.path.push(Step::Item(index + 1));
                    self.value(item, item_shape)?;
                    self.path.pop();
                }
                length(items.len(), min, max)
            }
            (Shape::Structure(_, members), Value::Object(given)) => return self.structure(given, members),
            _ => {
                let message = format!("The value at '{}' has the wrong type", self.place());
                return Err(Exception::client("SerializationException", message));
            }
        };
        if let Some(rule) = broken {
            self.violate(value, shape, &rule);
        }
        Ok(())
    }

    fn violate(&mut self, value: &Value, shape: &Shape, rule: &str) {
        if self.violations.len() == VIOLATIONS_MAX {
            return;
        }
        let shown = match (value, shape) {
            (Value::Null, _) => " null".to_owned(),
            (_, Shape::Sensitive(..) | Shape::Data(..)) => String::new(),
            _ => format!(" '{}'", excerpt(&show(value, shape))),
        };
        self.violations
            .push(format!("Value{shown} at '{}' failed to satisfy constraint: Member must {rule}", self.place()));
    }

    fn place(&self) -> String {
        let steps = self.path.iter().map(|step| match step {
            Step::Member(name) => (*name).to_owned(),
            Step::Item(number) => format!("{number}.member"),
        });
        steps.collect::<Vec<_>>().join(".")
    }
}

/// The rule that a quantity breaks, if any.
fn beyond<T: PartialOrd + std::fmt::Display>(what: &str, quantity: T, min: T, max: T) -> Option<String> {
    if quantity < min {
        Some(format!("have {what} greater than or equal to {min}"))
    } else {
        (quantity > max).then(|| format!("have {what} less than or equal to {max}"))
    }
}

/// A value as AWS's Java prints it.
fn show(value: &Value, shape: &Shape) -> String {
    match (value, shape) {
        (Value::String(text), _) => text.clone(),
        (Value::Array(items), Shape::List(_, _, shape)) => {
            format!("[{}]", items.iter().map(|item| show(item, shape)).collect::<Vec<_>>().join(", "))
        }
        (_, Shape::Structure(name, members)) => {
            let members =
                members.iter().map(|member| format!("{}={}", member.name, show(&value[member.name], &member.shape)));
            format!("{name}({})", members.collect::<Vec<_>>().join(", "))
        }
        _ => value.to_string(),
    }
}
