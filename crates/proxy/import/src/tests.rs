//! What the comparison with the real programs, in `tests/proxy/test_migration.py`, cannot show.

use std::path::Path;

use crate::addresses::Addresses;
use crate::fuzz::{Texts, checked};
use crate::{Format, Import, Verdict, import};

fn translated(text: &str) -> Import {
    let import = checked(text, None).expect("the syntax is right");
    assert_eq!(import.errors, [""; 0], "{}", import.toml);
    import
}

fn assert_has(import: &Import, parts: &[&str]) {
    for part in parts {
        assert!(import.toml.contains(part), "{part} is not in\n{}", import.toml);
    }
}

fn nginx(guard: &str) -> String {
    format!("server {{\nlisten 80;\nlocation / {{\n{guard}\nproxy_pass http://app;\n}}\n}}\n")
}

fn haproxy(guard: &str) -> String {
    format!(
        "frontend web\nmode http\nbind :80\n{guard}\ndefault_backend app\nbackend app\nserver a app:80\nbackend b\nserver b b:80\n"
    )
}

fn caddy(guard: &str) -> String {
    format!(":80 {{\nencode gzip\nreverse_proxy app:80\n{guard}\n}}\n")
}

/// The files that are compared with the real programs.
fn examples() -> Vec<(Format, String)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/proxy/configurations");
    let mut files = Vec::from_iter(folder.read_dir().expect("the folder is there").flatten().map(|entry| entry.path()));
    files.sort();
    let format = |file: &Path| match file.extension().and_then(|end| end.to_str()) {
        Some("conf") => Format::Nginx,
        Some("cfg") => Format::Haproxy,
        _ => Format::Caddy,
    };
    files.iter().map(|file| (format(file), std::fs::read_to_string(file).expect("it is text"))).collect()
}

/// A seeded source of numbers below a bound.
fn numbers(mut state: u64) -> impl FnMut(usize) -> usize {
    move |bound| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % bound
    }
}

#[test]
fn the_text_tells_its_format() {
    for (format, text) in examples() {
        assert_eq!(translated(&text).format, format, "{text}");
    }
    assert_eq!(Format::of("example.com\nreverse_proxy app:80"), Format::Caddy);
    assert_eq!(Format::of("location / { proxy_pass http://app; }"), Format::Nginx);
}

#[test]
fn a_guard_that_cannot_be_translated_keeps_the_result_from_loading() {
    let of_nginx = [
        "access_by_lua_block { if x then ngx.exit(403) end }",
        "include guards.conf;",
        "limit_conn clients 5;",
        "limit_req zone=elsewhere;",
        "if ($args ~ debug) { return 403; }",
        "if ($ssl_client_verify != SUCCESS) { return 403; }",
        "deny office.example.com;",
        "auth_basic closed;",
        "auth_request /$tenant;",
        "satisfy any; allow 10.0.0.0/8; deny all; auth_basic a; auth_basic_user_file users;",
        "modsecurity on;",
        "include snippets/modules/guards.conf;",
        "shib_request /authorizer;",
        "ssl_ocsp on;",
    ];
    let of_haproxy = [
        "http-request deny if { src -f missing.lst }",
        "http-request deny if { req.body -m sub evil }",
        "http-request lua.check",
        "http-request redirect location /login unless { var(txn.ok) -m bool }",
        "http-request auth unless { http_auth(missing) }",
        "use_backend b if { src 10.0.0.0/8 }",
        "tcp-request connection reject if { src_conn_cur gt 10 }",
        "reqdeny ^Evil",
        "http-request deny if { ssl_fc_sni -m found }",
        "http-request set-src hdr(x-client)\ntcp-request connection reject unless { src 10.0.0.0/8 }",
        "tcp-request content reject unless { req.ssl_hello_type 1 }",
        "bind :443 ssl crt a.pem ca-file ca.pem verify required crl-file a.crl",
    ];
    let of_caddy =
        ["authorize with policy", "login", "import missing", "respond @unknown 403", "basicauth {\nann plain\n}"];
    for text in [&of_nginx.map(nginx)[..], &of_haproxy.map(haproxy), &of_caddy.map(caddy)].concat() {
        let import = translated(&text);
        assert!(
            import.notes.iter().any(|note| (note.verdict, note.line) == (Verdict::Undecided, 4)),
            "{}",
            import.toml
        );
    }
}

