//! Parses times as people write them, in all flags and in the configuration: `500ms`, `30s`, `1m30s`, `1.5h`.
//!
//! Some flags and keys first accepted a plain number. They still do, in the unit that they had: `--timeout 30` is 30 seconds.

use std::fmt;
use std::time::Duration;

use serde::Deserializer;
use serde::de::{Error, Visitor};

/// The units, and how many seconds each has. A unit stands before any other that it begins with: `ms` before `m`.
const UNITS: [(&str, f64); 5] = [("ms", 0.001), ("s", 1.0), ("m", 60.0), ("h", 3_600.0), ("d", 86_400.0)];

/// Parses a time with its unit.
///
/// # Errors
/// When the text is no such time.
pub fn duration(text: &str) -> Result<Duration, String> {
    read(text).ok_or_else(|| format!("`{text}` is not a time like 500ms, 30s or 2m"))
}

/// Parses a time, or a plain number of seconds.
///
/// # Errors
/// When the text is neither.
pub fn seconds(text: &str) -> Result<Duration, String> {
    if is_number(text) { duration(&format!("{text}s")) } else { duration(text) }
}

/// Parses a time or a plain number of seconds, which must not be 0.
///
/// # Errors
/// When the text is neither, or 0.
pub fn some_seconds(text: &str) -> Result<Duration, String> {
    let time = seconds(text)?;
    if time.is_zero() { Err("it must be more than 0".to_owned()) } else { Ok(time) }
}

/// Parses a time or a plain number of seconds, and returns the number of seconds.
///
/// # Errors
/// When the text is neither.
pub fn number_of_seconds(text: &str) -> Result<f64, String> {
    seconds(text).map(|time| time.as_secs_f64())
}

/// Parses a time or a plain number of milliseconds, and returns the number of milliseconds.
///
/// # Errors
/// When the text is neither.
pub fn milliseconds(text: &str) -> Result<u64, String> {
    let time = if is_number(text) { duration(&format!("{text}ms")) } else { duration(text) }?;
    Ok(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
}

fn read(text: &str) -> Option<Duration> {
    let (mut rest, mut seconds) = (text, 0.0);
    loop {
        let (count, unit) = rest.split_at(rest.find(|sign: char| !sign.is_ascii_digit() && sign != '.')?);
        let (name, unit_s) = UNITS.iter().find(|(name, _)| unit.starts_with(name))?;
        seconds += count.parse::<f64>().ok()? * unit_s;
        rest = &unit[name.len()..];
        if rest.is_empty() {
            return Duration::try_from_secs_f64(seconds).ok();
        }
    }
}

/// Reads a configuration key that is a number of milliseconds, or a time in quotes.
///
/// # Errors
/// When the value is neither.
pub fn in_milliseconds<'de, D: Deserializer<'de>>(input: D) -> Result<u64, D::Error> {
    struct Time;
    impl Visitor<'_> for Time {
        type Value = u64;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a number of milliseconds, or a time like \"30s\"")
        }

        fn visit_i64<E: Error>(self, number: i64) -> Result<u64, E> {
            u64::try_from(number).map_err(|_| E::custom("a time is not negative"))
        }

        fn visit_u64<E: Error>(self, number: u64) -> Result<u64, E> {
            Ok(number)
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<u64, E> {
            milliseconds(text).map_err(E::custom)
        }
    }
    input.deserialize_any(Time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_in_one_way_everywhere() {
        for (text, ms) in
            [("500ms", 500), ("30s", 30_000), ("2m", 120_000), ("1m30s", 90_000), ("1.5h", 5_400_000), ("0s", 0)]
        {
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)), "{text}");
            assert_eq!((seconds(text), milliseconds(text)), (Ok(Duration::from_millis(ms)), Ok(ms)), "{text}");
        }
        for wrong in ["", "s", "-1s", "1 s", "1y", "30s5", "1..5s", "1e3s", "99999999999999999999d"] {
            assert!(duration(wrong).is_err() && seconds(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_number_alone_is_in_the_unit_that_the_flag_always_had() {
        assert_eq!(seconds("10"), Ok(Duration::from_secs(10)));
        assert_eq!(number_of_seconds("0.001"), Ok(0.001));
        assert_eq!(milliseconds("7000"), Ok(7_000));
        assert!(duration("10").is_err() && some_seconds("0").is_err());
    }
}
