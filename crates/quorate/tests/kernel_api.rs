//! `/v1` against its description: sends each example of `openapi.json` to a node of a cluster, and checks the answer against its schema.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Command;

use crate::cluster::{Cluster, PATIENCE, run, until};
use serde_json::{Map, Value, json};

/// Resolves a `$ref`.
fn meant<'d>(document: &'d Value, value: &'d Value) -> &'d Value {
    match value.get("$ref").and_then(Value::as_str) {
        Some(place) => document.pointer(place.trim_start_matches('#')).expect("what is referred to is there"),
        None => value,
    }
}

/// Checks a value against a schema, with only the keywords that `openapi.json` uses. A field without a schema fails the check.
fn fits(document: &Value, schema: &Value, value: &Value, at: &str) -> Result<(), String> {
    let schema = meant(document, schema);
    let demand = |holds: bool, what: &str| if holds { Ok(()) } else { Err(format!("{at}: {value} {what}")) };
    demand(schema.is_object() || *schema == true, "is not described")?;
    demand(schema.get("const").is_none_or(|only| only == value), "is not the constant")?;
    demand(schema["enum"].as_array().is_none_or(|words| words.contains(value)), "is not one of the words")?;
    if let Some(forms) = schema["anyOf"].as_array().or(schema["oneOf"].as_array()) {
        let misfits = Vec::from_iter(forms.iter().filter_map(|form| fits(document, form, value, at).err()));
        demand(misfits.len() < forms.len(), &format!("has none of the forms: {misfits:?}"))?;
    }
    let kinds = match &schema["type"] {
        Value::Null => return Ok(()),
        Value::Array(kinds) => kinds.clone(),
        kind => vec![kind.clone()],
    };
    let its_kinds: &[&str] = match value {
        Value::Null => &["null"],
        Value::Bool(_) => &["boolean"],
        Value::Number(number) if number.is_f64() => &["number"],
        Value::Number(_) => &["integer", "number"],
        Value::String(_) => &["string"],
        Value::Array(_) => &["array"],
        Value::Object(_) => &["object"],
    };
    demand(kinds.iter().any(|kind| its_kinds.iter().any(|its| kind == its)), &format!("is not {kinds:?}"))?;
    for (place, item) in value.as_array().into_iter().flatten().enumerate() {
        fits(document, schema["prefixItems"].get(place).unwrap_or(&schema["items"]), item, &format!("{at}[]"))?;
    }
    let (known, others) = (&schema["properties"], &schema["additionalProperties"]);
    if let Some(fields) = value.as_object().filter(|_| !known.is_null() || !others.is_null()) {
        for (name, field) in fields {
            fits(document, known.get(name).unwrap_or(others), field, &format!("{at}.{name}"))?;
        }
        for name in schema["required"].as_array().into_iter().flatten() {
            demand(fields.contains_key(name.as_str().expect("a name")), &format!("has no {name}"))?;
        }
    }
    Ok(())
}

