//! Reads a pattern of Java between Jayway's slashes. What cannot be matched is refused, and never gets another meaning.
//!
//! Source: the documentation of `java.util.regex.Pattern`.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use super::{Anchor, Case, Class, Cursor, Node};

/// The letters of the flags. They mean what they mean in Java.
const FLAGS: &str = "dimsuxU";

type Test = fn(char) -> bool;

/// The classes that `\p{…}` may name.
const PROPERTIES: [(&str, Test); 18] = [
    ("ASCII", |one| one.is_ascii()),
    ("Alnum", |one| one.is_ascii_alphanumeric()),
    ("Alpha", |one| one.is_ascii_alphabetic()),
    ("Blank", |one| matches!(one, ' ' | '\t')),
    ("Cntrl", |one| one.is_ascii_control()),
    ("Digit", |one| one.is_ascii_digit()),
    ("Graph", |one| one.is_ascii_graphic()),
    ("Lower", |one| one.is_ascii_lowercase()),
    ("Print", |one| matches!(one, ' '..='~')),
    ("Punct", |one| one.is_ascii_punctuation()),
    ("Space", is_ascii_space),
    ("Upper", |one| one.is_ascii_uppercase()),
    ("XDigit", |one| one.is_ascii_hexdigit()),
    ("IsAlphabetic", char::is_alphabetic),
    ("IsLowercase", char::is_lowercase),
    ("IsUppercase", char::is_uppercase),
    ("IsWhite_Space", char::is_whitespace),
    ("N", char::is_numeric),
];

/// A bit for each of [`FLAGS`].
#[derive(Clone, Copy, Default)]
struct Flags(u8);

impl Flags {
    fn read(cursor: &mut Cursor) -> Self {
        Self(cursor.take_while(|next| FLAGS.contains(next)).chars().fold(0, |bits, letter| bits | Self::bit(letter)))
    }

    fn bit(letter: char) -> u8 {
        FLAGS.find(letter).map_or(0, |at| 1 << at)
    }

    fn has(self, letter: char) -> bool {
        self.0 & Self::bit(letter) != 0
    }

    fn line_break(self) -> Test {
        if self.has('d') {
            |one| one == '\n'
        } else {
            |one| matches!(one, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}')
        }
    }

    fn one(self, class: Class) -> Node {
        let case = match (self.has('i'), self.has('u')) {
            (false, _) => Case::None,
            (true, false) => Case::Ascii,
            (true, true) => Case::Unicode,
        };
        let cost = class.cost();
        Node::One(class, case, cost)
    }

    /// With the flag `x`, skips spaces and comments.
    fn skip(self, cursor: &mut Cursor) {
        while self.has('x') && cursor.rest.starts_with(|next| is_ascii_space(next) || next == '#') {
            cursor.take_while(is_ascii_space);
            if cursor.take("#") {
                cursor.take_while(|next| next != '\n');
            }
        }
    }

    fn check(self) -> Result<Self, String> {
        if self.has('U') { Err(unsupported("the flag U")) } else { Ok(self) }
    }
}

pub(super) fn read(cursor: &mut Cursor) -> Result<Node, String> {
    cursor.require("/")?;
    let start = cursor.rest;
    while !cursor.rest.starts_with('/') {
        cursor.take("\\");
        cursor.character().ok_or_else(|| cursor.expected("'/'"))?;
    }
    let text = cursor.since(start);
    cursor.take("/");
    let flags = Flags::read(cursor).check()?;
    Cursor::whole(text, |cursor| alternatives(cursor, flags))
}

fn alternatives(cursor: &mut Cursor, mut flags: Flags) -> Result<Node, String> {
    let (mut alternatives, mut parts) = (Vec::new(), Vec::new());
    loop {
        flags.skip(cursor);
        if cursor.rest.is_empty() || cursor.rest.starts_with([')', '|']) {
            let sequence = Node::Sequence(core::mem::take(&mut parts));
            match (cursor.take("|"), alternatives.is_empty()) {
                (true, _) => alternatives.push(sequence),
                (false, true) => return Ok(sequence),
                (false, false) => return Ok(Node::Either(alternatives.into_iter().chain([sequence]).collect())),
            }
        } else if cursor.take("\\Q") {
            let (quoted, rest) = cursor.rest.split_once("\\E").unwrap_or((cursor.rest, ""));
            cursor.rest = rest;
            let mut characters = quoted.chars().map(|one| flags.one(Class::Range(one, one)));
            // A quantifier repeats only the last character, and never an earlier part: repetitions would nest without a limit.
            if let Some(last) = characters.next_back() {
                parts.extend(characters);
                parts.push(quantified(cursor, last, flags)?);
            }
        } else if let Some(atom) = atom(cursor, &mut flags)? {
            parts.push(quantified(cursor, atom, flags)?);
        }
    }
}

