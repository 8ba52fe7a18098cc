//! The keys of the file that concern a keyspace or the cluster: their names, their values as text, and which value is in force.
//! [`quorate_control::settings`] says how the cluster decides on them.

use std::time::Duration;

use quorate_control::settings::{Key, Scope, Setting, Settings, Value, Values};
use quorate_control::swami::{NAME_BYTES_MAX, PATIENCE_MAX};
use quorate_timing::duration::{format_without_days, milliseconds};

use super::{
    AutoCompaction, AutoCompactionMode, Bounds, Config, KeyspaceConfig, REQUEST_BYTES_MAX, TXN_OPS_MAX, WorkflowsConfig,
};

/// A setting that the cluster holds.
pub struct Declared {
    /// Which one it is.
    pub setting: Setting,
    /// Its name in commands, and in the file if it is there.
    pub name: &'static str,
    /// Whether a keyspace may have a value of its own.
    pub is_for_keyspaces: bool,
    /// Whether a user may.
    pub is_for_users: bool,
    /// Its sentence in the manual.
    pub description: &'static str,
}

/// All settings of the cluster.
#[rustfmt::skip]
pub const SETTINGS: [Declared; 11] = [
    Declared { setting: Setting::Quota, name: "quota_bytes", is_for_keyspaces: true, is_for_users: true,
        description: "The size from which puts are refused." },
    Declared { setting: Setting::AutoCompaction, name: "auto_compaction_retention", is_for_keyspaces: true, is_for_users: false,
        description: "Which old versions are kept; by revisions, like `'10000 revisions'`." },
    Declared { setting: Setting::IdempotencyTtl, name: "idempotency_ttl_ms", is_for_keyspaces: true, is_for_users: false,
        description: "How long the answer to a write with an operation id is remembered." },
    Declared { setting: Setting::Compare, name: "compare_ms", is_for_keyspaces: true, is_for_users: false,
        description: "How often members compare what they hold." },
    Declared { setting: Setting::ReadRounds, name: "read_rounds", is_for_keyspaces: true, is_for_users: false,
        description: "Whether the leader of a `consensus` keyspace asks a majority for each read." },
    Declared { setting: Setting::FailoverMin, name: "failover_min_ms", is_for_keyspaces: false, is_for_users: false,
        description: "How long a member must be silent at least before it is removed." },
    Declared { setting: Setting::WorkflowRetention, name: "workflows.retention_ms", is_for_keyspaces: false, is_for_users: false,
        description: "How long an execution is kept after its end." },
    Declared { setting: Setting::Rate, name: "requests_per_second", is_for_keyspaces: true, is_for_users: true,
        description: "The [rate](../operate/tenants.md#rates) at each node. It is in no file." },
    Declared { setting: Setting::WaitForDistant, name: "wait_for_distant", is_for_keyspaces: true, is_for_users: false,
        description: "Whether [distant nodes](../store/replication.md#a-distant-member) stay members of chains. It is in no file." },
    Declared { setting: Setting::TxnOps, name: "txn_ops_max", is_for_keyspaces: false, is_for_users: false,
        description: "The most conditions of a transaction, and operations of each branch." },
    Declared { setting: Setting::RequestBytes, name: "request_bytes_max", is_for_keyspaces: false, is_for_users: false,
        description: "The largest request." },
];

/// The longest time that the `_system` log can hold.
const TIME_MAX: Duration = Duration::from_nanos(u64::MAX);

impl Config {
    /// The settings that this file names. A default counts as not named, since `quorate node join` writes all defaults out.
    #[must_use]
    pub fn settings(&self) -> Values {
        let value = |setting| value_in(&self.bounds, &self.workflows, self.auto_compaction(None), setting);
        let named =
            SETTINGS.iter().map(|declared| declared.setting).filter(|setting| value(*setting) != default(*setting));
        let mut values: Values = named.map(|setting| (Key::of_cluster(setting), value(setting))).collect();
        for (name, own) in &self.keyspaces {
            if name.len() <= NAME_BYTES_MAX && *own != KeyspaceConfig::default() {
                let key = Key { scope: Scope::Keyspace(name.clone()), setting: Setting::AutoCompaction };
                values.insert(key, retention(self.auto_compaction(Some(name))));
            }
        }
        values
    }
}

/// The value that is in force on a node whose file names `own`.
#[must_use]
pub fn in_force(settings: &Settings, key: &Key, own: &Values) -> Value {
    settings.get(key, own).map_or_else(|| default(key.setting), |(value, _)| value)
}

fn default(setting: Setting) -> Value {
    value_in(&Bounds::default(), &WorkflowsConfig::default(), AutoCompaction::Off, setting)
}

fn value_in(bounds: &Bounds, workflows: &WorkflowsConfig, rule: AutoCompaction, setting: Setting) -> Value {
    match setting {
        Setting::Quota => Value::Bytes(bounds.quota_bytes),
        Setting::AutoCompaction => retention(rule),
        Setting::IdempotencyTtl => time(bounds.idempotency_ttl_ms),
        Setting::Compare => time(bounds.compare_ms),
        Setting::ReadRounds => Value::Switch(bounds.read_rounds),
        Setting::FailoverMin => time(bounds.failover_min_ms),
        Setting::WorkflowRetention => time(workflows.retention_ms),
        Setting::Rate => Value::PerSecond(0),
        Setting::WaitForDistant => Value::Switch(false),
        Setting::TxnOps => Value::Count(bounds.txn_ops_max()),
        Setting::RequestBytes => Value::Bytes(bounds.request_bytes_max()),
    }
}

fn time(ms: u64) -> Value {
    Value::Time(Duration::from_millis(ms).min(TIME_MAX))
}

