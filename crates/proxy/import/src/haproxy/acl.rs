//! The conditions of HAProxy. Terms side by side must all hold, `or` separates alternatives, and so do the lines of one ACL.

use super::{Haproxy, Section};
use crate::condition::{Case, Condition, Shape, as_pattern};
use crate::source::{Directive, strs};
use crate::text::{escape, is_among};

/// The samples that a [`Probe`] answers.
const PROBES: &str = "http_auth(* sc_http_req_rate(* sc0_http_req_rate* src_http_req_rate* sc_conn_rate(* \
    sc0_conn_rate* src_conn_rate*";

/// What a guard asks itself, and no route can: whether the password is right, or the rate too high.
pub(super) struct Probe {
    /// The answer that is assumed.
    pub(super) passes: bool,
    /// The words of each such test that was met.
    pub(super) met: Vec<Vec<String>>,
}

/// Whether a sample is the host of the request, perhaps without its port.
pub(super) fn is_host(sample: &str) -> bool {
    let sample = sample.to_ascii_lowercase().replace(",lower", "").replace(",host_only", "");
    let sample = sample.replace(",field(1,:)", "").replace(",word(1,:)", "");
    is_among(&sample, "hdr(host) req.hdr(host) req.ssl_sni req_ssl_sni ssl_fc_sni")
}

/// Whether the words of a condition, or the ACLs that they name, have a sample with this part in its name.
pub(super) fn mentions(section: Section<'_>, words: &[String], part: &str) -> bool {
    let is_named = |line: &&Directive| words.iter().any(|word| word.trim_start_matches('!') == line.word(1));
    let mut acls = section.own.block.iter().filter(|line| line.name() == "acl").filter(is_named);
    words.iter().any(|word| word.contains(part)) || acls.any(|acl| acl.word(2).contains(part))
}

fn is_probe(test: &[String]) -> bool {
    test.first().is_some_and(|fetch| is_among(fetch, PROBES))
}

