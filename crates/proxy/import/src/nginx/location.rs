//! The way of a request through a server: its `rewrite`, `return` and `if`, the search for a location, and the same there.
//!
//! The search takes an exact location, then the longest prefix if it has `^~`, then the first pattern, then the longest prefix.
//! The patterns within that prefix come before those beside it.

use super::{Nginx, Scope};
use crate::condition::{Case, Condition, Shape};
use crate::model::{Action, Step};
use crate::source::{DEPTH_MAX, Directive, strs};
use crate::text::{self, Pairs, is_among, quote};

/// The directives that run in their order, before the guards.
const OF_REWRITING: &str = "rewrite return break set if";

/// How a `location` picks requests.
#[derive(Clone, Copy)]
pub(super) struct Selector<'a> {
    pub(super) shape: Shape,
    pub(super) text: &'a str,
    case: Case,
    stops_patterns: bool,
}

impl<'a> Selector<'a> {
    /// `None` for a named location, and for any other block.
    pub(super) fn of(location: &'a Directive) -> Option<Self> {
        let first = location.word(1);
        let modifier = ["=", "^~", "~*", "~"].into_iter().find(|it| first.starts_with(it)).unwrap_or_default();
        let text = if first == modifier { location.word(2) } else { &first[modifier.len()..] };
        let shape = match modifier {
            "=" => Shape::Exact,
            "~" | "~*" => Shape::Pattern,
            _ => Shape::Prefix,
        };
        let case = if modifier == "~*" { Case::Ignored } else { Case::Matters };
        let selector = Self { shape, text, case, stops_patterns: modifier == "^~" };
        (location.name() == "location" && !first.starts_with('@')).then_some(selector)
    }

    fn condition(self) -> Condition {
        super::variables::path_condition(self.shape, self.text, self.case)
    }

    pub(super) fn groups(self) -> Option<String> {
        (self.shape == Shape::Pattern).then(|| format!("{}{}", self.case.flag(), self.text))
    }
}

