//! A definition as people keep it: JSON or YAML, with `${NAME}` where SAM, CloudFormation or Terraform puts a value.
//!
//! Without `--set` and `--substitutions`, nothing is replaced, so a `${...}` that is meant literally stays. With either, each name needs a
//! value, and `$${NAME}` or `${!NAME}` stands for the literal text, as in Terraform and in CloudFormation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use quorate_states_language::definition::DEFINITION_BYTES_MAX;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::service::note;
use super::{read_file, read_text};
use crate::cli::yaml;

/// CloudFormation's own parameters that have the same value nearly everywhere, or the one that these commands use.
const PSEUDO_PARAMETERS: [(&str, &str); 3] =
    [("AWS::Partition", "aws"), ("AWS::Region", "us-east-1"), ("AWS::URLSuffix", "amazonaws.com")];
/// The longest that the text between `${` and `}` can be.
const NAME_BYTES_MAX: usize = 256;

/// A file with a definition.
#[derive(clap::Args, Debug)]
pub struct DefinitionFile {
    /// The definition, in JSON or YAML; `-` is standard input.
    file: PathBuf,
    #[command(flatten)]
    substitutions: Substitutions,
}

/// The values for the substitutions in a definition.
#[derive(clap::Args, Debug)]
pub struct Substitutions {
    /// Put VALUE wherever the definition has ${NAME}. May be repeated.
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = assignment)]
    values: Vec<(String, String)>,
    /// Take such values from a file: JSON, YAML, or lines with NAME=VALUE. `--set` goes first.
    #[arg(long = "substitutions", value_name = "FILE")]
    values_file: Option<PathBuf>,
}

/// A definition as JSON.
pub(super) struct Source {
    /// Its file, for messages.
    pub name: String,
    pub text: String,
}

impl DefinitionFile {
    pub(super) fn read(&self) -> anyhow::Result<Source> {
        self.substitutions.read(&self.file)
    }
}

impl Substitutions {
    /// Reads a definition, and fills these values in.
    pub(super) fn read(&self, file: &Path) -> anyhow::Result<Source> {
        let mut filler = Filler { values: self.values()?, missing: BTreeSet::new() };
        let (name, written) = (file.display().to_string(), read_text(file)?);
        let text = if is_yaml(file, &written) {
            let definition = yaml::parse(&written, &mut |text| filler.fill(text, Surroundings::Text));
            printed(&definition.with_context(|| format!("{name} is not valid YAML"))?)
        } else {
            filler.fill(&written, Surroundings::Json)
        };
        if !filler.missing.is_empty() {
            let missing = Vec::from_iter(filler.missing).join(", ");
            let advice = "Give each with --set NAME=VALUE, or all with --substitutions FILE";
            ensure!(filler.values.is_none(), "{name} needs values for {missing}. {advice}. $${{NAME}} stays as text");
            note(&format!("{name} has substitutions that stay as they are: {missing}. {advice}"));
        }
        Ok(Source { name, text })
    }

    fn values(&self) -> anyhow::Result<Option<BTreeMap<String, Value>>> {
        if self.values.is_empty() && self.values_file.is_none() {
            return Ok(None);
        }
        let mut values = BTreeMap::from(PSEUDO_PARAMETERS.map(|(name, value)| (name.to_owned(), value.into())));
        values.extend(self.values.iter().map(|(name, value)| (name.clone(), value.as_str().into())));
        let Some(file) = &self.values_file else { return Ok(Some(values)) };
        let text = read_text(file)?;
        let mut written = values_in(&text).with_context(|| format!("cannot use {}", file.display()))?;
        written.retain(|(name, _)| self.values.iter().all(|(given, _)| given != name));
        // SAM's values often refer to resources. One whose reference has no value counts as missing.
        let mut references = Filler { values: Some(values.clone()), missing: BTreeSet::new() };
        for (name, value) in written {
            let filled = value.as_str().map(|text| references.fill(text, Surroundings::Text).into()).unwrap_or(value);
            if std::mem::take(&mut references.missing).is_empty() {
                values.insert(name, filled);
            }
        }
        Ok(Some(values))
    }
}

