//! The directives of a site. Caddy runs them in a fixed order, except within `route`. Of one name, the longest path comes first, and
//! those without a matcher last. Only one `handle` of a block runs, and only one `rewrite`.
//!
//! Neighbours with equal matchers are merged, so the second runs even if the first has rewritten the path.

use base64::Engine;

use super::Caddy;
use super::matcher::{Matcher, template, variable};
use crate::condition::{Case, Condition, Shape};
use crate::model::{Action, Edit, Side, Step};
use crate::source::{Directive, strs};
use crate::text::{self, Pairs, escape, is_among, literal, quote};

const ORDER: &str = "tracing map vars fs root header request_body redir method rewrite uri try_files basic_auth forward_auth \
    request_header encode push intercept templates invoke handle route abort error respond metrics reverse_proxy php_fastcgi \
    file_server acme_server";
/// What a site block has besides handlers.
const OF_THE_SITE: &str = "tls bind log log_* skip_log handle_errors import @* {$*";

/// The place of a directive in Caddy's order.
pub(super) fn rank(name: &str) -> Option<usize> {
    let name = match name {
        "handle_path" => "handle",
        "basicauth" => "basic_auth",
        name => name,
    };
    ORDER.split_ascii_whitespace().position(|known| known == name)
}

/// Whether `one` runs before `other`, which has the same rank and was written earlier.
fn overtakes(one: &Matcher<'_>, other: &Matcher<'_>) -> bool {
    match (one.path, other.path) {
        (Some(own), Some(others)) if own.trim_end_matches('*') == others.trim_end_matches('*') => {
            own.len() < others.len()
        }
        (Some(own), Some(others)) => own.len() > others.len(),
        _ => !one.written.is_empty() && other.written.is_empty(),
    }
}

