//! What the 18 intrinsic functions compute. AWS runs them in Java, which shows in how they round and how they print.
//!
//! Source: "Intrinsic functions" in the developer guide of AWS Step Functions.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use serde_json::{Map, Value};
use sha2::Digest;

use crate::{Host, json, number};

/// How many numbers `States.ArrayRange` may return.
const RANGE_ITEMS_MAX: i128 = 1000;
/// Up to here a double has every integer and every half.
const EXACT_HALVES_MAX: f64 = (1u64 << 52) as f64;

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Function {
    Array,
    ArrayContains,
    ArrayGetItem,
    ArrayLength,
    ArrayPartition,
    ArrayRange,
    ArrayUnique,
    Base64Decode,
    Base64Encode,
    Format,
    Hash,
    JsonMerge,
    JsonToString,
    MathAdd,
    MathRandom,
    StringSplit,
    StringToJson,
    Uuid,
}

/// Each function with its name, and how many arguments it takes.
pub(super) static FUNCTIONS: [(&str, Function, RangeInclusive<usize>); 18] = [
    ("States.Array", Function::Array, 0..=usize::MAX),
    ("States.ArrayContains", Function::ArrayContains, 2..=2),
    ("States.ArrayGetItem", Function::ArrayGetItem, 2..=2),
    ("States.ArrayLength", Function::ArrayLength, 1..=1),
    ("States.ArrayPartition", Function::ArrayPartition, 2..=2),
    ("States.ArrayRange", Function::ArrayRange, 3..=3),
    ("States.ArrayUnique", Function::ArrayUnique, 1..=1),
    ("States.Base64Decode", Function::Base64Decode, 1..=1),
    ("States.Base64Encode", Function::Base64Encode, 1..=1),
    ("States.Format", Function::Format, 1..=usize::MAX),
    ("States.Hash", Function::Hash, 2..=2),
    ("States.JsonMerge", Function::JsonMerge, 3..=3),
    ("States.JsonToString", Function::JsonToString, 1..=1),
    ("States.MathAdd", Function::MathAdd, 2..=2),
    ("States.MathRandom", Function::MathRandom, 2..=3),
    ("States.StringSplit", Function::StringSplit, 2..=2),
    ("States.StringToJson", Function::StringToJson, 1..=1),
    ("States.UUID", Function::Uuid, 0..=0),
];

impl Function {
    /// Returns `None` if the arguments are not valid.
    pub fn apply(self, arguments: &[Value], host: &mut dyn Host) -> Option<Value> {
        use Value::{Array, Bool, Object, String as Text};
        Some(match (self, arguments) {
            (Self::Array, _) => arguments.into(),
            (Self::ArrayContains, [Array(items), Value::Number(long)]) if number::is_long(long) => {
                items.iter().filter_map(Value::as_number).any(|item| number::compare(item, long).is_eq()).into()
            }
            (Self::ArrayContains, [Array(items), value]) => items.contains(value).into(),
            (Self::ArrayGetItem, [Array(items), index]) => items.get(usize::try_from(rounded(index)?).ok()?)?.clone(),
            (Self::ArrayLength, [Array(items)]) => items.len().into(),
            (Self::ArrayPartition, [Array(items), size]) => {
                items.chunks(usize::try_from(rounded(size)?).ok().filter(|size| *size > 0)?).collect()
            }
            (Self::ArrayRange, [first, last, step]) => range(rounded(first)?, rounded(last)?, rounded(step)?)?,
            (Self::ArrayUnique, [Array(items)]) => {
                let mut seen = BTreeSet::new();
                items.iter().filter(|item| seen.insert(canonical(item))).cloned().collect()
            }
            (Self::Base64Decode, [Text(text)]) => {
                String::from_utf8_lossy(&STANDARD_NO_PAD.decode(text.trim_end_matches('=')).ok()?).into()
            }
            (Self::Base64Encode, [Text(text)]) => STANDARD.encode(text).into(),
            (Self::Format, [Text(template), values @ ..]) => format(template, values)?.into(),
            (Self::Hash, [Text(text), Text(algorithm)]) => hash(algorithm, text.as_bytes())?.into(),
            (Self::Hash, [value, Text(algorithm)]) => hash(algorithm, json::text(value).as_bytes())?.into(),
            (Self::JsonMerge, [Object(left), Object(right), Bool(false)]) => {
                left.iter().chain(right).map(|(name, field)| (name.clone(), field.clone())).collect()
            }
            (Self::JsonMerge, [Object(left), Object(right), Bool(true)]) => merge_deeply(left, right).into(),
            (Self::JsonToString, [value]) => json::text(value).into(),
            (Self::MathAdd, [left, right]) => rounded(left)?.checked_add(rounded(right)?)?.into(),
            (Self::MathRandom, [start, end, seed @ ..]) => {
                let (start, end) = (rounded(start)?, rounded(end)?);
                let span = u64::try_from(end.checked_sub(start)?).ok()?;
                let offset = match seed.first() {
                    Some(seed) => (seeded_fraction(rounded(seed)?) * span as f64) as u64,
                    None => host.random(),
                };
                start.checked_add_unsigned(offset % span.max(1))?.into()
            }
            (Self::StringSplit, [Text(text), Text(separators)]) => {
                let separators: BTreeSet<char> = separators.chars().collect();
                text.split(|next| separators.contains(&next)).filter(|part| !part.is_empty()).collect()
            }
            (Self::StringToJson, [Text(text)]) => match text.trim() {
                "" => Value::Null,
                "-0" => 0.into(),
                text => json::parse(text).ok()?,
            },
            (Self::Uuid, []) => uuid(host.random(), host.random()).into(),
            _ => return None,
        })
    }
}

