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
use super::{CallFailure, EXECUTION_BYTES_MAX, UNSUPPORTED};
use crate::dataset::{NOT_ITERABLE, Parser};
use crate::definition::{ItemReader, Map};
use crate::json::{self, DATA_BYTES_MAX};

/// The error of an `ItemReader`.
pub const READER_FAILED: &str = "States.ItemReaderFailed";
/// `Map.Item.Source` of items that no `ItemReader` has read from S3.
pub(crate) const STATE_DATA: &str = "STATE_DATA";
/// How much an `ItemReader` may deliver at once, as a mock does. The items are part of the execution until their children start.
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
    if reader.config["Transformation"] == "LOAD_AND_FLATTEN" && response["Items"][0]["Etag"].is_string() {
        return Err(Fault::new(UNSUPPORTED, "LOAD_AND_FLATTEN needs a distributed Map, and feature level 10."));
    }
    let items_max = items_max(frame, reader)?.map_or(usize::MAX, |count| count as usize);
    let member = ["Items", "Contents", "Body"].into_iter().find(|name| response.get(name).is_some());
    let content = match member.map(|name| response[name].take()).unwrap_or(response) {
        Value::String(file) => {
            check_supported(reader)?;
            parse_file(&file, &reader.config, items_max)
        }
        content => Ok(content),
    };
    let mut content = content.map_err(|reason| Fault::new(READER_FAILED, reason))?;
    let pointer = reader.config["ItemsPointer"].as_str().unwrap_or_default();
    if let Some(selected) = content.pointer(pointer).filter(|_| !pointer.is_empty()) {
        frame.inspect("afterItemsPointer", selected);
    }
    let Some(Value::Array(mut items)) = content.pointer_mut(pointer).map(Value::take) else {
        return Err(Fault::new(READER_FAILED, NOT_ITERABLE));
    };
    items.truncate(items_max);
    let bytes: usize = items.iter().map(|item| json::text(item).len() + 1).sum();
    if bytes > READ_BYTES_MAX || !items.iter().all(|item| json::fits(item, READ_BYTES_MAX)) {
        return Err(Fault::new(READER_FAILED, too_much()));
    }
    Ok(items)
}

pub(super) fn check_supported(reader: &ItemReader) -> Result<(), Fault> {
    let Some(setting) = reader.unsupported_setting() else { return Ok(()) };
    Err(Fault::new(UNSUPPORTED, format!("An ItemReader with {setting} is not supported. Use CSV, JSON or JSONL.")))
}

pub(super) fn items_max(frame: &mut Frame, reader: &ItemReader) -> Result<Option<u64>, Fault> {
    Ok(frame.count(&reader.items_max, "MaxItems", &*frame.data()?)?.filter(|count| *count > 0))
}

pub(super) fn reader_fault(failure: CallFailure) -> Fault {
    match failure.error.as_str() {
        UNSUPPORTED | READER_FAILED => failure.into(),
        error => Fault::new(READER_FAILED, format!("{error}: {}", failure.cause)),
    }
}

fn parse_file(file: &str, config: &Value, items_max: usize) -> Result<Value, String> {
    if config["ManifestType"].is_string() || config["InputType"] == "MANIFEST" {
        return Err(
            "A manifest is read only by a distributed Map at feature level 10. A mock gives its items as a list."
                .into(),
        );
    }
    if config["InputType"].as_str().is_none_or(|kind| kind == "JSON") {
        return json::parse(file);
    }
    let items = Parser::new(config)?.all(file.as_bytes(), items_max, READ_BYTES_MAX)?;
    Ok(items.iter().map(|item| value(item)).collect())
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
