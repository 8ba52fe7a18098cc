//! Durations as people write them, in flags, files and JSON: `500ms`, `30s`, `1m30s`, `1.5h`.
//!
//! The notation is Go's, which etcd accepts, with `d` for days. Places differ only in what a number without a unit means:
//!
//! | read with | `30` is | where |
//! | --- | --- | --- |
//! | [`parse`] | refused | flags that always had a unit, scenarios |
//! | [`seconds`], [`some_seconds`], [`number_of_seconds`] | 30 s | flags such as `--timeout` |
//! | [`milliseconds`], [`in_milliseconds`] | 30 ms | flags and keys whose names end in `ms` |
//! | [`stored`] | refused: HAProxy would read milliseconds, and nginx seconds | services and settings of the proxy |
//!
//! Errors are sentences for the user, in the form that clap and serde take.

use std::fmt;
use std::time::Duration;

use serde::Deserializer;
use serde::de::{Error, Visitor};

const SECOND_NS: u128 = 1_000_000_000;
/// The units with their nanoseconds, the largest first.
const UNITS: [(&str, u128); 9] = [
    ("d", 86_400 * SECOND_NS),
    ("h", 3_600 * SECOND_NS),
    ("m", 60 * SECOND_NS),
    ("s", SECOND_NS),
    ("ms", 1_000_000),
    ("us", 1_000),
    ("\u{b5}s", 1_000),  // the micro sign
    ("\u{3bc}s", 1_000), // the Greek letter
    ("ns", 1),
];

/// Parses a duration with its unit.
///
/// # Errors
/// When the text is no such duration.
pub fn parse(text: &str) -> Result<Duration, String> {
    let nanoseconds = nanoseconds(text).filter(|count| *count <= Duration::MAX.as_nanos());
    nanoseconds.map(Duration::from_nanos_u128).ok_or_else(|| format!("`{text}` is not a time like 500ms, 30s or 2m"))
}

/// Parses a duration, or a plain number of seconds.
///
/// # Errors
/// When the text is neither.
pub fn seconds(text: &str) -> Result<Duration, String> {
    parse_or_count(text, "s")
}

/// Parses a duration or a plain number of seconds, which must not be 0.
///
/// # Errors
/// When the text is neither, or 0.
pub fn some_seconds(text: &str) -> Result<Duration, String> {
    let time = seconds(text)?;
    if time.is_zero() { Err("it must be more than 0".to_owned()) } else { Ok(time) }
}

/// Parses a duration or a plain number of seconds, and returns the number of seconds.
///
/// # Errors
/// When the text is neither.
pub fn number_of_seconds(text: &str) -> Result<f64, String> {
    seconds(text).map(|time| time.as_secs_f64())
}

/// Parses a duration or a plain number of milliseconds, and returns the number of whole milliseconds.
///
/// # Errors
/// When the text is neither.
pub fn milliseconds(text: &str) -> Result<u64, String> {
    let time = parse_or_count(text, "ms")?;
    Ok(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

/// Reads a configuration key that is a number of milliseconds, or a duration in quotes.
///
/// # Errors
/// When the value is neither.
pub fn in_milliseconds<'de, D: Deserializer<'de>>(input: D) -> Result<u64, D::Error> {
    struct Milliseconds;
    impl Visitor<'_> for Milliseconds {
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
    input.deserialize_any(Milliseconds)
}

/// Writes a duration exactly, in the largest unit that keeps it whole: `90s`, `1d`.
#[must_use]
pub fn format(time: Duration) -> String {
    format_in(&UNITS, time)
}

/// Like [`format()`], but without days, which etcd's notation lacks: `24h`.
#[must_use]
pub fn format_without_days(time: Duration) -> String {
    format_in(&UNITS[1..], time)
}

/// Writes a measured duration for people, in its two largest units: `2.5s`, `42s`, `3h12m`.
#[must_use]
pub fn approximate(time: Duration) -> String {
    let seconds = time.as_secs();
    match seconds {
        0..10 => format!("{:.1}s", time.as_secs_f64()),
        10..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m{}s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{}h{}m", seconds / 3_600, seconds / 60 % 60),
        _ => format!("{}d{}h", seconds / 86_400, seconds / 3_600 % 24),
    }
}

/// Durations that are kept as text, for fields with `#[serde(with = "duration::stored")]`. They are whole milliseconds, because
/// nodes and proxies of earlier releases read no smaller unit.
pub mod stored {
    use std::fmt;
    use std::time::Duration;

    use serde::de::{Error, Visitor};
    use serde::{Deserializer, Serializer};

    /// With this limit, adding a duration to a clock reading cannot overflow.
    const DAYS_MAX: u64 = 365;

    /// Parses a duration with its unit, and rounds it to milliseconds.
    ///
    /// # Errors
    /// When the text is no duration, or more than a year.
    pub fn parse(text: &str) -> Result<Duration, String> {
        let rounded_ms = (super::parse(text)?.as_micros() + 500) / 1_000;
        match u64::try_from(rounded_ms) {
            Ok(ms) if ms <= DAYS_MAX * 86_400_000 => Ok(Duration::from_millis(ms)),
            _ => Err(format!("{text:?} is too long: write at most {DAYS_MAX}d")),
        }
    }

    /// Writes a field.
    ///
    /// # Errors
    /// Those of the output.
    pub fn serialize<S: Serializer>(time: &Duration, output: S) -> Result<S::Ok, S::Error> {
        let whole = Duration::new(time.as_secs(), time.subsec_millis() * 1_000_000);
        output.serialize_str(&super::format(whole))
    }

    /// Reads a field.
    ///
    /// # Errors
    /// When the value is no duration.
    pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Duration, D::Error> {
        struct Text;
        impl Visitor<'_> for Text {
            type Value = Duration;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a time with its unit in quotes, like \"500ms\" or \"30s\"")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Duration, E> {
                parse(text).map_err(E::custom)
            }
        }
        input.deserialize_str(Text)
    }
}

