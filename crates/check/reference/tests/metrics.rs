//! Finds each call that puts a metric on a page, and the labels that its module gives it.
//!
//! Rejected: asking a running node. It has many metrics only with TLS, backups, or a keyspace of some kind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use syn::visit::{self, Visit};

use crate::source::{modules_with, name_of, text_of};
use crate::{quoted, table};

#[derive(Clone)]
struct Metric {
    kind: String,
    help: String,
    labels: Vec<String>,
}

/// By name.
static METRICS: LazyLock<BTreeMap<String, Metric>> = LazyLock::new(|| {
    let modules = modules_with(&["quorate_metrics", "page.gauge(", "page.counter("]);
    let scans = Vec::from_iter(modules.iter().map(|(_, file)| {
        let mut scan = Scan::default();
        scan.visit_file(file);
        scan
    }));
    let texts = BTreeMap::from_iter(scans.iter().flat_map(|scan| &scan.texts));
    let mut metrics = BTreeMap::new();
    for scan in &scans {
        for (name, site, metric) in &scan.metrics {
            let help = texts.get(&metric.help).map_or(&metric.help, |text| *text).clone();
            metrics.insert(
                name.clone(),
                Metric { help, labels: scan.labels_at(site, &mut BTreeSet::new()), ..metric.clone() },
            );
        }
    }
    metrics
});

pub fn table_of(is_here: &dyn Fn(&str) -> bool) -> String {
    let rows = METRICS.iter().filter(|(name, _)| is_here(name)).map(|(name, Metric { kind, help, labels })| {
        let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        [quoted(&format!("{name}{labels}")), kind.clone(), help.clone()]
    });
    table(["metric", "type", "meaning"], rows)
}

/// A place in a module: its function, and the labels of the calls of `labelled` around it there.
#[derive(Clone, Default)]
struct Site {
    function: String,
    labels: Vec<String>,
}

#[derive(Default)]
struct Scan {
    here: Site,
    metrics: Vec<(String, Site, Metric)>,
    /// The name of a function, and where it is called.
    calls: Vec<(String, Site)>,
    /// The labels that the last variable named `labels` has got.
    variable: Vec<String>,
    /// The text of the last variable named `help`.
    help: Option<String>,
    /// The constants that are texts, since a help may be one.
    texts: BTreeMap<String, String>,
}

impl Scan {
    /// The labels of the caller that gives the most, and then the site's own.
    fn labels_at<'s>(&'s self, site: &'s Site, seen: &mut BTreeSet<&'s str>) -> Vec<String> {
        if !seen.insert(&site.function) {
            return site.labels.clone();
        }
        let callers = self.calls.iter().filter(|(called, _)| *called == site.function);
        let outer = callers.map(|(_, caller)| self.labels_at(caller, &mut seen.clone())).max_by_key(Vec::len);
        [outer.unwrap_or_default(), site.labels.clone()].concat()
    }
}

impl Visit<'_> for Scan {
    fn visit_signature(&mut self, signature: &syn::Signature) {
        self.here.function = signature.ident.to_string();
    }

    fn visit_item_const(&mut self, constant: &syn::ItemConst) {
        self.texts.extend(text_of(&constant.expr).map(|text| (constant.ident.to_string(), text)));
    }

    fn visit_local(&mut self, local: &syn::Local) {
        if let (syn::Pat::Ident(variable), Some(value)) = (&local.pat, &local.init) {
            if variable.ident == "labels" {
                self.variable = LabelNames::of(&value.expr, &[]);
            } else if variable.ident == "help" {
                self.help = text_of(&value.expr);
            }
        }
        visit::visit_local(self, local);
    }

    fn visit_expr_call(&mut self, call: &syn::ExprCall) {
        self.calls.extend(name_of(&call.func).map(|name| (name, self.here.clone())));
        visit::visit_expr_call(self, call);
    }

    fn visit_expr_method_call(&mut self, call: &syn::ExprMethodCall) {
        let outer_len = self.here.labels.len();
        let method = call.method.to_string();
        match (method.as_str(), &Vec::from_iter(&call.args)[..]) {
            ("labelled", [labels, _]) => self.here.labels.extend(LabelNames::of(labels, &self.variable)),
            ("counter" | "gauge" | "histogram", [name, help, _]) => {
                let name =
                    text_of(name).unwrap_or_else(|| panic!("{} names a metric by a variable", self.here.function));
                let help = text_of(help)
                    .or_else(|| name_of(help).and_then(|it| if it == "help" { self.help.clone() } else { Some(it) }))
                    .unwrap_or_else(|| panic!("{name} has no plain help"));
                self.metrics.push((name, self.here.clone(), Metric { kind: method, help, labels: Vec::new() }));
            }
            _ => self.calls.push((method, self.here.clone())),
        }
        visit::visit_expr_method_call(self, call);
        self.here.labels.truncate(outer_len);
    }
}

/// The first halves of the pairs in an expression.
struct LabelNames<'v> {
    found: Vec<String>,
    variable: &'v [String],
}

impl LabelNames<'_> {
    fn of(expression: &syn::Expr, variable: &[String]) -> Vec<String> {
        let mut names = LabelNames { found: Vec::new(), variable };
        names.visit_expr(expression);
        names.found
    }
}

impl Visit<'_> for LabelNames<'_> {
    fn visit_expr_tuple(&mut self, pair: &syn::ExprTuple) {
        self.found.extend(pair.elems.first().and_then(text_of));
    }

    fn visit_expr_path(&mut self, path: &syn::ExprPath) {
        if path.path.is_ident("labels") {
            self.found.extend_from_slice(self.variable);
        }
    }
}
