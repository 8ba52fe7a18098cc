//! Times as people write them: `500ms`, `30s`, `1m30s`, `1.5h`. For fields with `#[serde(with = "duration")]`.
//!
//! A number without a unit is refused, because HAProxy would read it as milliseconds and nginx as seconds.

use std::fmt;
use std::time::Duration;

use serde::de::{Error, Visitor};
use serde::{Deserializer, Serializer};

/// The longest time. With this limit, adding a time to a clock reading cannot overflow.
pub const DURATION_MAX: Duration = Duration::from_secs(365 * 86_400);
/// The units with their milliseconds, in rising order.
const UNITS: [(&str, u32); 5] = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// Parses a time, and rounds it to milliseconds.
///
/// # Errors
/// When the text is no time, or more than [`DURATION_MAX`].
pub fn parse(text: &str) -> Result<Duration, String> {
    match milliseconds(text).map(|count| Duration::from_millis(count.round() as u64)) {
        Some(time) if time <= DURATION_MAX => Ok(time),
        Some(_) => Err(format!("{text:?} is too long: write at most 365d")),
        None => Err(format!("{text:?} is not a time like 500ms, 30s or 2m")),
    }
}

fn milliseconds(mut rest: &str) -> Option<f64> {
    let mut sum = 0.0;
    loop {
        let (count, unit) = rest.split_at(rest.find(|sign: char| !sign.is_ascii_digit() && sign != '.')?);
        let (name, unit_ms) = UNITS.iter().find(|(name, _)| unit.starts_with(name))?;
        sum += count.parse::<f64>().ok()? * f64::from(*unit_ms);
        rest = &unit[name.len()..];
        if rest.is_empty() {
            return Some(sum);
        }
    }
}

/// Writes a time in the largest unit that keeps it whole.
pub fn format(time: Duration) -> String {
    let ms = time.as_millis();
    let whole = UNITS.into_iter().rfind(|(_, unit_ms)| ms > 0 && ms.is_multiple_of(u128::from(*unit_ms)));
    let (name, unit_ms) = whole.unwrap_or(UNITS[1]);
    format!("{}{name}", ms / u128::from(unit_ms))
}

/// Writes a field.
///
/// # Errors
/// Those of the output.
pub fn serialize<S: Serializer>(time: &Duration, output: S) -> Result<S::Ok, S::Error> {
    output.serialize_str(&format(*time))
}

/// Reads a field.
///
/// # Errors
/// When the value is no time.
pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Duration, D::Error> {
    struct Time;
    impl Visitor<'_> for Time {
        type Value = Duration;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a time with its unit in quotes, like \"500ms\" or \"30s\"")
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<Duration, E> {
            parse(text).map_err(E::custom)
        }
    }
    input.deserialize_str(Time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_written_so_that_it_reads_back_the_same() {
        for (text, written) in [("500ms", "500ms"), ("1m30s", "90s"), ("1.5h", "90m"), ("0ms", "0s"), ("24h", "1d")] {
            assert_eq!(parse(text).map(format).as_deref(), Ok(written));
            assert_eq!(parse(text), parse(written));
        }
        for wrong in ["", "5", "s", "-1s", "1 s", "1y", "30s5", "366d", "99999999999999999999999d"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
