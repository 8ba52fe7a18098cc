//! JSONPath in the dialect of Jayway, which AWS uses.
//!
//! A *definite* path has only names and single indexes. It selects one value, and fails if that is missing. Any other path
//! selects an array of all matches, which may be empty.
//!
//! Rejected: a crate for RFC 9535, which refuses `$.a-b` and has no definite paths.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};
use core::fmt;

use serde_json::{Map, Value};

use super::cursor::Cursor;
use super::filter::Filter;
use super::reach::{self, Reach};
use super::{Context, Evaluation, Failure, Scope, VISIT_COST, continues_name, starts_name};
use crate::json::{self, DEPTH_MAX};

/// A path into the data, the context or a variable.
#[derive(Clone, Debug)]
pub struct Path {
    text: String,
    pub(super) root: Root,
    pub(super) steps: Vec<Step>,
    /// It ends with `.length()`.
    counts: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Root {
    Data,
    Context,
    Variable(String),
    /// `@`, within a filter.
    Candidate,
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    Name(String),
    Index(i64),
    Names(Vec<String>),
    Indexes(Vec<i64>),
    Slice(Option<i64>, Option<i64>),
    Wildcard,
    /// `..`: a value and all that lies within it.
    Descend,
    Filter(Filter),
}

/// Where a path stands, which decides where a name without quotes ends.
#[derive(Clone, Copy)]
pub(super) enum Place {
    Alone,
    Argument,
    Filter,
}

impl Path {
    /// The path `$`.
    pub fn root() -> Self {
        Self { text: "$".into(), root: Root::Data, steps: Vec::new(), counts: false }
    }

    /// Parses a path. The error is the reason.
    pub fn parse(text: &str) -> Result<Self, String> {
        Cursor::whole(text, |cursor| Self::read(cursor, Place::Alone))
    }

    /// Whether this is `$`.
    pub fn is_root(&self) -> bool {
        self.root == Root::Data && self.steps.is_empty() && !self.counts
    }

    /// Returns what the path selects.
    pub fn select(&self, scope: &Scope) -> Result<Value, Failure> {
        if self.is_root() {
            return Ok(scope.data.clone());
        }
        let mut evaluation = Evaluation::new(scope);
        self.find(&mut evaluation)?.ok_or_else(|| self.invalid(&mut evaluation))
    }

    /// Whether the path names one place.
    pub(crate) fn is_reference(&self) -> bool {
        !self.counts && self.steps.iter().all(|step| matches!(step, Step::Name(_) | Step::Index(_)))
    }

    pub(crate) fn visit_variables(&self, visit: &mut dyn FnMut(&str)) {
        self.visit_paths(&mut |path| {
            if let Root::Variable(name) = &path.root {
                visit(name);
            }
        });
    }

    /// Visits this path, and those in its filters.
    pub(super) fn visit_paths(&self, visit: &mut dyn FnMut(&Self)) {
        visit(self);
        for step in &self.steps {
            if let Step::Filter(filter) = step {
                filter.visit_paths(visit);
            }
        }
    }

    /// The names with which it begins.
    pub(super) fn reach(&self) -> Reach {
        self.steps
            .iter()
            .map_while(|step| if let Step::Name(name) = step { Some(name.clone()) } else { None })
            .collect()
    }

    pub(super) fn read(cursor: &mut Cursor, place: Place) -> Result<Self, String> {
        let start = cursor.rest;
        let root = if cursor.take("$$") {
            Root::Context
        } else if cursor.take("$") {
            if cursor.rest.starts_with(starts_name) {
                Root::Variable(cursor.take_while(continues_name).into())
            } else {
                Root::Data
            }
        } else if matches!(place, Place::Filter) && cursor.take("@") {
            Root::Candidate
        } else {
            return Err(cursor.expected("'$'"));
        };
        let (mut steps, mut counts) = (Vec::new(), false);
        while !counts {
            if steps.len() > DEPTH_MAX {
                return Err(format!("it has more than {DEPTH_MAX} steps"));
            }
            if cursor.take("[") {
                steps.push(Step::read_brackets(cursor)?);
                cursor.require("]")?;
            } else if cursor.take(".length()") {
                counts = true;
            } else if cursor.take(".") {
                if cursor.take(".") {
                    steps.push(Step::Descend);
                }
                if !cursor.rest.starts_with('[') {
                    steps.push(Step::read_name(cursor, place)?);
                }
            } else {
                break;
            }
        }
        Ok(Self { text: cursor.since(start).into(), root, steps, counts })
    }

