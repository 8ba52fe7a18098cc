"""The engine's rules for workflows that are code. The test itself is the worker, so it chooses the order of everything."""

from __future__ import annotations

import itertools
import json
from concurrent.futures import ThreadPoolExecutor

import pytest
import quorate
from rig import PATIENCE_S, Cluster, until

from .states import ARN

IDS = itertools.count()


@pytest.fixture(scope="module")
def cluster(binary, module_folder):
    return Cluster(binary, module_folder, 1).up()


class Function:
    """One execution of a new workflow, after its first decision."""

    def __init__(self, cluster, *commands):
        self.client, self.name = quorate.Client(cluster.endpoints), f"code-{next(IDS)}"
        self.register()
        self.handle, self.tasks = self.client.start(self.name, name="run"), []
        self.decide(commands=commands)

    def register(self, **members):
        assert self.client.request("POST", f"/v1/workflows/{self.name}/builds", json.dumps({"build": "one", **members}))[0] == 200

    def exchange(self, **body):
        status, answer = self.client.request("POST", "/v1/tasks/exchange", json.dumps({"builds": [f"{self.name}/one"], **body}), 30)
        assert status == 200, answer
        return answer

    def take(self, what):
        """The next task of this step, or the next `decision`."""

        def found():
            task = next((it for it in self.tasks if it["code"].get("step", "decision") == what), None)
            if task is None:
                self.tasks += self.exchange(waitMillis=200, maxTasks=64)["tasks"]
            return task

        task = until(f"there is a task for {what}", found, 20)
        self.tasks.remove(task)
        return task

    def report(self, task, **members):
        return self.exchange(reports=[{"taskToken": task["taskToken"], **members}], maxTasks=0)["receipts"][0]

    def decision(self, after, **members):
        self.last = f"decision-{next(IDS)}"
        return {"id": self.last, "after": after, "build": "one", "time": 0, **members}

    def decide(self, **members):
        """Returns the outcomes that were offered."""
        task = self.take("decision")
        asked = json.loads(task["input"])
        assert self.report(task, decision=self.decision(asked["after"], **members)) == "decided"
        return asked["outcomes"]

    def parked(self):
        return until("it is parked", lambda: self.handle.describe().get("compensation", {}).get("reason"))


def command(name, state, data=None):
    return {"name": name, "state": json.dumps(state), "input": json.dumps(data)}


def step(name, **fields):
    return command(name, {"Type": "Task", "Resource": f"{ARN}:activity:{name}/step", **fields})


NOW = command("now", {"Type": "Pass"})
NEVER = command("never", {"Type": "Task", "Resource": "arn:aws:states:::quorate:waitForSignal"}, {"Name": "never"})
UNDONE = {"Compensate": {"Resource": f"{ARN}:activity:undo/step"}}
CHOSEN = {"failure": {"error": "TooLate"}}


@pytest.mark.parametrize(
    ("decisions", "is_parked"),
    [
        ([{"outcomes": [1], "end": CHOSEN}], True),
        ([{"outcomes": [1], "cancels": [0], "commands": [NOW]}, {"outcomes": [2], "end": CHOSEN}], True),
        ([{"outcomes": [1, 0], "end": CHOSEN}], False),
        ([{"outcomes": [1, 0], "commands": [NOW]}, {"outcomes": [2], "end": CHOSEN}], False),
    ],
)
def test_past_the_pivot_only_a_function_that_knows_of_it_can_choose_to_fail(cluster, decisions, is_parked):
    function = Function(cluster, step("ship", Pivot=True), NOW)
    function.report(function.take("ship"), output="1")
    for decision in decisions:
        function.decide(**decision)
    if is_parked:
        assert "past its pivot" in function.parked()
    assert function.handle.describe()["status"] == ("RUNNING" if is_parked else "FAILED")


