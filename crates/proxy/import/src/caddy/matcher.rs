//! The matchers and placeholders of Caddy. It compares paths in any case.

use super::{Caddy, networks};
use crate::condition::{Case, Condition, Shape};
use crate::model::{NEW_PATH, NEW_URI};
use crate::source::{DEPTH_MAX, Directive, strs};
use crate::text::{escape, is_among, literal};

/// The matcher of a directive.
pub(super) struct Matcher<'a> {
    pub(super) condition: Condition,
    /// The words that follow it.
    pub(super) arguments: &'a [String],
    /// Its path, if it has exactly one. Directives of one name are sorted by it.
    pub(super) path: Option<&'a str>,
    /// Its `path_regexp`.
    pub(super) groups: Option<&'a str>,
    /// Its lines, for comparing. Without a matcher, there are none.
    pub(super) written: Vec<String>,
}

impl<'a> Caddy<'a> {
    pub(super) fn matcher(&mut self, directive: &'a Directive) -> Matcher<'a> {
        let (token, arguments) = (directive.word(1), directive.from(2));
        let all = Matcher { condition: Condition::always(), arguments, path: None, groups: None, written: Vec::new() };
        // A lone argument of these is where they lead.
        let is_destination = arguments.is_empty() && is_among(directive.name(), "redir rewrite root");
        if token.starts_with('/') && !is_destination {
            return Matcher {
                condition: path(token),
                path: Some(token),
                written: vec![format!("path {token}")],
                ..all
            };
        }
        if !token.starts_with('@') {
            return Matcher { arguments: if token == "*" { arguments } else { directive.from(1) }, ..all };
        }
        let Some(&definition) = self.matchers.iter().rfind(|definition| definition.name() == token) else {
            return Matcher { condition: Condition::unknown(token), written: vec![token.to_owned()], ..all };
        };
        let lines = lines(definition.take_all().from(1), definition);
        let words_of = |name: &str| lines.iter().find(|line| line.0[0] == name).map(|line| &line.0[1..]);
        let path = words_of("path").filter(|paths| paths.len() == 1).map(|paths| &*paths[0]);
        let groups = words_of("path_regexp").and_then(|words| words.last()).map(String::as_str);
        let as_text = |(words, line): &(&[String], &Directive)| {
            if *words == ["not"] { format!("{:?}", line.origin) } else { words.join(" ") }
        };
        let written = lines.iter().map(as_text).collect();
        Matcher { condition: self.all_of(&lines, 0), path, groups, written, arguments }
    }

    /// All lines must hold. But those of one kind, and about one field, are merged into alternatives.
    fn all_of(&mut self, lines: &[(&[String], &Directive)], depth: usize) -> Condition {
        let mut kinds = Vec::<(String, Vec<Condition>)>::new();
        for (at, &(words, directive)) in lines.iter().enumerate() {
            let kind = match strs(words)[..] {
                ["header", name, _] => format!("header {name}"),
                ["query", pair] => format!("query {}", pair.split('=').next().unwrap_or_default()),
                [kind @ ("path" | "host" | "method" | "remote_ip" | "client_ip"), ..] => kind.to_owned(),
                _ => at.to_string(),
            };
            let condition = self.one(words, directive, depth);
            match kinds.iter_mut().find(|known| known.0 == kind) {
                Some(known) => known.1.push(condition),
                None => kinds.push((kind, vec![condition])),
            }
        }
        Condition::all(kinds.into_iter().map(|(_, alternatives)| Condition::any(alternatives)).collect())
    }

    fn one(&mut self, words: &[String], directive: &Directive, depth: usize) -> Condition {
        let values = &words[1..];
        match strs(words)[..] {
            ["not", ..] if depth < DEPTH_MAX => self.all_of(&lines(values, directive), depth + 1).negated(),
            [kind, ..]
                if !kind.ends_with("_regexp") && values.iter().any(|value| value.contains('{')) && kind != "file" =>
            {
                Condition::unknown("a placeholder")
            }
            ["path", ..] => Condition::any(values.iter().map(|value| path(value)).collect()),
            ["path_regexp", .., pattern] => Condition::path(Shape::Pattern, pattern, Case::Matters),
            ["host", _, ..] => Condition::hosts(values),
            ["method", _, ..] => Condition::methods(values),
            ["header", name] if name.starts_with('!') => {
                Condition::header(&name[1..], Shape::Pattern, "", Case::Matters).negated()
            }
            ["header", name, value] => {
                let (shape, text) = glob(value, ".*");
                Condition::header(name, shape, &text, Case::Matters)
            }
            ["header_regexp", .., name, pattern] => Condition::header(name, Shape::Pattern, pattern, Case::Matters),
            ["query", _, ..] => {
                let pairs = values.iter().map(|pair| pair.split_once('=').filter(|(_, value)| *value != "*"));
                let pairs = Option::<Vec<_>>::from_iter(pairs).unwrap_or_default();
                let of =
                    |name| pairs.iter().filter(move |pair| pair.0 == name).map(|pair| Condition::query(pair.0, pair.1));
                let all = Condition::all(pairs.iter().map(|pair| Condition::any(of(pair.0).collect())).collect());
                if pairs.is_empty() { Condition::unknown("any value of a parameter") } else { all }
            }
            ["protocol", "https"] => Condition::Tls,
            ["protocol", "http"] => Condition::Tls.negated(),
            ["protocol", "grpc"] => Condition::header("content-type", Shape::Prefix, "application/grpc", Case::Matters),
            // Behind trusted proxies, the proxy knows only the forwarded address.
            ["remote_ip", ..] if crate::text::get(&self.settings, "trusted_proxies").is_some() => {
                Condition::UnknownClient("with trusted_proxies, guards see the forwarded address".to_owned())
            }
            ["remote_ip" | "client_ip", ..] => Condition::from(&networks(values)),
            ["file", ..] => {
                self.model.notes.unsupported(directive, "the proxy serves no static files, so none is taken to exist");
                Condition::constant(false)
            }
            _ => Condition::unknown(words[0].split_whitespace().next().unwrap_or_default()),
        }
    }
}

/// The lines of a matcher: the `words` on its own line, or else those of its block. None is empty.
fn lines<'d>(words: &'d [String], directive: &'d Directive) -> Vec<(&'d [String], &'d Directive)> {
    if !words.is_empty() {
        return vec![(words, directive)];
    }
    directive.block.iter().filter(|line| !line.words.is_empty()).map(|line| (&line.words[..], line)).collect()
}

