//! Changes valid texts at random, with a fixed seed. Whatever comes of it, nothing may panic, and a refusal has a reason.

use std::collections::BTreeMap;

use quorate_states_language::{graph, time};
use serde_json::Value;

use crate::{definitions, expressions, parse};

struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }

    /// Replaces a few characters by a few of another text.
    fn splice(&mut self, text: &str, other: &str) -> String {
        let (mut text, other): (Vec<_>, Vec<_>) =
            (text.chars().collect(), other.chars().chain("é\\'😀-9".chars()).collect());
        let (at, from) = (self.below(text.len() + 1), self.below(other.len()));
        text.splice(at..text.len().min(at + self.below(4)), other[from..].iter().copied().take(self.below(6)));
        text.into_iter().collect()
    }

    fn part<'a>(&mut self, value: &'a mut Value) -> &'a mut Value {
        let count = value.as_array().map(Vec::len).or(value.as_object().map(|fields| fields.len())).unwrap_or(0);
        if count == 0 || self.below(6) == 0 {
            return value;
        }
        let at = self.below(count);
        self.part(match value {
            Value::Object(fields) => fields.values_mut().nth(at).expect("it was counted"),
            items => &mut items[at],
        })
    }
}

#[test]
fn no_changed_expression_or_timestamp_panics() {
    // JSONata is left out: its panics and loops end only a worker.
    let texts: Vec<_> = expressions::CASES.iter().map(|case| case.0).filter(|text| !text.starts_with("{%")).collect();
    let (mut random, data, mut valid_count) = (Random(1), expressions::data(), 0);
    for round in 0..20_000 {
        let other = texts[random.below(texts.len())];
        valid_count +=
            usize::from(expressions::evaluate(&random.splice(texts[round % texts.len()], other), &data).is_some());
        time::parse(&random.splice("2024-02-29T01:59:00.5+01:00", "9999-00:.Z"));
    }
    assert!(valid_count > 1000, "only {valid_count} were evaluated");
}

#[test]
fn no_pattern_of_a_filter_panics() {
    let pieces: Vec<_> = r"a é 😀 . * + ? {2} {0, } | ( ) (?i) (?x) (?m: (?= (?<! (?<n> [ [^ ] - && ^ $ # \ \Q \E \b \Z \w \x \u00e9 \p \p{N}"
        .split(' ')
        .collect();
    let (mut random, data, mut valid_count) = (Random(3), serde_json::json!(["", "aa", "É😀\r\n", 1]), 0);
    for _ in 0..20_000 {
        let pattern: String = (0..random.below(8)).map(|_| pieces[random.below(pieces.len())]).collect();
        valid_count += usize::from(expressions::evaluate(&format!("$[?(@ =~ /{pattern}/iu)]"), &data).is_some());
    }
    assert!(valid_count > 1000, "only {valid_count} were evaluated");
}

#[test]
fn a_changed_definition_is_refused_with_a_reason_or_has_all_its_states() {
    let values: Vec<Value> = definitions::cases().filter_map(|(_, text)| serde_json::from_str(&text).ok()).collect();
    let mut random = Random(2);
    for round in 0..20_000 {
        let (mut value, mut other) = (values[round % values.len()].clone(), values[random.below(values.len())].clone());
        match (random.part(&mut value), random.part(&mut other).take()) {
            (Value::Object(fields), Value::Object(others)) => fields.extend(others.into_iter().skip(random.below(3))),
            (Value::String(text), Value::String(other)) => *text = random.splice(text, &other),
            (place, part) => *place = part,
        }
        match parse(&value.to_string()) {
            Err(flaws) => assert!(!flaws.is_empty(), "{value}"),
            Ok(definition) => {
                let named = definition.states.values().flat_map(|state| {
                    state.successors().into_iter().chain(state.branches().iter().map(String::as_str))
                });
                assert!(
                    named.chain([&*definition.start_at]).all(|name| definition.states.contains_key(name)),
                    "{value}"
                );
                assert!(!graph(&definition, &BTreeMap::new()).contains("NaN"), "{value}");
            }
        }
    }
}
