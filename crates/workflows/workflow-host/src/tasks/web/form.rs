//! Objects as queries and as forms. In a form, `{"card": {"zip": 12}}` is `card[zip]=12`, and `{"t": ["x", "y"]}` depends on the format:
//!
//! | `ArrayFormat` | form |
//! |---------------|------|
//! | `INDICES`, the default | `t[0]=x&t[1]=y` |
//! | `REPEAT` | `t=x&t=y` |
//! | `COMMAS` | `t=x,y` |
//! | `BRACKETS` | `t[]=x&t[]=y` |
//!
//! Source: "Call HTTPS APIs in Step Functions workflows", in AWS's developer guide.

use quorate_sigv4::encode;
use quorate_states_language::execution::CallFailure;
use quorate_states_language::json;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::invalid;

/// The longest form or query. Each pair repeats the names above it, so a small object can become a huge text.
const ENCODED_BYTES_MAX: usize = 2 << 20;

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum ArrayFormat {
    #[default]
    Indices,
    Repeat,
    Commas,
    Brackets,
}

/// Pairs that are encoded and joined.
#[derive(Default)]
struct Pairs(String);

/// The body for `URL_ENCODED`.
pub(super) fn form(members: &Map<String, Value>, format: ArrayFormat) -> Result<String, CallFailure> {
    let mut pairs = Pairs::default();
    for (name, value) in members {
        pairs.add_nested(name, value, format)?;
    }
    Ok(pairs.0)
}

/// A query, in which an array repeats its name, and an object is JSON.
pub(super) fn query(members: &Map<String, Value>) -> Result<String, CallFailure> {
    let mut pairs = Pairs::default();
    for (name, value) in members {
        for text in texts(value) {
            pairs.add(name, &text)?;
        }
    }
    Ok(pairs.0)
}

/// The text of each item of an array, or of any other value.
pub(super) fn texts(value: &Value) -> Vec<String> {
    value.as_array().map_or_else(|| vec![text(value)], |values| values.iter().map(text).collect())
}

/// Encodes what no URL may have, such as spaces, and leaves the rest as its author has encoded it.
pub(super) fn as_url(text: &str) -> String {
    let mut url = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_ascii_graphic() && !"\"<>`".contains(character) {
            url.push(character);
        } else {
            url += &encode(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }
    url
}

impl Pairs {
    fn add_nested(&mut self, name: &str, value: &Value, format: ArrayFormat) -> Result<(), CallFailure> {
        match (value, format) {
            (Value::Object(members), _) => {
                members.iter().try_for_each(|(key, member)| self.add_nested(&format!("{name}[{key}]"), member, format))
            }
            (Value::Array(items), ArrayFormat::Indices) => {
                let mut numbered = items.iter().enumerate();
                numbered.try_for_each(|(at, item)| self.add_nested(&format!("{name}[{at}]"), item, format))
            }
            (Value::Array(items), ArrayFormat::Brackets) => {
                let name = format!("{name}[]");
                items.iter().try_for_each(|item| self.add_nested(&name, item, format))
            }
            (Value::Array(items), ArrayFormat::Commas) if !items.is_empty() => self.add(name, &texts(value).join(",")),
            (Value::Array(items), _) => items.iter().try_for_each(|item| self.add_nested(name, item, format)),
            _ => self.add(name, &text(value)),
        }
    }

    fn add(&mut self, name: &str, text: &str) -> Result<(), CallFailure> {
        let separator = if self.0.is_empty() { "" } else { "&" };
        self.0.extend([separator, &encode(name.as_bytes()), "=", &encode(text.as_bytes())]);
        if self.0.len() > ENCODED_BYTES_MAX {
            return Err(invalid(format!("its form or query has more than {ENCODED_BYTES_MAX} bytes")));
        }
        Ok(())
    }
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| json::text(value), str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn readable(value: &Value, format: ArrayFormat) -> Option<String> {
        let encoded = form(value.as_object().expect("an object"), format).ok()?;
        Some(encoded.replace("%5B", "[").replace("%5D", "]").replace("%2C", ","))
    }

    #[test]
    fn each_format_writes_arrays_its_own_way_also_within_objects() {
        let value = json!({"a": {"t": ["x y", 2]}, "b": true, "none": []});
        for (format, expected) in [
            (ArrayFormat::Indices, "a[t][0]=x%20y&a[t][1]=2&b=true"),
            (ArrayFormat::Repeat, "a[t]=x%20y&a[t]=2&b=true"),
            (ArrayFormat::Commas, "a[t]=x%20y,2&b=true"),
            (ArrayFormat::Brackets, "a[t][]=x%20y&a[t][]=2&b=true"),
        ] {
            assert_eq!(readable(&value, format).as_deref(), Some(expected));
        }
        let lines = json!({"lines": [{"sku": "a&b"}]});
        assert_eq!(readable(&lines, ArrayFormat::Indices).as_deref(), Some("lines[0][sku]=a%26b"));
    }

    #[test]
    fn a_long_name_with_many_items_is_refused() {
        assert_eq!(readable(&json!({"n".repeat(10_000): vec![0; 10_000]}), ArrayFormat::Repeat), None);
    }
}
