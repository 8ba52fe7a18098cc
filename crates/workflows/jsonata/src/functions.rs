//! The functions that AWS adds to JSONata: `$partition`, `$range`, `$hash`, `$random` with a seed, `$uuid` and `$parse`.
//! Like JSONata's own functions, they return `undefined` for an `undefined` argument, and round an integer argument down.

use jsonata_core::evaluator::{Evaluator, EvaluatorError};
use jsonata_core::value::JValue;
use quorate_states_language::{expression, json};

use crate::stand_ins::StandIns;

/// How many numbers `$range` may return. JSONata's own `..` has the same limit.
const RANGE_ITEMS_MAX: f64 = 1e7;

type Function = fn(&[JValue]) -> Result<JValue, String>;

const FUNCTIONS: [(&str, Function); 5] =
    [("partition", partition), ("range", range), ("hash", hash), ("random", fraction), ("uuid", uuid)];

pub(crate) fn is_added(name: &str) -> bool {
    name == "parse" || FUNCTIONS.iter().any(|(added, _)| *added == name)
}

pub(crate) fn register(evaluator: &mut Evaluator, stand_ins: &StandIns) {
    for (name, function) in FUNCTIONS {
        register_one(evaluator, name, function);
    }
    let stand_ins = stand_ins.clone();
    register_one(evaluator, "parse", move |arguments| parse(arguments, &stand_ins));
}

fn register_one(
    evaluator: &mut Evaluator,
    name: &'static str,
    function: impl Fn(&[JValue]) -> Result<JValue, String> + 'static,
) {
    let call = move |arguments: &[JValue]| {
        if name != "random" && arguments.iter().any(JValue::is_undefined) {
            return Ok(JValue::Undefined);
        }
        function(arguments).map_err(|reason| EvaluatorError::EvaluationError(format!("T0410: ${name} {reason}")))
    };
    evaluator.register_fn_override(name, call).expect("the library compiles none of these names");
}

pub(crate) fn random() -> u64 {
    getrandom::u64().expect("the kernel has random numbers")
}

fn partition(arguments: &[JValue]) -> Result<JValue, String> {
    match arguments {
        [items, JValue::Number(size)] if *size >= 1.0 => {
            let items = items.as_array().map_or(std::slice::from_ref(items), Vec::as_slice);
            let parts: Vec<_> = items.chunks(*size as usize).map(|part| JValue::array(part.to_vec())).collect();
            Ok(if parts.is_empty() { JValue::Undefined } else { JValue::array(parts) })
        }
        _ => Err("takes an array and a size of at least 1".into()),
    }
}

fn range(arguments: &[JValue]) -> Result<JValue, String> {
    let (first, last, step) = match arguments {
        [JValue::Number(first), JValue::Number(last), JValue::Number(step)] if step.floor() != 0.0 => {
            (first.floor(), last.floor(), step.floor())
        }
        _ => return Err("takes the first number, the last number, and a step other than 0".into()),
    };
    let count = ((last - first) / step).floor() + 1.0;
    if count > RANGE_ITEMS_MAX {
        return Err(format!("returns at most {RANGE_ITEMS_MAX} numbers"));
    }
    Ok(JValue::array((0..count as u32).map(|index| JValue::Number(first + f64::from(index) * step)).collect()))
}

fn hash(arguments: &[JValue]) -> Result<JValue, String> {
    let digest = match arguments {
        [JValue::String(text), JValue::String(algorithm)] => expression::hash(algorithm, text.as_bytes()),
        _ => None,
    };
    digest
        .map(JValue::from)
        .ok_or_else(|| "takes a string, and 'MD5', 'SHA-1', 'SHA-256', 'SHA-384' or 'SHA-512'".into())
}

fn fraction(arguments: &[JValue]) -> Result<JValue, String> {
    match arguments {
        [] | [JValue::Undefined] => Ok(JValue::Number((random() >> 11) as f64 / (1u64 << 53) as f64)),
        [JValue::Number(seed)] => Ok(JValue::Number(expression::seeded_fraction(seed.floor() as i64))),
        _ => Err("takes a number as its seed, or nothing".into()),
    }
}

fn uuid(arguments: &[JValue]) -> Result<JValue, String> {
    if arguments.is_empty() {
        Ok(expression::uuid(random(), random()).into())
    } else {
        Err("takes no arguments".into())
    }
}

fn parse(arguments: &[JValue], stand_ins: &StandIns) -> Result<JValue, String> {
    match arguments {
        // `$map` passes an index too.
        [JValue::String(text), ..] => {
            json::parse(text).map(|value| stand_ins.import(&value)).map_err(|reason| format!("takes JSON: {reason}"))
        }
        _ => Err("takes a string".into()),
    }
}
