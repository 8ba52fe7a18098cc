//! Templates: JSON in which some values are computed. Both query languages become the same tree, so the interpreter
//! treats `Parameters` like `Arguments`, and `SecondsPath` like `Seconds`.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde_json::{Map, Value};

use super::path::Root;
use super::reach::{self, Reach};
use super::{Call, Evaluation, Failure, Jsonata, Path, Scope, VALUE_COST};
use crate::Host;

/// A constant, a path, an intrinsic call, a JSONata expression, or objects and arrays of them.
#[derive(Clone, Debug)]
pub struct Template(pub(crate) Node);

#[derive(Clone, Debug)]
pub(crate) enum Node {
    Constant(Value),
    /// With its text, and the name of its field as it was written: `value.$` or `SecondsPath`.
    Path {
        path: Path,
        source: String,
        field: String,
    },
    Call {
        call: Call,
        source: String,
    },
    Jsonata(Jsonata),
    Array(Vec<Node>),
    Object(Vec<(String, Node)>),
}

impl Template {
    /// Computes the value. It may be larger and deeper than a state's data may be, but only within the budget of work.
    pub fn evaluate(&self, scope: &Scope, host: &mut dyn Host) -> Result<Value, Failure> {
        self.0.evaluate(&mut Evaluation::new(scope), host)
    }

    /// The text of a lone path, call or expression, for messages.
    pub fn source(&self) -> Option<&str> {
        match &self.0 {
            Node::Path { source, .. } | Node::Call { source, .. } => Some(source),
            Node::Jsonata(jsonata) => Some(&jsonata.text),
            Node::Constant(_) | Node::Array(_) | Node::Object(_) => None,
        }
    }

    /// The names of all variables that it may read.
    pub fn variables(&self) -> Vec<String> {
        let (mut names, mut nodes) = (BTreeSet::new(), alloc::vec![&self.0]);
        while let Some(node) = nodes.pop() {
            match node {
                Node::Array(items) => nodes.extend(items),
                Node::Object(fields) => nodes.extend(fields.iter().map(|(_, field)| field)),
                Node::Jsonata(jsonata) => names.extend(jsonata.names.iter().cloned()),
                leaf => leaf.visit_variables(&mut |name| names.extend([String::from(name)])),
            }
        }
        names.into_iter().collect()
    }

    /// The data without the members that it cannot read. If it has a value for that, it has the same for all of the data.
    pub(crate) fn readable(&self, data: &Value) -> Value {
        let (mut reaches, mut nodes) = (Vec::<Reach>::new(), alloc::vec![&self.0]);
        while let Some(node) = nodes.pop() {
            let mut note = |path: &Path| reaches.extend((path.root == Root::Data).then(|| path.reach()));
            match node {
                Node::Array(items) => nodes.extend(items),
                Node::Object(fields) => nodes.extend(fields.iter().map(|(_, field)| field)),
                Node::Path { path, .. } => path.visit_paths(&mut note),
                Node::Call { call, .. } => call.visit_paths(&mut note),
                Node::Jsonata(jsonata) => reaches.extend(reach::inside(&jsonata.reaches, "input").map(Vec::from)),
                Node::Constant(_) => {}
            }
        }
        reach::within(data, &reaches.iter().map(Vec::as_slice).collect::<Vec<_>>())
    }

    /// For a lone JSONata expression, the failure that says that `value` does not have the `expected` type.
    pub fn unexpected(&self, expected: &str, value: &Value) -> Option<Failure> {
        let Node::Jsonata(jsonata) = &self.0 else { return None };
        Some(jsonata.unexpected(expected, value))
    }
}

impl Node {
    fn evaluate(&self, evaluation: &mut Evaluation, host: &mut dyn Host) -> Result<Value, Failure> {
        evaluation.pay(VALUE_COST)?;
        match self {
            Self::Constant(value) => evaluation.copy(value),
            Self::Path { path, field, .. } => path.find(evaluation)?.ok_or_else(|| match field.as_str() {
                "SecondsPath" | "TimestampPath" => {
                    Failure::runtime(format!("The {field} parameter does not reference an input value: {path}"))
                }
                _ if field.ends_with(".$") || field == "ErrorPath" || field == "CausePath" => {
                    path.not_found(&format!("The JSONPath '{path}' specified for the field '{field}'"), evaluation)
                }
                _ => path.invalid(evaluation),
            }),
            Self::Call { call, source } => call.evaluate(source, evaluation, host),
            Self::Jsonata(jsonata) => jsonata.evaluate(evaluation, host),
            Self::Array(items) => items.iter().map(|item| item.evaluate(evaluation, host)).collect(),
            Self::Object(fields) => {
                let mut object = Map::with_capacity(fields.len());
                for (name, field) in fields {
                    object.insert(name.clone(), field.evaluate(evaluation, host)?);
                }
                Ok(object.into())
            }
        }
    }

    /// Visits the variables that a leaf reads.
    pub(crate) fn visit_variables(&self, visit: &mut dyn FnMut(&str)) {
        match self {
            Self::Path { path, .. } => path.visit_variables(visit),
            Self::Call { call, .. } => call.visit_paths(&mut |path| path.visit_variables(visit)),
            Self::Jsonata(jsonata) => jsonata.visit_variables(visit),
            Self::Constant(_) | Self::Array(_) | Self::Object(_) => {}
        }
    }
}
