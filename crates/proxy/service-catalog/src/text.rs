//! Values that are one word in a file, in JSON and on the command line, so that all three accept the same and refuse alike.

/// Implements `Serialize` and `Deserialize` with a type's `Display` and `FromStr`.
macro_rules! as_text {
    ($name:ident) => {
        quorate_schema::written_as!($name, String);
        $crate::text::as_text!(without schema $name);
    };
    (without schema $name:ident) => {
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
                output.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                <String as serde::Deserialize>::deserialize(input)?.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}
pub(crate) use as_text;

/// Gives each variant of an enum its word: `words!(Protocol { Tcp = "tcp" })`.
macro_rules! words {
    ($name:ident { $($variant:ident = $word:literal),+ $(,)? }) => {
        impl $name {
            /// Every value.
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// The word for this value.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $word),+
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl std::str::FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                match text {
                    $($word => Ok(Self::$variant),)+
                    _ => Err(format!("{text:?} is not known here: write one of {}", [$($word),+].join(", "))),
                }
            }
        }

        impl schemars::JsonSchema for $name {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                schemars::json_schema!({"type": "string", "enum": [$($word),+]})
            }
        }

        $crate::text::as_text!(without schema $name);
    };
}
pub(crate) use words;

/// Whether a value can be left out when it is written.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Whether a text can be the name of a header or a cookie. Source: RFC 9110, section 5.6.2.
pub(crate) fn is_token(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte))
}

/// One text or a list. A single text is written without a list, which every release reads.
pub(crate) mod one_or_more {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    /// The most hosts of one site or route, and the most methods of one route.
    const LIST_LENGTH_MAX: usize = 100;

    #[derive(Deserialize)]
    #[serde(untagged, expecting = "write a text in quotes, or a list of them")]
    enum Written {
        One(String),
        Several(Vec<String>),
    }

    pub(crate) fn serialize<S: Serializer>(texts: &[String], output: S) -> Result<S::Ok, S::Error> {
        if let [text] = texts { text.serialize(output) } else { texts.serialize(output) }
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
        match Option::<Written>::deserialize(input)? {
            None => Ok(Vec::new()),
            Some(Written::One(text)) => Ok(vec![text]),
            Some(Written::Several(texts)) if (1..=LIST_LENGTH_MAX).contains(&texts.len()) => Ok(texts),
            Some(_) => Err(D::Error::custom(format!(
                "list 1 to {LIST_LENGTH_MAX} hosts or methods, or leave the key out for all"
            ))),
        }
    }
}
