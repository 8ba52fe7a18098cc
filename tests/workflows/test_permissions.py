"""Who may do what with workflows, when requests are signed with SigV4."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest
import quorate
from botocore.exceptions import ClientError
from rig import Cluster, RefusedError, b64, until

from .states import ARN, ROLE, StepFunctions, sequence, task

WRITE = sequence(task("quorate:txn", Parameters={"Then": [{"Put": {"Key.$": "$.key", "Value": "v"}}]}))
CREATE = {"definition": json.dumps(WRITE), "roleArn": ROLE}
GRANTS = {"root": [], "author": ["change workflow shop-*"], "runner": ["run workflow shop-*"], "nobody": []}


@pytest.fixture(scope="module")
def cluster(binary, module_folder):
    return Cluster(binary, module_folder, 1).up()


@pytest.fixture(scope="module")
def keys(cluster):
    """Switches authentication on, and returns the access key of each user. The workflow `shop-old` is older, and so has no author."""
    StepFunctions(cluster).create("shop-old", WRITE)
    keys = {}
    for user, grants in GRANTS.items():
        for words in [f"role add {user}", f"user add {user}:secret", f"user grant-role {user} {user}", *(f"role grant {user} {it}" for it in grants)]:
            cluster.quorate(*words.split())
        key = json.loads(cluster.quorate("user", "add-key", user, "--output=json"))
        keys[user] = (key["id"], key["secret"])
    cluster.quorate("role", "grant-permission", "author", "readwrite", "shop/", "--prefix")
    cluster.quorate("auth", "enable")
    return keys


def refusal(method: Callable[..., Any], **request: Any) -> str:
    with pytest.raises(ClientError) as refused:
        method(**request)
    return refused.value.response["Error"]["Code"]


def test_no_operation_is_served_without_a_user_or_with_a_wrong_signature(api, keys):
    forger = api.boto3(key=(keys["root"][0], "wrong"))
    for operation in [*forger.meta.service_model.operation_names, "Quorate.ListOperations", "Quorate.PutSchedule"]:
        with pytest.raises(RefusedError, match="MissingAuthenticationToken"):
            api.call(operation)
    assert refusal(forger.list_activities) == "InvalidSignatureException"


def test_grants_name_workflows_and_activities(api, keys):
    author, runner, nobody = (api.boto3(key=keys[user]) for user in ("author", "runner", "nobody"))
    machine = author.create_state_machine(name="shop-put", **CREATE)["stateMachineArn"]
    refusals = [
        refusal(author.create_state_machine, name="other", **CREATE),
        refusal(runner.update_state_machine, stateMachineArn=machine, **CREATE),
        refusal(nobody.start_execution, stateMachineArn=machine),
        refusal(nobody.describe_state_machine, stateMachineArn=machine),
        refusal(runner.get_activity_task, activityArn=f"{ARN}:activity:any"),
        refusal(runner.list_state_machines),
    ]
    assert set(refusals) == {"AccessDeniedException"}, refusals


def test_each_part_of_a_batch_needs_its_own_grant(cluster, keys):
    runner = {"authorization": f"Basic {b64('runner:secret')}"}
    batch = {"executions": [{"machine": "shop-old"}, {"machine": "bank"}]}
    results = cluster[0].do("POST /v1/executions/start", batch, runner).json()["results"]
    assert [result["status"] for result in results] == [200, 403], results


def test_a_task_has_the_rights_of_the_author_of_its_definition(api, keys):
    author, runner = (api.boto3(key=keys[user]) for user in ("author", "runner"))
    machine = author.create_state_machine(name="shop-owned", **CREATE)["stateMachineArn"]
    unowned = f"{ARN}:stateMachine:shop-old"

    def error_of(of: str, key: str) -> str:
        execution = runner.start_execution(stateMachineArn=of, input=json.dumps({"key": key}))["executionArn"]
        until("it ends", lambda: runner.describe_execution(executionArn=execution)["status"] != "RUNNING")
        return runner.describe_execution(executionArn=execution).get("error", "none")

    errors = [error_of(machine, "shop/a"), error_of(machine, "bank/a"), error_of(unowned, "shop/a")]
    assert errors == ["none", "States.Permissions", "States.Permissions"], errors


def test_signals_limits_triggers_and_tokens_need_their_rights(cluster, keys):
    def ask(user, request, body=None):
        return cluster[0].request(request, body, {"authorization": f"Basic {b64(f'{user}:secret')}"})

    for words in ("role add viewer", "user add viewer:secret", "user grant-role viewer viewer", "role grant viewer see workflow shop-*"):
        cluster.quorate(*words.split(), "--user=root:secret")
    send = task("quorate:sendSignal", Parameters={"ExecutionArn": "bank:run", "Name": "go"})
    waits = task("quorate:txn.waitForTaskToken", Parameters={"Then": [{"Put": {"Key": "shop/token", "Value.$": "$$.Task.Token"}}]})
    for name, state in (("shop-sends", send), ("shop-waits", waits)):
        assert ask("author", f"PUT /v1/workflows/{name}", {"definition": sequence(state)}).status == 200
        assert ask("runner", f"POST /v1/workflows/{name}/executions", {"name": "run"}).status == 200
    assert "AccessDenied" in until("it ends", lambda: ask("runner", "GET /v1/executions/shop-sends:run").json().get("error"))

    [wait] = until("it waits", lambda: ask("runner", "GET /v1/executions/shop-waits:run").json().get("waits"))
    assert ask("viewer", "GET /v1/executions/shop-waits:run").json()["waits"][0]["taskToken"] != wait["taskToken"]
    for refused, allowed, request, body in (
        ("viewer", "runner", "POST /v1/executions/shop-waits:run/signals", {"name": "go"}),
        ("runner", "author", "PUT /v1/workflows/shop-waits/limit", {"concurrency": 5}),
        ("runner", "author", "PUT /v1/workflows/shop-waits/retention", {"failedSeconds": 600}),
        ("runner", "author", "PUT /v1/workflows/shop-waits/triggers/own", {"prefix": "shop/in/"}),
        ("author", "root", "PUT /v1/workflows/shop-waits/triggers/foreign", {"prefix": "bank/"}),
        ("runner", "author", "DELETE /v1/executions/shop-sends:run", None),
    ):
        assert (ask(refused, request, body).status, ask(allowed, request, body).status) == (403, 200), request


def test_code_has_the_rights_of_its_author_and_takes_decisions_only_from_that_user(cluster, keys):
    author, runner, root = (quorate.Client(cluster.endpoints, user=user, password="secret") for user in ("author", "runner", "root"))

    def decide(client, **members):
        def exchange(**body):
            return client.request("POST", "/v1/tasks/exchange", json.dumps({"builds": ["shop-code/one"], **body}), 30)[1]

        [claimed] = exchange(waitMillis=20_000)["tasks"]
        asked = json.loads(claimed["input"])
        decision = {"id": claimed["taskToken"][-32:], "after": asked["after"], "build": "one", "time": 0, **members}
        exchange(reports=[{"taskToken": claimed["taskToken"], "decision": decision}], maxTasks=0)
        return asked["outcomes"]

    def put(key):
        return {"name": "put", "state": json.dumps(task("quorate:txn")), "input": json.dumps({"Then": [{"Put": {"Key": key, "Value": "v"}}]})}

    assert [client.request("POST", "/v1/workflows/shop-code/builds", '{"build": "one"}')[0] for client in (runner, author)] == [403, 200]
    runner.start("shop-code")
    decide(author, commands=[put("bank/code")])
    assert decide(author, outcomes=[0], end={"output": "1"})[0]["error"] == "States.Permissions"

    foreign = {"name": "pack", "state": json.dumps(task("pack")), "input": "1"}
    step = {"name": "weigh", "state": json.dumps({"Type": "Task", "Resource": f"{ARN}:activity:weigh/step"}), "input": "1"}
    root.request("PUT", "/v1/activities/weigh", "{}")
    assert root.request("PUT", "/v1/activities/weigh/limit", '{"concurrency": 1}')[0] == 200
    for client, command, words in (
        (root, put("shop/code"), "is not the user who had registered"),
        (author, foreign, "may not run the activity"),
        (author, step, "weigh, whose limit counts each step"),
    ):
        handle = runner.start("shop-code")
        decide(client, commands=[command])
        assert words in handle.describe()["compensation"]["reason"]
    assert root.get("shop/code") is None
