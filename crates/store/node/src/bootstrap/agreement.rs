//! A founder serves only after a majority of its list of members has agreed on that list.
//!
//! Founders with different lists refuse each other's links, and the `_system` log decides nothing without a majority of its members. That
//! is enough for 1, 3 and 5 founders. With other numbers, the log has fewer members than the list: node 1 of `[1, 2]` decides alone, and
//! would serve as a second cluster beside the nodes that list `[1, 2, 3]`.
//!
//! So such a founder marks its folder before it sends anything, and serves no request while the mark is there. It removes the mark when
//! its links have seen a majority with the same list. Later starts wait for nobody, so one node of two can go on alone.
//!
//! Rejected: holding back the founding command. The swami's `TakeOver` would enter the log first, and the log accepts a founding only as
//! its first change.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use quorate_runtime::net::Founders;
use tokio::time::timeout;

use super::{Bootstrap, cannot_write};
use crate::config::Config;

/// The mark in the data folder of a founder that waits for a majority of its list.
const UNAGREED: &str = "unagreed";

/// How often a founder says that it still waits.
const WARNING_INTERVAL: Duration = Duration::from_secs(5);

/// See the module.
#[derive(Debug)]
pub struct Agreement {
    data: PathBuf,
    /// Where the links note which founders agree; `None` if this node waits for nobody.
    pub founders: Option<Arc<Founders>>,
    /// True for as long as the node must not serve.
    pub is_awaited: Arc<AtomicBool>,
}

impl Agreement {
    /// Finds out whether the node has to wait, and marks its folder if it founds the cluster now. `config` has the first members.
    ///
    /// # Errors
    /// When the folder cannot be written.
    pub fn open(config: &Config, bootstrap: Bootstrap) -> anyhow::Result<Self> {
        let (data, listed) = (config.data.clone(), config.chain());
        let quorum_len = config.system().len() / 2 + 1;
        if bootstrap == Bootstrap::Founds && quorum_len <= listed.len() / 2 {
            let marked = File::create(data.join(UNAGREED)).and_then(|_| File::open(&data)?.sync_all());
            marked.with_context(|| cannot_write(&data))?;
        }
        let waits = data.join(UNAGREED).exists();
        let founders = waits.then(|| Arc::new(Founders::new(config.node_id(), listed.into_iter().collect())));
        Ok(Self { data, founders, is_awaited: Arc::new(waits.into()) })
    }

    /// Waits for the majority, and then lets the node serve.
    ///
    /// # Errors
    /// When the folder cannot be written.
    pub async fn reach(self) -> anyhow::Result<()> {
        let Some(founders) = self.founders else { return Ok(()) };
        while timeout(WARNING_INTERVAL, founders.until_agreed()).await.is_err() {
            tracing::warn!(
                "this node serves nothing until a majority of its list of members has agreed on that list: {founders}. Start the others \
                 with --found and the same list. If this node's list is wrong, correct it and empty its data folder"
            );
        }
        // The mark goes first: a node that has served must not wait again after a restart.
        tokio::task::spawn_blocking(move || remove_mark(&self.data)).await??;
        self.is_awaited.store(false, Ordering::Relaxed);
        Ok(())
    }
}

fn remove_mark(data: &Path) -> anyhow::Result<()> {
    fs::remove_file(data.join(UNAGREED)).and_then(|()| File::open(data)?.sync_all()).with_context(|| cannot_write(data))
}
