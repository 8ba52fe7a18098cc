//! What is known of the requests of one route: the tests that they pass, and those of the routes before it, which they fail.

use std::collections::BTreeSet;

use crate::condition::{Case, PathTest, Shape, Test, covers};
use crate::text::{self, Pairs, escape, quote};

/// What `{1}` to `{9}` stand for.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) enum Groups {
    #[default]
    None,
    /// `{1}` is what follows this prefix.
    After(String),
    Of(PathTest),
}

#[derive(Clone, Default)]
pub(crate) struct Facts {
    /// The hosts of the site, if it has any.
    pub(crate) hosts: Vec<String>,
    pub(crate) passed: Vec<Test>,
    /// The failed tests on paths and fields.
    pub(crate) failed: Vec<Test>,
    /// The hosts and methods of the other failed tests, each after its key. A frontend may have hundreds.
    pub(crate) excluded: BTreeSet<String>,
}

impl Facts {
    /// Whether the requests pass a test, if that follows.
    pub(crate) fn decide(&self, test: &Test) -> Option<bool> {
        match test {
            Test::Among(key, list) => {
                let is_left = |entry: &&String| !self.excludes(key, entry);
                let known = self.list(key);
                if !known.is_empty() && known.iter().filter(is_left).all(|entry| covers(list, entry)) {
                    return Some(true);
                }
                (!both(&known, list).iter().any(|entry| is_left(&entry))).then_some(false)
            }
            Test::Path(test) => {
                let root = PathTest::plain(Shape::Prefix, "/", Case::Matters);
                let mut passed = paths(&self.passed).chain([&root]);
                let decided = passed.find(|known| known.implies(test) || known.excludes(test));
                let failed = || paths(&self.failed).any(|known| test.implies(known)).then_some(false);
                decided.map(|known| known.implies(test)).or_else(failed)
            }
            Test::Field(..) if self.passed.contains(test) => Some(true),
            Test::Field(..) => self.failed.contains(test).then_some(false),
        }
    }

    pub(crate) fn with(&self, test: &Test) -> Self {
        let mut facts = self.clone();
        facts.passed.push(test.clone());
        facts
    }

    pub(crate) fn fail(&mut self, test: Test) {
        match test {
            Test::Among(key, list) => self.excluded.extend(list.iter().map(|entry| format!("{key} {entry}"))),
            other => self.failed.push(other),
        }
    }

    /// Whether a failed test has this host or method, or a wildcard for it.
    fn excludes(&self, key: &str, entry: &str) -> bool {
        let mut wildcards = entry.match_indices('.').map(|(at, _)| [key, " *", &entry[at..]].concat());
        self.excluded.contains(&[key, " ", entry].concat()) || wildcards.any(|it| self.excluded.contains(&it))
    }

    /// The hosts or methods that the requests can have. Empty stands for all.
    fn list(&self, key: &str) -> Vec<String> {
        let of_site = if key == "host" { self.hosts.clone() } else { Vec::new() };
        lists(&self.passed, key).fold(of_site, |known, list| both(&known, list))
    }

    /// The tests on the path that no other one implies.
    pub(crate) fn narrowest(&self) -> Vec<&PathTest> {
        let mut narrowest = Vec::<&PathTest>::new();
        for test in paths(&self.passed) {
            narrowest.retain(|known| !test.implies(known));
            narrowest.push(test);
        }
        narrowest.sort_by_key(|test| test.shape as u8);
        narrowest
    }

    /// The conditions of a route for these requests, or `None` if no route can have them all. With `path` and [`Groups::After`], the
    /// rules have to write `{rest}` for `/{1}`, which `may_use_rest` allows.
    pub(crate) fn conditions(&self, groups: &Groups, may_use_rest: bool) -> Option<Pairs> {
        let mut pairs = Pairs::new();
        if lists(&self.passed, "host").next().is_some() {
            text::set(&mut pairs, "host", &text::one_or_list(&self.list("host")));
        }
        if lists(&self.passed, "methods").next().is_some() {
            text::set(&mut pairs, "methods", &text::list(&self.list("methods")));
        }
        let (path, pattern) = self.of_path(groups, may_use_rest)?;
        pairs.extend(path.map(|path| ("path".to_owned(), quote(path))));
        pairs.extend(pattern.map(|pattern| ("pattern".to_owned(), quote(&pattern))));
        for test in &self.passed {
            let Test::Field(table, name, value) = test else { continue };
            let key = format!("{table}.{}", text::key(name));
            if text::get(&pairs, &key).is_some() {
                return None;
            }
            pairs.push((key, quote(value)));
        }
        Some(pairs)
    }

