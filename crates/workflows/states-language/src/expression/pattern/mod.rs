//! The regular expressions of JSONPath's `=~`. They are Java's, and must match the whole text.
//!
//! They run within the node, so a match must not backtrack, and a pattern must not grow when it is parsed. Each part of a pattern
//! maps the set of positions at which it may begin to the set of those at which it may end, and the evaluation pays for each position.
//! That tells only whether there is a match, so back references, atomic groups and possessive quantifiers are refused.
//!
//! Rejected: the crate `regex`, which has no lookaround, expands `x{1000}` when it compiles, and cannot be stopped by a budget.

mod parser;

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use super::cursor::Cursor;
use super::{Evaluation, Failure, VISIT_COST};

/// What it costs to keep a position, or to test a character against one member of a class.
const POSITION_COST: usize = 4;

#[derive(Clone, Debug)]
pub(super) struct Pattern(Node);

#[derive(Clone, Debug)]
enum Node {
    /// One character. With it comes what it costs to test one.
    One(Class, Case, usize),
    Anchor(Anchor),
    Sequence(Vec<Node>),
    Either(Vec<Node>),
    Repeat {
        inner: Box<Node>,
        min: usize,
        max: usize,
    },
    Ahead {
        inner: Box<Node>,
        is_wanted: bool,
    },
    Behind {
        inner: Box<Node>,
        is_wanted: bool,
    },
}

#[derive(Clone, Debug)]
enum Class {
    Range(char, char),
    Test(fn(char) -> bool),
    Not(Box<Class>),
    Any(Vec<Class>),
    All(Vec<Class>),
}

/// Which letters also match in the other case.
#[derive(Clone, Copy, Debug)]
enum Case {
    None,
    Ascii,
    Unicode,
}

#[derive(Clone, Copy, Debug)]
enum Anchor {
    Start,
    End,
    /// The end, or before a line break that ends the text. The function tells what breaks a line.
    LastLineEnd(fn(char) -> bool),
    LineStart(fn(char) -> bool),
    LineEnd(fn(char) -> bool),
    Boundary,
    NoBoundary,
}

/// Indexes of characters, ascending.
type Positions = Vec<usize>;

impl Pattern {
    /// Reads `/pattern/flags`.
    pub fn read(cursor: &mut Cursor) -> Result<Self, String> {
        parser::read(cursor).map(Self)
    }

    pub fn matches(&self, text: &str, evaluation: &mut Evaluation) -> Result<bool, Failure> {
        evaluation.pay(text.len())?;
        let text: Vec<char> = text.chars().collect();
        let ends = self.0.ends(vec![0], &text, evaluation)?;
        Ok(ends.last() == Some(&text.len()))
    }
}

