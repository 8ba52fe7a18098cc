//! CSV as spreadsheets save it, and as AWS reads it. Each row becomes an object of strings.
//!
//! For AWS a backslash escapes a backslash, a quote and the delimiter; spreadsheets write it as it is, as in `"C:\temp\"`. So a row is
//! first cut into fields as RFC 4180 says. Only if that fails, or gives the wrong number of fields, do its backslashes protect quotes and
//! delimiters.
//!
//! Source: "How Step Functions parses input CSV files" in AWS's developer guide.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::encoding::{Encoding, NOT_UTF_8};
use super::{Edge, Taken};
use crate::json::NUMBER_FIELD;

/// The longest header. It is stored with each place in the file.
const HEADER_BYTES_MAX: usize = 32 << 10;
const DELIMITERS: [(&str, u8); 5] =
    [("COMMA", b','), ("SEMICOLON", b';'), ("TAB", b'\t'), ("PIPE", b'|'), ("SPACE", b' ')];

const NOT_CLOSED: &str = "a quote in this row is not closed. Within quotes, write a quote as \"\"";
const OTHER_DELIMITER: &str = "the header has no comma, so its semicolon, tab or pipe is taken as the delimiter";
const ONE_COLUMN: &str = "the header is one column with a comma, semicolon, tab or pipe in it: check CSVDelimiter";
const SEVERAL_DELIMITERS: &str = "the header has several of comma, semicolon, tab and pipe, and is split at the first of this list: set CSVDelimiter";
const TITLE: &str =
    "the header names one column, and the file seems to have more: if the header is a title, remove its line";
const SPACES: &str = "a name in the header begins or ends with a space, which is kept, as in values: remove the spaces around the delimiters";
const BACKSLASH: &str = "a backslash is dropped before a backslash, a quote or the delimiter, as on AWS";
const SAME_NAME: &str = "columns have the same name: the last keeps it, and each other is called `NAME (column N)`";
const HEADER_AGAIN: &str = "a row repeats the header, and is no item";
const EMPTY_ROW: &str = "a row has only empty fields, and is no item";
const SHORT_ROW: &str = "a row has fewer fields than the header, and is filled with empty ones";
const LONG_ROW: &str = "a row has more fields than the header, and the further ones are left out: put quotes around a field with the delimiter in it, and remove any title above the header";

/// The names are a stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Table {
    delimiter: Option<u8>,
    encoding: Encoding,
    /// The names of the members. Empty until the header is read.
    names: Vec<String>,
    /// Whether the names come from the definition.
    is_given: bool,
    has_begun: bool,
}

/// Whether a backslash keeps a quote or a delimiter from ending a field.
#[derive(Clone, Copy, PartialEq)]
enum Dialect {
    Rfc,
    Backslashes,
}

#[derive(Default)]
struct Row {
    fields: Vec<Vec<u8>>,
    /// Without its line break.
    bytes: usize,
    /// Text follows a closing quote. Such a field is kept as it is written.
    is_odd: bool,
    is_unclosed: bool,
    drops_backslash: bool,
}

impl Table {
    pub fn new(config: &Value) -> Self {
        let given = config["CSVHeaders"].as_array().filter(|_| config["CSVHeaderLocation"] != "FIRST_ROW");
        Self {
            delimiter: DELIMITERS.iter().find(|(name, _)| config["CSVDelimiter"] == *name).map(|(_, byte)| *byte),
            encoding: Encoding::Ascii,
            names: given.into_iter().flatten().filter_map(Value::as_str).map(String::from).collect(),
            is_given: given.is_some(),
            has_begun: false,
        }
    }

