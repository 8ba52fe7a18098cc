//! Reads the fields that hold expressions. In JSONPath, a field's name says that it is computed (`value.$`, `SecondsPath`); in
//! JSONata its value does (`{% … %}`).

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use serde_json::Value;

use super::Language;
use super::object::{Field, Object};
use super::parser::{Location, Parser};
use crate::expression::{Call, Jsonata, Node, Path, ReferencePath, Template, continues_name, starts_name};

/// How many JSONata expressions a definition may have. Each is checked in another process.
const EXPRESSIONS_MAX: usize = 10_000;
const VARIABLE_CHARACTERS_MAX: usize = 80;

impl Parser<'_> {
    /// Reads any JSON, in which values may be computed.
    pub(super) fn template(&mut self, field: &Field) -> Template {
        Template(self.node(field.value, &field.at).unwrap_or_else(|| Node::Constant(field.value.clone())))
    }

    /// Returns `None` if nothing within the value is computed.
    fn node(&mut self, value: &Value, at: &Location) -> Option<Node> {
        let or_constant = |node: Option<Node>, value: &Value| node.unwrap_or_else(|| Node::Constant(value.clone()));
        match value {
            Value::String(text) => self.jsonata(text, at).map(Node::Jsonata),
            Value::Array(items) => {
                let nodes: Vec<_> =
                    items.iter().enumerate().map(|(index, item)| self.node(item, &at.item(index))).collect();
                let is_computed = nodes.iter().any(Option::is_some);
                is_computed.then(|| {
                    Node::Array(nodes.into_iter().zip(items).map(|(node, item)| or_constant(node, item)).collect())
                })
            }
            Value::Object(fields) => {
                let (mut nodes, mut names) = (Vec::new(), BTreeSet::new());
                for (key, value) in fields {
                    let (name, node) = match key.strip_suffix(".$").filter(|_| !self.is_jsonata()) {
                        Some(name) => (name, self.path_or_call(key, &Field { value, at: at.field(key) })),
                        None => (key.as_str(), self.node(value, &at.field(key))),
                    };
                    if !names.insert(name) {
                        self.refuse(at, &format!("There can only be one of these fields: [{name}, {name}.$]"));
                    }
                    nodes.push((name, node, value));
                }
                let is_computed = nodes.iter().any(|(_, node, _)| node.is_some());
                let fields = nodes.into_iter().map(|(name, node, value)| (name.into(), or_constant(node, value)));
                is_computed.then(|| Node::Object(fields.collect()))
            }
            _ => None,
        }
    }

    /// Returns the expression if the state uses JSONata and the text is one.
    pub(super) fn jsonata(&mut self, text: &str, at: &Location) -> Option<Jsonata> {
        if !self.is_jsonata() {
            return None;
        }
        let Some(expression) = Jsonata::within(text) else {
            // A block of YAML ends with a line break, and was surely meant as an expression.
            let is_yaml_block = text.starts_with("{%") && text.ends_with("%}\n");
            if !is_yaml_block && Jsonata::within(text.trim()).is_some() {
                self.spaced_braces.push(at.absolute.clone());
            } else if is_yaml_block || text.starts_with("{%") || text.ends_with("%}") {
                let rule = "A JSONata expression must start with '{%' and end with '%}', without spaces around them";
                let advice = ". This one ends with a line break: in YAML, begin its block with |- or >-";
                self.refuse(at, &format!("{rule}{}", if text.ends_with('\n') { advice } else { "" }));
            } else if text.trim_start().starts_with("{%") || text.trim_end().ends_with("%}") {
                self.spaced_braces.push(at.absolute.clone()); // earlier releases refuse this too
            }
            return None;
        };
        self.expression_count += 1;
        if self.expression_count == EXPRESSIONS_MAX + 1 {
            self.refuse(at, &format!("The definition has more than {EXPRESSIONS_MAX} JSONata expressions"));
        }
        if self.expression_count <= EXPRESSIONS_MAX
            && !self.has_reported_enough()
            && let Err(reason) = self.host.check_jsonata(expression)
        {
            self.report("INVALID_JSONATA_EXPRESSION", Some(at), &reason);
        }
        let jsonata = Jsonata::new(expression, at.relative.clone());
        let within = |fields: &[&str]| fields.iter().any(|field| at.relative.starts_with(field));
        let has_result =
            self.current.has_result && within(&["Output", "Assign", "Catch", "ResultWriter", "Compensate"]);
        for (part, exists) in [("result", has_result), ("errorOutput", within(&["Catch"]))] {
            if !exists && jsonata.reads(part) {
                self.report(
                    "UNSUPPORTED_JSONATA_EXPRESSION",
                    Some(at),
                    &format!("Field '$states.{part}' does not exist here"),
                );
            }
        }
        jsonata.visit_variables(&mut |name| self.note_read(name));
        Some(jsonata)
    }

    fn note_read(&mut self, variable: &str) {
        self.current.reads.insert(variable.into());
    }

    pub(super) fn path_or_call(&mut self, name: &str, field: &Field) -> Option<Node> {
        let parsed = match field.value.as_str() {
            Some(text) if text.starts_with('$') => Path::parse(text).map(|path| path_node(path, text, name)),
            Some(text) => Call::parse(text).map(|call| Node::Call { call, source: text.into() }),
            None => Err("it is not a string".into()),
        };
        let node = parsed.map_err(|reason| {
            let message =
                format!("The value for the field '{name}' must be a valid JSONPath or a valid intrinsic function call");
            self.refuse(&field.at, &format!("{message} ({reason})"));
        });
        node.ok().inspect(|node| node.visit_variables(&mut |name| self.note_read(name)))
    }

    pub(super) fn path(&mut self, field: &Field) -> Option<Path> {
        let path = Path::parse(self.string(field)?);
        let path = path.map_err(|reason| self.refuse(&field.at, &format!("Value must be a valid JSONPath ({reason})")));
        path.ok().inspect(|path| path.visit_variables(&mut |name| self.note_read(name)))
    }

    /// `InputPath` or `OutputPath`.
    pub(super) fn data_path(&mut self, object: &mut Object, name: &str) -> Option<Path> {
        match self.take_in(Language::JsonPath, object, name) {
            None => Some(Path::root()),
            Some(field) if field.value.is_null() => None,
            Some(field) => self.path(&field),
        }
    }

    pub(super) fn result_path(&mut self, object: &mut Object) -> Option<ReferencePath> {
        match self.take_in(Language::JsonPath, object, "ResultPath") {
            None => Some(ReferencePath::root()),
            Some(field) if field.value.is_null() => None,
            Some(field) => ReferencePath::parse(self.string(&field)?)
                .map_err(|reason| self.refuse(&field.at, &format!("Value is not a Reference Path ({reason})")))
                .ok(),
        }
    }

    /// `Parameters` or `Arguments`.
    pub(super) fn arguments(&mut self, object: &mut Object) -> Option<Template> {
        if self.is_jsonata() {
            return self.object_template(object.take("Arguments")?);
        }
        object.take("Parameters").filter(|field| !field.value.is_null()).map(|field| self.template(&field))
    }

    /// Reads an object, or a JSONata expression in its place.
    pub(super) fn object_template(&mut self, field: Field) -> Option<Template> {
        let template = self.template(&field);
        let is_valid = field.value.is_object() || matches!(template.0, Node::Jsonata(_));
        self.demand(is_valid.then_some(template), &field.at, "Expected value of type [OBJECT]")
    }

    pub(super) fn output(&mut self, object: &mut Object) -> Option<Template> {
        self.take_in(Language::Jsonata, object, "Output").map(|field| self.template(&field))
    }

    pub(super) fn assign(&mut self, object: &mut Object) -> Option<Template> {
        let field = object.take("Assign")?;
        for key in self.demand(field.value.as_object(), &field.at, "Expected value of type [OBJECT]")?.keys() {
            let (name, at) =
                (key.strip_suffix(".$").filter(|_| !self.is_jsonata()).unwrap_or(key), field.at.field(key));
            let is_name = name.starts_with(starts_name) && name.chars().all(continues_name);
            if !is_name || name.chars().count() > VARIABLE_CHARACTERS_MAX || name == "states" {
                let message = format!(
                    "A variable's name has at most {VARIABLE_CHARACTERS_MAX} letters, digits and '_', does not start with a digit, and is not 'states'"
                );
                self.report("INVALID_VARIABLE_NAME", Some(&at), &message);
            }
            self.current.assigns.push((name.into(), at));
        }
        Some(self.template(&field))
    }

    /// Reads a field such as `Seconds`: a constant that `constant` checks, a JSONata expression, or a path in `SecondsPath`.
    pub(super) fn computed(
        &mut self,
        object: &mut Object,
        name: &str,
        constant: impl FnOnce(&mut Self, &Field) -> Option<Value>,
    ) -> Option<Template> {
        let path_name = format!("{name}Path");
        let plain = object.take(name).and_then(|field| {
            let jsonata = field.value.as_str().and_then(|text| self.jsonata(text, &field.at));
            jsonata.map(Node::Jsonata).or_else(|| constant(self, &field).map(Node::Constant))
        });
        let Some(field) = self.take_in(Language::JsonPath, object, &path_name) else { return plain.map(Template) };
        self.at_most_one(object, &[name, &path_name]);
        if matches!(name, "Error" | "Cause") {
            return self.path_or_call(&path_name, &field).map(Template);
        }
        let path = self.path(&field)?;
        if !path.is_reference() && name != "Items" {
            self.refuse(&field.at, "Value is not a Reference Path (it must name a single place)");
        }
        Some(Template(path_node(path, field.value.as_str()?, &path_name)))
    }

    pub(super) fn computed_count(
        &mut self,
        object: &mut Object,
        name: &str,
        range: RangeInclusive<u64>,
    ) -> Option<Template> {
        self.computed(object, name, |parser, field| parser.integer(field, range).map(Value::from))
    }

    /// `Error` or `Cause`.
    pub(super) fn message(&mut self, object: &mut Object, name: &str) -> Option<Template> {
        self.computed(object, name, |parser, field| parser.string(field).map(Value::from))
    }
}

fn path_node(path: Path, source: &str, field: &str) -> Node {
    Node::Path { path, source: String::from(source), field: field.into() }
}
