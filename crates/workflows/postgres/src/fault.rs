//! What went wrong with a database, and whether another attempt can help.
//!
//! `Retry` repeats `Conflict` and `Unavailable`, so only an error that may pass by itself gets one of these names.
//! Source: PostgreSQL's manual, appendix A.

use std::io;

use fallible_iterator::FallibleIterator as _;
use postgres_protocol::message::backend::ErrorResponseBody;

use crate::Failure;

/// How much of PostgreSQL's message a fault keeps, in characters.
const MESSAGE_LEN_MAX: usize = 1_000;
const PROTOCOL_VIOLATION: &str = "08P01";
/// How pgbouncer's messages about a wrong configuration begin. It gives one SQLSTATE to all its errors, so only the text tells them apart.
const POOLER_REFUSALS: [&str; 11] = [
    "password authentication failed",
    "sasl authentication failed",
    "certificate authentication failed",
    "\"trust\" authentication failed",
    "no such database",
    "no such user",
    "login rejected",
    "ssl required",
    "unsupported startup parameter",
    "transaction blocks not allowed",
    "no authentication method is found",
];

#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub failure: Failure,
    /// The SQLSTATE, if the server has reported the error.
    pub code: Option<String>,
    pub text: String,
}

impl Fault {
    pub fn new(failure: Failure, text: impl Into<String>) -> Self {
        Self { failure, code: None, text: text.into() }
    }

    /// An error after which the server has gone on with the session.
    pub fn of_statement(error: &ErrorResponseBody) -> Self {
        Self::reported(error, |code, _| failure_of_statement(code))
    }

    /// An error with which the server has refused or ended the session.
    pub fn of_session(error: &ErrorResponseBody) -> Self {
        Self::reported(error, failure_of_session)
    }

    /// The same fault, with the place where it happened.
    pub fn at(self, place: &str) -> Self {
        Self { text: format!("{place}: {}", self.text), ..self }
    }

    fn reported(error: &ErrorResponseBody, failure: impl Fn(&str, &str) -> Failure) -> Self {
        let field = |kind| {
            let found = error.fields().find(|field| Ok(field.type_() == kind)).ok().flatten();
            found.map(|field| String::from_utf8_lossy(field.value_bytes()).into_owned()).unwrap_or_default()
        };
        let code = field(b'C');
        let message = field(b'M');
        let text = format!("SQLSTATE {code:.5}: {message:.MESSAGE_LEN_MAX$}");
        Self { failure: failure(&code, &message), code: Some(code), text }
    }
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        Self::new(Failure::Unavailable, format!("the connection failed: {error}"))
    }
}

fn failure_of_statement(code: &str) -> Failure {
    match (code, code.get(..2).unwrap_or_default()) {
        // A wrong number of parameters, a violated constraint, `temp_file_limit`, and a wrong name of a file.
        (PROTOCOL_VIOLATION | "40002" | "53400" | "58P01" | "58P02" | "58P03", _) => Failure::Rejected,
        // A deadlock, a serialization failure, a lock that is not free, and a snapshot that is too old.
        (_, "40") | ("55P03" | "72000", _) => Failure::Conflict,
        // A connection to a further server, resources, an operator or a time limit, and the operating system.
        (_, "08" | "53" | "57" | "58") => Failure::Unavailable,
        // Also class 25. A branch begins only where it may write, so a statement that finds it read-only has made it so.
        _ => Failure::Rejected,
    }
}

fn failure_of_session(code: &str, message: &str) -> Failure {
    let is_refusal = || POOLER_REFUSALS.iter().any(|refusal| message.to_ascii_lowercase().starts_with(refusal));
    match (code, code.get(..2).unwrap_or_default()) {
        // The user, the password, the database, a privilege, or a setting in `options`.
        (_, "28" | "3D" | "42" | "22" | "0A") | ("55P02", _) => Failure::Invalid,
        (PROTOCOL_VIOLATION, _) if is_refusal() => Failure::Invalid,
        (_, "40") => Failure::Conflict,
        _ => Failure::Unavailable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_that_may_pass_are_repeated() {
        for (failure, codes) in [
            (
                Failure::Rejected,
                "08P01 0A000 22012 23505 25001 25006 2D000 40002 42601 53400 54000 55006 58P01 P0001 XX000",
            ),
            (Failure::Conflict, "40001 40P01 55P03 72000"),
            (Failure::Unavailable, "08001 08006 53100 53200 53300 57014 57P01 58030"),
        ] {
            for code in codes.split(' ') {
                assert_eq!(failure_of_statement(code), failure, "{code}");
            }
        }
        for (code, message, failure) in [
            ("28P01", "", Failure::Invalid),
            ("3D000", "", Failure::Invalid),
            ("53300", "", Failure::Unavailable),
            ("57P03", "", Failure::Unavailable),
            ("25P03", "", Failure::Unavailable),
            ("08P01", "SASL authentication failed", Failure::Invalid),
            ("08P01", "query_wait_timeout", Failure::Unavailable),
        ] {
            assert_eq!(failure_of_session(code, message), failure, "{code} {message}");
        }
    }
}
