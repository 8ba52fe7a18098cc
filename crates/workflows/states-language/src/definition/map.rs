//! Reads a `Map` state, with the fields of the distributed mode and the older names `Iterator` and `Parameters`.

use alloc::format;
use alloc::string::String;

use serde_json::Value;

use super::object::{Field, Object};
use super::parser::Parser;
use super::{ItemBatcher, ItemReader, Language, Map, Mode, ResultWriter};
use crate::json::DATA_BYTES_MAX;

const COUNT_MAX: u64 = i32::MAX as u64;
const LABEL_CHARACTERS_MAX: usize = 40;

impl Parser<'_> {
    pub(super) fn map(&mut self, object: &mut Object) -> Option<Map> {
        self.exactly_one(object, &["ItemProcessor", "Iterator"]);
        self.at_most_one(object, &["ItemSelector", "Parameters"]);
        let processor = object.take("ItemProcessor").or(object.take("Iterator"))?;
        let (start_at, mode) = self.object(processor, Self::processor)?;
        let items = match self.take_in(Language::Jsonata, object, "Items") {
            Some(field) => {
                let items = self.template(&field);
                let is_valid = field.value.is_array() || field.value.is_object() || items.source().is_some();
                self.demand(is_valid.then_some(items), &field.at, "Expected an array or a JSONata expression")
            }
            None if object.has("Items") => None,
            None => self.computed(object, "Items", |_, _| None),
        };
        let selector = object.take("ItemSelector").or(self.take_in(Language::JsonPath, object, "Parameters"));
        Some(Map {
            start_at,
            mode,
            items,
            item_selector: selector.map(|field| self.template(&field)),
            concurrency_max: self.computed_count(object, "MaxConcurrency", 0..=COUNT_MAX),
            tolerated_failure_count: self.computed_count(object, "ToleratedFailureCount", 0..=COUNT_MAX),
            tolerated_failure_percentage: self.computed(object, "ToleratedFailurePercentage", |parser, field| {
                parser.number(field, 0.0..=100.0).map(|_| field.value.clone())
            }),
            label: object.take("Label").and_then(|field| self.label(&field)),
            item_reader: object.take("ItemReader").and_then(|field| self.object(field, Self::item_reader)),
            item_batcher: object.take("ItemBatcher").and_then(|field| self.object(field, Self::item_batcher)),
            result_writer: object.take("ResultWriter").and_then(|field| self.object(field, Self::result_writer)),
        })
    }

    fn processor(&mut self, object: &mut Object) -> Option<(String, Mode)> {
        let mode =
            object.take("ProcessorConfig").and_then(|field| self.object(field, Self::mode)).unwrap_or(Mode::Inline);
        let outer = (self.is_express, self.is_distributed, self.current.inner_assigns.len());
        if mode != Mode::Inline {
            (self.is_express, self.is_distributed) = (mode == Mode::Express, true);
        }
        self.depth += 1;
        let start_at = self.branch(object);
        self.depth -= 1;
        if mode != Mode::Inline {
            // Each iteration is an execution of its own, which shares no variable with this one.
            self.current.inner_assigns.truncate(outer.2);
        }
        (self.is_express, self.is_distributed) = (outer.0, outer.1);
        Some((start_at?, mode))
    }

    fn mode(&mut self, config: &mut Object) -> Option<Mode> {
        let execution_type = self.word(config, "ExecutionType", &["STANDARD", "EXPRESS"]);
        if self.word(config, "Mode", &["INLINE", "DISTRIBUTED"]) != Some("DISTRIBUTED") {
            return Some(Mode::Inline);
        }
        if self.is_express {
            self.refuse(&config.at, "Express state machine does not support Map states in DISTRIBUTED mode");
        }
        self.required(config, "ExecutionType");
        Some(if execution_type == Some("EXPRESS") { Mode::Express } else { Mode::Standard })
    }

    fn label(&mut self, field: &Field) -> Option<String> {
        let label = self.string(field)?;
        let is_forbidden =
            |next: char| next.is_whitespace() || next.is_control() || "?*<>{}[]:;,\\|^~$#%&`\"/".contains(next);
        if label.is_empty() || label.chars().count() > LABEL_CHARACTERS_MAX || label.contains(is_forbidden) {
            let message = format!(
                "A label has 1 to {LABEL_CHARACTERS_MAX} characters, and no spaces, brackets or special characters"
            );
            self.report("INVALID_LABEL_NAME", Some(&field.at), &message);
        } else if !self.labels.insert(label.into()) {
            self.report("DUPLICATE_LABEL_NAME", Some(&field.at), &format!("Duplicate Label name: {label}"));
        }
        Some(label.into())
    }

    fn item_reader(&mut self, object: &mut Object) -> Option<ItemReader> {
        let read = |parser: &mut Self, config: &mut Object| {
            parser.word(config, "InputType", &["JSON", "JSONL", "CSV", "MANIFEST", "PARQUET"]);
            parser.word(config, "CSVDelimiter", &["COMMA", "PIPE", "SEMICOLON", "SPACE", "TAB"]);
            parser.word(config, "Transformation", &["NONE", "LOAD_AND_FLATTEN"]);
            parser.word(config, "ManifestType", &["ATHENA_DATA", "S3_INVENTORY"]);
            parser.text(config, "ItemsPointer");
            if parser.word(config, "CSVHeaderLocation", &["FIRST_ROW", "GIVEN"]) == Some("GIVEN") {
                parser.required(config, "CSVHeaders");
            }
            if let Some(headers) = config.take("CSVHeaders") {
                parser.items(headers, 1, |parser, header| parser.string(&header));
            }
            let mut rest = config.fields.clone();
            rest.retain(|name, _| !name.starts_with("MaxItems"));
            Some((rest, parser.computed_count(config, "MaxItems", 0..=COUNT_MAX)))
        };
        let (config, items_max) =
            object.take("ReaderConfig").and_then(|field| self.object(field, read)).unwrap_or_default();
        Some(ItemReader {
            resource: self.resource(object)?,
            arguments: self.arguments(object),
            config: config.into(),
            items_max,
        })
    }

    fn item_batcher(&mut self, object: &mut Object) -> Option<ItemBatcher> {
        if !object.fields.keys().any(|name| name.starts_with("Max")) {
            self.refuse(
                &object.at,
                "At least one of these fields is required: [MaxItemsPerBatch, MaxInputBytesPerBatch]",
            );
        }
        Some(ItemBatcher {
            items_max: self.computed_count(object, "MaxItemsPerBatch", 1..=COUNT_MAX),
            bytes_max: self.computed_count(object, "MaxInputBytesPerBatch", 1..=DATA_BYTES_MAX as u64),
            input: object.take("BatchInput").and_then(|field| self.object_template(field)),
        })
    }

    fn result_writer(&mut self, object: &mut Object) -> Option<ResultWriter> {
        let read = |parser: &mut Self, config: &mut Object| {
            parser.word(config, "Transformation", &["NONE", "COMPACT", "FLATTEN"]);
            parser.word(config, "OutputType", &["JSON", "JSONL"]);
            Some(config.fields.clone())
        };
        let config = object.take("WriterConfig").and_then(|field| self.object(field, read));
        let resource = if object.has("Resource") || !object.has("WriterConfig") { self.resource(object) } else { None };
        Some(ResultWriter {
            resource,
            arguments: self.arguments(object),
            config: Value::Object(config.unwrap_or_default()),
        })
    }
}
