//! The settings that an operator has given, by the names of their flags. As in etcd, a file replaces all flags and variables. A flag counts
//! before its variable.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use quorate_command_line::read_file;
use quorate_node::config::CONFIG_BYTES_MAX;
use serde_json::Value;

use super::table::{self, Treatment};
use crate::cli::yaml;

const VARIABLE_PREFIX: &str = "ETCD_";

/// See the module.
#[derive(Default)]
pub struct Given {
    /// An empty text counts as not given.
    values: BTreeMap<&'static str, String>,
    notes: Vec<String>,
    warnings: Vec<String>,
}

impl Given {
    pub fn read(words: &[String], variables: impl Iterator<Item = (OsString, OsString)>) -> anyhow::Result<Self> {
        let mut given = Self::default();
        given.add_variables(variables)?;
        given.add_flags(words)?;
        let Some(path) = given.path("config-file").filter(|_| given.text("version").is_none()) else {
            return Ok(given);
        };
        let mut of_file = Self::default();
        // etcd does not know `import`, so it need not be written into etcd's file.
        of_file.values.extend(given.values.remove_entry("import"));
        if given.values.len() > 1 {
            of_file.warn(format!("as in etcd, other flags and variables are ignored beside {}", path.display()));
        }
        of_file.add_file(&path).with_context(|| format!("the configuration {} is not valid", path.display()))?;
        Ok(of_file)
    }

    fn add_variables(&mut self, variables: impl Iterator<Item = (OsString, OsString)>) -> anyhow::Result<()> {
        let mut unknown = Vec::new();
        for (variable, value) in variables {
            let variable = variable.to_string_lossy();
            let Some(name) = variable.strip_prefix(VARIABLE_PREFIX) else { continue };
            // Images and scripts use ETCD_VERSION for what they install.
            match table::find(&name.to_lowercase().replace('_', "-")).filter(|flag| flag.name != "version") {
                Some(flag) => self.set(flag.name, value.to_str().with_context(|| format!("{variable} is not UTF-8"))?),
                None => unknown.push(variable.into_owned()),
            }
        }
        if !unknown.is_empty() {
            unknown.sort();
            self.warn(format!("these variables are no settings of etcd, and are ignored: {}", unknown.join(", ")));
        }
        Ok(())
    }

    /// Reads `--name value`, `--name=value` and bare switches, each also with one dash.
    fn add_flags(&mut self, words: &[String]) -> anyhow::Result<()> {
        let (mut words, of_variables) = (words.iter(), self.values.clone());
        while let Some(word) = words.next() {
            ensure!(truth(word).is_none(), "`{word}` is no flag: a switch takes its value as in --auto-tls={word}");
            ensure!(
                word.starts_with('-'),
                "`{word}` is no flag. In place of etcd's `gateway` and `grpc-proxy`, there is `quorate proxy`"
            );
            let word = word.trim_start_matches('-');
            let (name, value) = word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
            let flag =
                table::find(name).with_context(|| format!("etcd has no flag --{name}: see `quorate etcd --help`"))?;
            let value = match value {
                Some(value) => value,
                None if flag.is_switch => "true",
                None => words.next().with_context(|| format!("--{name} needs a value"))?,
            };
            if of_variables.get(flag.name).is_some_and(|other| other != value) {
                self.warn(format!("--{name} counts, and the variable for it is ignored"));
            }
            self.set(flag.name, value);
        }
        Ok(())
    }

    fn add_file(&mut self, path: &Path) -> anyhow::Result<()> {
        let settings = match yaml::parse(&read_file(path, CONFIG_BYTES_MAX)?, &mut str::to_owned)? {
            Value::Object(settings) => settings,
            Value::Null => return Ok(()),
            _ => bail!("it must have lines like `name: db1`"),
        };
        for (key, value) in &settings {
            match (key.strip_suffix("-transport-security"), value) {
                (Some(side), Value::Object(section)) => {
                    for (key, value) in section {
                        self.add_key(&flag_of_section(side, key), value)?;
                    }
                }
                (Some(_), Value::Null) => {}
                _ => self.add_key(key, value)?,
            }
        }
        Ok(())
    }

