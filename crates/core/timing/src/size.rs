//! Numbers of bytes as people write them: `1048576`, `512MiB`, `1.5 GB`, `8Gi`.

use std::fmt;

use serde::de::{Deserializer, Error, Visitor};

/// Parses a size. `KiB` and `Ki` count in steps of 1,024, and `kB` in steps of 1,000. A bare `G` is refused, since programs differ on it.
///
/// # Errors
/// When the text is none, or too large.
pub fn parse(text: &str) -> Result<u64, String> {
    let wrong = || format!("`{text}` is no number of bytes: write it like 8589934592, 8GiB or 500MB");
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let unit = unit.trim().to_ascii_lowercase();
    let factor = match unit.as_bytes() {
        [] | [b'b'] => 1,
        [prefix, rest @ ..] => {
            let power = b"kmgt".iter().zip(1..).find(|(known, _)| *known == prefix).ok_or_else(wrong)?.1;
            match rest {
                b"i" | b"ib" => 1_024_u128.pow(power),
                b"b" => 1_000_u128.pow(power),
                _ => return Err(wrong()),
            }
        }
    };
    let (whole, fraction) = number.split_once('.').filter(|_| factor > 1).unwrap_or((number, ""));
    let digits: u64 = format!("{whole}{fraction}").parse().map_err(|_| wrong())?;
    let scale = u32::try_from(fraction.len()).ok().and_then(|length| 10_u128.checked_pow(length)).ok_or_else(wrong)?;
    u64::try_from(u128::from(digits) * factor / scale).map_err(|_| wrong())
}

/// Reads a setting that is a number of bytes, or a text that [`parse`] takes.
///
/// # Errors
/// When it is neither.
pub fn in_bytes<'de, D: Deserializer<'de>, T: From<u64>>(input: D) -> Result<T, D::Error> {
    struct Bytes;
    impl Visitor<'_> for Bytes {
        type Value = u64;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a number of bytes, or a size like \"8GiB\"")
        }

        fn visit_i64<E: Error>(self, number: i64) -> Result<u64, E> {
            u64::try_from(number).map_err(|_| E::custom("a size is not negative"))
        }

        fn visit_u64<E: Error>(self, number: u64) -> Result<u64, E> {
            Ok(number)
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<u64, E> {
            parse(text).map_err(E::custom)
        }
    }
    input.deserialize_any(Bytes).map(T::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_a_binary_or_a_decimal_unit_or_none() {
        for (text, bytes) in [("0", 0), ("17 B", 17), ("1GiB", 1 << 30), ("8Gi", 8 << 30), ("1.5 kb", 1_500)] {
            assert_eq!(parse(text), Ok(bytes), "{text}");
        }
        for text in ["", "GiB", "1G", "-1", "1.5", "1..5MB", "1 bit", "99999999TiB"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
