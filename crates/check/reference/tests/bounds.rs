//! Finds each constant with `_MAX` in its name, and works out its value.

use std::collections::BTreeMap;

use syn::{BinOp, Expr, Item, Lit};

use crate::source::{modules_with, name_of};
use crate::{quoted, table};

/// A constant is defined by at most so many others in a row.
const DEPTH_MAX: usize = 8;
const NANOS: [(&str, u128); 5] = [
    ("hours", 3_600_000_000_000),
    ("mins", 60_000_000_000),
    ("secs", 1_000_000_000),
    ("millis", 1_000_000),
    ("micros", 1_000),
];

/// The constants of one module, by name.
type Constants<'f> = BTreeMap<String, &'f Expr>;

/// A table for each crate, with the constants that are described.
pub fn tables() -> String {
    let mut crates: BTreeMap<String, Vec<[String; 3]>> = BTreeMap::new();
    for (module, file) in modules_with(&["_MAX"]) {
        let constants =
            file.items.iter().filter_map(|item| if let Item::Const(constant) = item { Some(constant) } else { None });
        let values =
            Constants::from_iter(constants.clone().map(|constant| (constant.ident.to_string(), &*constant.expr)));
        for constant in constants.filter(|constant| constant.ident.to_string().contains("_MAX")) {
            let name = constant.ident.to_string();
            let Some(about) = doc(&constant.attrs) else { continue };
            let is_time = matches!(&*constant.ty, syn::Type::Path(kind) if kind.path.is_ident("Duration"));
            let has = |unit| name.split('_').any(|word| word == unit);
            let value = match evaluate(&constant.expr, &values, 0) {
                None => "follows from others".to_owned(),
                Some(value) if is_time => time(value),
                Some(value) if has("MS") => time(value * 1_000_000),
                Some(value) if has("S") && !has("PER") => time(value * 1_000_000_000),
                Some(value) if has("BYTES") => size(value),
                Some(value) => value.to_string(),
            };
            let (package, within) = module.split_once('/').unwrap_or((&module, ""));
            let place = quoted(format!("{within}::{name}").trim_start_matches(':'));
            crates.entry(package.to_owned()).or_default().push([about, value, place]);
        }
    }
    let sections =
        crates.into_iter().map(|(name, rows)| format!("## {name}\n\n{}", table(["what", "at most", "constant"], rows)));
    Vec::from_iter(sections).join("\n")
}

/// The first paragraph of a doc comment.
fn doc(attributes: &[syn::Attribute]) -> Option<String> {
    let lines = attributes.iter().filter(|attribute| attribute.path().is_ident("doc"));
    let lines = lines.filter_map(|attribute| crate::source::text_of(&attribute.meta.require_name_value().ok()?.value));
    let text = String::from_iter(lines.take_while(|line| !line.is_empty()));
    (!text.is_empty()).then(|| quorate_schema::plain(text.trim()))
}

/// A number, or the nanoseconds of a duration.
fn evaluate(expression: &Expr, constants: &Constants, depth: usize) -> Option<u128> {
    let of = |inner: &Expr| evaluate(inner, constants, depth);
    match expression {
        Expr::Lit(syn::ExprLit { lit: Lit::Int(number), .. }) => number.base10_parse().ok(),
        Expr::Paren(inner) => of(&inner.expr),
        Expr::Cast(cast) => of(&cast.expr),
        Expr::Path(path) if depth < DEPTH_MAX => {
            evaluate(constants.get(&path.path.get_ident()?.to_string())?, constants, depth + 1)
        }
        Expr::Call(call) => {
            let function = name_of(&call.func)?;
            let (_, nanos) = NANOS.iter().find(|(unit, _)| function.strip_prefix("from_") == Some(unit))?;
            Some(of(call.args.first()?)? * nanos)
        }
        Expr::Binary(binary) => {
            let (left, right) = of(&binary.left).zip(of(&binary.right))?;
            match binary.op {
                BinOp::Add(_) => left.checked_add(right),
                BinOp::Sub(_) => left.checked_sub(right),
                BinOp::Mul(_) => left.checked_mul(right),
                BinOp::Div(_) => left.checked_div(right),
                BinOp::Shl(_) => left.checked_shl(right.try_into().ok()?),
                _ => None,
            }
        }
        _ => None,
    }
}

fn time(nanos: u128) -> String {
    let units = NANOS.iter().zip(["h", "min", "s", "ms", "µs"]).map(|((_, nanos), unit)| (*nanos, unit));
    in_largest_unit(nanos, units, "ns")
}

fn size(bytes: u128) -> String {
    in_largest_unit(bytes, [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")], "bytes")
}

fn in_largest_unit<'u>(value: u128, units: impl IntoIterator<Item = (u128, &'u str)>, least: &'u str) -> String {
    let (size, unit) =
        units.into_iter().find(|(size, _)| value >= *size && value.is_multiple_of(*size)).unwrap_or((1, least));
    format!("{} {unit}", value / size)
}
