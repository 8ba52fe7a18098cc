//! Reads YAML as JSON, so that nothing changes its meaning on the way.
//!
//! | written without quotes | becomes |
//! |------------------------|---------|
//! | nothing, `~`, `null`; `true`, `false`, also with capitals | null; a boolean |
//! | a number as JSON writes it | that number, with all its digits |
//! | anything else, such as `yes`, `on`, `2026-01-31`, `012345678901` or `+4930123` | text |
//!
//! Anchors and `<<` are expanded. CloudFormation's `!Ref`, `!GetAtt` and `!Sub` become substitutions.
//!
//! Rejected: a library that builds values, because those round long numbers or let the last of two keys win.

use std::collections::HashMap;

use quorate_states_language::json::DEPTH_MAX;
use saphyr_parser::{Event, Marker, Parser, ScalarStyle, StrInput, Tag};
use serde_json::{Map, Value};

/// How much a file may hold once its aliases are expanded. Each value counts as its text and [`VALUE_BYTES`].
const EXPANDED_BYTES_MAX: usize = 16 << 20;
const VALUE_BYTES: usize = 16;

/// What is wrong with a file, and where.
#[derive(Debug, thiserror::Error)]
#[error("line {line}, column {column}: {reason}")]
pub(crate) struct Flaw {
    line: usize,
    column: usize,
    reason: String,
}

/// Reads the one document in `text`. `fill` replaces the substitutions in each text and key.
pub(crate) fn parse(text: &str, fill: &mut dyn FnMut(&str) -> String) -> Result<Value, Flaw> {
    let parser = Parser::new_from_str(text);
    let mut reader =
        Reader { text, parser, fill, anchors: HashMap::new(), at: Marker::new(0, 1, 0), bytes: 0, deepest: 0 };
    let mut document = Value::Null;
    loop {
        match reader.next()? {
            Event::StreamEnd => return Ok(document),
            Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd => {}
            event => {
                let start = reader.at;
                match reader.value(event, 0)? {
                    Value::Null => {} // a `---` with nothing after it
                    value if document.is_null() => document = value,
                    _ => return Err(flaw(start, "a second document begins here: keep one in each file")),
                }
            }
        }
    }
}

struct Reader<'t, 'f> {
    text: &'t str,
    parser: Parser<'t, StrInput<'t>>,
    fill: &'f mut dyn FnMut(&str) -> String,
    anchors: HashMap<usize, Anchored>,
    /// Where the last event begins.
    at: Marker,
    bytes: usize,
    /// The greatest depth within the value that is being read.
    deepest: usize,
}

struct Anchored {
    value: Value,
    bytes: usize,
    levels: usize,
}

