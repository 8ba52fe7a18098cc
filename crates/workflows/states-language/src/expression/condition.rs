//! The rules of a `Choice` state. A comparison of values of the wrong type is false, but a missing value fails the state.

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};
use core::cmp::Ordering;
use core::fmt;

use serde_json::Value;

use super::{Evaluation, Failure, Jsonata, Path, Scope};
use crate::{Host, number, time};

/// When a rule of a `Choice` state applies. `Display` gives a short form for people.
#[derive(Clone, Debug)]
pub struct Condition(pub(crate) Test);

#[derive(Clone, Debug)]
pub(crate) enum Test {
    Constant(bool),
    Jsonata(Jsonata),
    And(Vec<Test>),
    Or(Vec<Test>),
    Not(Box<Test>),
    IsPresent(Path, bool),
    Is(Path, Type, bool),
    Compare(Path, Type, Relation, Operand),
    Matches(Path, String),
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Type {
    Null,
    Boolean,
    Numeric,
    String,
    Timestamp,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Relation {
    Equals,
    LessThan,
    LessThanEquals,
    GreaterThan,
    GreaterThanEquals,
}

#[derive(Clone, Debug)]
pub(crate) enum Operand {
    Constant(Value),
    Path(Path),
}

impl Condition {
    /// The position of the first condition that holds. All of them share one budget of work.
    pub fn first<'a>(
        conditions: impl IntoIterator<Item = &'a Self>,
        scope: &Scope,
        host: &mut dyn Host,
    ) -> Result<Option<usize>, Failure> {
        let mut evaluation = Evaluation::new(scope);
        for (index, condition) in conditions.into_iter().enumerate() {
            if condition.0.holds(&mut evaluation, host)? {
                return Ok(Some(index));
            }
        }
        Ok(None)
    }
}

impl Test {
    fn holds(&self, evaluation: &mut Evaluation, host: &mut dyn Host) -> Result<bool, Failure> {
        let mut value = |path: &Path| {
            path.find(evaluation)?.ok_or_else(|| {
                Failure::runtime(format!(
                    "Invalid path '{path}': The choice state's condition path references an invalid value."
                ))
            })
        };
        Ok(match self {
            Self::Constant(holds) => *holds,
            Self::Jsonata(jsonata) => {
                let value = jsonata.evaluate(evaluation, host)?;
                value.as_bool().ok_or_else(|| jsonata.unexpected("boolean", &value))?
            }
            Self::And(tests) | Self::Or(tests) => {
                let decisive = matches!(self, Self::Or(_));
                for test in tests {
                    if test.holds(evaluation, host)? == decisive {
                        return Ok(decisive);
                    }
                }
                !decisive
            }
            Self::Not(test) => !test.holds(evaluation, host)?,
            Self::IsPresent(path, expected) => path.find(evaluation)?.is_some() == *expected,
            Self::Is(path, kind, expected) => kind.includes(&value(path)?) == *expected,
            Self::Compare(path, kind, relation, Operand::Constant(right)) => {
                relation.holds(kind.compare(&value(path)?, right))
            }
            Self::Compare(path, kind, relation, Operand::Path(right)) => {
                relation.holds(kind.compare(&value(path)?, &value(right)?))
            }
            Self::Matches(path, pattern) => value(path)?.as_str().is_some_and(|text| matches(text, pattern)),
        })
    }
}

impl Type {
    pub fn includes(self, value: &Value) -> bool {
        self.compare(value, value).is_some()
    }

    fn compare(self, left: &Value, right: &Value) -> Option<Ordering> {
        match (self, left, right) {
            (Self::Null, Value::Null, Value::Null) => Some(Ordering::Equal),
            (Self::Boolean, Value::Bool(left), Value::Bool(right)) => Some(left.cmp(right)),
            (Self::Numeric, Value::Number(left), Value::Number(right)) => Some(number::compare(left, right)),
            (Self::String, Value::String(left), Value::String(right)) => {
                Some(left.encode_utf16().cmp(right.encode_utf16()))
            }
            (Self::Timestamp, Value::String(left), Value::String(right)) => {
                Some(time::parse_exactly(left)?.cmp(&time::parse_exactly(right)?))
            }
            _ => None,
        }
    }
}

impl Relation {
    pub(super) fn holds(self, ordering: Option<Ordering>) -> bool {
        ordering.is_some_and(match self {
            Self::Equals => Ordering::is_eq,
            Self::LessThan => Ordering::is_lt,
            Self::LessThanEquals => Ordering::is_le,
            Self::GreaterThan => Ordering::is_gt,
            Self::GreaterThanEquals => Ordering::is_ge,
        })
    }
}

impl Operand {
    pub(super) fn visit_paths(&self, visit: &mut dyn FnMut(&Path)) {
        if let Self::Path(path) = self {
            path.visit_paths(visit);
        }
    }
}

/// `*` stands for any text, `\*` for a star and `\\` for a backslash. The earliest match of each part is the best, so this
/// takes linear time.
fn matches(text: &str, pattern: &str) -> bool {
    let (mut parts, mut part, mut characters) = (vec![], String::new(), pattern.chars().peekable());
    while let Some(character) = characters.next() {
        match character {
            '*' => parts.push(core::mem::take(&mut part)),
            '\\' => part.push(characters.next_if(|next| matches!(next, '*' | '\\')).unwrap_or('\\')),
            _ => part.push(character),
        }
    }
    let Some((first, middle)) = parts.split_first() else { return text == part };
    let rest = text.strip_prefix(first).and_then(|rest| rest.strip_suffix(&part));
    rest.and_then(|rest| middle.iter().try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}

impl fmt::Display for Condition {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl fmt::Display for Test {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        let is = |expected: &bool| if *expected { "is" } else { "is not" };
        match self {
            Self::Constant(holds) => write!(formatter, "{holds}"),
            Self::Jsonata(jsonata) => formatter.write_str(&jsonata.text),
            Self::And(tests) | Self::Or(tests) => {
                let text = |test: &Self| {
                    if matches!(test, Self::And(_) | Self::Or(_)) { format!("({test})") } else { test.to_string() }
                };
                let word = if matches!(self, Self::And(_)) { " and " } else { " or " };
                formatter.write_str(&tests.iter().map(text).collect::<Vec<_>>().join(word))
            }
            Self::Not(test) => write!(formatter, "not ({test})"),
            Self::IsPresent(path, expected) => write!(formatter, "{path} {} present", is(expected)),
            Self::Is(path, kind, expected) => {
                write!(formatter, "{path} {} {}", is(expected), format!("{kind:?}").to_lowercase())
            }
            Self::Compare(path, _, relation, operand) => {
                let sign = match relation {
                    Relation::Equals => "=",
                    Relation::LessThan => "<",
                    Relation::LessThanEquals => "<=",
                    Relation::GreaterThan => ">",
                    Relation::GreaterThanEquals => ">=",
                };
                match operand {
                    Operand::Constant(value) => write!(formatter, "{path} {sign} {value}"),
                    Operand::Path(other) => write!(formatter, "{path} {sign} {other}"),
                }
            }
            Self::Matches(path, pattern) => write!(formatter, "{path} matches {pattern}"),
        }
    }
}
