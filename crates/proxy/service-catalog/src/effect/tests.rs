use std::path::Path;

use crate::File;

const FRONT: &str = "[services.front]\nlisten = ':80'\n";
const APP: &str = "\n[services.app]\ntargets = ['a:1']\n";
const TLS: &str = "tls.certificates = [{ cert = 'a', key = 'b' }]\n";
const TO_APP: &str = "routes = [{ path = '/app', to = 'app' }]\n";
const GUARD: &str = "rules.allow = ['10.0.0.0/8']";

/// `LINE KEY` of each warning, or of each error after `refused`.
fn said(parts: &[&str]) -> String {
    let (prefix, lines) = match File::parse(parts.concat().as_bytes(), Path::new("/")) {
        Ok(file) => ("", file.warnings(&file.settings)),
        Err(errors) => ("refused ", errors),
    };
    let place = |error: &crate::FileError| {
        let key = error.message.split(':').next().unwrap_or_default().trim_start_matches("services.");
        format!("{prefix}{} {key}", error.line.unwrap_or(0))
    };
    Vec::from_iter(lines.iter().map(place)).join(", ")
}

fn routes(list: &[&str]) -> String {
    let sections: Vec<_> = list.iter().map(|route| format!("{{ {route} }},\n")).collect();
    said(&[FRONT, "targets = ['a:1']\nroutes = [\n", &sections.concat(), "]"])
}

#[test]
fn settings_of_a_port_need_a_port() {
    assert_eq!(said(&[FRONT, TO_APP, APP, "timeouts.body = '1s'\nretries = 0"]), "");
    for (setting, key) in [
        (TLS, "tls"),
        ("accept_proxy_protocol = true", "accept_proxy_protocol"),
        ("trusted_proxies = ['10.0.0.0/8']", "trusted_proxies"),
        ("protocol = 'http2'", "protocol"),
        ("timeouts.idle = '1s'", "timeouts.idle"),
        ("routes = [{ to = 'front' }]", "routes"),
    ] {
        assert_eq!(said(&[FRONT, TO_APP, APP, setting]), format!("7 app.{key}"));
    }
    assert_eq!(
        said(&[FRONT, TO_APP, APP, "accept_proxy_protocol = true\n", GUARD]),
        "refused 7 app.accept_proxy_protocol"
    );
}

#[test]
fn settings_of_targets_need_targets() {
    for key in ["policy = 'random'", "health = {}", "timeouts.response_head = '1s'", "target_protocol = 'http2'"] {
        let name = key.split(' ').next().unwrap_or_default();
        assert_eq!(said(&[FRONT, TO_APP, key, APP]), format!("4 front.{name}"));
    }
    assert_eq!(said(&[FRONT, TO_APP, "target_tls = {}", APP]), "refused 3 front.routes.1");
    assert_eq!(said(&[FRONT, TO_APP, "target_tls = {}", APP, "target_tls = {}"]), "4 front.target_tls");
    assert_eq!(
        said(&[FRONT, "targets = ['a:1']\ngroups.default = 1\ngroups.next = 1\ngroups.old = 0"]),
        "5 front.groups.next"
    );
    assert_eq!(said(&[FRONT, "targets = ['a:1']\nsticky = 'client'"]), "4 front.sticky");
    assert_eq!(said(&[FRONT, "targets = ['a:1']\nroutes = [{ to = 'app' }]", APP]), "3 front.targets");
    assert_eq!(said(&[FRONT, "targets = ['a:1']\nprotocol = 'tcp'\ntimeouts.idle = '1s'"]), "5 front.timeouts.idle");
}

#[test]
fn a_service_that_only_dns_leads_to_restricts_nobody() {
    const DNS: &str = "proxy.dns = ':53'";
    assert_eq!(said(&[APP]), "2 app");
    assert_eq!(said(&[DNS, APP, "health = {}"]), "");
    assert_eq!(said(&[DNS, APP, "retries = 0"]), "4 app.retries");
    assert_eq!(said(&[DNS, APP, TLS, "tls.client_ca = 'ca'"]), "refused 5 app.tls.client_ca");
    assert_eq!(said(&["proxy.dns_domain = 'lb'\n", FRONT]), "1 proxy.dns_domain");
}

#[test]
fn only_a_port_with_the_same_authorities_leads_to_a_service_with_client_ca() {
    let with = |ca: &str| said(&[FRONT, TO_APP, TLS, ca, APP, TLS, "tls.client_ca = 'ca'"]);
    assert_eq!([with(""), with("tls.client_ca = 'other'")], ["3 front.routes.1"; 2]);
    assert_eq!(with("tls.client_ca = './ca'"), "");
}

#[test]
fn a_route_that_an_earlier_one_covers_is_reported() {
    for (earlier, later) in [
        ("path = '/a/'", "path = '/a'"),
        ("path = '/a'", "path = '/a/b', host = 'x'"),
        ("host = '*.test'", "host = '*.a.TEST'"),
        ("host = 'a.test'", "host = ['b.test', 'a.test']"),
        ("methods = ['GET', 'PUT']", "methods = 'put'"),
        ("headers.a = '1'", "headers = { A = '1', b = '2' }"),
        ("pattern = 'x$'", "pattern = 'x$', path = '/a'"),
        ("path = '/'", "pattern = 'x$'"),
    ] {
        assert_eq!(routes(&[earlier, later]), "6 front.routes.2", "{earlier} before {later}");
        assert_eq!(
            routes(&[earlier, &format!("{later}, {GUARD}")]),
            "refused 4 front.routes",
            "{earlier} before {later}"
        );
    }
    for (earlier, later) in [
        ("path = '/a/b'", "path = '/a'"),
        ("path = '/a'", "path = '/ab'"),
        ("host = 'a.test'", "host = '*.test'"),
        ("host = '*.a.test'", "host = 'a.test'"),
        ("methods = 'GET'", "path = '/a'"),
        ("headers.a = '1'", "headers.a = '2'"),
        ("pattern = 'x$'", "path = '/x'"),
    ] {
        assert_eq!(routes(&[earlier, &format!("{later}, {GUARD}")]), "", "{earlier} before {later}");
    }
}