impl<'t> Reader<'t, '_> {
    fn next(&mut self) -> Result<Event<'t>, Flaw> {
        let Some(parsed) = self.parser.next_event() else { return Ok(Event::StreamEnd) };
        let (event, span) = parsed.map_err(|error| self.syntax_flaw(*error.marker(), error.info()))?;
        self.at = span.start;
        Ok(event)
    }

    /// Reads the value that begins with `event`.
    fn value(&mut self, event: Event<'t>, depth: usize) -> Result<Value, Flaw> {
        let before = self.bytes;
        let outer = std::mem::take(&mut self.deepest);
        self.spend(VALUE_BYTES, depth)?;
        let (value, anchor) = match event {
            Event::Scalar(text, style, anchor, tag) => (self.scalar(&text, style, tag.as_deref())?, anchor),
            Event::SequenceStart(_, Some(tag)) | Event::MappingStart(_, Some(tag)) if !tag.is_yaml_core_schema() => {
                return Err(self.unknown(&tag));
            }
            Event::SequenceStart(anchor, _) => (self.sequence(depth)?, anchor),
            Event::MappingStart(anchor, _) => (self.mapping(depth)?, anchor),
            Event::Alias(anchor) => (self.alias(anchor, depth)?, 0),
            _ => return Err(flaw(self.at, "a value is missing")),
        };
        if anchor != 0 {
            let (bytes, levels) = (self.bytes - before, self.deepest - depth);
            self.spend(bytes, depth)?;
            self.anchors.insert(anchor, Anchored { value: value.clone(), bytes, levels });
        }
        self.deepest = self.deepest.max(outer);
        Ok(value)
    }

    fn scalar(&mut self, written: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Value, Flaw> {
        let (text, is_text) = match tag.map(|tag| (tag, tag.is_yaml_core_schema(), tag.suffix.as_str())) {
            None => ((self.fill)(written), style != ScalarStyle::Plain),
            Some((_, true, "int" | "float" | "bool" | "null")) => ((self.fill)(written), false),
            Some((_, true, "str" | "timestamp") | (_, false, "Sub")) => ((self.fill)(written), true),
            Some((_, false, "Ref" | "GetAtt")) => ((self.fill)(&format!("${{{written}}}")), true),
            Some((tag, ..)) => return Err(self.unknown(tag)),
        };
        self.spend(text.len(), 0)?;
        Ok(match text.as_str() {
            _ if is_text => text.into(),
            "" | "~" | "null" | "Null" | "NULL" if text == written => Value::Null,
            "true" | "True" | "TRUE" => true.into(),
            "false" | "False" | "FALSE" => false.into(),
            _ => text.parse().map_or_else(|_| text.as_str().into(), Value::Number),
        })
    }

    fn sequence(&mut self, depth: usize) -> Result<Value, Flaw> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd => return Ok(items.into()),
                event => items.push(self.value(event, depth + 1)?),
            }
        }
    }

    fn mapping(&mut self, depth: usize) -> Result<Value, Flaw> {
        let (mut members, mut lines) = (Map::new(), HashMap::new());
        loop {
            let (key, style) = match self.next()? {
                Event::MappingEnd => return Ok(members.into()),
                Event::Scalar(key, style, ..) => ((self.fill)(&key), style),
                _ => return Err(flaw(self.at, "a key must be text. Put an expression such as {% ... %} in quotes")),
            };
            let start = self.at;
            self.spend(key.len(), depth)?;
            if let Some(line) = lines.insert(key.clone(), start.line()) {
                return Err(flaw(start, &format!("the key `{key}` is already on line {line}")));
            }
            let event = self.next()?;
            let value = self.value(event, depth + 1)?;
            if key == "<<" && style == ScalarStyle::Plain {
                merge(&mut members, value).ok_or_else(|| flaw(start, "`<<` takes a mapping, or a list of mappings"))?;
            } else {
                members.insert(key, value);
            }
        }
    }

    fn alias(&mut self, anchor: usize, depth: usize) -> Result<Value, Flaw> {
        let Some(&Anchored { bytes, levels, .. }) = self.anchors.get(&anchor) else {
            return Err(flaw(self.at, "an alias cannot stand within its own anchor"));
        };
        self.spend(bytes, depth + levels)?;
        Ok(self.anchors[&anchor].value.clone())
    }

    fn spend(&mut self, bytes: usize, depth: usize) -> Result<(), Flaw> {
        self.bytes += bytes;
        self.deepest = self.deepest.max(depth);
        if depth > DEPTH_MAX {
            return Err(flaw(self.at, &format!("it is nested more than {DEPTH_MAX} levels deep")));
        }
        if self.bytes > EXPANDED_BYTES_MAX {
            return Err(flaw(self.at, &format!("it expands to more than {EXPANDED_BYTES_MAX} bytes")));
        }
        Ok(())
    }

    fn syntax_flaw(&self, at: Marker, reason: &str) -> Flaw {
        let line = self.text.lines().nth(at.line().saturating_sub(1)).unwrap_or_default();
        if line.chars().skip(at.col().saturating_sub(1)).take(2).eq("{%".chars()) {
            return flaw(at, "`{` begins a mapping in YAML. Put the expression in quotes: '{% ... %}'");
        }
        flaw(at, reason)
    }

    fn unknown(&self, tag: &Tag) -> Flaw {
        flaw(self.at, &format!("the tag {tag} is not supported here: write ${{NAME}}, and give its value with --set"))
    }
}

/// Adds the members that the mapping lacks so far. Its own later members replace them.
fn merge(members: &mut Map<String, Value>, merged: Value) -> Option<()> {
    let sources = if let Value::Array(sources) = merged { sources } else { vec![merged] };
    for source in sources {
        let Value::Object(source) = source else { return None };
        for (key, value) in source {
            members.entry(key).or_insert(value);
        }
    }
    Some(())
}

fn flaw(at: Marker, reason: &str) -> Flaw {
    Flaw { line: at.line(), column: at.col() + 1, reason: reason.to_owned() }
}
