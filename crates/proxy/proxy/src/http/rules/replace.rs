//! The rule `replace_in_response`: changes a part of a header's values, such as the host in `Location` or the path of a cookie.

use std::borrow::Cow;

use http::header::{Entry, HeaderMap, HeaderName, HeaderValue};
use quorate_service_catalog::pattern;
use quorate_service_catalog::rules::{self as written, Template, Variable};
use regex::bytes::{Captures, Regex};

use super::fields::expand;
use super::variables::{Values, Variables};

pub(super) struct Replacement {
    name: HeaderName,
    pattern: Regex,
    with: Template,
}

/// The values of a request, with the groups of a match in place of its route's.
struct Matched<'a>(&'a dyn Values, &'a Captures<'a>);

impl Replacement {
    pub fn new(written::Replacement { header, pattern, with }: &written::Replacement) -> Result<Self, String> {
        let name = header.parse().map_err(|error| format!("{header}: {error}"))?;
        Ok(Self { name, pattern: pattern::compile(pattern)?, with: with.clone() })
    }

    pub fn apply(&self, fields: &mut HeaderMap, variables: &Variables<'_>) {
        let Ok(Entry::Occupied(mut values)) = fields.try_entry(&self.name) else { return };
        for value in values.iter_mut() {
            let replacement = |groups: &Captures<'_>| {
                let mut text = Vec::new();
                expand(&self.with, &Matched(variables, groups), &mut text);
                text
            };
            if let Cow::Owned(text) = self.pattern.replace(value.as_bytes(), replacement)
                && let Ok(replaced) = HeaderValue::from_bytes(text.trim_ascii())
            {
                *value = replaced;
            }
        }
    }
}

impl Values for Matched<'_> {
    fn get(&self, variable: &Variable) -> Cow<'_, [u8]> {
        match variable {
            Variable::Capture(number) => self.1.get(*number).map_or(&[][..], |group| group.as_bytes()).into(),
            other => self.0.get(other),
        }
    }
}
