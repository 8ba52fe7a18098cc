//! Calls of intrinsic functions, such as `States.Format('{} items', States.ArrayLength($.items))`: their syntax, and the
//! evaluation of their arguments.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde_json::Value;

use super::cursor::Cursor;
use super::functions::{FUNCTIONS, Function};
use super::path::{Path, Place};
use super::{Evaluation, Failure, weight};
use crate::Host;

/// How many calls may lie within each other. Source: AWS's documentation.
const CALL_DEPTH_MAX: usize = 10;

#[derive(Clone, Debug)]
pub(crate) struct Call {
    name: &'static str,
    function: Function,
    arguments: Vec<Argument>,
}

#[derive(Clone, Debug)]
enum Argument {
    Constant(Value),
    Path(Path),
    Call(Call),
}

impl Call {
    /// Parses a call. The error is the reason.
    pub fn parse(text: &str) -> Result<Self, String> {
        Cursor::whole(text, |cursor| Self::read(cursor, 1))
    }

    fn read(cursor: &mut Cursor, depth: usize) -> Result<Self, String> {
        if depth > CALL_DEPTH_MAX {
            return Err(format!("more than {CALL_DEPTH_MAX} calls are nested"));
        }
        cursor.skip_spaces();
        let name = cursor.take_while(|next| next.is_ascii_alphanumeric() || next == '.');
        let known = FUNCTIONS.iter().find(|known| known.0 == name);
        let (name, function, counts) = known.ok_or_else(|| format!("there is no function '{name}'"))?;
        cursor.require("(")?;
        let mut arguments = Vec::new();
        while !cursor.token(")") {
            if !arguments.is_empty() {
                cursor.require(",")?;
            }
            arguments.push(if cursor.token("'") {
                let (plain, escaped) = read_string(cursor)?;
                // `Format` must tell `{}` from `\{\}`.
                Argument::Constant(if *function == Function::Format && arguments.is_empty() {
                    escaped.into()
                } else {
                    plain.into()
                })
            } else if cursor.rest.starts_with('$') {
                Argument::Path(Path::read(cursor, Place::Argument)?)
            } else if cursor.rest.starts_with("States.") {
                Argument::Call(Self::read(cursor, depth + 1)?)
            } else {
                Argument::Constant(cursor.scalar()?)
            });
        }
        if !counts.contains(&arguments.len()) {
            return Err(format!("{name} does not take {} arguments", arguments.len()));
        }
        let is_no_number = |argument: &Argument| matches!(argument, Argument::Constant(value) if !value.is_number());
        if matches!(function, Function::MathAdd | Function::MathRandom | Function::ArrayRange)
            && arguments.iter().any(is_no_number)
        {
            return Err(format!("{name} takes numbers"));
        }
        Ok(Self { name, function: *function, arguments })
    }

    /// `source` is the text of the outermost call.
    pub(super) fn evaluate(
        &self,
        source: &str,
        evaluation: &mut Evaluation,
        host: &mut dyn Host,
    ) -> Result<Value, Failure> {
        let mut values = Vec::with_capacity(self.arguments.len());
        for argument in &self.arguments {
            values.push(match argument {
                Argument::Constant(value) => evaluation.copy(value)?,
                Argument::Call(call) => call.evaluate(source, evaluation, host)?,
                Argument::Path(path) => path.find(evaluation)?.ok_or_else(|| {
                    let subject = format!(
                        "The function '{source}' had the following error: The JsonPath argument for the field '{path}'"
                    );
                    path.not_found(&subject, evaluation)
                })?,
            });
        }
        // These two can turn each byte of a text into a value, so they pay before they do.
        if let (Function::StringToJson | Function::StringSplit, Some(Value::String(text))) =
            (self.function, values.first())
        {
            evaluation.pay(text.len() * super::VISIT_COST)?;
        }
        let value = self.function.apply(&values, host).ok_or_else(|| {
            let name = self.name;
            let advice = match values.iter().any(super::functions::is_beyond_arithmetic) {
                true => ". It computes only with integers of 64 bits and with short fractions: let a worker or a database compute with longer numbers",
                false => "",
            };
            Failure::runtime(format!(
                "There was an error while evaluating the intrinsic function: {source}. Invalid arguments in {name}{advice}"
            ))
        })?;
        evaluation.pay(weight(&value))?;
        Ok(value)
    }

    pub(super) fn visit_paths(&self, visit: &mut dyn FnMut(&Path)) {
        for argument in &self.arguments {
            match argument {
                Argument::Constant(_) => {}
                Argument::Path(path) => path.visit_paths(visit),
                Argument::Call(call) => call.visit_paths(visit),
            }
        }
    }
}

/// Reads the rest of a string. Returns its value, and its text as it was written.
fn read_string<'a>(cursor: &mut Cursor<'a>) -> Result<(String, &'a str), String> {
    let (start, mut plain) = (cursor.rest, String::new());
    loop {
        plain += cursor.take_while(|next| next != '\'' && next != '\\');
        let escaped = cursor.since(start);
        match cursor.character() {
            Some('\'') => return Ok((plain, escaped)),
            Some(_) if cursor.rest.starts_with(['\'', '{', '}', '\\']) => plain.extend(cursor.character()),
            Some(_) => return Err(cursor.expected("one of ' { } \\ after a backslash")),
            None => return Err(cursor.expected("the rest of a string")),
        }
    }
}