/// The path and the parameters that the description gives as examples.
fn example_path(path: &str, operation: &Value) -> String {
    let (mut path, mut query) = (path.to_owned(), Vec::new());
    for parameter in operation["parameters"].as_array().into_iter().flatten() {
        let example = match &parameter["example"] {
            Value::Null => continue,
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        let name = parameter["name"].as_str().expect("a name");
        if parameter["in"] == "query" {
            query.push(format!("{name}={example}"));
        } else {
            path = path.replace(&format!("{{{name}}}"), &example);
        }
    }
    assert!(!path.contains('{'), "{path} has a parameter without an example");
    if query.is_empty() { path } else { format!("{path}?{}", query.join("&")) }
}

/// Sends a request. Returns the status, the content type, and the body up to where `is_enough` is satisfied.
fn ask(
    address: &str,
    request: &str,
    accept: &str,
    body: &str,
    is_enough: impl Fn(&str) -> bool,
) -> (u16, String, String) {
    let mut socket = TcpStream::connect(address).expect("it listens");
    socket.set_read_timeout(Some(PATIENCE)).expect("not zero");
    let head = format!("host: test\r\nconnection: close\r\naccept: {accept}\r\ncontent-length: {}", body.len());
    write!(socket, "{request} HTTP/1.1\r\n{head}\r\n\r\n{body}").expect("sent");
    let mut text = String::new();
    let mut answer = BufReader::new(socket);
    while answer.read_line(&mut text).expect("an answer") > 0 && !is_enough(&text) {}
    let (head, body) = text.split_once("\r\n\r\n").expect("a head and a body");
    let kind = head.lines().find_map(|line| line.strip_prefix("content-type: ")).unwrap_or_default();
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    (status.expect("a status"), kind.to_owned(), body.to_owned())
}

/// Sends a request that an example depends on.
fn prepare(address: &str, request: &str, body: &Value) -> Value {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let (status, _, said) = ask(address, request, "application/json", &body, |_| false);
    assert_eq!(status, 200, "{request}: {said}");
    serde_json::from_str(&said).expect("JSON")
}

/// Starts a map run whose children wait for a worker of `pack`. Returns its ARN, percent-encoded.
fn start_map_run(address: &str) -> String {
    let task = json!({"Type": "Task", "Resource": "arn:aws:states:us-east-1:000000000000:activity:pack", "End": true});
    let config = json!({"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"});
    let processor = json!({"ProcessorConfig": config, "StartAt": "Pack", "States": {"Pack": task}});
    let map = json!({"Type": "Map", "ItemProcessor": processor, "ToleratedFailurePercentage": 100, "End": true});
    let definition = json!({"StartAt": "Rows", "States": {"Rows": map}});
    prepare(address, "PUT /v1/activities/pack", &Value::Null);
    prepare(address, "PUT /v1/workflows/import", &json!({"definition": definition}));
    prepare(address, "POST /v1/workflows/import/executions", &json!({"name": "all", "input": [1, 2, 3, 4, 5, 6]}));
    until("the map run has begun", || {
        let listed = prepare(address, "GET /v1/executions/import:all/map-runs", &Value::Null);
        listed["mapRuns"][0]["mapRunArn"].as_str().map(|arn| arn.replace('/', "%2F"))
    })
}

/// Puts the token of a new task of `pack` in the place that an example has for it.
fn with_token(address: &str, body: String) -> String {
    if !body.contains("\"TOKEN\"") {
        return body;
    }
    let token = until("a task is claimed", || {
        let claimed = prepare(address, "POST /v1/tasks/exchange", &json!({"activities": ["pack"], "waitMillis": 1000}));
        claimed["tasks"].get(0).map(|task| task["taskToken"].to_string())
    });
    body.replace("\"TOKEN\"", &token)
}

#[tokio::test]
async fn each_openapi_example_is_answered_as_described() {
    // Tickets and the CA exist only with TLS between the nodes.
    let cluster = Cluster::started("api", 3, &format!("[peer_tls]\nsecret = \"{}\"", "7".repeat(64))).await;
    until("the cluster has its CA", || run(&cluster.nodes[0], &["node", "ca", "show"]).0.then_some(()));
    let address = &cluster.nodes[0].settings.members[0].0;
    let whole = |_: &str| false;
    let (_, _, document) = ask(address, "GET /v1/openapi.json", "*/*", "", whole);
    let mut document: Value = serde_json::from_str(&document).expect("JSON");
    document["paths"]["/v1/map-runs/{map_run}"]["get"]["parameters"][0]["example"] = start_map_run(address).into();
    let paths = document["paths"].as_object().expect("paths");
    for request in ["POST /v3/auth/role/add", "POST /v3/auth/user/add"] {
        let add = || (ask(address, request, "*/*", r#"{"name": "shop"}"#, whole).0 == 200).then_some(());
        crate::cluster::until("the role and the user of the examples exist", add);
    }
    // In this order, each resource is created, changed, read, then deleted.
    for method in ["put", "post", "patch", "get", "delete"] {
        for (path, requests) in paths {
            let Some(operation) = requests.get(method) else { continue };
            // These would lock the other examples out, or answer with bytes. `tests/auth`, `tests/backup` and `tests/events` send them.
            if ["/v1/login", "/v1/auth/enable", "/v1/snapshot", "/v1/debug/bundle"].contains(&path.as_str()) {
                continue;
            }
            // A parameter that comes from an earlier answer has no example.
            let is_told = |parameter: &Value| parameter["required"] == true && parameter["example"].is_null();
            if operation["parameters"].as_array().into_iter().flatten().any(is_told) {
                continue;
            }
            let request = format!("{} {}", method.to_uppercase(), example_path(path, operation));
            let body = match operation["requestBody"]["content"].as_object().and_then(|kinds| kinds.values().next()) {
                None => String::new(),
                Some(kind) => {
                    if let Some(schema) = kind.get("schema") {
                        fits(&document, schema, &kind["example"], &request).expect("the example fits");
                    }
                    kind["example"].as_str().map_or_else(|| kind["example"].to_string(), str::to_owned)
                }
            };
            let body = with_token(address, body);
            if request == "PUT /v1/workflows/nap/aliases/live" {
                prepare(address, "POST /v1/workflows/nap/versions", &json!({"description": "with refunds"}));
            }
            if path.ends_with("/journal") {
                prepare(address, "POST /v1/workflows/checkout/executions", &json!({"name": "first"}));
            }
            let kinds = &meant(&document, &operation["responses"]["200"])["content"];
            for (kind, described) in kinds.as_object().unwrap_or(&Map::new()) {
                let example = &described["example"];
                let is_enough = |text: &str| kind == "text/event-stream" && text.contains("data: ");
                let (status, its_kind, said) = ask(address, &request, kind, &body, is_enough);
                assert_eq!((status, &its_kind), (200, kind), "{request}: {said}");
                if kind == "application/json" {
                    let said: Value = serde_json::from_str(&said).expect("JSON");
                    fits(&document, &described["schema"], &said, &request).expect("the answer fits");
                    if !example.is_null() {
                        fits(&document, &described["schema"], example, &request).expect("the example fits");
                        assert_eq!(shape(&said), shape(example), "{request}");
                    }
                } else {
                    assert!(said.contains(example.as_str().expect("text")), "{request}: {said}");
                }
            }
        }
    }
}

/// A value without its numbers, which depend on what happened before.
fn shape(value: &Value) -> Value {
    match value {
        Value::Number(_) => Value::from(0),
        Value::Array(items) => items.iter().map(shape).collect(),
        Value::Object(fields) => fields.iter().map(|(name, field)| (name.clone(), shape(field))).collect(),
        other => other.clone(),
    }
}

#[tokio::test]
async fn a_failed_condition_on_the_command_line_reports_the_current_revision() {
    let cluster = Cluster::started("raced", 1, "").await;
    let address = &cluster.nodes[0].settings.members[0].0;
    let run = |line: &str| {
        let arguments = line.split(' ').chain(["--endpoints", address]);
        let output = Command::new(env!("CARGO_BIN_EXE_quorate")).args(arguments).output().expect("the program starts");
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    for (line, refusal) in [
        ("put a 1 --if-revision 7", Some("a is not there")),
        ("put a 1 --if-revision 0", None),
        ("put a 2 --if-revision 0", Some("a is there, at revision 2")),
        ("put a 2 --if-revision 2", None),
        ("put a 3 --if-revision 2", Some("a is at revision 3, not 2")),
        ("del a --if-revision 2", Some("say --if-revision 3")),
        ("del a --if-revision 3", None),
        ("del --prefix a --if-revision 3", Some("cannot be used with")),
    ] {
        let (succeeds, said) = run(line);
        assert!(succeeds == refusal.is_none() && said.contains(refusal.unwrap_or_default()), "{line}: {said}");
    }
}
