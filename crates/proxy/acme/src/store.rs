//! What a place for records has to do. A record holds private keys, so no error may quote one.

use std::convert::Infallible;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use quorate_service_catalog::Acme;

/// Takes the bytes of a record, which are `None` while there is no record, or the reason why they cannot be read.
pub type OnChange<'a> = dyn Fn(Result<Option<&[u8]>, String>) + Send + Sync + 'a;

/// Has the records of all services.
pub trait Store: Send + Sync {
    /// The place of one service's record.
    fn place(&self, service: &str) -> Arc<dyn RecordStore>;
}

/// Has the record of one service.
pub trait RecordStore: Send + Sync {
    /// The file or the key, for messages.
    fn name(&self) -> String;

    /// Calls `on_change` with the record, and again whenever it may have changed. A record counts as known here when the call returns.
    fn follow<'a>(&'a self, on_change: &'a OnChange<'a>) -> BoxFuture<'a, Infallible>;

    /// Waits until no other proxy orders. It fails if `settings` are not those that the proxies have in common.
    fn lock<'a>(&'a self, settings: &'a Acme) -> BoxFuture<'a, Result<Box<dyn Turn + 'a>, String>>;
}

/// The right to change a record. Dropping it lets another proxy have a turn.
pub trait Turn: Send {
    /// The newest record.
    fn read(&mut self) -> BoxFuture<'_, Result<Option<Vec<u8>>, String>>;

    /// Replaces the record durably. It fails once another proxy may have a turn.
    fn write(&mut self, record: Vec<u8>) -> BoxFuture<'_, Result<(), String>>;

    /// Waits until the proxies know what this turn read or wrote last.
    fn until_known(&mut self) -> BoxFuture<'_, Result<(), String>>;
}
