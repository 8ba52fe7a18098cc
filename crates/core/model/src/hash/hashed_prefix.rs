//! Hashed keys: `a90d/orders/2026-12-17/17` for `orders/2026-12-17/17`.
//!
//! A store that splits its keys in their order keeps all keys of one day next to each other, so one part of it does all of today's work.
//! With the first digits of its own hash in front, a key can be anywhere, and whoever knows the key can still find it.
//!
//! The price: keys can be listed in their order only within one prefix at a time. So the prefix should be as short as possible: each
//! digit multiplies the number of prefixes by sixteen.

use alloc::format;
use alloc::vec::Vec;

use super::hash;

/// The longest prefix, in digits.
pub const DIGITS_MAX: usize = 16;

/// The key with the first `digits` hexadecimal digits of its hash and a slash in front.
///
/// # Panics
/// If `digits` is not between 1 and [`DIGITS_MAX`].
#[must_use]
pub fn hashed(key: &[u8], digits: usize) -> Vec<u8> {
    assert!((1..=DIGITS_MAX).contains(&digits), "a prefix has 1 to 16 digits");
    let all = format!("{:016x}", hash(key));
    [&all.as_bytes()[..digits], b"/", key].concat()
}

/// The key that [`hashed`] turned into `hashed_key`; `None` if the text before the first slash is no hash of the rest.
///
/// A plain key can look like a hashed one by chance, with a probability of one in sixteen to the power of the number of digits.
#[must_use]
pub fn plain(hashed_key: &[u8]) -> Option<&[u8]> {
    let digits = hashed_key.iter().position(|byte| *byte == b'/')?;
    let key = &hashed_key[digits + 1..];
    let is_hashed = (1..=DIGITS_MAX).contains(&digits) && hashed(key, digits) == hashed_key;
    is_hashed.then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hashed_key_gives_back_its_plain_key_and_no_other_key_does() {
        for key in [&b""[..], b"a", b"orders/2026-12-17/17", b"/", b"\xff/\0"] {
            for digits in 1..=DIGITS_MAX {
                assert_eq!(plain(&hashed(key, digits)), Some(key));
            }
        }
        for other in
            [&b""[..], b"/", b"a", b"orders/2026-12-17/17", b"0000/orders/2026-12-17/17", b"0123456789abcdef0/a"]
        {
            assert_eq!(plain(other), None, "{other:?}");
        }
    }

    #[test]
    fn a_key_always_has_the_same_prefix() {
        assert_eq!(hashed(b"orders/2026-12-17/17", 4), b"a90d/orders/2026-12-17/17");
        assert_eq!(hashed(b"", 16), b"2d06800538d394c2/"); // the hash of nothing, as the authors of XXH3 give it
    }
}