/// The digest in hexadecimal, or `None` if the algorithm is not `MD5`, `SHA-1`, `SHA-256`, `SHA-384` or `SHA-512`.
pub fn hash(algorithm: &str, bytes: &[u8]) -> Option<String> {
    let hexadecimal = |digest: &[u8]| digest.iter().map(|byte| format!("{byte:02x}")).collect();
    Some(match algorithm {
        "MD5" => hexadecimal(&md5::Md5::digest(bytes)),
        "SHA-1" => hexadecimal(&sha1::Sha1::digest(bytes)),
        "SHA-256" => hexadecimal(&sha2::Sha256::digest(bytes)),
        "SHA-384" => hexadecimal(&sha2::Sha384::digest(bytes)),
        "SHA-512" => hexadecimal(&sha2::Sha512::digest(bytes)),
        _ => return None,
    })
}

/// A UUID of version 4 from 128 random bits.
pub fn uuid(high: u64, low: u64) -> String {
    let (high, low) = (high & !0xf000 | 0x4000, low >> 2 | 1 << 63);
    format!(
        "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
        high >> 32,
        high >> 16 & 0xffff,
        high & 0xffff,
        low >> 48,
        low << 16 >> 16
    )
}

/// A number from 0 up to 1 that depends only on the seed: what Java's `new Random(seed).nextDouble()` returns.
pub fn seeded_fraction(seed: i64) -> f64 {
    const MULTIPLIER: u64 = 0x5_deec_e66d;
    let next = |state: u64| state.wrapping_mul(MULTIPLIER).wrapping_add(11) & ((1 << 48) - 1);
    let first = next(seed as u64 ^ MULTIPLIER);
    ((first >> 22 << 27) + (next(first) >> 21)) as f64 / (1u64 << 53) as f64
}

/// Whether a value is a number that no function can compute with, because a double would change it.
pub(super) fn is_beyond_arithmetic(value: &Value) -> bool {
    let Value::Number(number) = value else { return false };
    let is_large = number.as_f64().is_none_or(|float| float.abs() >= EXACT_HALVES_MAX);
    !number.is_i64() && (is_large || number::is_long(number))
}

/// The nearest integer; a half goes up.
fn rounded(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| {
        let raised = value.as_f64().filter(|_| !is_beyond_arithmetic(value))? + 0.5;
        let truncated = raised as i64;
        Some(truncated - i64::from(truncated as f64 > raised))
    })
}

fn range(first: i64, last: i64, step: i64) -> Option<Value> {
    let (first, distance, step) = (i128::from(first), i128::from(last) - i128::from(first), i128::from(step));
    let count = if distance.signum() == -step.signum() && distance != 0 { 0 } else { distance.checked_div(step)? + 1 };
    (count <= RANGE_ITEMS_MAX).then(|| (0..count).map(|index| (first + index * step) as i64).collect())
}

/// A text that equal values share, whatever the order of their fields.
fn canonical(value: &Value) -> String {
    if let Some(long) = value.as_number().filter(|number| number::is_long(number)) {
        return number::sort_key(long);
    }
    let mut sorted = value.clone();
    sorted.sort_all_objects();
    json::text(&sorted)
}

fn merge_deeply(left: &Map<String, Value>, right: &Map<String, Value>) -> Map<String, Value> {
    let mut merged = left.clone();
    for (name, field) in right {
        let field = match (left.get(name), field) {
            (Some(Value::Object(left)), Value::Object(right)) => merge_deeply(left, right).into(),
            _ => field.clone(),
        };
        merged.insert(name.clone(), field);
    }
    merged
}

fn format(template: &str, values: &[Value]) -> Option<String> {
    let (mut out, mut values, mut characters) = (String::new(), values.iter(), template.chars().peekable());
    while let Some(character) = characters.next() {
        match character {
            '\\' => out.push(characters.next_if(|next| matches!(next, '\'' | '{' | '}' | '\\')).unwrap_or('\\')),
            '{' if characters.next_if_eq(&'}').is_some() => out += &java_text(values.next()?),
            _ => out.push(character),
        }
    }
    values.next().is_none().then_some(out)
}

/// What Java's `toString` makes of a value, such as `{a=1, b=[x, y]}`.
fn java_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => format!("[{}]", items.iter().map(java_text).collect::<Vec<_>>().join(", ")),
        Value::Object(fields) => {
            let fields: Vec<_> = fields.iter().map(|(name, field)| format!("{name}={}", java_text(field))).collect();
            format!("{{{}}}", fields.join(", "))
        }
        _ => json::text(value),
    }
}
