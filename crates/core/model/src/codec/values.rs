//! The bytes of the values that all others are made of.
//!
//! | value | bytes |
//! |-------|-------|
//! | unsigned number | LEB128: seven bits a byte, the lowest first |
//! | signed number | zigzag, then LEB128, so that small negative numbers stay small |
//! | `bool` | 0 or 1 |
//! | byte string, text | its length, then its bytes |
//! | `Option` | 0, or 1 and the value |
//! | `Result` | 1 and the value, or 2 and the error |
//! | list, set, map | how many items it has, then the items |
//! | pair | its values |
//! | `Box`, `Arc` | what it points to |
//! | [`Instant`], [`Duration`] | its nanoseconds |
//! | [`SocketAddr`] | 4 or 6, the bytes of the IP address, and the port as two bytes, the lower first |

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::num::NonZeroU32;
use core::time::Duration;

use bytes::Bytes;

use super::{DecodeError, FRAME_BYTES_MAX, Reader, Wire, Writer};
use crate::Instant;

/// Appends `value` as LEB128.
pub fn put_varint(mut value: u64, out: &mut Writer) {
    while value >= 0x80 {
        out.push((value as u8 & 0x7f) | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// A number that counts something is refused beyond this, so that adding to it does not overflow. Nothing counts so far.
pub const COUNT_MAX: u64 = 1 << 62;

/// Reads a number that counts something: an index, a round, an epoch.
///
/// # Errors
/// If it ends early, or is beyond [`COUNT_MAX`].
pub fn decode_count(input: &mut Reader) -> Result<u64, DecodeError> {
    let value = input.varint()?;
    if value <= COUNT_MAX { Ok(value) } else { Err(DecodeError::Unknown { what: "count", value }) }
}

impl Wire for u64 {
    fn encode(&self, out: &mut Writer) {
        put_varint(*self, out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        input.varint()
    }
}

impl Wire for u32 {
    fn encode(&self, out: &mut Writer) {
        put_varint(u64::from(*self), out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        u32::try_from(input.varint()?).map_err(|_| DecodeError::Malformed("number"))
    }
}

impl Wire for NonZeroU32 {
    fn encode(&self, out: &mut Writer) {
        self.get().encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Self::new(u32::decode(input)?).ok_or(DecodeError::Malformed("number: it is zero"))
    }
}

impl Wire for i64 {
    fn encode(&self, out: &mut Writer) {
        put_varint(((*self << 1) ^ (*self >> 63)) as u64, out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let value = input.varint()?;
        Ok((value >> 1) as i64 ^ -((value & 1) as i64))
    }
}

impl Wire for bool {
    fn encode(&self, out: &mut Writer) {
        out.push(u8::from(*self));
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        match input.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            other => Err(DecodeError::Unknown { what: "boolean", value: other.into() }),
        }
    }
}

impl Wire for () {
    fn encode(&self, _: &mut Writer) {}

    fn decode(_: &mut Reader) -> Result<Self, DecodeError> {
        Ok(())
    }
}

crate::wire_struct!(Instant { 0 });

/// A duration of more than 584 years becomes one of 584 years.
impl Wire for Duration {
    fn encode(&self, out: &mut Writer) {
        u64::try_from(self.as_nanos()).unwrap_or(u64::MAX).encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        u64::decode(input).map(Self::from_nanos)
    }
}

/// The flow label and the scope of an IPv6 address are left out.
impl Wire for SocketAddr {
    fn encode(&self, out: &mut Writer) {
        match self.ip() {
            IpAddr::V4(ip) => {
                out.push(4);
                out.extend_from_slice(&ip.octets());
            }
            IpAddr::V6(ip) => {
                out.push(6);
                out.extend_from_slice(&ip.octets());
            }
        }
        out.extend_from_slice(&self.port().to_le_bytes());
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let ip = match input.byte()? {
            4 => IpAddr::from(input.array::<4>()?),
            6 => IpAddr::from(input.array::<16>()?),
            other => return Err(DecodeError::Unknown { what: "address family", value: other.into() }),
        };
        Ok(Self::new(ip, u16::from_le_bytes(input.array()?)))
    }
}

impl Wire for Bytes {
    fn encode(&self, out: &mut Writer) {
        put_varint(self.len() as u64, out);
        out.share(self);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let length = input.varint()?;
        let length = usize::try_from(length).map_err(|_| DecodeError::Short)?;
        input.take(length)
    }
}

impl Wire for String {
    fn encode(&self, out: &mut Writer) {
        put_varint(self.len() as u64, out);
        out.extend_from_slice(self.as_bytes());
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let bytes = Bytes::decode(input)?;
        String::from_utf8(bytes.to_vec()).map_err(|_| DecodeError::Malformed("text"))
    }
}

impl<T: Wire> Wire for Option<T> {
    fn encode(&self, out: &mut Writer) {
        match self {
            None => out.push(0),
            Some(value) => {
                out.push(1);
                value.encode(out);
            }
        }
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(if bool::decode(input)? { Some(T::decode(input)?) } else { None })
    }
}

crate::wire_enum! { Result<T, E>, "outcome",
    1 => Ok(value),
    2 => Err(error),
}

impl<T: Wire> Wire for Box<T> {
    fn encode(&self, out: &mut Writer) {
        (**self).encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        T::decode(input).map(Self::new)
    }
}

impl<T: Wire> Wire for Arc<T> {
    fn encode(&self, out: &mut Writer) {
        (**self).encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        T::decode(input).map(Self::new)
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn encode(&self, out: &mut Writer) {
        self.0.encode(out);
        self.1.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok((A::decode(input)?, B::decode(input)?))
    }
}

fn encode_items<'a, T: Wire + 'a>(items: impl ExactSizeIterator<Item = &'a T>, out: &mut Writer) {
    put_varint(items.len() as u64, out);
    items.for_each(|item| item.encode(out));
}

fn decode_item_count(input: &mut Reader) -> Result<usize, DecodeError> {
    let count = input.varint()?;
    let bound = (FRAME_BYTES_MAX as u64).min(input.left() as u64);
    if count > bound {
        return Err(DecodeError::TooLong { length: count, bound });
    }
    usize::try_from(count).map_err(|_| DecodeError::Short)
}

impl<T: Wire> Wire for Vec<T> {
    fn encode(&self, out: &mut Writer) {
        encode_items(self.iter(), out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let count = decode_item_count(input)?;
        // The list grows as items come, so that a lying count cannot allocate more than a small multiple of the input.
        let mut items = Vec::with_capacity(count.min(64));
        for _ in 0..count {
            items.push(T::decode(input)?);
        }
        Ok(items)
    }
}

/// Other collections have the bytes of a list of the same items.
macro_rules! like_a_list {
    ($($bound:ident)?, $collection:ty) => {
        impl<T: Wire $(+ $bound)?> Wire for $collection {
            fn encode(&self, out: &mut Writer) {
                encode_items(self.iter(), out);
            }

            fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
                Ok(Vec::decode(input)?.into_iter().collect())
            }
        }
    };
}

like_a_list!(, Arc<[T]>);
like_a_list!(, VecDeque<T>);
like_a_list!(Ord, BTreeSet<T>);

impl<K: Wire + Ord, V: Wire> Wire for BTreeMap<K, V> {
    fn encode(&self, out: &mut Writer) {
        put_varint(self.len() as u64, out);
        for (key, value) in self {
            key.encode(out);
            value.encode(out);
        }
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let count = decode_item_count(input)?;
        let mut map = BTreeMap::new();
        for _ in 0..count {
            map.insert(K::decode(input)?, V::decode(input)?);
        }
        Ok(map)
    }
}
