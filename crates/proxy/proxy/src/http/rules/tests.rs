//! Random templates, filled in with hostile values. The seeds are fixed.

use std::borrow::Cow;

use quorate_service_catalog::rules::{Piece, Template, UrlTemplate, Variable};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::variables::Values;
use super::{fields, url};

const ROUNDS: usize = 20_000;
const BEGINNINGS: &[&str] =
    &["", "/", "/files/", "https://", "https://example.com", "{scheme}://{host}", "//", "http:"];
const PIECES: &[&str] = &[
    "/",
    "/",
    ".",
    ":",
    "@",
    "?",
    "#",
    "a",
    "8",
    "%2",
    "example.com",
    "{host}",
    "{port}",
    "{path}",
    "{uri}",
    "{rest}",
    "{1}",
    "{2}",
    "{query}",
    "{header:x}",
    "{client}",
    "{scheme}",
];
const HOSTILE: &[&str] = &[
    "/", "/", "\\", ".", "..", "%2e", "%2E%2e", "%2f", "%5C", "%", "e", "@", ":", "?", "#", ";", "&", "evil.com",
    "\r\n", "\t", " ", "\0", "\x7f", "é", "https://",
];

/// Every variable that a client can choose has one of these values.
struct Request {
    host: String,
    values: [String; 4],
}

impl Values for Request {
    fn get(&self, variable: &Variable) -> Cow<'_, [u8]> {
        let value: &str = match variable {
            Variable::Host => &self.host,
            Variable::Scheme => "https",
            Variable::Port => "8443",
            Variable::Capture(number) => &self.values[*number],
            Variable::Query | Variable::Header(_) => &self.values[3],
            _ => &self.values[0],
        };
        value.as_bytes().into()
    }
}

fn text(random: &mut StdRng, pieces: &[&str], count_max: usize) -> String {
    (0..random.random_range(0..=count_max)).map(|_| pieces[random.random_range(0..pieces.len())]).collect()
}

fn template(random: &mut StdRng) -> Template {
    let beginning = BEGINNINGS[random.random_range(0..BEGINNINGS.len())];
    format!("{beginning}{}", text(random, PIECES, 4)).parse().expect("the pieces are valid")
}

fn hostile(random: &mut StdRng) -> Request {
    Request { host: "asked.test".to_owned(), values: std::array::from_fn(|_| text(random, HOSTILE, 4)) }
}

/// The host and the port that a browser goes to, or `None` if it stays. Source: the URL Standard of WHATWG, 4.4.
fn authority(location: &[u8]) -> Option<String> {
    let url = String::from_utf8_lossy(location).trim().replace(['\t', '\r', '\n'], "").replace('\\', "/");
    let rest = match url.split_once(':') {
        Some((scheme, rest)) if !scheme.contains(['/', '?', '#']) => rest,
        _ => url.strip_prefix("//")?,
    };
    rest.trim_start_matches('/').split(['/', '?', '#']).next()?.rsplit('@').next().map(str::to_owned)
}

#[test]
fn no_value_changes_the_host_of_a_redirect() {
    let (mut random, mut accepted) = (StdRng::seed_from_u64(1), 0);
    let harmless = Request { host: "asked.test".to_owned(), values: Default::default() };
    for _ in 0..ROUNDS {
        let (template, request) = (template(&mut random), hostile(&mut random));
        let Ok(redirect) = UrlTemplate::of_redirect(&template) else { continue };
        let [meant, sent] = [&harmless, &request].map(|values| url::location(&redirect, values).expect("it is short"));
        assert_eq!(authority(sent.as_bytes()), authority(meant.as_bytes()), "{template} gave {sent:?}");
        assert!(sent.as_bytes().iter().all(u8::is_ascii_graphic), "{template} gave {sent:?}");
        accepted += 1;
    }
    assert!(accepted > ROUNDS / 4, "only {accepted} templates were tried");
}

