//! Numbers keep their value. A number is its digits, and becomes a double only if the double prints as the same value again.
//!
//! | number | example | is printed | arithmetic |
//! |--------|---------|------------|------------|
//! | an integer | `9007199254740993` | as it was written | `States.MathAdd` up to 64 bits; JSONata below 2^53 |
//! | a fraction that a double gives back | `2.50`, `1e7` | as AWS does: `2.5`, `1.0E7` | as a double |
//! | a *long* number, which a double would change | `1.123456789012345678` | as it was written | fails |
//!
//! Rejected: decimal arithmetic, because JSONata and AWS compute with doubles, and a definition must give the same results here.

use alloc::format;
use alloc::string::String;
use core::cmp::Ordering;
use core::ops::Range;

use serde_json::{Number, Value};

/// A double gives back every number with so many digits, unless it has an exponent.
const SHORT_DIGITS_MAX: usize = 15;
/// Doubles lack some of these integers. Beyond them, programs print doubles with an exponent, so many digits are no sign of an id.
const SPARSE_INTEGERS: Range<f64> = (1u64 << 53) as f64..1e21;
/// Exponents beyond this count as equal. No number that fits into an execution gets near it by its digits.
const EXPONENT_MAX: i64 = 999_999_999_999;

/// Whether a double would change the number's value.
pub fn is_long(number: &Number) -> bool {
    let text = number.as_str();
    if text.len() <= SHORT_DIGITS_MAX && !text.contains(['e', 'E']) {
        return false;
    }
    number.as_f64().is_none_or(|double| Decimal::of(&format!("{double:e}")) != Decimal::of(text))
}

/// Whether a double gives the number back only by luck, or not at all. It gives back the id 9007199254740994, but not its neighbours.
pub fn is_unfit_for_doubles(number: &Number) -> bool {
    let is_sparse = number.as_f64().is_some_and(|double| SPARSE_INTEGERS.contains(&double.abs()));
    is_long(number) || is_sparse && Decimal::of(number.as_str()).digits.len() > SHORT_DIGITS_MAX
}

/// Orders numbers by their exact value, so `1` equals `1.0`.
pub fn compare(left: &Number, right: &Number) -> Ordering {
    match (left.as_i64(), right.as_i64()) {
        (Some(left), Some(right)) => left.cmp(&right),
        _ => sort_key(left).cmp(&sort_key(right)),
    }
}

/// An ASCII text that equal numbers share, and that sorts as the numbers do. None is the start of another.
pub fn sort_key(number: &Number) -> String {
    let Decimal { is_negative, digits, exponent } = Decimal::of(number.as_str());
    if digits.is_empty() {
        return "o".into();
    }
    if !is_negative {
        return format!("p{:013}{digits}.", EXPONENT_MAX + exponent);
    }
    // A larger magnitude comes first, and so does the longer of two numbers that begin alike.
    let complement: String = digits.bytes().map(|digit| char::from(b'9' - digit + b'0')).collect();
    format!("n{:013}{complement}z", EXPONENT_MAX - exponent)
}

/// The double that stands for a number which is neither long nor written as an integer.
pub(crate) fn as_double(number: &Number) -> Option<f64> {
    let is_integer = !number.as_str().contains(['.', 'e', 'E']) && number.as_str() != "-0";
    if is_integer || is_long(number) { None } else { number.as_f64() }
}

/// Gives each double within a value one spelling, since values are compared by their text.
pub(crate) fn normalize(value: &mut Value) {
    match value {
        Value::Number(number) => {
            if let Some(spelled) = as_double(number).and_then(Number::from_f64) {
                *number = spelled;
            }
        }
        Value::Array(items) => items.iter_mut().for_each(normalize),
        Value::Object(fields) => fields.values_mut().for_each(normalize),
        _ => {}
    }
}

/// The value `0.DIGITS × 10^exponent`. The digits neither begin nor end with a zero, so zero has none.
#[derive(PartialEq, Default)]
struct Decimal {
    is_negative: bool,
    digits: String,
    exponent: i64,
}

impl Decimal {
    /// Reads a number of JSON.
    fn of(text: &str) -> Self {
        let (mantissa, power) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let magnitude = mantissa.trim_start_matches('-');
        let (whole, fraction) = magnitude.split_once('.').unwrap_or((magnitude, ""));
        let all = format!("{whole}{fraction}");
        let significant = all.trim_start_matches('0');
        if significant.is_empty() {
            return Self::default();
        }
        let beyond = if power.starts_with('-') { i64::MIN } else { i64::MAX };
        let power: i64 = power.parse().unwrap_or(beyond);
        let shift = significant.len() as i64 - fraction.len() as i64;
        Self {
            is_negative: mantissa.starts_with('-'),
            digits: significant.trim_end_matches('0').into(),
            exponent: power.saturating_add(shift).clamp(-EXPONENT_MAX, EXPONENT_MAX),
        }
    }
}
