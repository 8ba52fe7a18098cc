//! The OpenAPI document, made from the declarations of all routes.

use std::sync::LazyLock;

use quorate_frontend::offload;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::all_routes;
use super::content::{Reply, Served};
use super::parameter::Parameter;
use super::permission::Needs;
use super::route::{Describe, Rate, Route, routes};
use crate::pages::JSON;
use crate::refusal::Code;

const ABOUT: &str = "A coordination server for shells and for languages that have no client of etcd's. The same port serves etcd's API, as \
gRPC and as JSON under `/v3/`, and the two see the same keys.\n\nA refusal is JSON, too: `code` is for programs, and `error` says why and \
what to do next. The status says whose turn it is: with 4xx the request is to be changed, and nothing was done; with 429 and 503 nothing was \
done either, and another node, or the same one later, may do it; after 504 it is not known whether a write took effect.\n\nAny node serves \
all of this. A page of another site in a browser may use none of it.";
const ABOUT_TOKENS: &str = "From `POST /v1/login`. While authentication is on, 401 means that credentials are missing or invalid, and 403 \
that a permission is missing.";

routes! {
    |services, name, head, body|

    /// This document.
    describe: GET "/v1/openapi.json" -> Map<String, Value> {
        needs: Needs::Nothing,
        run: describe(),
    }
}

/// Nothing was done, except perhaps after 504.
#[derive(JsonSchema)]
#[schemars(rename = "Error")]
#[expect(dead_code, reason = "`Refused` writes it")]
struct Refusal {
    /// Why, and what to do next. It is for people, and may change.
    error: String,
    /// For programs. A later release may use a new code in the place of a general one.
    #[schemars(extend("examples" = Vec::from_iter(Code::ALL.iter().map(|code| code.name()))))]
    code: String,
    /// For workflows: the exception of the Step Functions API.
    #[schemars(skip_serializing_if = "Option::is_none")]
    exception: Option<String>,
    /// With `no_such_key`, the revision of the store. With `precondition_failed`, that of the key, or 0 if it does not exist.
    #[schemars(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    /// With `compacted` from a watch: the oldest revision that is left.
    #[schemars(skip_serializing_if = "Option::is_none")]
    compacted: Option<u64>,
}

async fn describe() -> Served<Map<String, Value>> {
    static TEXT: LazyLock<String> = LazyLock::new(|| format!("{:#}\n", document()));
    Ok(Reply::encoded(offload(|| TEXT.as_str()).await?))
}

/// The OpenAPI 3.1 document of `/v1`.
#[must_use]
pub fn document() -> Value {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    let mut requests = settings.clone().for_deserialize().into_generator();
    let mut answers = settings.for_serialize().into_generator();
    let refusal = json!({JSON: {"schema": answers.subschema_for::<Refusal>()}});
    let mut paths = json!({});
    for route in all_routes() {
        paths[route.path][route.method.to_lowercase()] = operation(route, &mut requests, &mut answers, &refusal);
    }
    // A type that is both sent and answered is described as it is sent, which demands less.
    let mut schemas = answers.take_definitions(true);
    schemas.extend(requests.take_definitions(true));
    schemas.sort_keys();
    let mut schemas = Value::Object(schemas);
    quorate_schema::for_readers(&mut schemas);
    let security = json!({
        "token": {"type": "http", "scheme": "bearer", "description": ABOUT_TOKENS},
        "password": {"type": "http", "scheme": "basic"},
    });
    json!({
        "openapi": "3.1.0",
        "info": {"title": "Quorate", "version": "1", "description": ABOUT},
        "security": [{}, {"token": []}, {"password": []}],
        "paths": paths,
        "components": {"securitySchemes": security, "schemas": schemas},
    })
}

fn operation(route: &Route, requests: &mut SchemaGenerator, answers: &mut SchemaGenerator, refusal: &Value) -> Value {
    let doc = Vec::from_iter(route.doc.iter().map(|line| line.trim())).join("\n");
    let (summary, description) = doc.split_once("\n\n").unwrap_or((&doc, ""));
    let mut operation = json!({
        "operationId": route.name,
        "summary": summary.replace('\n', " ").trim_end_matches('.'),
        "description": description,
        "x-needs": route.needs.to_string(),
        "x-is-counted": route.rate != Rate::Free && route.needs.is_counted(),
        "parameters": Vec::from_iter(route.parameters.iter().map(Parameter::as_parameter)),
    });
    if let Some(body) = route.body {
        let content = content(body, requests, &[route.example]);
        let schema = content[JSON]["schema"]["$ref"].as_str().and_then(|path| path.rsplit('/').next());
        let is_required = schema.is_none_or(|name| requests.definitions()[name]["required"].get(0).is_some());
        operation["requestBody"] = json!({"required": is_required, "content": content});
    }
    let headers = route.answer_headers.iter().map(|header| (header.name.to_owned(), header.as_header()));
    operation["responses"]["200"] = json!({
        "description": "The answer.",
        "headers": Map::from_iter(headers),
        "content": content(route.answer, answers, route.answer_examples),
    });
    for (status, description) in route.statuses {
        let content = if *status >= 400 { refusal.clone() } else { json!({}) };
        operation["responses"][status.to_string()] = json!({"description": description, "content": content});
    }
    operation["responses"]["default"] = json!({"description": "A refusal.", "content": refusal});
    operation
}

fn content(describe: Describe, schemas: &mut SchemaGenerator, examples: &[&str]) -> Value {
    let mut content = json!({});
    for (at, (media_type, schema)) in describe(schemas).into_iter().enumerate() {
        content[media_type]["schema"] = schema.into();
        content[media_type]["example"] = match examples.get(at) {
            None | Some(&"") => continue,
            Some(example) if media_type == JSON => example.parse().expect("an example of JSON is JSON"),
            Some(example) => (*example).into(),
        };
    }
    content
}
