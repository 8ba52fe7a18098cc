//! What a step asks about a request.

use std::rc::Rc;

use quorate_service_catalog::pattern;
use regex::bytes::Regex;

use crate::addresses::Addresses;
use crate::text::escape;

/// A formula over a request and its connection.
#[derive(Clone, Debug)]
pub(crate) enum Condition {
    All(Rc<[Condition]>),
    Any(Rc<[Condition]>),
    Not(Rc<Condition>),
    Test(Test),
    From(Rc<Addresses>),
    Tls,
    Port(u16),
    /// The path was rewritten in this round of nginx's search for a location.
    Rewritten,
    /// It was rewritten at all.
    Internal,
    /// The proxy cannot ask this, for the given reason.
    Unknown(String),
    /// The same, and it is about who the client is. So whatever depends on it is a guard.
    UnknownClient(String),
}

/// What a route can ask.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Test {
    /// A key of a route, `host` or `methods`, with its list.
    Among(&'static str, Vec<String>),
    Path(PathTest),
    /// A table of a route, such as `headers` or `query`, with a name and a value.
    Field(&'static str, String, String),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Shape {
    Exact,
    Prefix,
    Suffix,
    Pattern,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Case {
    Matters,
    Ignored,
}

impl Case {
    /// What a pattern begins with.
    pub(crate) fn flag(self) -> &'static str {
        if self == Self::Ignored { "(?i)" } else { "" }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct PathTest {
    pub(crate) shape: Shape,
    pub(crate) text: String,
    pub(crate) case: Case,
    /// What each matching path begins with.
    pub(crate) lead: String,
    regex: Option<Rc<Regex>>,
}

impl Condition {
    pub(crate) fn constant(holds: bool) -> Self {
        if holds { Self::all(Vec::new()) } else { Self::any(Vec::new()) }
    }

    pub(crate) fn always() -> Self {
        Self::constant(true)
    }

    pub(crate) fn all(parts: Vec<Self>) -> Self {
        Self::All(parts.into())
    }

    pub(crate) fn any(parts: Vec<Self>) -> Self {
        Self::Any(parts.into())
    }

    pub(crate) fn and(self, other: Self) -> Self {
        Self::all(vec![self, other])
    }

    pub(crate) fn negated(self) -> Self {
        Self::Not(Rc::new(self))
    }

    pub(crate) fn unknown(what: &str) -> Self {
        Self::Unknown(format!("no route can ask for {what}"))
    }

    pub(crate) fn from(networks: &[String]) -> Self {
        Addresses::parse(networks).map_or_else(Self::UnknownClient, |set| Self::From(Rc::new(set)))
    }

    /// The addresses for which it holds, if it asks for nothing else.
    pub(crate) fn networks(&self) -> Option<Addresses> {
        match self {
            Self::From(set) => Some((**set).clone()),
            Self::Not(inner) => Some(inner.networks()?.others()),
            Self::Any(parts) => {
                parts.iter().try_fold(Addresses::default(), |set, part| Some(set.or(&part.networks()?)))
            }
            Self::All(parts) => {
                parts.iter().try_fold(Addresses::all(), |set, part| Some(set.without(&part.networks()?.others())))
            }
            _ => None,
        }
    }

    pub(crate) fn hosts(hosts: &[String]) -> Self {
        match hosts.iter().find(|host| !is_host(host)) {
            Some(host) => Self::unknown(&format!("the host {host}")),
            None => Self::Test(Test::Among("host", hosts.iter().map(|host| host.to_ascii_lowercase()).collect())),
        }
    }

    pub(crate) fn methods(methods: &[String]) -> Self {
        Self::Test(Test::Among("methods", methods.iter().map(|method| method.to_ascii_uppercase()).collect()))
    }

    pub(crate) fn path(shape: Shape, text: &str, case: Case) -> Self {
        PathTest::new(shape, text, case).map_or_else(Self::Unknown, |test| Self::Test(Test::Path(test)))
    }

    pub(crate) fn header(name: &str, shape: Shape, text: &str, case: Case) -> Self {
        let name = name.to_ascii_lowercase();
        if shape == Shape::Exact && case == Case::Matters {
            return Self::Test(Test::Field("headers", name, text.to_owned()));
        }
        Self::matching("header_patterns", &name, &as_pattern(shape, text, case))
    }

    /// A header or a cookie, by the name of its `table`, that matches a pattern.
    pub(crate) fn matching(table: &'static str, name: &str, text: &str) -> Self {
        match pattern::compile(text) {
            Ok(_) => Self::Test(Test::Field(table, name.to_owned(), text.to_owned())),
            Err(why) => Self::Unknown(why),
        }
    }

    pub(crate) fn query(name: &str, value: &str) -> Self {
        Self::Test(Test::Field("query", name.to_owned(), value.to_owned()))
    }
}

impl PartialEq for PathTest {
    fn eq(&self, other: &Self) -> bool {
        (self.shape, &self.text, self.case) == (other.shape, &other.text, other.case)
    }
}

impl PathTest {
    pub(crate) fn new(shape: Shape, text: &str, case: Case) -> Result<Self, String> {
        if shape != Shape::Pattern {
            return Ok(Self::plain(shape, text, case));
        }
        let (text, case) = text.strip_prefix("(?i)").map_or((text, case), |text| (text, Case::Ignored));
        let text = text.replace(r"\/", "/");
        let (lead, rest) = split_lead(&text);
        if let Some(shape) = plain_shape(&text, rest) {
            return Ok(Self::plain(shape, &lead, case));
        }
        let regex = Some(Rc::new(pattern::compile(&as_pattern(shape, &text, case))?));
        Ok(Self { shape, text, case, lead, regex })
    }

    pub(crate) fn plain(shape: Shape, text: &str, case: Case) -> Self {
        let lead = if shape == Shape::Suffix { "" } else { text };
        Self { shape, text: text.to_owned(), case, lead: lead.to_owned(), regex: None }
    }

    pub(crate) fn pattern(&self) -> String {
        as_pattern(self.shape, &self.text, self.case)
    }

    pub(crate) fn matches(&self, path: &str) -> bool {
        let (path, text) = (fold(path, self.case), fold(&self.text, self.case));
        match (&self.regex, self.shape) {
            (Some(regex), _) => regex.is_match(path.as_bytes()),
            (None, Shape::Exact) => path == text,
            (None, Shape::Suffix) => path.ends_with(&*text),
            (None, _) => path.starts_with(&*text),
        }
    }

    /// Whether `other` surely matches each path that this matches.
    pub(crate) fn implies(&self, other: &Self) -> bool {
        let keeps_case = self.case == Case::Matters || other.case == Case::Ignored;
        match (self.shape, other.shape) {
            (_, Shape::Prefix) if matches!(&*other.text, "" | "/") => true,
            (Shape::Exact, _) | (Shape::Suffix, Shape::Suffix) => keeps_case && other.matches(&self.text),
            (_, Shape::Prefix) => keeps_case && other.matches(&self.lead),
            _ => self == other,
        }
    }

    /// Whether surely no path matches both.
    pub(crate) fn excludes(&self, other: &Self) -> bool {
        let case = if self.case == other.case { self.case } else { Case::Ignored };
        let misses =
            |exact: &Self, test: &Self| exact.shape == Shape::Exact && test.case == case && !test.matches(&exact.text);
        let (own, others) = (fold(&self.lead, case), fold(&other.lead, case));
        let ends_differ = (self.shape, other.shape) == (Shape::Suffix, Shape::Suffix)
            && self.text.bytes().rev().zip(other.text.bytes().rev()).any(|(a, b)| !a.eq_ignore_ascii_case(&b));
        misses(self, other)
            || misses(other, self)
            || ends_differ
            || own.bytes().zip(others.bytes()).any(|(a, b)| a != b)
    }
}

fn fold(text: &str, case: Case) -> std::borrow::Cow<'_, str> {
    if case == Case::Ignored { text.to_ascii_lowercase().into() } else { text.into() }
}

pub(crate) fn as_pattern(shape: Shape, text: &str, case: Case) -> String {
    let flag = case.flag();
    match shape {
        Shape::Exact => format!("{flag}^{}$", escape(text)),
        Shape::Prefix => format!("{flag}^{}", escape(text)),
        Shape::Suffix => format!("{flag}{}$", escape(text)),
        Shape::Pattern => format!("{flag}{text}"),
    }
}

/// The shape of a pattern that is a text, followed by `rest`. As a prefix, its only group is all that follows the text.
fn plain_shape(pattern: &str, rest: &str) -> Option<Shape> {
    match rest {
        "$" if pattern.starts_with('^') => Some(Shape::Exact),
        "" | ".*" | ".*$" | "(.*)" | "(.*)$" => Some(Shape::Prefix),
        _ => None,
    }
}

/// The text with which each match of an anchored pattern begins, and the rest of the pattern.
fn split_lead(pattern: &str) -> (String, &str) {
    let anchored = pattern.strip_prefix('^').or(["/", "/(.*)", "/(.*)$"].contains(&pattern).then_some(pattern));
    let Some(mut rest) = anchored.filter(|_| !has_alternatives(pattern)) else { return (String::new(), pattern) };
    let mut lead = String::new();
    loop {
        let (sign, length) = match rest.as_bytes() {
            [b'\\', sign, ..] if b".-+".contains(sign) => (*sign, 2),
            [sign, ..] if sign.is_ascii_alphanumeric() || b"/-_~@=,:".contains(sign) => (*sign, 1),
            _ => break,
        };
        if rest[length..].starts_with(['?', '*', '{']) {
            break;
        }
        lead.push(char::from(sign));
        rest = &rest[length..];
    }
    (lead, rest)
}

/// Whether a `|` may stand outside of all groups.
fn has_alternatives(pattern: &str) -> bool {
    let (mut depth, mut is_in_class, mut bytes) = (0, false, pattern.bytes());
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => drop(bytes.next()),
            b'[' | b']' => is_in_class = byte == b'[',
            b'(' if !is_in_class => depth += 1,
            b')' if !is_in_class => depth -= 1,
            b'|' if depth <= 0 => return true,
            _ => {}
        }
    }
    false
}

/// Whether a site or a route can have this host.
pub(crate) fn is_host(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..64).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    text != "_" && text.len() < 254 && text.strip_prefix("*.").unwrap_or(text).split('.').all(is_label)
}

/// Whether the entries of a list, which may be wildcards, stand for all that `entry` stands for.
pub(crate) fn covers(list: &[String], entry: &str) -> bool {
    list.iter().any(|known| known.strip_prefix('*').map_or(known == entry, |end| entry.ends_with(end)))
}