impl<'a> Nginx<'a, '_> {
    pub(super) fn server(&mut self, scope: &Scope<'a>) -> Result<Vec<Step>, String> {
        let server = scope.own();
        let rewriting = self.rewriting(scope, None)?;
        let (mut search, prefixes) = self.locations(scope)?;
        search.extend(prefixes);
        search.push(self.content(scope, 0)?);
        for named in server.all("location").into_iter().filter(|location| location.word(1).starts_with('@')) {
            if !tries(server, named.word(1)) {
                self.model.notes.needless(named.take_all(), "no try_files leads to it");
            }
        }
        Ok(vec![Step::new(server, Action::Phase(rewriting.into())), Step::new(server, Action::Search(search.into()))])
    }

    /// The locations within a block: those that end the search, and the prefixes that give way to the patterns further out.
    fn locations(&mut self, scope: &Scope<'a>) -> Result<(Vec<Step>, Vec<Step>), String> {
        let all = scope.own().all("location").into_iter();
        let mut all = Vec::from_iter(all.filter_map(|location| Some((location, Selector::of(location)?))));
        all.sort_by_key(|(_, it)| (it.shape as u8, if it.shape == Shape::Prefix { !it.text.len() } else { 0 }));
        let (mut firm, mut weak) = (Vec::new(), Vec::new());
        for &(location, selector) in &all {
            self.model.spend(1 + all.len() / 16)?;
            let inner = scope.with(location);
            let (inner_firm, mut own) = self.locations(&inner)?;
            own.push(self.location(&inner, 0)?);
            if selector.shape != Shape::Prefix {
                firm.push(Step::first(location, [inner_firm, own].concat()).when(selector.condition()));
                continue;
            }
            if let Some(bare) = selector.text.strip_suffix('/').filter(|bare| !bare.is_empty())
                && location.block.iter().any(|it| is_among(it.name(), "proxy_pass grpc_pass"))
                && !all.iter().any(|(_, other)| other.shape != Shape::Pattern && other.text == bare)
            {
                let redirect = self.model.step(location, Action::Redirect(301, "{path}/?{query}".to_owned()), None);
                let steps = [self.answer_headers(&inner), vec![redirect]].concat();
                firm.insert(0, Step::each(location, steps).when(Condition::path(Shape::Exact, bare, Case::Matters)));
            }
            let is_longer = |other: &Selector<'_>| {
                other.shape == Shape::Prefix && other.text != selector.text && other.text.starts_with(selector.text)
            };
            let longer = all.iter().map(|(_, other)| *other).filter(is_longer).map(Selector::condition).collect();
            let is_longest = selector.condition().and(Condition::any(longer).negated());
            firm.extend(inner_firm.into_iter().map(|step| step.when(is_longest.clone())));
            let own = Step::first(location, own);
            if selector.stops_patterns {
                firm.push(own.when(is_longest));
            } else {
                weak.push(own.when(selector.condition()));
            }
        }
        Ok((firm, weak))
    }

    /// What happens in the location that the search has found. `depth` counts the jumps of `try_files`.
    pub(super) fn location(&mut self, scope: &Scope<'a>, depth: usize) -> Result<Step, String> {
        let location = scope.own();
        if depth > DEPTH_MAX {
            return Ok(Step::new(location, Action::status(500)));
        }
        let mut steps = Vec::new();
        if let Some(internal) = scope.last("internal") {
            steps.push(Step::new(internal, Action::status(404)).when(Condition::Internal.negated()));
        }
        let mut rewriting = self.rewriting(scope, Selector::of(location).and_then(Selector::groups))?;
        if has_within(location, "rewrite") {
            rewriting.push(Step::new(location, Action::Again).when(Condition::Rewritten));
        }
        // The other methods get the block of `limit_except`, which inherits no `rewrite` or `return`.
        let limit = location.last("limit_except").map(|block| {
            let mut methods = block.from(1).to_vec();
            methods.extend(methods.iter().any(|method| method.eq_ignore_ascii_case("GET")).then(|| "HEAD".to_owned()));
            (block, Condition::methods(&methods))
        });
        let is_exempt = limit.as_ref().map_or(Condition::always(), |(_, methods)| methods.clone());
        steps.push(Step::new(location, Action::Phase(rewriting.into())).when(is_exempt));

        // The settings are those of `limit_except`, or of the last `if` that holds.
        let mut variants = Vec::new();
        if let Some((block, methods)) = limit {
            variants.push(self.content(&scope.with(block), depth)?.when(methods.negated()));
        }
        for block in location.all("if").into_iter().rev() {
            let has_settings = block.block.iter().any(|it| !is_among(it.name(), OF_REWRITING));
            if has_settings && !block.block.iter().any(|it| it.name() == "return") {
                let (condition, _) = self.condition(scope, block);
                variants.push(self.content(&scope.with(block), depth)?.when(condition));
            }
        }
        variants.push(self.content(scope, depth)?);
        steps.push(Step::first(location, variants));
        Ok(Step::each(location, steps))
    }

    /// `groups` is the pattern that `$1` refers to.
    fn rewriting(&mut self, scope: &Scope<'a>, groups: Option<String>) -> Result<Vec<Step>, String> {
        let mut steps = Vec::new();
        for directive in &scope.own().block {
            self.model.spend(1)?;
            steps.push(match directive.name() {
                "break" => Step::new(directive, Action::Leave),
                "return" => self.reply(scope, directive, groups.as_deref()),
                "rewrite" => self.rewrite(scope, directive),
                "if" => {
                    let (condition, own) = self.condition(scope, directive);
                    let inner = self.rewriting(&scope.with(directive), own.or(groups.clone()))?;
                    // A directive that reads a variable set here meets the condition again.
                    if inner.is_empty() {
                        continue;
                    }
                    Step::each(directive, inner).when(condition)
                }
                _ => continue,
            });
        }
        Ok(steps)
    }

    fn reply(&mut self, scope: &Scope<'a>, directive: &'a Directive, groups: Option<&str>) -> Step {
        let (status, text) = match directive.word(1).parse() {
            Ok(status) => (status, directive.word(2)),
            Err(_) => (302, directive.word(1)),
        };
        let mut steps = self.answer_headers(scope);
        steps.push(self.for_each_value(scope, directive, text, &mut |nginx, text| match status {
            444 => Step::new(directive, Action::status(403)),
            301..=303 | 307 | 308 => nginx.redirect(directive, status, text, groups),
            _ if text.is_empty() || status == 204 => nginx.model.step(directive, Action::status(status), None),
            _ if text.contains('$') => {
                nginx.model.instead(directive, &Action::status(status), "a body has no variables")
            }
            _ => {
                let mut more = Pairs::new();
                text::set(&mut more, "body", &quote(text));
                let added =
                    scope.all("add_header").into_iter().find(|it| it.word(1).eq_ignore_ascii_case("content-type"));
                let kind = added.map(|added| added.word(2)).or(scope.last("default_type").map(|it| it.word(1)));
                text::set(&mut more, "content_type", &quote(kind.unwrap_or("text/plain")));
                nginx.model.step(directive, Action::Answer(status, more), None)
            }
        }));
        Step::each(directive, steps)
    }

    fn redirect(&mut self, directive: &Directive, status: u16, to: &str, groups: Option<&str>) -> Step {
        match self.template(&to.replace("$http_host", "$host"), groups) {
            Ok(to) => self.model.step(directive, Action::Redirect(status, to), groups),
            Err(why) => self.model.instead(directive, &Action::Redirect(status, String::new()), &why),
        }
    }

    fn rewrite(&mut self, scope: &Scope<'a>, directive: &'a Directive) -> Step {
        let [_, pattern, to, ref flag @ ..] = strs(&directive.words)[..] else {
            return self.model.unserved(directive, "it lacks an argument");
        };
        let is_url = ["http://", "https://", "$scheme"].iter().any(|start| to.starts_with(start));
        let in_location = scope.0.iter().any(|block| block.name() == "location");
        let step = self.for_each_value(scope, directive, to, &mut |nginx, to| {
            if is_url || matches!(flag, ["redirect" | "permanent"]) {
                let to = match to.strip_suffix('?') {
                    Some(to) => to.to_owned(),
                    None if to.contains("$request_uri") => to.to_owned(),
                    None => format!("{to}{}$args", if to.contains('?') { '&' } else { '?' }),
                };
                let redirect =
                    nginx.redirect(directive, if flag == ["permanent"] { 301 } else { 302 }, &to, Some(pattern));
                return Step::each(directive, [nginx.answer_headers(scope), vec![redirect]].concat());
            }
            let mut steps = vec![match nginx.template(to, Some(pattern)) {
                Ok(to) => nginx.model.step(directive, Action::Rewrite(to), Some(pattern)),
                Err(why) => nginx.model.unserved(directive, &why),
            }];
            match flag {
                ["last"] if in_location => steps.push(Step::new(directive, Action::Again)),
                ["last" | "break"] => steps.push(Step::new(directive, Action::Leave)),
                _ => {}
            }
            Step::each(directive, steps)
        });
        step.when(super::variables::path_condition(Shape::Pattern, pattern, Case::Matters))
    }

    /// The headers of the server's own answers, whose type is a part of the answer.
    fn answer_headers(&mut self, scope: &Scope<'a>) -> Vec<Step> {
        let mut steps = self.response_headers(scope);
        steps.retain(|step| !step.origin.beginning.to_ascii_lowercase().ends_with(" content-type"));
        steps
    }
}

/// Whether a `try_files` within the block ends at this named location.
fn tries(block: &Directive, name: &str) -> bool {
    let leads_there = |it: &Directive| it.name() == "try_files" && it.words.last().is_some_and(|last| last == name);
    block.block.iter().any(|inner| leads_there(inner) || tries(inner, name))
}

fn has_within(block: &Directive, name: &str) -> bool {
    block.block.iter().any(|inner| inner.name() == name || inner.name() == "if" && has_within(inner, name))
}
