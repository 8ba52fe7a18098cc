//! A task's parameters, checked against the shapes of an operation, so that each protocol only has to print them.
//!
//! | shape | takes |
//! |-------|-------|
//! | string | a string, or any other value as its JSON |
//! | number, boolean | that, or a string that spells one |
//! | timestamp | ISO 8601, or seconds since 1970 |
//! | blob | a string as [`Names`] says, or any other value as its JSON |
//! | stream | with [`Names::Sdk`] the JSON of any value, so a string keeps its quotes, as on AWS |
//! | blob, stream | `{"Base64": …}` for any bytes |
//!
//! A member that is `null` is absent. The service reports what is missing or out of range, with the error that definitions expect.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_states_language::json;
use serde_json::{Number, Value};

use crate::table::{Member, Operation, Place, Shape, nearest};
use crate::timestamp::{TimeFormat, Timestamp};
use crate::{Error, Names};

/// The only member of an object that stands for bytes.
pub(crate) const BASE64: &str = "Base64";

/// The members of a structure that have a value.
pub(crate) type Fields<'v> = Vec<(&'static Member, Datum<'v>)>;

pub(crate) enum Datum<'v> {
    Text(String),
    Number(Number),
    Boolean(bool),
    Blob(Vec<u8>),
    Time(Timestamp),
    Document(&'v Value),
    Structure(Fields<'v>),
    List(&'static Member, Vec<Datum<'v>>),
    Map(&'static [Member; 2], Vec<(&'v str, Datum<'v>)>),
}

/// What is wrong with a parameter, and the way to it from the inside out.
struct Flaw {
    why: String,
    way: Vec<String>,
}

struct Checker {
    operation: Operation,
    names: Names,
}

/// Checks the parameters of an operation.
pub(crate) fn check(operation: Operation, parameters: &Value, names: Names) -> Result<Fields<'_>, Error> {
    if parameters.is_null() {
        return Ok(Vec::new());
    }
    Checker { operation, names }.fields(operation.inputs(), parameters).map_err(|flaw| {
        let way: String = flaw.way.into_iter().rev().collect();
        let place = if way.is_empty() { "the input" } else { way.trim_start_matches('.') };
        Error::Invalid(format!("{place:.500} of {operation:?} {}", flaw.why))
    })
}

impl Checker {
    fn fields<'v>(&self, members: &'static [Member], value: &'v Value) -> Result<Fields<'v>, Flaw> {
        let given = value.as_object().ok_or_else(|| Flaw::expected("an object", value))?;
        let mut fields = Fields::new();
        for (name, value) in given {
            let exact = members.iter().find(|member| member.sdk_name() == name || member.name == *name);
            let member = exact.or_else(|| members.iter().find(|member| member.name.eq_ignore_ascii_case(name)));
            let member = member.ok_or_else(|| Flaw::unknown(name, members))?;
            if fields.iter().any(|(other, _)| other.name == member.name) {
                return Err(Flaw { why: format!("has the field '{}' twice", member.sdk_name()), way: Vec::new() });
            }
            if !value.is_null() {
                let datum = self.datum(member, value).map_err(|flaw| flaw.within(format!(".{name}")))?;
                fields.push((member, datum));
            }
        }
        // Some schemas of XML prescribe the order of the model.
        fields.sort_by_key(|(member, _)| std::ptr::from_ref(*member));
        Ok(fields)
    }

    fn datum<'v>(&self, member: &Member, value: &'v Value) -> Result<Datum<'v>, Flaw> {
        let expected = |what: &str| Flaw::expected(what, value);
        let text = || value.as_str().map_or_else(|| json::text(value), str::to_owned);
        Ok(match self.operation.shape(member) {
            Shape::String => Datum::Text(text()),
            Shape::Integer => Datum::Number(integer(&text()).ok_or_else(|| expected("an integer"))?),
            Shape::Float if matches!(value.as_str(), Some("NaN" | "Infinity" | "-Infinity")) => Datum::Text(text()),
            Shape::Float => Datum::Number(number(&text()).ok_or_else(|| expected("a number"))?),
            Shape::Boolean => Datum::Boolean(text().parse().map_err(|_| expected("true or false"))?),
            Shape::Timestamp => {
                Datum::Time(Timestamp::parse(&text()).ok_or_else(|| expected("a time like 2027-01-15T08:00:00Z"))?)
            }
            Shape::Blob | Shape::Stream if base64_in(value).is_some() => {
                let bytes = base64_in(value).and_then(|base64| STANDARD.decode(base64).ok());
                Datum::Blob(bytes.ok_or_else(|| expected("base64"))?)
            }
            Shape::Stream if self.names == Names::Sdk => Datum::Blob(json::text(value).into_bytes()),
            Shape::Blob if self.names != Names::Sdk && member.place != Place::Payload && value.is_string() => {
                Datum::Blob(STANDARD.decode(text()).map_err(|_| expected("base64"))?)
            }
            Shape::Blob | Shape::Stream => Datum::Blob(text().into_bytes()),
            Shape::Document => Datum::Document(value),
            Shape::Structure(members) => Datum::Structure(self.fields(members, value)?),
            Shape::List(item) => {
                let given = value.as_array().ok_or_else(|| expected("an array"))?;
                let mut items = Vec::new();
                for (index, value) in given.iter().enumerate().filter(|(_, value)| !value.is_null()) {
                    items.push(self.datum(item, value).map_err(|flaw| flaw.within(format!("[{index}]")))?);
                }
                Datum::List(item, items)
            }
            Shape::Map(pair) => {
                let given = value.as_object().ok_or_else(|| expected("an object"))?;
                let mut entries = Vec::new();
                for (key, value) in given.iter().filter(|(_, value)| !value.is_null()) {
                    let datum = self.datum(&pair[1], value).map_err(|flaw| flaw.within(format!(".{key}")))?;
                    entries.push((key.as_str(), datum));
                }
                Datum::Map(pair, entries)
            }
        })
    }
}

