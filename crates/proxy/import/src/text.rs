//! Writes values as TOML. Whatever a user's file contains stays text: it ends no string or comment, and moves no cursor.

use std::fmt::Write;
use std::time::Duration;

use quorate_timing::duration;

/// Keys, which may be dotted, each with its value in TOML.
pub(crate) type Pairs = Vec<(String, String)>;

/// The longest duration that the proxy takes.
const DURATION_MAX: Duration = Duration::from_secs(365 * 86_400);

/// Gives `key` a value, in place of the one that it had.
pub(crate) fn set(pairs: &mut Pairs, key: &str, value: &str) {
    match pairs.iter_mut().find(|(known, _)| known == key) {
        Some(pair) => value.clone_into(&mut pair.1),
        None => pairs.push((key.to_owned(), value.to_owned())),
    }
}

pub(crate) fn get<'a>(pairs: &'a Pairs, key: &str) -> Option<&'a str> {
    pairs.iter().find(|(known, _)| known == key).map(|(_, value)| &**value)
}

pub(crate) fn quote(text: &str) -> String {
    if text.contains(['\\', '"']) && !text.contains(|sign| sign == '\'' || is_hidden(sign)) {
        return format!("'{text}'");
    }
    let mut quoted = String::from('"');
    for sign in text.chars() {
        match sign {
            '"' | '\\' => quoted.extend(['\\', sign]),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            _ if is_hidden(sign) => drop(write!(quoted, "\\u{:04X}", u32::from(sign))),
            _ => quoted.push(sign),
        }
    }
    quoted + "\""
}

pub(crate) fn key(name: &str) -> String {
    let is_bare = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_bare { name.to_owned() } else { quote(name) }
}

pub(crate) fn list(texts: &[String]) -> String {
    array(&Vec::from_iter(texts.iter().map(|text| quote(text))))
}

pub(crate) fn one_or_list(texts: &[String]) -> String {
    if let [text] = texts { quote(text) } else { list(texts) }
}

pub(crate) fn array(values: &[String]) -> String {
    format!("[{}]", values.join(", "))
}

pub(crate) fn table(pairs: &Pairs) -> String {
    let pairs = Vec::from_iter(pairs.iter().map(|(key, value)| format!("{key} = {value}")));
    if pairs.is_empty() { "{}".to_owned() } else { format!("{{ {} }}", pairs.join(", ")) }
}

/// The value of `tls.certificates`, from the files of certificates and keys.
pub(crate) fn certificates(files: &[(String, String)]) -> String {
    let pair = |(cert, key): &(String, String)| format!("{{ cert = {}, key = {} }}", quote(cert), quote(key));
    array(&Vec::from_iter(files.iter().map(pair)))
}

/// An entry of `replace_in_response`.
pub(crate) fn replacement(header: &str, pattern: &str, with: &str) -> String {
    format!("{{ header = {}, pattern = {}, with = {} }}", quote(header), quote(pattern), quote(with))
}

/// Reads a duration like `1m30s`. A bare number has the `unit`.
pub(crate) fn duration(text: &str, unit: &str) -> Result<Duration, String> {
    let unit = if text.ends_with(|last: char| last.is_ascii_digit()) { unit } else { "" };
    let text = text.replace("min", "m").replace("sec", "s");
    duration::stored::parse(&format!("{text}{unit}")).map_err(|_| "this is no duration up to a year".to_owned())
}

/// The same as the value of a timeout, where 0 stands for no limit.
pub(crate) fn time(text: &str, unit: &str) -> Result<String, String> {
    let time = duration(text, unit)?;
    Ok(quote(&duration::format(if time.is_zero() { DURATION_MAX } else { time })))
}

/// The value of `body_max`, for a number with a unit like `k`, `MB` or `GiB`. A single letter counts in steps of `step`.
pub(crate) fn size(text: &str, step: u64) -> Result<String, String> {
    let text = text.to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(|sign: char| !sign.is_ascii_digit()).unwrap_or(text.len()));
    let step = if unit.contains('i') { 1024 } else { step };
    let power = ["", "k", "m", "g", "t"].iter().position(|known| *known == unit.trim_end_matches(['i', 'b']));
    let (Ok(number), Some(power)) = (number.parse::<u32>(), power) else { return Err("this is no size".to_owned()) };
    let units = if step == 1024 { ["B", "KiB", "MiB", "GiB"] } else { ["B", "kB", "MB", "GB"] };
    let number = u64::from(number) * if power == 4 { step } else { 1 };
    Ok(if number == 0 { "false".to_owned() } else { format!("\"{number}{}\"", units[power.min(3)]) })
}

pub(crate) fn number(text: &str) -> Result<u32, String> {
    text.parse().map_err(|_| format!("{text} is no number"))
}

/// A template that stands for this text.
pub(crate) fn literal(text: &str) -> String {
    let (mut template, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('{') {
        template.extend([before, "{"]);
        rest = after;
        if let Some((word, after)) = after.split_once('}').filter(|_| after.starts_with(char::is_alphanumeric)) {
            template.extend(["{", word, "}}"]);
            rest = after;
        }
    }
    template + rest
}

/// A pattern that stands for this text.
pub(crate) fn escape(text: &str) -> String {
    regex::escape(text).replace(r"\-", "-")
}

/// The text for a comment or a terminal.
pub(crate) fn printable(text: &str) -> String {
    text.replace(is_hidden, "\u{FFFD}")
}

/// Control characters, and those that end a line or turn its direction.
fn is_hidden(sign: char) -> bool {
    sign.is_control() || matches!(sign, '\u{200E}' | '\u{200F}' | '\u{2028}'..='\u{202E}' | '\u{2066}'..='\u{2069}')
}

/// Whether `word` is among the words of `known`, of which one that ends in `*` stands for all that begin like it.
pub(crate) fn is_among(word: &str, known: &str) -> bool {
    known.split_ascii_whitespace().any(|known| known.strip_suffix('*').map_or(known == word, |it| word.starts_with(it)))
}
