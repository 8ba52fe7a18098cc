//! Takes the items out of a file of any size: CSV, JSON or JSON Lines.
//!
//! A [`Parser`] looks at the bytes that follow its place, and either takes a whole row, line or token, or changes nothing and asks for
//! more. So it does not matter how a file is cut into chunks, and the parser between two items is a small value that can be stored.
//!
//! Rejected: `csv-core`, which has no backslashes outside quotes as AWS does, and accepts a quote that is never closed.

mod csv;
mod document;
mod encoding;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::csv::Table;
use self::document::Document;
pub use self::encoding::from_windows_1252;
use crate::json;

/// The longest row, line or element of a file, and the largest item as JSON.
pub const ITEM_BYTES_MAX: usize = 768 << 10;
/// The error for JSON that has no array in the expected place, as AWS words it.
pub const NOT_ITERABLE: &str = "Attempting to map over non-iterable node.";

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// A place in a file. Its JSON is a stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Parser {
    format: Format,
    /// How many bytes it has taken.
    offset: u64,
    /// How many line breaks it has taken.
    lines: u64,
    /// What the file had so far that its author may not have meant: on which line first, and how often.
    #[serde(skip)]
    warnings: BTreeMap<&'static str, (u64, u64)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Format {
    Csv(Table),
    Json(Document),
    Lines,
}

/// What a [`Parser`] has found.
#[derive(PartialEq, Debug)]
pub enum Parsed {
    /// An item as JSON, in so many bytes.
    Item(String, usize),
    /// So many bytes without an item.
    Skipped(usize),
    /// Nothing yet: it needs more bytes.
    More,
    /// The end of the file.
    End,
}

/// What follows the bytes that a format sees.
#[derive(Clone, Copy, PartialEq)]
enum Edge {
    More,
    /// More, but no item may be that long.
    Limit,
    End,
}

/// How many bytes a format has taken and their item, or `None` if it needs more.
type Taken = Option<(usize, Option<Value>)>;

impl Parser {
    /// The beginning of a file that this `ReaderConfig` describes.
    ///
    /// # Errors
    /// The reason, if there is no parser for its `InputType`.
    pub fn new(config: &Value) -> Result<Self, String> {
        let format = match config["InputType"].as_str().unwrap_or("JSON") {
            "CSV" => Format::Csv(Table::new(config)),
            "JSON" => Format::Json(Document::new(config["ItemsPointer"].as_str().unwrap_or_default())?),
            "JSONL" => Format::Lines,
            other => return Err(format!("The InputType {other} is not supported. Use JSON, JSONL or CSV.")),
        };
        Ok(Self { format, offset: 0, lines: 0, warnings: BTreeMap::new() })
    }

    /// How many bytes of the file lie before its place.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// What it has read that the file's author may not have meant: a sentence, its first line, and how often it applies.
    pub fn warnings(&self) -> impl Iterator<Item = (&'static str, u64, u64)> {
        self.warnings.iter().map(|(text, (line, count))| (*text, *line, *count))
    }

    /// Goes on with the bytes that follow its place. `is_all` says that the file ends with them.
    ///
    /// # Errors
    /// What is wrong with the file, and where.
    pub fn parse(&mut self, rest: &[u8], is_all: bool) -> Result<Parsed, String> {
        let line = self.lines + 1;
        let located = |why: String| if why == NOT_ITERABLE { why } else { format!("line {line}: {why}") };
        if rest.is_empty() && is_all {
            return match &self.format {
                Format::Json(document) => document.finish().map(|()| Parsed::End).map_err(located),
                Format::Csv(_) | Format::Lines => Ok(Parsed::End),
            };
        }
        let (rest, edge) = match rest.get(..ITEM_BYTES_MAX) {
            Some(first) if rest.len() > ITEM_BYTES_MAX => (first, Edge::Limit),
            _ => (rest, if is_all { Edge::End } else { Edge::More }),
        };
        let too_long = || located(format!("the item has more than {ITEM_BYTES_MAX} bytes, or a quote is not closed"));
        let Some((bytes, item)) = self.take(rest, edge).map_err(located)? else {
            return if edge == Edge::More { Ok(Parsed::More) } else { Err(too_long()) };
        };
        let is_break = |at: &usize| rest[*at] == b'\n' || rest[*at] == b'\r' && rest.get(at + 1) != Some(&b'\n');
        self.lines += (0..bytes).filter(is_break).count() as u64;
        self.offset += bytes as u64;
        match item.as_ref().map(json::text) {
            Some(item) if item.len() > ITEM_BYTES_MAX => Err(too_long()),
            Some(item) => Ok(Parsed::Item(item, bytes)),
            None => Ok(Parsed::Skipped(bytes)),
        }
    }

