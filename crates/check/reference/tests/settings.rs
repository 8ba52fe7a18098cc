//! The tables of settings, from the schemas of the files.

use quorate_node::config::settings::SETTINGS;
use serde_json::Value;

use crate::{quoted, table};

/// The rows of all keys that belong to this part of the page. The key of a nested table is written with its path.
pub fn tables(schema: &Value, is_here: &dyn Fn(&str) -> bool) -> String {
    let mut rows = Vec::new();
    collect(schema, schema, "", &mut Vec::new(), &mut rows);
    table(["key", "value", "meaning"], rows.into_iter().filter(|[key, ..]| is_here(key.trim_matches('`'))))
}

pub fn of_cluster() -> String {
    table(
        ["setting", "also for a", "meaning"],
        SETTINGS.iter().map(|declared| {
            let scopes = [(declared.is_for_keyspaces, "keyspace"), (declared.is_for_users, "user")];
            let scopes = Vec::from_iter(scopes.into_iter().filter_map(|(holds, scope)| holds.then_some(scope)));
            [quoted(declared.name), scopes.join(" or "), declared.description.to_owned()]
        }),
    )
}

/// Adds a row for each key of `object`, and then those of its tables. A table that occurs at several paths is listed at the first.
fn collect<'s>(
    file: &'s Value,
    object: &'s Value,
    path: &str,
    listed: &mut Vec<&'s Value>,
    rows: &mut Vec<[String; 3]>,
) {
    let required = object["required"].as_array().cloned().unwrap_or_default();
    let mut nested = Vec::new();
    for (key, schema) in object["properties"].as_object().into_iter().flatten() {
        let mut meaning = schema["description"].as_str().unwrap_or_default().to_owned();
        let default = &schema["default"];
        if required.iter().any(|it| it == key.as_str()) {
            meaning += " Required.";
        } else if (default.is_number() || default.is_string()) && !meaning.contains("efault") {
            meaning += &format!(" Default: `{default}`.");
        }
        let mut tables = Vec::new();
        rows.push([
            quoted(&format!("{path}{key}")),
            kind(file, schema, &format!("{path}{key}."), &mut tables),
            meaning,
        ]);
        for (path, table) in tables {
            if !listed.iter().any(|known| std::ptr::eq(*known, table)) {
                listed.push(table);
                nested.push((path, table));
            }
        }
    }
    for (path, table) in nested {
        collect(file, table, &path, listed, rows);
    }
}

/// What a value is, in a few words. Notes the tables within it.
fn kind<'s>(file: &'s Value, schema: &'s Value, path: &str, tables: &mut Vec<(String, &'s Value)>) -> String {
    if let Some(pointer) = schema["$ref"].as_str() {
        return kind(file, file.pointer(&pointer[1..]).expect("a reference leads somewhere"), path, tables);
    }
    if let Some(forms) = ["allOf", "anyOf", "oneOf"].iter().find_map(|keyword| schema[keyword].as_array()) {
        let mut kinds = Vec::from_iter(forms.iter().map(|form| kind(file, form, path, tables)));
        kinds.dedup();
        return kinds.join(" or ");
    }
    let words = schema["enum"].as_array().map(Vec::as_slice).or(schema.get("const").map(std::slice::from_ref));
    if let Some(words) = words {
        return Vec::from_iter(words.iter().filter_map(Value::as_str).map(quoted)).join(" or ");
    }
    match schema["type"].as_str().unwrap_or_default() {
        "array" => format!("list of {}", kind(file, &schema["items"], path, tables)),
        "object" if schema["additionalProperties"].is_object() => {
            format!("for each name, {}", kind(file, &schema["additionalProperties"], &format!("{path}NAME."), tables))
        }
        "object" => {
            tables.push((path.to_owned(), schema));
            "table".to_owned()
        }
        "integer" | "number" => "number".to_owned(),
        "boolean" => "switch".to_owned(),
        _ => "text".to_owned(),
    }
}