impl<'a> Haproxy<'a, '_> {
    /// The condition that begins with `if` or `unless`. Without words, it always holds.
    pub(super) fn condition(&mut self, section: Section<'a>, words: &[String]) -> Condition {
        self.probed(section, words, None)
    }

    pub(super) fn probed(
        &mut self,
        section: Section<'a>,
        words: &[String],
        mut probe: Option<&mut Probe>,
    ) -> Condition {
        let Some((keyword, mut rest)) = words.split_first() else { return Condition::always() };
        let (mut alternatives, mut terms, mut is_negated) = (Vec::new(), Vec::new(), false);
        // A name in TLS implies TLS, which no route can ask for by itself.
        let asks_for_name =
            keyword == "if" && mentions(section, words, "ssl_sni") && !words.concat().contains(['!', '|']);
        while let Some((word, after)) = rest.split_first() {
            let start = rest;
            rest = after;
            let name = word.trim_start_matches('!');
            is_negated ^= (word.len() - name.len()) % 2 == 1;
            let term = match name {
                "" => continue,
                "or" | "OR" | "||" => {
                    alternatives.push(Condition::all(std::mem::take(&mut terms)));
                    continue;
                }
                "{" => {
                    let end = rest.iter().position(|word| word == "}").unwrap_or(rest.len());
                    let test = self.test(&rest[..end], probe.as_deref_mut());
                    rest = rest.get(end + 1..).unwrap_or_default();
                    test
                }
                name => self.named(section, name, probe.as_deref_mut()),
            };
            if asks_for_name && mentions(section, &start[..start.len() - rest.len()], "ssl_hello_type") {
                continue;
            }
            terms.push(if std::mem::take(&mut is_negated) { term.negated() } else { term });
        }
        alternatives.push(Condition::all(terms));
        match &**keyword {
            "if" => Condition::any(alternatives),
            "unless" => Condition::any(alternatives).negated(),
            other => Condition::unknown(other),
        }
    }

    fn named(&mut self, section: Section<'a>, name: &str, mut probe: Option<&mut Probe>) -> Condition {
        let key = (section.own.origin.line, name.to_owned());
        if let Some(known) = self.acls.get(&key) {
            return known.clone();
        }
        let lines = section.all(&format!("acl {name}"));
        let words = |words: &str| Vec::from_iter(words.split(' ').map(str::to_owned));
        let condition = match name {
            _ if !lines.is_empty() => {
                Condition::any(lines.iter().map(|line| self.test(line.from(2), probe.as_deref_mut())).collect())
            }
            "TRUE" | "HTTP" => Condition::always(),
            "FALSE" => Condition::constant(false),
            "LOCALHOST" => Condition::from(&words("127.0.0.0/8 ::1")),
            "METH_GET" => Condition::methods(&words("GET HEAD")),
            _ if name.starts_with("METH_") => Condition::methods(&words(&name[5..])),
            _ => Condition::unknown(name),
        };
        if !lines.iter().any(|line| is_probe(line.from(2))) {
            self.acls.insert(key, condition.clone());
        }
        condition
    }

    /// A sample, flags, and the values of which one has to match.
    fn test(&mut self, words: &[String], probe: Option<&mut Probe>) -> Condition {
        if let Some(probe) = probe.filter(|_| is_probe(words)) {
            probe.met.push(words.to_vec());
            return Condition::constant(probe.passes == words[0].starts_with("http_auth"));
        }
        let all = strs(words);
        let [sample, ref rest @ ..] = all[..] else { return Condition::unknown("nothing") };
        let (mut rest, mut values, mut method) = (rest, Vec::new(), None);
        let mut case = if sample.contains(",lower") { Case::Ignored } else { Case::Matters };
        loop {
            match *rest {
                ["-i", ..] => (case, rest) = (Case::Ignored, &rest[1..]),
                ["-n", ..] => rest = &rest[1..],
                ["-m", name, ..] => (method, rest) = (Some(name), &rest[2..]),
                ["-f", file, ..] => {
                    let lines = self.lines_of(file).filter(|lines| self.model.spend(1 + lines.len() / 16).is_ok());
                    let Some(lines) = lines else {
                        let why = format!("{file} cannot be read");
                        return if is_host(sample) { Condition::Unknown(why) } else { Condition::UnknownClient(why) };
                    };
                    values.extend(lines);
                    rest = &rest[2..];
                }
                _ => break,
            }
        }
        values.extend(rest.strip_prefix(&["--"]).unwrap_or(rest).iter().map(|value| (*value).to_owned()));
        let (fetch, argument) = sample.split_at(sample.find(['(', ',']).unwrap_or(sample.len()));
        let suffix = fetch.rsplit_once('_').filter(|(_, method)| is_among(method, "beg end reg sub dir dom"));
        let (fetch, method) = suffix.map_or((fetch, method), |(fetch, own)| (fetch, method.or(Some(own))));
        let method = method.unwrap_or("str");
        if is_host(&format!("{fetch}{argument}")) {
            return of_host(fetch, method, &values);
        }
        let argument = argument.replace(",lower", "").replace(",url_dec", "");
        let name = argument.strip_prefix('(').and_then(|it| it.strip_suffix(')')).filter(|it| !it.contains([',', ')']));
        let each = |make: &dyn Fn(Shape, &str) -> Condition| match method {
            "found" => make(Shape::Pattern, ""),
            _ => Condition::any(values.iter().map(|it| shaped(method, it, make)).collect()),
        };
        match (fetch, name) {
            ("src", None) if argument.is_empty() => Condition::from(&values),
            ("ssl_fc", None) if values.is_empty() => Condition::Tls,
            ("always_true", _) => Condition::always(),
            ("always_false", _) => Condition::constant(false),
            ("dst_port", None) if values.iter().all(|port| port.parse::<u16>().is_ok()) => {
                Condition::any(values.iter().filter_map(|port| port.parse().ok()).map(Condition::Port).collect())
            }

            ("method", None) if method == "str" && !values.is_empty() => Condition::methods(&values),
            ("path", None) if argument.is_empty() => each(&|shape, text| Condition::path(shape, text, case)),
            ("url", None) if argument.is_empty() && method == "beg" && !values.concat().contains(['?', ':']) => {
                each(&|shape, text| Condition::path(shape, text, case))
            }
            ("hdr" | "req.hdr", Some(name)) => each(&|shape, text| of_member(name, shape, text, case)),
            ("req.fhdr", Some(name)) => each(&|shape, text| Condition::header(name, shape, text, case)),
            ("hdr_cnt" | "req.hdr_cnt", Some(name)) if values == ["eq", "0"] || values == ["gt", "0"] => {
                let is_there = Condition::header(name, Shape::Pattern, "", Case::Matters);
                if values[0] == "eq" { is_there.negated() } else { is_there }
            }
            ("cook" | "req.cook", Some(name)) => {
                each(&|shape, text| Condition::matching("cookie_patterns", name, &as_pattern(shape, text, case)))
            }
            ("url_param" | "urlp", Some(name)) if (method, case) == ("str", Case::Matters) => {
                each(&|_, text| Condition::query(name, text))
            }
            ("env", Some(name)) if method == "bool" => match self.reader.surroundings.variable(name) {
                Some(value) => Condition::constant(value.parse::<i64>().is_ok_and(|number| number != 0)),
                None => Condition::Unknown(format!("{name} is not set")),
            },
            _ if is_among(fetch, "src* ssl_c_* http_auth* sc* var") => {
                Condition::UnknownClient(format!("no route can ask for {sample}"))
            }
            _ => Condition::unknown(sample),
        }
    }
}

