//! The worker of the client library, against a node.

use std::time::Duration;

use quorate_client::http::Connections;
use quorate_client::worker::{Event, Failure, Task};
use quorate_client::{Client, Security};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::cluster::{Cluster, quorate};
use crate::support::{PATIENCE, soon};

#[tokio::test]
async fn kernel_a_worker_reports_what_its_function_does_and_learns_of_a_stop() {
    let cluster = Cluster::started("worker", 1, "").await;
    let node = &cluster.nodes[0];
    let address = &node.settings.members[0].0;
    let file = cluster.folder.path().join("work.json");
    let work = json!({"Type": "Task", "Resource": "arn:aws:states:us-east-1:000000000000:activity:work", "End": true});
    std::fs::write(&file, json!({"StartAt": "Work", "States": {"Work": work}}).to_string()).expect("a file");
    quorate(node, &["workflow", "create", "work", file.to_str().expect("it is text")]);
    let connections = Connections::secured(Security::default());
    let call = async |operation: &str, body: Value| {
        let target = format!("AWSStepFunctions.{operation}");
        let answer = connections.ask_aws(address, &target, body.to_string().into(), PATIENCE).await.expect("an answer");
        assert!(answer.status().is_success(), "{answer:?}");
        serde_json::from_slice::<Value>(answer.body()).expect("it is JSON")
    };
    let start = async |input: &Value| {
        let machine = "arn:aws:states:us-east-1:000000000000:stateMachine:work";
        let started = call("StartExecution", json!({"stateMachineArn": machine, "input": input.to_string()})).await;
        json!({"executionArn": started["executionArn"]})
    };

    let (tell, mut told) = mpsc::channel(1);
    let function = move |kind: String, task: Task| {
        let tell = tell.clone();
        async move {
            match kind.as_str() {
                "refuses" => return Err(Failure::refused("Declined", "no money")),
                "panics" => panic!("on purpose"),
                "large" => return Ok("x".repeat(256 << 10)),
                "waits" => {
                    tell.send(task.is_cancelled()).await?;
                    task.cancelled().await;
                    tell.send(task.is_cancelled()).await?;
                }
                _ => {}
            }
            Ok(kind)
        }
    };
    let user = async {
        for (input, member, expected) in [
            (json!("works"), "output", r#""works""#),
            (json!("refuses"), "error", "Declined"),
            (json!("panics"), "error", "Quorate.Unknown"),
            (json!("large"), "error", "Quorate.Worker.InvalidOutput"),
            (json!(7), "error", "Quorate.Worker.InvalidInput"),
        ] {
            let execution = start(&input).await;
            let mut described = call("DescribeExecution", execution.clone()).await;
            while described["status"] == "RUNNING" {
                tokio::time::sleep(Duration::from_millis(10)).await;
                described = call("DescribeExecution", execution.clone()).await;
            }
            assert_eq!(described[member], expected, "{input}");
        }
        let execution = start(&json!("waits")).await;
        assert_eq!(told.recv().await, Some(false));
        call("StopExecution", execution).await;
        assert_eq!(told.recv().await, Some(true));
    };
    let client = Client::new([address]);
    let worker = client.worker().activity("work", function.clone()).concurrency(2);
    assert_eq!(soon(worker.run_until(user)).await, Ok(()));

    let (tell, mut told) = mpsc::unbounded_channel();
    let waiting = client.worker().activity("missing", function).on_event(move |event| {
        if let Event::Missing(activity) = event {
            tell.send(activity.to_owned()).expect("the test listens");
        }
    });
    let user = async { assert_eq!(told.recv().await.as_deref(), Some("missing")) };
    assert_eq!(soon(waiting.run_until(user)).await, Ok(()));
}
