//! Long work runs on other threads, since a gateway may share its thread with the event loop of a keyspace.
//!
//! Each kind of work has its own bound, so that a hash of the whole store delays no answer that only has to be encoded.

use std::any::Any;

use tokio::sync::Semaphore;

use crate::error::{Error, Pending};

/// How many long reads run at once. More would only occupy the memory of more answers.
static READS: Semaphore = Semaphore::const_new(2);
/// How many reads that mostly wait for the disk run at once.
static COLD_READS: Semaphore = Semaphore::const_new(8);
/// How many long messages are encoded, decoded or freed at once.
static MESSAGES: Semaphore = Semaphore::const_new(2);

/// Runs a long read or computation on another thread.
///
/// # Errors
/// [`Error::Stopped`] when the node is shutting down.
pub async fn offload<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    run_within(&READS, work).await
}

/// Runs a read of a bounded size that waits for the disk on another thread.
pub(crate) async fn offload_cold<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    run_within(&COLD_READS, work).await
}

/// Encodes, decodes or frees a long message on another thread.
///
/// # Errors
/// [`Error::Stopped`] when the node is shutting down.
pub async fn offload_message<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    run_within(&MESSAGES, work).await
}

async fn run_within<T: Send + 'static>(
    bound: &'static Semaphore,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    let done = run_erased(bound, Box::new(move || Box::new(work()))).await?;
    Ok(*done.downcast().expect("the work returns this type"))
}

type Erased = Box<dyn Any + Send>;
type ErasedWork = Box<dyn FnOnce() -> Erased + Send>;

/// Knows no type of the work, so that tokio's task is compiled once, and not for each caller.
fn run_erased(bound: &Semaphore, work: ErasedWork) -> Pending<'_, Erased> {
    Box::pin(async move {
        let _permit = bound.acquire().await.expect("it is never closed");
        match tokio::task::spawn_blocking(work).await {
            Ok(found) => Ok(found),
            // A read panics only if the store is broken.
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => Err(Error::Stopped),
        }
    })
}
