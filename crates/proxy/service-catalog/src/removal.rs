//! Finds misspelt names among the settings that a patch removes. Removing what is not there changes nothing, so reading the result does not
//! find them.
//!
//! Only serde knows the names of the settings. So this lets it read a service that has just the removed name, with a type of errors that
//! tells an unknown name from all else.

use std::fmt::Display;
use std::iter::once;

use serde::de::value::{Error as TextError, MapDeserializer};
use serde::de::{self, Deserialize as _, Deserializer, IntoDeserializer, Visitor};
use serde_json::{Map, Value};

use crate::Service;

/// Checks that each name which `patch` removes is that of a setting, or of a setting in one of the tables.
pub(crate) fn check_removals(patch: &Map<String, Value>) -> Result<(), String> {
    for (name, value) in patch {
        match value {
            Value::Null => check_path(&[name])?,
            Value::Object(table) => {
                for (inner, _) in table.iter().filter(|(_, value)| value.is_null()) {
                    check_path(&[name, inner])?;
                }
            }
            _ => {}
        }
    }
    Ok(())
}

fn check_path(path: &[&str]) -> Result<(), String> {
    match Service::deserialize(NullAt(path)) {
        Err(Misfit::UnknownName(why)) => Err(why),
        Err(Misfit::Value) | Ok(_) => Ok(()), // most settings cannot be null, but all can be removed
    }
}

/// Nested tables with one name each, and a null in the innermost one.
struct NullAt<'p>(&'p [&'p str]);

impl<'de> Deserializer<'de> for NullAt<'_> {
    type Error = Misfit;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Misfit> {
        match self.0 {
            [] => Err(Misfit::Value),
            [name, rest @ ..] => visitor.visit_map(MapDeserializer::new(once((*name, NullAt(rest))))),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Misfit> {
        visitor.visit_some(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct newtype_struct seq tuple tuple_struct
        map struct enum identifier ignored_any
    }
}

impl IntoDeserializer<'_, Misfit> for NullAt<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{self:?}")]
enum Misfit {
    /// With serde's text, which lists the known names.
    UnknownName(String),
    Value,
}

impl de::Error for Misfit {
    fn custom<T: Display>(_: T) -> Self {
        Self::Value
    }

    fn unknown_field(name: &str, known: &'static [&'static str]) -> Self {
        Self::UnknownName(TextError::unknown_field(name, known).to_string())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::stored::read_value;

    #[test]
    fn only_names_that_no_setting_has_cannot_be_removed() {
        let check = |patch: &Value| check_removals(patch.as_object().expect("each patch is a table"));
        let known =
            json!({"policy": null, "tls": null, "queue": null, "groups": {"any": null}, "timeouts": {"connect": null}});
        assert_eq!(check(&known), Ok(()));
        for misspelt in
            [json!({"polcy": null}), json!({"timeouts": {"conect": null}}), json!({"health": {"pth": null}})]
        {
            let read = read_value::<Service>(&misspelt).map(drop);
            assert!(read.is_err());
            assert_eq!(check(&misspelt), read);
        }
    }
}
