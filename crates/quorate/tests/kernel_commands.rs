//! What all commands have in common, against a real node: harmless text, names, questions, and a `bench` that leaves nothing.

use std::io::Write as _;
use std::process::{Child, Command, Stdio};

use quorate_etcd_messages::etcdserverpb::alarm_request::AlarmAction;
use quorate_etcd_messages::etcdserverpb::{AlarmRequest, AlarmType};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::cluster::{Cluster, Node, program, quorate, run, until};

/// Text that would forge a line, colour the terminal, and reverse what follows.
const HOSTILE: &str = "x\nforged \u{1b}[31m\u{9b}\u{202e}y";
const FAILING: &str =
    r#"{"StartAt": "Stop", "States": {"Stop": {"Type": "Fail", "Error": "Bad", "CausePath": "$.why"}}}"#;

/// One node that has workflows and services.
async fn started(name: &str) -> Cluster {
    let cluster = Cluster::started(name, 1, "").await;
    let definition = cluster.folder.path().join("failing.json");
    std::fs::write(&definition, FAILING).expect("a file");
    let create = ["workflow", "create", "failing", definition.to_str().expect("text")];
    until("the feature level has workflows", || run(&cluster.nodes[0], &create).0.then_some(()));
    cluster
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn said(node: &Node, line: &str) -> String {
    quorate(node, &words(line))
}

fn answer(node: &Node, line: &str) -> Value {
    serde_json::from_str(&said(node, &format!("--output json {line}"))).expect("JSON")
}

fn has_row(table: &str, row: &str) -> bool {
    table.lines().any(|line| line.split_whitespace().eq(row.split(' ')))
}

/// Runs a command in a terminal at which `typed` is typed. Returns whether it succeeded, and what the terminal shows.
fn in_terminal(node: &Node, line: &str, typed: &str) -> (bool, String) {
    let endpoint = &node.settings.members[0].0;
    let line = format!("{} --endpoints {endpoint} {line}", shell_words::quote(env!("CARGO_BIN_EXE_quorate")));
    let mut script = Command::new("script");
    script.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
    let mut child = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("util-linux has `script`");
    let mut keyboard = child.stdin.take().expect("it is piped");
    keyboard.write_all(typed.as_bytes()).expect("it reads");
    let output = child.wait_with_output().expect("it ends");
    (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
}

/// A command that runs until it is dropped.
struct Running(Child);

impl Running {
    fn start(node: &Node, arguments: &[&str]) -> Self {
        Self(program(node, arguments).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the program starts"))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill(); // it may have ended
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn no_text_of_another_user_forges_a_line_or_steers_the_terminal() {
    let cluster = started("hostile").await;
    let node = &cluster.nodes[0];
    let lease = said(node, "lease grant 600").split(' ').nth(1).expect("an id").to_owned();
    quorate(node, &["put", HOSTILE, "1", "--lease", &lease]);
    quorate(node, &["user", "create", HOSTILE, "--no-password"]);
    said(node, "role create reader");
    quorate(node, &["role", "grant-permission", "reader", "read", HOSTILE]);
    said(node, "version put-base prices 1");
    quorate(node, &["version", "put-detail", "prices", HOSTILE, "1", "--carry"]);
    quorate(node, &["keyspace", "create", "odd", "--replication", "local", "--prefix", &format!("/{HOSTILE}")]);
    let input = json!({ "why": HOSTILE }).to_string();
    let failed = run(node, &["workflow", "start", "failing", &input, "--name", "one", "--follow"]).1;
    let _holder = Running::start(node, &["lock", "job", "--duration", "60s", "--reason", HOSTILE]);
    until("the lock is held", || said(node, "lock list").contains("held").then_some(()));

    let mut outputs = vec![failed, run(node, &["keyspace", "show", "a%0Aforged"]).1];
    for line in [
        "get x --prefix --keys-only",
        "lock list",
        "lock list --output json",
        "lock show job",
        &format!("lease show {lease}"),
        "user list",
        "role show reader",
        "version list prices --base 1",
        "keyspace list",
        "workflow show failing:one",
        "workflow history failing:one",
        "del x --prefix --prev-kv",
    ] {
        outputs.push(said(node, line));
    }
    for output in outputs {
        assert!(output.contains("forged"), "the text is shown: {output:?}");
        assert!(!output.contains("\nforged") && !output.contains(['\u{1b}', '\u{9b}', '\u{202e}']), "{output:?}");
    }
}

#[tokio::test]
async fn a_value_reaches_a_pipe_byte_for_byte_and_a_terminal_without_escape_codes() {
    let cluster = Cluster::started("values", 1, "").await;
    let node = &cluster.nodes[0];
    let value = b"one\ntwo \x1b[2J\xff\0";
    node.put("key", value).await.expect("a put");
    let piped = program(node, &words("get key --print-value-only")).output().expect("the program starts");
    assert_eq!(piped.stdout, [&value[..], b"\n"].concat());
    assert_eq!(
        in_terminal(node, "get key --print-value-only", ""),
        (true, "one\r\ntwo \\u001b[2J\\xff\\u0000\r\n".into())
    );
}

#[tokio::test]
async fn a_person_is_asked_before_a_deletion_and_a_script_is_not() {
    let cluster = started("questions").await;
    let node = &cluster.nodes[0];
    let create_workflow = format!("workflow create failing {}", cluster.folder.path().join("failing.json").display());
    for (create, noun, name) in
        [(&*create_workflow, "workflow", "failing"), ("service create web --listen :1", "service", "web")]
    {
        let delete = format!("{noun} delete {name}");
        let exists = || said(node, &format!("{noun} list")).contains(name);
        let create = || until("it is created", || run(node, &words(create)).0.then_some(()));
        create();
        for typed in ["\n", "no\n"] {
            let (succeeds, shown) = in_terminal(node, &delete, typed);
            assert!(!succeeds && shown.contains("[y/N]") && exists(), "{shown}");
        }
        assert!(in_terminal(node, &delete, "y\n").0);
        until("it is deleted", || (!exists()).then_some(()));
        create();
        let (succeeds, shown) = in_terminal(node, &format!("{delete} --yes"), "");
        assert!(succeeds && !shown.contains("[y/N]"), "{shown}");
        until("it is deleted", || (!exists()).then_some(()));
        create();
        assert_eq!(said(node, &delete), format!("deleted {name}\n"));
    }
}

#[tokio::test]
async fn chains_and_nodes_are_shown_with_the_names_of_their_keyspaces() {
    let cluster = started("names").await;
    let node = &cluster.nodes[0];
    said(node, "keyspace create orders --prefix /orders/ --nodes 1");
    let shown = said(node, "chain show");
    assert!(shown.contains("chain of keyspace default: ") && shown.contains("chain of keyspace orders: "), "{shown}");
    assert_eq!(answer(node, "chain show")["chains"][0]["keyspace"], 0, "programs still get the number");
    for keyspace in ["default", "orders", "0"] {
        said(node, &format!("chain copies 1 --keyspace {keyspace}"));
    }
    assert!(has_row(&said(node, "node show 1"), "keyspaces default, @workflows, orders"));
    assert_eq!(answer(node, "node show 1")["keyspaces"], json!(["default", "@workflows", "orders"]));
    assert!(run(node, &words("node show 9")).1.contains("there is no node 9"));
}

#[tokio::test]
async fn targets_and_proxies_can_be_listed() {
    let cluster = started("lists").await;
    let node = &cluster.nodes[0];
    said(node, &format!("service create web --listen {}", crate::cluster::addresses(1)[0]));
    said(node, "target add web 127.0.0.1:1 --weight 3");
    said(node, "target drain web 127.0.0.1:1");
    assert!(has_row(&said(node, "target list web"), "web 127.0.0.1:1 default draining 3"));
    said(node, "target undrain web 127.0.0.1:1");
    let listed = &answer(node, "target list")["targets"][0];
    assert!(listed["service"] == "web" && listed["draining"] == false, "{listed}");

    assert_eq!(answer(node, "proxy list"), json!({ "proxies": [] }));
    let _proxy = Running::start(node, &words("proxy --threads 1"));
    until("it is listed", || (answer(node, "proxy list")["proxies"][0]["services"] == json!(["web"])).then_some(()));
    assert!(!said(node, "proxy list --output json").contains("token"), "the token of its reports is a secret");
}

#[tokio::test]
async fn an_alarm_is_listed_until_it_is_disarmed() {
    let cluster = Cluster::started("alarms", 1, "").await;
    let node = &cluster.nodes[0];
    let raise = AlarmRequest { action: AlarmAction::Activate.into(), member_id: 1, alarm: AlarmType::Nospace.into() };
    node.maintenance().alarm(raise).await.expect("it is raised");
    assert_eq!(answer(node, "alarm list"), json!({ "alarms": [{ "node": 1, "alarm": "NOSPACE" }] }));
    assert!(!run(node, &words("put a 1")).0);
    assert_eq!(said(node, "alarm disarm"), "disarmed NOSPACE of node 1\n");
    assert_eq!(said(node, "alarm list"), "no alarm is raised\n");
    said(node, "put a 1");
}

#[tokio::test]
async fn bench_touches_no_key_of_a_user_and_leaves_none_of_its_own() {
    let cluster = Cluster::started("bench", 1, "").await;
    let node = &cluster.nodes[0];
    for key in ["0000000000000000", "app/0000000000000000", "watched/0", "quorate-bench/mine"] {
        node.put(key, "mine").await.expect("a put");
    }
    let before = node.everything(0, false).await.expect("all keys");
    let bench = |line: &str| {
        let report = answer(node, &format!("bench {line} --keys 1 --range-keys 1 --count 3 --clients 1"));
        assert!(report["operations"] == 3 && report["errors"] == json!({}), "{line}: {report}");
    };
    for line in ["put", "put --prefix app/", "fill", "get", "cas", "range", "mixed", "watch"] {
        bench(line);
        assert_eq!(node.everything(0, false).await.expect("all keys"), before, "{line}");
    }

    let count = || said(node, "get quorate-bench/ --prefix --count-only");
    for (signal, status) in [(Signal::INT, 130), (Signal::TERM, 143)] {
        let mut running = Running::start(node, &words("bench put --duration 1h --clients 8 --rate 200"));
        until("it has written", || (count() != "1\n").then_some(()));
        kill_process(Pid::from_child(&running.0), signal).expect("it runs");
        assert_eq!(running.0.wait().expect("it ends").code(), Some(status));
        assert_eq!(node.everything(0, false).await.expect("all keys"), before);
    }

    bench("put --keep");
    bench("get --no-fill");
    bench("put");
    assert_eq!(count(), "2\n", "the kept key outlasts other runs");
}