/// Reads a definition without substitutions, as JSON.
pub(crate) fn read_definition(file: &Path) -> anyhow::Result<String> {
    Ok(Substitutions { values: Vec::new(), values_file: None }.read(file)?.text)
}

/// The same for a definition in YAML that is part of this program.
pub(crate) fn definition_as_json(text: &str) -> anyhow::Result<String> {
    Ok(printed(&data_in(text)?))
}

/// Reads a file of JSON or YAML that is not a definition.
pub(super) fn read_data(file: &Path, bytes_max: usize) -> anyhow::Result<Value> {
    let text = read_file(file, bytes_max)?;
    let is_json = file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
    let data = if is_json { serde_json::from_str(&text).map_err(Into::into) } else { data_in(&text) };
    data.with_context(|| format!("cannot use {}", file.display()))
}

fn data_in(text: &str) -> anyhow::Result<Value> {
    if text.trim_start().starts_with(['{', '[']) {
        return Ok(serde_json::from_str(text)?);
    }
    Ok(yaml::parse(text, &mut str::to_owned)?)
}

/// Whatever is not clearly YAML counts as JSON, and gets that parser's diagnostics. Valid JSON stays as it is written, under any name.
fn is_yaml(file: &Path, text: &str) -> bool {
    let is_field = |line: &str| ["StartAt:", "States:", "Type:"].iter().any(|key| line.trim_start().starts_with(key));
    let is_named = file.extension().is_some_and(|it| it.eq_ignore_ascii_case("yaml") || it.eq_ignore_ascii_case("yml"));
    if text.trim_start().starts_with('{') {
        is_named && serde_json::from_str::<IgnoredAny>(text).is_err()
    } else {
        is_named || text.lines().any(is_field)
    }
}

/// With indentation for people, unless that makes it too large.
fn printed(definition: &Value) -> String {
    let indented = format!("{definition:#}");
    if indented.len() <= DEFINITION_BYTES_MAX { indented } else { definition.to_string() }
}

fn assignment(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').filter(|(name, _)| is_name(name.trim())).ok_or("say NAME=VALUE")?;
    Ok((name.trim().to_owned(), value.to_owned()))
}

/// The values in a plain object, in SAM's `DefinitionSubstitutions`, in what `terraform output -json` prints, in CloudFormation's lists
/// of parameters and outputs, or in lines as `.env` and `.tfvars` have them.
fn values_in(text: &str) -> anyhow::Result<Vec<(String, Value)>> {
    let lines = text.lines().map(str::trim).enumerate().filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let assignments: Vec<_> =
        lines.map(|(at, line)| (at + 1, assignment(line.trim_start_matches("export ")))).collect();
    if assignments.first().is_none_or(|(_, first)| first.is_ok()) {
        let value = |(line, assigned): (usize, Result<(String, String), String>)| match assigned {
            Ok((name, value)) => Ok((name, line_value(&value))),
            Err(advice) => bail!("line {line}: {advice}"),
        };
        return assignments.into_iter().map(value).collect();
    }
    let mut data = data_in(text)?;
    match data.get_mut("DefinitionSubstitutions").map(Value::take).unwrap_or(data) {
        Value::Object(members) => {
            let plain = |value: Value| value.get("type").and(value.get("value")).cloned().unwrap_or(value);
            Ok(members.into_iter().map(|(name, value)| (name, plain(value))).collect())
        }
        Value::Array(items) => {
            let pair = |item: &Value| {
                let of = |key: &str, value: &str| Some((item[key].as_str()?.to_owned(), item.get(value)?.clone()));
                let found = of("ParameterKey", "ParameterValue").or_else(|| of("OutputKey", "OutputValue"));
                found.context("each item needs ParameterKey and ParameterValue, or OutputKey and OutputValue")
            };
            items.iter().map(pair).collect()
        }
        _ => bail!("it must have a value for each name"),
    }
}

