//! The source files of the program.

use std::fs;
use std::path::{Path, PathBuf};

/// The top folder of the repository.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("the crate lies in crates/check")
}

/// The files with this extension below a folder, in the order of their paths.
pub fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("the folder exists") {
        let path = entry.expect("the folder can be read").path();
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|its| its == extension) {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// Each module that has one of these texts, without its tests, and its name as ARCHITECTURE.md writes it, such as `frontend/watch`.
pub fn modules_with(texts: &[&str]) -> Vec<(String, syn::File)> {
    let crates = root().join("crates");
    let mut modules = Vec::new();
    for path in files(&crates, "rs") {
        let name = path.strip_prefix(&crates).expect("it was found there").with_extension("");
        let name = name.to_string_lossy();
        let Some((package, module)) = name.split_once("/src/") else { continue };
        if package.starts_with("check/") || module.contains("tests") || module.contains("generated") {
            continue;
        }
        let text = fs::read_to_string(&path).expect("source is text");
        let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        if texts.iter().any(|wanted| text.contains(wanted)) {
            let name = format!("{}/{module}", package.rsplit('/').next().unwrap_or(package));
            let file = syn::parse_file(text).unwrap_or_else(|error| panic!("{name}: {error}"));
            modules.push((name.trim_end_matches("/mod").trim_end_matches("/lib").to_owned(), file));
        }
    }
    modules
}

/// The text of a literal.
pub fn text_of(expression: &syn::Expr) -> Option<String> {
    match expression {
        syn::Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(text), .. }) => Some(text.value()),
        _ => None,
    }
}

/// The last part of a path that an expression consists of.
pub fn name_of(expression: &syn::Expr) -> Option<String> {
    match expression {
        syn::Expr::Path(path) => Some(path.path.segments.last()?.ident.to_string()),
        _ => None,
    }
}
