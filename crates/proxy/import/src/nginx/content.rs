//! What a location does with a request that no `return` has answered: its guards, its headers, and `proxy_pass`.

use super::guards::{copied_header, sign_in, user_header};
use super::location::Selector;
use super::variables::groups_of;
use super::{Nginx, Scope};
use crate::condition::{Case, Condition, Shape};
use crate::model::{Action, Edit, Side, Step};
use crate::source::{Directive, strs};
use crate::text::{self, Pairs, escape, is_among, literal, quote};

impl<'a> Nginx<'a, '_> {
    pub(super) fn content(&mut self, scope: &Scope<'a>, depth: usize) -> Result<Step, String> {
        self.model.spend(1 + scope.0.iter().map(|block| block.block.len()).sum::<usize>() / 256)?;
        let own = scope.own();
        let mut steps = self.guards(scope);
        // What serves a request is not inherited, except by the `if` and `limit_except` of a location.
        let start = scope.0.iter().rposition(|block| is_among(block.name(), "location server")).unwrap_or(0);
        let place = Scope(scope.0[start..].to_vec());
        if let Some(files) = place.last("try_files") {
            return self.try_files(scope, files, steps, depth);
        }
        steps.extend(self.response_headers(scope));
        steps.extend(self.error_pages(scope));
        if let Some(pass) = place.last("proxy_pass grpc_pass") {
            let limit = scope.last("client_max_body_size");
            steps.push(match text::size(limit.map_or("1m", |limit| limit.word(1)), 1024) {
                Ok(size) if size == "false" => Step::new(own, Action::nothing()),
                Ok(size) => Step::new(own, Action::rule("body_max", &size)),
                Err(why) => self.model.instead(limit.unwrap_or(own), &Action::nothing(), &why),
            });
            steps.extend(self.compression(scope));
            steps.push(self.for_each_value(scope, pass, pass.word(1), &mut |nginx, url| nginx.pass(scope, pass, url)));
        } else if let Some(other) = place.last("fastcgi_pass uwsgi_pass scgi_pass memcached_pass stub_status") {
            steps.push(self.model.unserved(other, "let a target that speaks HTTP do this"));
        } else if own.block.iter().any(|it| it.name() == "return" || it.name() == "deny" && it.word(1) == "all")
            || own.name() == "server" && own.block.iter().any(|it| it.words == ["location", "/"])
        {
            steps.push(Step::new(own, Action::status(404)));
        } else if let Some(root) = scope.last("root alias") {
            steps.push(self.model.files(root));
        } else {
            steps.push(Step::new(own, Action::status(404)));
        }
        Ok(Step::each(own, steps))
    }

    /// No file exists, so its last argument decides. `steps` are the guards before it.
    fn try_files(
        &mut self,
        scope: &Scope<'a>,
        files: &Directive,
        mut steps: Vec<Step>,
        depth: usize,
    ) -> Result<Step, String> {
        let last = files.words.last().map_or("", |last| last);
        let server = Scope(scope.0[..2].to_vec());
        match server
            .own()
            .block
            .iter()
            .find(|it| it.name() == "location" && last.starts_with('@') && it.word(1) == last)
        {
            Some(named) => {
                self.model
                    .notes
                    .unsupported(files, &format!("the proxy serves no static files, so all requests go to {last}"));
                steps.push(self.location(&server.with(named), depth + 1)?);
            }
            None => steps.push(self.model.files(files)),
        }
        Ok(Step::each(scope.own(), steps))
    }

    fn pass(&mut self, scope: &Scope<'a>, pass: &'a Directive, url: &str) -> Step {
        let target = match self.target(scope, url) {
            Ok(target) => target,
            Err(why) => return self.model.unserved(pass, &why),
        };
        let (mut steps, groups) = (Vec::new(), groups_of(scope));
        let selector = scope.0.iter().rev().find_map(|block| Selector::of(block));
        let prefix = selector.filter(|it| it.shape != Shape::Pattern).map_or("/", |it| it.text);
        let is_fixed = !pass.word(1).contains('$');
        if !is_fixed && !target.path.is_empty() {
            // With a variable, the URL has the whole path and the whole query. After `rewrite ^ $request_uri`, the query is in `$uri`.
            let has_query_in_uri =
                scope.own().block.iter().any(|it| it.name() == "rewrite" && it.word(2) == "$request_uri");
            steps.push(match self.template(&target.path, groups.as_deref()) {
                Ok(path) if path.contains("{uri}") || path.contains("{query}") || has_query_in_uri => {
                    self.model.step(pass, Action::Rewrite(path), groups.as_deref())
                }
                Ok(path) => self.model.step(pass, Action::Rewrite(path + "?"), groups.as_deref()),
                Err(why) => self.model.unserved(pass, &why),
            });
        } else if !target.path.is_empty() && target.path != prefix {
            let step = if selector.is_some_and(|it| it.shape == Shape::Exact) {
                self.model.step(pass, Action::Rewrite(literal(&target.path)), None)
            } else {
                self.model.replace_prefix(pass, prefix, &literal(&target.path), Case::Matters)
            };
            steps.push(step.when(Condition::Rewritten.negated()));
        }
        steps.splice(..0, self.request_headers(scope, pass, &target.host));

        let redirects = scope.all("proxy_redirect");
        let is_default = |it: &&Directive| it.word(1) == "default";
        if is_fixed && pass.name() == "proxy_pass" && (redirects.is_empty() || redirects.iter().any(is_default)) {
            let (from, to) = if target.path.is_empty() { (format!("{url}/"), "/") } else { (url.to_owned(), prefix) };
            if !url.contains("unix:") {
                let entry = text::replacement("Location", &format!("^{}", escape(&from)), &literal(to));
                steps.push(self.model.step(pass, Action::Replace(entry), None));
            }
        }
        for directive in [redirects, scope.all("proxy_cookie_path"), scope.all("proxy_cookie_domain")].concat() {
            steps.extend(self.replacement(directive));
        }
        steps.push(Step::new(pass, Action::Forward(self.model.pool(target.pool))));
        Step::each(pass, steps)
    }

    fn replacement(&mut self, directive: &Directive) -> Option<Step> {
        let [name, from, to] = strs(&directive.words)[..] else { return None };
        let pattern =
            from.strip_prefix("~*").map(|it| format!("(?i){it}")).or(from.strip_prefix('~').map(str::to_owned));
        let entry = self.template(to, pattern.as_deref()).and_then(|to| match (name, pattern) {
            ("proxy_redirect", Some(pattern)) => {
                Ok(text::replacement("Location", &format!("^.*?(?:{pattern}).*"), &to))
            }
            (_, None) if from.contains('$') => Err("what it replaces has a variable".to_owned()),
            ("proxy_redirect", None) => Ok(text::replacement("Location", &format!("^{}", escape(from)), &to)),
            ("proxy_cookie_path", None) => {
                Ok(text::replacement("Set-Cookie", &format!("(; *(?i:path)=){}", escape(from)), &format!("{{1}}{to}")))
            }
            (_, None) => {
                let pattern = format!(r"(?i)(; *domain=)\.?{}(;|$)", escape(from.trim_start_matches('.')));
                Ok(text::replacement("Set-Cookie", &pattern, &format!("{{1}}{to}{{2}}")))
            }
            (_, Some(_)) => Err("write its pattern in replace_in_response".to_owned()),
        });
        Some(match entry {
            Ok(entry) => self.model.step(directive, Action::Replace(entry), None),
            Err(why) => self.model.instead(directive, &Action::nothing(), &why),
        })
    }

    /// Unless a directive says otherwise, `Host` is the one in `proxy_pass`.
    fn request_headers(&mut self, scope: &Scope<'a>, pass: &Directive, host: &str) -> Vec<Step> {
        let (mut steps, groups) = (Vec::new(), groups_of(scope));
        let headers = scope.all(if pass.name() == "grpc_pass" { "grpc_set_header" } else { "proxy_set_header" });
        if !headers.iter().any(|header| header.word(1).eq_ignore_ascii_case("host")) {
            steps.push(self.model.header(pass, (Side::Request, Edit::Set), "Host", Ok(literal(host)), None));
        }
        for header in headers {
            let (name, value) = (header.word(1), header.word(2).replace("$proxy_host", host));
            let user = user_header(scope).filter(|_| value == "$remote_user");
            if let Some(written) = user.map(str::to_ascii_lowercase).or(copied_header(scope, &value)) {
                // A guard writes one header, and further ones are copies of it.
                if !written.eq_ignore_ascii_case(name) {
                    let copy = Ok(format!("{{header:{written}}}"));
                    steps.push(self.model.header(header, (Side::Request, Edit::Set), name, copy, None));
                }
                continue;
            }
            if is_among(&name.to_ascii_lowercase(), "connection upgrade") {
                self.model.notes.needless(header, "WebSockets pass, and connections are reused");
                continue;
            }
            steps.push(self.for_each_value(scope, header, &value, &mut |nginx, value| {
                let template = nginx.template(value, groups.as_deref());
                let passes_on = format!("{{header:{}}}", name.to_ascii_lowercase());
                if template.as_ref() == Ok(&passes_on) && !passes_on.contains("x-forwarded-") {
                    nginx.model.notes.needless(header, "the target gets the client's header anyway");
                    return Step::new(header, Action::nothing());
                }
                let edit = if value.is_empty() { Edit::Remove } else { Edit::Set };
                nginx.model.header(header, (Side::Request, edit), name, template, groups.as_deref())
            }));
        }
        steps
    }

    pub(super) fn response_headers(&mut self, scope: &Scope<'a>) -> Vec<Step> {
        let (mut steps, groups) = (Vec::new(), groups_of(scope));
        for hidden in scope.all("proxy_hide_header") {
            steps.push(self.model.header(
                hidden,
                (Side::Response, Edit::Remove),
                hidden.word(1),
                Ok(String::new()),
                None,
            ));
        }
        if let Some(expires) = scope.last("expires").filter(|expires| expires.word(1) != "off") {
            let value = match expires.word(1) {
                "-1" | "epoch" => Ok("no-cache".to_owned()),
                "max" => Ok("max-age=315360000".to_owned()),
                time => text::duration(&time.replace("1y", "365d"), "s").map(|it| format!("max-age={}", it.as_secs())),
            };
            steps.push(self.model.header(expires, (Side::Response, Edit::Set), "Cache-Control", value, None));
        }
        for header in scope.all("add_header") {
            if copied_header(scope, header.word(2)).is_some_and(|copied| copied == "set-cookie") {
                self.model.notes.needless(header, "the client gets the cookies of forward_auth anyway");
                continue;
            }
            steps.push(self.for_each_value(scope, header, header.word(2), &mut |nginx, value| {
                if value.is_empty() {
                    return Step::new(header, Action::nothing());
                }
                let template = nginx.template(value, groups.as_deref());
                nginx.model.header(header, (Side::Response, Edit::Add), header.word(1), template, groups.as_deref())
            }));
        }
        steps
    }

    fn error_pages(&mut self, scope: &Scope<'a>) -> Vec<Step> {
        let mut steps = Vec::new();
        for page in scope.all("error_page") {
            let Some((uri, statuses)) = page.from(1).split_last() else { continue };
            if page.word(1) == "401" && scope.last("auth_request").is_some() && sign_in(scope).is_some() {
                continue;
            }
            let is_its = |it: &&Directive| Selector::of(it).is_some_and(|selector| selector.text == uri);
            let server = Scope(scope.0[..2].to_vec());
            let place = server.own().block.iter().find(is_its).map_or(server.clone(), |location| server.with(location));
            let file = format!("{}{uri}", place.value("root").trim_end_matches('/'));
            let is_there = uri.starts_with('/') && self.reader.surroundings.read(&self.reader.beside(&file)).is_ok();
            if !is_there || statuses.iter().any(|status| status.starts_with('=')) {
                self.model.notes.unsupported(page, "a page has to be a file that is there, and keeps the status");
                continue;
            }
            let intercept = if scope.value("proxy_intercept_errors") == "on" { ", intercept = true" } else { "" };
            let value = format!("{{ file = {}{intercept} }}", quote(&file));
            for status in statuses {
                steps.push(self.model.step(
                    page,
                    Action::rule(&format!("error_pages.{}", text::key(status)), &value),
                    None,
                ));
            }
        }
        steps
    }

    fn compression(&mut self, scope: &Scope<'a>) -> Option<Step> {
        let gzip = scope.last("gzip").filter(|gzip| gzip.word(1) == "on")?;
        let mut types = vec!["text/html".to_owned()];
        types
            .extend(scope.last("gzip_types").iter().flat_map(|it| it.from(1)).filter(|it| *it != "text/html").cloned());
        let mut keys = Pairs::new();
        text::set(&mut keys, "types", &text::list(&types));
        if let Ok(bytes) = text::number(&scope.value("gzip_min_length").replace('k', "000")) {
            text::set(&mut keys, "bytes_min", &bytes.to_string());
        }
        Some(self.model.step(gzip, Action::rule("compress", &text::table(&keys)), None))
    }
}