/// `None` is a change of flags, such as `(?i)`.
fn atom(cursor: &mut Cursor, flags: &mut Flags) -> Result<Option<Node>, String> {
    if cursor.take("(") {
        return cursor.nested(|cursor| group(cursor, flags));
    }
    let breaks = flags.line_break();
    let anchors = [
        ("^", if flags.has('m') { Anchor::LineStart(breaks) } else { Anchor::Start }),
        ("$", if flags.has('m') { Anchor::LineEnd(breaks) } else { Anchor::LastLineEnd(breaks) }),
        ("\\A", Anchor::Start),
        ("\\z", Anchor::End),
        ("\\Z", Anchor::LastLineEnd(breaks)),
        ("\\b", Anchor::Boundary),
        ("\\B", Anchor::NoBoundary),
    ];
    if let Some((_, anchor)) = anchors.into_iter().find(|(text, _)| cursor.take(text)) {
        return Ok(Some(Node::Anchor(anchor)));
    }
    let class = if cursor.rest.starts_with(['*', '+', '?', '{']) {
        return Err(cursor.expected("something to repeat"));
    } else if !cursor.take(".") {
        member(cursor, *flags)?
    } else if flags.has('s') {
        Class::Test(|_| true)
    } else {
        Class::Not(Box::new(Class::Test(breaks)))
    };
    Ok(Some(flags.one(class)))
}

/// What follows `(`.
fn group(cursor: &mut Cursor, outer: &mut Flags) -> Result<Option<Node>, String> {
    let mut flags = *outer;
    let look = ["?=", "?!", "?<=", "?<!"].into_iter().find(|opening| cursor.take(opening));
    if look.is_none() && cursor.take("?") {
        if cursor.take(">") {
            return Err(unsupported("an atomic group"));
        } else if cursor.take("<") {
            cursor.take_while(|next| next.is_ascii_alphanumeric());
            cursor.require(">")?;
        } else {
            flags.0 |= Flags::read(cursor).check()?.0;
            if cursor.take("-") {
                flags.0 &= !Flags::read(cursor).0;
            }
            if cursor.take(")") {
                *outer = flags;
                return Ok(None);
            }
            cursor.require(":")?;
        }
    }
    let inner = alternatives(cursor, flags)?;
    cursor.require(")")?;
    let Some(opening) = look else { return Ok(Some(inner)) };
    let (inner, is_wanted) = (Box::new(inner), opening.ends_with('='));
    Ok(Some(if opening.contains('<') { Node::Behind { inner, is_wanted } } else { Node::Ahead { inner, is_wanted } }))
}

fn quantified(cursor: &mut Cursor, inner: Node, flags: Flags) -> Result<Node, String> {
    flags.skip(cursor);
    let count = |cursor: &mut Cursor| {
        cursor.take_while(|next| next.is_ascii_digit()).parse::<usize>().map_err(|_| cursor.expected("a count"))
    };
    let (min, max) = if cursor.take("*") {
        (0, usize::MAX)
    } else if cursor.take("+") {
        (1, usize::MAX)
    } else if cursor.take("?") {
        (0, 1)
    } else if cursor.take("{") {
        let min = count(cursor)?;
        let max = match (cursor.take(","), cursor.rest.starts_with('}')) {
            (false, _) => min,
            (true, true) => usize::MAX,
            (true, false) => count(cursor)?,
        };
        cursor.require("}")?;
        (min, max)
    } else {
        return Ok(inner);
    };
    if min > max {
        return Err(format!("the counts of {{{min},{max}}} descend"));
    }
    if cursor.take("+") {
        return Err(unsupported("a possessive quantifier"));
    }
    cursor.take("?"); // a reluctant quantifier matches the same texts
    Ok(Node::Repeat { inner: Box::new(inner), min, max })
}

