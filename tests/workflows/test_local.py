"""What needs no cluster: `quorate workflow test`, YAML and substitutions."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from rig import attempt

from .states import loop, sequence, task

CHARGE = task("lambda:invoke", Retry=[{"ErrorEquals": ["Busy"], "IntervalSeconds": 3600}], Compensate={"Resource": task("refund")["Resource"]})
ORDER = sequence(CHARGE, {"Type": "Wait", "Seconds": 86_400}, task("ship"))
RESPONSES = {
    "Slow": {"0-1": {"Throw": {"Error": "Busy"}}, "2": {"Return": 1}},
    "Fine": {"0-999999": {"Return": {"id": 9007199254740993}}},
    "Lost": {"0-9": {"Throw": {"Error": "Lost", "Cause": "at sea"}}},
}


class Desk:
    """Runs commands in a folder."""

    def __init__(self, binary: str, home: Path) -> None:
        self.binary, self.home = binary, home

    def write(self, name: str, content: Any) -> str:
        text = content if isinstance(content, (str, bytes)) else json.dumps(content)
        (self.home / name).write_bytes(text if isinstance(text, bytes) else text.encode())
        return name

    def workflow(self, *words: str, status: int = 0) -> tuple[str, str]:
        done = attempt(self.binary, "workflow", *words, cwd=self.home)
        assert done.returncode == status, done
        return done.stdout, done.stderr

    def test(self, definition: Any, cases: dict[str, Any], *flags: str, status: int = 0, **responses: Any) -> list[dict[str, Any]]:
        mocks = self.write("mocks.json", {"StateMachines": {"order": {"TestCases": cases}}, "MockedResponses": RESPONSES | responses})
        printed, _ = self.workflow("test", self.write("order.json", definition), "--mocks", mocks, "--output", "json", *flags, status=status)
        return json.loads(printed)["cases"]

    def output(self, name: str, content: Any, *flags: str) -> Any:
        printed, _ = self.workflow("test", self.write(name, content), "--output", "json", *flags)
        return json.loads(json.loads(printed)["cases"][0]["output"])


@pytest.fixture
def desk(binary, folder):
    return Desk(binary, folder)


def test_all_cases_run_without_their_waits(desk):
    cases = {"Slow": {"S0": "Slow", "S2": "Fine"}, "Lost": {"S0": "Fine", "S2": "Lost"}}
    desk.write("expected.yaml", "Slow: {Output: {id: 9007199254740993}}\nLost: {Error: Lost, States: [S0, S2, S0 (compensation)]}")
    slow, lost = desk.test(ORDER, cases, "--expectations", "expected.yaml")
    assert (slow["skippedSeconds"], lost["cause"]) == (3600 + 7200 + 86_400, "at sea")
    assert [case["passed"] for case in desk.test(ORDER, cases, status=1)] == [True, False]
    desk.test(ORDER, cases, "--case", "Lost", "--expect-status", "failed", "--graph", "lost.svg")
    assert "failed" in (desk.home / "lost.svg").read_text()


@pytest.mark.parametrize(("flag", "value", "problem"), [
    ("--expect-output", '{"id": 9007199254740992}', "expected the output"),
    ("--expect-error", "Lost", "expected the error Lost"),
    ("--expect-status", "TIMED_OUT", "expected the status TIMED_OUT"),
    ("--expect-states", "S2, S0", "expected the state S0 after S2"),
    ("--expect-states", "S2,S0", "expected the state S0 after S2"),
])
def test_another_end_fails(desk, flag, value, problem):
    [case] = desk.test(ORDER, {"Fine": {"S0": "Fine", "S2": "Fine"}}, flag, value, status=1)
    assert problem in case["problems"][-1]


def test_a_run_that_cannot_end_fails_whatever_is_expected(desk):
    caught = sequence(task("sns:publish", Catch=[{"ErrorEquals": ["States.ALL"], "Next": "S1"}]), {"Type": "Succeed"})
    once = {**CHARGE, "Compensate": {**CHARGE["Compensate"], "Retry": [{"ErrorEquals": ["Lost"], "MaxAttempts": 1}]}}
    for definition, case, problem in (
        (caught, {}, "no mocked response for 'S0'"),
        (loop({"Type": "Wait", "Seconds": 60}), {}, "no end within"),
        (sequence(once, {"Type": "Fail"}), {"S0": "Fine", "S0 (compensation)": "Lost"}, "parked"),
    ):
        assert problem in desk.test(definition, {"Only": case}, status=1)[0]["problems"][0]


def test_a_distributed_map_runs_with_a_mocked_reader(desk):
    reader = {"Resource": "arn:aws:states:::s3:getObject", "ReaderConfig": {"InputType": "CSV", "CSVHeaderLocation": "FIRST_ROW"}, "Parameters": {}}
    processor = {"ProcessorConfig": {"Mode": "DISTRIBUTED", "ExecutionType": "EXPRESS"}, "StartAt": "Row", "States": {"Row": {"Type": "Pass", "End": True}}}
    definition = sequence({"Type": "Map", "ItemReader": reader, "ItemProcessor": processor})
    [case] = desk.test(definition, {"Rows": {"S0 (reader)": "File"}}, File={"0": {"Return": "sku\n7\n8\n"}})
    assert (json.loads(case["output"]), case["states"]) == ([{"sku": "7"}, {"sku": "8"}], ["S0", "Row", "Row"])


YAML = """# a comment
StartAt: Só
States:
  Só:
    Type: Pass
    End: True
    Result:
      base: &base {a: 1, b: 2}
      merged: {b: 3, <<: *base}
      words: [yes, on, No, 2026-01-31, 012345678901, +4930123, 1:30, "7", !!str 8, ~]
      long: 123456789012345678901234567890
      text: |
        one
        two
