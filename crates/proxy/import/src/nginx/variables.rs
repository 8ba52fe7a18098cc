//! The variables of nginx. Those of `set`, `map` and `geo` become cases, each with a condition and a text. The others become the
//! variables of a template, or the conditions of a route.

use std::rc::Rc;

use super::location::Selector;
use super::{Nginx, Scope};
use crate::addresses::Addresses;
use crate::condition::{Case, Condition, Shape, as_pattern};
use crate::model::{NEW_PATH, Step};
use crate::source::{Directive, strs};
use crate::text::{escape, is_among, literal};

/// The most cases of one text.
const CASES_MAX: usize = 2_000;
/// The most variables that are replaced on the way to one case.
const REPLACED_MAX: usize = 8;
/// The longest text of a case.
const TEXT_BYTES_MAX: usize = 8 << 10;

/// The first case whose condition holds gives the text. The last one always holds.
type Cases = Vec<(Condition, String)>;

/// Splits a text at its first variable: what stands before it, its name, and what follows.
fn split(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_once('$')?;
    if let Some((name, after)) = rest.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
        return Some((before, name, after));
    }
    let length = if rest.starts_with(|first: char| first.is_ascii_digit()) {
        1
    } else {
        rest.find(|sign: char| !sign.is_ascii_alphanumeric() && sign != '_').unwrap_or(rest.len())
    };
    Some((before, &rest[..length], &rest[length..]))
}

/// A condition on the path. A pattern may begin with `(?!…)`, which the proxy's patterns lack.
pub(super) fn path_condition(shape: Shape, text: &str, case: Case) -> Condition {
    if let Some(pattern) = without_last_lookahead(text).filter(|_| shape == Shape::Pattern) {
        return Condition::path(shape, &pattern, case);
    }
    let looks_ahead = text.split_once("(?!").filter(|(start, _)| shape == Shape::Pattern && is_plain_start(start));
    match looks_ahead.and_then(|(start, rest)| Some((start, rest.split_once(')')?))) {
        Some((start, (ahead, rest)))
            if !ahead.contains(['(', '[']) && !ahead.ends_with('\\') && !rest.contains('|') =>
        {
            let excluded = ahead.split('|').map(|ahead| Condition::path(shape, &format!("{start}{ahead}"), case));
            Condition::any(excluded.collect()).negated().and(Condition::path(shape, &format!("{start}{rest}"), case))
        }
        _ => Condition::path(shape, text, case),
    }
}

/// Spells out `(?!ab)` at the end of a pattern, as in `/\.(?!well-known)`: the path ends, or goes on with another sign.
fn without_last_lookahead(pattern: &str) -> Option<String> {
    let (start, rest) = pattern.split_once("(?!")?;
    let (ahead, end) = rest.split_once(')')?;
    let ahead = ahead.replace(r"\/", "/");
    let is_text = ahead.len() < 32 && ahead.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_".contains(&byte));
    let mut signs = ahead.chars().rev();
    let last = format!("(?:$|[^{}])", signs.next()?);
    let others = signs.fold(last, |inner, sign| format!("(?:$|[^{sign}]|{sign}{inner})"));
    (is_text && !start.starts_with('^') && matches!(end, "" | ".*" | ".*$")).then(|| format!("{start}{others}"))
}

/// Whether a pattern is a mere text at the beginning of the path.
fn is_plain_start(pattern: &str) -> bool {
    let is_text = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_".contains(&byte));
    pattern.strip_prefix('^').is_some_and(|text| is_text(&text.replace(r"\.", "")))
}

