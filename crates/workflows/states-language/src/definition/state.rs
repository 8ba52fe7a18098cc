//! Reads one state: which fields each type has in each language.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use super::Language::{JsonPath, Jsonata};
use super::object::Object;
use super::parser::Parser;
use super::task::SECONDS_MAX;
use super::{Kind, Language, State};
use crate::expression::{Path, ReferencePath};
use crate::time;

const TYPES: [&str; 8] = ["Task", "Wait", "Pass", "Succeed", "Fail", "Choice", "Parallel", "Map"];

impl State {
    /// A state without any field.
    pub(crate) fn blank(type_name: &'static str, language: Language) -> Self {
        Self {
            language,
            type_name,
            kind: Kind::Succeed,
            next: None,
            input_path: Some(Path::root()),
            arguments: None,
            result_selector: None,
            result_path: Some(ReferencePath::root()),
            output_path: Some(Path::root()),
            output: None,
            assign: None,
            retriers: Vec::new(),
            catchers: Vec::new(),
            lock: None,
            labels: None,
            followers: Vec::new(),
        }
    }
}

impl Parser<'_> {
    pub(super) fn state(&mut self, object: &mut Object) -> Option<State> {
        self.required(object, "Type")?;
        let kind = self.word(object, "Type", &TYPES)?;
        let language = self.language(object).unwrap_or(self.machine_language);
        if (self.machine_language, language) == (Jsonata, JsonPath) {
            self.refuse(
                &object.at,
                "'QueryLanguage' can not be 'JSONPath' if set to 'JSONata' for whole state machine",
            );
        }
        let works = matches!(kind, "Task" | "Parallel" | "Map");
        (self.current.language, self.current.has_result) = (language, works);
        let labels = object.take("Labels").and_then(|field| self.object_template(field));
        let mut state = State { labels, ..State::blank(kind, language) };
        if kind != "Fail" {
            state.input_path = self.data_path(object, "InputPath");
            state.output_path = self.data_path(object, "OutputPath");
            state.output = self.output(object);
        }
        if !matches!(kind, "Fail" | "Succeed") {
            state.assign = self.assign(object);
        }
        if !matches!(kind, "Fail" | "Succeed" | "Choice") {
            state.next = self.next(object);
        }
        if matches!(kind, "Task" | "Parallel") || (kind, language) == ("Pass", JsonPath) {
            state.arguments = self.arguments(object);
        }
        if works || kind == "Pass" {
            state.result_path = self.result_path(object);
        }
        if works {
            let selector = self.take_in(JsonPath, object, "ResultSelector");
            state.result_selector = selector.filter(|field| !field.value.is_null()).map(|field| self.template(&field));
            state.retriers = self.retriers(object);
            state.catchers = self.catchers(object);
            state.lock = self.name_template(object, "Lock");
        }
        state.kind = match kind {
            "Task" => Kind::Task(Box::new(self.task(object)?)),
            "Wait" => self.wait(object)?,
            "Pass" => Kind::Pass(self.take_in(JsonPath, object, "Result").map(|field| field.value.clone())),
            "Fail" => Kind::Fail { error: self.message(object, "Error"), cause: self.message(object, "Cause") },
            "Choice" => self.choice(object)?,
            "Parallel" => {
                let branches = self.required(object, "Branches")?;
                self.depth += 1;
                let starts = self.items(branches, 1, |parser, branch| parser.object(branch, Self::branch));
                self.depth -= 1;
                Kind::Parallel(starts)
            }
            "Map" => Kind::Map(Box::new(self.map(object)?)),
            _ => Kind::Succeed,
        };
        Some(state)
    }

    fn next(&mut self, object: &mut Object) -> Option<String> {
        let (ends, next) = (self.flag(object, "End"), object.take("Next"));
        if ends == next.is_some() {
            self.refuse(&object.at, "Exactly one of these is required: 'Next', or 'End' with the value true");
        }
        self.target(next?)
    }

    fn wait(&mut self, object: &mut Object) -> Option<Kind> {
        self.exactly_one(object, &["Seconds", "SecondsPath", "Timestamp", "TimestampPath"]);
        let seconds = self.computed_count(object, "Seconds", 0..=SECONDS_MAX);
        let timestamp = self.computed(object, "Timestamp", |parser, field| {
            let parsed = time::parse(parser.string(field)?);
            parser.demand(parsed, &field.at, "String does not match RFC3339 timestamp").map(|_| field.value.clone())
        });
        // With neither, a flaw has been reported, or the field of the wrong language will be.
        Some(seconds.map(Kind::WaitFor).or(timestamp.map(Kind::WaitUntil)).unwrap_or(Kind::Succeed))
    }
}
