//! Which members of a value an expression can reach. A `Map` evaluates its `ItemSelector` for each item, and the selector seldom reads the
//! list of all items. Leaving that list out of what the selector sees makes the cost of an item independent of their number.

use alloc::string::String;
use alloc::vec::Vec;

use serde_json::Value;

use super::{Context, continues_name};

/// Names that lead from a value to a member of a member, and so on. An expression reads nothing outside of that member.
pub(crate) type Reach = Vec<String>;

/// What an expression with this reach within the context object needs of it.
pub(super) fn context(reach: &[String]) -> Context {
    let reads_input = reach.iter().zip(["Execution", "Input"]).all(|(own, other)| own == other);
    if reads_input { Context::Whole } else { Context::WithoutInput }
}

/// The reaches within one member, of those within the value around it.
pub(super) fn inside<'r>(reaches: &'r [Reach], member: &'r str) -> impl Iterator<Item = &'r [String]> {
    reaches.iter().filter_map(move |reach| match reach.split_first() {
        Some((first, rest)) => (first == member).then_some(rest),
        None => Some(&reach[..]),
    })
}

/// The value without the members that are beyond all reaches.
pub(super) fn within(value: &Value, reaches: &[&[String]]) -> Value {
    let Some(members) = value.as_object().filter(|_| reaches.iter().all(|reach| !reach.is_empty())) else {
        return value.clone();
    };
    let reached = members.iter().filter_map(|(name, member)| {
        let inner: Vec<_> = reaches.iter().filter(|reach| reach[0] == *name).map(|reach| &reach[1..]).collect();
        (!inner.is_empty()).then(|| (name.clone(), within(member, &inner)))
    });
    Value::Object(reached.collect())
}

/// The reaches of JSONata within `$states`. What is not a plain chain of names ends a reach, which is always safe.
pub(super) fn of_jsonata(text: &str) -> Vec<Reach> {
    // These operators lead back from a member to the value around it.
    let goes_back = text.contains(['%', '@']);
    let chain = |mut rest: &str| {
        let mut reach = Reach::new();
        while let Some(step) = rest.strip_prefix('.').filter(|_| !goes_back) {
            let (name, after) = step.split_at(step.find(|next| !continues_name(next)).unwrap_or(step.len()));
            let is_whole = after.chars().next().is_none_or(|next| " \n.,;:[]})&=+-*/<>!?".contains(next));
            if name.is_empty() || !is_whole || after.trim_start().starts_with(['(', '/']) {
                break;
            }
            reach.push(name.into());
            rest = after;
        }
        reach
    };
    text.split("$states").skip(1).map(chain).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_reach_in_jsonata_ends_before_all_that_is_no_plain_name() {
        for (text, expected) in [
            ("$states.input.a.b & $states.context.Map.Item.Value", "input.a.b context.Map.Item.Value"),
            ("$states.input.a[b > 1].c", "input.a"),
            ("$states.input.a.*.c + $states.input.`b c`", "input.a input"),
            ("$states.input.a.f (1) + $states.input.b.(c) + $states.input.d$e", "input.a input.b input"),
            ("$states.input.a.%.b", ""),
            ("$states.input.a@$x.b", ""),
            ("$keys($states)", ""),
        ] {
            let reaches: Vec<_> = of_jsonata(text).iter().map(|reach| reach.join(".")).collect();
            assert_eq!(reaches.join(" "), expected, "{text}");
        }
    }

    #[test]
    fn only_objects_lose_members() {
        let value = json!({"a": {"b": 1, "c": 2}, "d": [{"e": 3, "f": 4}], "g": 5});
        let reaches = [["a", "b"], ["d", "e"]].map(|reach| reach.map(String::from));
        assert_eq!(within(&value, &[&reaches[0], &reaches[1]]), json!({"a": {"b": 1}, "d": value["d"]}));
        assert_eq!(within(&value, &[&reaches[0], &[]]), value);
    }
}
