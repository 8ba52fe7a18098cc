//! Creates, updates, describes and lists state machines.
//!
//! A request that is sent again changes nothing more: a creation is recognized by its contents, and an update that changes nothing makes
//! no new revision. Settings for logging and tracing are kept and returned, since tools compare them, but have no effect.

use quorate_states_language::definition::{Definition, Kind, Mode};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use crate::arn::{self, Arn, MACHINE};
use crate::catalog::{ATTEMPTS_MAX, Change, Settings, Source, StateMachine, Stored, Version, key};
use crate::exception::Exception;
use crate::page::Page;
use crate::shape::Request;
use crate::wire::{answer, date, uuid};
use crate::{Answer, Api, Caller, tags, versions};

/// The members of which an update needs one.
const UPDATABLE: [&str; 5] =
    ["definition", "roleArn", "loggingConfiguration", "tracingConfiguration", "encryptionConfiguration"];

impl Api {
    pub(crate) async fn create_machine(&self, request: &Request, caller: &dyn Caller) -> Answer {
        arn::check_name(request.text("name"))?;
        let arn = arn::prefix(caller, MACHINE)? + request.text("name");
        let (is_express, now) = (request.optional("type") == Some("EXPRESS"), self.herd.time.now());
        let tags = tags::merge(Vec::new(), request, &arn)?;
        let source = revise(blank(now), request, caller)?;
        let warnings = self.check_definition(&source.definition, is_express, caller).await?;
        let publication =
            xxh3_64(json!([request.is_true("publish"), request.get("versionDescription")]).to_string().as_bytes());
        let version_arn = request.is_true("publish").then(|| format!("{arn}:1"));
        let created = |at| {
            answer(json!({
                "stateMachineArn": arn,
                "creationDate": date(at),
                "stateMachineVersionArn": version_arn,
                "diagnostics": warnings.as_ref().filter(|_| request.is_true("includeDiagnostics")),
            }))
        };

        for _ in 0..ATTEMPTS_MAX {
            if let Some(Stored { value: machine, .. }) = self.find_machine(&arn).await? {
                if machine.is_deleting {
                    return Err(Exception::deleting(&arn));
                }
                let Some(current) = self.read_source(&machine.source).await? else { continue };
                if (machine.is_express, machine.publication) == (is_express, publication)
                    && is_same_creation(&current, &source)
                {
                    return created(machine.created);
                }
                return Err(Exception::client(
                    "StateMachineAlreadyExists",
                    format!("State Machine Already Exists: '{arn}'"),
                ));
            }
            let mut machine = StateMachine {
                id: uuid(self.random_id()),
                created: now,
                is_express,
                source: uuid(self.random_id()),
                publication,
                ..StateMachine::default()
            };
            let mut change = Change::default();
            change.put_source(&machine.source, &source);
            change.put(key::tags(&arn), &tags);
            if request.is_true("publish") {
                versions::publish(&arn, &mut machine, request.owned("versionDescription"), now, &mut change)?;
            }
            if self.commit_to(&Stored { key: key::machine(&arn), revision: 0, value: machine }, change).await? {
                return created(now);
            }
        }
        Err(Exception::contended())
    }

