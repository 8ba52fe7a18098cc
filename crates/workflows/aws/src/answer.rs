//! The result of a call: the members that the operation's model has, from the headers and the body of the answer.
//!
//! Members that the model lacks are left out, as in AWS's SDKs. A value that does not fit its shape is kept as it came: the request has
//! had its effect, and an error would only hide that.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderMap, Response};
use quorate_states_language::json;
use serde_json::{Map, Value, json};

use crate::datum::{BASE64, number};
use crate::error::{request_id, request_id_in};
use crate::table::{Member, Operation, Place, Protocol, Shape};
use crate::timestamp::{TimeFormat, Timestamp};
use crate::xml::Element;
use crate::{Error, Names, Refusal};

/// How the SDK spells the headers whose words do not just begin with a capital. Others that begin with `x-amz` are in lower case.
const SPELLINGS: [&str; 8] = [
    "ETag",
    "X-Amz-Executed-Version",
    "X-Amz-Function-Error",
    "X-Amz-Log-Result",
    "X-Amzn-Trace-Id",
    "x-amzn-ErrorType",
    "x-amzn-Remapped-Content-Length",
    "x-amzn-RequestId",
];

/// What a service has answered to a call that succeeded.
#[derive(Clone, Debug)]
pub struct Answer {
    /// An object.
    pub result: Value,
    /// The status of the answer.
    pub status: u16,
    /// The headers of the answer.
    pub headers: HeaderMap,
    /// The service's id of the request.
    pub request_id: Option<String>,
}

impl Answer {
    /// The result with the members of [`metadata`].
    #[must_use]
    pub fn with_metadata(mut self) -> Value {
        if let Some(members) = self.result.as_object_mut() {
            members.extend(metadata(self.status, &self.headers));
            members.insert("SdkResponseMetadata".to_owned(), json!({ "RequestId": self.request_id }));
        }
        self.result
    }
}

/// `SdkHttpMetadata` and `SdkResponseMetadata`, which the results of optimized integrations have.
#[must_use]
pub fn metadata(status: u16, headers: &HeaderMap) -> Map<String, Value> {
    let (mut all, mut last) = (Map::new(), Map::new());
    for name in headers.keys() {
        let texts: Vec<_> = headers.get_all(name).iter().map(|text| String::from_utf8_lossy(text.as_bytes())).collect();
        last.insert(spelled(name.as_str()), json!(texts.last()));
        all.insert(spelled(name.as_str()), json!(texts));
    }
    let http = json!({ "AllHttpHeaders": all, "HttpHeaders": last, "HttpStatusCode": status });
    let response = json!({ "RequestId": request_id(headers) });
    Map::from_iter([("SdkHttpMetadata".to_owned(), http), ("SdkResponseMetadata".to_owned(), response)])
}

/// A header's name as AWS sends it. Definitions select headers by that spelling, which hyper does not keep.
fn spelled(header: &str) -> String {
    if let Some(known) = SPELLINGS.iter().find(|known| known.eq_ignore_ascii_case(header)) {
        return (*known).to_owned();
    }
    let mut spelled = header.to_owned();
    if !header.starts_with("x-amz") {
        for start in header.match_indices('-').map(|(at, _)| at + 1).chain([0]) {
            if let Some(first) = spelled.get_mut(start..=start) {
                first.make_ascii_uppercase();
            }
        }
    }
    spelled
}

