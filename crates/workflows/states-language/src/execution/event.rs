//! Events of the history. An event shares its data with the execution, and becomes text only when it is stored.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Write;

use super::branch::Text;
use crate::json;
use crate::time::Millis;

/// One event of the history, of one of AWS's types. A compensation appears as a task state "NAME (compensation)".
#[derive(Clone, Debug)]
pub struct Event {
    /// Counts from 1, without gaps.
    pub id: u64,
    /// The event that led to this one, or 0.
    pub previous: u64,
    /// The type, such as `PassStateEntered`.
    pub kind: &'static str,
    pub(super) at: Millis,
    pub(super) details: Details,
}

/// The members of an event's `…EventDetails`; `None` if its type has no details.
#[derive(Clone, Debug)]
pub(super) struct Details(Option<Vec<(&'static str, Member)>>);

#[derive(Clone, Debug)]
enum Member {
    Text(Text),
    /// JSON as a string, with a sibling that says it is not truncated.
    Data(Text),
    Number(u64),
    Variables(Vec<(String, Text)>),
    Role(Text),
}

impl Event {
    /// The state that the event enters, if it enters one.
    pub(crate) fn entered_state(&self) -> Option<&str> {
        match self.details.0.as_deref()? {
            [("name", Member::Text(name)), ..] if self.kind.ends_with("StateEntered") => Some(name),
            _ => None,
        }
    }

    /// About how long its details are as text.
    pub fn detail_bytes(&self) -> usize {
        self.details.bytes()
    }

    /// Appends the event as one line of JSON, as `GetExecutionHistory` has it, without a line break.
    pub fn write(&self, out: &mut String) {
        let Self { id, previous, kind, at, .. } = self;
        let (seconds, millis) = (at / 1000, at % 1000);
        let _ = write!(
            out,
            r#"{{"timestamp":{seconds}.{millis:03},"type":"{kind}","id":{id},"previousEventId":{previous}"#
        );
        if let Some(members) = &self.details.0 {
            out.push_str(",\"");
            let stem = ["StateEntered", "StateExited"].into_iter().find(|stem| kind.ends_with(stem)).unwrap_or(kind);
            out.extend(stem.chars().next().map(|first| first.to_ascii_lowercase()));
            out.push_str(&stem[1..]);
            out.push_str("EventDetails\":{");
            for (index, (name, member)) in members.iter().enumerate() {
                out.push_str(if index == 0 { "\"" } else { ",\"" });
                out.push_str(name);
                out.push_str("\":");
                member.write(name, out);
            }
            out.push('}');
        }
        out.push('}');
    }
}

impl Member {
    fn write(&self, name: &str, out: &mut String) {
        match self {
            Self::Text(text) | Self::Data(text) => quote(text, out),
            Self::Number(number) => drop(write!(out, "{number}")),
            Self::Variables(variables) => {
                out.push('{');
                for (index, (name, value)) in variables.iter().enumerate() {
                    out.push_str(if index == 0 { "" } else { "," });
                    quote(name, out);
                    out.push(':');
                    quote(value, out);
                }
                out.push('}');
            }
            Self::Role(arn) => {
                out.push_str("{\"roleArn\":");
                quote(arn, out);
                out.push('}');
            }
        }
        if matches!(self, Self::Data(_) | Self::Variables(_)) {
            out.extend([",\"", name, "Details\":{\"truncated\":false}"]);
        }
    }
}

impl Details {
    pub(super) const NONE: Self = Self(None);

    pub(super) fn new() -> Self {
        Self(Some(Vec::new()))
    }

    pub(super) fn text(self, name: &'static str, text: impl Into<Text>) -> Self {
        self.with(name, Some(Member::Text(text.into())))
    }

    pub(super) fn optional(self, name: &'static str, text: Option<&str>) -> Self {
        self.with(name, text.map(|text| Member::Text(text.into())))
    }

    pub(super) fn data(self, name: &'static str, data: &Text) -> Self {
        self.with(name, Some(Member::Data(data.clone())))
    }

    pub(super) fn number(self, name: &'static str, number: impl Into<Option<u64>>) -> Self {
        self.with(name, number.into().map(Member::Number))
    }

    pub(super) fn failure(self, error: &Option<String>, cause: &Option<String>) -> Self {
        self.optional("error", error.as_deref()).optional("cause", cause.as_deref())
    }

    pub(super) fn variables(self, variables: Vec<(String, Text)>) -> Self {
        self.with("assignedVariables", (!variables.is_empty()).then_some(Member::Variables(variables)))
    }

    pub(super) fn role(self, arn: Option<&str>) -> Self {
        self.with("taskCredentials", arn.map(|arn| Member::Role(arn.into())))
    }

    /// About how long the members are as text.
    pub(super) fn bytes(&self) -> usize {
        let bytes = |(_, member): &(_, Member)| match member {
            Member::Text(text) | Member::Data(text) | Member::Role(text) => text.len(),
            Member::Number(_) => 0,
            Member::Variables(variables) => variables.iter().map(|(name, value)| name.len() + value.len()).sum(),
        };
        self.0.iter().flatten().map(bytes).sum()
    }

    fn with(mut self, name: &'static str, member: Option<Member>) -> Self {
        self.0.get_or_insert_default().extend(member.map(|member| (name, member)));
        self
    }
}

fn quote(text: &str, out: &mut String) {
    json::write_string(text, out).expect("a string takes whatever is written to it");
}
