//! The statements of a branch, and the rows that they return.
//!
//! The rows become part of the task's result, which is stored with the decision. So a repeated call gets the same rows, and their size
//! must be known to fit before any branch votes.

use quorate_states_language::json::{self, DATA_BYTES_MAX, NUMBER_FIELD};
use serde_json::{Map, Value, json};

use crate::Failure;
use crate::connection::{Answer, Connection};
use crate::fault::Fault;
use crate::request::Statement;
use crate::value::Form;

/// How many bytes of JSON the rows of one transaction may have: half of what a state may pass on.
pub(crate) const RECORDS_BYTES_MAX: usize = DATA_BYTES_MAX / 2;

/// Runs the statements, and returns the branch's result. The rows are taken from `room_bytes`.
pub(crate) async fn run_all(
    connection: &mut Connection,
    statements: &[Statement],
    room_bytes: &mut usize,
) -> Result<Value, Fault> {
    let mut counts = Vec::new();
    let mut records = Vec::new();
    for (index, statement) in statements.iter().enumerate() {
        let done = run(connection, statement, room_bytes).await;
        let (count, rows) = done.map_err(|fault| fault.at(&format!("Statements[{index}]")))?;
        counts.push(count);
        records.push(rows);
    }
    if records.iter().all(Option::is_none) {
        return Ok(json!({ "Rows": counts }));
    }
    Ok(json!({ "Rows": counts, "Records": records }))
}

/// Returns the number of rows, and the entry in `Records` if the statement asks for one. That is `null` if the rows do not fit.
async fn run(
    connection: &mut Connection,
    statement: &Statement,
    room_bytes: &mut usize,
) -> Result<(u64, Option<Value>), Fault> {
    let parameters = parameters(connection, statement).await?;
    let answer = connection.execute(&statement.sql, &parameters).await?;
    let count = answer.count;
    if let Some(expected) = statement.expect_rows.filter(|expected| *expected != count) {
        return Err(Fault::new(Failure::Rejected, format!("it has {count} rows, and ExpectRows is {expected}")));
    }
    if statement.return_rows == Some(false) {
        return Ok((count, None));
    }
    match (records(connection, &answer, room_bytes).await?, statement.return_rows) {
        (Err(why), Some(true)) => Err(Fault::new(Failure::Rejected, why)),
        (Err(_), _) => Ok((count, answer.columns.is_some().then_some(Value::Null))),
        (Ok(records), _) => Ok((count, Some(records.into()))),
    }
}

async fn parameters(connection: &mut Connection, statement: &Statement) -> Result<Vec<Option<String>>, Fault> {
    let has_list = statement.parameters.iter().any(Value::is_array);
    let types = if has_list { connection.parameter_types(&statement.sql).await? } else { Vec::new() };
    let mut texts = Vec::new();
    for (index, value) in statement.parameters.iter().enumerate() {
        let form = match types.get(index) {
            Some(oid) if value.is_array() => Form::of(*oid, connection).await?,
            _ => Form::Text,
        };
        texts.push(form.write(value));
    }
    Ok(texts)
}

/// An object for each row, or why the result cannot have them.
async fn records(
    connection: &mut Connection,
    answer: &Answer,
    room_bytes: &mut usize,
) -> Result<Result<Vec<Value>, String>, Fault> {
    let Some(columns) = &answer.columns else { return Ok(Err("it returns no rows: add RETURNING".to_owned())) };
    let mut fields: Vec<(String, Form)> = Vec::new();
    for (name, oid) in columns {
        let is_taken = |key: &String| key == NUMBER_FIELD || fields.iter().any(|(taken, _)| taken == key);
        let mut key = name.clone();
        let mut number = 1;
        while is_taken(&key) || (number > 1 && columns.iter().any(|(other, _)| *other == key)) {
            number += 1;
            key = format!("{name}_{number}");
        }
        fields.push((key, Form::of(*oid, connection).await?));
    }
    let mut records = Vec::new();
    let mut bytes = 0;
    for row in &answer.rows {
        let mut record = Map::new();
        for ((key, form), text) in fields.iter().zip(row) {
            record.insert(key.clone(), text.as_deref().map_or(Value::Null, |text| form.read(text)));
        }
        let record = Value::Object(record);
        bytes += json::text(&record).len() + 1;
        if bytes > *room_bytes {
            let kibibytes = RECORDS_BYTES_MAX >> 10;
            return Ok(Err(format!("the transaction's rows have more than {kibibytes} KiB: select less")));
        }
        records.push(record);
    }
    *room_bytes -= bytes;
    Ok(Ok(records))
}