#[test]
fn a_restriction_that_is_never_reached_is_refused_unless_another_does_its_work() {
    assert_eq!(routes(&["path = '/'", "path = '/a', rules.answer = { status = 403 }"]), "refused 4 front.routes");
    assert_eq!(routes(&[&format!("path = '/', {GUARD}"), &format!("path = '/a', {GUARD}")]), "6 front.routes.2");
    assert_eq!(routes(&[&format!("headers.X-Forwarded-Proto = 'http', {GUARD}")]), "refused 5 front.routes.1");
    let guarded = format!("listen = ':81'\nroutes = [{{ path = '/admin', {GUARD} }}]");
    assert_eq!(said(&[FRONT, TO_APP, APP, &guarded]), "refused 3 front.routes.1");
}

#[test]
fn nothing_behind_a_fixed_answer_has_an_effect() {
    let answer = "rules.redirect = 'https://a.test/'\n";
    assert_eq!(said(&[FRONT, answer]), "");
    assert_eq!(
        said(&[FRONT, answer, "targets = ['a:1']\nrules.rewrite = '/b'"]),
        "5 front.rules.rewrite, 4 front.targets"
    );
    assert_eq!(said(&[FRONT, answer, TO_APP, APP]), "4 front.routes.1");
}

#[test]
fn habits_from_other_proxies_are_noticed() {
    for (route, expected) in [
        ("rules = { allow = ['10.0.0.0/8'], deny = ['0.0.0.0/0'] }", "5 front.routes.1"),
        ("rules = { allow = ['10.0.0.0/8'], deny = ['10.9.0.0/16'] }", ""),
        ("rules.request_headers.X-Client = '$remote_addr'", "5 front.routes.1"),
        ("rules.response_headers.X-Client = '%[src]'", "5 front.routes.1"),
        ("rules.rewrite = '/v/$1'", "5 front.routes.1"),
        ("rules.rewrite = '/odata/$metadata'", ""),
        ("path = '/old', rules.answer.status = 301", "5 front.routes.1"),
        ("host = '_'", "5 front.routes.1"),
        ("pattern = '~* php$', rules.answer.status = 403", "refused 5 front.routes.1"),
        (r"pattern = '^/a\?admin=1', rules.deny = ['::/0']", "refused 5 front.routes.1"),
        ("pattern = '^/a/?$', rules.deny = ['::/0']", ""),
    ] {
        assert_eq!(routes(&[route]), expected, "{route}");
    }
}

#[test]
fn a_guard_is_refused_whose_pattern_lies_below_an_earlier_path() {
    let after_api = |pattern: &str| routes(&["path = '/api'", &format!("pattern = '{pattern}', {GUARD}")]);
    for pattern in ["^/api/admin", r"^/api/(a|b)\d+$", "^/api/a|^/api/b"] {
        assert_eq!(after_api(pattern), "refused 6 front.routes.2", "{pattern}");
    }
    for pattern in ["^/api", "^/api/?x", "/api/admin", "^/api/a|^/b", "^/apis/a"] {
        assert_eq!(after_api(pattern), "", "{pattern}");
    }
}

#[test]
fn a_shadowed_route_is_refused_if_its_guarded_targets_can_be_reached_without_the_guard() {
    let shadowed = "routes = [{ path = '/' }, { path = '/admin', to = 'app' }]\n";
    assert_eq!(said(&[FRONT, shadowed, "targets = ['a:1']", APP, GUARD]), "refused 3 front.routes.2");
    assert_eq!(said(&[FRONT, shadowed, "targets = ['b:1']", APP, GUARD]), "3 front.routes.2");
}

#[test]
fn rules_of_a_service_that_is_only_asked_are_reported() {
    let asks = "targets = ['b:1']\nrules.forward_auth.service = 'app'";
    assert_eq!(said(&[FRONT, asks, APP]), "");
    assert_eq!(said(&[FRONT, asks, APP, GUARD]), "refused 7 app.rules");
    assert_eq!(said(&[FRONT, asks, APP, "rules.compress = true"]), "7 app.rules");
}

#[test]
fn a_guard_is_refused_whose_path_an_earlier_pattern_takes_or_that_no_request_meets() {
    let guarded = format!("path = '/a/b', {GUARD}");
    for (pattern, expected) in [("^/a", "refused 6 front.routes.2"), ("^/a$", ""), ("^/a/b/c", ""), ("^/a.*x", "")] {
        assert_eq!(routes(&[&format!("pattern = '{pattern}'"), &guarded]), expected, "{pattern}");
    }
    for condition in ["pattern = '^admin'", "pattern = '^/my%20files'", "methods = ['POST|PUT']"] {
        assert_eq!(routes(&[&format!("{condition}, {GUARD}")]), "refused 5 front.routes.1", "{condition}");
    }
}

#[test]
fn a_guarded_pattern_is_refused_behind_a_wider_pattern_and_behind_any_lax_route() {
    let guarded = format!("pattern = '^/api/admin', methods = ['POST', 'DELETE'], {GUARD}");
    assert_eq!(routes(&["pattern = '^/api/'", &guarded]), "refused 6 front.routes.2");
    let strict = "methods = ['DELETE'], rules.answer.status = 405";
    assert_eq!(routes(&[strict, "path = '/api'", &guarded]), "refused 7 front.routes.3");
}
