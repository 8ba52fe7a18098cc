//! A position in the text of a path or an intrinsic call, for parsers that descend recursively to a limited depth.

use alloc::format;
use alloc::string::String;

/// How deeply filters, parentheses and calls may lie within each other.
const NESTING_MAX: usize = 32;

pub(super) struct Cursor<'a> {
    pub rest: &'a str,
    depth: usize,
}

impl<'a> Cursor<'a> {
    /// Parses all of a text. The error is the reason.
    pub fn whole<T>(text: &'a str, parse: impl FnOnce(&mut Self) -> Result<T, String>) -> Result<T, String> {
        let mut cursor = Self { rest: text, depth: 0 };
        let parsed = parse(&mut cursor)?;
        cursor.skip_spaces();
        if cursor.rest.is_empty() { Ok(parsed) } else { Err(cursor.expected("the end")) }
    }

    pub fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Result<T, String>) -> Result<T, String> {
        if self.depth == NESTING_MAX {
            return Err(format!("it is nested more than {NESTING_MAX} levels deep"));
        }
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    /// What has been read since `rest` was `start`.
    pub fn since(&self, start: &'a str) -> &'a str {
        &start[..start.len() - self.rest.len()]
    }

    pub fn take(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// Takes a token that may follow spaces.
    pub fn token(&mut self, token: &str) -> bool {
        self.skip_spaces();
        self.take(token)
    }

    pub fn require(&mut self, token: &str) -> Result<(), String> {
        if self.token(token) { Ok(()) } else { Err(self.expected(&format!("'{token}'"))) }
    }

    pub fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.find(|next| !belongs(next)).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    pub fn skip_spaces(&mut self) {
        self.rest = self.rest.trim_start();
    }

    pub fn character(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.rest = &self.rest[character.len_utf8()..];
        Some(character)
    }

    /// Takes a string of JSONPath in either kind of quotes, if one follows.
    pub fn quoted(&mut self) -> Result<Option<String>, String> {
        self.skip_spaces();
        let Some(quote) = self.rest.chars().next().filter(|first| matches!(first, '\'' | '"')) else { return Ok(None) };
        self.character();
        let mut text = String::new();
        loop {
            let character = match self.character() {
                Some(character) if character == quote => return Ok(Some(text)),
                // Before any other character, a backslash stands for itself.
                Some('\\') if self.rest.starts_with([quote, '\\', 'b', 'f', 'n', 'r', 't', 'u']) => self.escaped(),
                other => other,
            };
            text.push(character.ok_or_else(|| self.expected("the rest of a string"))?);
        }
    }

    fn escaped(&mut self) -> Option<char> {
        Some(match self.character()? {
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'u' => {
                let (digits, rest) = self.rest.split_at_checked(4)?;
                self.rest = rest;
                char::from_u32(u32::from_str_radix(digits, 16).ok()?)?
            }
            other => other,
        })
    }

    /// Takes a number, `true`, `false` or `null`.
    pub fn scalar(&mut self) -> Result<serde_json::Value, String> {
        let expected = self.expected("a value");
        let word = self.take_while(|next| next.is_ascii_alphanumeric() || matches!(next, '-' | '+' | '.'));
        crate::json::parse(word).map_err(|_| expected)
    }

    pub fn expected(&self, what: &str) -> String {
        match self.rest {
            "" => format!("expected {what} at the end"),
            rest => format!("expected {what} at '{}'", rest.chars().take(20).collect::<String>()),
        }
    }
}