fn shaped(method: &str, value: &str, make: &dyn Fn(Shape, &str) -> Condition) -> Condition {
    match method {
        "str" => make(Shape::Exact, value),
        "beg" => make(Shape::Prefix, value),
        "end" => make(Shape::Suffix, value),
        "reg" => make(Shape::Pattern, value),
        "sub" => make(Shape::Pattern, &escape(value)),
        "dir" => make(Shape::Pattern, &format!("(?:^|/){}(?:/|$)", escape(value.trim_matches('/')))),
        _ => Condition::unknown(&format!("-m {method}")),
    }
}

/// HAProxy reads a header as a list with commas, of which any member may match.
fn of_member(name: &str, shape: Shape, text: &str, case: Case) -> Condition {
    let start = r"(?:^|,\s*)";
    let end = r"(?:\s*,|$)";
    let pattern = match shape {
        Shape::Exact => [start, &escape(text), end].concat(),
        Shape::Prefix => [start, &escape(text)].concat(),
        Shape::Suffix => [&escape(text), end].concat(),
        Shape::Pattern => text.strip_prefix('^').map_or_else(|| text.to_owned(), |rest| [start, rest].concat()),
    };
    Condition::header(name, Shape::Pattern, &pattern, case)
}

/// Hosts are compared in any case and without their ports, so that no spelling gets round a guard.
fn of_host(fetch: &str, method: &str, values: &[String]) -> Condition {
    if method == "found" {
        let has_name = Condition::unknown("the presence of a name in TLS");
        return if fetch.contains("sni") { has_name } else { Condition::always() };
    }
    let (mut hosts, mut longer) = (Vec::new(), Vec::new());
    for value in values {
        match (method, value.split(':').next().unwrap_or_default()) {
            ("str", host) => hosts.push(host.to_owned()),
            ("end", host) if host.starts_with('.') => hosts.push(format!("*{host}")),
            ("end" | "dom", host) if host.contains('.') => {
                if method == "end" && !fetch.contains("sni") {
                    longer.push(Condition::header("host", Shape::Suffix, value, Case::Ignored));
                }
                let host = host.trim_matches('.');
                hosts.extend([host.to_owned(), format!("*.{host}")]);
            }
            _ if fetch.contains("sni") => return Condition::unknown("a part of the name in TLS"),
            _ => {
                let pattern = |shape, text: &str| Condition::header("host", shape, text, Case::Ignored);
                let patterns = values.iter().map(|value| match shaped(method, value, &pattern) {
                    Condition::Unknown(_) if method == "dom" => {
                        pattern(Shape::Pattern, &format!(r"(?:^|\.){}(?:[.:]|$)", escape(value)))
                    }
                    other => other,
                });
                return Condition::any(patterns.collect());
            }
        }
    }
    hosts.dedup();
    Condition::any(hosts.chunks(100).map(Condition::hosts).chain(longer).collect())
}