#[test]
fn a_redirect_to_the_asked_host_goes_to_exactly_that_host_or_is_refused() {
    let mut random = StdRng::seed_from_u64(2);
    let below = UrlTemplate::of_redirect(&"https://{host}.example.com{uri}".parse().expect("valid")).expect("valid");
    let mut accepted = 0;
    for _ in 0..ROUNDS {
        let request = Request { host: text(&mut random, HOSTILE, 3), ..hostile(&mut random) };
        let (Ok(same), Ok(longer)) = (url::with_https(443, &request), url::location(&below, &request)) else {
            continue;
        };
        assert_eq!(authority(same.as_bytes()).as_ref(), Some(&request.host));
        assert_eq!(authority(longer.as_bytes()), Some(format!("{}.example.com", request.host)));
        accepted += 1;
    }
    assert!(accepted > 100, "only {accepted} hosts were tried");
}

#[test]
fn no_value_leads_a_rewritten_path_out_of_its_prefix() {
    let (mut random, mut accepted) = (StdRng::seed_from_u64(3), 0);
    for _ in 0..ROUNDS {
        let template: Template = format!("/files/{}", text(&mut random, PIECES, 4)).parse().expect("valid");
        let Ok(rewrite) = UrlTemplate::of_rewrite(&template) else { continue };
        let Ok(uri) = url::rewrite(&rewrite, &hostile(&mut random)) else { continue };
        assert!(uri.starts_with("/files/") && uri.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#'), "{uri}");
        let path = uri.split('?').next().unwrap_or_default().to_ascii_lowercase();
        let path = path.replace("%2e", ".").replace("%2f", "/").replace("%5c", "/").replace("%3b", ";");
        let mut names = path.split(['/', '\\']).filter_map(|segment| segment.split(';').next());
        assert!(names.all(|name| name != ".."), "{template} gave {uri}");
        accepted += 1;
    }
    assert!(accepted > ROUNDS / 2, "only {accepted} paths were tried");
}

#[test]
fn no_value_injects_a_header() {
    let (mut random, mut buffer) = (StdRng::seed_from_u64(4), Vec::new());
    for _ in 0..ROUNDS {
        let value = fields::expand(&template(&mut random), &hostile(&mut random), &mut buffer);
        assert!(!value.iter().any(u8::is_ascii_control) && value == value.trim_ascii(), "{}", value.escape_ascii());
    }
}

#[test]
fn any_text_is_a_template_that_loses_nothing_or_is_refused() {
    let pieces = [
        "{", "{", "}", "}", "{{", "}}", "host", "header:", "1", "0", "x", "é", "\"", "\n", "://", "https", "/", "{uri}",
    ];
    let (mut random, mut with_variables) = (StdRng::seed_from_u64(5), 0);
    for _ in 0..5 * ROUNDS {
        let written = text(&mut random, &pieces, 8);
        let Ok(template) = written.parse::<Template>() else { continue };
        assert_eq!(template.to_string(), written);
        drop((UrlTemplate::of_redirect(&template), UrlTemplate::of_rewrite(&template)));
        let spell = |piece: &Piece| match piece {
            Piece::Text(text) => text.clone(),
            Piece::Variable(Variable::Header(name)) => format!("{{header:{name}}}"),
            Piece::Variable(Variable::Capture(number)) => format!("{{{number}}}"),
            Piece::Variable(other) => format!("{{{other:?}}}").to_lowercase(),
        };
        let read: String = template.pieces().iter().map(spell).collect();
        if written.contains("{{") {
            assert_eq!(read.replace(['{', '}'], ""), written.replace(['{', '}'], ""));
        } else {
            assert_eq!(read, written);
        }
        with_variables += usize::from(template.pieces().iter().any(|piece| matches!(piece, Piece::Variable(_))));
    }
    assert!(with_variables > 1_000, "only {with_variables} templates had variables");
}
