//! The schemas of `/v1` as types of TypeScript.
//!
//! Rejected: `openapi-typescript`. It needs the API of an older compiler, and has no type for the numbers that the console reads exactly.

use serde_json::Value;

const HEADER: &str = "// Written by `cargo xtask reference` from the routes of `/v1`. Do not edit.\n\nimport type { Int } from \"./http\";\n";

/// How the names of measurements end. They stay far below 2^53, unlike ids and counters.
const MEASURES: [&str; 8] = ["_ms", "_us", "_s", "bytes", "since", "_executions", "connections", "load"];

pub fn types(document: &Value) -> String {
    let schemas = document["components"]["schemas"].as_object().expect("it has schemas");
    let declarations =
        schemas.iter().map(|(name, schema)| format!("\nexport type {name} = {};\n", kind(schema, "", "")));
    [HEADER.to_owned()].into_iter().chain(declarations).collect()
}

/// The type of the member `name`.
fn kind(schema: &Value, name: &str, indent: &str) -> String {
    let all = |forms: &Vec<Value>| Vec::from_iter(forms.iter().map(|form| kind(form, name, indent)));
    if let Some(pointer) = schema["$ref"].as_str() {
        return pointer.rsplit('/').next().unwrap_or(pointer).to_owned();
    }
    if let Some(words) = schema["enum"].as_array().map(Vec::as_slice).or(schema.get("const").map(std::slice::from_ref))
    {
        return Vec::from_iter(words.iter().map(Value::to_string)).join(" | ");
    }
    if let Some(forms) =
        schema["anyOf"].as_array().or(schema["oneOf"].as_array()).filter(|_| schema["properties"].is_null())
    {
        return all(forms).join(" | ");
    }
    let of_type = |word: &Value| match word.as_str().unwrap_or_default() {
        "integer"
            if schema["format"].as_str().is_some_and(|it| it.ends_with("64"))
                && !MEASURES.iter().any(|end| name.ends_with(end)) =>
        {
            "Int".to_owned()
        }
        "integer" => "number".to_owned(),
        "array" => match schema["prefixItems"].as_array() {
            Some(items) => format!("[{}]", all(items).join(", ")),
            None => format!("Array<{}>", kind(&schema["items"], name, indent)),
        },
        "object" => object(schema, indent),
        "" => "unknown".to_owned(),
        same => same.to_owned(),
    };
    match &schema["type"] {
        Value::Array(words) => Vec::from_iter(words.iter().map(of_type)).join(" | "),
        word => of_type(word),
    }
}

fn object(schema: &Value, indent: &str) -> String {
    let Some(members) = schema["properties"].as_object() else {
        return format!("Record<string, {}>", kind(&schema["additionalProperties"], "", indent));
    };
    let required = schema["required"].as_array().cloned().unwrap_or_default();
    let inner = format!("{indent}  ");
    let lines = members.iter().map(|(name, member)| {
        let mark = if required.iter().any(|it| it == name.as_str()) { "" } else { "?" };
        format!("{inner}{name}{mark}: {};\n", kind(member, name, &inner))
    });
    format!("{{\n{}{indent}}}", String::from_iter(lines))
}
