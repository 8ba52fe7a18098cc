//! JSON that branches and events share. In a stored execution it is a string, or the name of a [part](super::parts).

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use core::fmt;
use core::ops::Deref;

use serde::de::{self, MapAccess, Visitor};
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The name of a part: a hash of its text, which the engine chooses.
pub type PartId = u128;

#[derive(Clone, Debug)]
pub(crate) enum Text {
    Plain(Arc<str>),
    /// With its hash, so that no later step computes that again.
    Named(PartId, Arc<str>),
    /// A part that is not attached.
    Detached(PartId),
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Plain(text) | Self::Named(_, text) => text,
            Self::Detached(_) => unreachable!("the engine attaches the parts before anything reads them"),
        }
    }
}

impl core::borrow::Borrow<str> for Text {
    fn borrow(&self) -> &str {
        self
    }
}

impl Default for Text {
    fn default() -> Self {
        Self::Plain(Arc::default())
    }
}

impl PartialEq for Text {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Detached(own), Self::Detached(other)) => own == other,
            (Self::Detached(_), _) | (_, Self::Detached(_)) => false,
            _ => **self == **other,
        }
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self::Plain(text.into())
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        Self::Plain(text.into())
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self::Detached(id) = self else { return serializer.serialize_str(self) };
        let mut object = serializer.serialize_map(Some(1))?;
        object.serialize_entry("part", &format!("{id:032x}"))?;
        object.end()
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TextVisitor)
    }
}

struct TextVisitor;

impl<'de> Visitor<'de> for TextVisitor {
    type Value = Text;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a text or the name of a part")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Text, E> {
        Ok(text.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Text, A::Error> {
        match object.next_entry::<String, String>()? {
            Some((field, digits)) if field == "part" => {
                PartId::from_str_radix(&digits, 16).map(Text::Detached).map_err(de::Error::custom)
            }
            _ => Err(de::Error::missing_field("part")),
        }
    }
}
