//! Keeps a connection's values out of histories. Servers repeat keys in their errors, and some repeat the whole request.
//!
//! This guards against accidents. An author who may use a connection can ask its server for whatever the credentials allow.

use std::cmp::Reverse;

use quorate_sigv4::encode;
use quorate_states_language::json;
use serde_json::Value;

const LEFT_OUT: &str = "(left out)";
/// Shorter values stay, because they also occur by chance. A result must stay usable, and a cause only readable.
const IN_RESULT_BYTES_MIN: usize = 8;
const IN_CAUSE_BYTES_MIN: usize = 4;

/// Each secret in each spelling, the longest first.
#[derive(Clone, Default)]
pub(super) struct Secrets(Vec<String>);

impl Secrets {
    pub fn add(&mut self, secret: &str) {
        let quoted = json::text(&secret.into());
        let escaped = &quoted[1..quoted.len() - 1];
        let without_scheme = secret.split_once(' ').map_or(secret, |(_, rest)| rest);
        for spelling in [secret, without_scheme, escaped, &escaped.replace('/', "\\/"), &encode(secret.as_bytes())] {
            if !self.0.iter().any(|known| known == spelling) {
                self.0.push(spelling.to_owned());
            }
        }
        self.0.sort_by_key(|spelling| Reverse(spelling.len()));
    }

    pub fn remove_from_cause(&self, cause: &mut String) {
        self.remove(cause, IN_CAUSE_BYTES_MIN);
    }

    pub fn remove_from_result(&self, result: &mut Value) {
        match result {
            _ if self.0.is_empty() => {}
            Value::String(text) => self.remove(text, IN_RESULT_BYTES_MIN),
            Value::Array(items) => items.iter_mut().for_each(|item| self.remove_from_result(item)),
            Value::Object(members) => {
                for (mut name, mut member) in std::mem::take(members) {
                    self.remove(&mut name, IN_RESULT_BYTES_MIN);
                    self.remove_from_result(&mut member);
                    members.insert(name, member);
                }
            }
            _ => {}
        }
    }

    fn remove(&self, text: &mut String, bytes_min: usize) {
        for secret in self.0.iter().filter(|secret| secret.len() >= bytes_min) {
            if text.contains(secret) {
                *text = text.replace(secret, LEFT_OUT);
            }
        }
    }
}
