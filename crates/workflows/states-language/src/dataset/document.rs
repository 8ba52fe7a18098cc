//! The elements of one array in a JSON document. All around that array is checked token by token, and so may have any size.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Edge, NOT_ITERABLE, Taken, parse_json};
use crate::json::DEPTH_MAX;

/// The names are a stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Document {
    /// The steps of the `ItemsPointer`.
    path: Vec<String>,
    /// What is open, outermost first: an object, or an array with the index of its current element.
    open: Vec<Option<u64>>,
    /// How many of those are at the step that `path` names.
    matched: usize,
    expected: Expected,
    /// The innermost open array has the items.
    is_in_items: bool,
    has_items: bool,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Expected {
    Value,
    FirstElement,
    Name,
    FirstName,
    Colon,
    Comma,
}

impl Document {
    pub fn new(pointer: &str) -> Result<Self, String> {
        if !pointer.is_empty() && !pointer.starts_with('/') {
            return Err("ItemsPointer must begin with a slash, as in /data/items".into());
        }
        let path = pointer.split('/').skip(1).map(|step| step.replace("~1", "/").replace("~0", "~")).collect();
        Ok(Self { path, open: Vec::new(), matched: 0, expected: Expected::Value, is_in_items: false, has_items: false })
    }

    pub fn take(&mut self, rest: &[u8], edge: Edge) -> Result<Taken, String> {
        use Expected::{Colon, Comma, FirstElement, FirstName, Name, Value};
        match (self.expected, rest[0], self.open.last().copied()) {
            (_, b' ' | b'\t', _) => {}
            (Comma, _, None) => return Err("more follows the JSON. For a value on each line, use JSONL".into()),
            (Comma | FirstElement, b']', Some(Some(_))) | (Comma | FirstName, b'}', Some(None)) => {
                self.open.pop();
                (self.matched, self.expected, self.is_in_items) = (self.matched.min(self.open.len()), Comma, false);
            }
            (Comma, b',', Some(Some(index))) => {
                self.open.pop();
                self.open.push(Some(index + 1));
                self.step_to(&(index + 1).to_string());
                self.expected = Value;
            }
            (Comma, b',', Some(None)) => self.expected = Name,
            (Colon, b':', _) => self.expected = Value,
            (Name | FirstName, b'"', _) => {
                let Some(bytes) = extent(rest, edge) else { return Ok(None) };
                self.step_to(parse_json(&rest[..bytes])?.as_str().unwrap_or_default());
                self.expected = Colon;
                return Ok(Some((bytes, None)));
            }
            (Value | FirstElement, first @ (b'[' | b'{'), _) if !self.is_in_items => self.begin(first)?,
            (Value | FirstElement, first, _) if !b",:]}".contains(&first) => {
                let Some(bytes) = extent(rest, edge) else { return Ok(None) };
                let value = parse_json(&rest[..bytes])?;
                self.expected = Comma;
                return Ok(Some((bytes, self.is_in_items.then_some(value))));
            }
            (_, other, _) => return Err(format!("JSON cannot have `{}` here", other.escape_ascii())),
        }
        Ok(Some((1, None)))
    }

    /// Adds a hint to an error outside all brackets, where the file may be no JSON at all.
    pub fn explain(&self, why: String) -> String {
        if self.open.is_empty() { format!("{why}. For CSV, set InputType to CSV in ReaderConfig") } else { why }
    }

    pub fn finish(&self) -> Result<(), String> {
        if !self.open.is_empty() || self.expected != Expected::Comma {
            return Err("the file ends before its JSON does".into());
        }
        if self.has_items { Ok(()) } else { Err(NOT_ITERABLE.into()) }
    }

    fn begin(&mut self, bracket: u8) -> Result<(), String> {
        if self.open.len() == DEPTH_MAX {
            return Err(format!("JSON is nested more than {DEPTH_MAX} levels deep"));
        }
        if bracket == b'{' {
            self.open.push(None);
            self.expected = Expected::FirstName;
            return Ok(());
        }
        self.is_in_items = self.matched == self.path.len() && self.open.len() == self.path.len();
        self.has_items |= self.is_in_items;
        self.open.push(Some(0));
        self.step_to("0");
        self.expected = Expected::FirstElement;
        Ok(())
    }

    /// The innermost object or array goes on to this member or element.
    fn step_to(&mut self, step: &str) {
        let outer = self.open.len() - 1;
        self.matched = self.matched.min(outer);
        if self.matched == outer && self.path.get(outer).is_some_and(|wanted| wanted == step) {
            self.matched += 1;
        }
    }
}

/// The length of the value with which `rest` begins, if it is valid. `None` asks for more bytes.
fn extent(rest: &[u8], edge: Edge) -> Option<usize> {
    let (mut depth, mut is_quoted, mut is_escaped) = (0_usize, false, false);
    for (at, byte) in rest.iter().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' if is_quoted => is_escaped = true,
            b'"' if is_quoted && depth == 0 => return Some(at + 1),
            b'"' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            b'[' | b'{' => depth += 1,
            b']' | b'}' if depth == 1 => return Some(at + 1),
            b']' | b'}' | b',' | b' ' | b'\t' | b'\r' | b'\n' if depth == 0 => return Some(at),
            b']' | b'}' => depth -= 1,
            _ => {}
        }
    }
    (edge == Edge::End).then_some(rest.len())
}
