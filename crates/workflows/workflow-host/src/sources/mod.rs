//! What triggers read: the changes of keys in this cluster (`keys`), and the messages of a queue of SQS (`queue`).

mod keys;
mod queue;

use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use quorate_stepfunctions::{Exception, Feed, Sources, Subscriber, TriggerSource};

use crate::tasks::NodeTasks;
use keys::Changes;
use queue::Messages;

/// The tasks own the API, which owns this.
pub(crate) struct NodeSources(pub Weak<NodeTasks>);

impl NodeSources {
    fn tasks(&self) -> Result<Arc<NodeTasks>, Exception> {
        self.0.upgrade().ok_or_else(|| Exception::new(503, "ServiceUnavailable", "the node stops"))
    }
}

impl Sources for NodeSources {
    fn check<'a>(&'a self, subscriber: &'a Subscriber) -> BoxFuture<'a, Result<Option<String>, Exception>> {
        Box::pin(async move {
            match &subscriber.source {
                TriggerSource::Prefix(prefix) => {
                    Changes::new(self.tasks()?, subscriber, prefix).present().await.map(|now| Some(now.0.to_string()))
                }
                TriggerSource::QueueUrl(url) => Messages::open(self.tasks()?, subscriber, url).await.map(|_| None),
            }
        })
    }

    fn open(
        &self,
        subscriber: Subscriber,
        position: Option<String>,
    ) -> BoxFuture<'_, Result<Box<dyn Feed>, Exception>> {
        Box::pin(async move {
            Ok(match &subscriber.source {
                TriggerSource::Prefix(prefix) => {
                    Box::new(Changes::new(self.tasks()?, &subscriber, prefix).after(position.as_deref()))
                        as Box<dyn Feed>
                }
                TriggerSource::QueueUrl(url) => Box::new(Messages::open(self.tasks()?, &subscriber, url).await?),
            })
        })
    }
}

/// What a person has to mend.
fn problem(why: impl Into<String>) -> Exception {
    Exception::new(400, "ValidationException", why)
}
