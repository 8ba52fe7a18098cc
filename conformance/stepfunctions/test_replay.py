"""Replays recorded cases of AWS Step Functions against one node, with moto as the other services, and compares the answers.

A case has its calls, each with the answer of an engine that agreed with AWS, and beside them AWS's own answers, with placeholders for
names and times. AWS's answers do not say which call they belong to; that is found by matching them with the engine's. Then:

- An answer that AWS has recorded has to match AWS's, where a placeholder stands for any text.
  The names and ARNs that the placeholders hide have to be the engine's.
- Any other answer has to match the engine's, apart from members of AWS's model that the engine lacks.
- Both comparisons leave out the paths that the original test left out (`--unrelaxed` keeps them for AWS's, to show what differs there).
- Every answer has to be valid by botocore's model (tests/workflows/shapes.py).

Each case runs in a region of its own, so cases do not see each other, and can be replayed again at the same endpoint.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import datetime
import json
import pathlib
import re
import secrets
import time
from collections.abc import Iterator
from typing import Any

import botocore
import botocore.exceptions
import pytest
from rig import Cluster
from workflows import shapes

from .recordings import missing, recorded_cases

HERE = pathlib.Path(__file__).resolve().parent
CASES_AT_ONCE = 16
REGION = "us-east-1"
PATIENCE_S = 60
ENDS = {"ExecutionSucceeded", "ExecutionFailed", "ExecutionAborted", "ExecutionTimedOut"}
# Members whose values the service chooses, and which later calls repeat.
CHOSEN = ("executionArn", "mapRunArn", "taskToken", "nextToken", "revisionId")
# Members that AWS answers and the engine does not.
ENGINE_LACKS = re.compile(r".*\.(redrive(Count|Status|StatusReason)|stateMachine(Version|Alias)Arn|tracingConfiguration)")
UUID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)")
# What the original tests put in place of a part of a text, and in place of a whole value.
PLACEHOLDER = re.compile(r"<[\w:-]+>|1{12}|\b[a-z_]+_arn(?:_t?\d)?\b|(?:activity|state_machine)_\w*name(?:_\d)?|(?<=^\")date(?=\"$)")
WHOLE_PLACEHOLDER = re.compile(r"<[\w:-]+>|timestamp|date(?:time)?|[a-z]+-(?:date|time|token)|(?:x-amzn-)?RequestId|RandomNumberGenerated")


def expanded(value: Any) -> Any:
    """A value as the original tests saw it: without HTTP's details, and with JSON in place of texts that hold an object or an array."""
    if isinstance(value, dict):
        return {key: expanded(member) for key, member in value.items() if key != "ResponseMetadata"}
    if isinstance(value, list):
        return [expanded(item) for item in value]
    if isinstance(value, datetime.datetime):
        return "@ts"
    if isinstance(value, str) and value.startswith(("{", "[")):
        with contextlib.suppress(ValueError):
            return expanded(json.loads(value))
    return value


def in_one_order(answer: dict, has_branches: bool) -> dict:
    """An answer with a fixed order where AWS has none: of variables, and of the events of branches that run at the same time."""
    if "variableReferences" in answer:
        return {**answer, "variableReferences": {state: sorted(names) for state, names in answer["variableReferences"].items()}}
    if has_branches and "events" in answer:
        events = [{key: member for key, member in event.items() if key not in ("id", "previousEventId")} for event in answer["events"]]
        return {**answer, "events": sorted(events, key=lambda event: (event["type"], json.dumps(event, sort_keys=True)))}
    return answer


def relaxation(paths: list[str]) -> re.Pattern:
    """A pattern for the places, such as `.events[4].id`, that these JSONPaths select."""
    patterns = [re.escape(path[1:]).replace(r"\.\.", r"(?:[.\[].*)?\.") for path in paths]
    return re.compile("|".join(patterns) or "never", re.DOTALL)


