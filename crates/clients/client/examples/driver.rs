//! Lets the scenarios in `tests/clients` use this client. `drivers.py` there has the protocol.

use std::collections::HashMap;
use std::time::Duration;

use quorate_client::worker::{Failure, Task};
use quorate_client::workflow::Execution;
use quorate_client::{
    Change, Client, Comparison, Condition, Done, Entry, Error, Leader, Lease, Lock, Observer, Operation, Security,
    TlsOptions, Watch,
};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

/// What earlier calls have made, each by its name or key.
#[derive(Default)]
struct Handles {
    watches: HashMap<String, Watch>,
    locks: HashMap<String, Lock>,
    observers: HashMap<String, Observer>,
    lease: Option<Lease>,
    worker: Option<RunningWorker>,
}

struct RunningWorker {
    /// Dropping it stops the worker.
    stop: oneshot::Sender<()>,
    running: JoinHandle<Result<(), Error>>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    // The runtime has to go on renewing while no line comes.
    let (sender, mut lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        std::io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.blocking_send(line))
    });

    let mut client = Client::from_env();
    let mut handles = Handles::default();
    while let Some(line) = lines.recv().await {
        let call: Value = serde_json::from_str(&line).expect("each line is JSON");
        let outcome = match text(&call, "call").split_once('_') {
            Some(("lease", verb)) => on_lease(&client, &mut handles, verb, &call).await,
            Some(("lock", verb)) => on_lock(&client, &mut handles, verb, &call).await,
            Some(("election", verb)) => on_election(&client, &mut handles, verb, &call).await,
            Some(("watch", verb)) => on_watch(&client, &mut handles, verb, &call).await,
            Some(("worker", verb)) => on_worker(&client, &mut handles, verb, &call).await,
            Some(("workflow", verb)) => on_workflow(&client, verb, &call).await,
            Some(("key", verb)) => on_key(&client, verb, &call).await,
            _ => {
                client = connect(&call);
                Ok(Value::Null)
            }
        };
        println!("{}", outcome.map_or_else(|error| failure_of(&error), |value| json!({ "value": value })));
    }
}

fn connect(call: &Value) -> Client {
    let tls = TlsOptions { cacert: call["ca"].as_str().map(Into::into), ..TlsOptions::default() };
    let mut security = Security::default();
    if tls.cacert.is_some() {
        security = security.tls(tls.connector().expect("the CA's file is valid"));
    }
    if let Some(user) = call["user"].as_str() {
        security = security.login(user, text(call, "password"));
    }
    Client::new([text(call, "endpoints")]).secured(security)
}

async fn on_key(client: &Client, verb: &str, call: &Value) -> Result<Value, Error> {
    let (key, value) = (bytes(&call["key"]), bytes(&call["value"]));
    Ok(match verb {
        "entry" => json!(client.entry(key).await?.as_ref().map(entry_of)),
        "entries" => {
            let listing = client.entries(key).await?;
            json!({ "entries": listing.entries.iter().map(entry_of).collect::<Value>(), "revision": listing.revision })
        }
        "put" => json!(client.put(key, value).await?),
        "compare_and_set" => json!(client.compare_and_set(key, value, number(call, "revision")).await?),
        "delete" => json!(client.delete(key).await?),
        "delete_prefix" => json!(client.delete_prefix(key).await?),
        "fenced_put" => json!(client.fenced(text(call, "token")).put(key, value).await?),
        "transaction" => transact(client, call).await?,
        other => panic!("there is no call key_{other}"),
    })
}

async fn transact(client: &Client, call: &Value) -> Result<Value, Error> {
    let list = |member: &str| call[member].as_array().into_iter().flatten();
    let mut transaction = client.transaction();
    transaction = list("when").map(condition_of).fold(transaction, |transaction, it| transaction.when(it));
    transaction = list("then").map(operation_of).fold(transaction, |transaction, it| transaction.then(it));
    transaction = list("otherwise").map(operation_of).fold(transaction, |transaction, it| transaction.otherwise(it));
    let committed = transaction.commit().await?;
    let answers = committed.answers.iter().map(|done| match done {
        Done::Found(entries) => entries.iter().map(entry_of).collect(),
        Done::Deleted(count) => json!(count),
        _ => Value::Null,
    });
    let answers: Value = answers.collect();
    Ok(json!({ "succeeded": committed.succeeded, "revision": committed.revision, "answers": answers }))
}

