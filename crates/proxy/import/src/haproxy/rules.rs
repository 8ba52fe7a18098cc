//! The rules of HAProxy: `tcp-request`, `http-request`, `redirect` and `http-response`.

use base64::Engine;
use sha1::{Digest, Sha1};

use super::acl::{Probe, mentions};
use super::{Haproxy, Section};
use crate::condition::{Case, Condition, Shape};
use crate::model::{Action, Edit, NEW_PATH, NEW_URI, Side, Step};
use crate::source::{Directive, strs};
use crate::text::{self, Pairs, is_among, literal, quote};

/// Actions that only prepare or record something. A condition that reads it has its own note.
const NEEDLESS: &str =
    "capture set-log-level set-var* unset-var* track-sc* set-nice set-tos set-mark sc-* wait-for-body";
/// Actions that let a request in, or keep it out.
const DECIDING: &str = "accept allow reject deny tarpit silent-drop auth";

/// A rule, divided into its action with the arguments, and its condition.
#[derive(Clone, Copy)]
struct Rule<'a> {
    line: &'a Directive,
    action: &'a [String],
    condition: &'a [String],
}

impl<'a> Rule<'a> {
    /// The action begins at the word `start`.
    fn of(line: &'a Directive, start: usize) -> Self {
        let words = line.from(start);
        let (action, condition) =
            words.split_at(words.iter().position(|it| it == "if" || it == "unless").unwrap_or(words.len()));
        Self { line, action, condition }
    }

    fn name(self) -> &'a str {
        self.action.first().map_or("", |name| name)
    }

    /// The word that follows `key`.
    fn value(self, key: &str) -> Option<&'a str> {
        self.action.windows(2).find(|pair| pair[0] == key).map(|pair| &*pair[1])
    }

    fn has(self, flag: &str) -> bool {
        self.action.iter().any(|word| word == flag)
    }
}

