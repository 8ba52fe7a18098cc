//! Replaces those functions of the library that differ from JSONata 2.0.6. `conformance/jsonata` finds them.
//!
//! A replacement is written in JSONata, with the signature of the standard function. So the library checks its arguments, passes
//! the context to it, and lets it be a value. It is bound before the expression, if the expression mentions its name. It calls only
//! names that begin with `__`, since a variable of the workflow may hide any other.
//!
//! Rejected: the library's own way to override a function, which leaves out `$split` and `$contains`, and has no signatures.

use std::collections::BTreeSet;

use jsonata_core::ast::AstNode;
use jsonata_core::evaluator::{Context, Evaluator, EvaluatorError};
use jsonata_core::value::JValue;
use serde_json::{Map, Value};

use crate::{dialect, patterns, urls};

const NAMES: &str = "abs append assert average base64decode base64encode boolean ceil clone contains count decodeUrl \
    decodeUrlComponent distinct each encodeUrl encodeUrlComponent error exists filter floor formatBase formatInteger formatNumber \
    fromMillis join keys length lookup lowercase map match max merge millis min not now number pad parseInteger power random reduce \
    replace reverse round shuffle sift single sort split spread sqrt string substring substringAfter substringBefore sum toMillis \
    trim type uppercase zip";

/// No text is this long.
const POSITION_MAX: f64 = 1e15;

/// The library's functions that replacements call, with `__library_` before their names.
const ORIGINALS: [&str; 14] = [
    "contains",
    "count",
    "exists",
    "filter",
    "formatBase",
    "formatInteger",
    "fromMillis",
    "match",
    "reduce",
    "replace",
    "round",
    "split",
    "substring",
    "type",
];

/// A function in Rust that replacements call. It gets exactly the arguments that they pass. The error is the reason.
pub(crate) type Native = fn(&[JValue]) -> Result<JValue, String>;

/// The name of a function, and its definition.
pub(crate) struct Replacement(&'static str, &'static str);

static REPLACEMENTS: [Replacement; 14] = [
    Replacement("clone", "function($value)<(oa)-:o> { $value }"),
    Replacement("decodeUrl", "function($text)<s-:s> { $__decode_url($text) }"),
    Replacement("decodeUrlComponent", "function($text)<s-:s> { $__decode_component($text) }"),
    Replacement("encodeUrl", "function($text)<s-:s> { $__encode_url($text) }"),
    Replacement("encodeUrlComponent", "function($text)<s-:s> { $__encode_component($text) }"),
    Replacement("filter", "function($items, $test)<af> { $__library_filter($items = null ? [null] : $items, $test) }"),
    Replacement(
        "formatBase",
        "function($value, $radix)<n-n?:s> {
            $__library_formatBase($__library_round($value), $__library_exists($radix) ? $__library_round($radix) : 10)
        }",
    ),
    Replacement("formatInteger", "function($value, $picture)<n-s:s> { $__library_formatInteger($__finite($value), $picture) }"),
    Replacement(
        "fromMillis",
        "function($at, $picture, $zone)<n-s?s?:s> { $__library_fromMillis($at - $at % 1, $picture, $zone) }",
    ),
    Replacement("millis", "function()<:n> { $__instant }"),
    Replacement("now", "function($picture, $zone)<s?s?:s> { $__library_fromMillis($__instant, $picture, $zone) }"),
    Replacement(
        "reduce",
        "function($items, $step, $first)<afj?:j> {
            $__library_exists($items) ? (
                $__library_count($items) = 0 ? $first
                    : $__library_exists($first) ? $__library_reduce($items, $step, $first) : $__library_reduce($items, $step)
            )
        }",
    ),
    Replacement(
        "substring",
        "function($text, $start, $length)<s-nn?:s> {
            $__library_exists($length) ? $__library_substring($text, $__position($start), $__position($length))
                : $__library_substring($text, $start)
        }",
    ),
    Replacement("trim", "function($text)<s-:s> { $__trim($text) }"),
];