impl<'a> Caddy<'a> {
    pub(super) fn handlers(&mut self, block: &'a Directive) -> Result<Vec<Step>, String> {
        let outer = self.matchers.len();
        self.matchers.extend(block.block.iter().filter(|line| line.name().starts_with('@')));
        let mut sorted = Vec::<(Option<usize>, &Directive, Matcher<'_>)>::new();
        for directive in block.block.iter().filter(|line| !is_among(line.name(), OF_THE_SITE)) {
            self.model.spend(1 + (sorted.len() + self.matchers.len()) / 16)?;
            let (rank, matcher) = (rank(directive.name()), self.matcher(directive));
            let stays_behind = |(other_rank, _, other): &(_, _, Matcher<'_>)| {
                block.name() == "route" || *other_rank < rank || *other_rank == rank && !overtakes(&matcher, other)
            };
            let at = sorted.iter().rposition(stays_behind).map_or(0, |at| at + 1);
            sorted.insert(at, (rank, directive, matcher));
        }
        let has_several_handles = sorted.iter().filter(|entry| entry.0 == rank("handle")).count() > 1;
        let group =
            |own: Option<usize>| own.filter(|_| own == rank("rewrite") || own == rank("handle") && has_several_handles);
        let mut steps = Vec::new();
        for grouped in sorted.chunk_by(|one, other| group(one.0) == group(other.0)) {
            let mut own = Vec::new();
            for merged in grouped.chunk_by(|one, other| one.2.written == other.2.written) {
                let mut inner = Vec::new();
                for (_, directive, matcher) in merged {
                    inner.extend(self.handler(directive, matcher)?);
                }
                if let Some(origin) = inner.first().map(|first| first.origin.clone()) {
                    let when = merged[0].2.condition.clone();
                    own.push(Step { when, action: Action::Each(inner.into()), origin, groups: None });
                }
            }
            if group(grouped[0].0).is_some() {
                steps.push(Step::first(grouped[0].1, own));
            } else {
                steps.extend(own);
            }
        }
        for errors in block.all("handle_errors") {
            self.model.notes.unsupported(errors.take_all(), "write the pages in error_pages");
        }
        self.matchers.truncate(outer);
        Ok(steps)
    }

    /// `None` leaves the directive to the list of those that no reader has taken.
    fn handler(&mut self, directive: &'a Directive, matcher: &Matcher<'a>) -> Result<Option<Step>, String> {
        let groups = matcher.groups;
        Ok(Some(match (directive.name(), &strs(matcher.arguments)[..]) {
            ("handle" | "route", _) => Step::each(directive, self.handlers(directive)?),
            ("handle_path", _) => {
                let strip = self.strip_prefix(directive, directive.word(1).trim_end_matches('*').trim_end_matches('/'));
                Step::each(directive, [vec![strip], self.handlers(directive)?].concat())
            }
            ("header", _) => self.headers(directive, matcher.arguments, Side::Response, groups),
            ("request_header", _) => self.headers(directive, matcher.arguments, Side::Request, groups),
            ("request_body", _) => {
                let Some(limit) = directive.take().last("max_size") else { return Ok(None) };
                match text::size(limit.word(1), 1000) {
                    Ok(size) => Step::new(limit, Action::rule("body_max", &size)),
                    Err(why) => self.model.instead(limit, &Action::nothing(), &why),
                }
            }
            ("redir", [to, status @ ..]) => {
                let status = match status {
                    ["permanent"] => 301,
                    [status] => status.parse().unwrap_or(302),
                    _ => 302,
                };
                match template(&to.replace("{hostport}", "{host}")) {
                    Ok(to) => self.model.step(directive, Action::Redirect(status, to), groups),
                    Err(why) => self.model.unserved(directive, &why),
                }
            }
            ("rewrite", [to]) => self.rewrite(directive, to, groups),
            ("uri", ["strip_prefix", prefix]) => {
                self.strip_prefix(directive, &format!("/{}", prefix.trim_start_matches('/')))
            }
            ("uri", ["strip_suffix", end]) => self.replace(directive, &format!("^(.*){}$", escape(end)), "{1}"),
            ("uri", ["replace", from, to, ..]) if matcher.path.is_some_and(|path| path.starts_with(from)) => {
                self.model.replace_prefix(directive, from, &literal(to), Case::Matters)
            }
            ("uri", ["path_regexp", pattern, to]) if pattern.starts_with('^') && pattern.ends_with('$') => {
                let to =
                    (1..=9).fold(literal(to), |to, number| to.replace(&format!("${number}"), &format!("{{{number}}}")));
                self.replace(directive, pattern, &to)
            }
            ("uri" | "rewrite" | "redir" | "method", _) => self.model.unserved(directive, "write it as a rule"),
            ("basicauth" | "basic_auth", arguments) => self.password(directive, arguments.get(1).copied()),
            ("forward_auth", _) => self.forward_auth(directive, matcher.arguments),
            ("encode", _) => Step::new(directive.take_all(), Action::rule("compress", "true")),
            ("abort", _) => Step::new(directive, Action::status(403)),
            ("respond" | "error", arguments) => self.respond(directive, arguments),
            ("reverse_proxy", _) => self.reverse_proxy(directive, matcher),
            ("file_server", _) => self.model.files(directive),
            ("php_fastcgi" | "metrics" | "acme_server", _) => {
                self.model.unserved(directive, "let a target that speaks HTTP do this")
            }
            (name, _) if is_among(name, "root try_files templates push tracing fs vars map intercept") => {
                return Ok(None);
            }
            _ => {
                self.model.notes.undecided(directive.take_all(), "it is not known, and may keep somebody out");
                return Ok(None);
            }
        }))
    }

    fn strip_prefix(&mut self, directive: &Directive, prefix: &str) -> Step {
        if prefix.contains(['*', '{']) {
            return self.model.unserved(directive, "a prefix has no wildcard or placeholder");
        }
        self.model.replace_prefix(directive, prefix, "", Case::Ignored)
    }

    fn replace(&mut self, directive: &Directive, pattern: &str, to: &str) -> Step {
        let step = self.model.step(directive, Action::Rewrite(to.to_owned()), Some(pattern));
        step.when(Condition::path(Shape::Pattern, pattern, Case::Matters))
    }

    pub(super) fn rewrite(&mut self, directive: &Directive, to: &str, groups: Option<&str>) -> Step {
        match template(to) {
            // A query replaces that of the client.
            Ok(to) if to.contains('?') && !to.contains("{query}") && !to.ends_with('?') => {
                self.model.step(directive, Action::Rewrite(to + "?"), groups)
            }
            Ok(to) => self.model.step(directive, Action::Rewrite(to), groups),
            Err(why) => self.model.unserved(directive, &why),
        }
    }

    fn respond(&mut self, directive: &Directive, arguments: &[&str]) -> Step {
        let usual = if directive.name() == "error" { 500 } else { 200 };
        let (body, status) = match *arguments {
            [status] if status.len() == 3 && status.parse::<u16>().is_ok() => ("", status),
            [body, status] => (body, status),
            [body] => (body, ""),
            _ => ("", ""),
        };
        let (body, status) = (directive.last("body").map_or(body, |it| it.word(1)), status.parse().unwrap_or(usual));
        // Caddy leaves braces as they are, unless it knows the word in them.
        let is_placeholder = |part: &str| {
            let name = part.split('}').next().unwrap_or_default();
            is_among(name, "http.* env.* time.* system.* err.* header.* re.* vars.*") || variable(name).is_some()
        };
        if body.split('{').skip(1).any(is_placeholder) {
            return self.model.instead(directive, &Action::status(status), "a body has no variables");
        }
        let more = (!body.is_empty() && directive.name() == "respond").then(|| ("body".to_owned(), quote(body)));
        self.model.step(directive, Action::Answer(status, Pairs::from_iter(more)), None)
    }

    fn password(&mut self, directive: &Directive, realm: Option<&str>) -> Step {
        let mut users = Pairs::new();
        for user in &directive.take_all().block {
            // Earlier releases wrote the hash in base64.
            let decoded = base64::engine::general_purpose::STANDARD.decode(user.word(1)).ok();
            let hash = decoded.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or(user.word(1).to_owned());
            text::set(&mut users, &text::key(user.name()), &quote(&hash));
        }
        let realm = realm.map(|realm| format!("realm = {}, ", quote(realm))).unwrap_or_default();
        let value = format!("{{ {realm}users = {} }}", text::table(&users));
        self.model.step(directive, Action::rule("basic_auth", &value), None)
    }

    /// The changes that a directive has on its line, and in its block.
    pub(super) fn headers(
        &mut self,
        directive: &Directive,
        words: &[String],
        side: Side,
        groups: Option<&str>,
    ) -> Step {
        let lines = directive.block.iter().map(|line| (line, &line.words[..])).chain([(directive, words)]);
        let mut steps = Vec::new();
        for (line, words) in lines {
            let all = strs(words);
            let [field, ref values @ ..] = all[..] else { continue };
            let name = field.trim_start_matches(['+', '-', '>', '?']).trim_end_matches(':');
            let edit = match field.as_bytes().first() {
                Some(b'-') => Edit::Remove,
                Some(b'+') => Edit::Add,
                _ => Edit::Set,
            };
            steps.push(match *values {
                [] if field == "defer" => Step::new(line, Action::nothing()),
                [pattern, with] if side == Side::Response => {
                    let numbered = |with: String, number| with.replace(&format!("${number}"), &format!("{{{number}}}"));
                    let entry =
                        template(with).map(|with| text::replacement(name, pattern, &(1..=9).fold(with, numbered)));
                    match entry {
                        Ok(entry) => self.model.step(line, Action::Replace(entry), None),
                        Err(why) => self.model.instead(line, &Action::nothing(), &why),
                    }
                }
                _ if side == Side::Request && (name.contains('*') || values.len() > 1) => {
                    self.model.notes.undecided(line, "a rule sets or removes one header, which it names");
                    continue;
                }
                _ if name.contains('*') || line.has_block && !std::ptr::eq(line, directive) => self.model.instead(
                    line.take_all(),
                    &Action::nothing(),
                    "a rule changes one header, whatever the response",
                ),
                _ => {
                    if field.starts_with('?') {
                        self.model.notes.unsupported(line, "the value also replaces that of the target");
                    }
                    self.model.header(line, (side, edit), name, template(values.first().unwrap_or(&"")), groups)
                }
            });
        }
        Step::each(directive, steps)
    }
}
