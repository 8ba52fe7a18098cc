//! The parameters of a transaction, checked before any database hears of them.
//!
//! A statement must not end its branch: after a `COMMIT` in the middle, nothing could be rolled back. PostgreSQL takes one statement at a
//! time in the protocol that we use, and refuses to commit within a procedure here. So it is enough to look at the first word after
//! the comments.

use std::collections::BTreeSet;

use quorate_kv::Txn;
use serde::Deserialize;
use serde_json::Value;

use crate::{Failure, Reason};

const BRANCHES_MAX: usize = 16;
/// How many statements a branch may have, and how many parameters a statement.
const STATEMENTS_MAX: usize = 100;
const PARAMETERS_MAX: usize = 1_000;
/// The words with which a statement may begin.
const VERBS: [&str; 13] = [
    "SELECT", "INSERT", "UPDATE", "DELETE", "MERGE", "WITH", "CALL", "DO", "LOCK", "TRUNCATE", "CREATE", "ALTER",
    "DROP",
];

/// The branches of a transaction, in the order in which they were given, or why it is aborted.
pub(crate) type Request = Result<Vec<Branch>, Reason>;

#[derive(Debug)]
pub(crate) enum Branch {
    Database(DatabaseBranch),
    Keys(Txn),
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(crate) struct DatabaseBranch {
    pub database: String,
    /// By default the database's own.
    pub isolation_level: Option<Isolation>,
    pub statements: Vec<Statement>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "String")]
pub(crate) enum Isolation {
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl Isolation {
    /// Its name in SQL.
    pub fn name(self) -> &'static str {
        match self {
            Self::ReadCommitted => "READ COMMITTED",
            Self::RepeatableRead => "REPEATABLE READ",
            Self::Serializable => "SERIALIZABLE",
        }
    }
}

impl TryFrom<String> for Isolation {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        let all = [Self::ReadCommitted, Self::RepeatableRead, Self::Serializable];
        let found = all.into_iter().find(|level| level.name().eq_ignore_ascii_case(&name));
        found.ok_or_else(|| format!("`IsolationLevel` is one of {}", all.map(Self::name).join(", ")))
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(crate) struct Statement {
    pub sql: String,
    #[serde(default)]
    pub parameters: Vec<Value>,
    /// How many rows the statement must change or return.
    pub expect_rows: Option<u64>,
    /// Whether the result must have the statement's rows, or must not. By default it has them if they fit.
    pub return_rows: Option<bool>,
}

/// The transaction on keys among the branches of `parameters`, if there is one.
#[must_use]
pub fn keys_of(parameters: &Value) -> Option<&Value> {
    parameters.get("Branches")?.as_array()?.iter().find_map(|branch| branch.get("Keys"))
}

pub(crate) fn parse(parameters: &Value, keys: Option<Txn>) -> Request {
    branches(parameters, keys).map_err(|cause| (Failure::Invalid, cause))
}

fn branches(parameters: &Value, mut keys: Option<Txn>) -> Result<Vec<Branch>, String> {
    let given = only(parameters, "Branches").and_then(Value::as_array);
    let given = given.filter(|given| (1..=BRANCHES_MAX).contains(&given.len()));
    let given =
        given.ok_or_else(|| format!("the only parameter is `Branches`, a list of 1 to {BRANCHES_MAX} branches"))?;
    let mut names = BTreeSet::new();
    let mut branch = |given: &Value| {
        if only(given, "Keys").is_some() {
            return keys.take().map(Branch::Keys).ok_or_else(|| "put all keys into one `Keys` branch".to_owned());
        }
        let branch = DatabaseBranch::deserialize(given).map_err(|error| error.to_string())?;
        if !names.insert(branch.database.clone()) {
            return Err("a database has one branch, or its branches could wait for each other: join them".to_owned());
        }
        if !(1..=STATEMENTS_MAX).contains(&branch.statements.len()) {
            return Err(format!("a branch has 1 to {STATEMENTS_MAX} statements"));
        }
        branch.statements.iter().try_for_each(check)?;
        Ok(Branch::Database(branch))
    };
    given
        .iter()
        .enumerate()
        .map(|(index, given)| branch(given).map_err(|why| format!("Branches[{index}]: {why}")))
        .collect()
}

/// The value of an object's only field.
fn only<'v>(object: &'v Value, name: &str) -> Option<&'v Value> {
    object.as_object().filter(|fields| fields.len() == 1)?.get(name)
}

fn check(statement: &Statement) -> Result<(), String> {
    let verb = after_comments(&statement.sql).split(|letter: char| !letter.is_ascii_alphabetic()).next();
    if !VERBS.iter().any(|allowed| allowed.eq_ignore_ascii_case(verb.unwrap_or_default())) {
        return Err(format!("a statement begins with one of {}", VERBS.join(", ")));
    }
    if statement.sql.contains('\0') {
        return Err("a statement has no zero byte".to_owned());
    }
    if statement.parameters.len() > PARAMETERS_MAX {
        return Err(format!("a statement has at most {PARAMETERS_MAX} parameters"));
    }
    Ok(())
}

/// Skips spaces and comments exactly as PostgreSQL does: a carriage return ends a line, too, and block comments nest.
fn after_comments(mut sql: &str) -> &str {
    let mut depth = 0_usize;
    loop {
        if let Some(rest) = sql.strip_prefix("/*") {
            depth += 1;
            sql = rest;
        } else if let Some(rest) = sql.strip_prefix("*/").filter(|_| depth > 0) {
            depth -= 1;
            sql = rest;
        } else if depth == 0 && sql.starts_with("--") {
            sql = sql.trim_start_matches(|letter| letter != '\n' && letter != '\r');
        } else if let Some(rest) = sql.strip_prefix(|letter: char| depth > 0 || letter.is_ascii_whitespace()) {
            sql = rest;
        } else {
            return sql;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn wrong_parameters_are_refused_with_their_place() {
        let sql = |sql| json!({"Database": "a", "Statements": [{"Sql": sql}]});
        assert!(
            parse(
                &json!({"Branches": [sql("-- a /*\n/* ü /* b */ -- */\n update t set n = 1"), {"Keys": {}}]}),
                Some(Txn::default())
            )
            .is_ok()
        );
        for (branches, expected) in [
            (json!([]), "1 to 16 branches"),
            (json!([sql("COMMIT")]), "Branches[0]: a statement begins with"),
            (json!([sql("/* SELECT */ END")]), "a statement begins with"),
            (json!([sql("/* /* */ SELECT */ COMMIT")]), "a statement begins with"),
            (json!([sql("-- a\rCOMMIT --\nSELECT")]), "a statement begins with"),
            (json!([sql("/*/ SELECT")]), "a statement begins with"),
            (json!([{"Database": "a", "IsolationLevel": "x", "Statements": []}]), "one of READ COMMITTED"),
            (json!([sql("PREPARE TRANSACTION 'x'")]), "a statement begins with"),
            (json!([sql("SELECT 1"), sql("SELECT 2")]), "Branches[1]: a database has one branch"),
            (json!([{"Keys": {}}, {"Keys": {}}]), "one `Keys` branch"),
            (json!([{"Database": "a", "Statements": []}]), "1 to 100 statements"),
            (json!([{"Database": "a", "Host": "b", "Statements": []}]), "unknown field `Host`"),
        ] {
            let (failure, cause) =
                parse(&json!({"Branches": branches}), Some(Txn::default())).expect_err("it is wrong");
            assert!(failure == Failure::Invalid && cause.contains(expected), "{cause}");
        }
    }
}