/// These are for expressions with a regular expression. The others keep the library's functions, which are quicker to call.
static WITH_PATTERNS: [Replacement; 5] = [
    Replacement(
        patterns::MATCHER,
        "function($pattern, $text, $from, $is_next) { (
            $found := $__find($pattern, $text, $from, $is_next);
            $found ? $__with_next($found, function() { $__matcher($pattern, $text, $found.end, true) })
        ) }",
    ),
    Replacement(
        "contains",
        "function($text, $part)<s-(sf):b> {
            $__is_pattern($part) ? $__contains($text, $part) : $__library_contains($text, $part)
        }",
    ),
    Replacement(
        "match",
        "function($text, $part, $limit)<s-f<s:o>n?:a<o>> {
            $__is_pattern($part) ? $__match($text, $part, $limit) : $__library_match($text, $part, $limit)
        }",
    ),
    Replacement(
        "replace",
        "function($text, $part, $new, $limit)<s-(sf)(sf)n?:s> {
            $__is_pattern($part) and $__library_type($new) = 'string'
                ? $__replace($text, $part, $limit, $new) : $__library_replace($text, $part, $new, $limit)
        }",
    ),
    Replacement(
        "split",
        "function($text, $part, $limit)<s-(sf)n?:a<s>> {
            $__is_pattern($part) ? $__split($text, $part, $limit)
                : $__library_exists($limit) ? $__library_split($text, $part, $limit) : $__library_split($text, $part)
        }",
    ),
];

/// Whether JSONata 2.0.6 has this function, and workflows may call it.
pub(crate) fn has(name: &str) -> bool {
    NAMES.split(' ').any(|standard| standard == name)
}

/// The replacements that a tree mentions, after [`patterns::rewrite`].
pub(crate) fn needed_by(tree: &mut AstNode) -> Vec<&'static Replacement> {
    let mut names = BTreeSet::new();
    dialect::visit(tree, &mut |node| {
        if let AstNode::Variable(name) | AstNode::Function { name, .. } = node {
            names.insert(name.clone());
        }
    });
    let with_patterns = if names.contains(patterns::MATCHER) { &WITH_PATTERNS[..] } else { &[] };
    REPLACEMENTS.iter().chain(with_patterns).filter(|Replacement(name, _)| names.contains(*name)).collect()
}

/// The steps that bind replacements. They need an [`evaluator`].
pub(crate) fn definitions(replacements: &[&Replacement], bindings: &Map<String, Value>) -> Vec<AstNode> {
    // A variable of the workflow hides the function of its name.
    let visible = replacements.iter().filter(|Replacement(name, _)| !bindings.contains_key(*name));
    let steps = visible.map(|Replacement(name, definition)| format!("${name} := {definition}"));
    steps.map(|step| jsonata_core::parser::parse(&step).expect("the replacements are JSONata")).collect()
}

/// An evaluator with all that replacements call.
pub(crate) fn evaluator(mut context: Context) -> Evaluator {
    for name in ORIGINALS {
        context.bind(format!("__library_{name}"), JValue::builtin(name));
    }
    // All calls of `$now` and `$millis` within one expression see the same time.
    let millis = AstNode::Function { name: "millis".into(), args: Vec::new(), is_builtin: true };
    let instant = Evaluator::new().evaluate(&millis, &JValue::Undefined).expect("$millis takes no arguments");
    context.bind("__instant".into(), instant);
    let mut evaluator = Evaluator::with_context(context);
    let own = [("__trim", trim as Native), ("__finite", finite), ("__position", position)];
    for (name, native) in patterns::NATIVES.into_iter().chain(urls::NATIVES).chain(own) {
        let call = move |arguments: &[JValue]| native(arguments).map_err(EvaluatorError::EvaluationError);
        evaluator.register_fn(name, call).expect("the library has none of these names");
    }
    evaluator
}

/// The library would overflow its stack when it spells any other number.
fn finite(arguments: &[JValue]) -> Result<JValue, String> {
    match arguments.first() {
        Some(JValue::Number(number)) if !number.is_finite() => Err(format!("D1001: Number out of range: {number}")),
        value => Ok(value.cloned().unwrap_or(JValue::Undefined)),
    }
}

/// The library adds two positions, which would overflow near 2^63.
fn position(arguments: &[JValue]) -> Result<JValue, String> {
    Ok(match arguments.first() {
        Some(JValue::Number(number)) => JValue::Number(number.clamp(f64::MIN, POSITION_MAX)),
        value => value.cloned().unwrap_or(JValue::Undefined),
    })
}

/// JSONata takes only four characters for white space.
fn trim(arguments: &[JValue]) -> Result<JValue, String> {
    let [JValue::String(text)] = arguments else { return Ok(JValue::Undefined) };
    let words: Vec<_> = text.split([' ', '\t', '\n', '\r']).filter(|word| !word.is_empty()).collect();
    Ok(words.join(" ").into())
}
