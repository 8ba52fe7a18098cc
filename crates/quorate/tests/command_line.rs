//! The command line against a gateway over a store in memory.

use std::process::{Output, Stdio};

use crate::support::{Server, soon, start};
use quorate_etcd_messages::etcdserverpb::LeaseGrantRequest;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

/// Runs `quorate` with these arguments against a server.
async fn run(server: &Server, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(arguments).arg("--endpoints").arg(server.address.to_string());
    soon(command.output()).await.expect("the program starts")
}

/// Runs `quorate`, asserts success, and returns its output.
async fn printed(server: &Server, arguments: &[&str]) -> String {
    let output = run(server, arguments).await;
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

#[tokio::test]
async fn an_answer_may_be_as_long_as_all_values_together() {
    const VALUE_BYTES: usize = 1 << 20;
    const COUNT: usize = 6; // tonic's clients take 4 MiB unless they are told otherwise
    let server = start().await;
    for key in 0..COUNT {
        server.put(format!("k{key}"), vec![b'x'; VALUE_BYTES]).await;
    }
    for arguments in
        [&["get", "--prefix", ""][..], &["txn", "--then", "get k --prefix"], &["del", "--prefix", "", "--prev-kv"]]
    {
        assert!(printed(&server, arguments).await.len() > COUNT * VALUE_BYTES, "{arguments:?}");
    }
    assert_eq!(printed(&server, &["get", "--prefix", "", "--count-only"]).await, "0\n");
}

#[tokio::test]
async fn values_can_be_printed_alone() {
    let server = start().await;
    server.put("a", "1").await;
    server.put("b", "2").await;
    assert_eq!(printed(&server, &["get", "a", "--print-value-only"]).await, "1\n");
    assert_eq!(printed(&server, &["get", "--prefix", "", "--print-value-only"]).await, "1\n2\n");
    server.delete("a").await;
    let mut watch = Command::new(env!("CARGO_BIN_EXE_quorate"));
    watch.args(["watch", "a", "--rev", "1", "--print-value-only", "--endpoints", &server.address.to_string()]);
    let mut watch = watch.stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("the program starts");
    let mut lines = BufReader::new(watch.stdout.take().expect("it is piped")).lines();
    for value in ["1", ""] {
        assert_eq!(soon(lines.next_line()).await.expect("text").as_deref(), Some(value));
    }
}

#[tokio::test]
async fn each_printed_lease_id_is_accepted_as_an_argument() {
    let server = start().await;
    for id in [7, i64::MIN + 7] {
        soon(server.lease().lease_grant(LeaseGrantRequest { ttl: 60, id })).await.expect("a lease");
    }
    let leases = printed(&server, &["lease", "list"]).await;
    assert_eq!(leases.lines().count(), 2);
    for lease in leases.lines() {
        assert_eq!(printed(&server, &["put", lease, "", "--lease", lease]).await, "OK\n");
        assert!(printed(&server, &["lease", "ttl", lease]).await.ends_with(&format!("\n{lease}\n")));
    }
}

#[tokio::test]
async fn durations_take_any_unit_or_a_bare_number_of_seconds() {
    let server = start().await;
    for (ttl, granted) in [("60", 60), ("60s", 60), ("2m", 120), ("2500ms", 3)] {
        let said = printed(&server, &["lease", "grant", ttl]).await;
        assert!(said.ends_with(&format!(" granted with {granted} s\n")), "{said}");
    }
    for timeout in [["--timeout-s", "20"], ["--timeout", "20"], ["--timeout", "20s"], ["--timeout", "1m30s"]] {
        assert_eq!(printed(&server, &[&["put", "a", ""][..], &timeout].concat()).await, "OK\n");
    }
    let refused = run(&server, &["get", "a", "--timeout", "0s"]).await;
    assert!(String::from_utf8_lossy(&refused.stderr).contains("more than 0"));
}
