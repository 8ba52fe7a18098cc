//! The limit on the body of a request.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The largest first, so that a size is written in the largest unit that divides it.
const UNITS: [(&str, u64); 7] = [
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("kB", 1_000),
    ("B", 1),
];

/// How large the body of a request may be.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, JsonSchema)]
#[serde(try_from = "Written", into = "Written")]
pub enum BodyLimit {
    /// `"10MiB"`, or a number of bytes.
    Bytes(u64),
    /// `false`, with which a route lifts the limit of its service.
    Unlimited,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "write a size like \"10MiB\", or false for no limit")]
#[schemars(inline)]
enum Written {
    Text(String),
    Number(u64),
    Flag(bool),
}

impl TryFrom<Written> for BodyLimit {
    type Error = &'static str;

    fn try_from(written: Written) -> Result<Self, Self::Error> {
        let bytes = match written {
            Written::Flag(false) => return Ok(Self::Unlimited),
            // To nginx it means no limit.
            Written::Number(0) => return Err("0 is unclear: write false for no limit, or \"0B\" to allow no body"),
            Written::Number(bytes) => Some(bytes),
            Written::Text(text) => read_size(&text),
            Written::Flag(true) => None,
        };
        bytes.map(Self::Bytes).ok_or("write a whole number with B, kB, KiB, MB, MiB, GB or GiB, or false for no limit")
    }
}

impl From<BodyLimit> for Written {
    fn from(limit: BodyLimit) -> Self {
        let BodyLimit::Bytes(bytes) = limit else { return Self::Flag(false) };
        let fits = |(_, size): &(&str, u64)| bytes >= *size && bytes.is_multiple_of(*size);
        let (unit, size) = UNITS.into_iter().find(fits).unwrap_or(("B", 1));
        Self::Text(format!("{}{unit}", bytes / size))
    }
}

fn read_size(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|letter: char| !letter.is_ascii_digit())?);
    let (_, size) = UNITS.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(unit.trim_start()))?;
    number.parse::<u64>().ok()?.checked_mul(size)
}