"""


@pytest.mark.parametrize(("name", "encoding", "newline"), [("a.asl.yaml", "utf-8", "\n"), ("a.yml", "utf-8-sig", "\r\n"), ("a.txt", "utf-16", "\r\n")])
def test_yaml_keeps_its_meaning(desk, name, encoding, newline):
    assert desk.output(name, YAML.replace("\n", newline).encode(encoding)) == {
        "base": {"a": 1, "b": 2}, "merged": {"a": 1, "b": 3}, "long": 123456789012345678901234567890, "text": "one\ntwo\n",
        "words": ["yes", "on", "No", "2026-01-31", "012345678901", "+4930123", "1:30", "7", "8", None],
    }


def test_a_pattern_that_ignores_case_keeps_ascii_and_other_letters_apart(desk):
    matches = r'{% [$contains("\u017f", /[\W]/i), $contains("s", /[\W]/i), $contains("\u212a", /[a-z]/i)] %}'
    definition = {"QueryLanguage": "JSONata", "StartAt": "A", "States": {"A": {"Type": "Succeed", "Output": matches}}}
    assert desk.output("case.json", json.dumps(definition).encode()) == [True, False, False]


def test_yaml_that_a_release_has_read_need_not_be_strict(desk):
    text = 'StartAt: A\nStates:\n  A:\n    Type: Pass\n    End: true\n    Result:\n    - [>=, <]\n    - "one\n    two"\n'
    assert desk.output("loose.yaml", text.encode()) == [[">=", "<"], "one two"]


@pytest.mark.parametrize(("text", "reason"), [
    ("StartAt: A\nStates: {}\nStartAt: B\n", "line 3, column 1: the key `StartAt` is already on line 1"),
    ("StartAt: A\nStates:\n  A: [\n", "line 4"),
    ("StartAt: A\n---\nStartAt: B\n", "line 3, column 1: a second document"),
    ("StartAt: A\nOutput: {% $a %}\n", "line 2, column 10: `{` begins a mapping in YAML. Put the expression in quotes"),
    ("QueryLanguage: JSONata\nStartAt: A\nStates:\n  A:\n    Type: Succeed\n    Output: >\n      {% 1 %}\n", "begin its block with |- or >-"),
    ("StartAt: !Join [a, b]\n", "the tag !Join"),
    ("a0: &a0 [x]\n" + "".join(f"a{at + 1}: &a{at + 1} [*a{at}, *a{at}]\n" for at in range(60)), "expands to more than"),
    ("a0: &a0 [x]\n" + "".join(f"a{at + 1}: &a{at + 1} [*a{at}]\n" for at in range(200)), "levels deep"),
], ids=["duplicate", "syntax", "documents", "unquoted", "block", "tag", "wide", "deep"])
def test_a_flaw_of_yaml_is_named_with_its_line(desk, text, reason):
    assert reason in desk.workflow("validate", desk.write("flawed.yaml", text), status=1)[1]


@pytest.mark.parametrize("values", [
    'Name: a "b"\nCount: 3', '{"Name": "a \\"b\\"", "Count": 3}', 'DefinitionSubstitutions: {Name: a "b", Count: 3}',
    '# staging\nName = "a \\"b\\""\nexport Count=3\n',
    json.dumps({"Name": {"type": "string", "value": 'a "b"'}, "Count": {"type": "number", "value": 3}}),
    json.dumps([{"ParameterKey": "Name", "ParameterValue": 'a "b"'}, {"OutputKey": "Count", "OutputValue": "3"}]),
], ids=["yaml", "json", "sam", "lines", "terraform", "cloudformation"])
def test_substitutions_come_from_a_file(desk, values):
    result = '["<${Name}>", ${Count}, "${Count}", ${jsonencode(Name)}, "${AWS::Partition}", "$${HOME} ${!HOME}"]'
    definition = json.dumps(sequence({"Type": "Pass", "Result": "@"})).replace('"@"', result)
    filled = desk.output("a.json", definition, "--substitutions", desk.write("values", values))
    assert filled == ['<a "b">', 3, "3", 'a "b"', "aws", "${HOME} ${HOME}"]


def test_a_line_with_a_value_may_end_with_a_comment(desk):
    lines = {
        '"30" # s': "30", "'a # b' # it's": "a # b", "30  # s": "30", "a#b": "a#b", '"a\\"b" // c': 'a"b', "http://a//b": "http://a//b",
        " # none": "", '"C:\\dir"#c': "C:\\dir",
    }
    values = desk.write("values.env", "".join(f"export V{at}={line}\n" for at, line in enumerate(lines)))
    definition = sequence({"Type": "Pass", "Result": [f"${{V{at}}}" for at in range(len(lines))]})
    assert desk.output("a.json", definition, "--substitutions", values) == list(lines.values())


GET = {"ApiEndpoint": "https://api.example", "Method": "GET"}


@pytest.mark.parametrize(("state", "severity", "place", "words"), [
    (task("lambda:invoke", Parameters={"FunctionName": "f", "Paylod.$": "$"}), "ERROR", "Parameters", "Did you mean 'Payload'?"),
    (task("http:invoke", QueryLanguage="JSONata", Arguments={**GET, "Body": "{% 1 %}"}), "ERROR", "Arguments", "Did you mean 'RequestBody'?"),
    (task("http:invoke", Parameters={**GET, "Authentication": {"ConnectionARN": "a"}}), "ERROR", "Parameters/Authentication", "'ConnectionArn'?"),
    (task("http:invoke", Parameters={**GET, "ConnectionArn": "a"}), "ERROR", "Parameters", "within 'InvocationConfig'"),
    (task("pay", Compensate={"Resource": task("http:invoke")["Resource"], "Parameters": {**GET, "X": 1}}), "ERROR", "Compensate/Parameters", "Headers"),
    (task("sqs:sendMessage.waitForTasktoken"), "ERROR", "Resource", "Did you mean .waitForTaskToken?"),
    (task("lambda:invoke", Parameters={"Payload": {"Any": 1}}), "WARNING", "Parameters", "'FunctionName' is required"),
    (task("dynamodb:getItem", Parameters={"Key.$": "$"}), "WARNING", "Parameters", "'TableName' is required"),
    (task("aws-sdk:s3:listObjectsV2", Parameters={"bucket": "b", "Prefx": "a"}), "WARNING", "Parameters", "Did you mean 'Prefix'?"),
])
def test_the_names_of_parameters_are_checked(desk, state, severity, place, words):
    printed, _ = desk.workflow("validate", desk.write("a.json", sequence(state)), "--output", "json", status=int(severity == "ERROR"))
    [found] = json.loads(printed)["diagnostics"]
    assert (found["severity"], found["location"]) == (severity, f"/States/S0/{place}") and words in found["message"], found


def test_substitutions_are_filled_only_on_request_and_then_all_of_them(desk):
    definition = 'StartAt: A\nStates:\n  A:\n    Type: Pass\n    End: true\n    Result:\n    - ${A}\n    - "${A}"\n    - !GetAtt B.Arn\n'
    assert desk.output("a.yaml", definition) == ["${A}", "${A}", "${B.Arn}"]
    assert desk.output("a.yaml", definition, "--set", "A=1", "--set", "B.Arn=x: y") == [1, "1", "x: y"]
    assert "stay as they are: A, B.Arn" in desk.workflow("validate", "a.yaml")[1]
    assert "needs values for B.Arn" in desk.workflow("validate", "a.yaml", "--set", "A=1", status=1)[1]
    sam = desk.write("sam.yaml", "DefinitionSubstitutions:\n  A: !Ref Orders\n  B.Arn: !Sub arn:${AWS::Partition}\n")
    assert "needs values for A." in desk.workflow("validate", "a.yaml", "--substitutions", sam, status=1)[1]
    assert desk.output("a.yaml", definition, "--substitutions", sam, "--set", "Orders=o") == ["o", "o", "arn:aws"]