impl<'a> Nginx<'a, '_> {
    /// The step that `make` gives for each value that the text can have.
    pub(super) fn for_each_value(
        &mut self,
        scope: &Scope<'a>,
        directive: &Directive,
        text: &str,
        make: &mut dyn FnMut(&mut Self, &str) -> Step,
    ) -> Step {
        let cases = self.cases(scope, text, REPLACED_MAX);
        Step::first(directive, cases.into_iter().map(|(when, text)| make(self, &text).when(when)).collect())
    }

    /// The text without the variables that the configuration defines. Beyond the limits, they stay, and so are not understood.
    pub(super) fn cases(&mut self, scope: &Scope<'a>, text: &str, replaced_max: usize) -> Cases {
        let mut rest = text;
        while let Some((_, name, after)) = split(rest).filter(|_| replaced_max > 0 && text.len() < TEXT_BYTES_MAX) {
            let before = &text[..text.len() - rest.len() + rest.find('$').unwrap_or(0)];
            rest = after;
            let Some(values) = self.definition(scope, name, replaced_max - 1) else { continue };
            let mut cases = Cases::new();
            for (when, value) in values {
                // The braces keep the end of the value from running into what follows.
                let value = split_last(&value).map_or(value.clone(), |(start, name)| format!("{start}${{{name}}}"));
                for (inner, text) in self.cases(scope, &format!("{before}{value}{after}"), replaced_max - 1) {
                    cases.push((when.clone().and(inner), text));
                }
                if cases.len() > CASES_MAX || self.model.spend(1).is_err() {
                    return vec![(Condition::always(), text.to_owned())];
                }
            }
            return cases;
        }
        vec![(Condition::always(), text.to_owned())]
    }

    fn definition(&mut self, scope: &Scope<'a>, name: &str, replaced_max: usize) -> Option<Cases> {
        let variable = format!("${name}");
        let defines = |it: &&Directive| it.name() == "set" && it.word(1) == variable;
        let mut cases = Cases::new();
        for directive in scope.0.iter().filter(|block| block.name() != "if").flat_map(|block| &block.block) {
            if self.asking.as_ref().is_some_and(|asking| Rc::ptr_eq(asking, &directive.origin)) {
                break;
            }
            let (set, when) = match directive.block.iter().rfind(defines) {
                Some(set) if directive.name() == "if" => (set, self.comparison(scope, directive, replaced_max).0),
                _ if defines(&directive) => (directive, Condition::always()),
                _ => continue,
            };
            // A value like "${flags}A" builds on the one before.
            let value = set.take().word(2).replace(&format!("${{{name}}}"), "\0");
            let value = if value == variable { "\0".to_owned() } else { value };
            if cases.is_empty() {
                cases.push((Condition::always(), String::new()));
            }
            let before = if value.contains('\0') { &cases[..] } else { &cases[cases.len() - 1..] };
            let new = before.iter().map(|(old, text)| (when.clone().and(old.clone()), value.replace('\0', text)));
            let new = Vec::from_iter(new);
            if directive.name() == "set" {
                cases.clear();
            }
            cases.splice(..0, new);
            if cases.len() > CASES_MAX || cases[0].1.len() > TEXT_BYTES_MAX || self.model.spend(cases.len()).is_err() {
                return None;
            }
        }
        if !cases.is_empty() {
            return Some(cases);
        }
        let is_table = |it: &&Directive| is_among(it.name(), "map geo") && it.words.last() == Some(&variable);
        let table = self.top.block.iter().find(is_table)?.take_all();
        self.model.spend(table.block.len() / 16).ok()?;
        let entries = table.block.iter().filter(|it| !is_among(it.name(), "default hostnames volatile"));
        let mut entries = Vec::from_iter(entries);
        if table.name() == "geo" {
            cases = of_geo(table, entries);
        } else {
            // A text wins over a wildcard, the longer first, and both over a pattern.
            let rank = |key: &str| {
                if key.starts_with(['*', '.']) { (1, !key.len()) } else { (2 * u8::from(key.starts_with('~')), 0) }
            };
            entries.sort_by_key(|entry| rank(entry.name()));
            for entry in entries {
                let key = entry.name();
                let when = match (key.strip_prefix("~*"), key.strip_prefix('~')) {
                    _ if key == "include" => Condition::unknown("the entries of a file that cannot be read"),
                    (Some(pattern), _) => {
                        self.compare(scope, table.word(1), (Shape::Pattern, pattern, Case::Ignored), replaced_max)
                    }
                    (_, Some(pattern)) => {
                        self.compare(scope, table.word(1), (Shape::Pattern, pattern, Case::Matters), replaced_max)
                    }
                    _ => self.compare(scope, table.word(1), (Shape::Exact, key, Case::Ignored), replaced_max),
                };
                // Its groups are not those of the location.
                cases.push((when, entry.word(1).replace("$1", "${map_group}").replace("$2", "${map_group}")));
            }
        }
        cases.push((Condition::always(), table.last("default").map_or("", |it| it.word(1)).to_owned()));
        Some(cases)
    }

    /// The condition of an `if`, and its pattern if that is on the path.
    pub(super) fn condition(&mut self, scope: &Scope<'a>, directive: &Directive) -> (Condition, Option<String>) {
        self.comparison(scope, directive, REPLACED_MAX)
    }

    fn comparison(
        &mut self,
        scope: &Scope<'a>,
        directive: &Directive,
        replaced_max: usize,
    ) -> (Condition, Option<String>) {
        let mut words = strs(directive.from(1));
        if let Some(first) = words.first_mut() {
            *first = first.strip_prefix('(').unwrap_or(first);
        }
        match words.pop() {
            Some(")") | None => {}
            Some(last) => words.push(last.strip_suffix(')').unwrap_or(last)),
        }
        let (mut groups, words) = (None, words.strip_prefix(&[""]).unwrap_or(&words));
        let outer = self.asking.replace(directive.origin.clone());
        let condition = match *words {
            [variable] => {
                let mut is = |text| self.compare(scope, variable, (Shape::Exact, text, Case::Matters), replaced_max);
                let is_empty = is("");
                let is_zero = if variable.starts_with("$http_") { Condition::constant(false) } else { is("0") };
                Condition::any(vec![is_empty, is_zero]).negated()
            }
            [test, _] if is_among(test.trim_start_matches('!'), "-f -d -e -x") => {
                self.model.notes.unsupported(directive, "the proxy serves no static files, so none is taken to exist");
                Condition::constant(test.starts_with('!'))
            }
            [variable, operator, text] if is_among(operator, "= != ~ !~") || operator.ends_with("~*") => {
                let shape = if operator.ends_with('=') { Shape::Exact } else { Shape::Pattern };
                let case = if operator.ends_with('*') { Case::Ignored } else { Case::Matters };
                let is_of_path = is_among(variable, "$uri $request_uri");
                groups = (shape == Shape::Pattern)
                    .then(|| if is_of_path { as_pattern(shape, text, case) } else { String::new() });
                let condition = self.compare(scope, variable, (shape, text, case), replaced_max);
                if operator.starts_with('!') { condition.negated() } else { condition }
            }
            _ => Condition::unknown("this"),
        };
        self.asking = outer;
        (condition, groups)
    }

    fn compare(
        &mut self,
        scope: &Scope<'a>,
        subject: &str,
        with: (Shape, &str, Case),
        replaced_max: usize,
    ) -> Condition {
        if with.0 == Shape::Exact && with.1.contains('$') {
            return Condition::unknown("a comparison of two variables");
        }
        let (mut matching, mut earlier) = (Vec::new(), Vec::new());
        for (when, text) in self.cases(scope, subject, replaced_max) {
            let _ = self.model.spend(1 + earlier.len() / 16); // the caller's next step ends the import
            matching.push(Condition::all(vec![
                compare(&text, with),
                Condition::any(earlier.clone()).negated(),
                when.clone(),
            ]));
            earlier.push(when);
        }
        Condition::any(matching)
    }

    /// The template for a text that has only nginx's own variables. `groups` is the pattern that `$1` refers to.
    pub(super) fn template(&self, text: &str, groups: Option<&str>) -> Result<String, String> {
        let text = text.replace("$is_args$args", "?$args").replace("$is_args$query_string", "?$args");
        let (mut template, mut rest) = (String::new(), &*text);
        while let Some((before, name, after)) = split(rest) {
            template += &literal(before);
            rest = after;
            template += &match (name, groups.and_then(|groups| group_number(groups, name))) {
                (_, Some(number)) => format!("{{{number}}}"),
                ("server_name", _) => {
                    self.names.first().filter(|it| !it.contains('*')).map_or("{host}", |it| it).to_owned()
                }
                (name, _) if name.starts_with("http_") => format!("{{header:{}}}", name[5..].replace('_', "-")),
                (name, _) => own_variable(name).ok_or(format!("the proxy has no variable like ${name}"))?.to_owned(),
            };
        }
        Ok(template + &literal(rest))
    }
}