    fn add_key(&mut self, key: &str, value: &Value) -> anyhow::Result<()> {
        match table::find(key) {
            Some(flag) => self
                .set(flag.name, &text_of(value).with_context(|| format!("`{key}` is a table, and must be a value"))?),
            None => self.warn(format!("`{key}` in the file is no setting of etcd, and is ignored")),
        }
        Ok(())
    }

    fn set(&mut self, name: &'static str, value: &str) {
        match value.trim() {
            "" => self.values.remove(name),
            value => self.values.insert(name, value.to_owned()),
        };
    }

    /// Refuses what cannot be done, and notes what has no effect.
    pub fn judge(&mut self) -> anyhow::Result<()> {
        for (name, value) in &self.values {
            let is_off = truth(value) == Some(false);
            match table::find(name).map(|flag| flag.treatment) {
                Some(Treatment::Needless(why)) => self.notes.push(format!("--{name} is not needed: {why}")),
                Some(Treatment::Lacking(what)) if !is_off => {
                    self.warnings.push(format!("--{name} has no effect: {what}"))
                }
                Some(Treatment::Refused(advice)) if !is_off => bail!("--{name} is not supported: {advice}"),
                _ => {}
            }
        }
        Ok(())
    }

    /// Keeps a warning until the log has started.
    pub fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// The same for what needs no attention.
    pub fn note(&mut self, note: String) {
        self.notes.push(note);
    }

    pub fn log_remarks(&self) {
        for note in &self.notes {
            tracing::info!("{note}");
        }
        for warning in &self.warnings {
            tracing::warn!("{warning}");
        }
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        assert!(
            table::find(name).is_some_and(|flag| flag.treatment == Treatment::Effect),
            "the table gives --{name} an effect"
        );
        self.values.get(name).map(String::as_str)
    }

    pub fn string(&self, name: &str) -> Option<String> {
        self.text(name).map(str::to_owned)
    }

    pub fn path(&self, name: &str) -> Option<PathBuf> {
        self.text(name).map(PathBuf::from)
    }

    /// The items between commas.
    pub fn list(&self, name: &str) -> Vec<String> {
        let items = self.text(name).unwrap_or_default().split(',').map(str::trim);
        items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }

    pub fn switch(&self, name: &str) -> anyhow::Result<Option<bool>> {
        self.parsed(name, |text| truth(text).ok_or("write true or false"))
    }

    pub fn number<T: FromStr>(&self, name: &str) -> anyhow::Result<Option<T>> {
        self.parsed(name, |text| text.parse().map_err(|_| "write a whole number in its range"))
    }

    /// A time as Go writes it. In the file it may be a number of nanoseconds. 0 stands for the default.
    pub fn duration(&self, name: &str) -> anyhow::Result<Option<Duration>> {
        let parse =
            |text: &str| text.parse().map(Duration::from_nanos).or_else(|_| quorate_timing::duration::parse(text));
        Ok(self.parsed(name, parse)?.filter(|time| !time.is_zero()))
    }

    pub fn parsed<T, E: Display>(&self, name: &str, parse: impl Fn(&str) -> Result<T, E>) -> anyhow::Result<Option<T>> {
        self.text(name).map(|text| parse(text).map_err(|why| anyhow!("--{name} is `{text}`: {why}"))).transpose()
    }
}

/// The flag for a key of `client-transport-security` or `peer-transport-security`.
fn flag_of_section(side: &str, key: &str) -> String {
    match (side, key) {
        (_, "allowed-cn" | "allowed-hostname") => format!("{side}-cert-{key}"),
        ("client", _) => key.to_owned(),
        _ => format!("{side}-{key}"),
    }
}

/// A value of the file as a flag has it.
fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::Null => Some(String::new()),
        Value::String(text) => Some(text.clone()),
        // Helm prints a large whole number like 8.589934592e+09.
        Value::Number(number) if number.is_f64() => number.as_f64().map(|number| number.to_string()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Array(items) => Some(items.iter().map(text_of).collect::<Option<Vec<_>>>()?.join(",")),
        Value::Object(_) => None,
    }
}

/// The words of Go and of YAML 1.1.
fn truth(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        "true" | "t" | "1" | "yes" | "on" => Some(true),
        "false" | "f" | "0" | "no" | "off" => Some(false),
        _ => None,
    }
}