def test_long_causes_that_the_function_has_not_had_do_not_fail_it(cluster):
    function = Function(cluster, *[step("fails")] * 80)
    for _ in range(80):
        function.report(function.take("fails"), error="No", cause="x" * 32_000)
    assert function.decide(end={"output": "1"})[0]["cause"] == "x" * 32_000
    assert function.handle.result(PATIENCE_S) == 1


@pytest.mark.parametrize(("members", "receipt"), [({"cancels": [1]}, "accepted"), ({"end": {"output": "1"}}, "accepted"), ({"commands": [NEVER]}, "decided")])
def test_a_result_does_not_win_a_race_against_an_earlier_outcome(cluster, members, receipt):
    function = Function(cluster, step("slow"), NOW)
    assert function.report(function.take("slow"), output="1", decision=function.decision(function.last, outcomes=[0], **members)) == receipt


def test_a_command_with_wrong_arguments_parks_and_undoes_nothing(cluster):
    function = Function(cluster, step("reserve", **UNDONE))
    function.report(function.take("reserve"), output="1")
    function.decide(outcomes=[0], commands=[command("lock", {"Type": "Task", "Resource": "arn:aws:states:::quorate:holdLock", "Lock.$": "$"}, "")])
    [outcome] = function.decide(outcomes=[1], end={"failure": {"error": "States.Runtime", "cause": "no such lock", "uncaught": True}})
    assert outcome["error"] == "States.Runtime"
    assert "cannot be done. no such lock" in function.parked()
    cluster[0].quorate("workflow", "redrive", f"{function.name}:run")
    assert function.decide(outcomes=[1], end={"output": "1"}) == [outcome]
    assert function.handle.result(PATIENCE_S) == 1


def test_a_history_is_followed_while_its_function_begins_anew(cluster, api):
    function = Function(cluster, *[NOW] * 150)
    arn = f"{ARN}:execution:{function.name}:run"
    token = api.call("GetExecutionHistory", executionArn=arn, maxResults=10)["nextToken"]
    with ThreadPoolExecutor(1) as pool:
        followed = pool.submit(cluster[0].quorate, "workflow", "history", f"{function.name}:run", "--follow")
        for _ in range(50):
            function.decide(end={"restart": {"input": "1", "build": "one"}})
        function.decide(end={"output": "1"})
        assert "ExecutionSucceeded" in followed.result()
    assert api.call("GetExecutionHistory", executionArn=arn, nextToken=token)["events"][0]["id"] > 300


def test_a_build_can_change_its_timeout(cluster):
    function = Function(cluster, NEVER)
    function.register(timeoutSeconds=77)
    assert "77" in cluster[0].quorate("workflow", "show", function.name).partition("TimeoutSeconds")[2]


def test_show_names_the_error_of_a_step_that_is_tried_again(cluster):
    function = Function(cluster, step("buggy", Retry=[{"ErrorEquals": ["States.ALL"], "IntervalSeconds": 1}]))
    function.report(function.take("buggy"), error="Quorate.Unknown", cause="KeyError: 'typo'\n  File shop.py")
    task = function.take("buggy")
    assert "last error Quorate.Unknown KeyError: 'typo' started" in " ".join(cluster[0].quorate("workflow", "show", f"{function.name}:run").split())
    function.report(task, output="1")
    assert "last error" not in cluster[0].quorate("workflow", "show", f"{function.name}:run")


def test_a_worker_can_ask_for_decisions_alone(cluster):
    function = Function(cluster, step("slow"), NOW)
    [task] = function.exchange(decisionsOnly=True, maxTasks=64, waitMillis=10_000)["tasks"]
    assert (task["activity"], task["code"]["kind"]) == (0, "decision")
    assert function.exchange(decisionsOnly=True, maxTasks=64, waitMillis=200)["tasks"] == []
    assert function.take("slow")["activity"] == 0