impl<'a> Haproxy<'a, '_> {
    /// `settings` are those of the site.
    pub(super) fn request_rules(&mut self, section: Section<'a>, settings: &mut Pairs) -> Result<Vec<Step>, String> {
        let mut steps = Vec::new();
        for delay in section.all("tcp-request inspect-delay") {
            self.model.notes.needless(delay, "");
        }
        let kinds =
            ["tcp-request connection", "tcp-request session", "tcp-request content", "http-request", "redirect"];
        for (kind, start) in kinds.into_iter().zip([2, 2, 2, 1, 0]) {
            if kind == "http-request" {
                steps.extend(self.monitor(section));
            }
            let mut phase = Vec::new();
            for line in section.all(kind) {
                self.model.spend(1 + section.own.block.len() / 16)?;
                let rule = Rule::of(line, start);
                if !self.trusts(section, rule, settings) {
                    phase.push(self.request_rule(section, rule));
                }
            }
            steps.push(Step::new(section.own, Action::Phase(phase.into())));
            if kind == "http-request" {
                steps.extend(self.old_rules(section, Side::Request));
            }
        }
        Ok(steps)
    }

    /// The usual forms of the rules that HAProxy had before 2.1. Other forms stay untaken.
    fn old_rules(&mut self, section: Section<'a>, side: Side) -> Vec<Step> {
        let mut steps = Vec::new();
        for line in &section.own.block {
            let rule = Rule::of(line, 0);
            let step = match (side, &strs(rule.action)[..]) {
                (Side::Request, ["reqadd", header]) | (Side::Response, ["rspadd", header]) => {
                    let Some((name, value)) = header.split_once(':') else { continue };
                    let edit =
                        if name.to_ascii_lowercase().starts_with("x-forwarded-") { Edit::Set } else { Edit::Add };
                    self.model.header(line, (side, edit), name, Ok(literal(value.trim())), None)
                }
                (Side::Request, ["reqrep", pattern, to]) => {
                    let Some((pattern, to)) = of_request_line(pattern, to) else { continue };
                    let step = self.model.step(line, Action::Rewrite(to), Some(&pattern));
                    step.when(Condition::path(Shape::Pattern, &pattern, Case::Matters))
                }
                _ => continue,
            };
            steps.push(step.when(self.condition(section, rule.condition)));
        }
        steps
    }

    /// Takes a rule that believes the forwarding headers only of some networks.
    fn trusts(&mut self, section: Section<'a>, rule: Rule<'_>, settings: &mut Pairs) -> bool {
        let is_forwarded = |name: &String| name.eq_ignore_ascii_case("x-forwarded-for");
        let (networks, header) = match (rule.name(), self.condition(section, rule.condition).networks()) {
            ("del-header", Some(networks)) if rule.action.get(1).is_some_and(is_forwarded) => (networks.others(), None),
            ("set-src", Some(networks)) => {
                let sample =
                    rule.action.get(1).and_then(|sample| sample.split_once('(')).filter(|it| it.0.contains("hdr"));
                let Some(header) = sample.and_then(|(_, rest)| rest.split([',', ')']).next()) else { return false };
                (networks, Some(header))
            }
            _ => return false,
        };
        // Unlike `set-src`, removing the header does not change whom `src` means. So a guard would now see other addresses.
        let has_src = |line: &Directive| !std::ptr::eq(line, rule.line) && line.words.iter().any(|word| word == "src");
        let is_own = section.own.name() != "backend";
        // A guard before `set-src` sees the address of the connection, but the proxy's guards see the one that is set.
        let is_earlier_guard = |line: &Directive| {
            let is_earlier = line.name() == "tcp-request" || line.origin.line < rule.line.origin.line;
            let decides = line.words.iter().take(3).any(|word| is_among(word, DECIDING));
            is_earlier && decides && mentions(section, &line.words, "src")
        };
        let mut lines = section.defaults.into_iter().chain([section.own]).flat_map(|section| &section.block);
        let changes_guards =
            if header.is_some() { lines.any(is_earlier_guard) } else { section.own.block.iter().any(has_src) };
        if networks.is_empty() || !is_own || changes_guards {
            return false;
        }
        text::set(settings, "trusted_proxies", &text::list(&networks.networks()));
        if let Some(header) = header {
            text::set(settings, "client_address_header", &quote(header));
        }
        true
    }

    fn request_rule(&mut self, section: Section<'a>, rule: Rule<'_>) -> Step {
        let line = rule.line;
        let step = match strs(rule.action)[..] {
            ["deny" | "tarpit" | "reject" | "silent-drop" | "auth", ..] => return self.refusal(section, rule),
            ["accept"] if mentions(section, rule.condition, "ssl_hello_type") => {
                let is_later = |other: &&Directive| other.origin.line > line.origin.line;
                if section.all("tcp-request content reject").iter().any(is_later) {
                    self.model.notes.undecided(line, "no route can ask whether a connection begins with TLS");
                } else {
                    self.model.notes.needless(line, "the proxy waits for the name in TLS anyway");
                }
                return Step::new(line, Action::nothing());
            }
            ["allow" | "accept"] => Step::new(line, Action::Leave),
            ["redirect", kind, to, ..] => self.redirect(rule, kind, to),
            ["return", ..] => self.answer(rule),
            ["set-path", to] => self.rewrite(line, template(to), None),
            ["set-query", to] => self.rewrite(line, template(to).map(|to| format!("{NEW_PATH}?{to}?")), None),
            ["replace-path" | "replace-uri", pattern, to] if !pattern.contains("://") && !pattern.contains(r"\?") => {
                let step = self.rewrite(line, template(to).map(|to| with_groups(&to)), Some(pattern));
                step.when(Condition::path(Shape::Pattern, pattern, Case::Matters))
            }
            ["set-header" | "add-header" | "del-header", ..] => self.header(rule, Side::Request),
            ["set-src", ..] => {
                self.model.notes.undecided(line, "with trusted_proxies, all guards see the forwarded address");
                return Step::new(line, Action::nothing());
            }
            ["use-service", "prometheus-exporter"] => self.model.unserved(line, "`admin` in [proxy] serves /metrics"),
            ["set-uri" | "set-pathq" | "replace-uri" | "replace-pathq" | "set-method", ..] => {
                self.model.unserved(line, "write it as `rewrite`")
            }
            ["cache-use" | "early-hint" | "normalize-uri" | "set-timeout" | "disable-l7-retry", ..] => {
                return self.model.instead(line, &Action::nothing(), "the proxy has no such action");
            }
            [name, ..] if is_among(name, NEEDLESS) => {
                if !name.starts_with("track-sc") {
                    self.model.notes.needless(line, "");
                }
                return Step::new(line, Action::nothing());
            }
            _ => {
                self.model.notes.undecided(line, "the proxy has no such action, and it may keep somebody out");
                return Step::new(line, Action::nothing());
            }
        };
        step.when(self.condition(section, rule.condition))
    }

    /// A rule that refuses. If that depends on a password or a rate, it is such a guard wherever those decide.
    fn refusal(&mut self, section: Section<'a>, rule: Rule<'_>) -> Step {
        let line = rule.line;
        let [mut good, mut bad] = [true, false].map(|passes| Probe { passes, met: Vec::new() });
        let even_if_good = self.probed(section, rule.condition, Some(&mut good));
        let if_bad = self.probed(section, rule.condition, Some(&mut bad));
        let status = rule.value("deny_status").or(rule.value("status")).and_then(|status| status.parse().ok());
        let status = status.filter(|status| (200..600).contains(status));
        let refusal = Step::new(line, Action::status(status.unwrap_or(if rule.name() == "auth" { 401 } else { 403 })));
        bad.met.dedup();
        let guard = match &bad.met[..] {
            [] => return refusal.when(if_bad),
            [test] if test[0].starts_with("http_auth") => self.password(rule, test),
            [test] => self.rate(section, test),
            _ => Err("a route has one list of users, and one rate".to_owned()),
        };
        let guard = match guard {
            Ok((action, when)) => self.model.step(line, action, None).when(when),
            Err(why) => self.model.instead(line, &Action::rule("basic_auth", ""), &why),
        };
        Step::first(line, vec![refusal.when(even_if_good), guard.when(if_bad)])
    }

    fn password(&mut self, rule: Rule<'_>, test: &[String]) -> Result<(Action, Condition), String> {
        let name = test[0].trim_start_matches("http_auth(").trim_end_matches(')');
        let list = self.all.iter().find(|it| it.name() == "userlist" && it.word(1) == name);
        let mut users = Pairs::new();
        for user in list.ok_or("its userlist is not in this file")?.take_all().all("user") {
            let hash = match user.word(2) {
                // The proxy takes no plain password. This hash is weak, but says less than the original did.
                "insecure-password" => {
                    format!("{{SHA}}{}", base64::engine::general_purpose::STANDARD.encode(Sha1::digest(user.word(3))))
                }
                _ => user.word(3).to_owned(),
            };
            text::set(&mut users, &text::key(user.word(1)), &quote(&hash));
        }
        let realm = rule.value("realm").map(|realm| format!("realm = {}, ", quote(realm))).unwrap_or_default();
        Ok((Action::rule("basic_auth", &format!("{{ {realm}users = {} }}", text::table(&users))), Condition::always()))
    }

    /// The limit for a test like `sc_http_req_rate(0) gt 20`, and which requests are counted.
    fn rate(&mut self, section: Section<'a>, test: &[String]) -> Result<(Action, Condition), String> {
        let count = match strs(test)[1..] {
            ["gt", count] => text::number(count)?,
            ["ge", count] => text::number(count)?.saturating_sub(1),
            _ => return Err("only `gt` and `ge` make a limit".to_owned()),
        };
        let kind = if test[0].contains("conn_rate") { "conn_rate(" } else { "http_req_rate(" };
        if kind == "conn_rate(" && section.is_http() {
            return Err("for HTTP, the proxy counts requests and not connections".to_owned());
        }
        let start = |line: &Directive| line.words.iter().position(|word| word.starts_with("track-sc"));
        let trackers = Vec::from_iter(section.own.block.iter().filter_map(|line| Some(Rule::of(line, start(line)?))));
        let [tracker] = trackers[..] else { return Err("its section needs exactly one track-sc".to_owned()) };
        let by = match tracker.action.get(1).map_or("", |key| key).trim_start_matches("req.").split_once('(') {
            None if tracker.has("src") => String::new(),
            Some(("hdr" | "fhdr", name)) => {
                format!(", by = {}", quote(&format!("header:{}", name.trim_end_matches(')'))))
            }
            Some(("cook", name)) => format!(", by = {}", quote(&format!("cookie:{}", name.trim_end_matches(')')))),
            _ => return Err("the proxy counts by address, header or cookie".to_owned()),
        };
        let owner = tracker.value("table").map_or(Some(section), |name| self.backend_named(name));
        let table = owner.and_then(|owner| owner.own.take().last("stick-table")).ok_or("its stick-table is missing")?;
        let period = table.words.iter().find_map(|word| word.split_once(kind)?.1.split(')').next());
        let period = text::time(period.ok_or("its stick-table does not store this rate")?, "ms")?;
        let value = format!("{{ rate = \"{count}/{}\", burst = {count}{by} }}", period.trim_matches('"'));
        Ok((Action::RateLimit(value, table.origin.line.to_string()), self.condition(section, tracker.condition)))
    }

    fn redirect(&mut self, rule: Rule<'_>, kind: &str, to: &str) -> Step {
        let status = rule.value("code").and_then(|code| code.parse().ok()).unwrap_or(302);
        let slash = if rule.has("append-slash") { "/" } else { "" };
        let rest = if rule.has("drop-query") || rule.has("append-slash") { NEW_PATH } else { NEW_URI };
        let to = template(to).map(|to| to.replace("{header:host}", "{host}")).and_then(|to| match kind {
            _ if rule.has("set-cookie") || rule.has("clear-cookie") => Err("a redirect sets no cookie".to_owned()),
            "location" => Ok(to),
            "prefix" => Ok(format!("{}{rest}{slash}", if to == "/" { "" } else { &to })),
            _ => Ok(format!("{to}://{{host}}{rest}{slash}")),
        });
        match to {
            Ok(to) => self.model.step(rule.line, Action::Redirect(status, to), None),
            Err(why) => self.model.unserved(rule.line, &why),
        }
    }

    fn answer(&mut self, rule: Rule<'_>) -> Step {
        let status = rule.value("status").and_then(|status| status.parse().ok()).unwrap_or(200);
        let (mut more, mut steps) = (Pairs::new(), Vec::new());
        let text = rule.value("string").or(rule.value("lf-string").filter(|text| !text.contains('%')));
        for (key, value) in [("body", text), ("file", rule.value("file")), ("content_type", rule.value("content-type"))]
        {
            more.extend(value.map(|value| (key.to_owned(), quote(value))));
        }
        for header in rule.action.windows(3).filter(|words| words[0] == "hdr") {
            steps.push(self.model.header(
                rule.line,
                (Side::Response, Edit::Set),
                &header[1],
                template(&header[2]),
                None,
            ));
        }
        steps.push(if text.is_none() && rule.action.iter().any(|word| is_among(word, "lf-* errorfile*")) {
            self.model.instead(rule.line, &Action::status(status), "a body has no variables")
        } else {
            self.model.step(rule.line, Action::Answer(status, more), None)
        });
        Step::each(rule.line, steps)
    }

    fn rewrite(&mut self, line: &Directive, to: Result<String, String>, groups: Option<&str>) -> Step {
        // The usual way to remove a prefix.
        if let Some((pattern, with)) =
            line.word(2).strip_prefix("%[path,regsub(").and_then(|it| it.strip_suffix(")]")?.split_once(','))
            && pattern.starts_with('^')
            && !pattern.contains(['(', '|', '$'])
            && !with.contains([',', '\\'])
        {
            let pattern = format!("{pattern}(.*)");
            let step = self.model.step(line, Action::Rewrite(format!("{}{{1}}", literal(with))), Some(&pattern));
            return step.when(Condition::path(Shape::Pattern, &pattern, Case::Matters));
        }
        match to {
            Ok(to) => self.model.step(line, Action::Rewrite(to), groups),
            Err(why) => self.model.unserved(line, &why),
        }
    }

    fn header(&mut self, rule: Rule<'_>, side: Side) -> Step {
        let (edit, name, value) = match strs(rule.action)[..] {
            ["set-header", name, value] => (Edit::Set, name, value),
            // The proxy has removed what the client sent, and adds its own.
            ["add-header", name, value] if name.to_ascii_lowercase().starts_with("x-forwarded-") => {
                (Edit::Set, name, value)
            }
            ["add-header", name, value] => (Edit::Add, name, value),
            ["del-header", name] if side == Side::Request && name.eq_ignore_ascii_case("x-forwarded-for") => {
                (Edit::Set, name, "%[src]")
            }
            ["del-header", name, "-m", _]
                if side == Side::Request && name.to_ascii_lowercase().starts_with("x-forwarded-") =>
            {
                (Edit::Set, "x-forwarded-for", "%[src]")
            }
            ["del-header", name] => (Edit::Remove, name, ""),
            _ if side == Side::Request => {
                self.model.notes.undecided(rule.line, "a rule changes one header, which it names");
                return Step::new(rule.line, Action::nothing());
            }
            _ => return self.model.instead(rule.line, &Action::nothing(), "a rule changes one header, which it names"),
        };
        self.model.header(rule.line, (side, edit), name, template(value), None)
    }

    /// The steps for the answers of targets.
    pub(super) fn response_rules(&mut self, section: Section<'a>) -> Vec<Step> {
        let mut steps = self.old_rules(section, Side::Response);
        for line in [section.all("http-response"), section.all("http-after-response")].concat() {
            let rule = Rule::of(line, 1);
            let step = match strs(rule.action)[..] {
                ["set-header" | "add-header" | "del-header", ..] => self.header(rule, Side::Response),
                ["replace-header", name, pattern, with] => match template(with) {
                    Ok(with) => {
                        let entry = text::replacement(name, &format!("^.*?(?:{pattern}).*"), &with_groups(&with));
                        self.model.step(line, Action::Replace(entry), None)
                    }
                    Err(why) => self.model.instead(line, &Action::nothing(), &why),
                },
                [name, ..] if is_among(name, "deny silent-drop lua.*") => {
                    self.model.notes.undecided(line, "the proxy does not judge responses");
                    continue;
                }
                _ => {
                    self.model.notes.unsupported(line, "");
                    continue;
                }
            };
            // Here, a header is that of the response.
            let reads_response = |word: &String| word.starts_with("hdr") || word.starts_with("cook");
            let acls =
                rule.condition.iter().flat_map(|name| section.all(&format!("acl {}", name.trim_start_matches('!'))));
            let is_about_response = acls.flat_map(|acl| acl.from(2)).chain(rule.condition).any(reads_response);
            let when = if is_about_response {
                Condition::unknown("the response")
            } else {
                self.condition(section, rule.condition)
            };
            steps.push(step.when(when));
        }
        steps
    }
}