def differences(expected: Any, actual: Any, relaxed: re.Pattern, same: Any, place: str = "") -> Iterator[str]:
    """The places where two values differ. `same` compares what is not an object or an array."""
    if relaxed.fullmatch(place):
        return
    if isinstance(expected, dict) and isinstance(actual, dict):
        for key in {**expected, **actual}:
            yield from differences(expected.get(key, ...), actual.get(key, ...), relaxed, same, f"{place}.{key}")
    elif isinstance(expected, list) and isinstance(actual, list):
        for index, (one, other) in enumerate(zip(expected, actual)):
            yield from differences(one, other, relaxed, same, f"{place}[{index}]")
        if len(expected) != len(actual):
            yield f"{place}: expected {len(expected)} items, got {len(actual)}"
    elif not same(expected, actual, place):
        yield f"{place}: expected {expected!r:.400}, got {actual!r:.400}".replace("Ellipsis", "nothing")


def equal(expected: Any, actual: Any) -> bool:
    return expected == actual and isinstance(expected, bool) == isinstance(actual, bool)


def fits_placeholders(expected: Any, actual: Any, _place: str) -> bool:
    if isinstance(expected, str) and actual is not ...:
        if WHOLE_PLACEHOLDER.fullmatch(expected):
            return True
        if isinstance(actual, str):
            return bool(re.fullmatch(".+".join(map(re.escape, PLACEHOLDER.split(expected))), actual, re.DOTALL))
    return equal(expected, actual)


def error_text(text: str) -> str:
    """The service's message within boto3's."""
    return re.sub(r"^An error occurred \(\w+\) when calling the \w+ operation: ", "", text)


def in_form_of(recorded: Any, answer: dict, error: list | None) -> Any:
    """An answer or an error in the form in which a test recorded AWS's."""
    if not error:
        return answer
    if isinstance(recorded, str):
        return error[1]
    if "exception_typename" in recorded:
        return {"exception_typename": error[0], "exception_value": error[1]}
    return {"Error": {"Code": error[0], "Message": error_text(error[1])}}


