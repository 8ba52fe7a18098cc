//! Decodes requests, in protobuf and in JSON, in memory that their length bounds.
//!
//! Two bytes can encode an empty operation, which takes a hundred times as much once it is decoded. So a first pass, which allocates
//! nothing, counts the *parts* of a request: the entries of its lists, and in JSON also its members. A request with far more parts than
//! its length explains is refused before it is decoded.

use std::any::TypeId;
use std::fmt;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::etcdserverpb::TxnRequest;

/// How deeply transactions are counted within each other. prost refuses them from half of this on.
const DEPTH_MAX: usize = 100;
/// The fields of a transaction that hold operations, and the field of an operation that holds a transaction.
const OPERATIONS: [u32; 2] = [2, 3];
const INNER_TXN: u32 = 4;

/// How many parts a request may have.
#[derive(Clone, Copy, Debug)]
pub struct Allowance {
    /// However short it is.
    pub parts: usize,
    /// And one more for each so many bytes.
    pub bytes_per_part: usize,
}

/// Why a request was not decoded.
#[derive(Debug)]
pub enum Undecoded {
    /// It has more than so many parts.
    TooManyParts(usize),
    /// It is not what it should be, for this reason.
    Invalid(String),
}

impl Allowance {
    /// For requests that hold their data as texts or bytes.
    pub const USUAL: Self = Self { parts: 32_768, bytes_per_part: 64 };

    /// For JSON that may be a transaction with so many entries in each of its three lists.
    #[must_use]
    pub fn for_txn(ops_max: usize) -> Self {
        const PARTS_OF_ENTRY: usize = 8;
        Self { parts: Self::USUAL.parts.max(3 * PARTS_OF_ENTRY * ops_max), ..Self::USUAL }
    }

    /// Refuses JSON with too many parts. It need not be valid.
    ///
    /// # Errors
    /// [`Undecoded::TooManyParts`].
    pub fn check_json(self, json: &[u8]) -> Result<(), Undecoded> {
        let parts_max = self.parts_for(json);
        if json.len() <= parts_max {
            return Ok(());
        }
        let (mut parts, mut in_text, mut is_escaped) = (0, false, false);
        for byte in json {
            match byte {
                _ if is_escaped => is_escaped = false,
                b'\\' => is_escaped = in_text,
                b'"' => in_text = !in_text,
                b',' | b'[' | b'{' if !in_text => parts += 1,
                _ => {}
            }
        }
        if parts <= parts_max { Ok(()) } else { Err(Undecoded::TooManyParts(parts_max)) }
    }

    fn parts_for(self, request: &[u8]) -> usize {
        self.parts + request.len() / self.bytes_per_part
    }
}

/// Decodes a request in protobuf.
///
/// # Errors
/// See [`Undecoded`].
pub fn protobuf<M: Message + Default + 'static>(request: Bytes) -> Result<M, Undecoded> {
    let parts_max = Allowance::USUAL.parts_for(&request);
    if request.len() > parts_max {
        let is_txn = TypeId::of::<M>() == TypeId::of::<TxnRequest>();
        let mut parts = 0;
        count(&request, if is_txn { Nested::Txn } else { Nested::Nothing }, 0, &mut parts)?;
        if parts > parts_max {
            return Err(Undecoded::TooManyParts(parts_max));
        }
    }
    M::decode(request).map_err(invalid)
}

/// The only messages of a request that have lists below their own fields.
#[derive(Clone, Copy)]
enum Nested {
    Txn,
    Operation,
    Nothing,
}

