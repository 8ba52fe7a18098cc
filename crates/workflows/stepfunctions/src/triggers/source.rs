//! What triggers need from a node: the changes of keys, and the messages of queues.

use futures_util::future::BoxFuture;

use crate::catalog::TriggerSource;
use crate::exception::Exception;

/// A trigger's source, and the rights with which it is read.
#[derive(Clone, Debug)]
pub struct Subscriber {
    /// What is read.
    pub source: TriggerSource,
    /// The user with whose rights it is read.
    pub author: Option<String>,
    /// The state machine that is started.
    pub machine_arn: String,
    /// Its role.
    pub role_arn: String,
}

/// Opens the sources of triggers. An exception with a status of 500 or more is trouble of the cluster, and no problem of the trigger.
pub trait Sources: Send + Sync {
    /// Fails unless the source can be read. Returns the position after all that it has now, if it has positions.
    fn check<'a>(&'a self, subscriber: &'a Subscriber) -> BoxFuture<'a, Result<Option<String>, Exception>>;

    /// Begins to read after a position.
    fn open(&self, subscriber: Subscriber, position: Option<String>)
    -> BoxFuture<'_, Result<Box<dyn Feed>, Exception>>;
}

/// A source that is being read.
pub trait Feed: Send {
    /// Waits a while for the next messages.
    fn next(&mut self) -> BoxFuture<'_, Result<Batch, Exception>>;

    /// Deletes messages from a queue, by their receipts.
    fn acknowledge(&mut self, _receipts: Vec<String>) -> BoxFuture<'_, Result<(), Exception>> {
        Box::pin(async { Ok(()) })
    }
}

/// What one read has found.
#[derive(Debug, Default)]
pub struct Batch {
    /// The messages.
    pub messages: Vec<Message>,
    /// Where a later read may begin, once these and all earlier messages have their executions.
    pub position: Option<String>,
    /// What the source had lost before the trigger could read it.
    pub gap: Option<String>,
}

/// A message, or a change of a key.
#[derive(Debug)]
pub struct Message {
    /// The same in each delivery, and unlike that of any other message of its source.
    pub id: Vec<u8>,
    /// The input of its execution.
    pub input: String,
    /// What deletes it from its queue.
    pub receipt: Option<String>,
}
