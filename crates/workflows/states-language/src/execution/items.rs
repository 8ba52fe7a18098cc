//! The shapes of a distributed `Map`'s data: items from an `ItemReader`, batches, and results for a `ResultWriter`.

use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::mem;

use serde_json::Value;

use super::branch::{Batcher, Text, text, value};
use super::fault::Fault;
use super::flow::Frame;
use super::{EXECUTION_BYTES_MAX, UNSUPPORTED};
use crate::definition::Map;
use crate::json::{self, DATA_BYTES_MAX};

pub(super) const READER_FAILED: &str = "States.ItemReaderFailed";
/// How much an `ItemReader` may deliver. The items are part of the execution until their children start.
pub const READ_BYTES_MAX: usize = EXECUTION_BYTES_MAX / 2;

/// What a `Map` makes of its children.
#[derive(PartialEq)]
pub(super) enum Transformation {
    /// Their descriptions.
    None,
    /// Their outputs.
    Compact,
    /// The elements of their outputs.
    Flatten,
}

/// The items in a reader's response: an array, or an object with `Items`, `Contents`, or a file as `Body`.
pub(crate) fn read(frame: &mut Frame, map: &Map, mut response: Value) -> Result<Vec<Value>, Fault> {
    let Some(reader) = &map.item_reader else { return Ok(Vec::new()) };
    if let Some(setting) = reader.unsupported_setting() {
        return Err(Fault::new(UNSUPPORTED, format!("An ItemReader with {setting} is not supported.")));
    }
    let items_max = frame.count(&reader.items_max, "MaxItems", &*frame.data()?)?.filter(|count| *count > 0);
    let items_max = items_max.map_or(usize::MAX, |count| count as usize);
    let member = ["Items", "Contents", "Body"].into_iter().find(|name| response.get(name).is_some());
    let content = match member.map(|name| response[name].take()).unwrap_or(response) {
        Value::String(file) => parse_file(&file, &reader.config, items_max),
        content => Ok(content),
    };
    let mut content = content.map_err(|reason| Fault::new(READER_FAILED, reason))?;
    let pointer = reader.config["ItemsPointer"].as_str().unwrap_or_default();
    if let Some(selected) = content.pointer(pointer).filter(|_| !pointer.is_empty()) {
        frame.inspect("afterItemsPointer", selected);
    }
    let Some(Value::Array(mut items)) = content.pointer_mut(pointer).map(Value::take) else {
        return Err(Fault::new(READER_FAILED, "Attempting to map over non-iterable node."));
    };
    items.truncate(items_max);
    let bytes: usize = items.iter().map(|item| json::text(item).len() + 1).sum();
    if bytes > READ_BYTES_MAX || !items.iter().all(|item| json::fits(item, READ_BYTES_MAX)) {
        return Err(Fault::new(READER_FAILED, too_much()));
    }
    Ok(items)
}

fn parse_file(file: &str, config: &Value, items_max: usize) -> Result<Value, String> {
    match config["InputType"].as_str().unwrap_or("JSON") {
        "JSON" => json::parse(file),
        "JSONL" => file.lines().filter(|line| !line.trim().is_empty()).take(items_max).map(json::parse).collect(),
        "CSV" => parse_csv(file, config, items_max),
        other => Err(format!("The InputType {other} is not supported. Use JSON, JSONL or CSV.")),
    }
}

/// Each row becomes an object of strings. A row that is too short is filled with empty ones.
fn parse_csv(file: &str, config: &Value, items_max: usize) -> Result<Value, String> {
    let delimiter = match config["CSVDelimiter"].as_str() {
        Some("PIPE") => '|',
        Some("SEMICOLON") => ';',
        Some("SPACE") => ' ',
        Some("TAB") => '\t',
        _ => ',',
    };
    let mut characters = file.chars().peekable();
    let mut rows = core::iter::from_fn(|| {
        while characters.next_if(|character| matches!(character, '\r' | '\n')).is_some() {}
        characters.peek()?;
        let (mut row, mut field, mut is_quoted) = (Vec::new(), String::new(), false);
        while let Some(character) = characters.next() {
            match character {
                '"' if is_quoted && characters.next_if_eq(&'"').is_some() => field.push('"'),
                '"' if is_quoted || field.is_empty() => is_quoted = !is_quoted,
                '\r' | '\n' if !is_quoted => break,
                _ if character == delimiter && !is_quoted => row.push(mem::take(&mut field)),
                _ => field.push(character),
            }
        }
        row.push(field);
        Some(row)
    });
    let headers = match config["CSVHeaders"].as_array() {
        Some(headers) => headers.iter().filter_map(Value::as_str).map(String::from).collect(),
        None => rows.next().unwrap_or_default(),
    };
    let header_bytes: usize = headers.iter().map(|header| header.len() + 6).sum();
    let mut items = Vec::new();
    for row in rows.take(items_max) {
        if items.len() * header_bytes > READ_BYTES_MAX {
            return Err(too_much());
        }
        let fields = row.into_iter().chain(core::iter::repeat(String::new())).map(Value::String);
        items.push(Value::Object(headers.iter().cloned().zip(fields).collect()));
    }
    Ok(Value::Array(items))
}

