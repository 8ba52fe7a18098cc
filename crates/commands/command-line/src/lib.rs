//! What the commands of all products share: the flags that reach a cluster, the flags of the log, and printing.

mod credentials;
mod endpoints;
mod given_file;
mod guarded;
pub mod log;
pub mod new_file;
mod node_number;
mod remote;
mod terminal;

pub use credentials::CredentialArgs;
pub use endpoints::Endpoints;
pub use given_file::read_file;
pub use guarded::{end_like, guarded};
pub use node_number::node_number;
pub use remote::Remote;
pub use terminal::{
    Consent, Line, Output, Table, aside, confirm, emit, emit_paragraph, facts, harmless, harmless_lines, left,
    next_screen, right,
};

/// Runs a command that has no end of its own, until it fails or the user presses Ctrl-C.
pub async fn until_ctrl_c(work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    tokio::select! {
        ended = work => ended,
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

/// Runs a command to its end on this thread. The future is boxed, so that the runtime is compiled once for all commands.
pub fn block_on<'w>(work: impl Future<Output = anyhow::Result<()>> + 'w) -> anyhow::Result<()> {
    let work: futures_util::future::LocalBoxFuture<'w, _> = Box::pin(work);
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}