/// The pattern that `$1` refers to within a location.
pub(super) fn groups_of(scope: &Scope<'_>) -> Option<String> {
    scope.0.iter().rev().find_map(|block| Selector::of(block)?.groups())
}

/// What stands before a variable at the end of a text, and its name.
fn split_last(text: &str) -> Option<(&str, &str)> {
    let (start, last) = text.split_at(text.rfind('$')?);
    split(last).filter(|(_, _, after)| after.is_empty()).map(|(_, name, _)| (start, name))
}

fn own_variable(name: &str) -> Option<&'static str> {
    Some(match name {
        "host" => "{host}",
        "scheme" => "{scheme}",
        "server_port" => "{port}",
        "remote_addr" | "proxy_add_x_forwarded_for" | "proxy_protocol_addr" => "{client}",
        "request_uri" => "{uri}",
        "uri" | "document_uri" => NEW_PATH,
        "args" | "query_string" => "{query}",
        "request_method" => "{method}",
        "request_id" => "{request_id}",
        "ssl_client_escaped_cert" => "{certificate_pem}",
        "ssl_client_verify" => "{verified}",
        _ => return None,
    })
}

fn group_number(pattern: &str, name: &str) -> Option<usize> {
    if let Ok(number) = name.parse() {
        return Some(number);
    }
    let regex =
        pattern.contains(&format!("<{name}>")).then(|| quorate_service_catalog::pattern::compile(pattern).ok())??;
    regex.capture_names().position(|own| own == Some(name))
}

