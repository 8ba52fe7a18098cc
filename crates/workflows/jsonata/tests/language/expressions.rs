//! What paths, intrinsic functions, conditions and JSONata evaluate to.

use quorate_jsonata::Unconfined;
use quorate_states_language::definition::{Kind, State};
use quorate_states_language::expression::{Condition, Failure, ReferencePath};
use quorate_states_language::{Definition, json, time};
use serde_json::{Value, json};

use crate::within;

/// An expression, and its value as text or a part of its failure.
pub const CASES: &[(&str, &str)] = &[
    ("$.a-b", "1.5"),
    ("$['a-b','s']", r#"{"a-b":1.5,"s":"x,y"}"#),
    ("$.list[-1].n", "3"),
    ("$.list[0,2].n", "[1,3]"),
    ("$.list[-2:].n", "[2,3]"),
    ("$.list[2:1]", "[]"),
    ("$.none[*]", "[]"),
    ("$..tag", r#"["t"]"#),
    ("$.list.length()", "3"),
    ("$.list[?(@.n >= $v.n && !@.tag)].n", "[3]"),
    ("$.list[?(@.n in [1, 3] || @.tag == 't')].n", "[1,2,3]"),
    ("$..[?(@.n == 1)]", r#"[{"n":1}]"#),
    ("$.list[?(@.tag == t)].n", "[2]"),
    (r"$.list[?(@.tag =~ /(?!u)[S-U&&[^a]]{1,2}|\Q.\E\d*/i)].n", "[2]"),
    ("$.list[?(@.tag != /a/b.c)].n", "[1,2,3]"),
    ("$.list[?(@.n > .85)].n", "[1,2,3]"),
    ("{% ($k := 'sum'; $states.input.list[tag = 't']{$k: $sum(n), tag: {tag: n}}) %}", r#"{"sum":2,"t":{"t":2}}"#),
    (
        r"{% $match($states.input.s, /^[a-z.%+-]+,(\d{2}|y)$/) and $not(null in $each($v, function($n) { $n })) %}",
        "true",
    ),
    ("$$.State.Name", r#""A""#),
    ("$.list[3]", "The JSONPath '$.list[3]' specified for the field 'x.$' could not be found in the input '{"),
    ("$w.n", "'$w', which is not defined"),
    (r"States.Format('\{{}\} it\'s {} {}', $.s, null, $.list[1])", r#""{x,y} it's null {n=2, tag=t}""#),
    ("States.Format('{} {}', 1)", "Invalid arguments in States.Format"),
    ("States.Array($.none)", "The JsonPath argument for the field '$.none' could not be found"),
    ("States.ArrayPartition(States.ArrayRange(5, 1, -2), 2)", "[[5,3],[1]]"),
    ("States.ArrayRange(1, 1001, 1)", "Invalid arguments"),
    ("States.ArrayRange(1, 1, 0)", "Invalid arguments"),
    ("States.ArrayUnique(States.Array(2, 1, 2, '2'))", r#"[2,1,"2"]"#),
    ("States.ArrayContains($.list[*].n, 2)", "true"),
    ("States.ArrayGetItem(States.StringSplit($.s, ';,'), 1)", r#""y""#),
    ("States.ArrayLength($.list)", "3"),
    ("States.Base64Decode(States.Base64Encode('é'))", r#""é""#),
    ("States.Hash('abc', 'SHA-1')", r#""a9993e364706816aba3e25717850c26c9cd0d89d""#),
    ("States.JsonToString(States.JsonMerge($.list[1], $v, false))", r#""{\"n\":2,\"tag\":\"t\"}""#),
    ("States.StringToJson('[1e7, 0.0001, 2.50]')", "[1.0E7,1.0E-4,2.5]"),
    ("States.MathAdd($.a-b, -1.5)", "1"),
    ("States.MathAdd(9223372036854775807, 1)", "Invalid arguments"),
    ("States.MathRandom(4, 5)", "4"),
    ("States.ArrayLength(States.StringSplit(States.UUID(), '-'))", "5"),
    ("{% $states.input.list[n > $v.n].n / 2 %}", "1.5"),
    ("{% $lookup($states, 'context').State.Name %}", r#""A""#),
    ("{% $partition($range(0, 10, 5), 2) %}", "[[0,5],[10]]"),
    ("{% $map(['1', '{}'], $parse) %}", "[1,{}]"),
    (
        "{% [$hash('', 'MD5'), $length($uuid()), $random(7) = $random(7)] %}",
        r#"["d41d8cd98f00b204e9800998ecf8427e",36,true]"#,
    ),
    (
        "{% [$substring('abc', 1, 1e19), $substring('abc', 1e19, 1), $substring('abc', -1e19, 1e19)] %}",
        r#"["bc","","abc"]"#,
    ),
    ("{% $w %}", "The JSONata expression '$w' specified for the field 'Output/x' returned nothing (undefined)."),
    ("{% 1 + 'a' %}", "threw an error during evaluation. T2002"),
    ("{% $reduce([1..60], function($a, $b) { {'a': $a, 'b': $a} }, 1) %}", "The result has more than"),
    ("{% $reduce([1..200], function($a, $b) { {'a': $a} }, 1) %}", "nested more than 100"),
];

pub fn data() -> Value {
    json!({"a-b": 1.5, "s": "x,y", "list": [{"n": 1}, {"n": 2, "tag": "t"}, {"n": 3}], "at": "2020-01-01T01:00:00+01:00"})
}

fn state(state: &Value) -> Option<State> {
    Definition::parse_state(&state.to_string(), "A", &mut Unconfined).ok()?.states.remove("A")
}

/// `None` if it does not parse.
pub fn evaluate(expression: &str, data: &Value) -> Option<Result<Value, Failure>> {
    let template = if expression.starts_with("{%") {
        state(&json!({"Type": "Succeed", "QueryLanguage": "JSONata", "Output": {"x": expression}}))?.output?
    } else {
        state(&json!({"Type": "Pass", "Parameters": {"x.$": expression}, "End": true}))?.arguments?
    };
    Some(within(data, |scope| template.evaluate(scope, &mut Unconfined)).map(|mut value| value["x"].take()))
}

#[test]
fn each_expression_has_its_value_or_its_failure() {
    for (expression, expected) in CASES {
        match evaluate(expression, &data()).expect(expression) {
            Ok(value) => assert_eq!(json::text(&value), *expected, "{expression}"),
            Err(failure) => {
                assert!(expected.len() > 10 && failure.cause.contains(expected), "{expression}: {failure:?}")
            }
        }
    }
}

#[test]
fn a_backslash_in_a_name_escapes_only_what_needs_it() {
    assert_eq!(evaluate(r#"$['a\"\'']"#, &json!({r#"a\"'"#: 1})), Some(Ok(json!(1))));
}

#[test]
fn an_expression_that_multiplies_its_input_runs_out_of_budget() {
    let deep = (0..90).fold(json!(1), |inner, _| json!([inner, 1]));
    let wide = json!({"s": "x".repeat(200_000)});
    let copies = format!("States.Array({})", ["$.s"; 1000].join(","));
    for (expression, data) in [("$..*..*..*..*..*..*", &deep), (&copies, &wide)] {
        let failure = evaluate(expression, data).expect("it parses").expect_err("it is too much");
        assert_eq!(failure.error, "States.DataLimitExceeded");
    }
}

#[test]
fn a_comparison_of_the_wrong_type_is_false_and_a_missing_value_fails() {
    let holds = |variable: &str, operator: &str, operand: Value| {
        let choice =
            state(&json!({"Type": "Choice", "Choices": [{"Variable": variable, operator: operand, "Next": "Z"}]}));
        let Some(State { kind: Kind::Choice { rules, .. }, .. }) = choice else { panic!("{operator} does not parse") };
        within(&data(), |scope| Condition::first([&rules[0].condition], scope, &mut Unconfined))
            .ok()
            .map(|at| at.is_some())
    };
    assert_eq!(holds("$.list[0].n", "NumericEquals", json!(1.0)), Some(true));
    assert_eq!(holds("$.s", "NumericGreaterThanPath", json!("$.a-b")), Some(false));
    assert_eq!(holds("$.at", "TimestampEquals", json!("2020-01-01T00:00:00Z")), Some(true));
    assert_eq!(holds("$.at", "TimestampLessThan", json!("2020-01-01T00:00:00.000001Z")), Some(true));
    assert_eq!(holds("$.s", "StringMatches", json!("x*,*y")), Some(true));
    assert_eq!(holds("$.s", "StringMatches", json!("x,*,y")), Some(false));
    assert_eq!(holds("$.s", "StringMatches", json!("x\\*")), Some(false));
    assert_eq!(holds("$.none", "IsPresent", json!(false)), Some(true));
    assert_eq!(holds("$.none", "IsNull", json!(true)), None);
}

#[test]
fn a_result_path_creates_objects_but_replaces_nothing_on_its_way() {
    let insert = |path: &str| {
        ReferencePath::parse(path).expect(path).insert(json!({"a": [1]}), json!(2)).map_err(|failure| failure.error)
    };
    assert_eq!(insert("$.b.c"), Ok(json!({"a": [1], "b": {"c": 2}})));
    assert_eq!(insert("$.a[0]"), Ok(json!({"a": [2]})));
    assert_eq!([insert("$.a.b"), insert("$.a[1]")], [const { Err("States.ResultPathMatchFailure") }; 2]);
}

#[test]
fn a_time_is_read_as_it_was_printed() {
    assert_eq!(time::text(951_782_400_001), "2000-02-29T00:00:00.001Z");
    for at in (0..5_000_000_000_000).step_by(999_999_937) {
        assert_eq!(time::parse(&time::text(at)), Some(at as i64));
    }
}
