//! Gives regular expressions JavaScript's meaning, where the library would give them Rust's.
//!
//! In JSONata a regular expression is a function from a text to its first match. So each literal is rewritten to such a function,
//! which matches with `regress`. The [replacements](crate::standard) of `$contains`, `$match`, `$replace` and `$split` recognize these
//! functions, and find all matches in one call. As in JavaScript, a text consists of the units of UTF-16.
//!
//! `regress` backtracks, so a pattern can take exponential time, which the limits of the worker end. Where it can, the text's
//! [outline] is searched first, so that `regress` runs only at a position that has a match.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::HashMap;
use std::ops::Range;
use std::rc::Rc;

use jsonata_core::ast::AstNode;
use jsonata_core::functions::string::substitute_capture_groups;
use jsonata_core::value::JValue;
use regress::{Match, Regex};

use crate::dialect::children;
use crate::outline;
use crate::standard::Native;

/// The function that a rewritten literal calls.
pub(crate) const MATCHER: &str = "__matcher";
/// How many compiled patterns a thread keeps.
const COMPILED_MAX: usize = 64;

pub(crate) const NATIVES: [(&str, Native); 7] = [
    ("__is_pattern", |arguments| Ok(JValue::Bool(arguments.first().and_then(literal).is_some()))),
    ("__find", find),
    ("__with_next", with_next),
    ("__contains", contains),
    ("__match", list),
    ("__replace", replace),
    ("__split", split),
];

struct Encoded {
    text: Rc<str>,
    units: Vec<u16>,
    outline: Option<Vec<u8>>,
}

pub(crate) struct Compiled {
    for_units: Regex,
    for_outline: Option<regex::bytes::Regex>,
}

thread_local! {
    static COMPILED: RefCell<HashMap<(String, String), Rc<Compiled>>> = RefCell::default();
    /// Each call of a match's `next` searches the same text, and must not encode all of it again.
    static LAST_TEXT: RefCell<Option<Rc<Encoded>>> = const { RefCell::new(None) };
}

/// Escapes each `/` within the brackets or parentheses of a regular expression, where the library would take it for the end.
/// It also wraps a field that is named like an operator, after which the library would take a division for a regular expression.
pub(crate) fn escape_slashes(expression: &str) -> String {
    let mut escaped = String::new();
    let (mut rest, mut expects_operand) = (expression, true);
    while let Some(first) = rest.chars().next() {
        let is_in_word = |next: char| next.is_alphanumeric() || matches!(next, '_' | '$');
        let length = match first {
            '/' if rest.starts_with("/*") => rest[2..].find("*/").map_or(rest.len(), |at| at + 4),
            '/' if expects_operand => {
                rest = copy_literal(rest, &mut escaped);
                expects_operand = false;
                continue;
            }
            '`' => rest[1..].find('`').map_or(rest.len(), |at| at + 2),
            '\'' | '"' => string_length(rest, first),
            _ if is_in_word(first) => rest.find(|next| !is_in_word(next)).unwrap_or(rest.len()),
            _ => first.len_utf8(),
        };
        let (token, after) = rest.split_at(length);
        let is_operator = matches!(token, "and" | "or" | "in");
        let is_field = is_operator && escaped.ends_with('.') && after.trim_start().starts_with('/');
        if !first.is_whitespace() && !token.starts_with("/*") {
            expects_operand = "([{,;:=<>+-&?".contains(first) || is_operator && !is_field;
        }
        escaped.extend(if is_field { ["(`", token, "`)"] } else { ["", token, ""] });
        rest = after;
    }
    escaped
}

fn string_length(text: &str, quote: char) -> usize {
    let mut characters = text.char_indices().skip(1);
    while let Some((at, character)) = characters.next() {
        if character == quote {
            return at + 1;
        }
        if character == '\\' {
            characters.next();
        }
    }
    text.len()
}

/// Copies the literal at the start of `text` without its flags, and returns what follows.
fn copy_literal<'t>(text: &'t str, escaped: &mut String) -> &'t str {
    let (mut copy, mut characters) = (String::from('/'), text[1..].chars());
    let (mut is_in_class, mut depth) = (false, 0_usize);
    while let Some(character) = characters.next() {
        match character {
            '/' if !is_in_class && depth == 0 => {
                escaped.extend([&copy, "/"]);
                return characters.as_str();
            }
            '/' => copy.push('\\'),
            '[' | ']' => is_in_class = character == '[',
            '(' if !is_in_class => depth += 1,
            ')' if !is_in_class => depth = depth.saturating_sub(1),
            _ => {}
        }
        copy.push(character);
        if character == '\\' {
            copy.extend(characters.next());
        }
    }
    escaped.push_str(text); // the parser says what is wrong with it
    ""
}

