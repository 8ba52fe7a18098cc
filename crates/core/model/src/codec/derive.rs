//! The macros that implement [`Wire`](super::Wire) for structs and enums.
//!
//! Each parameter of the type must be `Wire` itself. A type that needs other bounds, or further methods, has an `impl` in plain Rust. Inside
//! it, the macro is called without the type, and writes only `encode` and `decode`.

/// Implements `Wire` for a struct: the bytes of its fields, in the order in which they are listed here.
///
/// A field that needs more than its type's own `decode` names a function that reads it, as `counter` does here.
///
/// ```
/// # use quorate_model::{NodeId, decode_count, wire_struct};
/// struct Version {
///     counter: u64,
///     node: NodeId,
/// }
///
/// wire_struct!(Version { counter: decode_count, node });
/// ```
///
/// The field of a tuple struct is its number: `wire_struct!(NodeId { 0 });`.
#[macro_export]
macro_rules! wire_struct {
    ($type:ident $(<$($parameter:ident),+>)? { $($fields:tt)+ }) => {
        impl $(<$($parameter: $crate::Wire),+>)? $crate::Wire for $type $(<$($parameter),+>)? {
            $crate::wire_struct!($($fields)+);
        }
    };
    ($($field:tt $(: $decode:path)?),+ $(,)?) => {
        fn encode(&self, out: &mut $crate::Writer) {
            $($crate::Wire::encode(&self.$field, out);)+
        }

        fn decode(input: &mut $crate::Reader) -> Result<Self, $crate::DecodeError> {
            Ok(Self { $($field: $crate::wire_field!(input $(, $decode)?)),+ })
        }
    };
}

/// Implements `Wire` for an enum: the variant's tag as one byte, then the bytes of its fields, in the order in which they are listed here.
///
/// The text names the enum in the error that refuses an unknown tag. Tags are on disks and on the wire, so no tag is ever used again for
/// something else.
///
/// ```
/// # use quorate_model::{NodeId, decode_count, wire_enum};
/// enum Message {
///     Query { round: u64, key: String },
///     Moved(NodeId),
///     Stop,
/// }
///
/// wire_enum! { Message, "message",
///     1 => Query { round: decode_count, key },
///     2 => Moved(to),
///     3 => Stop,
/// }
/// ```
///
/// The compiler warns of a tag that two variants share, since the second one could never be decoded:
///
/// ```compile_fail
/// #![deny(unreachable_patterns)]
/// # use quorate_model::wire_enum;
/// enum Answer {
///     Yes,
///     No,
/// }
///
/// wire_enum! { Answer, "answer", 1 => Yes, 1 => No, }
/// ```
#[macro_export]
macro_rules! wire_enum {
    ($type:ident $(<$($parameter:ident),+>)?, $($variants:tt)+) => {
        impl $(<$($parameter: $crate::Wire),+>)? $crate::Wire for $type $(<$($parameter),+>)? {
            $crate::wire_enum! { $($variants)+ }
        }
    };
    (
        $what:literal,
        $($tag:tt => $variant:ident
            $({ $($field:ident $(: $decode:path)?),+ $(,)? })?
            $(( $($item:ident $(: $decode_item:path)?),+ ))?
        ,)+
    ) => {
        fn encode(&self, out: &mut $crate::Writer) {
            match self {
                $(Self::$variant $({ $($field),+ })? $(( $($item),+ ))? => {
                    out.push($tag);
                    $($($crate::Wire::encode($field, out);)+)?
                    $($($crate::Wire::encode($item, out);)+)?
                })+
            }
        }

        fn decode(input: &mut $crate::Reader) -> Result<Self, $crate::DecodeError> {
            Ok(match input.byte()? {
                $($tag => Self::$variant
                    $({ $($field: $crate::wire_field!(input $(, $decode)?)),+ })?
                    $(( $($crate::wire_field!(input $(, $decode_item)?)),+ ))?,
                )+
                tag => return Err($crate::DecodeError::Unknown { what: $what, value: tag.into() }),
            })
        }
    };
}

/// How [`wire_struct!`](crate::wire_struct) and [`wire_enum!`](crate::wire_enum) read a field.
#[doc(hidden)]
#[macro_export]
macro_rules! wire_field {
    ($input:ident) => {
        $crate::Wire::decode($input)?
    };
    ($input:ident, $decode:path) => {
        $decode($input)?
    };
}