    /// Returns what the path selects, or `None` if it is definite and its value is missing.
    pub(super) fn find(&self, evaluation: &mut Evaluation) -> Result<Option<Value>, Failure> {
        self.find_for(evaluation.scope.data, evaluation)
    }

    pub(super) fn find_for(&self, candidate: &Value, evaluation: &mut Evaluation) -> Result<Option<Value>, Failure> {
        let fetched;
        let root = match &self.root {
            Root::Data => evaluation.scope.data,
            Root::Candidate => candidate,
            Root::Context => {
                fetched = evaluation.context(reach::context(&self.reach()));
                &fetched
            }
            Root::Variable(name) => {
                let Some(variable) = evaluation.variable(name)? else { return Ok(None) };
                fetched = variable;
                &fetched
            }
        };
        // As the last step, several names select one object with these fields.
        let (steps, picked) = match self.steps.split_last() {
            Some((Step::Names(names), steps)) => (steps, Some(names)),
            _ => (&self.steps[..], None),
        };
        let (mut matches, mut is_definite, mut has_descended) = (vec![root], true, false);
        for step in steps {
            let mut next = Vec::new();
            for value in matches {
                // After `..` the items of an array are matches themselves, and a filter must not see them twice.
                if !(has_descended && value.is_array() && matches!(step, Step::Filter(_))) {
                    step.apply(value, &mut next, evaluation)?;
                }
            }
            is_definite &= matches!(step, Step::Name(_) | Step::Index(_));
            (matches, has_descended) = (next, matches!(step, Step::Descend));
        }
        let mut found = Vec::new();
        for value in matches {
            match (value, picked) {
                (Value::Object(fields), Some(names)) => {
                    evaluation.pay(names.iter().map(|name| VISIT_COST + name.len()).sum())?;
                    let mut object = Map::new();
                    for (name, field) in names.iter().filter_map(|name| fields.get_key_value(name)) {
                        object.insert(name.clone(), evaluation.copy(field)?);
                    }
                    found.push(object.into());
                }
                (_, Some(_)) => {}
                (Value::Array(items), _) if self.counts => found.push(items.len().into()),
                (Value::Object(fields), _) if self.counts => found.push(fields.len().into()),
                _ if self.counts => found.push(Value::Null),
                _ => found.push(evaluation.copy(value)?),
            }
        }
        Ok(if is_definite { found.pop() } else { Some(found.into()) })
    }

    /// The failure of a path that is a field by itself, such as `InputPath`.
    pub(super) fn invalid(&self, evaluation: &mut Evaluation) -> Failure {
        if let Some(failure) = self.undefined_variable(evaluation) {
            return failure;
        }
        let mut prefix = Self { text: String::new(), root: self.root.clone(), steps: Vec::new(), counts: false };
        let mut normalized = String::from("$");
        let mut reason = "No results for path:";
        for (index, step) in self.steps.iter().enumerate() {
            match step {
                Step::Name(name) => normalized += &format!("['{name}']"),
                Step::Index(index) => normalized += &format!("[{index}]"),
                _ => break,
            }
            prefix.steps.push(step.clone());
            if matches!(step, Step::Name(_)) && index + 1 < self.steps.len() && prefix.find(evaluation) == Ok(None) {
                reason = "Missing property in path";
                break;
            }
        }
        Failure::runtime(format!("Invalid path '{self}' : {reason} {normalized}"))
    }

    /// The failure of a path within a template. `subject` says which path it is.
    pub(super) fn not_found(&self, subject: &str, evaluation: &mut Evaluation) -> Failure {
        self.undefined_variable(evaluation).unwrap_or_else(|| {
            let input = match &self.root {
                Root::Context => json::text(&evaluation.context(Context::Whole)),
                Root::Variable(name) => {
                    evaluation.variable(name).ok().flatten().as_deref().map(json::text).unwrap_or_default()
                }
                Root::Data | Root::Candidate => json::text(evaluation.scope.data),
            };
            Failure::runtime(format!("{subject} could not be found in the input '{input}'"))
        })
    }