/// Turns literals into functions. One that JavaScript lacks can be only in a stored definition, and keeps the library's meaning.
pub(crate) fn rewrite(tree: &mut AstNode) {
    let mut open = vec![tree];
    while let Some(node) = open.pop() {
        if matches!(node, AstNode::Regex { pattern, flags } if compile(pattern, flags).is_ok()) {
            let params = vec!["text".to_owned(), "from".to_owned()];
            let mut args = vec![node.clone()];
            args.extend(params.iter().cloned().map(AstNode::Variable));
            let body = Box::new(AstNode::Function { name: MATCHER.into(), args, is_builtin: true });
            *node = AstNode::Lambda { params, body, signature: None, thunk: false };
        } else {
            let (same, inner) = children(node);
            open.extend(same.into_iter().chain(inner));
        }
    }
}

/// The pattern and the flags of a function that [`rewrite`] has made.
fn literal(function: &JValue) -> Option<(&str, &str)> {
    let JValue::Lambda(lambda) = function else { return None };
    let AstNode::Function { name, args, .. } = &lambda.body else { return None };
    match args.first() {
        Some(AstNode::Regex { pattern, flags }) if name == MATCHER => Some((pattern, flags)),
        _ => None,
    }
}

/// The error is the reason.
pub(crate) fn compile(pattern: &str, flags: &str) -> Result<Rc<Compiled>, String> {
    let key = (pattern.to_owned(), flags.to_owned());
    if let Some(known) = COMPILED.with_borrow(|compiled| compiled.get(&key).cloned()) {
        return Ok(known);
    }
    let invalid = |why: &str| format!("The regular expression /{pattern}/{flags} is not valid: {why}");
    if pattern.is_empty() {
        return Err(invalid("it is empty"));
    }
    if !matches!(flags, "" | "i" | "m" | "im" | "mi") {
        return Err(invalid("JSONata has only the flags i and m"));
    }
    let for_units = backtracking(pattern, flags).map_err(|error| invalid(&error.text))?;
    let regex = Rc::new(Compiled { for_units, for_outline: outline::compile(pattern, flags) });
    COMPILED.with_borrow_mut(|compiled| {
        if compiled.len() == COMPILED_MAX {
            compiled.clear();
        }
        compiled.insert(key, Rc::clone(&regex));
    });
    Ok(regex)
}

/// Compiles the units of UTF-16, as JavaScript does.
pub(crate) fn backtracking(pattern: &str, flags: &str) -> Result<Regex, regress::Error> {
    Regex::from_unicode(pattern.encode_utf16().map(u32::from), flags)
}

/// A regular expression, and the text in which it searches.
struct Search {
    regex: Rc<Compiled>,
    within: Rc<Encoded>,
}

impl Search {
    fn new(text: &Rc<str>, pattern: &str, flags: &str) -> Result<Self, String> {
        let within = LAST_TEXT.with_borrow_mut(|last| {
            last.take_if(|known| !Rc::ptr_eq(&known.text, text));
            Rc::clone(last.get_or_insert_with(|| {
                let units: Vec<u16> = text.encode_utf16().collect();
                Rc::new(Encoded { text: Rc::clone(text), outline: outline::of(&units), units })
            }))
        });
        Ok(Self { regex: compile(pattern, flags)?, within })
    }

    /// From the arguments of a standard function. `None` if the text is `undefined`.
    fn of(arguments: &[JValue]) -> Result<Option<Self>, String> {
        match (arguments.first(), arguments.get(1).and_then(literal)) {
            (Some(JValue::String(text)), Some((pattern, flags))) => Self::new(text, pattern, flags).map(Some),
            _ => Ok(None),
        }
    }

    fn first(&self, from: usize) -> Option<Match> {
        let start = match (&self.regex.for_outline, &self.within.outline) {
            _ if from > self.units().len() => return None,
            (Some(linear), Some(outline)) => linear.find_at(outline, from)?.start(),
            _ => from,
        };
        self.regex.for_units.find_from_ucs2(self.units(), start).next()
    }

    fn units(&self) -> &[u16] {
        &self.within.units
    }

    /// The match after one that ended at `end`.
    fn next(&self, end: usize) -> Result<Option<Match>, String> {
        match self.first(end) {
            _ if end >= self.units().len() => Ok(None),
            Some(found) if found.range.is_empty() => Err("D1004: Regular expression matches zero length string".into()),
            found => Ok(found),
        }
    }

    /// Visits the first `limit` matches. Like JSONata, it looks for one more, which may fail.
    fn each(&self, limit: f64, mut visit: impl FnMut(&Match) -> Result<(), String>) -> Result<(), String> {
        let (mut current, mut count) = (self.first(0), 0.0);
        while let Some(found) = current.filter(|_| count < limit) {
            visit(&found)?;
            current = self.next(found.end())?;
            count += 1.0;
        }
        Ok(())
    }