impl Datum<'_> {
    /// A value outside of JSON. `time` counts unless the member has its own format.
    pub fn text(&self, member: &Member, time: TimeFormat) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::Number(number) => number.to_string(),
            Self::Boolean(value) => value.to_string(),
            Self::Blob(bytes) => STANDARD.encode(bytes),
            Self::Time(timestamp) => timestamp.text(member.time.unwrap_or(time)),
            Self::Document(value) => json::text(value),
            Self::Structure(_) | Self::List(..) | Self::Map(..) => String::new(), // no model has one where a text belongs
        }
    }
}

impl Flaw {
    /// It does not show the value, which may be a secret.
    fn expected(what: &str, value: &Value) -> Self {
        Self { why: format!("must be {what}, which this {} is not", json::type_name(value)), way: Vec::new() }
    }

    fn unknown(name: &str, members: &[Member]) -> Self {
        let nearest = nearest(name, members.iter().map(Member::sdk_name));
        let hint = nearest.map(|nearest| format!(": write '{nearest}'")).unwrap_or_default();
        Self { why: format!("has no field '{name:.100}'{hint}"), way: Vec::new() }
    }

    fn within(mut self, step: String) -> Self {
        self.way.push(step);
        self
    }
}

fn base64_in(value: &Value) -> Option<&str> {
    value.as_object().filter(|members| members.len() == 1)?.get(BASE64)?.as_str()
}

/// The number that a text spells, with all its digits.
pub(crate) fn number(text: &str) -> Option<Number> {
    json::parse(text).ok()?.as_number().cloned()
}

/// Expressions compute with doubles, so `5.0` and `1.0E7` are integers, too.
fn integer(text: &str) -> Option<Number> {
    let is_whole = |double: &f64| double.fract() == 0.0 && double.abs() < (1u64 << f64::MANTISSA_DIGITS) as f64;
    let whole = text.parse::<i64>().ok().or_else(|| text.parse().ok().filter(is_whole).map(|double| double as i64));
    whole.map(Number::from)
}