    pub(crate) async fn update_machine(&self, request: &Request, caller: &dyn Caller) -> Answer {
        let arn = Arn::unqualified(request.text("stateMachineArn"))?.text;
        if UPDATABLE.iter().all(|member| request.get(member).is_none()) {
            let message = "Either the definition, the role ARN, the LoggingConfiguration, or the TracingConfiguration must be specified";
            return Err(Exception::client("MissingRequiredParameter", message));
        }
        let (mut checked_as_express, mut warnings) = (None, None);
        for _ in 0..ATTEMPTS_MAX {
            let mut stored = self.active_machine(arn).await?;
            let machine = &mut stored.value;
            let Some(current) = self.read_source(&machine.source).await? else { continue };
            let mut source = revise(current.clone(), request, caller)?;
            if request.get("definition").is_some() && checked_as_express != Some(machine.is_express) {
                warnings = self.check_definition(&source.definition, machine.is_express, caller).await?;
                checked_as_express = Some(machine.is_express);
            }
            let (mut change, now) = (Change::default(), self.herd.time.now());
            if source != current {
                if machine.published.take().is_none() {
                    change.delete(key::source(&machine.source));
                }
                machine.source = uuid(self.random_id());
                source.settings.revision_id = Some(machine.source.clone());
                source.settings.updated = now;
                change.put_source(&machine.source, &source);
            }
            if request.is_true("publish") && machine.published.is_none() {
                versions::publish(arn, machine, request.owned("versionDescription"), now, &mut change)?;
            }
            let version = machine.published.filter(|_| request.is_true("publish"));
            if self.commit_to(&stored, change).await? {
                return answer(json!({
                    "updateDate": date(source.settings.updated),
                    "revisionId": source.settings.revision_id,
                    "stateMachineVersionArn": version.map(|number| format!("{arn}:{number}")),
                    "diagnostics": warnings.as_ref().filter(|_| request.is_true("includeDiagnostics")),
                }));
            }
        }
        Err(Exception::contended())
    }

    pub(crate) async fn describe_machine(&self, request: &Request) -> Answer {
        let arn = Arn::parse(request.text("stateMachineArn"), &[MACHINE])?;
        if arn.alias().is_some() {
            return Err(Exception::validation(format!(
                "Use DescribeStateMachineAlias for the ARN of an alias: '{}'",
                arn.text
            )));
        }
        let missing = || Exception::no_machine(arn.text);
        for _ in 0..ATTEMPTS_MAX {
            let machine = self.find_machine(&arn.machine()).await?.ok_or_else(missing)?.value;
            let (source, created, description) = match arn.version() {
                None => (machine.source, machine.created, None),
                Some(number) => {
                    let version =
                        self.read::<Version>(&key::version(&arn.machine(), number)).await?.ok_or_else(missing)?.value;
                    (version.source, version.created, version.description)
                }
            };
            let Some(source) = self.read_source(&source).await? else { continue };
            let definition = self.parse_definition(&source.definition, machine.is_express).await?.ok();
            if arn
                .label
                .is_some_and(|label| !definition.as_ref().is_some_and(|definition| has_label(definition, label)))
            {
                return Err(missing());
            }
            let mut described = describe(&arn, &source, definition.as_ref(), request);
            described["status"] = json!(if machine.is_deleting { "DELETING" } else { "ACTIVE" });
            described["type"] = json!(type_name(machine.is_express));
            described["creationDate"] = json!(date(created));
            described["description"] = json!(description);
            described["noWorkerSince"] =
                json!(self.no_worker_since(&arn.machine(), &source.definition).await?.map(date));
            return answer(described);
        }
        Err(Exception::contended())
    }

    pub(crate) async fn describe_machine_for_execution(&self, request: &Request) -> Answer {
        let (arn, record) = self.execution(request).await?;
        let program = self.herd.programs.of(&record).await?;
        let settings = serde_json::from_str(&program.about).map_err(|error| Exception::unreadable(arn.text, error))?;
        let source = Source { settings, definition: program.definition.clone() };
        let definition = self.parse_definition(&source.definition, program.is_express).await?.ok();
        let machine_arn = record.execution.describe().start.machine_arn;
        let mut described = describe(&Arn { text: &machine_arn, ..arn }, &source, definition.as_ref(), request);
        described["updateDate"] = json!(date(source.settings.updated));
        described["mapRunArn"] = json!(record.map_run_arn);
        answer(described)
    }

    pub(crate) async fn list_machines(&self, request: &Request, caller: &dyn Caller) -> Answer {
        let arn_prefix = arn::listed_prefix(request, caller, MACHINE)?;
        let prefix = key::machine(&arn_prefix);
        let (machines, token) = self.read_page::<StateMachine>(&prefix, &Page::new(request, &prefix)?).await?;
        let items = machines.iter().map(|machine| {
            json!({
                "stateMachineArn": machine.arn(),
                "name": machine.name(),
                "type": type_name(machine.value.is_express),
                "creationDate": date(machine.value.created),
            })
        });
        answer(json!({"stateMachines": items.collect::<Value>(), "nextToken": token}))
    }
}

