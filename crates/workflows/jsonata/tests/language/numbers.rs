//! A number that a double would change stays exact, or the expression fails.

use quorate_states_language::{json, number};
use serde_json::{Number, Value};

use crate::expressions::{CASES, data, evaluate};

const DATA: &str = r#"{
    "id": 9007199254740993, "next": 9007199254740992, "rate": 1.123456789012345678, "debt": -123456789012345678901,
    "round": 1152921504606847000, "tiny": 1e-999, "short": 2.50, "text": "0.1234567890123456789",
    "rows": [{"n": 9007199254740995}, {"n": 9007199254740993}, {"n": -9007199254740993}]
}"#;

/// The value as text, or the cause of the failure. `@` within JSONata stands for the input.
fn outcome(expression: &str) -> Result<String, String> {
    let is_jsonata = expression.starts_with("{%");
    let expression = if is_jsonata { expression.replace('@', "$states.input") } else { expression.to_owned() };
    let data = json::parse(DATA).expect("the data is JSON");
    let value = evaluate(&expression, &data).unwrap_or_else(|| panic!("{expression} does not parse"));
    value.map(|value| json::text(&value)).map_err(|failure| failure.cause)
}

fn check(cases: &[(&str, &str)]) {
    let wrong = cases.iter().map(|(expression, right)| (expression, outcome(expression), right));
    let wrong: Vec<_> = wrong.filter(|(_, got, right)| got.as_deref() != Ok(**right)).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn paths_and_intrinsic_functions_keep_every_digit() {
    check(&[
        ("$.rate", "1.123456789012345678"),
        ("$.tiny", "1e-999"),
        ("$.short", "2.5"),
        ("States.Array($.debt, 0.10000000000000000001, 1e7)", "[-123456789012345678901,0.10000000000000000001,1.0E7]"),
        ("States.Format('{}', $.rate)", r#""1.123456789012345678""#),
        ("States.StringToJson($.text)", "0.1234567890123456789"),
        ("States.ArrayContains(States.Array(2.500), $.short)", "true"),
        ("States.ArrayContains(States.Array(1.1234567890123456780), $.rate)", "true"),
        (
            "States.ArrayUnique(States.Array($.rate, 1.123456789012345679, $.rate))",
            "[1.123456789012345678,1.123456789012345679]",
        ),
        ("States.MathAdd($.id, 2)", "9007199254740995"),
        ("$.rows[?(@.n > 9007199254740992.5 && @.n < 9007199254740993.5)].n", "[9007199254740993]"),
    ]);
}

#[test]
fn jsonata_selects_compares_and_prints_every_digit() {
    check(&[
        (
            "{% [@.id, @.rate, @.debt, @.round] %}",
            "[9007199254740993,1.123456789012345678,-123456789012345678901,1152921504606847000]",
        ),
        ("{% {'a': @.id, 'b': @.short * 2} %}", r#"{"a":9007199254740993,"b":5}"#),
        ("{% ($merge([@, {'x': 1}]) ~> | $ | {'y': 2} |).rate %}", "1.123456789012345678"),
        ("{% [@.id = @.next, @.id != @.next, @.id in @.rows.n, @.id = 9007199254740993] %}", "[false,true,true,true]"),
        (
            "{% [@.id > @.next, @.id <= @.next, @.debt < 0, @.rate >= 1.123456789012345679, 'a' < 'b'] %}",
            "[true,false,true,false,true]",
        ),
        ("{% [@.next, 1000000000000000000 * 2] %}", "[9007199254740992,2000000000000000000]"),
        ("{% @.rows[n > 9007199254740993].n %}", "9007199254740995"),
        ("{% $filter(@.rows, function($row) { $row.n < 0 }).n %}", "-9007199254740993"),
        ("{% @.rows^(n).n %}", "[-9007199254740993,9007199254740993,9007199254740995]"),
        ("{% [-9007199254740993, 0.10000000000000000001] %}", "[-9007199254740993,0.10000000000000000001]"),
        ("{% '\"' & @.id & '\"' & @.none & 1 %}", r#""\"9007199254740993\"1""#),
        (
            "{% [$string(@.id), @.id ~> $string, @.id.$string(), $string(@.rows[0])] %}",
            r#"["9007199254740993","9007199254740993","9007199254740993","{\"n\":9007199254740995}"]"#,
        ),
        ("{% $map(@.rows.n, $string)[0] %}", r#""9007199254740995""#),
        ("{% $map(@.rows.n, function($n) { $string($n) })[0] %}", r#""9007199254740995""#),
        ("{% [$type(@.id), $type(@.text), @.id ? 1 : 0, $length(@.text)] %}", r#"["number","string",1,21]"#),
        (
            "{% [$number(@.text), $number(@.id), $number('7'), $number(@.none)] %}",
            "[0.1234567890123456789,9007199254740993,7]",
        ),
        ("{% [$round(@.rate, 2), $round(@.rate), $round(2.5), $round(@.none)] %}", "[1.12,1,2]"),
    ]);
}

#[test]
fn a_long_number_that_an_expression_makes_stays_exact() {
    let data = serde_json::json!({"body": "{\"n\": 9007199254740993}", "text": "9007199254740993"});
    for expression in ["$parse($states.input.body)[n > 5].n", "$number($states.input.text)", "9007199254740993"] {
        let value = evaluate(&format!("{{% {expression} %}}"), &data);
        assert_eq!(value, Some(Ok(9_007_199_254_740_993_u64.into())), "{expression}");
    }
}

#[test]
fn arithmetic_on_a_long_number_fails_and_says_what_to_do() {
    for expression in [
        "{% @.id + 0 %}",
        "{% @.next + 1 %}",
        "{% -@.rate %}",
        "{% $sum(@.rows.n) %}",
        "{% $max(@.rows.n) %}",
        "{% $abs(@.debt) %}",
        "{% $round(@.id) %}",
        "{% $number(@.text) * 2 %}",
        "{% $formatNumber(@.rate, '0.00') %}",
        "{% $length(@.id) %}",
        "{% $join(@.rows.n, ',') %}",
        "{% @.rows{n: 1} %}",
        "{% @.id < 'a' %}",
        "States.MathAdd($.debt, 1)",
        "States.MathAdd(9007199254740993.0, 0)",
    ] {
        let got = outcome(expression);
        assert!(got.as_ref().is_err_and(|cause| cause.contains("a worker or a database")), "{expression}: {got:?}");
    }
}

#[test]
fn numbers_are_ordered_by_their_exact_value() {
    let ascending =
        "-1e300 -10.5 -10 -1.00000000000000000001 -1 -1e-999 0 1e-999 0.1 0.10000000000000000001 1 9.5 10 1e300";
    let numbers: Vec<Number> = ascending.split(' ').map(|text| text.parse().expect("a number")).collect();
    for (left, one) in numbers.iter().enumerate() {
        for (right, other) in numbers.iter().enumerate() {
            assert_eq!(number::compare(one, other), left.cmp(&right), "{one} and {other}");
        }
    }
    for (one, other) in [("-0", "0.0"), ("1e2", "100.00"), ("0.012", "12E-3")] {
        assert!(number::compare(&one.parse().expect("a number"), &other.parse().expect("a number")).is_eq());
    }
}

#[test]
fn data_that_could_not_be_read_again_is_refused() {
    let reserved = Value::from_iter([(json::NUMBER_FIELD, "a")]);
    assert!(!json::fits(&reserved, json::DATA_BYTES_MAX));
    assert!(outcome("{% {'$serde_json::private::Number': 'a'} %}").is_err_and(|cause| cause.contains("reserved")));
    assert!(json::parse("1e999").is_err());
}

#[test]
fn a_long_number_elsewhere_in_the_data_changes_no_result() {
    let mut with_long = data();
    with_long["long"] = 9_007_199_254_740_993_u64.into();
    let further = [
        "{% $states.input.list.(n > 1 ? %.s & n : $type(tag)) %}",
        "{% $states.input.list#$i[$i < 2].($string() & $i) %}",
        "{% $states.input.list@$one.list@$other[$one.n < $other.n].($one.n & $other.n) %}",
        "{% $states.input.s ~> $split(',') ~> $join('-') ~> $substring(?, 1)() %}",
        "{% ($f := function($n) { $n <= 0 ? '' : $f($n - 1) & $n }; $f(3)) %}",
        "{% $sort($states.input.list, function($a, $b) { $a.n < $b.n }).n.$round() %}",
        "{% [$string($states.input.list[0], true), $string(null), $type(null), $number(true), $states.input.none < 1] %}",
    ];
    for expression in
        CASES.iter().map(|(expression, _)| *expression).filter(|text| text.starts_with("{%")).chain(further)
    {
        let outcome = |data: &Value| evaluate(expression, data).expect(expression).ok();
        assert_eq!(outcome(&with_long), outcome(&data()), "{expression}");
    }
}
