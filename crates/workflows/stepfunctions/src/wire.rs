//! How values look in AWS's JSON protocol: dates are seconds, absent members are left out, and data is JSON within a string.

use std::fmt;

use quorate_states_language::json::{self, DEPTH_MAX};
use quorate_states_language::time::Millis;
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use crate::Answer;

/// The most characters of a request that an error repeats.
const EXCERPT_CHARS_MAX: usize = 4096;

/// A date.
pub fn date(at: Millis) -> f64 {
    at as f64 / 1000.0
}

/// The answer that consists of this structure.
pub fn answer(structure: Value) -> Answer {
    Ok(json::without_nulls(structure).to_string())
}

/// The answer without members.
pub fn empty() -> Answer {
    Ok("{}".to_owned())
}

/// 122 of these bits as a UUID of version 4.
pub fn uuid(bits: u128) -> String {
    let digits = format!("{:032x}", bits & !(0xf << 76 | 0x3 << 62) | 0x4 << 76 | 0x2 << 62);
    [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..]].join("-")
}

/// The beginning of a text, for an error.
pub fn excerpt(text: &str) -> String {
    match text.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// Checks that the interpreter can parse this data, without building its value.
pub fn check_data(text: &str) -> Result<(), String> {
    let mut reader = serde_json::Deserializer::from_str(text);
    match Levels(DEPTH_MAX).deserialize(&mut reader).and_then(|()| reader.end()) {
        Ok(()) => Ok(()),
        Err(_) => json::parse(text).map(drop),
    }
}

/// Accepts any value with at most so many levels. Serde's `IgnoredAny` checks neither that, nor numbers and escapes.
#[derive(Clone, Copy)]
struct Levels(usize);

impl Levels {
    fn within<E: de::Error>(self) -> Result<Self, E> {
        self.0.checked_sub(1).map(Self).ok_or_else(|| E::custom("too many levels"))
    }
}

impl<'de> DeserializeSeed<'de> for Levels {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Levels {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let within = self.within()?;
        while items.next_element_seed(within)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let mut is_first = true;
        let within = self.within()?;
        while let Some(name) = members.next_key::<String>()? {
            if name == json::NUMBER_FIELD {
                let number = members.next_value::<String>()?.parse::<serde_json::Number>();
                let is_number = is_first && number.is_ok_and(|number| number.as_f64().is_some());
                return if is_number { Ok(()) } else { Err(de::Error::custom("not a number")) };
            }
            members.next_value_seed(within)?;
            is_first = false;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_accepted_exactly_if_the_interpreter_parses_it() {
        let nested = |levels| format!("{}1{}", "[".repeat(levels), "]".repeat(levels));
        let deep = [DEPTH_MAX - 1, DEPTH_MAX, DEPTH_MAX + 1, 100_000].map(nested);
        let flat = ["", "null", "{\"a\": [1.5, \"b\"]}", "1e999", "\"\\ud800\"", "{} x", "{'a': 1}"];
        let reserved = [r#"{"$serde_json::private::Number": "a"}"#, r#"{"a": 1, "$serde_json::private::Number": "1"}"#];
        for text in deep.iter().map(String::as_str).chain(flat).chain(reserved) {
            assert_eq!(check_data(text).is_ok(), json::parse(text).is_ok(), "{}", excerpt(text));
        }
    }
}