/// A character, an escape, or a class in brackets.
fn member(cursor: &mut Cursor, flags: Flags) -> Result<Class, String> {
    match cursor.character().ok_or_else(|| cursor.expected("']'"))? {
        '[' => cursor.nested(|cursor| brackets(cursor, flags)),
        '\\' => escape(cursor),
        one => Ok(Class::Range(one, one)),
    }
}

/// What follows `[`.
fn brackets(cursor: &mut Cursor, flags: Flags) -> Result<Class, String> {
    let is_negated = cursor.take("^");
    let (mut intersected, mut members) = (vec![], vec![]);
    // As the first member, `]` stands for itself.
    while members.is_empty() || !cursor.take("]") {
        if !members.is_empty() && cursor.take("&&") {
            intersected.push(Class::Any(core::mem::take(&mut members)));
        }
        flags.skip(cursor);
        let mut class = member(cursor, flags)?;
        if let Class::Range(first, _) = class
            && !cursor.rest.starts_with("-]")
            && !cursor.rest.starts_with("-[")
            && cursor.take("-")
        {
            class = match member(cursor, flags)? {
                Class::Range(last, _) if first <= last => Class::Range(first, last),
                _ => return Err(format!("the range that begins with '{first}' has no valid end")),
            };
        }
        members.push(class);
        flags.skip(cursor);
    }
    intersected.push(Class::Any(members));
    let class = Class::All(intersected);
    Ok(if is_negated { Class::Not(Box::new(class)) } else { class })
}

/// What follows `\`.
fn escape(cursor: &mut Cursor) -> Result<Class, String> {
    let letter = cursor.character().ok_or_else(|| cursor.expected("a character"))?;
    let test: Test = match letter {
        'd' | 'D' => |one| one.is_ascii_digit(),
        'w' | 'W' => |one| one.is_ascii_alphanumeric() || one == '_',
        's' | 'S' => is_ascii_space,
        'p' | 'P' => {
            let name = if cursor.take("{") { braced(cursor)? } else { fixed(cursor, 1)? };
            let known = PROPERTIES.iter().find(|(known, _)| *known == name);
            known
                .ok_or_else(|| {
                    unsupported(&format!("the class \\p{{{name}}}")) + ": \\p{IsAlphabetic} has all letters"
                })?
                .1
        }
        _ => return escaped_character(cursor, letter).map(|one| Class::Range(one, one)),
    };
    Ok(if letter.is_ascii_uppercase() { Class::Not(Box::new(Class::Test(test))) } else { Class::Test(test) })
}

fn escaped_character(cursor: &mut Cursor, letter: char) -> Result<char, String> {
    let digits = match letter {
        'a' => return Ok('\u{7}'),
        'e' => return Ok('\u{1b}'),
        'f' => return Ok('\u{c}'),
        'n' => return Ok('\n'),
        'r' => return Ok('\r'),
        't' => return Ok('\t'),
        'x' if cursor.take("{") => braced(cursor)?,
        'x' => fixed(cursor, 2)?,
        'u' => fixed(cursor, 4)?,
        '1'..='9' | 'k' => return Err(unsupported("a back reference")),
        _ if letter.is_ascii_alphanumeric() => return Err(unsupported(&format!("the escape \\{letter}"))),
        _ => return Ok(letter),
    };
    let character = u32::from_str_radix(digits, 16).ok().and_then(char::from_u32);
    character.ok_or_else(|| format!("'{digits}' is not the code of a character"))
}

fn braced<'a>(cursor: &mut Cursor<'a>) -> Result<&'a str, String> {
    let within = cursor.take_while(|next| next != '}');
    cursor.require("}").map(|()| within)
}

fn fixed<'a>(cursor: &mut Cursor<'a>, bytes: usize) -> Result<&'a str, String> {
    let (taken, rest) = cursor.rest.split_at_checked(bytes).ok_or_else(|| cursor.expected("the rest of an escape"))?;
    cursor.rest = rest;
    Ok(taken)
}

fn is_ascii_space(character: char) -> bool {
    matches!(character, ' ' | '\t'..='\r')
}

fn unsupported(what: &str) -> String {
    format!("{what} is not supported in the pattern of a filter")
}