pub(crate) fn read(operation: Operation, names: Names, answer: Response<Bytes>) -> Result<Answer, Error> {
    let refused = || Error::Refused(Box::new(Refusal::read(&answer, Some(operation))));
    if !answer.status().is_success() {
        return Err(refused());
    }
    let unreadable = |why: String| Error::Broken(format!("the answer to {operation:?} cannot be read: {why}"));
    let (reader, members, body) = (Reader { operation, names }, operation.outputs(), answer.body());
    let mut request_id = request_id(answer.headers());
    let payload = members.iter().find(|member| member.place == Place::Payload);
    let is_raw = |member: &Member| matches!(operation.shape(member), Shape::String | Shape::Blob | Shape::Stream);
    let mut result = match payload {
        Some(member) if is_raw(member) => reader.only(member, Some(bytes(body))),
        _ if body.trim_ascii().is_empty() => Map::new(),
        _ if matches!(operation.model.protocol, Protocol::Json | Protocol::RestJson) => {
            let value = json::parse(&String::from_utf8_lossy(body)).map_err(unreadable)?;
            match payload {
                Some(member) => reader.only(member, reader.json(member, value)),
                None => reader.json_structure(members, value),
            }
        }
        _ => {
            let root = Element::parse(body).map_err(unreadable)?;
            request_id = request_id.or_else(|| request_id_in(&root));
            let wrapped = operation.action.wrapper.as_ref().and_then(|wrapper| root.child(wrapper));
            match (payload, members) {
                // S3 sends the status of a long copy or upload before it knows the outcome.
                _ if root.name == "Error" => return Err(refused()),
                _ if root.name.eq_ignore_ascii_case("html") => return Err(unreadable("it is a web page".to_owned())),
                (Some(member), _) => reader.only(member, Some(reader.xml(member, &root))),
                // `GetBucketLocation` has nothing around its member.
                (None, [member]) if is_raw(member) && member.wire_name() == root.name => {
                    reader.only(member, Some(reader.xml(member, &root)))
                }
                (None, _) => reader.xml_structure(members, wrapped.unwrap_or(&root)),
            }
        }
    };
    for member in members {
        result.extend(reader.only(member, reader.outside_body(member, &answer)));
    }
    let (head, _) = answer.into_parts();
    Ok(Answer { result: reader.object(result), status: head.status.as_u16(), headers: head.headers, request_id })
}

struct Reader {
    operation: Operation,
    names: Names,
}

impl Reader {
    fn outside_body(&self, member: &Member, answer: &Response<Bytes>) -> Option<Value> {
        let headers = answer.headers();
        match (member.place, self.operation.shape(member)) {
            (Place::Status, _) => Some(answer.status().as_u16().into()),
            (Place::Headers, _) => {
                let prefix = member.wire_name().to_ascii_lowercase();
                let entries = headers.iter().filter_map(|(name, text)| {
                    Some((name.as_str().strip_prefix(&prefix)?, String::from_utf8_lossy(text.as_bytes())))
                });
                Some(entries.collect())
            }
            (Place::Header, shape) => {
                let text = String::from_utf8_lossy(headers.get(member.wire_name())?.as_bytes());
                Some(match shape {
                    Shape::List(item) => text.split(',').map(|text| self.scalar(item, text.trim())).collect(),
                    _ if member.is_json => decoded(&text).into(),
                    _ => self.scalar(member, &text),
                })
            }
            _ => None,
        }
    }

    fn json_structure(&self, members: &[Member], mut value: Value) -> Map<String, Value> {
        let mut result = Map::new();
        for member in members.iter().filter(|member| member.place == Place::Body) {
            let given = value.get_mut(member.wire_name()).map(Value::take);
            result.extend(self.only(member, given.and_then(|given| self.json(member, given))));
        }
        result
    }

    fn json(&self, member: &Member, value: Value) -> Option<Value> {
        Some(match (self.operation.shape(member), value) {
            (_, Value::Null) => return None,
            (Shape::Structure(members), value @ Value::Object(_)) => self.object(self.json_structure(members, value)),
            (Shape::List(item), Value::Array(items)) => items.into_iter().map(|value| self.json(item, value)).collect(),
            (Shape::Map(pair), Value::Object(entries)) => {
                entries.into_iter().map(|(key, value)| (key, self.json(&pair[1], value))).collect()
            }
            (Shape::Timestamp, Value::Number(seconds)) => self.scalar(member, &seconds.to_string()),
            (Shape::Timestamp | Shape::Blob | Shape::Stream, Value::String(text)) => self.scalar(member, &text),
            (_, value) => value,
        })
    }

