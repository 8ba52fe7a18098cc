//! Bodies that carry their types, so that the compiler holds a handler to what its route declares.

use std::marker::PhantomData;

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use quorate_frontend::MemoryPermit;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::body::Body;

use super::request::{parse_json, read_body};
use crate::offload::hold_share;
use crate::pages::{JSON, response, to_json};
use crate::refusal::Refused;

/// The longest JSON of a request whose route names no other limit.
const JSON_BYTES_MAX: usize = 16 << 10;
pub(super) const OCTETS: &str = "application/octet-stream";

/// What a body can be. Every type with a schema is JSON.
pub(super) trait Content {
    /// The media types, each with its schema.
    fn describe(schemas: &mut SchemaGenerator) -> Vec<(&'static str, Schema)>;
}

impl<T: JsonSchema> Content for T {
    fn describe(schemas: &mut SchemaGenerator) -> Vec<(&'static str, Schema)> {
        vec![(JSON, schemas.subschema_for::<T>())]
    }
}

/// Any bytes.
pub(super) struct Raw;
/// Any bytes, or a `T` for a client that accepts JSON.
pub(super) struct RawOr<T>(PhantomData<T>);
/// Server-sent events.
pub(super) struct EventStream;
/// A `.tar.gz`.
pub(super) struct Archive;

impl Content for Raw {
    fn describe(_: &mut SchemaGenerator) -> Vec<(&'static str, Schema)> {
        vec![(OCTETS, json_schema!({"type": "string", "format": "binary"}))]
    }
}

impl<T: JsonSchema> Content for RawOr<T> {
    fn describe(schemas: &mut SchemaGenerator) -> Vec<(&'static str, Schema)> {
        [Raw::describe(schemas), T::describe(schemas)].concat()
    }
}

impl Content for EventStream {
    fn describe(_: &mut SchemaGenerator) -> Vec<(&'static str, Schema)> {
        vec![("text/event-stream", json_schema!({"type": "string"}))]
    }
}

impl Content for Archive {
    fn describe(_: &mut SchemaGenerator) -> Vec<(&'static str, Schema)> {
        vec![("application/gzip", json_schema!({"type": "string", "format": "binary"}))]
    }
}

/// An object without members.
#[derive(Serialize, JsonSchema)]
pub(super) struct Empty {}

/// The body of a request, which is not read yet and should be a `T`.
pub(super) struct Sent<T>(Body, PhantomData<fn() -> T>);

impl<T> Sent<T> {
    pub fn new(body: Body) -> Self {
        Self(body, PhantomData)
    }

    pub fn unread(self) -> Body {
        self.0
    }

    pub async fn bytes(self, bytes_max: usize) -> Result<Bytes, Refused> {
        read_body(self.0, bytes_max).await
    }
}

impl<T: DeserializeOwned> Sent<T> {
    pub async fn json(self) -> Result<T, Refused> {
        self.json_within(JSON_BYTES_MAX).await
    }

    pub async fn json_within(self, bytes_max: usize) -> Result<T, Refused> {
        parse_json(&self.bytes(bytes_max).await?)
    }
}

/// What a handler returns.
pub(super) type Served<T> = Result<Reply<T>, Refused>;

/// A response whose body is a `T`, if its status is 200.
pub(super) struct Reply<T>(Response<Body>, PhantomData<fn() -> T>);

impl<T: Serialize> Reply<T> {
    pub fn of(answer: &T) -> Self {
        Self::encoded(to_json(answer))
    }

    /// The same for an answer that keeps its memory reserved until the client has read it.
    pub fn holding(answer: &T, permit: Option<MemoryPermit>) -> Self {
        Self::encoded(hold_share(to_json(answer), permit))
    }
}

impl Reply<Empty> {
    pub fn done() -> Self {
        Self::of(&Empty {})
    }
}

impl<T> Reply<T> {
    /// For JSON that another part of the program, or another node, has written.
    pub fn encoded(json: impl Into<Bytes>) -> Self {
        Self::from(response(StatusCode::OK, JSON, json))
    }

    pub fn tagged(mut self, tag: HeaderValue) -> Self {
        self.0.headers_mut().insert(header::ETAG, tag);
        self
    }

    pub fn into_response(self) -> Response<Body> {
        self.0
    }
}

/// For a body that is no JSON, and for another status than 200.
impl<T> From<Response<Body>> for Reply<T> {
    fn from(response: Response<Body>) -> Self {
        Self(response, PhantomData)
    }
}

/// The whole body of a response that this node has made.
pub(super) async fn collected(response: Response<Body>) -> Result<Bytes, Refused> {
    let body = response.into_body().collect().await;
    Ok(body.map_err(|status| Refused::unavailable(status.message()))?.to_bytes())
}
