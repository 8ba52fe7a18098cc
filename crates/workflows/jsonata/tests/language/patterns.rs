//! Java's regular expressions in JSONPath, and what `conformance/jsonata` cannot ask of JSONata, since npm's has no stored definitions.

use quorate_jsonata::{check_here, evaluate_here};
use serde_json::{Map, Value, json};

use crate::expressions::evaluate;

/// `None` if the filter is refused.
fn selects(filter: &str, value: &Value) -> Option<bool> {
    let selected = evaluate(&format!("$[?({filter})]"), &json!([{"v": value}]))?;
    Some(selected.expect("it is within the budget") != json!([]))
}

#[test]
fn a_filter_matches_the_whole_text_as_java_does() {
    // A pattern, a text that it matches, and one that it does not.
    let cases = [
        ("/inv/", "inv", "inv-1"),
        ("/INV.*/i", "inv-1", "an inv"),
        ("/é/i", "é", "É"),
        ("/é/iu", "É", "e"),
        ("/[^a]/i", "b", "A"),
        ("/a(?i)b|c/", "C", "Ab"),
        ("/(?i:a)b/", "Ab", "AB"),
        ("/a|ab/", "ab", "abb"),
        (r"/\d{2,3}/", "123", "１２"),
        (r"/(?<part>\w+?-){2}/", "a-b-", "é-b-"),
        (r"/[\w-.]+@[]a]/", "a-b.c@]", "a b@a"),
        ("/[a-z&&[^aeiou]]+/", "xyz", "xaz"),
        (r"/\/a\/.{2,}/", "/a/😀b", "/a/😀"),
        ("/a.b/", "a b", "a\rb"),
        ("/a.b/s", "a\nb", "ab"),
        ("/a.b/d", "a\rb", "a\nb"),
        (r"/^a$\s+^b$/m", "a\r\nb", "a b"),
        (r"/a$\s*/", "a\n", "a\n\n"),
        ("/a b # why/x", "ab", "a b"),
        (r"/\Qa.\E+/", "a..", "ab"),
        (r"/\p{Upper}\P{Digit}\x41\u00e9/", "AbAé", "A1Aé"),
        (r"/.*\bis\b.*/", "it is", "this"),
        ("/(?!tmp).*(?<!bak)/", "a.txt", "a.bak"),
        ("/(?=.*1)(?!tmp).*/", "a1", "tmp1"),
        ("/(a?){3}(b*)*/", "abb", "aaaa"),
    ];
    for (pattern, right, wrong) in cases {
        let verdicts = [right, wrong].map(|text| selects(&format!("@.v =~ {pattern}"), &text.into()));
        assert_eq!(verdicts, [Some(true), Some(false)], "{pattern}");
    }
}

#[test]
fn a_filter_matches_other_values_as_jayway_does() {
    for (filter, value, is_selected) in [
        (r"@.v=~/1\d/", json!(12), true),
        ("/t.*/ =~ @.v && @.v", json!(true), true),
        ("@.v =~ /b/", json!(["a", "b"]), true),
        ("@.v =~ /.*/", json!([]), false),
        ("@.none =~ /.*/", json!(1), true),
        ("@.v =~ /.+/", json!({"a": 1}), false),
        ("!(@.v =~ /[)]/) || @.v == 1", json!(")"), false),
    ] {
        assert_eq!(selects(filter, &value), Some(is_selected), "{filter}");
    }
}

#[test]
fn a_pattern_that_cannot_be_matched_is_refused() {
    let deep = format!("/{}a{}/", "(".repeat(40), ")".repeat(40));
    let refused = r"/(a)\1/ /a*+/ /(?>a)/ /a/U /a/g /\p{IsGreek}/ /\h/ /(a/ /a)/ /[a/ /[b-a]/ /*/ /a{2,1}/ /a{/ /a 'a'";
    let repeated = format!("/a*{}/", r"\Q\E*".repeat(100_000));
    for pattern in refused.split(' ').chain([&*deep, &*repeated]) {
        assert_eq!(selects(&format!("@.v =~ {pattern}"), &"a".into()), None, "{pattern}");
    }
}

#[test]
fn a_pattern_cannot_take_more_than_the_budget() {
    assert_eq!(selects("@.v =~ /(a+)+b/", &"a".repeat(200).into()), Some(false));
    assert_eq!(selects("@.v =~ /.*b.*/", &"ab".repeat(100_000).into()), Some(true));
    let nested = format!("/[{}a]*b/", format!("{}x{}", "[".repeat(30), "]".repeat(30)).repeat(10));
    for pattern in ["/((a?){99999}){99999}/", "/((?=.*b).)*/", &nested] {
        let outcome = evaluate(&format!("$[?(@ =~ {pattern})]"), &json!(["a".repeat(100_000) + "b"]));
        assert_eq!(outcome.expect("it parses").expect_err("it is too much").error, "States.DataLimitExceeded");
    }
}

#[test]
fn a_field_that_is_named_like_an_operator_can_be_divided() {
    let expression = "{'in': 8}.in / 2 + {'or': 6}.or/2";
    assert_eq!(check_here(expression), Ok(()));
    assert_eq!(evaluate_here(expression, &Map::new()), Ok(Some(7.into())));
}

#[test]
fn a_number_that_is_not_finite_has_no_words() {
    for expression in ["$formatInteger(0 / 0, 'w')", "$formatInteger(1 / 0, 'w')"] {
        assert!(evaluate_here(expression, &Map::new()).is_err_and(|reason| reason.contains("D1001")), "{expression}");
    }
}

#[test]
fn jsonata_that_is_refused_when_new_still_runs_in_a_stored_definition() {
    for expression in [
        "$contains('A', /(?i)a/) and $contains('a', /a/)",
        r"$replace('a\nb', /a.b/s, '') = ''",
        "$count($match('aa', /a/g)) = 2",
        "true or $nope()",
        "$count(1..2) = 2",
    ] {
        assert!(check_here(expression).is_err(), "{expression}");
        assert_eq!(evaluate_here(expression, &Map::new()), Ok(Some(true.into())), "{expression}");
    }
}

#[test]
fn a_variable_hides_only_the_function_of_its_name() {
    let Value::Object(variables) =
        json!({"now": 1, "type": 2, "exists": 3, "count": 4, "long": 9_007_199_254_740_993_u64})
    else {
        unreachable!("it is an object")
    };
    let expression =
        "[$now, $replace('a/b', /[/]/, '-'), $split('a,b', ',')[1], $reduce([1, 2], $append), $type / $exists * 3]";
    assert_eq!(evaluate_here(expression, &variables), Ok(Some(json!([1, "a-b", "b", 1, 2, 2]))));
}
