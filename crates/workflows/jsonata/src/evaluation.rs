//! Parses and evaluates an expression in this process, and turns its result into JSON of a bounded size.

use jsonata_core::ast::AstNode;
use jsonata_core::evaluator::{Context, Evaluator};
use jsonata_core::value::JValue;
use quorate_states_language::json::{DEPTH_MAX, NUMBER_FIELD};
use serde_json::{Map, Value};

use crate::stand_ins::StandIns;
use crate::{dialect, exact, functions, patterns, standard};

/// Roughly the longest result, as text. It is more than a state's data may be, so that the interpreter can report that limit.
pub(crate) const RESULT_BYTES_MAX: usize = 1 << 20;
/// Integers below this are printed without an exponent, as JavaScript does.
const PLAIN_INTEGER_MAX: f64 = 1e21;
/// The codes of the errors that `$error` and `$assert` raise.
const RAISED: &str = "D3137";
const ASSERTED: &str = "D3141";

/// Checks an expression in this process, without any limit. The error is the reason.
pub fn check_here(expression: &str) -> Result<(), String> {
    dialect::check_new(&mut read(expression)?)
}

/// Evaluates an expression in this process, without limits on time and memory. `Ok(None)` is `undefined`.
pub fn evaluate_here(expression: &str, bindings: &Map<String, Value>) -> Result<Option<Value>, String> {
    evaluate(expression, &parse(expression)?, bindings)
}

/// An expression that is ready to run.
pub(crate) struct Parsed {
    tree: AstNode,
    replacements: Vec<&'static standard::Replacement>,
}

/// Accepts more than [`check_here`], because a stored definition has passed only the checks of the release that stored it.
pub(crate) fn parse(expression: &str) -> Result<Parsed, String> {
    let mut tree = read(expression)?;
    patterns::rewrite(&mut tree);
    let replacements = standard::needed_by(&mut tree);
    Ok(Parsed { tree, replacements })
}

fn read(expression: &str) -> Result<AstNode, String> {
    let expression = patterns::escape_slashes(expression);
    let mut tree = jsonata_core::parser::parse(&expression).map_err(|error| error.display_message())?;
    dialect::check(&mut tree).map(|()| tree)
}

/// `parsed` is what [`parse`] has made of `expression`.
pub(crate) fn evaluate(
    expression: &str,
    parsed: &Parsed,
    bindings: &Map<String, Value>,
) -> Result<Option<Value>, String> {
    let Parsed { tree, replacements } = parsed;
    let stand_ins = StandIns::default();
    let variables: Vec<_> = bindings.iter().map(|(name, value)| (name.clone(), stand_ins.import(value))).collect();
    if stand_ins.is_empty() && !exact::may_make_long_numbers(expression, bindings) {
        let result = run(
            standard::definitions(replacements, bindings),
            tree,
            evaluator(&variables, replacements, &stand_ins),
            &stand_ins,
        );
        // Otherwise `$parse` has met a long number.
        if stand_ins.is_empty() {
            return result;
        }
    }
    let tree = exact::rewrite(expression, tree, &stand_ins)?;
    let mut definitions = standard::definitions(replacements, bindings);
    definitions.extend(exact::definitions(bindings));
    let mut evaluator = evaluator(&variables, replacements, &stand_ins);
    exact::register(&mut evaluator, &stand_ins);
    run(definitions, &tree, evaluator, &stand_ins)
}

fn evaluator(
    variables: &[(String, JValue)],
    replacements: &[&standard::Replacement],
    stand_ins: &StandIns,
) -> Evaluator {
    let mut context = Context::new();
    for (name, value) in variables {
        context.bind(name.clone(), value.clone());
    }
    let mut evaluator =
        if replacements.is_empty() { Evaluator::with_context(context) } else { standard::evaluator(context) };
    functions::register(&mut evaluator, stand_ins);
    evaluator
}

fn run(
    mut definitions: Vec<AstNode>,
    tree: &AstNode,
    mut evaluator: Evaluator,
    stand_ins: &StandIns,
) -> Result<Option<Value>, String> {
    let result = if definitions.is_empty() {
        evaluator.evaluate(tree, &JValue::Undefined)
    } else {
        // As the last step of a block, some arrays of one item would turn into that item. Within an object they stay.
        definitions.push(AstNode::Object(vec![(AstNode::String("result".into()), tree.clone())]));
        let object = evaluator.evaluate(&AstNode::Block(definitions), &JValue::Undefined);
        object.map(|object| object.get("result").cloned().unwrap_or(JValue::Undefined))
    };
    match result {
        Ok(JValue::Undefined) => Ok(None),
        Ok(value) => to_json(&value, stand_ins, DEPTH_MAX, &mut { RESULT_BYTES_MAX }).map(Some),
        Err(error) if matches!(error.code(), Some(RAISED | ASSERTED)) => Err(stand_ins.spell(error.message())),
        Err(error) => Err(stand_ins.explain(error.message())),
    }
}

/// Parts of a result may be shared, so that a small one is huge as JSON. That is why this counts while it copies.
fn to_json(value: &JValue, stand_ins: &StandIns, levels: usize, bytes_left: &mut usize) -> Result<Value, String> {
    let long = stand_ins.number_of(value);
    let own_bytes = match value {
        JValue::String(text) => long.as_ref().map_or(text.len(), |long| long.as_str().len()),
        JValue::Object(fields) => fields.keys().map(String::len).sum(),
        _ => 0,
    };
    *bytes_left = bytes_left
        .checked_sub(own_bytes + 2)
        .ok_or_else(|| format!("The result has more than {RESULT_BYTES_MAX} bytes."))?;
    if let Some(long) = long {
        return Ok(Value::Number(long));
    }
    let mut inner = |value| to_json(value, stand_ins, levels - 1, bytes_left);
    Ok(match value {
        JValue::Array(_) | JValue::Object(_) if levels == 0 => {
            return Err(format!("The result is nested more than {DEPTH_MAX} levels deep."));
        }
        JValue::Null | JValue::Undefined => Value::Null,
        JValue::Bool(value) => (*value).into(),
        JValue::Number(number) if *number == 0.0 => 0.into(),
        // The shortest digits, which are those that came in. A cast would add the double's own.
        JValue::Number(number) if number.fract() == 0.0 && number.abs() < PLAIN_INTEGER_MAX => {
            Value::Number(number.to_string().parse().expect("digits are a number"))
        }
        JValue::Number(number) if number.is_finite() => (*number).into(),
        JValue::Number(_) => return Err("D1001: The result has a number that is out of range.".into()),
        JValue::String(text) => stand_ins.plain(text)?.into(),
        JValue::Array(items) => items.iter().map(inner).collect::<Result<_, _>>()?,
        JValue::Object(fields) if fields.contains_key(NUMBER_FIELD) => {
            return Err(format!("The name '{NUMBER_FIELD}' is reserved. Give the field another name."));
        }
        JValue::Object(fields) => {
            let defined = fields.iter().filter(|(_, field)| !field.is_undefined());
            defined
                .map(|(name, field)| Ok((stand_ins.plain(name)?.to_owned(), inner(field)?)))
                .collect::<Result<_, String>>()?
        }
        _ => return Err("The result has a function or a regular expression, which JSON cannot express.".into()),
    })
}
