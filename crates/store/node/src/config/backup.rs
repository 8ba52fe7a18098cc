//! The table `[backup]`: where and how often a node saves snapshots by itself.

use std::io;
use std::num::NonZeroUsize;
use std::path::PathBuf;

use quorate_backup::{Destination, S3Config};
use quorate_timing::duration::in_milliseconds;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::folder::expand_home;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BackupConfig {
    /// A folder, or `s3://BUCKET/PREFIX`. Default: no scheduled backups.
    pub to: Option<PathBuf>,
    /// The time between two backups, at least a second. Default: `"1h"`.
    #[serde(deserialize_with = "in_milliseconds")]
    #[schemars(with = "quorate_schema::Quantity")]
    pub interval_ms: u64,
    /// How many backups of this cluster stay; older ones are removed after a new one is complete. Default: 24.
    pub keep: NonZeroUsize,
    /// Names of keyspaces to leave out. Default: none.
    pub without: Vec<String>,
    /// An existing folder in which the node assembles any snapshot. Default: the data folder.
    pub staging: Option<PathBuf>,
    /// How to reach S3.
    pub s3: S3Config,
}

impl Default for BackupConfig {
    fn default() -> Self {
        let keep = NonZeroUsize::new(24).expect("it is not 0");
        Self { to: None, interval_ms: 3_600_000, keep, without: Vec::new(), staging: None, s3: S3Config::default() }
    }
}

impl BackupConfig {
    /// Where the backups of `cluster` are, if anywhere.
    ///
    /// # Errors
    /// When a setting is missing here and in the environment, or is malformed.
    pub fn destination(&self, cluster: &str) -> io::Result<Option<Destination>> {
        self.to.as_ref().map(|to| Destination::new(cluster, to, &self.s3)).transpose()
    }

    /// Checks the settings, and expands `~` in paths.
    pub(super) fn prepare(&mut self) -> Result<(), String> {
        for path in [&mut self.to, &mut self.staging, &mut self.s3.ca_file].into_iter().flatten() {
            *path = expand_home(path)?;
        }
        if self.interval_ms < 1_000 {
            return Err("`interval_ms` in [backup] is less than a second: write a time like \"1h\"".into());
        }
        if self.to.is_none() && !super::is_default(&Self { staging: None, ..self.clone() }) {
            return Err("[backup] has no `to`: name a folder, or s3://BUCKET/PREFIX".into());
        }
        Ok(())
    }
}