#[test]
fn a_limit_that_sites_share_is_undecided_and_one_that_routes_share_stands_once() {
    let zone = "limit_req_zone $binary_remote_addr zone=z:1m rate=5r/s;";
    let routes =
        "location /a { limit_req zone=z; proxy_pass http://a; } location /b { limit_req zone=z; proxy_pass http://b; }";
    let one = translated(&format!("{zone} server {{ {routes} location / {{ proxy_pass http://c; }} }}"));
    assert_has(&one, &["\nrules.rate_limit = { rate = \"5/s\", burst = 1 }", "rules.skip = [\"rate_limit\"]"]);
    assert_eq!(one.count(Verdict::Undecided), 0);
    let two = translated(&format!("{zone} server {{ {routes} }} server {{ listen 81; {routes} }}"));
    assert_eq!(two.count(Verdict::Undecided), 1);
}

#[test]
fn a_header_whose_value_is_not_translated_cannot_be_forged() {
    assert_has(&translated(&nginx("proxy_set_header X-Subject $ssl_client_s_dn;")), &["X-Subject = false"]);
}

#[test]
fn each_header_with_the_name_of_the_user_is_overwritten() {
    let headers = "proxy_set_header X-User $remote_user; proxy_set_header Remote-User $remote_user;";
    let import = translated(&nginx(&format!("auth_basic a; auth_basic_user_file users; {headers}")));
    assert_has(&import, &["user_header = \"X-User\"", "Remote-User = \"{header:x-user}\""]);
}

#[test]
fn deny_holds_where_satisfy_any_has_no_login() {
    let import = translated(&nginx("satisfy any; allow 10.0.0.0/8; deny all; auth_basic off;"));
    assert_has(&import, &["rules.allow = [\"10.0.0.0/8\"]"]);
}

#[test]
fn a_condition_does_not_see_a_later_set() {
    let guard = |ip| format!("set $out 0; if ($remote_addr = {ip}) {{ set $out 1; }} if ($out) {{ return 403; }}");
    assert_has(&translated(&nginx(&(guard("10.0.0.1") + &guard("10.0.0.3")))), &["[\"10.0.0.1\", \"10.0.0.3\"]"]);
}

