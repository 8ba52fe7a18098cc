//! Sets, adds and removes the header fields of requests and responses.
//!
//! No value can inject a field: a template has no control character, and one in a value is percent-encoded.

use std::collections::BTreeMap;

use http::StatusCode;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use quorate_service_catalog::rules::{HeaderRule, Piece, Template, UrlTemplate};

use super::url;
use super::variables::{Values, Variables};
use crate::http::edits::Editor;
use crate::http::headers::Outgoing;
use crate::http::refusal::Refusal;
use crate::http::route::Route;
use crate::http::{HEAD_BYTES_MAX, path, validate};

/// What becomes of one field.
pub(super) struct FieldRule {
    name: HeaderName,
    /// Whether the values that the field had are removed.
    replaces: bool,
    values: Vec<Value>,
}

enum Value {
    Fixed(HeaderValue),
    Text(Template),
    /// `Location` makes a redirect, and is as safe as one.
    Url(UrlTemplate),
}

impl FieldRule {
    pub fn of_request(rules: &BTreeMap<String, HeaderRule>) -> Result<Vec<Self>, String> {
        rules.iter().map(|(name, rule)| Self::new(name, rule, Value::of_text)).collect()
    }

    pub fn of_response(rules: &BTreeMap<String, HeaderRule>) -> Result<Vec<Self>, String> {
        let compile = |(name, rule): (&String, _)| {
            let is_url = name.eq_ignore_ascii_case("location");
            Self::new(name, rule, if is_url { Value::of_url } else { Value::of_text })
        };
        rules.iter().map(compile).collect()
    }

    fn new(name: &str, rule: &HeaderRule, value: fn(&Template) -> Result<Value, String>) -> Result<Self, String> {
        Ok(Self {
            name: name.parse().map_err(|error| format!("{name}: {error}"))?,
            replaces: !matches!(rule, HeaderRule::Add(_)),
            values: rule.values().iter().map(value).collect::<Result<_, _>>()?,
        })
    }
}

impl Value {
    fn of_text(template: &Template) -> Result<Self, String> {
        match template.pieces() {
            [Piece::Text(text)] => {
                HeaderValue::try_from(text.trim()).map(Self::Fixed).map_err(|error| error.to_string())
            }
            _ => Ok(Self::Text(template.clone())),
        }
    }

    fn of_url(template: &Template) -> Result<Self, String> {
        UrlTemplate::of_redirect(template).map(Self::Url)
    }
}

pub(super) fn edit_request<'a>(
    rules: &'a [FieldRule],
    head: &mut Outgoing<'a>,
    route: Option<&Route>,
) -> Result<(), Refusal> {
    let mut buffer = Vec::new();
    for FieldRule { name, replaces, values } in rules {
        let is_host = name == header::HOST;
        if *replaces && !is_host {
            head.edit().remove(name, Editor::Rule);
        }
        for value in values {
            let value = match value {
                Value::Fixed(value) => value.as_bytes(),
                Value::Text(template) => expand(template, &Variables::new(head, route), &mut buffer),
                Value::Url(_) => continue,
            };
            if is_host && !validate::is_host(value) {
                return Err(Refusal::new(StatusCode::BAD_REQUEST, "a rule would give the request an invalid host"));
            } else if is_host {
                head.edit().host = Some(value.to_vec());
            } else if !value.is_empty() {
                head.edit().add(name, value, Editor::Rule);
            }
        }
    }
    Ok(())
}

pub(super) fn edit_response(rules: &[FieldRule], fields: &mut HeaderMap, head: &Outgoing<'_>, route: Option<&Route>) {
    let mut buffer = Vec::new();
    for FieldRule { name, replaces, values } in rules {
        let mut must_remove = *replaces;
        for value in values {
            let value = match value {
                Value::Fixed(value) => Some(value.clone()),
                Value::Text(template) => {
                    HeaderValue::from_bytes(expand(template, &Variables::new(head, route), &mut buffer)).ok()
                }
                Value::Url(template) => url::location(template, &Variables::new(head, route)).ok(),
            };
            let Some(value) = value.filter(|value| !value.is_empty()) else { continue };
            if std::mem::take(&mut must_remove) {
                fields.insert(name, value);
            } else {
                fields.append(name, value);
            }
        }
        if must_remove {
            fields.remove(name);
        }
    }
}

/// A valid value of a field. It is empty if it would be larger than a head may be.
pub(super) fn expand<'a>(template: &Template, values: &impl Values, buffer: &'a mut Vec<u8>) -> &'a [u8] {
    buffer.clear();
    buffer.reserve(64);
    for piece in template.pieces() {
        match piece {
            Piece::Text(text) => buffer.extend_from_slice(text.as_bytes()),
            Piece::Variable(variable) => {
                for &byte in values.get(variable).iter() {
                    if byte.is_ascii_control() { buffer.extend(path::escape(byte)) } else { buffer.push(byte) }
                }
            }
        }
        if buffer.len() > HEAD_BYTES_MAX {
            return &[];
        }
    }
    buffer.trim_ascii()
}
