//! The settings of compression.

use schemars::JsonSchema;
use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::text::{is_default, is_token, words};

const TYPES_MAX: usize = 100;

/// Whether responses are compressed: `true`, `false`, or a table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Compress {
    /// They are not, whatever other rules of the request say.
    Off,
    /// They are.
    On(Compression),
}

/// Which responses are compressed, and how.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Compression {
    /// The encodings, best first. Default: zstd, br, gzip.
    #[serde(skip_serializing_if = "is_default")]
    pub encodings: Option<Vec<Encoding>>,
    /// The media types, like `application/json`, `text/*` or `*+xml`. Default: the usual ones that are not compressed already.
    #[serde(skip_serializing_if = "is_default")]
    pub types: Option<Vec<String>>,
    /// A response that declares fewer bytes stays as it is. Default: 1,024.
    #[serde(skip_serializing_if = "is_default")]
    pub bytes_min: Option<u64>,
}

/// A content coding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Encoding {
    /// Zstandard (RFC 8878).
    Zstd,
    /// Brotli (RFC 7932).
    Brotli,
    /// gzip (RFC 1952).
    Gzip,
}
words!(Encoding { Zstd = "zstd", Brotli = "br", Gzip = "gzip" });

impl Compress {
    pub(crate) fn check(&self) -> Result<(), String> {
        let Self::On(Compression { encodings, types, .. }) = self else { return Ok(()) };
        if encodings.as_ref().is_some_and(Vec::is_empty) || types.as_ref().is_some_and(Vec::is_empty) {
            return Err(
                "compress: an empty list compresses nothing: leave it out, or write compress = false".to_owned()
            );
        }
        let types = types.as_deref().unwrap_or_default();
        if types.len() > TYPES_MAX {
            return Err(format!("compress: there are too many types: at most {TYPES_MAX} are allowed"));
        }
        match types.iter().find(|pattern| !is_type_pattern(pattern)) {
            Some(wrong) => Err(format!("compress: {wrong:?} is not a type like application/json, text/*, *+xml or *")),
            None => Ok(()),
        }
    }
}

fn is_type_pattern(pattern: &str) -> bool {
    let is_name = |text: &str| is_token(text) && !text.contains('*');
    match pattern.split_once('/') {
        Some((kind, subtype)) => is_name(kind) && (subtype == "*" || is_name(subtype)),
        None => pattern == "*" || pattern.strip_prefix("*+").is_some_and(is_name),
    }
}

quorate_schema::written_as!(Compress, quorate_schema::Either<bool, Compression>);

impl Serialize for Compress {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::On(compression) if !is_default(compression) => compression.serialize(output),
            _ => output.serialize_bool(*self != Self::Off),
        }
    }
}

impl<'de> Deserialize<'de> for Compress {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        struct SwitchOrTable;
        impl<'de> Visitor<'de> for SwitchOrTable {
            type Value = Compress;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("true, false, or a table like { encodings = [\"gzip\"] }")
            }

            fn visit_bool<E>(self, is_on: bool) -> Result<Compress, E> {
                Ok(if is_on { Compress::On(Compression::default()) } else { Compress::Off })
            }

            fn visit_map<A: MapAccess<'de>>(self, table: A) -> Result<Compress, A::Error> {
                Compression::deserialize(MapAccessDeserializer::new(table)).map(Compress::On)
            }
        }
        input.deserialize_any(SwitchOrTable)
    }
}