fn condition_of(words: &Value) -> Condition {
    let comparison = match words[2].as_str() {
        Some("=") => Comparison::Equal,
        Some("<") => Comparison::Less,
        Some(">") => Comparison::Greater,
        _ => Comparison::NotEqual,
    };
    let (key, number) = (bytes(&words[0]), words[3].as_u64().unwrap_or_default());
    match words[1].as_str() {
        Some("revision") => Condition::revision(key, comparison, number),
        Some("created") => Condition::created(key, comparison, number),
        Some("version") => Condition::version(key, comparison, number),
        _ => Condition::value(key, comparison, bytes(&words[3])),
    }
}

fn operation_of(words: &Value) -> Operation {
    let key = bytes(&words[1]);
    match words[0].as_str() {
        Some("get") => Operation::get(key),
        Some("get_prefix") => Operation::get_prefix(key),
        Some("delete") => Operation::delete(key),
        Some("delete_prefix") => Operation::delete_prefix(key),
        _ => Operation::put(key, bytes(&words[2])),
    }
}

async fn on_watch(client: &Client, handles: &mut Handles, verb: &str, call: &Value) -> Result<Value, Error> {
    let (name, key, after) = (text(call, "key"), bytes(&call["key"]), call["after"].as_u64());
    if verb == "open" {
        let watch = if call["prefix"] == true {
            client.watch_prefix(key, after).await?
        } else {
            client.watch(key, after).await?
        };
        handles.watches.insert(name.to_owned(), watch);
        return Ok(Value::Null);
    }
    Ok(match handles.watches.get_mut(name).expect("the watch is open").next().await? {
        Change::Put(entry) => json!([letters(&entry.key), letters(&entry.value), entry.revision]),
        Change::Deleted { key, revision } => json!([letters(&key), null, revision]),
    })
}

async fn on_lease(client: &Client, handles: &mut Handles, verb: &str, call: &Value) -> Result<Value, Error> {
    if verb == "grant" {
        let lease = client.lease(Duration::from_secs(number(call, "seconds"))).await?;
        return Ok(json!(handles.lease.insert(lease).id().to_string()));
    }
    let lease = handles.lease.as_ref().expect("a lease was granted");
    match verb {
        "put" => return Ok(json!(lease.put(bytes(&call["key"]), bytes(&call["value"])).await?)),
        "await_loss" => _ = lease.lost().await,
        _ => handles.lease.take().expect("a lease was granted").revoke().await?,
    }
    Ok(Value::Null)
}

async fn on_lock(client: &Client, handles: &mut Handles, verb: &str, call: &Value) -> Result<Value, Error> {
    let name = text(call, "name");
    if verb == "acquire" {
        let mut options = client.lock(name).duration(Duration::from_millis(number(call, "duration_ms")));
        if let Some(wait_ms) = call["wait_ms"].as_u64() {
            options = options.wait(Duration::from_millis(wait_ms));
        }
        if let Some(value) = call["value"].as_str() {
            options = options.value(value);
        }
        if call["shared"] == true {
            options = options.shared();
        }
        let lock = options.hold().await?;
        let grant = json!({ "fence": lock.fence(), "token": lock.token() });
        handles.locks.insert(name.to_owned(), lock);
        return Ok(grant);
    }
    let lock = &handles.locks[name];
    match verb {
        "put" => return Ok(json!(lock.fenced().put(bytes(&call["key"]), bytes(&call["value"])).await?)),
        "times" => return Ok(json!([lock.staleness().map(|age| age.as_secs_f64()), lock.remaining().as_secs_f64()])),
        "confirm" => lock.confirm().await?,
        "await_loss" => {
            let (sender, lost) = oneshot::channel();
            lock.on_failure(move |loss| {
                let _ = sender.send(loss); // the receiver waits below
            });
            lost.await.expect("the lock is kept until it is lost");
        }
        _ => handles.locks.remove(name).expect("the lock was acquired").unlock().await,
    }
    Ok(Value::Null)
}

