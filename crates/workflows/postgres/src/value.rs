//! JSON values as PostgreSQL's text, and the reverse. A number passes by its digits, never through a float.
//!
//! A value in a row looks as `to_json` would show it, except that a composite value stays text. Each is accepted as a parameter of its type.
//! Source: PostgreSQL's manual, "Array Input and Output Syntax".

use std::iter::Peekable;
use std::str::Chars;

use postgres_protocol::Oid;
use postgres_types::{Kind, Type};
use quorate_states_language::json;
use serde_json::Value;

use crate::connection::Connection;
use crate::fault::Fault;

/// Through how many domains and arrays a type is followed.
const TYPE_DEPTH_MAX: usize = 16;
/// How deeply JSON in a row may be nested. The rest of [`json::DEPTH_MAX`] is for the result around it.
const JSON_DEPTH_MAX: usize = 64;
/// PostgreSQL's own limit.
const DIMENSIONS_MAX: usize = 6;

/// What the text of a type means in JSON.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Form {
    Boolean,
    Number,
    Json,
    Timestamp,
    Text,
    /// With the form of its elements, and the letter between them.
    Array(Box<Form>, char),
}

impl Form {
    /// Asks the catalog about types that are not built in, within the open transaction.
    pub async fn of(mut oid: Oid, connection: &mut Connection) -> Result<Self, Fault> {
        let mut delimiters = Vec::new();
        let mut form = Self::Text;
        for _ in 0..TYPE_DEPTH_MAX {
            if let Some(known) = Type::from_oid(oid) {
                form = Self::of_built_in(&known);
                break;
            }
            let sql =
                format!("SELECT typbasetype, typelem, typdelim, typcategory FROM pg_catalog.pg_type WHERE oid = {oid}");
            let row: Vec<_> = connection.query(&sql).await?.into_iter().flatten().flatten().collect();
            let inner = match row.as_slice() {
                [base, ..] if base != "0" => base,
                [_, element, delimiter, category] if category == "A" => {
                    delimiters.push(delimiter.chars().next().unwrap_or(','));
                    element
                }
                _ => break,
            };
            oid = inner.parse().unwrap_or_default();
        }
        Ok(delimiters.into_iter().rfold(form, |form, delimiter| Self::Array(Box::new(form), delimiter)))
    }

    fn of_built_in(known: &Type) -> Self {
        match *known {
            Type::BOOL => Self::Boolean,
            Type::INT2 | Type::INT4 | Type::INT8 | Type::NUMERIC | Type::FLOAT4 | Type::FLOAT8 => Self::Number,
            Type::JSON | Type::JSONB => Self::Json,
            Type::TIMESTAMP | Type::TIMESTAMPTZ => Self::Timestamp,
            Type::INT2_VECTOR | Type::OID_VECTOR => Self::Text,
            Type::BOX_ARRAY => Self::Array(Box::new(Self::Text), ';'),
            _ => match known.kind() {
                Kind::Array(element) => Self::Array(Box::new(Self::of_built_in(element)), ','),
                _ => Self::Text,
            },
        }
    }

    /// A parameter as text. A list is an array only where the statement needs one, and JSON elsewhere.
    pub fn write(&self, value: &Value) -> Option<String> {
        match (self, value) {
            (_, Value::Null) => None,
            (_, Value::String(text)) => Some(text.clone()),
            (Self::Array(element, delimiter), Value::Array(items)) => Some(element.write_array(items, *delimiter)),
            (_, other) => Some(other.to_string()),
        }
    }

    fn write_array(&self, items: &[Value], delimiter: char) -> String {
        let quoted = |text: String| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
        let write = |item: &Value| match (self, item) {
            (_, Value::Null) => "NULL".to_owned(),
            (Self::Json, _) => quoted(item.to_string()),
            (Self::Array(..), _) => quoted(self.write(item).unwrap_or_default()),
            (_, Value::Array(dimension)) => self.write_array(dimension, delimiter),
            _ => quoted(self.write(item).unwrap_or_default()),
        };
        let items: Vec<_> = items.iter().map(write).collect();
        format!("{{{}}}", items.join(&delimiter.to_string()))
    }

    /// A value of a row. What an execution could not carry, such as `NaN`, stays text, so that no result fails after its commit.
    pub fn read(&self, text: &str) -> Value {
        let value = match self {
            Self::Boolean => Some(Value::Bool(text == "t")),
            Self::Number => json::parse(text).ok(),
            Self::Json => json::parse(text).ok().filter(|value| json::is_within(value, JSON_DEPTH_MAX)),
            Self::Timestamp => rfc_3339(text).map(Value::String),
            Self::Text => None,
            Self::Array(element, delimiter) => {
                // Bounds such as `[0:1]=` may precede the elements.
                let mut letters = text[text.find('{').unwrap_or(0)..].chars().peekable();
                element.read_array(&mut letters, *delimiter, DIMENSIONS_MAX)
            }
        };
        value.unwrap_or_else(|| text.into())
    }

    fn read_array(&self, letters: &mut Peekable<Chars<'_>>, delimiter: char, dimensions: usize) -> Option<Value> {
        letters.next_if_eq(&'{')?;
        let mut items = Vec::new();
        while letters.next_if_eq(&'}').is_none() {
            if !items.is_empty() {
                letters.next_if_eq(&delimiter)?;
            }
            items.push(match letters.peek()? {
                '{' => self.read_array(letters, delimiter, dimensions.checked_sub(1)?)?,
                '"' => self.read(&unquote(letters)?),
                _ => {
                    let word = std::iter::from_fn(|| letters.next_if(|letter| ![delimiter, '}'].contains(letter)));
                    let word: String = word.collect();
                    if word == "NULL" { Value::Null } else { self.read(&word) }
                }
            });
        }
        Some(Value::Array(items))
    }
}

fn unquote(letters: &mut Peekable<Chars<'_>>) -> Option<String> {
    letters.next();
    let mut text = String::new();
    loop {
        match letters.next()? {
            '"' => return Some(text),
            '\\' => text.push(letters.next()?),
            letter => text.push(letter),
        }
    }
}

/// Turns `2024-01-02 03:04:05+01` into `2024-01-02T03:04:05+01:00`, which `Wait` and `Choice` understand.
fn rfc_3339(text: &str) -> Option<String> {
    let (date, rest) = text.split_once(' ').filter(|(date, _)| date.find('-') >= Some(4))?;
    let (time, era) = rest.split_at(rest.find(' ').unwrap_or(rest.len()));
    let lacks_minutes = time.split_once(['+', '-']).is_some_and(|(_, zone)| !zone.contains(':'));
    Some(format!("{date}T{time}{}{era}", if lacks_minutes { ":00" } else { "" }))
}
