//! The Rust in the manual is compiled: each of its blocks is a part of this file, or of the client's examples.

use std::time::Duration;

use quorate_client::{Client, Comparison, Condition, Error, Operation, Security, TlsOptions};

const MANUAL: &str =
    concat!(include_str!("../../../docs/store/clients.md"), include_str!("../../../docs/workflows/workers.md"));
const COMPILED: [&str; 3] = [
    include_str!("client_manual.rs"),
    include_str!("../../clients/client/examples/nightly.rs"),
    include_str!("../../clients/client/examples/worker.rs"),
];

#[test]
fn each_rust_block_of_the_manual_is_compiled() {
    let without_spaces = |text: &str| text.split_whitespace().collect::<String>();
    let blocks = Vec::from_iter(MANUAL.split("```").filter_map(|block| block.strip_prefix("rust\n")));
    assert!(!blocks.is_empty());
    for block in blocks {
        let is_compiled = COMPILED.iter().any(|code| without_spaces(code).contains(&without_spaces(block)));
        assert!(is_compiled, "put this block of the manual into this file:\n{block}");
    }
}

#[expect(dead_code, reason = "it only has to compile")]
async fn keys_transactions_watches_and_leases(client: Client) -> Result<(), Error> {
    let revision = client.put("seats/7", "free").await?;
    let mut watch = client.watch_prefix("seats/", Some(revision)).await?;

    let committed = client
        .transaction()
        .when(Condition::value("seats/7", Comparison::Equal, "free"))
        .then(Operation::put("seats/7", "ada"))
        .otherwise(Operation::get("seats/7"))
        .commit()
        .await?;
    if committed.succeeded {
        println!("{:?}", watch.next().await?);
    }

    let lease = client.lease(Duration::from_secs(10)).await?;
    lease.put("workers/7", "10.0.0.7:8000").await?;
    Ok(())
}

#[expect(dead_code, reason = "it only has to compile")]
async fn handles(client: Client) -> Result<(), Error> {
    let loans = client.workflow::<u64, String>("loan");
    let loan = loans.start_named("ticket-7", &500).await?;
    loan.signal("approved", &true).await?;
    println!("{}", loan.result().await?);
    Ok(())
}

#[expect(dead_code, reason = "it only has to compile")]
async fn tls_and_users(nodes: Vec<String>, password: &str) -> anyhow::Result<()> {
    let tls = TlsOptions { cacert: Some("ca.crt".into()), ..TlsOptions::default() }; // also `cert` and `key`
    let client = Client::new(nodes).secured(Security::default().tls(tls.connector()?).login("app", password));
    client.get("greeting").await?;
    Ok(())
}
