//! `$encodeUrl` and its relatives, which are JavaScript's `encodeURI` and its relatives.
//!
//! Source: ECMA-262, "URI Handling Functions".

use jsonata_core::value::JValue;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::standard::Native;

/// What separates the parts of a URL. The functions for whole URLs neither encode nor decode these.
const SEPARATORS: &[u8] = b";/?:@&=+$,#";
static IN_COMPONENT: AsciiSet = without(NON_ALPHANUMERIC, b"-_.!~*'()");
static IN_URL: AsciiSet = without(&IN_COMPONENT, SEPARATORS);

pub(crate) const NATIVES: [(&str, Native); 4] = [
    ("__encode_url", |arguments| Ok(encode(arguments, &IN_URL))),
    ("__encode_component", |arguments| Ok(encode(arguments, &IN_COMPONENT))),
    ("__decode_url", |arguments| decode(arguments, SEPARATORS)),
    ("__decode_component", |arguments| decode(arguments, b"")),
];

const fn without(set: &AsciiSet, bytes: &[u8]) -> AsciiSet {
    match bytes {
        [] => set.union(AsciiSet::EMPTY),
        [first, rest @ ..] => without(&set.remove(*first), rest),
    }
}

fn encode(arguments: &[JValue], encoded: &'static AsciiSet) -> JValue {
    let [JValue::String(text)] = arguments else { return JValue::Undefined };
    utf8_percent_encode(text, encoded).to_string().into()
}

fn decode(arguments: &[JValue], kept: &[u8]) -> Result<JValue, String> {
    let [JValue::String(text)] = arguments else { return Ok(JValue::Undefined) };
    let malformed = || format!("D3140: Malformed URL: {text:?}");
    let (mut bytes, mut rest) = (Vec::new(), &**text);
    while let Some(at) = rest.find('%') {
        let escape = rest.get(at..at + 3).ok_or_else(malformed)?;
        bytes.extend(&rest.as_bytes()[..at]);
        match percent_decode_str(escape).collect::<Vec<_>>()[..] {
            [byte] if kept.contains(&byte) => bytes.extend(escape.bytes()),
            [byte] => bytes.push(byte),
            _ => return Err(malformed()),
        }
        rest = &rest[at + 3..];
    }
    bytes.extend(rest.bytes());
    String::from_utf8(bytes).map(JValue::from).map_err(|_| malformed())
}
