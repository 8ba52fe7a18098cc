//! A span that has ended, and the request of OTLP that carries some. The numbers are those of the fields in OTLP's messages.

use std::time::Duration;

use prost::encoding::{bytes, fixed64, int32, int64, string};

use crate::Context;

/// The code of a `Status` that is an error.
const STATUS_ERROR: i32 = 2;

/// What a span stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Work within the service.
    Internal = 1,
    /// A request that the service answers.
    Server = 2,
    /// A request that it makes.
    Client = 3,
}

/// The value of an attribute.
#[derive(Clone, Debug)]
pub enum Attribute {
    /// A text.
    Text(String),
    /// A number.
    Number(i64),
}

/// A span that has ended.
#[derive(Clone, Debug)]
pub struct Span {
    /// Its trace and its own id.
    pub context: Context,
    /// The id of its parent, or 0.
    pub parent: u64,
    /// What it is listed as.
    pub name: String,
    /// What it stands for.
    pub kind: Kind,
    /// When it began, since 1970.
    pub began: Duration,
    /// When it ended.
    pub ended: Duration,
    /// What else is known of it.
    pub attributes: Vec<(&'static str, Attribute)>,
    /// Why it has failed.
    pub error: Option<String>,
}

/// An `ExportTraceServiceRequest`.
pub(crate) fn request(resource: &[(String, String)], spans: &[Span]) -> Vec<u8> {
    let mut request = Vec::new();
    nest(1, &mut request, |resource_spans| {
        nest(1, resource_spans, |out| {
            resource.iter().for_each(|(name, value)| attribute(1, name, &Attribute::Text(value.clone()), out));
        });
        nest(2, resource_spans, |scope_spans| {
            nest(1, scope_spans, |scope| {
                string::encode(1, &"quorate".to_owned(), scope);
                string::encode(2, &env!("CARGO_PKG_VERSION").to_owned(), scope);
            });
            spans.iter().for_each(|span| nest(2, scope_spans, |out| span.encode(out)));
        });
    });
    request
}

impl Span {
    fn encode(&self, out: &mut Vec<u8>) {
        bytes::encode(1, &self.context.trace.to_be_bytes().to_vec(), out);
        bytes::encode(2, &self.context.span.to_be_bytes().to_vec(), out);
        if self.parent != 0 {
            bytes::encode(4, &self.parent.to_be_bytes().to_vec(), out);
        }
        string::encode(5, &self.name, out);
        int32::encode(6, &(self.kind as i32), out);
        fixed64::encode(7, &(self.began.as_nanos() as u64), out);
        fixed64::encode(8, &(self.ended.as_nanos() as u64), out);
        self.attributes.iter().for_each(|(name, value)| attribute(9, name, value, out));
        if let Some(error) = &self.error {
            nest(15, out, |status| {
                string::encode(2, error, status);
                int32::encode(3, &STATUS_ERROR, status);
            });
        }
    }
}

/// A `KeyValue`.
fn attribute(field: u32, name: &str, value: &Attribute, out: &mut Vec<u8>) {
    nest(field, out, |pair| {
        string::encode(1, &name.to_owned(), pair);
        nest(2, pair, |any| match value {
            Attribute::Text(text) => string::encode(1, text, any),
            Attribute::Number(number) => int64::encode(3, number, any),
        });
    });
}

/// A field that is a message.
fn nest(field: u32, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let mut message = Vec::new();
    write(&mut message);
    bytes::encode(field, &message, out);
}