def after_long_steps(cluster, count, unknown_at=None):
    """A function whose steps each have an undo and 20 kB. Their states differ by turns, under one name."""

    def reserve(number):
        state = {"Type": "Task", "Resource": f"{ARN}:activity:reserve/step", "Compensate": {"Resource": f"{ARN}:activity:undo-{number % 2}/step"}}
        state["Compensate"]["Unknown"] = "UNDO_ANYWAY"
        return command("reserve", state, [number, "x" * (20_000 if number % 3 else 10)])

    function = Function(cluster, reserve(0))
    for number in range(count):
        function.report(function.take("reserve"), **({"error": "Quorate.Unknown"} if number == unknown_at else {"output": str(number)}))
        function.decide(outcomes=[number], commands=[reserve(number + 1) if number + 1 < count else NOW])
    return function


def test_any_number_of_steps_is_undone_in_order_also_across_a_restart(binary, folder):
    cluster, count = Cluster(binary, folder, 1).up(), 90
    function = after_long_steps(cluster, count, unknown_at=40)
    assert function.handle.describe()["compensation"]["total"] == count
    function.decide(outcomes=[count], end=CHOSEN)
    for number in reversed(range(count)):
        if number == 50:
            cluster[0].kill()
            cluster.up()
        task = function.take(f"undo-{number % 2}")
        asked, progress = json.loads(task["input"]), function.handle.describe()["compensation"]
        assert (asked["arguments"][0], asked["result"]) == (number, None if number == 40 else number)
        assert (progress["done"], progress["total"]) == (count - 1 - number, count)
        function.report(task, output="null")
    ended = until("it has ended", lambda: (it := function.handle.describe())["status"] == "FAILED" and it)
    assert (ended["compensation"]["done"], ended["redriveStatus"]) == (count, "NOT_REDRIVABLE")


def test_a_pivot_confirms_the_steps_that_have_left_the_record(cluster):
    function = after_long_steps(cluster, 6)
    function.decide(outcomes=[6], commands=[step("ship", Pivot=True)])
    function.report(function.take("ship"), output="1")
    function.decide(outcomes=[7], end=CHOSEN)
    ended = function.handle.describe()
    assert (ended["status"], ended.get("compensation")) == ("FAILED", None)


@pytest.mark.parametrize("parameters", [{}, {"Parameters": {"id.$": "$operation.id", "arguments.$": "$operation.arguments"}}])
def test_an_undo_gets_decimals_as_they_were_written(cluster, parameters):
    amounts = "[10.10,100.00,10000000.50]"
    function = Function(cluster, {**step("charge", Compensate={**UNDONE["Compensate"], **parameters}), "input": amounts})
    function.report(function.take("charge"), output="2.50")
    function.decide(outcomes=[0], end=CHOSEN)
    assert function.take("undo")["input"].endswith(f'"arguments":{amounts}' + ("}" if parameters else ',"result":2.50}'))


def test_a_result_that_fills_a_page_of_undos_can_come_with_a_restart(cluster):
    function = Function(cluster, {**step("reserve", **UNDONE), "input": json.dumps("x" * 6_000)})
    decision = function.decision(function.last, outcomes=[0], end={"restart": {"input": "1", "build": "one"}})
    assert function.report(function.take("reserve"), output="1", decision=decision) == "decided"


def test_cancelled_steps_leave_the_record_too_and_are_resolved_before_their_undo(cluster):
    def race(number):
        return [{**step("reserve", **UNDONE), "input": json.dumps([number, "x" * 20_000])}, NOW]

    function, count = Function(cluster, *race(0)), 40
    for number in range(count):
        function.report(function.take("reserve"))
        function.decide(outcomes=[2 * number + 1], cancels=[2 * number], commands=race(number + 1) if number + 1 < count else [NOW])
    function.decide(outcomes=[2 * count], end=CHOSEN)
    for number in reversed(range(count)):
        resent = function.take("reserve")
        assert json.loads(resent["input"])[0] == number
        function.report(resent, output=str(number))
        undo = function.take("undo")
        assert json.loads(undo["input"])["result"] == number
        function.report(undo, output="null")
    until("it has ended", lambda: function.handle.describe()["status"] == "FAILED")