fn path(written: &str) -> Condition {
    let (shape, text) = glob(written, "[^/]*");
    Condition::path(shape, &text, Case::Ignored)
}

/// A text with `*`. At its ends, that stands for anything. Once there is one in the middle, each stands for `within`.
fn glob(written: &str, within: &str) -> (Shape, String) {
    let core = written.trim_matches('*');
    match (written.starts_with('*'), written.ends_with('*')) {
        _ if core.contains('*') => (Shape::Pattern, format!("^{}$", escape(written).replace(r"\*", within))),
        (true, true) => (Shape::Pattern, escape(core)),
        (true, false) => (Shape::Suffix, core.to_owned()),
        (false, true) => (Shape::Prefix, core.to_owned()),
        (false, false) => (Shape::Exact, core.to_owned()),
    }
}

/// The template for a text with placeholders.
pub(super) fn template(text: &str) -> Result<String, String> {
    let (mut template, mut rest) = (String::new(), text);
    while let Some((before, (name, after))) =
        rest.split_once('{').and_then(|(it, rest)| Some((it, rest.split_once('}')?)))
    {
        template += before;
        rest = after;
        let short = name.trim_start_matches("http.request.");
        let group = name.rsplit('.').next().filter(|last| last.len() == 1 && is_among(name, "re.* http.regexp.*"));
        template += &match (short.strip_prefix("header."), group) {
            _ if !name.starts_with(|first: char| first.is_ascii_alphabetic() || "$?".contains(first)) => {
                literal(&format!("{{{name}}}"))
            }
            (Some(header), _) => format!("{{header:{}}}", header.to_ascii_lowercase()),
            (_, Some(number)) => format!("{{{number}}}"),
            _ => variable(short).ok_or(format!("the proxy has no variable like {{{name}}}"))?.to_owned(),
        };
    }
    Ok(template + rest)
}

pub(super) fn variable(name: &str) -> Option<&'static str> {
    Some(match name {
        "host" => "{host}",
        "hostport" => "{header:host}",
        "port" | "local.port" | "server_port" => "{port}",
        "scheme" => "{scheme}",
        "method" => "{method}",
        "uri" => NEW_URI,
        "path" | "uri.path" => NEW_PATH,
        "orig_uri" => "{uri}",
        "orig_uri.path" => "{path}",
        "query" | "uri.query" => "{query}",
        "?query" => "?{query}",
        "remote_host" | "remote.host" | "client_ip" | "http.vars.client_ip" | "remote" => "{client}",
        "uuid" => "{request_id}",
        "tls_client_certificate_der_base64" | "tls.client.certificate_der_base64" => "{certificate}",
        _ => return None,
    })
}
