//! What is generated from declarations in the code: parts of the manual, and the console's types. A test fails when one of them is stale,
//! and `cargo xtask reference` writes them again.
//!
//! A page has each generated part between the lines `<!-- generated: KIND ARGUMENTS -->` and `<!-- end -->`.
//!
//! | kind | declared in |
//! |------|-------------|
//! | `routes`, `codes` | `routes!` in the modules of `gateway/v1`; `gateway/refusal` |
//! | `node`, `proxy`, `cluster` | the types of the two files; `node/config/settings` |
//! | `metrics` | each call such as `page.counter("name", "help", …)` |
//! | `events`, `features` | `events/kind`; `model/level` |
//! | `bounds` | each constant with `_MAX` in its name |

mod bounds;
mod metrics;
mod settings;
mod source;
mod typescript;

use std::fmt::Write as _;
use std::fs;

use expect_test::expect_file;
use quorate_events::Kind;
use quorate_gateway::v1::{Code, openapi};
use quorate_model::Feature;
use quorate_model::level::Changes;
use quorate_node::config::Config;
use quorate_service_catalog::File;

use source::root;

const BEGIN: &str = "<!-- generated: ";
const END: &str = "<!-- end -->\n";

#[test]
fn the_manual_has_what_the_code_declares() {
    for page in source::files(&root().join("docs"), "md") {
        let text = fs::read_to_string(&page).expect("a page is text");
        if text.contains(BEGIN) {
            expect_file![page].assert_eq(&refreshed(&text));
        }
    }
}

#[test]
fn the_console_has_the_types_of_the_routes() {
    expect_file![root().join("console/src/api/schema.ts")].assert_eq(&typescript::types(&openapi()));
}

/// The library numbers types of the same name, and those numbers would change with the order of the routes.
#[test]
fn each_type_of_the_api_has_a_name_of_its_own() {
    let document = openapi();
    let names = document["components"]["schemas"].as_object().expect("it has schemas").keys();
    let numbered = Vec::from_iter(names.filter(|name| name.ends_with(|last: char| last.is_ascii_digit())));
    assert!(numbered.is_empty(), "give these a `#[schemars(rename)]`: {numbered:?}");
}

fn refreshed(page: &str) -> String {
    let mut parts = page.split(BEGIN);
    let mut text = parts.next().unwrap_or_default().to_owned();
    let parts = Vec::from_iter(parts.map(|part| part.split_once(" -->\n").expect("the comment ends")));
    for (heading, rest) in &parts {
        let (kind, own) = words(heading);
        let of_kind = parts.iter().map(|(other, _)| words(other)).filter(|(its, _)| *its == kind);
        let all = Vec::from_iter(of_kind.flat_map(|(_, prefixes)| prefixes));
        // A name belongs to the part with the longest prefix of it. So a new one has its place without a change of the page.
        let is_here = |name: &str| {
            let matching = all.iter().filter(|prefix| name.starts_with(prefix.trim_end_matches('*')));
            let longest = matching.max_by_key(|prefix| prefix.len());
            own.contains(longest.unwrap_or_else(|| panic!("no part of the page is for {name}")))
        };
        let (_, after) = rest.split_once(END).expect("a generated part ends");
        write!(text, "{BEGIN}{heading} -->\n\n{}\n{END}{after}", generated(kind, &is_here))
            .expect("a String takes all");
    }
    text
}

fn words(heading: &str) -> (&str, Vec<&str>) {
    let mut words = heading.split(' ');
    (words.next().unwrap_or_default(), words.collect())
}

fn generated(kind: &str, is_here: &dyn Fn(&str) -> bool) -> String {
    match kind {
        "routes" => routes(),
        "codes" => table(
            ["status", "code", "meaning"],
            Code::ALL
                .iter()
                .map(|code| [code.status().as_str().to_owned(), quoted(code.name()), code.description().to_owned()]),
        ),
        "events" => table(
            ["kind", "severity", "recorded when"],
            Kind::ALL
                .iter()
                .map(|kind| [quoted(kind.name()), kind.severity().name().to_owned(), kind.description().to_owned()]),
        ),
        "features" => table(["level", "changes", "feature"], Feature::ALL.iter().map(|feature| feature_row(*feature))),
        "node" => settings::tables(&Config::schema(), is_here),
        "proxy" => settings::tables(&File::schema(), is_here),
        "cluster" => settings::of_cluster(),
        "metrics" => metrics::table_of(is_here),
        "bounds" => bounds::tables(),
        other => panic!("nothing generates `{other}`"),
    }
}

fn feature_row(feature: Feature) -> [String; 3] {
    let changes = match feature.changes() {
        Changes::StoredData => "stored data",
        Changes::Messages => "messages",
    };
    [feature.level().to_string(), changes.to_owned(), feature.description().to_owned()]
}

fn routes() -> String {
    let document = openapi();
    let mut rows = Vec::new();
    for (path, methods) in document["paths"].as_object().expect("it has paths") {
        for (method, route) in methods.as_object().expect("a path has methods") {
            let parameters = route["parameters"].as_array().into_iter().flatten().filter(|it| it["in"] == "query");
            let parameters = Vec::from_iter(parameters.map(|it| quoted(it["name"].as_str().unwrap_or_default())));
            let text = |member: &str| route[member].as_str().unwrap_or_default().to_owned();
            let free = if route["x-is-counted"] == true { "" } else { "; free" };
            let request = quoted(&format!("{} {path}", method.to_uppercase()));
            rows.push([request, text("summary"), parameters.join(", "), text("x-needs") + free]);
        }
    }
    table(["request", "does", "parameters", "needs"], rows)
}

fn quoted(name: &str) -> String {
    format!("`{name}`")
}

fn table<const N: usize>(titles: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |cells: [String; N]| {
        format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|").replace("\n\n", " ")).join(" | "))
    };
    [titles.map(str::to_owned), ["---"; N].map(str::to_owned)].into_iter().chain(rows).map(line).collect()
}