impl AutoCompaction {
    /// The rule that a value of [`Setting::AutoCompaction`] stands for.
    #[must_use]
    pub fn of(value: Value) -> Self {
        match value {
            Value::Revisions(count) => Self::Revision(count),
            Value::Time(time) if !time.is_zero() => Self::Periodic(time),
            _ => Self::Off,
        }
    }
}

fn retention(rule: AutoCompaction) -> Value {
    match rule {
        AutoCompaction::Off => Value::Time(Duration::ZERO),
        AutoCompaction::Periodic(time) => Value::Time(time.min(TIME_MAX)),
        AutoCompaction::Revision(count) => Value::Revisions(count),
    }
}

/// The name of a setting.
#[must_use]
pub fn name(setting: Setting) -> &'static str {
    SETTINGS.iter().find(|declared| declared.setting == setting).map_or("", |declared| declared.name)
}

/// The setting of this name, for the cluster, a keyspace or a user.
///
/// # Errors
/// When there is no such setting, or it cannot differ between keyspaces or users.
pub fn parse_key(name: &str, scope: Scope) -> Result<Key, String> {
    let Some(declared) = SETTINGS.iter().find(|declared| declared.name == name) else {
        return Err(format!(
            "the cluster has no setting `{name}`, only {}",
            SETTINGS.map(|declared| declared.name).join(", ")
        ));
    };
    match scope {
        Scope::Keyspace(_) if !declared.is_for_keyspaces => {
            Err(format!("`{name}` holds for the whole cluster: leave the keyspace out"))
        }
        Scope::User(_) if !declared.is_for_users => {
            Err(format!("a user has no `{name}`, only `quota_bytes` and `requests_per_second`"))
        }
        scope => Ok(Key { scope, setting: declared.setting }),
    }
}

/// Parses a value as the file has it. A retention by revisions is written like `10000 revisions`.
///
/// # Errors
/// When the text is no value of this setting.
pub fn parse_value(setting: Setting, text: &str) -> Result<Value, String> {
    let value = match setting {
        Setting::Quota => {
            Value::Bytes(quorate_timing::size::parse(text).map_err(|why| format!("{why}, or 0 for no quota"))?)
        }
        Setting::RequestBytes => Value::Bytes(quorate_timing::size::parse(text)?),
        Setting::TxnOps => {
            Value::Count(text.parse().map_err(|_| format!("`{text}` is no number of operations, like 1024"))?)
        }
        Setting::Rate => {
            let advice = "write a whole number like 500, or 0 for no limit";
            Value::PerSecond(text.parse().map_err(|_| format!("`{text}` is no number of requests: {advice}"))?)
        }
        Setting::ReadRounds | Setting::WaitForDistant => {
            Value::Switch(text.parse().map_err(|_| format!("`{text}` is neither true nor false"))?)
        }
        Setting::AutoCompaction => {
            let count = text.strip_suffix("revisions").map(str::trim_end);
            let rule = KeyspaceConfig {
                auto_compaction_mode: count.map(|_| AutoCompactionMode::Revision),
                auto_compaction_retention: Some(count.unwrap_or(text).to_owned()),
            };
            retention(rule.auto_compaction(&KeyspaceConfig::default())?)
        }
        _ => time(milliseconds(text)?),
    };
    check(setting, value)?;
    Ok(value)
}

/// Checks the range of a value, from a file or from a command.
pub(super) fn check(setting: Setting, value: Value) -> Result<(), String> {
    match (setting, value) {
        (Setting::FailoverMin, Value::Time(time)) if time > PATIENCE_MAX => {
            Err(format!("`failover_min_ms` must be at most {}", PATIENCE_MAX.as_millis()))
        }
        (Setting::TxnOps, Value::Count(count)) if !(1..=TXN_OPS_MAX).contains(&count) => {
            Err(format!("`txn_ops_max` (--max-txn-ops) must be from 1 to {TXN_OPS_MAX}"))
        }
        (Setting::RequestBytes, Value::Bytes(bytes)) if !(1..=REQUEST_BYTES_MAX).contains(&bytes) => {
            Err(format!("`request_bytes_max` (--max-request-bytes) must be from 1 to {REQUEST_BYTES_MAX} (16 MiB)"))
        }
        (Setting::IdempotencyTtl, Value::Time(Duration::ZERO)) => {
            Err("`idempotency_ttl_ms` is 0: no operation could be sent again in time".into())
        }
        _ => Ok(()),
    }
}

/// A value as [`parse_value`] reads it.
#[must_use]
pub fn text(value: Value) -> String {
    match value {
        Value::Bytes(bytes) => bytes.to_string(),
        Value::Revisions(count) => format!("{count} revisions"),
        Value::PerSecond(count) | Value::Count(count) => count.to_string(),
        Value::Switch(is_on) => is_on.to_string(),
        Value::Time(Duration::ZERO) => "0".to_owned(),
        Value::Time(time) => format_without_days(Duration::from_millis(time.as_millis() as u64)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_read_as_it_is_shown() {
        for Declared { setting, .. } in SETTINGS {
            assert_eq!(parse_value(setting, &text(default(setting))), Ok(default(setting)));
            assert!(parse_value(setting, "-1").is_err() && parse_value(setting, "").is_err());
        }
        for (written, shown) in [("72", "72h"), ("1h30m", "90m"), ("10 revisions", "10 revisions"), ("0revisions", "0")]
        {
            assert_eq!(parse_value(Setting::AutoCompaction, written).map(text).as_deref(), Ok(shown));
        }
        assert!(parse_value(Setting::FailoverMin, "1h").is_err() && parse_value(Setting::IdempotencyTtl, "0").is_err());
    }
}
