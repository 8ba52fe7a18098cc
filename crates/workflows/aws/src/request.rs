//! The HTTP request of a call, without a host and a signature.
//!
//! | protocol | the action is in | the parameters are in |
//! |----------|------------------|-----------------------|
//! | JSON | `X-Amz-Target` | the body, as JSON |
//! | query, EC2 | the body | the body, as a form |
//! | REST with JSON or XML | the method and the path | the path, the query, the headers, and the body |

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Request};
use quorate_sigv4::{encode, encode_path};
use quorate_states_language::json;

use crate::body::{self, Form};
use crate::datum::{self, Datum, Fields};
use crate::table::{Member, Operation, Place, Protocol};
use crate::timestamp::TimeFormat;
use crate::{Call, Error, s3};

/// How many headers the parameters may give. A map of headers panics when it is full, and the signature adds some.
const HEADERS_MAX: usize = 1024;

/// A request while it is put together.
struct Draft {
    operation: Operation,
    path: String,
    query: Vec<String>,
    headers: HeaderMap,
    body: Vec<u8>,
}

pub(crate) fn build(call: &Call<'_>) -> Result<Request<Bytes>, Error> {
    let operation = call.operation;
    let mut fields = datum::check(operation, call.parameters, call.names)?;
    if let (Some(rule), Some(id)) = (&operation.action.token, call.token)
        && !fields.iter().any(|(member, _)| member.name == rule.member)
        && let Some(member) = operation.inputs().iter().find(|member| member.name == rule.member)
    {
        fields.push((member, Datum::Text(rule.fit(id))));
    }
    let (method, target) = operation.action.http.as_ref().map_or(("POST", "/"), |(method, target)| (method, target));
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let query = query.split_terminator('&').map(str::to_owned).collect();
    let mut draft = Draft { operation, path: path.to_owned(), query, headers: HeaderMap::new(), body: Vec::new() };
    match operation.model.protocol {
        Protocol::Json => draft.json(fields)?,
        Protocol::Query | Protocol::Ec2 => draft.form(fields),
        Protocol::RestJson | Protocol::RestXml => draft.rest(fields)?,
    }
    let Draft { path, query, mut headers, body, .. } = draft;
    match operation.service() {
        "s3" => s3::add_checksums(operation, &mut headers, &body)?,
        "apigateway" => drop(headers.entry(ACCEPT).or_insert(HeaderValue::from_static("application/json"))),
        _ => {}
    }
    let target = if query.is_empty() { path } else { format!("{path}?{}", query.join("&")) };
    let built = Request::builder().method(method).uri(target).body(body.into());
    let mut request = built.map_err(|error| Error::Invalid(format!("the address of {operation:?}: {error}")))?;
    *request.headers_mut() = headers;
    Ok(request)
}

impl Draft {
    fn json(&mut self, fields: Fields<'_>) -> Result<(), Error> {
        let Operation { model, action, .. } = self.operation;
        self.header("x-amz-target", &format!("{}.{}", model.target, action.name))?;
        self.header("content-type", &format!("application/x-amz-json-{}", model.version))?;
        if model.has_query_errors {
            self.header("x-amzn-query-mode", "true")?;
        }
        self.body = json::text(&body::json(&Member::default(), &Datum::Structure(fields))).into_bytes();
        Ok(())
    }

    fn form(&mut self, fields: Fields<'_>) {
        let Operation { model, action, .. } = self.operation;
        let text = format!("Action={}&Version={}", action.name, model.version);
        let mut form = Form { protocol: model.protocol, text };
        form.add("", &Member::default(), &Datum::Structure(fields));
        self.set_body("application/x-www-form-urlencoded; charset=utf-8", form.text.into_bytes());
    }

    fn rest(&mut self, fields: Fields<'_>) -> Result<(), Error> {
        let (mut in_body, mut payload) = (Fields::new(), None);
        for (member, datum) in fields {
            match member.place {
                Place::Path => self.fill_label(member, &datum)?,
                Place::Query => self.add_to_query(member.wire_name(), member, &datum),
                Place::Header | Place::Headers => self.add_to_headers(member, &datum)?,
                Place::Payload => payload = Some((member, datum)),
                Place::Body | Place::Attribute | Place::Status => in_body.push((member, datum)),
            }
        }
        let (operation, is_json) = (self.operation, self.operation.model.protocol == Protocol::RestJson);
        let is_open = |member: &&Member| labels(member).iter().any(|label| self.path.contains(label));
        if let Some(missing) = operation.inputs().iter().filter(|member| member.place == Place::Path).find(is_open) {
            return Err(Error::Invalid(format!("{operation:?} needs the field '{}'", missing.sdk_name())));
        }
        let has_body = !in_body.is_empty() || is_json && operation.inputs().iter().any(|it| it.place == Place::Body);
        let whole =
            operation.action.input.as_ref().filter(|_| has_body).map(|input| (input, Datum::Structure(in_body)));
        match payload.or(whole) {
            None => {}
            Some((_, Datum::Blob(bytes))) if operation.service() == "s3" => self.set_body(s3::TEXT, bytes),
            Some((_, Datum::Blob(bytes))) => self.body = bytes,
            Some((_, Datum::Text(text))) => self.body = text.into_bytes(),
            Some((member, datum)) if is_json => {
                self.set_body("application/json", json::text(&body::json(member, &datum)).into_bytes());
            }
            Some((member, datum)) => {
                let mut text = String::new();
                body::xml(member.wire_name(), member, &datum, &mut text);
                self.set_body("application/xml", text.into_bytes());
            }
        }
        Ok(())
    }

