//! How a route declares a parameter, and the parameters that several modules share.

use serde_json::{Value, json};

pub(super) const PREFIX: Parameter = query("prefix", "What the keys begin with; by default all.").example("gre");
pub(super) const KEYSPACE: Parameter = query(
    "keyspace",
    "Only the keys of this keyspace, without those of keyspaces within it. The default one is called `default`.",
);
pub(super) const AFTER: Parameter = query("after", "The last key of the page before.");
pub(super) const FROM: Parameter = query("from", "All keys from this one on, in place of `prefix` and `keyspace`.");
pub(super) const RANGE_END: Parameter = query("range_end", "With `from`: only the keys before this one.");
pub(super) const KEY: Parameter =
    in_path("key", "The key, percent-encoded; its slashes may stay. `/v1/kv//orders/1` is the key `/orders/1`.")
        .example("greeting");
pub(super) const ETAG: Parameter =
    in_header("etag", "The revision of the key's last change, in quotes; of a value as JSON with a zero before it.")
        .example("\"2\"");
pub(super) const PREVIOUS: Parameter =
    query("previous", "Also send what was replaced or deleted, as `previous`. Needs the permission to read it.").flag();
pub(super) const FROM_NAME: Parameter = query("from", "The first key that is looked at.");
pub(super) const LIMIT: Parameter =
    query("limit", "How many entries a page has at most.").between(1, 1_000).default("100");
pub(super) const KEYSPACE_NAME: Parameter = in_path("name", "The name of the keyspace.").example("orders");
pub(super) const SERVICE: Parameter =
    in_path("service", "The name of the service: a DNS label in lower case.").example("web");
pub(super) const AFTER_NAME: Parameter = query("after", "The last name of the page before.");
pub(super) const PREFIX_OF_NAMES: Parameter = query("prefix", "Those whose names begin with this.");
pub(super) const MAX_AGE: Parameter = query(
    "max_age",
    "How long ago the node may have asked the others, like `500ms`. More than a minute counts as one.",
)
.default("1s");
pub(super) const SEARCH: Parameter = query("search", "Only names with this text, in any case.");

/// A parameter of a request, or a header of an answer.
#[derive(Clone, Copy)]
pub(super) struct Parameter {
    pub name: &'static str,
    pub position: Position,
    description: &'static str,
    values: Values,
    is_required: bool,
    default: &'static str,
    /// A test sends the examples of all parameters to a real node.
    example: &'static str,
}

/// Where a request has a parameter.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    Path,
    Query,
    Header,
}

#[derive(Clone, Copy)]
enum Values {
    Text,
    Words(&'static [&'static str]),
    Flag,
    Number { least: Option<i64>, most: Option<i64> },
}

/// A text after the question mark.
pub(super) const fn query(name: &'static str, description: &'static str) -> Parameter {
    let position = Position::Query;
    Parameter { name, position, description, values: Values::Text, is_required: false, default: "", example: "" }
}

/// The text that a path has in place of `{name}`.
pub(super) const fn in_path(name: &'static str, description: &'static str) -> Parameter {
    Parameter { position: Position::Path, ..query(name, description).required() }
}

pub(super) const fn in_header(name: &'static str, description: &'static str) -> Parameter {
    Parameter { position: Position::Header, ..query(name, description) }
}

impl Parameter {
    pub const fn one_of(self, words: &'static [&'static str]) -> Self {
        Self { values: Values::Words(words), ..self }
    }

    pub const fn flag(self) -> Self {
        Self { values: Values::Flag, ..self }
    }

    pub const fn number(self) -> Self {
        Self { values: Values::Number { least: None, most: None }, ..self }
    }

    pub const fn at_least(self, least: i64) -> Self {
        Self { values: Values::Number { least: Some(least), most: None }, ..self }
    }

    pub const fn between(self, least: i64, most: i64) -> Self {
        Self { values: Values::Number { least: Some(least), most: Some(most) }, ..self }
    }

    pub const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    pub const fn default(self, default: &'static str) -> Self {
        Self { default, ..self }
    }

    pub const fn example(self, example: &'static str) -> Self {
        Self { example, ..self }
    }

    /// As OpenAPI describes a header of an answer.
    pub fn as_header(&self) -> Value {
        let mut schema = match self.values {
            Values::Text => json!({"type": "string"}),
            Values::Words(words) => json!({"type": "string", "enum": words}),
            Values::Flag => json!({"type": "boolean"}),
            Values::Number { least: None, .. } => json!({"type": "integer"}),
            Values::Number { least, most: None } => json!({"type": "integer", "minimum": least}),
            Values::Number { least, most } => json!({"type": "integer", "minimum": least, "maximum": most}),
        };
        if !self.default.is_empty() {
            schema["default"] = self.value_of(self.default);
        }
        let mut described = json!({"description": self.description, "schema": schema});
        if !self.example.is_empty() {
            described["example"] = self.value_of(self.example);
        }
        described
    }

    /// As OpenAPI describes a parameter.
    pub fn as_parameter(&self) -> Value {
        let mut described = self.as_header();
        described["name"] = self.name.into();
        described["in"] = match self.position {
            Position::Path => "path",
            Position::Query => "query",
            Position::Header => "header",
        }
        .into();
        if self.is_required {
            described["required"] = true.into();
        }
        described
    }

    fn value_of(&self, text: &str) -> Value {
        match self.values {
            Values::Text | Values::Words(_) => text.into(),
            Values::Flag | Values::Number { .. } => text.parse().unwrap_or_default(),
        }
    }
}