class Replay:
    """One run of one case."""

    def __init__(self, case: dict, endpoint: str, is_strict: bool) -> None:
        self.case = case
        self.region = f"case-{secrets.token_hex(6)}"
        self.client = shapes.client(endpoint, self.region)
        self.relaxed = relaxation(case["relaxed_paths"])
        self.relaxed_for_aws = relaxation([]) if is_strict else self.relaxed
        self.ours: dict[str, str] = {}  # by the recorded value
        self.given = json.dumps([call["params"] for call in case["calls"]])
        self.has_engine = case["agreeing_engine"] == "passed"
        self.aws = {name: expanded(answer) for name, answer in (case["aws"] or {}).items()}
        # Where the original test ignored the order of branches, it blanked their events' ids.
        self.has_branches = '"id": [0]' in json.dumps(self.aws)
        for name, answer in self.aws.items():
            if isinstance(answer, dict):  # beside "Error", boto3 repeats the message
                self.aws[name] = {"Error": answer["Error"]} if "Error" in answer else in_one_order(answer, self.has_branches)
        self.compared = 0

    def run(self) -> list[str]:
        """What differs."""
        self.create_leftovers()
        problems = []
        for number, call in enumerate(self.case["calls"]):
            if call["svc"] != "stepfunctions":
                return [f"needs the service {call['svc']}"]
            recorded = in_one_order(expanded(call["resp"] or {}), self.has_branches)
            name = self.find_aws(recorded, call)
            answer, error = self.send(call)
            answer, found = in_one_order(answer, self.has_branches), []
            if name:
                expected = self.aws.pop(name)
                self.compared += 1
                actual = in_form_of(expected, answer, error)
                found = [f"AWS {text}" for text in differences(expected, actual, self.relaxed_for_aws, fits_placeholders)]
            if not found and (self.has_engine or not self.case["aws"]):
                found = [f"engine {text}" for text in self.compare_with_engine(call, recorded, answer, error, is_recorded=bool(name))]
            problems += [f"call {number} {call['op']}: {text}" for text in found[:3]]
        if not self.has_engine:
            problems += [f"no call for AWS's answer {name}" for name in self.aws]
        return problems

    def create_leftovers(self) -> None:
        """Creates the machines and activities that other tests had left behind when this case listed them."""
        def leftovers(member: str) -> set[str]:
            items = [item for call in self.case["calls"] for item in (call["resp"] or {}).get(member, [])]
            return {item["name"] for item in items if item["name"] not in self.given}

        for name in leftovers("stateMachines"):
            definition = json.dumps({"StartAt": "End", "States": {"End": {"Type": "Succeed"}}})
            self.client.create_state_machine(name=name, definition=definition, roleArn="arn:aws:iam::000000000000:role/any")
        for name in leftovers("activities"):
            self.client.create_activity(name=name)

    def find_aws(self, recorded: dict, call: dict) -> str | None:
        """The name of AWS's answer to this call."""
        for name, expected in self.aws.items():
            if not isinstance(expected, (dict, str)):
                continue  # the test has filtered a list
            actual = in_form_of(expected, recorded, call["err"])
            if not self.has_engine:
                if isinstance(expected, dict) and isinstance(actual, dict) and expected.keys() == actual.keys():
                    return name
            elif next(differences(expected, actual, self.relaxed, fits_placeholders), None) is None:
                return name
        return None

    def send(self, call: dict) -> tuple[dict, list | None]:
        """Our answer or error, with the recorded names in place of ours."""
        text = json.dumps(call["params"]).replace(REGION, self.region)
        for recorded, ours in self.ours.items():
            text = text.replace(recorded, ours)
        params, recorded = json.loads(text), call["resp"] or {}
        answer, error = {}, None
        try:
            self.catch_up(call["op"], params, recorded)
            answer = getattr(self.client, botocore.xform_name(call["op"]))(**params)
        except botocore.exceptions.ClientError as failure:
            error = [failure.response["Error"]["Code"], str(failure).replace(" (reached max retries: 0)", "")]
        except botocore.exceptions.ParamValidationError as failure:
            error = ["ParamValidationError", str(failure)]
        for member in CHOSEN:
            if answer.get(member) and recorded.get(member):
                self.learn(recorded[member], answer[member])
        text = json.dumps([expanded(answer), error])
        for recorded, ours in self.ours.items():
            text = text.replace(ours, recorded)
        return json.loads(text.replace(self.region, REGION))

    def learn(self, recorded: str, ours: str) -> None:
        pairs = zip(recorded.split(":")[6:], ours.split(":")[6:]) if recorded.startswith("arn:") else [(recorded, ours)]
        self.ours.update((theirs, mine) for theirs, mine in pairs if theirs != mine)

    def catch_up(self, operation: str, params: dict, recorded: dict) -> None:
        """Waits until executions are as far as they were when the call was recorded. The original tests polled for that."""
        def has_ended(arn: str) -> bool:
            return self.client.describe_execution(executionArn=arn)["status"] != "RUNNING"

        def is_far_enough() -> bool:
            if operation == "GetExecutionHistory" and recorded.get("events"):
                if has_ended(params["executionArn"]):
                    return True
                last = self.client.get_execution_history(executionArn=params["executionArn"], reverseOrder=True, maxResults=1)
                return all(event["type"] not in ENDS and event["id"] <= last["events"][0]["id"] for event in recorded["events"])
            if operation == "DescribeExecution" and recorded.get("status", "RUNNING") != "RUNNING":
                return has_ended(params["executionArn"])
            if operation == "ListExecutions" and "stateMachineArn" in params and recorded.get("executions"):
                running = self.client.list_executions(stateMachineArn=params["stateMachineArn"], statusFilter="RUNNING")["executions"]
                return not running or any(execution["status"] == "RUNNING" for execution in recorded["executions"])
            return True

        deadline, pause_s = time.monotonic() + PATIENCE_S, 0.02
        while not is_far_enough() and time.monotonic() < deadline:
            time.sleep(pause_s)
            pause_s = min(pause_s * 2, 0.5)

    def compare_with_engine(self, call: dict, recorded: dict, answer: dict, error: list | None, is_recorded: bool) -> list[str]:
        if call["err"] or error:
            codes = [(failure or ["no error"])[0] for failure in (call["err"], error)]
            return [] if codes[0] == codes[1] else [f"expected {codes[0]}, got {error or 'no error'}"]
        if is_recorded:
            return list(differences(recorded, answer, self.relaxed, self.is_same_name))
        # A poll may come earlier or later than it did.
        if call["op"] == "GetExecutionHistory" and not any(event["type"] in ENDS for event in recorded["events"]):
            answer["events"] = answer["events"][: len(recorded["events"])]
        if any(item.get("status") == "RUNNING" for item in [recorded, *recorded.get("executions", [])]):
            return []
        return list(differences(recorded, answer, self.relaxed, self.is_same))

    def is_same(self, expected: Any, actual: Any, place: str) -> bool:
        """Whether two values are the same but for ids, times and tokens that the case did not give."""
        if expected is ...:
            return bool(ENGINE_LACKS.fullmatch(place))
        if re.search(r"\.(StartDate|StopDate|TaskToken|Token)$", place):
            return actual is not ...
        if isinstance(expected, str) and isinstance(actual, str):
            expected, actual = (self.without_chance(text) for text in (expected, actual))
        return equal(expected, actual)

    def is_same_name(self, expected: Any, actual: Any, place: str) -> bool:
        return not place.endswith(("Arn", ".name", ".revisionId")) or self.is_same(expected, actual, place)

    def without_chance(self, text: str) -> str:
        for pattern, name in ((UUID, "<uuid>"), (TIME, "<time>")):
            text = pattern.sub(lambda found, name=name: found[0] if found[0] in self.given and name == "<time>" else name, text)
        return text


