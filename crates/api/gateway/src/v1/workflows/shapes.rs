//! The members of requests and answers. The operations of the Step Functions API read and write them as plain JSON, so these types only
//! describe them. A test compares them with what a node answers.

use quorate_schema::Either;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Map, Value};

/// The names that a body may have.
pub(super) trait Members {
    const MEMBERS: &[&str];
}

impl Members for () {
    const MEMBERS: &[&str] = &[];
}

pub(super) type Object = Map<String, Value>;

/// Seconds since 1970.
#[derive(JsonSchema)]
#[schemars(rename = "WorkflowDate")]
#[allow(dead_code, reason = "it only describes")]
pub(super) struct Date(f64);

/// JSON. A string holds JSON as text, as in the Step Functions API.
#[derive(JsonSchema)]
#[schemars(rename = "WorkflowDocument")]
#[allow(dead_code, reason = "it only describes")]
pub(super) struct Document(Either<String, Either<Object, Vec<Value>>>);

/// One member of an object.
pub(super) struct Member {
    pub name: &'static str,
    pub doc: &'static [&'static str],
    pub is_required: bool,
    pub schema: fn(&mut SchemaGenerator) -> Schema,
    /// All that it can be; empty if it is no word.
    pub words: &'static [&'static str],
}

/// The schema of an object.
pub(super) fn object(doc: &[&str], members: &[Member], schemas: &mut SchemaGenerator) -> Schema {
    let described = |mut schema: Schema, doc: &[&str]| {
        if !doc.is_empty() {
            schema.insert("description".to_owned(), doc.concat().trim().into());
        }
        schema
    };
    let mut properties = Map::new();
    for member in members {
        let schema = match member.words {
            [] => (member.schema)(schemas),
            words => json_schema!({"type": "string", "enum": words}),
        };
        properties.insert(member.name.to_owned(), described(schema, member.doc).into());
    }
    let required = Vec::from_iter(members.iter().filter(|member| member.is_required).map(|member| member.name));
    described(json_schema!({"type": "object", "required": required, "properties": properties}), doc)
}

/// Declares objects by their members. One with `[?]` may be left out, and a list after `=` has the words that it can be.
macro_rules! shapes {
    ($(
        $(#[doc = $doc:literal])*
        $name:ident { $($(#[doc = $about:literal])* $member:ident $([$optional:tt])?: $kind:ty $(= [$($word:literal),*])?),* $(,)? }
    )*) => {$(
        pub(super) enum $name {}

        impl super::shapes::Members for $name {
            const MEMBERS: &[&str] = &[$(stringify!($member)),*];
        }

        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(schemas: &mut schemars::SchemaGenerator) -> schemars::Schema {
                const MEMBERS: &[super::shapes::Member] = &[$(super::shapes::Member {
                    name: stringify!($member),
                    doc: &[$($about),*],
                    is_required: stringify!($($optional)?).is_empty(),
                    schema: schemars::SchemaGenerator::subschema_for::<$kind>,
                    words: &[$($($word),*)?],
                }),*];
                super::shapes::object(&[$($doc),*], MEMBERS, schemas)
            }
        }
    )*};
}
pub(super) use shapes;