    fn text(&self, range: Range<usize>) -> String {
        String::from_utf16_lossy(&self.units()[range])
    }

    /// A match as an object, with these positions.
    fn describe(&self, found: &Match, positions: &[(&str, usize)]) -> JValue {
        let group =
            |range: &Option<Range<usize>>| range.clone().map_or(JValue::Undefined, |range| self.text(range).into());
        let mut fields = vec![("match", self.text(found.range()).into())];
        fields.extend(positions.iter().map(|(name, at)| (*name, JValue::Number(*at as f64))));
        fields.push(("groups", JValue::array(found.captures.iter().map(group).collect())));
        JValue::object(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
    }
}

/// The third argument. `code` is that of the error for a negative one.
fn limit(arguments: &[JValue], code: &str) -> Result<f64, String> {
    match arguments.get(2).and_then(JValue::as_f64) {
        Some(limit) if limit < 0.0 => Err(format!("{code}: The limit must not be negative")),
        limit => Ok(limit.unwrap_or(f64::INFINITY)),
    }
}

/// What a literal returns when it is called, without `next`.
fn find(arguments: &[JValue]) -> Result<JValue, String> {
    let [JValue::Regex { pattern, flags }, text, from, is_next] = arguments else { return Ok(JValue::Undefined) };
    let text = match text {
        JValue::String(text) => Rc::clone(text),
        JValue::Undefined => return Ok(JValue::Undefined), // JavaScript would search the word "undefined"
        other => as_in_javascript(other).into(),
    };
    let search = Search::new(&text, pattern, flags)?;
    let from = from.as_f64().unwrap_or(0.0) as usize;
    let found = if is_next.is_undefined() { search.first(from) } else { search.next(from)? };
    Ok(found
        .map_or(JValue::Undefined, |found| search.describe(&found, &[("start", found.start()), ("end", found.end())])))
}

/// JavaScript turns whatever it is asked to search into a text.
fn as_in_javascript(value: &JValue) -> String {
    match value {
        JValue::String(text) => text.to_string(),
        JValue::Array(items) => {
            let item = |item: &JValue| {
                if item.is_null() || item.is_undefined() { String::new() } else { as_in_javascript(item) }
            };
            items.iter().map(item).collect::<Vec<_>>().join(",")
        }
        JValue::Object(_) => "[object Object]".into(),
        other => other.to_string(),
    }
}

fn with_next(arguments: &[JValue]) -> Result<JValue, String> {
    let [found, next] = arguments else { return Err("takes a match and a function".into()) };
    let mut found = found.clone();
    if let Some(fields) = found.as_object_mut() {
        fields.insert("next".into(), next.clone());
    }
    Ok(found)
}

fn contains(arguments: &[JValue]) -> Result<JValue, String> {
    Ok(Search::of(arguments)?.map_or(JValue::Undefined, |search| JValue::Bool(search.first(0).is_some())))
}

fn list(arguments: &[JValue]) -> Result<JValue, String> {
    let Some(search) = Search::of(arguments)? else { return Ok(JValue::Undefined) };
    let mut matches = Vec::new();
    search.each(limit(arguments, "D3040")?, |found| {
        matches.push(search.describe(found, &[("index", found.start())]));
        Ok(())
    })?;
    Ok(JValue::sequence(matches))
}

fn replace(arguments: &[JValue]) -> Result<JValue, String> {
    let Some(search) = Search::of(arguments)? else { return Ok(JValue::Undefined) };
    let template = arguments.get(3).and_then(JValue::as_str).unwrap_or_default();
    let (mut units, mut position) = (Vec::new(), 0);
    search.each(limit(arguments, "D3011")?, |found| {
        let group = |index: usize| Ok::<_, String>(found.group(index + 1).map(|range| Cow::Owned(search.text(range))));
        let mut new = String::new();
        substitute_capture_groups(&mut new, template, &search.text(found.range()), found.captures.len(), group)?;
        units.extend_from_slice(&search.units()[position..found.start()]);
        units.extend(new.encode_utf16());
        position = found.end();
        Ok(())
    })?;
    units.extend_from_slice(&search.units()[position..]);
    Ok(String::from_utf16_lossy(&units).into())
}

fn split(arguments: &[JValue]) -> Result<JValue, String> {
    let Some(search) = Search::of(arguments)? else { return Ok(JValue::Undefined) };
    let limit = limit(arguments, "D3020")?;
    let (mut parts, mut position) = (Vec::new(), 0);
    search.each(limit, |found| {
        parts.push(search.text(position..found.start()).into());
        position = found.end();
        Ok(())
    })?;
    if (parts.len() as f64) < limit {
        parts.push(search.text(position..search.units().len()).into());
    }
    Ok(JValue::array(parts))
}