/// Refuses a customer's key: accepting it would promise an encryption that does not happen.
pub fn check_encryption(request: &Request) -> Result<(), Exception> {
    match request.get("encryptionConfiguration") {
        Some(given) if *given != json!({"type": "AWS_OWNED_KEY"}) => Err(Exception::client(
            "InvalidEncryptionConfiguration",
            "Invalid Encryption Configuration: Quorate does not use KMS keys. Give only the type AWS_OWNED_KEY.",
        )),
        _ => Ok(()),
    }
}

/// The source that a creation fills in.
fn blank(now: u64) -> Source {
    let settings = Settings {
        revision_id: None,
        updated: now,
        author: None,
        role_arn: String::new(),
        logging: json!({"level": "OFF", "includeExecutionData": false}),
        tracing: json!({"enabled": false}),
        encryption: None,
    };
    Source { settings, definition: String::new() }
}

/// A source with what a request gives in place of what it had.
fn revise(mut source: Source, request: &Request, caller: &dyn Caller) -> Result<Source, Exception> {
    if request.get("versionDescription").is_some() && !request.is_true("publish") {
        return Err(Exception::validation("Version description can only be set when publish is true"));
    }
    let settings = &mut source.settings;
    if let Some(definition) = request.owned("definition") {
        source.definition = definition;
        settings.author = caller.user();
    }
    if let Some(role_arn) = request.owned("roleArn") {
        arn::check_role(&role_arn)?;
        if caller.assumes_roles() && settings.role_arn != role_arn {
            settings.author = caller.user();
        }
        settings.role_arn = role_arn;
    }
    if let Some(given) = request.get("loggingConfiguration") {
        let level = given["level"].as_str().unwrap_or("OFF");
        settings.logging = json!({"level": level, "includeExecutionData": given["includeExecutionData"] == true});
        match given["destinations"].as_array().map_or(0, Vec::len) {
            0 if level == "OFF" => {}
            1 => settings.logging["destinations"] = given["destinations"].clone(),
            _ => {
                let message = "Invalid Logging Configuration: Must specify exactly one Log Destination.";
                return Err(Exception::client("InvalidLoggingConfiguration", message));
            }
        }
    }
    if let Some(given) = request.get("tracingConfiguration") {
        settings.tracing = json!({"enabled": given["enabled"] == true});
    }
    check_encryption(request)?;
    if let Some(given) = request.get("encryptionConfiguration") {
        settings.encryption = Some(given.clone());
    }
    Ok(source)
}

/// AWS ignores the role and the tags when it recognizes a creation.
fn is_same_creation(one: &Source, other: &Source) -> bool {
    one.definition == other.definition
        && one.settings.logging == other.settings.logging
        && one.settings.tracing == other.settings.tracing
}

/// The members that both kinds of description have.
fn describe(arn: &Arn, source: &Source, definition: Option<&Definition>, request: &Request) -> Value {
    let references = definition.filter(|_| request.wants_data()).map(|definition| &definition.references);
    json!({
        "stateMachineArn": arn.text,
        "name": arn.name,
        "label": arn.label,
        "definition": if request.wants_data() { source.definition.as_str() } else { "{}" },
        "roleArn": source.settings.role_arn,
        "revisionId": source.settings.revision_id,
        "loggingConfiguration": source.settings.logging,
        "tracingConfiguration": source.settings.tracing,
        "encryptionConfiguration": source.settings.encryption,
        "variableReferences": references.filter(|references| !references.is_empty()),
    })
}

fn has_label(definition: &Definition, label: &str) -> bool {
    definition.states.iter().any(|(name, state)| {
        matches!(&state.kind, Kind::Map(map) if map.mode != Mode::Inline && map.label.as_ref().unwrap_or(name) == label)
    })
}

fn type_name(is_express: bool) -> &'static str {
    if is_express { "EXPRESS" } else { "STANDARD" }
}
