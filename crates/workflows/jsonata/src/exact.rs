//! Rewrites an expression that meets long numbers, wherever the library would take a [stand-in](crate::stand_ins) for the string that
//! it is. Other expressions run as they were written.
//!
//! | the expression has | with a long number |
//! |--------------------|--------------------|
//! | a long literal, `$number` of a long text | gives a stand-in |
//! | `<`, `<=`, `>`, `>=` | compares exactly |
//! | `&`, `$string` | gives all digits |
//! | `$type` | says `number` |
//! | `$round` | rounds, if the digits that a double lacks cannot change the result |
//! | a function on strings | fails, as with any number |

use std::mem;

use jsonata_core::ast::{AstNode, BinaryOp, UnaryOp};
use jsonata_core::evaluator::{Evaluator, EvaluatorError};
use jsonata_core::value::JValue;
use quorate_states_language::number;
use serde_json::{Map, Number, Value};

use crate::dialect::children;
use crate::stand_ins::StandIns;

/// The functions that are replaced. Each finds the library's own under its name with `__` in front.
const REPLACEMENTS: [(&str, &str); 4] = [
    ("string", "function($value, $pretty)<x-x?:s> { $__spell($__string($value, $pretty = true)) }"),
    ("type", "function($value) { $exists($__around($value)) ? 'number' : $__type($value) }"),
    ("number", "function($value)<x-:x> { ($long := $__long($value); $exists($long) ? $long : $__number($value)) }"),
    (
        "round",
        "function($value, $places)<x-n?:n> { (
            $digits := $exists($places) ? $places : 0;
            $around := $__around($value);
            $is_sure := $exists($around) and $__round($around[0], $digits) = $__round($around[1], $digits);
            $__round($is_sure ? $around[0] : $value, $digits)
        ) }",
    ),
];

/// The functions that take no number as any argument which may be a string.
const ON_STRINGS: [&str; 21] = [
    "length",
    "substring",
    "substringBefore",
    "substringAfter",
    "uppercase",
    "lowercase",
    "trim",
    "pad",
    "contains",
    "split",
    "join",
    "match",
    "replace",
    "base64encode",
    "base64decode",
    "encodeUrl",
    "encodeUrlComponent",
    "decodeUrl",
    "decodeUrlComponent",
    "hash",
    "parse",
];

/// Whether a literal or `$number` may give a long number although the data has none.
pub(crate) fn may_make_long_numbers(expression: &str, bindings: &Map<String, Value>) -> bool {
    fn has_long_text(value: &Value) -> bool {
        match value {
            Value::String(text) => numerals(text).any(|numeral| number::is_unfit_for_doubles(&numeral)),
            Value::Array(items) => items.iter().any(has_long_text),
            Value::Object(fields) => fields.values().any(has_long_text),
            _ => false,
        }
    }
    numerals(expression).any(|numeral| number::is_unfit_for_doubles(&numeral))
        || expression.contains("$number") && bindings.values().any(has_long_text)
}

/// The steps that must come before a rewritten tree.
pub(crate) fn definitions(bindings: &Map<String, Value>) -> Vec<AstNode> {
    let mut steps = Vec::new();
    // A variable of the workflow hides the function of its name.
    for (name, replacement) in REPLACEMENTS.iter().filter(|(name, _)| !bindings.contains_key(*name)) {
        for step in [format!("$__{name} := ${name}"), format!("${name} := {replacement}")] {
            steps.push(jsonata_core::parser::parse(&step).expect("the replacements are JSONata"));
        }
    }
    steps
}

/// The tree to evaluate in the place of `tree`. It needs the [`definitions`], and the functions of [`register`].
pub(crate) fn rewrite(expression: &str, tree: &AstNode, stand_ins: &StandIns) -> Result<AstNode, String> {
    let mut tree = tree.clone();
    Rewriter { numerals: numerals(expression).collect(), stand_ins }.rewrite(&mut tree)?;
    Ok(tree)
}

struct Rewriter<'s> {
    /// The tree has only the doubles of its literals, so their digits come from the text.
    numerals: Vec<Number>,
    stand_ins: &'s StandIns,
}

impl Rewriter<'_> {
    fn rewrite(&self, node: &mut AstNode) -> Result<(), String> {
        if let Some(long) = self.long_literal(node)? {
            *node = AstNode::String(self.stand_ins.add(&long));
            return Ok(());
        }
        let (same, inner) = children(node);
        for child in same.into_iter().chain(inner) {
            self.rewrite(child)?;
        }
        match node {
            AstNode::Binary { op: BinaryOp::Concatenate, lhs, rhs } => {
                for operand in [lhs, rhs] {
                    let text = binary(BinaryOp::Concatenate, take(operand), AstNode::String(String::new()));
                    **operand = call("__spell", vec![text]);
                }
            }
            AstNode::Binary {
                op:
                    op @ (BinaryOp::LessThan
                    | BinaryOp::LessThanOrEqual
                    | BinaryOp::GreaterThan
                    | BinaryOp::GreaterThanOrEqual),
                lhs,
                rhs,
            } => {
                let variable = |name: &str| AstNode::Variable(name.to_owned());
                let rank = |one, other| call("__rank", vec![variable(one), variable(other)]);
                *node = AstNode::Block(vec![
                    binary(BinaryOp::ColonEqual, variable("__left"), take(lhs)),
                    binary(BinaryOp::ColonEqual, variable("__right"), take(rhs)),
                    binary(*op, rank("__left", "__right"), rank("__right", "__left")),
                ]);
            }
            AstNode::Function { name, args, .. } if ON_STRINGS.contains(&name.as_str()) => {
                for argument in args.iter_mut().filter(|argument| !matches!(argument, AstNode::Placeholder)) {
                    *argument = call("__no_stand_in", vec![take(argument)]);
                }
            }
            _ => {} // it treats a stand-in as it would treat the number, or fails
        }
        Ok(())
    }

    fn long_literal(&self, node: &AstNode) -> Result<Option<Number>, String> {
        let double = match node {
            AstNode::Number(double) => *double,
            AstNode::Unary { op: UnaryOp::Negate, operand } => match **operand {
                AstNode::Number(double) => -double,
                _ => return Ok(None),
            },
            _ => return Ok(None),
        };
        let candidates = || self.numerals.iter().filter(|numeral| numeral.as_f64() == Some(double.abs()));
        let Some(long) = candidates().find(|numeral| number::is_unfit_for_doubles(numeral)) else { return Ok(None) };
        if let Some(other) = candidates().find(|other| number::compare(other, long).is_ne()) {
            return Err(format!(
                "JSONata cannot tell the literals {long} and {other} apart. Put one of them into a variable."
            ));
        }
        let sign = if double < 0.0 { "-" } else { "" };
        Ok(format!("{sign}{long}").parse().ok())
    }
}