async fn on_election(client: &Client, handles: &mut Handles, verb: &str, call: &Value) -> Result<Value, Error> {
    let name = text(call, "name");
    let leader = match verb {
        "leader" => client.leader(name).await?,
        _ => handles.observers.entry(name.to_owned()).or_insert_with(|| client.observe(name)).changed().await?,
    };
    Ok(json!(leader.map(|Leader { value, fence, .. }| json!([letters(&value), fence]))))
}

async fn on_worker(client: &Client, handles: &mut Handles, verb: &str, call: &Value) -> Result<Value, Error> {
    if verb == "start" {
        let own = client.clone();
        let worker = client.worker().activity(text(call, "name"), move |input, task| obey(own.clone(), input, task));
        let (stop, stopped) = oneshot::channel();
        let running = tokio::spawn(worker.concurrency(4).run_until(stopped));
        handles.worker = Some(RunningWorker { stop, running });
        return Ok(Value::Null);
    }
    let RunningWorker { stop, running } = handles.worker.take().expect("a worker was started");
    drop(stop);
    running.await.expect("the worker does not panic")?;
    Ok(Value::Null)
}

/// The activity, which does what its input says.
async fn obey(client: Client, input: Value, task: Task) -> Result<Value, Failure> {
    if let Some(key) = input["note"].as_str() {
        client.put(key, "begun").await?;
    }
    tokio::select! {
        () = tokio::time::sleep(Duration::from_millis(number(&input, "sleep_ms"))) => {}
        () = task.cancelled() => {
            client.put(text(&input, "note"), "cancelled").await?;
        }
    }
    match text(&input, "end") {
        "refuse" => Err(Failure::refused("Declined", "as asked")),
        "crash" => Err(Failure::unknown("as asked")),
        "overflow" => Ok(json!("x".repeat(300_000))),
        _ => Ok(json!({ "echo": input["echo"], "operation_id": task.operation_id() })),
    }
}

async fn on_workflow(client: &Client, verb: &str, call: &Value) -> Result<Value, Error> {
    let mut workflow = client.workflow::<Value, Value>(text(call, "workflow"));
    for name in call["labels"].as_object().into_iter().flat_map(|labels| labels.keys()) {
        workflow = workflow.label(name, text(&call["labels"], name));
    }
    let workflow = workflow.priority(serde_json::from_value(call["priority"].clone()).unwrap_or(0));
    let execution: Execution = workflow.execution(text(call, "name"));
    let payload = &call["payload"];
    match (verb, call["name"].as_str(), call["id"].as_str()) {
        ("start", None, _) => return Ok(json!(workflow.start(payload).await?.name())),
        ("start", Some(name), _) => return Ok(json!(workflow.start_named(name, payload).await?.name())),
        ("result", ..) => return execution.result().await,
        ("describe", ..) => {
            let described = execution.describe().await?;
            let state = described.state::<Value>()?;
            return Ok(json!({ "status": described.status, "unread": described.unread_signals, "state": state }));
        }
        ("signal", _, None) => execution.signal(text(call, "signal"), payload).await?,
        ("signal", _, Some(id)) => execution.signal_with_id(text(call, "signal"), payload, id).await?,
        _ => execution.stop(text(call, "cause")).await?,
    }
    Ok(Value::Null)
}

fn failure_of(error: &Error) -> Value {
    let debugged = format!("{error:?}");
    let variant = debugged.split(['(', ' ']).next();
    let status = if let Error::Refused { status, .. } = error { Some(status) } else { None };
    json!({ "error": variant, "status": status, "message": error.to_string() })
}

fn entry_of(entry: &Entry) -> Value {
    json!({
        "key": letters(&entry.key),
        "value": letters(&entry.value),
        "revision": entry.revision,
        "created": entry.created,
        "version": entry.version,
        "lease": entry.lease.map(|id| id.to_string()),
    })
}

fn text<'a>(call: &'a Value, member: &str) -> &'a str {
    call[member].as_str().unwrap_or_default()
}

fn number(call: &Value, member: &str) -> u64 {
    call[member].as_u64().unwrap_or_default()
}

fn bytes(letters: &Value) -> Vec<u8> {
    let letters = letters.as_str().unwrap_or_default().chars();
    letters.map(|letter| u8::try_from(letter).expect("keys and values come as Latin-1")).collect()
}

fn letters(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}
