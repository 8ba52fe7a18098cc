//! The messages of a queue of SQS. An input has the form that a pipe of EventBridge gives it: a list with one record.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use quorate_stepfunctions::{Batch, Exception, Feed, Message, Subscriber};
use serde_json::{Map, Value, json};

use super::problem;
use crate::tasks::NodeTasks;
use crate::tasks::aws::Principal;

/// The most that SQS allows: how many messages one answer has, and how long it waits for the first.
const MESSAGES_MAX: u64 = 10;
const WAIT_SECONDS: u64 = 20;

pub(super) struct Messages {
    tasks: Arc<NodeTasks>,
    author: Option<String>,
    principal: Principal,
    url: String,
    queue_arn: Value,
}

impl Messages {
    pub async fn open(tasks: Arc<NodeTasks>, subscriber: &Subscriber, url: &str) -> Result<Self, Exception> {
        let Subscriber { author, machine_arn, role_arn, .. } = subscriber.clone();
        let principal = Principal { role_arn: None, machine_arn: Some(machine_arn), machine_role_arn: Some(role_arn) };
        let mut messages = Self { tasks, author, principal, url: url.to_owned(), queue_arn: Value::Null };
        let described = messages.call("getQueueAttributes", json!({"AttributeNames": ["QueueArn"]})).await?;
        messages.queue_arn = described["Attributes"]["QueueArn"].clone();
        Ok(messages)
    }

    async fn call(&self, action: &str, mut parameters: Value) -> Result<Value, Exception> {
        self.tasks.aws.permit("sqs", self.author.as_deref()).await.map_err(|failure| problem(failure.cause))?;
        parameters["QueueUrl"] = self.url.as_str().into();
        let answer = self.tasks.aws.call_for(&self.principal, "sqs", action, &parameters).await;
        answer.map(|answer| answer.result).map_err(|error| problem(format!("sqs:{action} fails: {error}")))
    }

    fn message(&self, received: &Value) -> Option<Message> {
        let attribute = |(name, value): (&String, &Value)| {
            let members = value.as_object().into_iter().flatten();
            let lowered = members.map(|(name, member)| {
                (
                    name.get(..1).unwrap_or_default().to_ascii_lowercase() + name.get(1..).unwrap_or_default(),
                    member.clone(),
                )
            });
            (name.clone(), Value::Object(lowered.collect()))
        };
        let attributes: Map<_, _> =
            received["MessageAttributes"].as_object().into_iter().flatten().map(attribute).collect();
        let record = json!({
            "messageId": received["MessageId"], "body": received["Body"], "attributes": received.get("Attributes").unwrap_or(&json!({})),
            "messageAttributes": attributes, "md5OfBody": received["MD5OfBody"], "eventSource": "aws:sqs",
            "eventSourceARN": self.queue_arn, "awsRegion": self.queue_arn.as_str().and_then(|arn| arn.split(':').nth(3)),
        });
        let (id, receipt) = (received["MessageId"].as_str()?, received["ReceiptHandle"].as_str()?);
        Some(Message { id: id.into(), input: json!([record]).to_string(), receipt: Some(receipt.to_owned()) })
    }
}

impl Feed for Messages {
    fn next(&mut self) -> BoxFuture<'_, Result<Batch, Exception>> {
        Box::pin(async {
            let request = json!({
                "MaxNumberOfMessages": MESSAGES_MAX, "WaitTimeSeconds": WAIT_SECONDS,
                "MessageSystemAttributeNames": ["All"], "MessageAttributeNames": ["All"],
            });
            let answer = self.call("receiveMessage", request).await?;
            let messages: Vec<_> =
                answer["Messages"].as_array().into_iter().flatten().filter_map(|one| self.message(one)).collect();
            if messages.is_empty() {
                tokio::time::sleep(std::time::Duration::from_millis(100)).await; // an emulator may not wait at all
            }
            Ok(Batch { messages, ..Batch::default() })
        })
    }

    fn acknowledge(&mut self, receipts: Vec<String>) -> BoxFuture<'_, Result<(), Exception>> {
        Box::pin(async move {
            if receipts.is_empty() {
                return Ok(());
            }
            let entries: Value = receipts
                .iter()
                .enumerate()
                .map(|(at, receipt)| json!({"Id": at.to_string(), "ReceiptHandle": receipt}))
                .collect();
            // A message that is not deleted comes again, and finds its execution.
            self.call("deleteMessageBatch", json!({"Entries": entries})).await.map(drop)
        })
    }
}