/// What follows the `=` of a line, without its quotes and its comment. As in a shell, a `#` within quotes or a word begins none.
fn line_value(written: &str) -> Value {
    let is_comment = |rest: &str| rest.is_empty() || rest.starts_with('#') || rest.starts_with("//");
    if let Some((text, _)) = quoted(written.trim_start()).filter(|(_, rest)| is_comment(rest.trim_start())) {
        return text.into();
    }
    let comment = written.match_indices('#').find(|(at, _)| written[..*at].ends_with(char::is_whitespace));
    written[..comment.map_or(written.len(), |(at, _)| at)].trim().into()
}

/// If `written` begins with a text in quotes: that text, and the rest. Double quotes have the escapes of JSON.
fn quoted(written: &str) -> Option<(String, &str)> {
    let mut texts = serde_json::Deserializer::from_str(written).into_iter::<String>();
    if let Some(Ok(text)) = texts.next() {
        return Some((text, &written[texts.byte_offset()..]));
    }
    let quote = written.chars().next().filter(|first| ['"', '\''].contains(first))?;
    written[1..].split_once(quote).map(|(text, rest)| (text.to_owned(), rest))
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.:".contains(&byte))
}

/// Replaces substitutions, and remembers those that have no value.
struct Filler {
    /// `None` if nothing is to be replaced.
    values: Option<BTreeMap<String, Value>>,
    missing: BTreeSet<String>,
}

/// What surrounds a substitution.
#[derive(Clone, Copy, PartialEq)]
enum Surroundings {
    Text,
    /// The source of JSON, outside its strings. A value goes there as it is, so that it can be a number or a list.
    Json,
    JsonString,
}

impl Filler {
    fn fill(&mut self, text: &str, mut place: Surroundings) -> String {
        let (mut filled, mut rest) = (String::new(), text);
        let mut is_escaped = false;
        while let Some(next) = rest.chars().next() {
            if let Some((replacement, after)) = self.replace(rest, place) {
                filled += &replacement;
                (rest, is_escaped) = (after, false);
                continue;
            }
            place = match (place, next) {
                (Surroundings::Json, '"') => Surroundings::JsonString,
                (Surroundings::JsonString, '"') if !is_escaped => Surroundings::Json,
                _ => place,
            };
            is_escaped = next == '\\' && !is_escaped;
            filled.push(next);
            rest = &rest[next.len_utf8()..];
        }
        filled
    }

    /// If `text` begins with something to replace: what takes its place, and the text after it.
    fn replace<'t>(&mut self, text: &'t str, place: Surroundings) -> Option<(String, &'t str)> {
        if let Some(after) = text.strip_prefix("$${").or_else(|| text.strip_prefix("${!")) {
            let kept = if self.values.is_some() { "${" } else { &text[..3] };
            return Some((kept.to_owned(), after));
        }
        let rest = text.strip_prefix("${")?;
        let end = rest.bytes().take(NAME_BYTES_MAX).position(|byte| byte == b'}')?;
        let expression = rest[..end].trim();
        let encoded = expression.strip_prefix("jsonencode(").and_then(|rest| rest.strip_suffix(')'));
        let name = Some(encoded.unwrap_or(expression).trim()).filter(|name| is_name(name))?;
        let values = self.values.as_ref();
        let Some(value) = values.and_then(|values| values.get(name.trim_start_matches("var."))) else {
            self.missing.insert(name.to_owned());
            return None;
        };
        let plain = value.as_str().filter(|_| encoded.is_none()).map_or_else(|| value.to_string(), str::to_owned);
        let replacement = if place == Surroundings::JsonString { escaped(plain) } else { plain };
        Some((replacement, &rest[end + 1..]))
    }
}

/// A text as it stands between the quotes of JSON.
fn escaped(text: String) -> String {
    let quoted = Value::from(text).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}