/// Whatever cannot be counted is refused. prost would follow a length beyond the end of its message, and decode all that it finds there.
fn count(mut message: &[u8], nested: Nested, depth: usize, parts: &mut usize) -> Result<(), Undecoded> {
    while !message.is_empty() {
        let (field, wire_type) = decode_key(&mut message).map_err(invalid)?;
        *parts += usize::from(!matches!(nested, Nested::Operation));
        let inner = match (nested, wire_type) {
            (Nested::Txn, WireType::LengthDelimited) if OPERATIONS.contains(&field) => Nested::Operation,
            (Nested::Operation, WireType::LengthDelimited) if field == INNER_TXN => Nested::Txn,
            _ => {
                skip_field(wire_type, field, &mut message, DecodeContext::default()).map_err(invalid)?;
                continue;
            }
        };
        let length = usize::try_from(decode_varint(&mut message).map_err(invalid)?).unwrap_or(usize::MAX);
        let (content, rest) = message.split_at_checked(length).ok_or_else(|| invalid("buffer underflow"))?;
        if depth == 2 * DEPTH_MAX {
            return Err(invalid("recursion limit reached"));
        }
        count(content, inner, depth + 1, parts)?;
        message = rest;
    }
    Ok(())
}

/// Decodes a request in JSON. As in protobuf's JSON mapping, a null field counts as left out. Hardly any request has one, so null fields are
/// removed only when the JSON cannot be parsed with them.
///
/// # Errors
/// See [`Undecoded`].
pub fn json<M: DeserializeOwned>(request: &[u8], allowance: Allowance) -> Result<M, Undecoded> {
    allowance.check_json(request)?;
    let without_nulls = |error| {
        let mut value = serde_json::from_slice(request)?;
        if leave_out_nulls(&mut value) { M::deserialize(value) } else { Err(error) }
    };
    serde_json::from_slice(request).or_else(without_nulls).map_err(invalid)
}

/// Removes all fields that are null, and returns whether there were any. Recursion is bounded, because serde_json reads at most 128 levels.
fn leave_out_nulls(value: &mut Value) -> bool {
    let within = |found, value| leave_out_nulls(value) || found;
    match value {
        Value::Object(fields) => {
            let len = fields.len();
            fields.retain(|_, field| !field.is_null());
            let has_lost = fields.len() < len;
            fields.values_mut().fold(has_lost, within)
        }
        Value::Array(items) => items.iter_mut().fold(false, within),
        _ => false,
    }
}

fn invalid(why: impl fmt::Display) -> Undecoded {
    Undecoded::Invalid(why.to_string())
}

impl fmt::Display for Undecoded {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooManyParts(parts_max) => {
                write!(formatter, "it has more than {parts_max} members and items, so send it in parts")
            }
            Self::Invalid(why) => formatter.write_str(why),
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::encoding::encode_varint;

    use super::*;

    fn field(key: u8, length: usize, content: &[u8]) -> Vec<u8> {
        let mut bytes = vec![key];
        encode_varint(length as u64, &mut bytes);
        [&bytes, content].concat()
    }

    fn txn(bytes: Vec<u8>) -> Result<TxnRequest, Undecoded> {
        protobuf(bytes.into())
    }

    #[test]
    fn empty_operations_are_counted_at_any_depth() {
        let within = |inner: &[u8]| {
            let operation = field(0x22, inner.len(), inner);
            field(0x1a, operation.len(), &operation)
        };
        for (count, is_refused) in [(30_000, false), (40_000, true)] {
            let flat = b"\x12\x00".repeat(count);
            for bytes in [within(&within(&flat)), within(&flat), flat] {
                assert_eq!(matches!(txn(bytes), Err(Undecoded::TooManyParts(_))), is_refused);
            }
        }
    }

    #[test]
    fn a_length_beyond_its_message_hides_no_operations() {
        let hidden = b"\x12\x00".repeat(100_000);
        let operation = field(0x22, hidden.len(), b"");
        let refused = txn([field(0x12, operation.len(), &operation), hidden].concat());
        assert!(matches!(refused, Err(Undecoded::Invalid(why)) if why == "buffer underflow"));
    }

    #[test]
    fn what_a_text_holds_is_no_part() {
        let allowance = Allowance { parts: 3, bytes_per_part: 1_000 };
        assert!(allowance.check_json(br#"{"a": "\\", "b": "\",,,[[[{{{"}"#).is_ok());
        assert!(allowance.check_json(br#"{"a": "\\", "b": [0, 0]}"#).is_err());
    }
}
