//! Checked parameters as the body of a request: JSON, a form, or XML.

use quorate_sigv4::encode;
use serde_json::Value;

use crate::datum::{Datum, number};
use crate::table::{Member, Place, Protocol};
use crate::timestamp::TimeFormat;

pub(crate) fn json(member: &Member, datum: &Datum<'_>) -> Value {
    match datum {
        Datum::Number(number) => number.clone().into(),
        Datum::Boolean(value) => (*value).into(),
        Datum::Document(value) => (*value).clone(),
        Datum::Time(_) => {
            let text = datum.text(member, TimeFormat::Seconds);
            number(&text).map_or(Value::String(text), Value::Number)
        }
        Datum::Text(_) | Datum::Blob(_) => datum.text(member, TimeFormat::Seconds).into(),
        Datum::Structure(fields) => {
            fields.iter().map(|(member, datum)| (member.wire_name(), json(member, datum))).collect()
        }
        Datum::List(item, items) => items.iter().map(|datum| json(item, datum)).collect(),
        Datum::Map([_, value], entries) => entries.iter().map(|(key, datum)| (*key, json(value, datum))).collect(),
    }
}

/// The body of the query protocol, and of EC2's dialect of it.
pub(crate) struct Form {
    pub protocol: Protocol,
    pub text: String,
}

impl Form {
    /// `way` is the name of the value, such as `Entries.member.1`.
    pub fn add(&mut self, way: &str, member: &Member, datum: &Datum<'_>) {
        let is_ec2 = self.protocol == Protocol::Ec2;
        match datum {
            Datum::Structure(fields) => {
                for (member, datum) in fields {
                    let name = if is_ec2 { member.ec2_name() } else { member.wire_name() };
                    self.add(format!("{way}.{name}").trim_start_matches('.'), member, datum);
                }
            }
            Datum::List(_, items) if items.is_empty() && !is_ec2 => self.add_text(way, ""),
            Datum::List(item, items) => {
                let way = if is_ec2 || member.is_flat { way.to_owned() } else { format!("{way}.{}", item.wire_name()) };
                for (number, datum) in (1..).zip(items) {
                    self.add(&format!("{way}.{number}"), item, datum);
                }
            }
            Datum::Map([key, value], entries) => {
                let way = if member.is_flat { way.to_owned() } else { format!("{way}.entry") };
                for (number, (name, datum)) in (1..).zip(entries) {
                    self.add_text(&format!("{way}.{number}.{}", key.wire_name()), name);
                    self.add(&format!("{way}.{number}.{}", value.wire_name()), value, datum);
                }
            }
            _ => self.add_text(way, &datum.text(member, TimeFormat::Iso)),
        }
    }

    fn add_text(&mut self, way: &str, text: &str) {
        self.text.extend(["&", way, "=", &encode(text.as_bytes())]);
    }
}

/// Appends the element `name`, or one for each item of a flat list.
pub(crate) fn xml(name: &str, member: &Member, datum: &Datum<'_>, out: &mut String) {
    if let Datum::List(item, items) = datum
        && member.is_flat
    {
        for datum in items {
            xml(name, item, datum, out);
        }
        return;
    }
    out.extend(["<", name]);
    if let Some((attribute, namespace)) = &member.namespace {
        out.extend([" ", attribute, "=\"", namespace, "\""]);
    }
    if let Datum::Structure(fields) = datum {
        for (member, datum) in fields.iter().filter(|(member, _)| member.place == Place::Attribute) {
            out.extend([" ", member.wire_name(), "=\"", &escaped(&datum.text(member, TimeFormat::Iso)), "\""]);
        }
    }
    out.push('>');
    match datum {
        Datum::Structure(fields) => {
            for (member, datum) in fields.iter().filter(|(member, _)| member.place != Place::Attribute) {
                xml(member.wire_name(), member, datum, out);
            }
        }
        Datum::List(item, items) => {
            for datum in items {
                xml(item.wire_name(), item, datum, out);
            }
        }
        Datum::Map([key, value], entries) => {
            for (name, datum) in entries {
                out.push_str("<entry>");
                xml(key.wire_name(), key, &Datum::Text((*name).to_owned()), out);
                xml(value.wire_name(), value, datum, out);
                out.push_str("</entry>");
            }
        }
        _ => out.push_str(&escaped(&datum.text(member, TimeFormat::Iso))),
    }
    out.extend(["</", name, ">"]);
}

/// Line ends are escaped, too: a parser would change them, and S3 would delete another key.
fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\0'..' ' | '\u{85}' | '\u{2028}' => out.push_str(&format!("&#x{:X};", u32::from(letter))),
            _ => out.push(letter),
        }
    }
    out
}