    fn undefined_variable(&self, evaluation: &mut Evaluation) -> Option<Failure> {
        let Root::Variable(name) = &self.root else { return None };
        (evaluation.variable(name) == Ok(None)).then(|| {
            Failure::runtime(format!("The JSONPath '{self}' refers to the variable '${name}', which is not defined."))
        })
    }
}

impl fmt::Display for Path {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl Step {
    fn read_name(cursor: &mut Cursor, place: Place) -> Result<Self, String> {
        if cursor.take("*") {
            return Ok(Self::Wildcard);
        }
        let ends = match place {
            Place::Alone => ".[]()\\",
            Place::Argument => ".[]()\\,",
            Place::Filter => ".[]()\\,=!<>&|",
        };
        let mut name = String::new();
        loop {
            name += cursor.take_while(|next| !next.is_whitespace() && !ends.contains(next));
            if !cursor.take("\\") {
                break;
            }
            name.push(cursor.character().ok_or_else(|| cursor.expected("a character"))?);
        }
        if name.is_empty() { Err(cursor.expected("a name")) } else { Ok(Self::Name(name)) }
    }

    fn read_brackets(cursor: &mut Cursor) -> Result<Self, String> {
        if cursor.token("*") {
            return Ok(Self::Wildcard);
        }
        if cursor.token("?") {
            cursor.require("(")?;
            let filter = cursor.nested(Filter::read)?;
            return cursor.require(")").map(|()| Self::Filter(filter));
        }
        if let Some(name) = cursor.quoted()? {
            let mut names = vec![name];
            while cursor.token(",") {
                names.push(cursor.quoted()?.ok_or_else(|| cursor.expected("a name in quotes"))?);
            }
            return Ok(if names.len() == 1 { Self::Name(names.remove(0)) } else { Self::Names(names) });
        }
        let integer = |cursor: &mut Cursor| {
            cursor.skip_spaces();
            match cursor.take_while(|next| next.is_ascii_digit() || next == '-') {
                "" => Ok(None),
                digits => digits.parse::<i32>().map(|index| Some(i64::from(index))).map_err(|error| error.to_string()),
            }
        };
        let first = integer(cursor)?;
        if cursor.token(":") {
            return Ok(Self::Slice(first, integer(cursor)?));
        }
        let mut indexes = vec![first.ok_or_else(|| cursor.expected("an index, a name in quotes, '*' or a filter"))?];
        while cursor.token(",") {
            indexes.push(integer(cursor)?.ok_or_else(|| cursor.expected("an index"))?);
        }
        Ok(if indexes.len() == 1 { Self::Index(indexes[0]) } else { Self::Indexes(indexes) })
    }

    fn apply<'v>(
        &self,
        value: &'v Value,
        out: &mut Vec<&'v Value>,
        evaluation: &mut Evaluation,
    ) -> Result<(), Failure> {
        let before = out.len();
        let item = |items: &'v [Value], index: i64| items.get(position(index, items.len())?);
        match (self, value) {
            (Self::Name(name), Value::Object(fields)) => {
                evaluation.pay(name.len())?;
                out.extend(fields.get(name));
            }
            (Self::Names(names), Value::Object(fields)) => {
                evaluation.pay(names.iter().map(|name| VISIT_COST + name.len()).sum())?;
                out.extend(names.iter().filter_map(|name| fields.get(name)));
            }
            (Self::Index(index), Value::Array(items)) => out.extend(item(items, *index)),
            (Self::Indexes(indexes), Value::Array(items)) => {
                evaluation.pay(indexes.len())?;
                out.extend(indexes.iter().filter_map(|index| item(items, *index)));
            }
            (Self::Slice(from, to), Value::Array(items)) => {
                let bound = |index: i64| position(index, items.len()).unwrap_or(0).min(items.len());
                out.extend(items.get(from.map_or(0, bound)..to.map_or(items.len(), bound)).unwrap_or_default());
            }
            (Self::Wildcard, Value::Array(items)) => out.extend(items),
            (Self::Wildcard, Value::Object(fields)) => out.extend(fields.values()),
            (Self::Descend, _) => descend(value, out),
            (Self::Filter(filter), Value::Array(_) | Value::Object(_)) => {
                for candidate in value.as_array().map_or(core::slice::from_ref(value), Vec::as_slice) {
                    if filter.holds(candidate, evaluation)? {
                        out.push(candidate);
                    }
                }
            }
            _ => {} // a value of another type has no match
        }
        evaluation.pay((1 + out.len() - before) * VISIT_COST)
    }
}

/// A negative index counts from the end.
pub(super) fn position(index: i64, length: usize) -> Option<usize> {
    usize::try_from(if index < 0 { index + length as i64 } else { index }).ok()
}

fn descend<'v>(value: &'v Value, out: &mut Vec<&'v Value>) {
    out.push(value);
    match value {
        Value::Array(items) => items.iter().for_each(|item| descend(item, out)),
        Value::Object(fields) => fields.values().for_each(|field| descend(field, out)),
        _ => {}
    }
}
