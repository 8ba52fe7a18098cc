//! The filters of JSONPath, such as `[?(@.price < 10 && @.size in ['S', 'M'])]`, with Jayway's operators.

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;

use serde_json::Value;

use super::cursor::Cursor;
use super::path::{Path, Place};
use super::pattern::Pattern;
use super::{Evaluation, Failure, Operand, Relation, VISIT_COST, continues_name, starts_name, weight};
use crate::{json, number};

#[derive(Clone, Debug)]
pub(super) enum Filter {
    Any(Vec<Filter>),
    All(Vec<Filter>),
    Not(Box<Filter>),
    Exists(Path),
    Matches(Box<(Operand, Pattern)>),
    Compare(Box<(Operand, Operator, Operand)>),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Operator {
    Is(Relation),
    Differs,
    In,
    NotIn,
    Contains,
    SubsetOf,
    AnyOf,
    NoneOf,
    Size,
    Empty,
}

/// An operator comes before those that are a prefix of it.
const OPERATORS: [(&str, Operator); 16] = [
    ("===", Operator::Is(Relation::Equals)),
    ("==", Operator::Is(Relation::Equals)),
    ("!==", Operator::Differs),
    ("!=", Operator::Differs),
    ("<=", Operator::Is(Relation::LessThanEquals)),
    ("<", Operator::Is(Relation::LessThan)),
    (">=", Operator::Is(Relation::GreaterThanEquals)),
    (">", Operator::Is(Relation::GreaterThan)),
    ("in", Operator::In),
    ("nin", Operator::NotIn),
    ("contains", Operator::Contains),
    ("subsetof", Operator::SubsetOf),
    ("anyof", Operator::AnyOf),
    ("noneof", Operator::NoneOf),
    ("size", Operator::Size),
    ("empty", Operator::Empty),
];

impl Filter {
    pub fn read(cursor: &mut Cursor) -> Result<Self, String> {
        let mut alternatives = Vec::new();
        loop {
            let mut terms = vec![Self::read_term(cursor)?];
            while cursor.token("&&") {
                terms.push(Self::read_term(cursor)?);
            }
            alternatives.push(Self::All(terms));
            if !cursor.token("||") {
                return Ok(Self::Any(alternatives));
            }
        }
    }

    fn read_term(cursor: &mut Cursor) -> Result<Self, String> {
        if cursor.token("!") {
            return Ok(Self::Not(Box::new(cursor.nested(Self::read_term)?)));
        }
        if cursor.token("(") {
            let inner = cursor.nested(Self::read)?;
            return cursor.require(")").map(|()| inner);
        }
        if cursor.rest.starts_with('/') {
            let pattern = Pattern::read(cursor)?;
            cursor.require("=~")?;
            return Ok(Self::Matches(Box::new((read_operand(cursor)?, pattern))));
        }
        let left = read_operand(cursor)?;
        if cursor.token("=~") {
            return Ok(Self::Matches(Box::new((left, Pattern::read(cursor)?))));
        }
        match (OPERATORS.iter().find(|(name, _)| cursor.take(name) || cursor.take(&name.to_ascii_uppercase())), left) {
            (Some((_, operator)), left) => Ok(Self::Compare(Box::new((left, *operator, read_operand(cursor)?)))),
            (None, Operand::Path(path)) => Ok(Self::Exists(path)),
            (None, Operand::Constant(_)) => Err(cursor.expected("an operator")),
        }
    }

