//! Reads the fields of one object of a definition, and checks their types. The object remembers which fields were asked for,
//! so whatever is left at the end is a field that does not belong there.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use serde_json::{Map, Value};

use super::Language;
use super::parser::{Location, Parser};

const JSONPATH_FIELDS: [&str; 4] = ["Parameters", "ResultSelector", "Result", "Variable"];
const JSONATA_FIELDS: [&str; 4] = ["Arguments", "Output", "Items", "Condition"];

pub(super) struct Object<'v> {
    pub fields: &'v Map<String, Value>,
    pub at: Location,
    taken: Vec<&'v str>,
}

/// A value, and where it is.
pub(super) struct Field<'v> {
    pub value: &'v Value,
    pub at: Location,
}

impl<'v> Object<'v> {
    pub fn has(&self, name: &str) -> bool {
        self.fields.contains_key(name)
    }

    pub fn take(&mut self, name: &str) -> Option<Field<'v>> {
        let (name, value) = self.fields.get_key_value(name)?;
        self.taken.push(name);
        Some(Field { value, at: self.at.field(name) })
    }
}

impl Parser<'_> {
    /// Reads an object with `read`, and refuses the fields that this did not take.
    pub fn object<'v, T>(
        &mut self,
        field: Field<'v>,
        read: impl FnOnce(&mut Self, &mut Object<'v>) -> Option<T>,
    ) -> Option<T> {
        let fields = self.demand(field.value.as_object(), &field.at, "Expected value of type [OBJECT]")?;
        let mut object = Object { fields, at: field.at, taken: Vec::new() };
        self.text(&mut object, "Comment");
        // If `read` gave up, it has not seen all fields that belong there.
        let parsed = read(self, &mut object)?;
        for name in fields.keys().filter(|name| !object.taken.contains(&name.as_str())) {
            let is_of_jsonpath =
                JSONPATH_FIELDS.contains(&name.as_str()) || name.ends_with("Path") || name.ends_with(".$");
            let other = |ours: &str, theirs: &str| {
                format!(
                    "The QueryLanguage is set to '{ours}', but field '{name}' is only supported for the '{theirs}' QueryLanguage"
                )
            };
            let message = match self.current.language {
                Language::Jsonata if is_of_jsonpath => other("JSONata", "JSONPath"),
                Language::JsonPath if JSONATA_FIELDS.contains(&name.as_str()) => other("JSONPath", "JSONata"),
                _ => format!("Field '{name}' is not supported"),
            };
            self.refuse(&object.at, &message);
        }
        Some(parsed)
    }

    /// Takes a field that only one language has.
    pub fn take_in<'v>(&self, language: Language, object: &mut Object<'v>, name: &str) -> Option<Field<'v>> {
        if self.current.language == language { object.take(name) } else { None }
    }

    pub fn required<'v>(&mut self, object: &mut Object<'v>, name: &str) -> Option<Field<'v>> {
        let field = object.take(name);
        self.demand(field, &object.at, &format!("The field '{name}' is required but was missing"))
    }

    pub fn at_most_one(&mut self, object: &Object, names: &[&str]) {
        if names.iter().filter(|name| object.has(name)).count() > 1 {
            self.refuse(&object.at, &format!("There can only be one of these fields: [{}]", names.join(", ")));
        }
    }

    pub fn exactly_one(&mut self, object: &Object, names: &[&str]) {
        if names.iter().filter(|name| object.has(name)).count() != 1 {
            self.refuse(&object.at, &format!("Exactly one of these fields is required: [{}]", names.join(", ")));
        }
    }

    pub fn string<'v>(&mut self, field: &Field<'v>) -> Option<&'v str> {
        self.demand(field.value.as_str(), &field.at, "Expected value of type [STRING]")
    }

    pub fn text<'v>(&mut self, object: &mut Object<'v>, name: &str) -> Option<&'v str> {
        self.string(&object.take(name)?)
    }

    pub fn boolean(&mut self, field: &Field) -> Option<bool> {
        self.demand(field.value.as_bool(), &field.at, "Expected value of type [BOOLEAN]")
    }

    pub fn flag(&mut self, object: &mut Object, name: &str) -> bool {
        object.take(name).and_then(|field| self.boolean(&field)).unwrap_or(false)
    }

    pub fn number(&mut self, field: &Field, range: RangeInclusive<f64>) -> Option<f64> {
        let number = self.demand(field.value.as_f64(), &field.at, "Expected value of type [INTEGER, FLOAT]")?;
        if number < *range.start() {
            self.refuse(&field.at, &format!("Minimum value is {}", range.start()));
        } else if number > *range.end() {
            self.refuse(&field.at, &format!("Maximum value is {}", range.end()));
        }
        Some(number)
    }

    pub fn integer(&mut self, field: &Field, range: RangeInclusive<u64>) -> Option<u64> {
        let whole = field.value.as_f64().filter(|number| *number as i128 as f64 == *number);
        self.demand(whole, &field.at, "Expected value of type [INTEGER]")?;
        self.number(field, *range.start() as f64..=*range.end() as f64).map(|number| number as u64)
    }

    pub fn count(&mut self, object: &mut Object, name: &str, range: RangeInclusive<u64>) -> Option<u64> {
        self.integer(&object.take(name)?, range)
    }

    /// Takes a field whose value is one of some words.
    pub fn word(&mut self, object: &mut Object, name: &str, words: &[&'static str]) -> Option<&'static str> {
        let field = object.take(name)?;
        let word = words.iter().copied().find(|word| field.value == word);
        self.demand(
            word,
            &field.at,
            &format!("The field '{name}' should have one of these values: [{}]", words.join(", ")),
        )
    }

    /// Reads the items of an array, of which there must be at least `length_min`.
    pub fn items<'v, T>(
        &mut self,
        field: Field<'v>,
        length_min: usize,
        mut read: impl FnMut(&mut Self, Field<'v>) -> Option<T>,
    ) -> Vec<T> {
        let Some(items) = self.demand(field.value.as_array(), &field.at, "Expected value of type [ARRAY]") else {
            return Vec::new();
        };
        if items.len() < length_min {
            self.refuse(&field.at, "Value cannot be empty");
        }
        items
            .iter()
            .enumerate()
            .filter_map(|(index, value)| read(self, Field { value, at: field.at.item(index) }))
            .collect()
    }

    /// Reads the name of a state, which its branch must have.
    pub fn target(&mut self, field: Field) -> Option<String> {
        let name = self.string(&field)?;
        self.current.targets.push((name.into(), field.at));
        Some(name.into())
    }
}
