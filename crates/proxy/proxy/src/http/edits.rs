//! What rules have changed in the head of a request.
//!
//! The client's fields stay as they are. The changes are a list, in the order in which they were made, and their values share one buffer.

use std::ops::Range;

use http::{HeaderName, HeaderValue};

/// The changes of one request.
pub(super) struct Edits<'a> {
    /// The path and the query that the target gets.
    pub uri: Option<String>,
    /// The host that the target gets.
    pub host: Option<Vec<u8>>,
    /// The values of `Set-Cookie` that a guard has for the client.
    pub cookies: Vec<HeaderValue>,
    fields: Vec<Edit<'a>>,
    values: Vec<u8>,
}

struct Edit<'a> {
    name: &'a HeaderName,
    /// `None` removes the values that the field had so far.
    value: Option<Range<usize>>,
    source: Editor,
}

/// What made a change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Editor {
    /// Variables see its changes, so that a client cannot pass for what the guard has found out.
    Guard,
    /// `request_headers`.
    Rule,
}

impl Default for Edits<'_> {
    fn default() -> Self {
        Self {
            uri: None,
            host: None,
            cookies: Vec::new(),
            fields: Vec::with_capacity(8),
            values: Vec::with_capacity(128),
        }
    }
}

impl<'a> Edits<'a> {
    /// Removes a field. A rule removes the client's values and those of other rules, but not a guard's.
    pub fn remove(&mut self, name: &'a HeaderName, source: Editor) {
        self.fields.retain(|edit| edit.name != name || (edit.source, source) == (Editor::Guard, Editor::Rule));
        self.fields.push(Edit { name, value: None, source });
    }

    /// Adds a value, which must be valid in a field.
    pub fn add(&mut self, name: &'a HeaderName, value: &[u8], source: Editor) {
        if source == Editor::Rule && self.of_guards(name).next().is_some() {
            return;
        }
        let start = self.values.len();
        self.values.extend_from_slice(value);
        self.fields.push(Edit { name, value: Some(start..self.values.len()), source });
    }

    /// Whether the field of the client or of the proxy is left out.
    pub fn removes(&self, name: &HeaderName) -> bool {
        self.removed().any(|removed| are_alike(removed, name))
    }

    /// The fields that the client cannot send.
    pub fn removed(&self) -> impl Iterator<Item = &HeaderName> {
        self.fields.iter().filter(|edit| edit.value.is_none()).map(|edit| edit.name)
    }

    /// The fields that are added.
    pub fn added(&self) -> impl Iterator<Item = (&HeaderName, &[u8])> {
        self.fields.iter().filter_map(|edit| Some((edit.name, &self.values[edit.value.clone()?])))
    }

    pub fn is_removed_by_guard(&self, name: &str) -> bool {
        self.fields.iter().any(|edit| edit.source == Editor::Guard && edit.value.is_none() && edit.name == name)
    }

    /// The values that guards have given a field.
    pub fn of_guards(&self, name: impl AsRef<str>) -> impl Iterator<Item = &[u8]> {
        let edits = self.fields.iter().filter(move |edit| edit.source == Editor::Guard && edit.name == name.as_ref());
        edits.filter_map(|edit| Some(&self.values[edit.value.clone()?]))
    }
}

/// Whether a target may take one name for the other. CGI and its heirs read `_` in a name as `-`.
pub(super) fn are_alike(a: &HeaderName, b: &HeaderName) -> bool {
    let (a, b, plain) = (a.as_str(), b.as_str(), |byte: u8| if byte == b'_' { b'-' } else { byte });
    a.len() == b.len() && a.bytes().map(plain).eq(b.bytes().map(plain))
}