    /// The route's `path` and `pattern`.
    fn of_path(&self, groups: &Groups, may_use_rest: bool) -> Option<(Option<&str>, Option<String>)> {
        let fits_path = |prefix: &PathTest| match groups {
            Groups::After(start) => may_use_rest && *start == prefix.text,
            _ => true,
        };
        let grouped = |test: &PathTest, end: &str| {
            let Groups::After(start) = groups else {
                return Some(format!("{}^{}{end}", test.case.flag(), escape(&test.text)));
            };
            let (head, tail) = test.text.split_at_checked(start.len())?;
            let (end, anchor) = end.strip_suffix('$').map_or((".*", ""), |end| (end, "$"));
            Some(format!("{}^{}({}{end}){anchor}", test.case.flag(), escape(head), escape(tail)))
        };
        match (&self.narrowest()[..], groups) {
            ([], Groups::None) => Some((None, None)),
            ([], Groups::After(start)) => Some((None, Some(format!("^{}(.*)", escape(start))))),
            ([test], Groups::Of(own)) if *test == own => Some((None, Some(test.pattern()))),
            ([prefix, test], Groups::Of(own)) if *test == own => {
                Some((Some(self.as_segments(prefix, Some(test))?), Some(test.pattern())))
            }
            (_, Groups::Of(_)) => None,
            ([test], _) if test.shape == Shape::Exact => Some((None, Some(grouped(test, "$")?))),
            ([test], _) if test.shape == Shape::Prefix => {
                match self.as_segments(test, None).filter(|_| fits_path(test)) {
                    Some(path) => Some((Some(path), None)),
                    None => Some((None, Some(grouped(test, "")?))),
                }
            }
            ([test], Groups::None) => Some((None, Some(test.pattern()))),
            ([prefix, test], _) if prefix.shape == Shape::Prefix && test.shape != Shape::Prefix => {
                if let Some(path) = self.as_segments(prefix, Some(test)).filter(|_| fits_path(prefix)) {
                    return Some((Some(path), Some(test.pattern())));
                }
                let first =
                    test.text.chars().next().filter(|_| test.shape == Shape::Suffix && test.case == prefix.case)?;
                // The suffix must not be able to begin within the prefix.
                let end = (!first.is_alphabetic() && !prefix.text.contains(first)).then(|| escape(&test.text))?;
                Some((None, Some(grouped(prefix, &format!(".*{end}$"))?)))
            }
            _ => None,
        }
    }

    /// A prefix like `/api/` as the `path` `/api`, if the path `/api` itself cannot come to this route.
    fn as_segments<'a>(&self, prefix: &'a PathTest, beside: Option<&PathTest>) -> Option<&'a str> {
        let path =
            prefix.text.strip_suffix('/').filter(|_| (prefix.shape, prefix.case) == (Shape::Prefix, Case::Matters))?;
        let is_plain = path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_.~".contains(&byte));
        let is_gone = paths(&self.failed).any(|test| test.matches(path)) || beside.is_some_and(|it| !it.matches(path));
        (is_plain && is_gone && path.starts_with('/') && !path.ends_with('/')).then_some(path)
    }
}

fn lists<'a>(tests: &'a [Test], wanted: &'a str) -> impl Iterator<Item = &'a Vec<String>> {
    tests.iter().filter_map(move |test| match test {
        Test::Among(key, list) if *key == wanted => Some(list),
        _ => None,
    })
}

fn paths(tests: &[Test]) -> impl Iterator<Item = &PathTest> {
    tests.iter().filter_map(|test| if let Test::Path(test) = test { Some(test) } else { None })
}

/// What is in `list`, and in `known` unless that is empty.
fn both(known: &[String], list: &[String]) -> Vec<String> {
    let mut both = Vec::from_iter(list.iter().filter(|entry| known.is_empty() || covers(known, entry)).cloned());
    let narrower = Vec::from_iter(known.iter().filter(|entry| covers(list, entry) && !covers(&both, entry)).cloned());
    both.extend(narrower);
    both
}