fn parse_or_count(text: &str, unit: &str) -> Result<Duration, String> {
    let is_number = !text.is_empty() && text.chars().all(is_of_number);
    if is_number { parse(&format!("{text}{unit}")) } else { parse(text) }
}

fn nanoseconds(text: &str) -> Option<u128> {
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    let mut sum = 0_u128;
    loop {
        let (number, after) = rest.split_at(rest.find(|sign| !is_of_number(sign))?);
        let (unit, after) = after.split_at(after.find(is_of_number).unwrap_or(after.len()));
        let (_, unit_ns) = UNITS.iter().find(|(name, _)| *name == unit)?;
        sum = sum.checked_add(scaled(number, *unit_ns)?)?;
        if after.is_empty() {
            return Some(sum);
        }
        rest = after;
    }
}

/// Multiplies a decimal number. Only its fraction passes through a float, which would lose the last digits of a large number.
fn scaled(number: &str, unit_ns: u128) -> Option<u128> {
    let (whole, fraction) = number.split_at(number.find('.').unwrap_or(number.len()));
    if whole.is_empty() && fraction.len() <= 1 {
        return None;
    }
    let whole: u128 = format!("0{whole}").parse().ok()?;
    let fraction: f64 = format!("0{fraction}").parse().ok()?;
    whole.checked_mul(unit_ns)?.checked_add((fraction * unit_ns as f64).round() as u128)
}

fn is_of_number(sign: char) -> bool {
    sign.is_ascii_digit() || sign == '.'
}

fn format_in(units: &[(&str, u128)], time: Duration) -> String {
    let ns = time.as_nanos();
    match units.iter().find(|(_, unit_ns)| ns > 0 && ns.is_multiple_of(*unit_ns)) {
        Some((name, unit_ns)) => format!("{}{name}", ns / unit_ns),
        None => "0s".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    #[test]
    fn times_are_written_in_one_way_everywhere() {
        for (text, ms) in [
            ("500ms", 500),
            ("30s", 30_000),
            ("2m", 120_000),
            ("1m30s", 90_000),
            ("1.5h", 5_400_000),
            ("0s", 0),
            (".5s", 500),
            ("+1.s", 1_000),
            ("1ms1d", 86_400_001),
            ("1000us1000\u{b5}s1000\u{3bc}s1000000ns", 4),
        ] {
            let time = Ok(Duration::from_millis(ms));
            assert_eq!([parse(text), seconds(text), stored::parse(text)], [time.clone(), time.clone(), time], "{text}");
            assert_eq!(milliseconds(text), Ok(ms), "{text}");
        }
        for wrong in ["", "s", ".s", "+", "-1s", "1 s", "1y", "30s5", "1..5s", "1e3s", "99999999999999999999d"] {
            assert!(parse(wrong).is_err() && seconds(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_number_alone_is_in_the_unit_that_the_flag_always_had() {
        assert_eq!(seconds("10"), Ok(Duration::from_secs(10)));
        assert_eq!(number_of_seconds("0.001"), Ok(0.001));
        assert_eq!(milliseconds("7000"), Ok(7_000));
        assert!(parse("10").is_err() && some_seconds("0").is_err());
    }

    #[test]
    fn a_time_is_written_so_that_it_reads_back_the_same() {
        let texts = [("500ms", "500ms"), ("1m30s", "90s"), ("1.5h", "90m"), ("0ms", "0s"), ("24h", "1d")];
        for (text, written) in texts.into_iter().chain([("1.5ms", "2ms"), ("1.4ms", "1ms")]) {
            assert_eq!(stored::parse(text).map(format).as_deref(), Ok(written));
            assert_eq!(stored::parse(text), stored::parse(written));
        }
        for wrong in ["", "5", "s", "-1s", "1 s", "1y", "30s5", "366d", "99999999999999999999999d"] {
            assert!(stored::parse(wrong).is_err(), "{wrong}");
        }
        assert_eq!(format_without_days(Duration::from_secs(86_400)), "24h");
    }

    #[test]
    fn every_duration_survives_being_written_and_read() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        for _ in 0..20_000 {
            let (_, unit_ns) = UNITS[random.random_range(0..UNITS.len())];
            let count = random.random::<u64>() >> random.random_range(0..64_u32);
            let time = Duration::from_nanos_u128((u128::from(count) * unit_ns).min(Duration::MAX.as_nanos()));
            assert_eq!(parse(&format(time)), Ok(time));
            assert_eq!(parse(&format_without_days(time)), Ok(time));
            assert_eq!(milliseconds(&count.to_string()), Ok(count));
            let rough = parse(&approximate(time)).expect("it has the same notation");
            assert!(rough.abs_diff(time) <= (time / 10).max(Duration::from_millis(50)), "{time:?}");
        }
    }
}
