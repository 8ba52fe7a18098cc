//! Finds where the first match of a regular expression begins, in time that is linear in the text.
//!
//! A backtracking search for `/^(\w+-?)+$/` in a text that does not match takes exponential time. Whether a match begins at a position
//! does not depend on the order in which alternatives are tried, so the crate `regex` can tell it, for the patterns that mean the same
//! there as in JavaScript. It searches an *outline* of the text, which has one byte for each unit of UTF-16.

use regex::bytes::{Regex, RegexBuilder};

/// Stands for each unit beyond ASCII. A pattern in ASCII cannot tell these apart, unless they are white space.
const OTHER: u8 = 0x80;
/// What a compiled pattern may take. Each repetition such as `{1000}` multiplies it.
const COMPILED_BYTES_MAX: usize = 1 << 20;

/// `None` if the text has a line ending or a space that only JavaScript knows.
pub(crate) fn of(units: &[u16]) -> Option<Vec<u8>> {
    let byte = |&unit: &u16| match unit {
        0x0d | 0xa0 | 0x1680 | 0x2000..=0x200a | 0x2028 | 0x2029 | 0x202f | 0x205f | 0x3000 | 0xfeff => None,
        _ => Some(u8::try_from(unit).map_or(OTHER, |byte| byte.min(OTHER))),
    };
    units.iter().map(byte).collect()
}

/// `pattern` is valid in JavaScript. `None` if `regex` lacks a part of it, such as lookaround, or might read it otherwise.
pub(crate) fn compile(pattern: &str, flags: &str) -> Option<Regex> {
    if !means_the_same(pattern) {
        return None;
    }
    let mut builder = RegexBuilder::new(pattern);
    builder.unicode(false).case_insensitive(flags.contains('i')).multi_line(flags.contains('m'));
    builder.size_limit(COMPILED_BYTES_MAX).build().ok()
}

fn means_the_same(pattern: &str) -> bool {
    let (mut rest, mut is_in_class) = (pattern.as_bytes(), false);
    while let [first, after @ ..] = rest {
        rest = match (first, after) {
            (b'\\', [b'<' | b'>', ..]) | (b'[', [b']', ..] | [b'^', b']', ..]) => return false,
            (b'\\', [next, after @ ..]) if next.is_ascii_punctuation() || b"dDwWsSbBnt".contains(next) => after,
            (b'\\' | OTHER.., _) => return false,
            (b'[', _) | (b'&', [b'&', ..]) | (b'-', [b'-', ..]) | (b'~', [b'~', ..]) if is_in_class => return false,
            (b'[' | b']', _) => {
                is_in_class = *first == b'[';
                after
            }
            (b'(', [b'?', kind, ..]) if !is_in_class && *kind != b':' => return false,
            (b'{', _) if !is_in_class && !begins_with_bounds(after) => return false,
            _ => after,
        };
    }
    true
}

/// Whether `text` begins like `2}`, `2,}` or `2,3}`. JavaScript takes any other brace for itself.
fn begins_with_bounds(text: &[u8]) -> bool {
    let end = text.iter().find(|byte| !byte.is_ascii_digit() && **byte != b',');
    text.first().is_some_and(u8::is_ascii_digit) && end == Some(&b'}')
}

#[cfg(test)]
mod tests {
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    const PATTERN_PIECES: &str = r"a b K s 1 , - & ~ . ^ $ | ( ) ( ) (?: (?= [ ] [ ] [^ [a-c] [^a] [\w-] [\S1] [\W_] [^\W-a] * + ? {2} {1,} {0,2} {,2} { }
        \d \D \w \W \s \S \b \B \n \- \. \] \< \1 \x80 \A é";
    const TEXT_PIECES: [&str; 20] = [
        "a", "a", "b", "A", "k", "1", ",", "-", "]", "<", " ", "\n", "\r", "\x0b", "é", "\u{a0}", "\u{85}", "😀", "語",
        "ß",
    ];

    #[test]
    fn an_outline_has_its_first_match_where_backtracking_finds_it() {
        let pieces: Vec<&str> = PATTERN_PIECES.split_whitespace().collect();
        let (mut random, mut compared) = (ChaCha8Rng::seed_from_u64(1), 0);
        let mut compose = |pieces: &[&str], length_max: usize| -> String {
            (0..random.random_range(1..=length_max))
                .map(|_| *pieces.choose(&mut random).expect("there are pieces"))
                .collect()
        };
        for round in 0..20_000 {
            let (pattern, flags) = (compose(&pieces, 6), ["", "i", "m"][round % 3]);
            let Ok(backtracking) = crate::patterns::backtracking(&pattern, flags) else {
                continue;
            };
            let Some(linear) = super::compile(&pattern, flags) else { continue };
            for _ in 0..10 {
                let text = compose(&TEXT_PIECES, 6);
                let units: Vec<u16> = text.encode_utf16().collect();
                let Some(outline) = super::of(&units) else { continue };
                let expected = backtracking.find_from_ucs2(&units, round % 2).next().map(|found| found.start());
                let actual = linear.find_at(&outline, round % 2).map(|found| found.start());
                assert_eq!(actual, expected, "/{pattern}/{flags} in {text:?}");
                compared += 1;
            }
        }
        assert!(compared > 20_000, "{compared}");
    }
}