    pub fn holds(&self, candidate: &Value, evaluation: &mut Evaluation) -> Result<bool, Failure> {
        evaluation.pay(VISIT_COST)?;
        match self {
            Self::Any(filters) | Self::All(filters) => {
                let decisive = matches!(self, Self::Any(_));
                for filter in filters {
                    if filter.holds(candidate, evaluation)? == decisive {
                        return Ok(decisive);
                    }
                }
                Ok(!decisive)
            }
            Self::Not(filter) => Ok(!filter.holds(candidate, evaluation)?),
            Self::Exists(path) => {
                let found = path.find_for(candidate, evaluation)?;
                Ok(found.is_some_and(|found| path.is_reference() || found.as_array().is_none_or(|all| !all.is_empty())))
            }
            Self::Matches(test) => {
                let (operand, pattern) = &**test;
                let value = value_of(operand, candidate, evaluation)?.unwrap_or_default();
                // For Jayway, an array matches if an item does, and what has no text of its own counts as empty.
                for item in value.as_array().map_or(core::slice::from_ref(&value), Vec::as_slice) {
                    let text = match item {
                        Value::String(text) => text.clone(),
                        Value::Number(_) | Value::Bool(_) => json::text(item),
                        _ => String::new(),
                    };
                    if pattern.matches(&text, evaluation)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            Self::Compare(comparison) => {
                let (left, operator, right) = &**comparison;
                let mut value = |operand| value_of(operand, candidate, evaluation);
                let (Some(left), Some(right)) = (value(left)?, value(right)?) else {
                    return Ok(matches!(operator, Operator::Differs | Operator::NotIn));
                };
                if let (Value::Array(items), Operator::SubsetOf | Operator::AnyOf | Operator::NoneOf) =
                    (&left, operator)
                {
                    evaluation.pay(items.len().saturating_mul(weight(&right)) / 4)?;
                }
                Ok(operator.holds(&left, &right))
            }
        }
    }

    pub fn visit_paths(&self, visit: &mut dyn FnMut(&Path)) {
        match self {
            Self::Any(filters) | Self::All(filters) => filters.iter().for_each(|filter| filter.visit_paths(visit)),
            Self::Not(filter) => filter.visit_paths(visit),
            Self::Exists(path) => path.visit_paths(visit),
            Self::Matches(test) => test.0.visit_paths(visit),
            Self::Compare(comparison) => {
                comparison.0.visit_paths(visit);
                comparison.2.visit_paths(visit);
            }
        }
    }
}

impl Operator {
    fn holds(self, left: &Value, right: &Value) -> bool {
        let has = |items: &[Value], value: &Value| items.iter().any(|item| equals(item, value));
        let length = left.as_array().map(Vec::len).or(left.as_str().map(|text| text.chars().count()));
        match (self, left, right) {
            (Self::Is(Relation::Equals), ..) => equals(left, right),
            (Self::Differs, ..) => !equals(left, right),
            (Self::Is(relation), Value::Number(left), Value::Number(right)) => {
                relation.holds(Some(number::compare(left, right)))
            }
            (Self::Is(relation), Value::String(left), Value::String(right)) => relation.holds(Some(left.cmp(right))),
            (Self::In, value, Value::Array(items)) | (Self::Contains, Value::Array(items), value) => has(items, value),
            (Self::NotIn, value, Value::Array(items)) => !has(items, value),
            (Self::Contains, Value::String(text), Value::String(part)) => text.contains(part),
            (Self::SubsetOf, Value::Array(left), Value::Array(right)) => left.iter().all(|item| has(right, item)),
            (Self::AnyOf, Value::Array(left), Value::Array(right)) => left.iter().any(|item| has(right, item)),
            (Self::NoneOf, Value::Array(left), Value::Array(right)) => !left.iter().any(|item| has(right, item)),
            (Self::Size, ..) => length.is_some_and(|length| right.as_u64() == Some(length as u64)),
            (Self::Empty, _, Value::Bool(is_empty)) => length.is_some_and(|length| (length == 0) == *is_empty),
            _ => false,
        }
    }
}

fn value_of(operand: &Operand, candidate: &Value, evaluation: &mut Evaluation) -> Result<Option<Value>, Failure> {
    match operand {
        Operand::Constant(value) => evaluation.copy(value).map(Some),
        Operand::Path(path) => path.find_for(candidate, evaluation),
    }
}

/// For Jayway, a number equals its text.
fn equals(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Number(left), Value::Number(right)) => number::compare(left, right).is_eq(),
        (Value::Number(number), Value::String(text)) | (Value::String(text), Value::Number(number)) => {
            *text == number.to_string()
        }
        _ => left == right,
    }
}

fn read_operand(cursor: &mut Cursor) -> Result<Operand, String> {
    cursor.skip_spaces();
    if cursor.rest.starts_with(['@', '$']) {
        Path::read(cursor, Place::Filter).map(Operand::Path)
    } else {
        read_constant(cursor).map(Operand::Constant)
    }
}

fn read_constant(cursor: &mut Cursor) -> Result<Value, String> {
    if let Some(text) = cursor.quoted()? {
        return Ok(text.into());
    }
    if cursor.rest.starts_with(|first| starts_name(first) || first == '/') {
        // AWS takes a word without quotes as a string.
        let word = cursor.take_while(|next| continues_name(next) || matches!(next, '-' | '/' | '.' | ':'));
        return Ok(serde_json::from_str(word).unwrap_or_else(|_| word.into()));
    }
    if cursor.rest.trim_start_matches('-').starts_with('.') {
        // Unlike JSON, a filter may leave out the zero of 0.85.
        let expected = cursor.expected("a value");
        let word = cursor.take_while(|next| next.is_ascii_digit() || matches!(next, '-' | '.' | 'e' | 'E'));
        return json::parse(&word.replacen('.', "0.", 1)).map_err(|_| expected);
    }
    if !cursor.take("[") {
        return cursor.scalar();
    }
    let mut items = Vec::new();
    while !cursor.token("]") {
        if !items.is_empty() {
            cursor.require(",")?;
        }
        items.push(cursor.nested(read_constant)?);
    }
    Ok(items.into())
}