    fn take(&mut self, rest: &[u8], edge: Edge) -> Result<Taken, String> {
        if edge == Edge::More && (BYTE_ORDER_MARK.starts_with(rest) || rest == b"\r") {
            return Ok(None);
        }
        // Files that were joined have a mark each.
        if rest.starts_with(BYTE_ORDER_MARK) {
            return Ok(Some((BYTE_ORDER_MARK.len(), None)));
        }
        if matches!(rest[0], b'\r' | b'\n') {
            return Ok(Some((1, None)));
        }
        let (line, warnings) = (self.lines + 1, &mut self.warnings);
        match &mut self.format {
            Format::Csv(table) => table.take(rest, edge, &mut |text| warnings.entry(text).or_insert((line, 0)).1 += 1),
            Format::Json(document) => document.take(rest, edge).map_err(|why| document.explain(why)),
            Format::Lines => take_line(rest, edge),
        }
    }

    /// The first items of a whole file, as long as they have at most `bytes_max` together.
    ///
    /// # Errors
    /// As [`Parser::parse`], or when they have more.
    pub fn all(mut self, mut file: &[u8], items_max: usize, bytes_max: usize) -> Result<Vec<String>, String> {
        let (mut items, mut item_bytes) = (Vec::new(), 0);
        while items.len() < items_max {
            match self.parse(file, true)? {
                Parsed::Item(item, bytes) => {
                    (file, item_bytes) = (&file[bytes..], item_bytes + item.len());
                    items.push(item);
                }
                Parsed::Skipped(bytes) => file = &file[bytes..],
                Parsed::More | Parsed::End => break,
            }
            if item_bytes > bytes_max {
                return Err(format!("The items have more than {bytes_max} bytes."));
            }
        }
        Ok(items)
    }
}

fn take_line(rest: &[u8], edge: Edge) -> Result<Taken, String> {
    let end = rest.iter().position(|byte| matches!(byte, b'\r' | b'\n'));
    let Some(end) = end.or((edge == Edge::End).then_some(rest.len())) else { return Ok(None) };
    let line = rest[..end].trim_ascii();
    let item = if line.is_empty() { None } else { Some(parse_json(line)?) };
    Ok(Some((end, item)))
}

fn parse_json(bytes: &[u8]) -> Result<Value, String> {
    let text = str::from_utf8(bytes).map_err(|_| "JSON must be in UTF-8 or UTF-16: save the file again")?;
    json::parse(text).map_err(|why| format!("the value that begins here is not JSON: {why}"))
}

/// For fuzzing: any bytes give the same items or the same error, whole and in chunks, also if the parser is stored in between.
///
/// # Panics
/// When they do not.
pub fn fuzz(bytes: &[u8]) {
    let [format, chunk, file @ ..] = bytes else { return };
    let configs = [
        json!({"InputType": "CSV"}),
        json!({"InputType": "CSV", "CSVHeaders": ["a", "b"], "CSVDelimiter": "SPACE"}),
        json!({"InputType": "JSONL"}),
        json!({"InputType": "JSON"}),
        json!({"InputType": "JSON", "ItemsPointer": "/a/0"}),
    ];
    let parser = Parser::new(&configs[usize::from(*format) % configs.len()]).expect("the configuration is valid");
    assert_eq!(parser.clone().all(file, usize::MAX, usize::MAX), in_chunks(parser, file, usize::from(*chunk) + 1));
}

fn in_chunks(mut parser: Parser, file: &[u8], chunk_bytes: usize) -> Result<Vec<String>, String> {
    let (mut items, mut end) = (Vec::new(), 0);
    loop {
        match parser.parse(&file[parser.offset as usize..end], end == file.len())? {
            Parsed::Item(item, _) => items.push(item),
            Parsed::Skipped(_) => {}
            Parsed::More => {
                end = file.len().min(end + chunk_bytes);
                let stored = serde_json::to_string(&parser).expect("a parser has only plain fields");
                parser = serde_json::from_str(&stored).expect("what was stored can be loaded");
            }
            Parsed::End => return Ok(items),
        }
    }
}