    fn fill_label(&mut self, member: &Member, datum: &Datum<'_>) -> Result<(), Error> {
        let text = datum.text(member, TimeFormat::Iso);
        // Route 53 answers with ids like `/hostedzone/Z1`, and takes only their end.
        let is_path = self.operation.service() == "route53" && text.starts_with('/');
        let text = if is_path { text.rsplit('/').next().unwrap_or_default() } else { &text };
        // The path would be that of another action: without its key, `deleteObject` deletes the bucket.
        let [segment, segments] = labels(member);
        if ["", ".", "..", "/"].contains(&text) || self.path.contains(&segments) && !leads_down(text) {
            let (name, operation) = (member.sdk_name(), self.operation);
            return Err(Error::Invalid(format!("{name} of {operation:?} must not be '{text:.100}'")));
        }
        self.path = self.path.replace(&segment, &encode(text.as_bytes())).replace(&segments, &encode_path(text));
        Ok(())
    }

    fn add_to_query(&mut self, name: &str, member: &Member, datum: &Datum<'_>) {
        match datum {
            Datum::List(item, items) => {
                for datum in items {
                    self.add_to_query(name, item, datum);
                }
            }
            Datum::Map([_, value], entries) => {
                for (name, datum) in entries {
                    self.add_to_query(name, value, datum);
                }
            }
            _ => {
                let text = datum.text(member, TimeFormat::Iso);
                self.query.push(format!("{}={}", encode(name.as_bytes()), encode(text.as_bytes())));
            }
        }
    }

    fn add_to_headers(&mut self, member: &Member, datum: &Datum<'_>) -> Result<(), Error> {
        let name = member.wire_name();
        match datum {
            Datum::Map([_, value], entries) => entries.iter().try_for_each(|(key, datum)| {
                self.header(&format!("{name}{key}"), &datum.text(value, TimeFormat::Http))
            }),
            Datum::List(_, items) if items.is_empty() => Ok(()),
            Datum::List(item, items) => {
                let texts: Vec<_> = items.iter().map(|datum| quoted(datum.text(item, TimeFormat::Http))).collect();
                self.header(name, &texts.join(","))
            }
            Datum::Text(text) if member.is_json => self.header(name, &STANDARD.encode(text)),
            Datum::Text(text) if name == "x-amz-copy-source" => self.header(name, &s3::copy_source(text)),
            _ => self.header(name, &datum.text(member, TimeFormat::Http)),
        }
    }

    fn header(&mut self, name: &str, text: &str) -> Result<(), Error> {
        if self.headers.len() == HEADERS_MAX {
            return Err(Error::Invalid(format!("{:?} has more than {HEADERS_MAX} headers", self.operation)));
        }
        let invalid =
            || Error::Invalid(format!("the header {name:.100} of {:?} must be one line of ASCII", self.operation));
        let name = HeaderName::try_from(name).map_err(|_| invalid())?;
        let value = HeaderValue::try_from(text).ok().filter(|_| text.is_ascii()).ok_or_else(invalid)?;
        self.headers.try_insert(name, value).map(drop).map_err(|_| invalid())
    }

    /// `kind` counts unless a parameter has set the type.
    fn set_body(&mut self, kind: &'static str, body: Vec<u8>) {
        self.headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static(kind));
        self.body = body;
    }
}

/// How a path names a member: as one segment, and as several.
fn labels(member: &Member) -> [String; 2] {
    [format!("{{{}}}", member.wire_name()), format!("{{{}+}}", member.wire_name())]
}

/// Whether a relative path stays below its start, also at a server or proxy that resolves `..` and merges slashes.
fn leads_down(path: &str) -> bool {
    let depth = path.split('/').try_fold(0_usize, |depth, segment| match segment {
        "" | "." => Some(depth),
        ".." => depth.checked_sub(1),
        _ => Some(depth + 1),
    });
    depth.is_some_and(|depth| depth > 0)
}

/// An item of a list in a header.
fn quoted(text: String) -> String {
    if text.contains([',', '"']) { format!("\"{}\"", text.replace('"', "\\\"")) } else { text }
}