impl Node {
    fn ends(&self, mut starts: Positions, text: &[char], evaluation: &mut Evaluation) -> Result<Positions, Failure> {
        evaluation.pay(VISIT_COST + starts.len() * POSITION_COST)?;
        if starts.is_empty() {
            return Ok(starts);
        }
        match self {
            Self::One(class, case, cost) => {
                evaluation.pay(starts.len().saturating_mul(*cost))?;
                starts.retain(|at| text.get(*at).is_some_and(|character| class.has(case.variants(*character))));
                Ok(starts.into_iter().map(|at| at + 1).collect())
            }
            Self::Anchor(anchor) => {
                starts.retain(|at| anchor.holds(&text[..*at], &text[*at..]));
                Ok(starts)
            }
            Self::Sequence(parts) => parts.iter().try_fold(starts, |starts, part| part.ends(starts, text, evaluation)),
            Self::Either(alternatives) => {
                let mut ends = Vec::new();
                for alternative in alternatives {
                    let found = alternative.ends(starts.clone(), text, evaluation)?;
                    evaluation.pay(found.len() * VISIT_COST)?;
                    ends.extend(found);
                }
                ends.sort();
                ends.dedup();
                Ok(ends)
            }
            Self::Repeat { inner, min, max } => {
                for _ in 0..*min {
                    starts = inner.ends(starts, text, evaluation)?;
                    if starts.is_empty() {
                        break;
                    }
                }
                // A position that fewer repetitions have reached leads to nothing new.
                let (mut reached, mut count) = (BTreeSet::from_iter(starts.iter().copied()), *min);
                while count < *max && !starts.is_empty() {
                    starts = inner.ends(starts, text, evaluation)?;
                    evaluation.pay(starts.len() * VISIT_COST)?;
                    starts.retain(|at| reached.insert(*at));
                    count += 1;
                }
                Ok(reached.into_iter().collect())
            }
            Self::Ahead { inner, is_wanted } => {
                let mut kept = Vec::new();
                for at in starts {
                    if inner.ends(vec![at], text, evaluation)?.is_empty() != *is_wanted {
                        kept.push(at);
                    }
                }
                Ok(kept)
            }
            Self::Behind { inner, is_wanted } => {
                let ends = inner.ends((0..=text.len()).collect(), text, evaluation)?;
                starts.retain(|at| ends.binary_search(at).is_ok() == *is_wanted);
                Ok(starts)
            }
        }
    }
}

impl Class {
    fn has(&self, variants: [char; 3]) -> bool {
        match self {
            Self::Range(first, last) => variants.iter().any(|variant| (first..=last).contains(&variant)),
            Self::Test(test) => variants.into_iter().any(test),
            Self::Not(class) => !class.has(variants),
            Self::Any(classes) => classes.iter().any(|class| class.has(variants)),
            Self::All(classes) => classes.iter().all(|class| class.has(variants)),
        }
    }

    fn cost(&self) -> usize {
        match self {
            Self::Range(..) => POSITION_COST,
            Self::Test(_) => VISIT_COST, // it may search Unicode's tables
            Self::Not(class) => POSITION_COST + class.cost(),
            Self::Any(classes) | Self::All(classes) => POSITION_COST + classes.iter().map(Self::cost).sum::<usize>(),
        }
    }
}

impl Case {
    fn variants(self, character: char) -> [char; 3] {
        fn only(mut characters: impl ExactSizeIterator<Item = char>) -> Option<char> {
            if characters.len() == 1 { characters.next() } else { None }
        }
        match self {
            Self::None => [character; 3],
            Self::Ascii => [character, character.to_ascii_lowercase(), character.to_ascii_uppercase()],
            Self::Unicode => [None, only(character.to_lowercase()), only(character.to_uppercase())]
                .map(|other| other.unwrap_or(character)),
        }
    }
}

impl Anchor {
    fn holds(self, before: &[char], after: &[char]) -> bool {
        let is_word = |character: Option<&char>| character.is_some_and(|one| super::continues_name(*one));
        let is_within_break =
            |breaks: fn(char) -> bool| breaks('\r') && before.ends_with(&['\r']) && after.starts_with(&['\n']);
        match (self, before, after) {
            (Self::Start, ..) => before.is_empty(),
            (Self::End, ..) => after.is_empty(),
            (Self::LastLineEnd(_) | Self::LineEnd(_), _, []) | (Self::LineStart(_), [], [_, ..]) => true,
            (Self::LastLineEnd(breaks), _, ['\r', '\n']) => breaks('\r'),
            (Self::LastLineEnd(breaks), _, [one])
            | (Self::LineEnd(breaks), _, [one, ..])
            | (Self::LineStart(breaks), [.., one], [_, ..]) => breaks(*one) && !is_within_break(breaks),
            (Self::LastLineEnd(_) | Self::LineStart(_), ..) => false,
            (Self::Boundary, ..) => is_word(before.last()) != is_word(after.first()),
            (Self::NoBoundary, ..) => is_word(before.last()) == is_word(after.first()),
        }
    }
}
