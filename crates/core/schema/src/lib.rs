//! What our JSON Schemas share. They are derived from the types that read and write `/v1` and the configuration files, so a doc comment
//! is also what an editor and the reference show.

use std::borrow::Cow;
use std::marker::PhantomData;
use std::sync::LazyLock;

use regex::Regex;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::Value;

/// Describes a value that may be written in two forms.
pub struct Either<A, B>(PhantomData<(A, B)>);

/// A number, or a text with its unit like `"30s"` or `"8GiB"`.
pub type Quantity = Either<u64, String>;

/// One value, or a list of them.
pub type OneOrMore<T> = Either<T, Vec<T>>;

impl<A: JsonSchema, B: JsonSchema> JsonSchema for Either<A, B> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        format!("{}Or{}", A::schema_name(), B::schema_name()).into()
    }

    fn json_schema(schemas: &mut SchemaGenerator) -> Schema {
        json_schema!({"anyOf": [schemas.subschema_for::<A>(), schemas.subschema_for::<B>()]})
    }
}

/// Gives a type that reads itself by hand the schema of the form in which it is written: `written_as!(Key, String)`.
#[macro_export]
macro_rules! written_as {
    ($name:ty, $form:ty) => {
        impl schemars::JsonSchema for $name {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(schemas: &mut schemars::SchemaGenerator) -> schemars::Schema {
                schemas.subschema_for::<$form>()
            }
        }
    };
}

/// The schema of a file that is read as a `T`. Editors of TOML know draft 7.
#[must_use]
pub fn of_file<T: JsonSchema>(title: &str) -> Value {
    let mut schema = SchemaSettings::draft07().into_generator().into_root_schema_for::<T>().to_value();
    schema["title"] = title.into();
    for_readers(&mut schema);
    schema
}

/// Takes what is Rust's own out of schemas: links in descriptions, and the `null` of a member that is simply left out.
pub fn for_readers(schemas: &mut Value) {
    match schemas {
        Value::Array(items) => items.iter_mut().for_each(for_readers),
        Value::Object(members) => {
            if let Some(Value::String(description)) = members.get_mut("description") {
                *description = plain(description);
            }
            let required = members.get("required").and_then(Value::as_array).cloned().unwrap_or_default();
            let properties = members.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten();
            for (_, optional) in properties.filter(|(name, _)| !required.iter().any(|it| it == name.as_str())) {
                remove_null(optional);
            }
            members.values_mut().for_each(for_readers);
        }
        _ => {}
    }
}

/// A doc comment without links to Rust's items, and without line breaks within its paragraphs.
#[must_use]
pub fn plain(doc: &str) -> String {
    static LINK: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"\[(`[^`]+`)\](\(\w[\w:]*\))?([^(]|$)|\[([\w ]+)\]\([\w:]+\)").expect("it is valid")
    });
    let paragraphs = doc.split("\n\n").map(|paragraph| paragraph.replace('\n', " "));
    LINK.replace_all(&Vec::from_iter(paragraphs).join("\n\n"), "$1$3$4").replace("`None`", "`null`")
}

fn remove_null(schema: &mut Value) {
    let Some(schema) = schema.as_object_mut() else { return };
    schema.retain(|keyword, value| !(keyword == "default" && value.is_null()));
    if let Some(Value::Array(words)) = schema.get_mut("enum") {
        words.retain(|word| !word.is_null());
    }
    if let Some(Value::Array(types)) = schema.get("type")
        && let [only, null] = &types[..]
        && null == "null"
    {
        schema.insert("type".to_owned(), only.clone());
    }
    if let Some(Value::Array(forms)) = schema.get_mut("anyOf") {
        forms.retain(|form| form["type"] != "null");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_description_keeps_links_to_pages_and_loses_those_to_items() {
        let doc =
            "See [`Item`], [`Other`](crate::Other), its [name](Cause::name) and\n[`a` page](../a.md). `None` if not.";
        assert_eq!(plain(doc), "See `Item`, `Other`, its name and [`a` page](../a.md). `null` if not.");
    }

    #[test]
    fn only_a_required_member_may_be_null() {
        let nullable = json!({"type": ["string", "null"]});
        let mut schema = json!({"required": ["a"], "properties": {"a": nullable, "b": nullable}});
        for_readers(&mut schema);
        assert_eq!(schema["properties"], json!({"a": nullable, "b": {"type": "string"}}));
    }
}