#[test]
fn a_guard_is_undecided_if_more_clients_could_forge_their_address() {
    let server = |guard| {
        translated(&format!(
            "server {{ listen 80 proxy_protocol; set_real_ip_from 10.0.0.1; real_ip_header proxy_protocol;
            location / {{ {guard} proxy_pass http://app; }} }}"
        ))
    };
    assert_eq!(server("deny 192.0.2.1;").count(Verdict::Undecided), 1);
    assert_eq!(server("").count(Verdict::NotSupported), 1);
}

#[test]
fn defaults_inherit_the_guards_of_other_defaults() {
    let import = translated(
        "defaults a\nmode http\nhttp-request deny if { src 10.0.0.1 }\ndefaults b from a\n\
        listen one from a\nbind :1\nserver s one:80\nlisten two from b\nbind :2\nserver s two:80",
    );
    assert_eq!(import.toml.matches("rules.deny = [\"10.0.0.1\"]").count(), 2, "{}", import.toml);
}

#[test]
fn usual_lines_of_haproxy_keep_nobody_out() {
    let global = "global\nhttpclient.ssl.verify none\nno strict-limits\nlimited-quic\n";
    let import = translated(&(global.to_owned() + &haproxy("http-request deny unless { hdr(host) -m found }")));
    assert_has(&import, &["targets = [\"app:80\"]"]);
    assert_eq!(import.count(Verdict::Undecided), 0);
}

#[test]
fn no_line_of_a_caddyfile_vanishes() {
    let options = "{\nservers {\nlistener_wrappers {\nproxy_protocol\n}\n}\n}\n";
    let site = caddy("bind 10.0.0.1\nbind 10.0.0.2\n@closed file /closed\nrespond @closed 503");
    assert_has(
        &translated(&(options.to_owned() + &site)),
        &["main:4: proxy_protocol", "[\"10.0.0.1:80\", \"10.0.0.2:80\"]", "main:13: @closed file"],
    );
}

#[test]
fn a_site_on_one_address_and_a_site_on_all_are_not_called_valid() {
    let import = checked("a.test {\nbind 127.0.0.1\nrespond a\n}\nb.test {\nrespond b\n}", None);
    assert_ne!(import.expect("the syntax is right").errors, [""; 0]);
}

#[test]
fn a_frontend_can_have_hundreds_of_hosts() {
    let choices = (0..700).map(|at| format!("use_backend b if {{ hdr(host) s{at}.test }}\n"));
    let import = translated(&haproxy(&String::from_iter(choices)));
    assert_has(&import, &["{ host = \"s699.test\", to = \"b\" }"]);
}

#[test]
fn notes_quote_no_token_and_no_password() {
    let site = "a.test {\ntls {\ndns cloudflare {\napi_token hunter2\n}\n}\nreverse_proxy https://ann:hunter2@app\n}";
    for text in [site, &nginx("secure_link_secret hunter2;")] {
        let import = translated(text);
        assert!(!import.toml.contains("hunter2"), "{}", import.toml);
    }
}

#[test]
fn a_site_with_guards_and_without_an_address_stops_the_others() {
    let import = translated("a.test/admin {\nabort\n}\na.test {\nreverse_proxy app:80\n}");
    assert_has(&import, &["undecided = [\n  \"main:1: a.test/admin"]);
}

#[test]
fn a_guard_behind_a_stripped_prefix_covers_each_path_that_comes_to_it() {
    let import = translated(&caddy("handle_path /api* {\nabort /admin*\n}"));
    assert_has(&import, &["{ pattern = \"(?i)^/apiadmin|^/api/admin\", rules.answer = { status = 403 } }"]);
}

#[test]
fn the_terms_of_a_ca_are_left_to_the_operator() {
    let usual = translated("example.com {\nreverse_proxy app:80\n}");
    assert_has(&usual, &["\n# acme.accept_terms = true", "hosts = \"example.com\"\ntargets = [\"app:80\"]"]);
    let named = translated("{\nacme_ca https://ca.test/directory\n}\nexample.com {\nreverse_proxy app:80\n}");
    assert_has(&named, &["\n# acme.directory = \"https://ca.test/directory\""]);
    assert!(usual.needs_authority && !translated("localhost\nreverse_proxy app:80").needs_authority);
}

#[test]
fn a_wildcard_says_what_its_certificate_needs() {
    assert_has(&translated("*.a.test {\nrespond a\n}"), &["main:1: *.a.test: a wildcard's certificate needs"]);
}

#[test]
fn one_of_the_ports_of_a_host_gets_the_redirect_from_http() {
    let import = translated("a.test:1 {\nrespond 1\n}\na.test:2 {\nrespond 2\n}");
    assert_eq!(import.toml.matches("rules.redirect").count(), 1);
}

#[test]
fn included_files_are_read_and_named() {
    let files =
        [("main", "http { include sites/*.conf; }"), ("sites/a.conf", "server {\nsub_filter a b;\nreturn 204;\n}")];
    let import = import(Path::new("main"), None, &Texts(&files)).expect("the syntax is right");
    assert_has(&import, &["#   sites/a.conf:2: sub_filter a", "rules.answer = { status = 204 }"]);
}

#[test]
fn a_stream_routes_by_name_and_keeps_its_guards() {
    let text = "stream { map $ssl_preread_server_name $to { a.test a:1; default b:1; }
        server { listen 443; ssl_preread on; deny 10.0.0.1; proxy_pass $to; } }";
    assert_has(
        &translated(text),
        &["protocol = \"tcp\"", "rules.deny = [\"10.0.0.1\"]", "{ host = \"a.test\", to = \"a-1\" }"],
    );
}

#[test]
fn the_rules_of_old_releases_of_haproxy_are_understood() {
    let import = translated(&haproxy("reqadd X-Old:\\ 1\nreqrep ^([^\\ :]*)\\ /cam/(.*) \\1\\ /\\2"));
    assert_has(&import, &["X-Old = { add = \"1\" }", "pattern = \"^/cam/(.*)\", rules.rewrite = \"/{1}\""]);
}

#[test]
fn what_has_no_end_is_refused() {
    let doubling = (0..15).map(|at| format!("(s{}) {{\nimport s{at}\nimport s{at}\nimport s{at}\n}}\n", at + 1));
    let doubling = format!("(s0) {{\nencode gzip\n}}\n{}:80 {{\nimport s12\n}}", String::from_iter(doubling));
    let texts = [
        "include main;".to_owned(),
        "a {".repeat(10_000) + ";",
        "a {\n".repeat(10_000),
        "import main".to_owned(),
        doubling,
    ];
    for text in texts {
        assert!(checked(&text, None).is_none(), "{}", &text[..10]);
    }
    let independent =
        String::from_iter((0..30).map(|at| format!("http-request set-header A{at} 1 if {{ hdr(b{at}) 1 }}\n")));
    assert_eq!(translated(&haproxy(&independent)).count(Verdict::Undecided), 1);
}

#[test]
fn the_users_text_stays_text_and_notes_keep_secrets() {
    let import = translated(&nginx("\"a\\n[proxy]\u{1b}[2J\u{202E}\" b secret; add_header A \"'\\\"{host}\";"));
    assert!(!import.toml.contains("\n[proxy]") && !import.toml.contains("secret") && !import.toml.contains('\u{202E}'));
    assert_has(&import, &[r#"{ add = "'\"{{host}}" }"#]);
}

#[test]
fn sets_of_addresses_come_back_as_the_fewest_networks() {
    let set = |text: &str| Addresses::parse(&Vec::from_iter(text.split(' ').map(str::to_owned))).expect("networks");
    assert_eq!(set("10.0.1.0/24 10.0.0.0/24 ::1").networks(), ["10.0.0.0/23", "::1"]);
    assert_eq!(set("10.0.0.0/30").without(&set("10.0.0.1")).networks(), ["10.0.0.0", "10.0.0.2/31"]);
    assert_eq!(set("128.0.0.0/1").others().networks(), ["0.0.0.0/1", "::/0"]);
    assert!(Addresses::all().others().is_empty());
}

#[test]
fn a_damaged_file_gives_an_error_or_toml() {
    const SIGNS: [&str; 14] = ["{", "}", "\"", "'", "\\", "$", "\n", ";", "é", "\u{1b}", "{1}", "*", "!", "%["];
    let (examples, mut below) = (examples(), numbers(65));
    let rounds = std::env::var("QUORATE_IMPORT_ROUNDS").ok().and_then(|rounds| rounds.parse().ok());
    for _ in 0..rounds.unwrap_or(600) {
        let (format, text) = &examples[below(examples.len())];
        let mut words = Vec::from_iter(text.split_inclusive([' ', '\n', '/']));
        for _ in 0..=below(3) {
            let (at, other) = (below(words.len()), words[below(words.len())]);
            match below(4) {
                0 => drop(words.remove(at)),
                1 => words.insert(at, SIGNS[below(SIGNS.len())]),
                2 => words.insert(at, other),
                _ => words[at] = other,
            }
        }
        if let Some(import) = checked(&words.concat(), Some(*format)) {
            assert!(import.toml.parse::<toml::Table>().is_ok(), "{}", import.toml);
        }
    }
}

/// A guard is put on each line that begins a block of rules. Where it is in no route, it has to be undecided.
#[test]
fn no_guard_is_lost_silently() {
    let mut below = numbers(8);
    for (format, text) in examples() {
        let lines = Vec::from_iter(text.lines());
        let (starts, guards): (&[&str], _) = match format {
            Format::Nginx => {
                (&["location / {", "location /cart/ {"], ["deny 198.18.0.0/15;", "if ($a) { return 403; }"])
            }
            Format::Haproxy => (
                &["frontend ", "listen "],
                ["tcp-request connection reject if { src 198.18.0.0/15 }", "http-request deny if a"],
            ),
            Format::Caddy => (&["reverse_proxy 10.0.0.1"], ["@a remote_ip 198.18.0.0/15\nabort @a", "abort @a"]),
        };
        let is_start = |line: &str| starts.iter().any(|start| line.trim().starts_with(start)) && !line.contains('}');
        for at in (0..lines.len()).filter(|at| is_start(lines[*at])) {
            let (before, after) = lines.split_at(at + usize::from(format != Format::Caddy));
            let changed = [before, &[guards[below(2)]], after].concat().join("\n");
            let import = translated(&changed);
            let is_kept = import.toml.contains("198.18.0.0/15") || import.toml.contains("rules.allow");
            assert!(is_kept || import.count(Verdict::Undecided) > 0, "{changed}\n{}", import.toml);
        }
    }
}

#[test]
fn a_refusal_is_as_wide_as_in_the_original() {
    assert_has(&translated(&haproxy("http-request deny if { hdr(x-role) guest }")), &[r"(?:^|,\s*)guest(?:\s*,|$)"]);
    assert_has(&translated(&haproxy("http-request deny if { hdr_end(host) a.test }")), &["*.a.test", r"a\.test$"]);
    let map = "map $uri $closed { /secret 1; }\n";
    assert_has(&translated(&[map, &nginx("if ($closed) { return 403; }")].concat()), &["(?i)^/secret$"]);
}
