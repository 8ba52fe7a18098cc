//! JSON as AWS reads and prints it, within limits on size and depth.
//!
//! Values are cloned, compared and dropped by recursion, so a limit on the depth of all that enters is what protects the stack.
//! AWS prints with Java's conventions (`1.0E7`, `\u001F`), and a history shows that text. [`number`] says which numbers keep
//! their digits instead.

use alloc::format;
use alloc::string::{String, ToString};
use core::fmt::{self, Write};

use serde_json::Value;

use crate::number;

/// The most that an input, an output or a variable may have, as text.
pub const DATA_BYTES_MAX: usize = 262_144;
/// How many arrays and objects may lie within each other.
pub const DEPTH_MAX: usize = 100;
/// `serde_json` hands a number to a visitor as an object with this one field, and so cannot read an object that begins with it.
pub const NUMBER_FIELD: &str = "$serde_json::private::Number";

/// Parses JSON of at most [`DEPTH_MAX`] levels. The error is the reason.
pub fn parse(text: &str) -> Result<Value, String> {
    let mut value = parse_as_written(text)?;
    number::normalize(&mut value);
    Ok(value)
}

/// The same, but each number keeps its spelling.
pub(crate) fn parse_as_written(text: &str) -> Result<Value, String> {
    // serde_json stops at 128 levels by itself.
    match serde_json::from_str(text) {
        Ok(value) if is_within(&value, DEPTH_MAX) => flaw(&value).map_or(Ok(value), Err),
        Err(error) if !nests_too_deeply(text) => Err(error.to_string()),
        _ => Err(format!("JSON is nested more than {DEPTH_MAX} levels deep")),
    }
}

/// Parses JSON that was checked when it entered.
pub(crate) fn read(text: &str) -> serde_json::Result<Value> {
    let mut value = serde_json::from_str(text)?;
    number::normalize(&mut value);
    Ok(value)
}

/// Prints a value without spaces.
pub fn text(value: &Value) -> String {
    let mut out = String::new();
    write(value, &mut out).expect("a string takes any text");
    out
}

/// Whether a value has at most `bytes_max` as text, and at most [`DEPTH_MAX`] levels, and can be read again.
pub fn fits(value: &Value, bytes_max: usize) -> bool {
    struct Room(usize);
    impl Write for Room {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.0 = self.0.checked_sub(text.len()).ok_or(fmt::Error)?;
            Ok(())
        }
    }
    is_within(value, DEPTH_MAX) && write(value, &mut Room(bytes_max)).is_ok() && flaw(value).is_none()
}

/// An object without its members that are `null`, which AWS leaves out.
pub fn without_nulls(mut object: Value) -> Value {
    if let Value::Object(members) = &mut object {
        members.retain(|_, member| !member.is_null());
    }
    object
}

/// The name of a value's type, as AWS's messages have it.
pub fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// Why a value cannot be data, apart from its depth.
fn flaw(value: &Value) -> Option<String> {
    match value {
        Value::Number(number) if number.as_f64().is_none() => Some("number out of range".into()),
        Value::Array(items) => items.iter().find_map(flaw),
        Value::Object(fields) if fields.contains_key(NUMBER_FIELD) => {
            Some(format!("the name '{NUMBER_FIELD}' is reserved: give the field another name"))
        }
        Value::Object(fields) => fields.values().find_map(flaw),
        _ => None,
    }
}

/// Whether at most so many arrays and objects lie within each other.
pub fn is_within(value: &Value, levels: usize) -> bool {
    match value {
        Value::Array(items) => levels > 0 && items.iter().all(|item| is_within(item, levels - 1)),
        Value::Object(fields) => levels > 0 && fields.values().all(|field| is_within(field, levels - 1)),
        _ => true,
    }
}

fn nests_too_deeply(text: &str) -> bool {
    let (mut depth, mut is_quoted, mut is_escaped) = (0usize, false, false);
    text.bytes().any(|byte| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_quoted = !is_quoted,
            b'[' | b'{' if !is_quoted => depth += 1,
            b']' | b'}' if !is_quoted => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth > DEPTH_MAX
    })
}

/// Prints a value as [`text`] does.
pub fn write(value: &Value, out: &mut impl Write) -> fmt::Result {
    match value {
        Value::Null => out.write_str("null"),
        Value::Bool(value) => write!(out, "{value}"),
        Value::Number(number) => match number::as_double(number) {
            Some(float) => write_float(float, out),
            None => out.write_str(number.as_str()),
        },
        Value::String(text) => write_string(text, out),
        Value::Array(items) => {
            out.write_char('[')?;
            for (index, item) in items.iter().enumerate() {
                out.write_str(if index == 0 { "" } else { "," })?;
                write(item, out)?;
            }
            out.write_char(']')
        }
        Value::Object(fields) => {
            out.write_char('{')?;
            for (index, (name, field)) in fields.iter().enumerate() {
                out.write_str(if index == 0 { "" } else { "," })?;
                write_string(name, out)?;
                out.write_char(':')?;
                write(field, out)?;
            }
            out.write_char('}')
        }
    }
}

/// Prints a text as a JSON string, with its quotes.
pub fn write_string(text: &str, out: &mut impl Write) -> fmt::Result {
    out.write_char('"')?;
    let mut written = 0;
    for (index, byte) in text.bytes().enumerate() {
        if byte >= b' ' && byte != b'"' && byte != b'\\' {
            continue;
        }
        out.write_str(&text[written..index])?;
        written = index + 1;
        match byte {
            b'"' => out.write_str("\\\""),
            b'\\' => out.write_str("\\\\"),
            b'\n' => out.write_str("\\n"),
            b'\r' => out.write_str("\\r"),
            b'\t' => out.write_str("\\t"),
            8 => out.write_str("\\b"),
            12 => out.write_str("\\f"),
            _ => write!(out, "\\u{byte:04X}"),
        }?;
    }
    out.write_str(&text[written..])?;
    out.write_char('"')
}

/// Prints as Java's `Double.toString` does.
fn write_float(float: f64, out: &mut impl Write) -> fmt::Result {
    if float == 0.0 || (1e-3..1e7).contains(&float.abs()) {
        return write!(out, "{float:?}");
    }
    let text = format!("{float:E}");
    out.write_str(&if text.contains('.') { text } else { text.replace('E', ".0E") })
}