/// Adds the functions that a rewritten expression calls.
pub(crate) fn register(evaluator: &mut Evaluator, stand_ins: &StandIns) {
    type Function = fn(&StandIns, &JValue, &JValue) -> JValue;
    let functions: [(&str, Function); 5] =
        [("__spell", spell), ("__rank", rank), ("__long", long), ("__around", around), ("__no_stand_in", no_stand_in)];
    for (name, function) in functions {
        let stand_ins = stand_ins.clone();
        let call = move |arguments: &[JValue]| -> Result<JValue, EvaluatorError> {
            let argument = |index| arguments.get(index).unwrap_or(&JValue::Undefined);
            Ok(function(&stand_ins, argument(0), argument(1)))
        };
        evaluator.register_fn(name, call).expect("the library has none of these names");
    }
}

fn spell(stand_ins: &StandIns, text: &JValue, _: &JValue) -> JValue {
    text.as_str().map_or_else(|| text.clone(), |text| stand_ins.spell(text).into())
}

/// What to compare in the place of `one`: -1, 0 or 1 if both are numbers and either is long.
fn rank(stand_ins: &StandIns, one: &JValue, other: &JValue) -> JValue {
    let short = |value: &JValue| value.as_f64().and_then(Number::from_f64);
    let pair = match (stand_ins.number_of(one), stand_ins.number_of(other)) {
        (None, None) => None,
        (left, right) => left.or_else(|| short(one)).zip(right.or_else(|| short(other))),
    };
    match pair {
        Some((left, right)) => JValue::Number(f64::from(number::compare(&left, &right) as i8)),
        None => no_stand_in(stand_ins, one, other),
    }
}

/// The stand-in of a long number or of its text, and otherwise `undefined`.
fn long(stand_ins: &StandIns, value: &JValue, _: &JValue) -> JValue {
    let number = stand_ins.number_of(value).or_else(|| value.as_str()?.parse().ok());
    let long = number.filter(|number| number.as_f64().is_some() && number::is_unfit_for_doubles(number));
    long.map_or(JValue::Undefined, |long| stand_ins.add(&long).into())
}

/// The doubles below and above a long number, and otherwise `undefined`.
fn around(stand_ins: &StandIns, value: &JValue, _: &JValue) -> JValue {
    match stand_ins.number_of(value).and_then(|long| long.as_f64()) {
        Some(double) => JValue::array(vec![JValue::Number(double.next_down()), JValue::Number(double.next_up())]),
        None => JValue::Undefined,
    }
}

/// Turns a stand-in into a double, where only its type matters, so that the library refuses it as it refuses any number.
fn no_stand_in(stand_ins: &StandIns, value: &JValue, _: &JValue) -> JValue {
    stand_ins.number_of(value).and_then(|long| long.as_f64()).map_or_else(|| value.clone(), JValue::Number)
}

/// What looks like a number without a sign in a text.
fn numerals(text: &str) -> impl Iterator<Item = Number> {
    let mut rest = text;
    let next = move || {
        rest = rest.trim_start_matches(|next: char| !next.is_ascii_digit());
        let mut end = digits_end(rest, 0)?;
        for lead in [&["."][..], &["e", "E", "e+", "E+", "e-", "E-"]] {
            let mut leads = lead.iter().filter(|lead| rest[end..].starts_with(**lead));
            end = leads.find_map(|lead| digits_end(rest, end + lead.len())).unwrap_or(end);
        }
        let (numeral, after) = rest.split_at(end);
        rest = after;
        Some(numeral)
    };
    std::iter::from_fn(next).filter_map(|numeral| numeral.parse().ok())
}

/// Where the digits end that begin at `start`, if there are any.
fn digits_end(text: &str, start: usize) -> Option<usize> {
    let count = text[start..].bytes().take_while(u8::is_ascii_digit).count();
    (count > 0).then_some(start + count)
}

fn take(node: &mut AstNode) -> AstNode {
    mem::replace(node, AstNode::Undefined)
}

fn binary(op: BinaryOp, lhs: AstNode, rhs: AstNode) -> AstNode {
    AstNode::Binary { op, lhs: Box::new(lhs), rhs: Box::new(rhs) }
}

fn call(name: &str, args: Vec<AstNode>) -> AstNode {
    AstNode::Function { name: name.to_owned(), args, is_builtin: true }
}