/// The longest prefix wins.
fn of_geo(table: &Directive, mut entries: Vec<&Directive>) -> Cases {
    if !matches!(table.word(1), "$remote_addr") && table.words.len() > 2 {
        return vec![(Condition::UnknownClient("no route can ask for this address".to_owned()), "1".to_owned())];
    }
    entries
        .sort_by_key(|entry| !entry.name().split_once('/').and_then(|(_, bits)| bits.parse().ok()).unwrap_or(128_u8));
    let case = |same: &[&Directive]| {
        let networks = Vec::from_iter(same.iter().map(|entry| entry.name().to_owned()));
        (Condition::from(&networks), same[0].word(1).to_owned())
    };
    entries.chunk_by(|one, other| one.word(1) == other.word(1)).map(case).collect()
}

/// Compares a text, or one of nginx's own variables.
fn compare(subject: &str, (shape, text, case): (Shape, &str, Case)) -> Condition {
    let pattern = as_pattern(shape, text, case);
    let constant = |value: &str| match (shape, case) {
        (Shape::Exact, Case::Matters) => Condition::constant(value == text),
        (Shape::Exact, Case::Ignored) => Condition::constant(value.eq_ignore_ascii_case(text)),
        _ => quorate_service_catalog::pattern::compile(&pattern)
            .map_or_else(Condition::Unknown, |regex| Condition::constant(regex.is_match(value.as_bytes()))),
    };
    let by_tls = |with: &str, without: &str| {
        Condition::any(vec![Condition::Tls.and(constant(with)), Condition::Tls.negated().and(constant(without))])
    };
    // nginx takes a missing header or cookie for an empty one.
    let field = |table, name: &str, condition: Condition| {
        let is_missing = Condition::matching(table, name, ".").negated();
        if text.is_empty() && shape == Shape::Exact {
            is_missing
        } else {
            Condition::any(vec![constant("").and(is_missing), condition])
        }
    };
    let name = match split(subject) {
        None => return constant(subject),
        Some(("", name, "")) => name,
        Some(_) => return Condition::unknown(subject),
    };
    match (name, shape) {
        ("scheme", _) => by_tls("https", "http"),
        ("https", _) => by_tls("on", ""),
        ("ssl_protocol", Shape::Exact) if text.is_empty() => Condition::Tls.negated(),
        ("server_port", Shape::Exact) => text.parse().map_or(Condition::constant(false), Condition::Port),
        ("uri", _) => path_condition(shape, text, case),
        // A pattern that can only match the beginning of the path does not see the query.
        ("request_uri", Shape::Pattern) if text.starts_with("^/") && !text.contains(['?', '$', '=', '%', '&']) => {
            path_condition(shape, text, case)
        }
        ("request_method", Shape::Exact) => Condition::methods(&[text.to_owned()]),
        ("request_method", _) => {
            let methods =
                Vec::from_iter(text.split(['^', '(', '|', ')', '$']).filter(|it| !it.is_empty()).map(str::to_owned));
            let are_words = methods.iter().all(|method| method.bytes().all(|byte| byte.is_ascii_alphabetic()));
            if are_words && !methods.is_empty() {
                Condition::methods(&methods)
            } else {
                Condition::unknown("these methods")
            }
        }
        ("host" | "http_host" | "ssl_preread_server_name", Shape::Exact) if !text.contains(':') => {
            match text.strip_prefix('.') {
                _ if text.is_empty() => Condition::constant(false),
                Some(parent) => Condition::hosts(&[parent.to_owned(), format!("*.{parent}")]),
                None => Condition::hosts(&[text.to_owned()]),
            }
        }
        ("host", _) => {
            Condition::matching("header_patterns", "host", &format!("(?i){}", text.replace('$', r"\.?(?::\d+)?$")))
        }
        ("remote_addr", Shape::Exact) => match Addresses::parse(&[text.to_owned()]) {
            Ok(address) => Condition::From(Rc::new(address)),
            Err(_) => Condition::constant(false),
        },
        _ if name.starts_with("http_") => {
            let header = name[5..].replace('_', "-").to_ascii_lowercase();
            field("header_patterns", &header, Condition::header(&header, shape, text, case))
        }
        _ if name.starts_with("cookie_") => {
            field("cookie_patterns", &name[7..], Condition::matching("cookie_patterns", &name[7..], &pattern))
        }
        (_, Shape::Exact) if name.starts_with("arg_") && !text.is_empty() && escape(text) == text => {
            Condition::query(&name[4..], text)
        }
        _ if is_among(name, "remote_* ssl_client_* geoip*") => {
            Condition::UnknownClient(format!("no route can ask for ${name}"))
        }
        _ => Condition::unknown(&format!("${name} in this way")),
    }
}
