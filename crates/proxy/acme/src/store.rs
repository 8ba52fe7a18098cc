//! What a place for records has to do. A record holds private keys, so no error may quote one.

use std::convert::Infallible;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use quorate_service_catalog::Acme;

use crate::Records;

/// Has the records of all services.
pub trait Store: Send + Sync {
    /// The copy that [`Self::follow`] keeps current.
    fn records(&self) -> &Records;

    /// Gives each record to [`Self::records`], and again whenever it changes.
    fn follow(&self) -> BoxFuture<'_, Infallible>;

    /// The place of the record of a service or an account. The name of an account begins with `_`, as that of no service does.
    fn place(&self, name: &str) -> Arc<dyn RecordStore>;
}

/// Has one record.
pub trait RecordStore: Send + Sync {
    /// The file or the key, for messages.
    fn name(&self) -> String;

    /// Waits until no other proxy has a turn.
    fn lock(&self) -> BoxFuture<'_, Result<Box<dyn Turn + '_>, String>>;

    /// Fails if the `settings` of the record's service are not those that the proxies have in common.
    fn check_current<'a>(&'a self, settings: &'a Acme) -> BoxFuture<'a, Result<(), String>>;
}

/// The right to change a record. Dropping it lets another proxy have a turn.
pub trait Turn: Send {
    /// The newest record.
    fn read(&mut self) -> BoxFuture<'_, Result<Option<Vec<u8>>, String>>;

    /// Replaces the record durably. It fails once another proxy may have a turn.
    fn write(&mut self, record: Vec<u8>) -> BoxFuture<'_, Result<(), String>>;

    /// Says that this proxy replaces a certificate by one with other settings, which no proxy of another configuration may undo.
    fn claim(&mut self) {}

    /// Waits until the proxies know what this turn read or wrote last.
    fn until_known(&mut self) -> BoxFuture<'_, Result<(), String>>;
}