/// The pattern on the path and the template, for a `reqrep` that keeps the method and replaces the beginning of the path.
fn of_request_line(pattern: &str, to: &str) -> Option<(String, String)> {
    let forms = [("^([^ :]*) /", "\\1 /"), ("^([^ ]*) /", "\\1 /"), ("^([^ :]* /)", "\\1"), ("^([^ ]* /)", "\\1")];
    let (from, to) = forms.iter().find_map(|form| pattern.strip_prefix(form.0).zip(to.strip_prefix(form.1)))?;
    let from = from.strip_suffix("(.*)")?;
    let to = to.strip_suffix("\\2")?;
    (!from.contains(['(', ' '])).then(|| (format!("^/{from}(.*)"), format!("/{}{{1}}", literal(to))))
}

/// Writes `\1` as `{1}`.
fn with_groups(text: &str) -> String {
    (1..=9).fold(text.to_owned(), |text, number| text.replace(&format!("\\{number}"), &format!("{{{number}}}")))
}

/// The template for a text in HAProxy's log format.
fn template(text: &str) -> Result<String, String> {
    let (mut template, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('%') {
        template += &literal(before);
        let end = after.find(|sign: char| !sign.is_ascii_alphabetic()).unwrap_or(after.len());
        let bracketed = after.strip_prefix('[').and_then(|after| after.split_once(']'));
        let (sample, after) =
            bracketed.or(after.strip_prefix('%').map(|after| ("%", after))).unwrap_or(after.split_at(end));
        rest = after;
        let header = sample.trim_start_matches("req.").strip_prefix("hdr(").and_then(|name| name.strip_suffix(')'));
        template += &match (sample, header.filter(|name| !name.contains([',', ')']))) {
            (_, Some(name)) => format!("{{header:{}}}", name.to_ascii_lowercase()),
            _ => variable(sample).ok_or(format!("the proxy has no variable like {sample}"))?.to_owned(),
        };
    }
    Ok(template + &literal(rest))
}

fn variable(sample: &str) -> Option<&'static str> {
    Some(match sample {
        "%" => "%",
        "src" | "ci" => "{client}",
        "dst_port" | "fp" => "{port}",
        "path" | "HP" => NEW_PATH,
        "url" | "pathq" | "HU" => NEW_URI,
        "capture.req.uri" => "{uri}",
        "query" => "{query}",
        "method" | "HM" => "{method}",
        "unique-id" | "ID" | "uuid()" | "uuid" => "{request_id}",
        "ssl_fc,iif(https,http)" => "{scheme}",
        "ssl_c_der,base64" => "{certificate}",
        "ssl_c_s_dn(cn)" | "ssl_c_s_dn(CN)" => "{common_name}",
        sample if super::acl::is_host(sample) => "{host}",
        _ => return None,
    })
}
