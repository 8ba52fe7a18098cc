//! Which old versions are forgotten automatically, in the terms of etcd: a mode, and how much is retained.

use std::str::FromStr;
use std::time::Duration;

use quorate_timing::duration;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

/// What a retention counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, clap::ValueEnum, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AutoCompactionMode {
    /// Time.
    #[default]
    Periodic,
    /// Revisions.
    Revision,
}

/// The rule for one keyspace.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum AutoCompaction {
    /// All versions are kept until somebody compacts.
    #[default]
    Off,
    /// A version is forgotten when it has been superseded for this long.
    Periodic(Duration),
    /// The last so many revisions can be read.
    Revision(u64),
}

/// The settings of one keyspace, or of all.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, clap::Args, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeyspaceConfig {
    /// What the retention of old versions counts: time, which is the default, or revisions.
    #[arg(long, value_enum)]
    pub auto_compaction_mode: Option<AutoCompactionMode>,
    /// How much of the old versions is retained: hours or a time like 30m, or a number of revisions. By default, and with 0, all are
    /// kept until somebody compacts.
    #[arg(long, value_name = "RETENTION")]
    #[serde(default, deserialize_with = "text_or_number")]
    #[schemars(with = "Option<quorate_schema::Quantity>")]
    pub auto_compaction_retention: Option<String>,
}

impl KeyspaceConfig {
    /// The rule for a keyspace. Settings that are missing here are taken from `defaults`.
    ///
    /// # Errors
    /// When the retention does not fit the mode.
    pub fn auto_compaction(&self, defaults: &Self) -> Result<AutoCompaction, String> {
        let mode = self.auto_compaction_mode.or(defaults.auto_compaction_mode).unwrap_or_default();
        let retention = self.auto_compaction_retention.as_ref().or(defaults.auto_compaction_retention.as_ref());
        let retention = retention.map_or("0", String::as_str);
        let number = u64::from_str(retention).ok();
        match (mode, number) {
            (_, Some(0)) => Ok(AutoCompaction::Off),
            (AutoCompactionMode::Revision, Some(count)) => Ok(AutoCompaction::Revision(count)),
            (AutoCompactionMode::Revision, None) => Err(format!(
                "`{retention}` is no number of revisions: with the mode `revision`, retain a number like 10000"
            )),
            (AutoCompactionMode::Periodic, _) => {
                let hours = number.and_then(|hours| hours.checked_mul(3_600)).map(Duration::from_secs);
                let time = hours
                    .or_else(|| duration::parse(retention).ok())
                    .ok_or_else(|| format!("`{retention}` is no time: retain hours, or a time like 30m or 1h30m"))?;
                Ok(if time.is_zero() { AutoCompaction::Off } else { AutoCompaction::Periodic(time) })
            }
        }
    }
}

/// Accepts both `1`, as people write it, and `"1"`, as in etcd's own configuration.
pub(super) fn text_or_number<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Either {
        Number(u64),
        Text(String),
    }
    match Either::deserialize(from)? {
        Either::Number(number) => Ok(Some(number.to_string())),
        Either::Text(text) => Ok(Some(text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(mode: Option<AutoCompactionMode>, retention: &str) -> Result<AutoCompaction, String> {
        let auto_compaction_retention = Some(retention.to_owned());
        KeyspaceConfig { auto_compaction_mode: mode, auto_compaction_retention }
            .auto_compaction(&KeyspaceConfig::default())
    }

    #[test]
    fn a_retention_means_what_it_means_to_etcd() {
        let minutes = |count: u64| Ok(AutoCompaction::Periodic(Duration::from_secs(60 * count)));
        for (retention, expected) in [
            ("1", minutes(60)),
            ("30m", minutes(30)),
            ("1h30m", minutes(90)),
            ("1.5h", minutes(90)),
            ("72h", minutes(4_320)),
        ] {
            assert_eq!(rule(None, retention), expected, "{retention}");
            assert_eq!(rule(Some(AutoCompactionMode::Periodic), retention), expected, "{retention}");
        }
        assert_eq!(rule(Some(AutoCompactionMode::Revision), "1000"), Ok(AutoCompaction::Revision(1_000)));
        for mode in [AutoCompactionMode::Periodic, AutoCompactionMode::Revision] {
            assert_eq!(rule(Some(mode), "0"), Ok(AutoCompaction::Off));
            for wrong in ["", "-1", "soon", "5 m", "h"] {
                assert!(rule(Some(mode), wrong).is_err(), "{wrong}");
            }
        }
        assert_eq!(rule(None, "0s"), Ok(AutoCompaction::Off));
        assert!(rule(Some(AutoCompactionMode::Revision), "1h").is_err());
    }

    #[test]
    fn a_keyspace_says_only_what_is_different_there() {
        let all: KeyspaceConfig = toml::from_str("auto_compaction_retention = 2").expect("a number is a retention");
        let own = |text: &str| {
            let own: KeyspaceConfig = toml::from_str(text).expect("it is valid");
            own.auto_compaction(&all)
        };
        assert_eq!(own(""), Ok(AutoCompaction::Periodic(Duration::from_secs(7_200))));
        assert_eq!(own("auto_compaction_retention = \"0\""), Ok(AutoCompaction::Off));
        assert_eq!(own("auto_compaction_mode = \"revision\""), Ok(AutoCompaction::Revision(2)));
    }
}
