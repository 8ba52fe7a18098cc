//! The library has only doubles. A long number, which a double would change, passes through it as a marked string: its *stand-in*.
//!
//! Equal numbers have the same stand-in, stand-ins sort as their numbers do, and none is empty. So selecting, `=`, `in`, sorting and
//! truth work as they are, and the library refuses all arithmetic. [`exact`](crate::exact) mends what is left.
//!
//! Rejected: a double as the stand-in, because `x + 1` could then not be told from `x`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use jsonata_core::value::JValue;
use quorate_states_language::number;
use serde_json::{Number, Value};

/// A stand-in begins and ends with these, which Unicode keeps free for a program's own use.
const OPENING: char = '\u{FDD0}';
const CLOSING: char = '\u{FDD1}';

/// The long numbers of one evaluation, by their stand-ins. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct StandIns(Rc<RefCell<BTreeMap<String, Number>>>);

impl StandIns {
    pub fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// A value for the library.
    pub fn import(&self, value: &Value) -> JValue {
        match value {
            Value::Number(long) if number::is_unfit_for_doubles(long) => self.add(long).into(),
            Value::Number(short) => JValue::Number(short.as_f64().expect("a number beyond all doubles is long")),
            Value::Null => JValue::Null,
            Value::Bool(truth) => JValue::Bool(*truth),
            Value::String(text) => text.as_str().into(),
            Value::Array(items) => JValue::array(items.iter().map(|item| self.import(item)).collect()),
            Value::Object(fields) => {
                JValue::object(fields.iter().map(|(name, field)| (name.clone(), self.import(field))).collect())
            }
        }
    }

    /// Returns the stand-in of a long number.
    pub fn add(&self, long: &Number) -> String {
        let stand_in = format!("{OPENING}{}{CLOSING}", number::sort_key(long));
        self.0.borrow_mut().entry(stand_in.clone()).or_insert_with(|| long.clone());
        stand_in
    }

    /// The number that a value stands for, if it is a stand-in.
    pub fn number_of(&self, value: &JValue) -> Option<Number> {
        self.0.borrow().get(value.as_str()?).cloned()
    }

    /// Puts digits in the place of each stand-in within a text. JSON has put quotes around a stand-in, and those go too.
    pub fn spell(&self, text: &str) -> String {
        let numbers = self.0.borrow();
        let mut spelled = String::new();
        let mut rest = text;
        while let Some(start) = rest.find(OPENING) {
            let length = rest[start..].find(CLOSING).map_or(rest.len() - start, |at| at + CLOSING.len_utf8());
            let (before, marked, after) = (&rest[..start], &rest[start..start + length], &rest[start + length..]);
            let (before, digits, after) = match (numbers.get(marked), before.strip_suffix('"'), after.strip_prefix('"'))
            {
                (Some(long), Some(before), Some(after)) => (before, long.as_str(), after),
                (Some(long), ..) => (before, long.as_str(), after),
                (None, ..) => (before, marked, after),
            };
            spelled.extend([before, digits]);
            rest = after;
        }
        spelled + rest
    }

    /// Refuses a text that a function has made of a stand-in, which it took for a string.
    pub fn plain<'t>(&self, text: &'t str) -> Result<&'t str, String> {
        if !self.is_empty() && text.contains([OPENING, CLOSING]) {
            return Err(self.explain("A number was used as a string"));
        }
        Ok(text)
    }

    /// Adds to the library's error what to do about long numbers, if the expression has seen any.
    pub fn explain(&self, error: &str) -> String {
        let Some(example) = self.0.borrow().values().next().cloned() else { return error.to_owned() };
        format!(
            "{}. JSONata computes with doubles, which cannot hold a number such as {:.60}. An expression can select and compare such \
             a number, or pass it to $string or $round. Let a worker or a database compute with it.",
            self.spell(error).trim_end_matches('.'),
            example.as_str(),
        )
    }
}
