//! Decodes HPACK's Huffman code, for the one field that is read before h2 reads it. h2 does not export its decoder.
//!
//! The code is canonical: shorter codes come first, and codes of one length are in the order of their bytes. So the lengths define it.
//! Source: RFC 7541, 5.2 and Appendix B.

const BITS_MIN: usize = 5;
const BITS_MAX: usize = 30;

/// The length of each byte's code.
const BITS: [u8; 256] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28,
    28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12,
    10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6,
    5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22,
    22, 23, 22, 23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22, 21, 20,
    22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28,
    27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28,
    27, 27, 27, 27, 27, 26,
];

struct Code {
    /// The bytes in the order of their codes.
    bytes: [u8; 256],
    /// For each length, the first code, and its place in `bytes`.
    firsts: [(u32, usize); BITS_MAX + 1],
    /// For each length, one more than the last code.
    ends: [u32; BITS_MAX + 1],
}

static CODE: Code = {
    let mut code = Code { bytes: [0; 256], firsts: [(0, 0); BITS_MAX + 1], ends: [0; BITS_MAX + 1] };
    let (mut bits, mut next, mut count) = (BITS_MIN, 0, 0);
    while bits <= BITS_MAX {
        code.firsts[bits] = (next, count);
        let mut byte = 0;
        while byte < 256 {
            if BITS[byte] as usize == bits {
                code.bytes[count] = byte as u8;
                (next, count) = (next + 1, count + 1);
            }
            byte += 1;
        }
        code.ends[bits] = next;
        (bits, next) = (bits + 1, next << 1);
    }
    code
};

/// `None` if `encoded` is not valid.
pub(super) fn decode(encoded: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::with_capacity(encoded.len() * 8 / BITS_MIN);
    // The next `count` bits, at the top of `window`.
    let (mut window, mut count, mut encoded) = (0_u64, 0, encoded.iter());
    loop {
        while count <= 56
            && let Some(&byte) = encoded.next()
        {
            window |= u64::from(byte) << (56 - count);
            count += 8;
        }
        let first = |bits: usize| (window >> (64 - bits)) as u32;
        let Some(bits) = (BITS_MIN..=BITS_MAX.min(count)).find(|&bits| first(bits) < CODE.ends[bits]) else {
            let is_padding = count < 8 && window.leading_ones() as usize == count;
            return is_padding.then_some(text);
        };
        let (code, place) = CODE.firsts[bits];
        text.push(CODE.bytes[place + (first(bits) - code) as usize]);
        (window, count) = (window << bits, count - bits);
    }
}

/// False if all codes in `encoded` have at most 8 bits, as those of letters, digits and `/-._%=&` do. A longer one begins with seven ones.
pub(super) fn may_have_long_code(encoded: &[u8]) -> bool {
    encoded.windows(2).any(|pair| {
        let ones = u16::from_be_bytes([pair[0], pair[1]]);
        let twos = ones & (ones << 1);
        let fours = twos & (twos << 2);
        fours & (fours << 3) != 0
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_examples_of_the_rfc_are_decoded_and_wrong_padding_is_not() {
        let host = b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff";
        assert_eq!(decode(host).as_deref(), Some(&b"www.example.com"[..]));
        assert_eq!(decode(b"\xa8\xeb\x10\x64\x9c\xbf").as_deref(), Some(&b"no-cache"[..]));
        assert_eq!(decode(b"\x63\xf9").as_deref(), Some(&b"/\""[..]));
        assert!(may_have_long_code(b"\x63\xf9") && !may_have_long_code(b"\xa8\xeb\x10\x64\x9c\xbf"));
        for wrong in [&b"\x00"[..], b"\x07\xff", b"\xff\xff\xff\xff"] {
            assert_eq!(decode(wrong), None);
        }
    }
}
