//! A text with variables, like `https://{host}{uri}`.
//!
//! A brace begins a variable only if a letter or a digit follows it, so JSON needs no escapes. `{{word}}` is the text `{word}`.

use std::fmt;
use std::str::FromStr;

use super::Matched;
use crate::text::{as_text, is_token};

const TEMPLATE_BYTES_MAX: usize = 8 << 10;
const VARIABLES_MAX: usize = 16;

/// A text with variables. It has no control characters.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Template {
    text: String,
    pieces: Vec<Piece>,
}

/// A part of a template.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Piece {
    /// Stands for itself. It is not empty, and does not follow another text.
    Text(String),
    /// Stands for something of the request.
    Variable(Variable),
}

/// Something of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Variable {
    /// The client's IP address; behind trusted proxies, the forwarded one.
    Client,
    /// The common name in the client's certificate.
    CommonName,
    /// That certificate as DER in base64.
    Certificate,
    /// That certificate as PEM, percent-encoded.
    CertificatePem,
    /// `SUCCESS` if the client has shown a trusted certificate, and otherwise `NONE`.
    Verified,
    /// The host in lower case, without its port.
    Host,
    /// `http` or `https`.
    Scheme,
    /// The port that the client connected to.
    Port,
    /// The method.
    Method,
    /// The path, without the query.
    Path,
    /// The query, without `?`.
    Query,
    /// The path and the query.
    Uri,
    /// The path after the route's `path`.
    Rest,
    /// A group of the route's `pattern`, from 1 to 9.
    Capture(usize),
    /// The value of `X-Request-Id`.
    RequestId,
    /// A header, whose name is kept in lower case.
    Header(String),
}

impl Template {
    /// The parts, in order.
    pub fn pieces(&self) -> &[Piece] {
        &self.pieces
    }

    /// Refuses a variable that never has a value.
    pub(super) fn check(&self, matched: Matched) -> Result<(), String> {
        for piece in &self.pieces {
            match piece {
                Piece::Variable(Variable::Rest) if !matched.has_rest => {
                    return Err("{rest} needs a route with `path`: move the rule there, or write {path}".to_owned());
                }
                Piece::Variable(Variable::Capture(number)) if *number > matched.captures => {
                    return Err(format!("{{{number}}} needs a route whose `pattern` has that many groups: add one"));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

impl FromStr for Template {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.len() > TEMPLATE_BYTES_MAX {
            return Err(format!("the text is too long: write at most {TEMPLATE_BYTES_MAX} bytes"));
        }
        if text.contains(char::is_control) {
            return Err(format!("{text:?} has a line break or another control character: remove it"));
        }
        let (mut pieces, mut literal, mut rest) = (Vec::new(), String::new(), text);
        while let Some((before, after)) = rest.split_once('{') {
            literal.push_str(before);
            if let Some((word, after)) = escaped_word(after) {
                literal.extend(["{", word, "}"]);
                rest = after;
            } else if begins_with_name(after) {
                let unclosed = || format!("{text:?} has a variable without its closing brace: add }}");
                let (name, after) = after.split_once('}').ok_or_else(unclosed)?;
                end_text(&mut literal, &mut pieces);
                pieces.push(Piece::Variable(name.parse()?));
                rest = after;
            } else {
                literal.push('{');
                rest = after;
            }
        }
        literal.push_str(rest);
        end_text(&mut literal, &mut pieces);
        if pieces.iter().filter(|piece| matches!(piece, Piece::Variable(_))).count() > VARIABLES_MAX {
            return Err(format!("{text:?} has too many variables: write at most {VARIABLES_MAX}"));
        }
        Ok(Self { text: text.to_owned(), pieces })
    }
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
as_text!(Template);

impl FromStr for Variable {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Ok(match (name.as_bytes(), name.strip_prefix("header:")) {
            (b"client", _) => Self::Client,
            (b"common_name", _) => Self::CommonName,
            (b"certificate", _) => Self::Certificate,
            (b"certificate_pem", _) => Self::CertificatePem,
            (b"verified", _) => Self::Verified,
            (b"host", _) => Self::Host,
            (b"scheme", _) => Self::Scheme,
            (b"port", _) => Self::Port,
            (b"method", _) => Self::Method,
            (b"path", _) => Self::Path,
            (b"query", _) => Self::Query,
            (b"uri", _) => Self::Uri,
            (b"rest", _) => Self::Rest,
            (b"request_id", _) => Self::RequestId,
            (&[digit @ b'1'..=b'9'], _) => Self::Capture(usize::from(digit - b'0')),
            (_, Some(header)) if is_token(header) => Self::Header(header.to_ascii_lowercase()),
            _ => {
                return Err(format!(
                    "{{{name}}} is not a variable: write client, common_name, certificate, certificate_pem, verified, host, \
                     scheme, port, method, path, query, uri, rest, 1 to 9, request_id or header:NAME in the braces, or {{{{{name}}}}} for the text itself"
                ));
            }
        })
    }
}

fn begins_with_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
}

/// The word of `{{word}}`, and what follows. `text` begins after the first brace.
fn escaped_word(text: &str) -> Option<(&str, &str)> {
    let (word, after) = text.strip_prefix('{').filter(|word| begins_with_name(word))?.split_once('}')?;
    Some((word, after.strip_prefix('}')?))
}

fn end_text(literal: &mut String, pieces: &mut Vec<Piece>) {
    if !literal.is_empty() {
        pieces.push(Piece::Text(std::mem::take(literal)));
    }
}
