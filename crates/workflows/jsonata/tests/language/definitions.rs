//! Which definitions are accepted, and what is said about the others.

use std::collections::BTreeMap;

use quorate_jsonata::Unconfined;
use quorate_states_language::definition::{NESTING_MAX, STATES_MAX};
use quorate_states_language::{Definition, Mark, graph};
use serde_json::{Value, json};

use crate::parse;

/// The expectations and definitions of `definitions.txt`.
pub fn cases() -> impl Iterator<Item = (&'static str, String)> {
    include_str!("definitions.txt").lines().filter(|line| !line.starts_with('#')).map(|line| {
        let (expected, text) = line.split_once(" | ").expect("a case has two parts");
        let text = text
            .replace("TASK", r#""Type":"Task","Resource":"arn:aws:states:us-east-1:0:activity:a""#)
            .replace("UNDO,", r#""Compensate":{"Resource":"arn:aws:states:us-east-1:0:activity:b"},"#)
            .replace("ATA", r#""QueryLanguage":"JSONata""#)
            .replace("BRANCH", r#""StartAt":"B","States":{"B":{"Type":"Succeed"}}"#);
        let value: Value = serde_json::from_str(&text).unwrap_or_default();
        if value.get("Type").or(value.get("End")).is_none() {
            return (expected, text);
        }
        let last = if text.contains(r#""Z""#) { r#","Z":{"Type":"Succeed"}"# } else { "" };
        (expected, format!(r#"{{"StartAt":"A","States":{{"A":{text}{last}}}}}"#))
    })
}

fn verdict(text: &str) -> String {
    parse(text).map_or_else(|flaws| flaws.iter().map(|flaw| format!("{flaw}\n")).collect(), |_| "ok".into())
}

#[test]
fn each_case_from_the_specification_is_accepted_or_refused_for_its_reason() {
    let is_wrong = |(expected, text): &(&str, String)| match *expected {
        "ok" => verdict(text) != "ok",
        reason => !verdict(text).contains(reason),
    };
    let wrong: Vec<_> = cases().filter(is_wrong).map(|(expected, text)| (expected, verdict(&text), text)).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(cases().count() >= 120);
}

#[test]
fn an_express_workflow_cannot_wait_for_a_job_or_a_worker() {
    for resource in ["us-east-1:0:activity:a", "::states:startExecution.sync:2", "::sqs:sendMessage.waitForTaskToken"] {
        let task = json!({"Type": "Task", "Resource": format!("arn:aws:states:{resource}"), "End": true});
        let text = json!({"StartAt": "A", "States": {"A": task}}).to_string();
        assert!(parse(&text).is_ok() && Definition::parse(&text, true, &mut Unconfined).is_err(), "{resource}");
    }
}

#[test]
fn references_are_the_variables_that_a_state_reads_and_does_not_bind() {
    let output =
        "{% ($own := $b; $map($states.input, function($item) { $item & '$text' & $own & $a /* $comment */ })) %}";
    let states = json!({
        "A": {"Type": "Pass", "QueryLanguage": "JSONata", "Output": output, "Next": "B"},
        "B": {"Type": "Pass", "Parameters": {"x.$": "States.Array($d.e, $$.State)", "y": "$f"}, "InputPath": "$c", "End": true}});
    let definition = parse(&json!({"StartAt": "A", "States": states}).to_string()).expect("it is valid");
    assert_eq!(json!(definition.references), json!({"A": ["a", "b"], "B": ["c", "d"]}));
}

#[test]
fn the_largest_definitions_are_parsed_and_drawn_and_larger_ones_are_refused() {
    let nested = |depth: usize| {
        let wrap = |inner, level| json!({"StartAt": format!("{level}"), "States": {format!("{level}"): {"Type": "Parallel", "Branches": [inner], "End": true}}});
        (0..depth).fold(json!({"StartAt": "A", "States": {"A": {"Type": "Succeed"}}}), wrap).to_string()
    };
    let long = |count: usize| {
        let state = |at: usize| {
            if at + 1 == count {
                json!({"Type": "Succeed"})
            } else {
                json!({"Type": "Pass", "Next": (at + 1).to_string()})
            }
        };
        json!({"StartAt": "0", "States": (0..count).map(|at| (at.to_string(), state(at))).collect::<Value>()})
            .to_string()
    };
    for text in [nested(NESTING_MAX), long(STATES_MAX)] {
        graph(&parse(&text).expect("it is within the limits"), &BTreeMap::new());
    }
    assert!(verdict(&nested(NESTING_MAX + 1)).contains("lie within each other"));
    assert!(verdict(&long(STATES_MAX + 1)).contains("more than 10000 states"));
    assert!(verdict(&"[".repeat(100_000)).contains("nested more than 100"));
    let choice = |rule: Value| json!({"StartAt": "A", "States": {"A": {"Type": "Choice", "Choices": [rule]}, "Z": {"Type": "Succeed"}}});
    let mut rule = (0..94).fold(json!({"Variable": "$", "IsNull": true}), |inner, _| json!({"Not": inner}));
    rule["Next"] = "Z".into();
    assert_eq!(verdict(&choice(rule).to_string()), "ok");
    for path in [format!("${}", "[?(@".repeat(50_000)), format!("$[?({})]", "!".repeat(50_000))] {
        assert!(
            verdict(&choice(json!({"Variable": path, "IsNull": true, "Next": "Z"})).to_string())
                .contains("nested more than 32")
        );
    }
}

#[test]
fn a_picture_has_its_marks_and_no_markup_of_the_user() {
    let name = "<b>&\u{1}";
    let definition =
        parse(&json!({"StartAt": name, "States": {name: {"Type": "Succeed"}}}).to_string()).expect("it is valid");
    let svg = graph(&definition, &BTreeMap::from([(name.into(), Mark::Active)]));
    assert!(svg.contains(">&lt;b&gt;&amp;\u{fffd}<") && svg.contains("Succeed · active"), "{svg}");
}
