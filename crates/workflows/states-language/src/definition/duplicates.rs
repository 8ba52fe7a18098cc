//! Finds a name that occurs twice within one object. A parsed value keeps only the last, so a state that was copied and not
//! renamed would silently replace the first.

use alloc::collections::BTreeSet;
use alloc::string::String;
use core::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};

/// The first name that occurs twice within an object that is the value of a field `States`.
pub(super) fn duplicate_state(text: &str) -> Option<String> {
    serde_json::from_str::<Duplicates>(text).ok()?.state
}

#[derive(Default)]
struct Duplicates {
    /// Among the fields of this value itself.
    own: Option<String>,
    state: Option<String>,
}

impl<'de> Deserialize<'de> for Duplicates {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self::default())
    }
}

impl<'de> Visitor<'de> for Duplicates {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut fields: A) -> Result<Self, A::Error> {
        let mut names = BTreeSet::new();
        while let Some((name, inner)) = fields.next_entry::<String, Self>()? {
            self.state = self.state.or(inner.own.filter(|_| name == "States")).or(inner.state);
            self.own = self.own.or(names.replace(name));
        }
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Self, A::Error> {
        while let Some(inner) = items.next_element::<Self>()? {
            self.state = self.state.or(inner.state);
        }
        Ok(self)
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }
}