    fn xml_structure(&self, members: &[Member], element: &Element<'_>) -> Map<String, Value> {
        let mut result = Map::new();
        for member in members {
            let name = member.wire_name();
            let mut named = element.children.iter().filter(|child| child.name == name).peekable();
            let value = match (member.place, self.operation.shape(member)) {
                (Place::Attribute, _) => {
                    let attribute = element.attributes.iter().find(|(other, _)| name.rsplit(':').next() == Some(other));
                    attribute.map(|(_, text)| self.scalar(member, text))
                }
                (Place::Body, _) if named.peek().is_none() => None,
                (Place::Body, Shape::List(item)) if member.is_flat => {
                    Some(named.map(|it| self.xml(item, it)).collect())
                }
                (Place::Body, Shape::Map(pair)) if member.is_flat => Some(self.xml_map(pair, &mut named)),
                (Place::Body, _) => named.next().map(|child| self.xml(member, child)),
                _ => None,
            };
            result.extend(self.only(member, value));
        }
        result
    }

    fn xml(&self, member: &Member, element: &Element<'_>) -> Value {
        match self.operation.shape(member) {
            Shape::Structure(members) => self.object(self.xml_structure(members, element)),
            Shape::List(item) => element.children.iter().map(|child| self.xml(item, child)).collect(),
            Shape::Map(pair) => self.xml_map(pair, &mut element.children.iter()),
            _ => self.scalar(member, &element.text),
        }
    }

    fn xml_map(&self, [key, value]: &[Member; 2], entries: &mut dyn Iterator<Item = &Element<'_>>) -> Value {
        let pairs = entries.filter_map(|entry| entry.child(key.wire_name()).zip(entry.child(value.wire_name())));
        pairs.map(|(name, element)| (name.text.as_str(), self.xml(value, element))).collect()
    }

    fn scalar(&self, member: &Member, text: &str) -> Value {
        let value = match self.operation.shape(member) {
            Shape::Integer | Shape::Float => number(text).map(Value::Number),
            Shape::Boolean => text.trim().to_ascii_lowercase().parse().ok().map(Value::Bool),
            Shape::Timestamp => Timestamp::parse(text.trim()).map(|time| match self.names {
                Names::Sdk => time.text(TimeFormat::Iso).into(),
                Names::Wire | Names::Pascal => time.milliseconds().into(),
            }),
            // Keys and signatures are known to be no text, and definitions rely on their plain base64.
            Shape::Blob if self.names == Names::Sdk && self.operation.model.signing_name == "kms" => {
                Some(decoded(text).into())
            }
            Shape::Blob | Shape::Stream if self.names == Names::Sdk => STANDARD.decode(text).ok().map(|it| bytes(&it)),
            _ => None,
        };
        value.unwrap_or_else(|| text.into())
    }

    /// An object with at most this member.
    fn only(&self, member: &Member, value: Option<Value>) -> Map<String, Value> {
        value.map(|value| (member.spelled(self.names).into_owned(), value)).into_iter().collect()
    }

    /// AWS prints the members of a structure in the order of their names.
    fn object(&self, mut members: Map<String, Value>) -> Value {
        if self.names != Names::Wire {
            members.sort_keys();
        }
        members.into()
    }
}

/// The text of some bytes. Those that are no text get a form that no text has, so that a later task can send the same bytes.
fn bytes(bytes: &[u8]) -> Value {
    str::from_utf8(bytes).map_or_else(|_| json!({BASE64: STANDARD.encode(bytes)}), Value::from)
}

/// The text that base64 stands for. Bytes that are no text stay in base64, so that none is lost.
fn decoded(base64: &str) -> String {
    let text = STANDARD.decode(base64).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    text.unwrap_or_else(|| base64.to_owned())
}