    pub fn take(&mut self, rest: &[u8], edge: Edge, warn: &mut dyn FnMut(&'static str)) -> Result<Taken, String> {
        let mut delimiter = self.delimiter.unwrap_or(b',');
        if !self.has_begun {
            let end = rest.iter().position(|byte| is_break(*byte));
            let Some(end) = end.or((edge == Edge::End).then_some(rest.len())) else { return Ok(None) };
            if let Some(named) = named_delimiter(&rest[..end]) {
                self.delimiter = Some(named);
                return Ok(Some((end, None)));
            }
            if self.delimiter.is_none() && !self.is_given {
                delimiter = delimiters_in(&rest[..end]).next().unwrap_or(b',');
            }
        }
        let Some(row) = self.cut(rest, edge, delimiter) else { return Ok(None) };
        if row.is_unclosed {
            return if edge == Edge::Limit && row.bytes == rest.len() { Ok(None) } else { Err(NOT_CLOSED.into()) };
        }
        if self.delimiter.replace(delimiter).is_none() && !self.is_given {
            if delimiters_in(&rest[..row.bytes]).count() > 1 {
                warn(SEVERAL_DELIMITERS);
            } else if delimiter != b',' {
                warn(OTHER_DELIMITER);
            }
        }
        if row.drops_backslash {
            warn(BACKSLASH);
        }
        self.has_begun = true;
        let before = self.encoding;
        let fields = row.fields.into_iter().map(|field| self.encoding.decode(field)).collect::<Result<Vec<_>, _>>()?;
        if self.encoding == Encoding::Windows1252 && before != self.encoding {
            warn(NOT_UTF_8);
        }
        Ok(Some((row.bytes, self.item(fields, row.bytes, warn)?)))
    }

    fn cut(&self, rest: &[u8], edge: Edge, delimiter: u8) -> Option<Row> {
        let fits = |row: &Row| self.names.is_empty() || row.fields.len() == self.names.len();
        let plain = cut(rest, edge, delimiter, Dialect::Rfc)?;
        if !rest[..plain.bytes].contains(&b'\\') || fits(&plain) && !plain.is_odd && !plain.is_unclosed {
            return Some(plain);
        }
        let escaped = cut(rest, edge, delimiter, Dialect::Backslashes)?;
        Some(if escaped.is_unclosed { plain } else { escaped })
    }

    fn item(
        &mut self,
        fields: Vec<String>,
        bytes: usize,
        warn: &mut dyn FnMut(&'static str),
    ) -> Result<Option<Value>, String> {
        let width = self.names.len();
        let is_blank = |field: &String| field.trim_matches([' ', '\t', '\u{1a}']).is_empty();
        if width != 1 && fields.iter().all(is_blank) {
            warn(EMPTY_ROW);
            return Ok(None);
        }
        if width == 0 {
            if bytes > HEADER_BYTES_MAX || fields.iter().any(|name| name == NUMBER_FIELD) {
                return Err(format!("the header has more than {HEADER_BYTES_MAX} bytes, or the name {NUMBER_FIELD}"));
            }
            if matches!(&fields[..], [name] if name.contains([',', ';', '\t', '|'])) {
                warn(ONE_COLUMN);
            }
            if fields.len() > 1 && fields[1..].iter().all(is_blank) {
                warn(TITLE);
            }
            if fields.iter().any(|name| !is_blank(name) && name.trim_matches(' ') != name) {
                warn(SPACES);
            }
            self.names = distinct(&fields);
            if self.names != fields {
                warn(SAME_NAME);
            }
            return Ok(None);
        }
        if !self.is_given && width > 1 && fields.last() == self.names.last() && distinct(&fields) == self.names {
            warn(HEADER_AGAIN);
            return Ok(None);
        }
        let has_delimiter = |field: &String| field.contains([';', '\t', '|']);
        if !self.is_given && width == 1 && has_delimiter(&fields[0]) && !has_delimiter(&self.names[0]) {
            warn(TITLE);
        }
        if fields.len() < width {
            warn(SHORT_ROW);
        } else if !fields[width..].iter().all(is_blank) {
            warn(LONG_ROW);
        }
        let fields = fields.into_iter().chain(core::iter::repeat(String::new())).map(Value::String);
        Ok(Some(Value::Object(self.names.iter().cloned().zip(fields).collect())))
    }
}

/// Cuts the row with which `rest` begins into its fields. `None` asks for more bytes.
fn cut(rest: &[u8], edge: Edge, delimiter: u8, dialect: Dialect) -> Option<Row> {
    let after_spaces =
        |at: usize| at + rest[at..].iter().take_while(|byte| **byte == b' ' && delimiter != b' ').count();
    let ends_field = |at: usize| rest.get(at).is_none_or(|byte| *byte == delimiter || is_break(*byte));
    let (mut row, mut at) = (Row::default(), 0);
    loop {
        let (start, mut field, mut is_enclosed) = (at, Vec::new(), false);
        let mut is_quoted = rest.get(after_spaces(at)) == Some(&b'"');
        if is_quoted {
            at = after_spaces(at) + 1;
        }
        while at < rest.len() && (is_quoted || !ends_field(at)) {
            let (byte, next) = (rest[at], rest.get(at + 1).copied());
            let would_end_field = if is_quoted { b'"' } else { delimiter };
            let is_escaped = |next: u8| {
                [b'\\', b'"', delimiter].contains(&next) && (dialect == Dialect::Backslashes || next != would_end_field)
            };
            match (byte, next) {
                (b'\\', Some(next)) if is_escaped(next) => {
                    field.push(next);
                    (row.drops_backslash, at) = (true, at + 2);
                }
                (b'"', Some(b'"')) if is_quoted => {
                    field.push(b'"');
                    at += 2;
                }
                (b'"', _) if is_quoted && ends_field(after_spaces(at + 1)) => {
                    (is_quoted, is_enclosed, at) = (false, true, after_spaces(at + 1));
                }
                // This quote opens a field of a later row.
                (b'"', _) if is_quoted && field.iter().copied().any(is_break) => {
                    return Some(Row { bytes: at, is_unclosed: true, ..row });
                }
                (b'"', _) if is_quoted => {
                    (is_quoted, row.is_odd, at) = (false, true, at + 1);
                    field = rest[start..at].to_vec();
                }
                _ => {
                    field.push(byte);
                    at += 1;
                }
            }
        }
        if !is_enclosed && has_only_doubled_quotes(&rest[start..at]) {
            let mut is_second = true;
            field.retain(|byte| {
                is_second ^= *byte == b'"';
                *byte != b'"' || is_second
            });
        }
        row.fields.push(field);
        match rest.get(at) {
            Some(byte) if *byte == delimiter => at += 1,
            Some(_) => return Some(Row { bytes: at, ..row }),
            None if edge == Edge::More => return None,
            None => return Some(Row { bytes: at, is_unclosed: is_quoted || edge == Edge::Limit, ..row }),
        }
    }
}

/// AWS reads `{""a"":1}` as `{"a":1}` also without quotes around it. A field such as `{"a":""}` was not written that way.
fn has_only_doubled_quotes(written: &[u8]) -> bool {
    written.contains(&b'"')
        && written.split(|byte| *byte != b'"').all(|quotes| quotes.len().is_multiple_of(2))
        && !written.windows(2).any(|pair| pair == b"\\\"")
}

fn is_break(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

/// The delimiter in a line such as `sep=;`, which Excel understands.
fn named_delimiter(line: &[u8]) -> Option<u8> {
    let unquoted = line.strip_prefix(b"\"").and_then(|line| line.strip_suffix(b"\"")).unwrap_or(line);
    let (word, delimiter) = unquoted.split_at_checked(4)?;
    let [delimiter] = *delimiter else { return None };
    let is_possible = delimiter.is_ascii() && !b"\"\\".contains(&delimiter);
    (word.eq_ignore_ascii_case(b"sep=") && is_possible).then_some(delimiter)
}

/// Those of comma, semicolon, tab and pipe that a header has outside quotes, in this order.
fn delimiters_in(header: &[u8]) -> impl Iterator<Item = u8> {
    let occurs = move |byte: &u8| header.split(|byte| *byte == b'"').step_by(2).any(|part| part.contains(byte));
    DELIMITERS.iter().map(|(_, byte)| *byte).filter(|byte| *byte != b' ').filter(occurs)
}

/// Names under which no column hides another. The last of several keeps its name, as it would in any JSON object.
fn distinct(header: &[String]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let name = |(at, name): (usize, &String)| match seen.insert(name.clone()) {
        true => name.clone(),
        false => format!("{name} (column {})", at + 1),
    };
    let mut names: Vec<_> = header.iter().enumerate().rev().map(name).collect();
    names.reverse();
    names
}