fn too_much() -> String {
    format!("The items have more than {READ_BYTES_MAX} bytes. Divide them among several executions.")
}

pub(crate) fn batcher(frame: &mut Frame, map: &Map, data: &Value) -> Result<Option<Batcher>, Fault> {
    let Some(batcher) = &map.item_batcher else { return Ok(None) };
    let items_max = frame.count(&batcher.items_max, "MaxItemsPerBatch", data)?.filter(|count| *count > 0);
    let bytes_max = frame.count(&batcher.bytes_max, "MaxInputBytesPerBatch", data)?.filter(|count| *count > 0);
    let input = batcher.input.as_ref().map(|template| frame.evaluate(template, data)).transpose()?;
    Ok(Some(Batcher {
        items_max: items_max.unwrap_or(u64::MAX),
        bytes_max: bytes_max.map_or(DATA_BYTES_MAX, |bytes| bytes.min(DATA_BYTES_MAX as u64) as usize),
        input: input.as_ref().map(text),
        items: Vec::new(),
        item_bytes: 0,
    }))
}

impl Batcher {
    pub fn has_room(&self, item: &str) -> bool {
        let frame_bytes =
            r#"{"Items":[]}"#.len() + self.input.as_ref().map_or(0, |input| r#""BatchInput":,"#.len() + input.len());
        (self.items.len() as u64) < self.items_max && frame_bytes + self.item_bytes + item.len() <= self.bytes_max
    }

    pub fn push(&mut self, item: Text) {
        self.item_bytes += item.len() + 1;
        self.items.push(item);
    }

    /// All batches at once, unless an item does not fit or they are too large together.
    pub fn batch_all(&mut self, items: &[Value]) -> Option<Value> {
        let (mut batches, mut bytes) = (Vec::new(), 0);
        let mut items = items.iter().map(text).peekable();
        while items.peek().is_some() {
            while let Some(item) = items.next_if(|item| self.has_room(item)) {
                self.push(item);
            }
            let (batch, count) = self.take();
            bytes += batch.len();
            if count == 0 || bytes > READ_BYTES_MAX {
                return None;
            }
            batches.push(value(&batch));
        }
        Some(Value::Array(batches))
    }

    /// Empties the batch. Returns it as a child's input, and the number of its items.
    pub fn take(&mut self) -> (Text, u64) {
        let items = mem::take(&mut self.items);
        self.item_bytes = 0;
        let input = self.input.as_ref().map(|input| format!(r#""BatchInput":{input},"#)).unwrap_or_default();
        (format!(r#"{{{input}"Items":[{}]}}"#, items.join(",")).into(), items.len() as u64)
    }
}

pub(super) fn transformation(map: &Map) -> Transformation {
    match map.result_writer.as_ref().map(|writer| (writer.config["Transformation"].as_str(), &writer.resource)) {
        Some((Some("NONE"), _) | (None, Some(_))) => Transformation::None,
        Some((Some("FLATTEN"), _)) => Transformation::Flatten,
        _ => Transformation::Compact,
    }
}

pub(super) fn transform(map: &Map, mut results: Vec<Value>) -> Value {
    if transformation(map) == Transformation::Flatten {
        let elements = |result| match result {
            Value::Array(elements) => elements,
            other => vec![other],
        };
        results = results.into_iter().flat_map(elements).collect();
    }
    if map.result_writer.as_ref().is_some_and(|writer| writer.config["OutputType"] == "JSONL") {
        return Value::String(results.iter().map(|result| json::text(result) + "\n").collect());
    }
    Value::Array(results)
}