def replay(case: dict, endpoint: str, is_strict: bool) -> tuple[list[str], int]:
    """What differs in a case, and how many of AWS's own answers were compared."""
    run = Replay(case, endpoint, is_strict)
    try:
        return run.run(), run.compared
    except (shapes.ShapeError, botocore.exceptions.BotoCoreError) as error:
        return [f"{type(error).__name__}: {error}"], run.compared
    finally:
        run.client.close()


def pytest_generate_tests(metafunc):
    lines = (HERE / "expected-failures").read_text(encoding="utf-8").splitlines()
    reasons = dict(line.split("  # ", 1) for line in lines if not line.startswith("#"))
    parameters = []
    for case in recorded_cases(metafunc.config):
        name = json.dumps(case["id"].removeprefix("v2/"))[1:-1]  # one line, as in the list
        marks = []
        if not case["calls"]:
            marks.append(pytest.mark.skip("it has no calls"))
        elif name in reasons:
            marks.append(pytest.mark.xfail(raises=AssertionError, reason=reasons[name]))
        parameters.append(pytest.param(case, id=name.replace("::", " "), marks=marks))
    metafunc.parametrize("case", parameters or [missing(metafunc.config)])


@pytest.fixture(scope="module")
def replays(request, moto, module_folder):
    """The future result of each chosen case, by its id. They run at the same time, since many of them wait."""
    config = request.config
    endpoint = config.getoption("endpoint")
    if not endpoint:
        endpoint = Cluster(request.getfixturevalue("binary"), module_folder, 1, settings=moto.toml).up()[0].url
    cases = [item.callspec.params["case"] for item in request.session.items if item.path == request.path]
    # The cases that wait go first, so that the others run meanwhile.
    cases.sort(key=lambda case: not re.search("Wait|Retry|Timeout", json.dumps([call["params"] for call in case["calls"]])))
    pool = concurrent.futures.ThreadPoolExecutor(CASES_AT_ONCE)
    yield {case["id"]: pool.submit(replay, case, endpoint, config.getoption("unrelaxed")) for case in cases}
    pool.shutdown(cancel_futures=True)


def test_the_answers_are_those_of_aws(replays, case):
    problems, compared = replays[case["id"]].result()
    print(f"{len(case['calls'])} calls; {compared} were compared with AWS's own answer")
    assert not problems, "\n".join(problems[:4])
