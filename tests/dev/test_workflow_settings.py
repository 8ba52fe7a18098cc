"""`quorate dev` takes the settings of workflows by flag or file, and keeps them."""

from __future__ import annotations

import json
from typing import Any

import pytest
import tomllib
from rig import Dev, Process, attempt

LOOPBACK = ["http://127.0.0.1:*", "http://localhost:*"]
ACCOUNT = "123456789012"


def started(dev: Dev, *flags: object, **options: Any) -> dict[str, Any]:
    """Starts `dev` anew, and returns the table that its first node has."""
    dev.kill()
    dev.process.log.write_text("")
    dev.flags = list(flags)
    dev.up(**options)
    return tomllib.loads((dev.data / "node1/quorate.toml").read_text())["workflows"]


def test_settings_stay_until_they_are_removed_or_replaced_by_a_file(binary, folder):
    dev, url = Dev(binary, folder, 1), "http://127.0.0.1:9"
    (folder / "mocks.json").write_text('{"StateMachines": {}, "MockedResponses": {}}')
    flags = ["--lambda-endpoint", url, "--aws-endpoint", url, "--http-allowed", "https://api.example", "--set", f"aws.services.s3.endpoint={url}"]
    first = started(dev, *flags, cwd=folder, environment={"SFN_MOCK_CONFIG": "mocks.json"})
    assert (first["lambda_endpoint"], first["http_allowed"]) == (url, [*LOOPBACK, "https://api.example"])
    assert (first["aws"], first["mock_file"]) == ({"endpoint": url, "services": {"s3": {"endpoint": url}}}, str(folder / "mocks.json"))

    (folder / "mocks.json").unlink()
    assert started(dev) == first and "cannot use the mock file" in dev.process.log.read_text()

    file = dev.data / "node1/quorate.toml"
    file.write_text(file.read_text().replace("[workflows]\n", "[workflows]\nshards = 2\n"))
    del first["aws"]["services"], first["mock_file"]
    assert started(dev, "--unset", "aws.services", "--unset", "mock_file") == {**first, "shards": 2}
    assert f"lambda_endpoint = {url}" in dev.process.log.read_text()

    (folder / "own.toml").write_text(f'[workflows]\naccount_id = "{ACCOUNT}"\n')
    replaced = started(dev, "--workflows", folder / "own.toml")
    assert (replaced["account_id"], replaced["http_allowed"]) == (ACCOUNT, LOOPBACK) and not {"aws", "lambda_endpoint"} & {*replaced}


@pytest.mark.parametrize(("flags", "said"), [
    (["--account-id", "12"], "twelve digits"),
    (["--set", "lambda=x"], "unknown field `lambda`"),
    (["--mock-file", "nope.json"], "nope.json: No such file"),
    (["--mock-file", __file__], "it is not JSON"),
])
def test_a_wrong_setting_is_refused_before_anything_is_written(binary, folder, flags, said):
    dev = Dev(binary, folder, 1)
    refused = attempt(binary, "dev", "--nodes", 1, "--port", dev[0].port, "--data", dev.data, *flags)
    assert refused.returncode and said in refused.stderr and not dev.data.exists()


def test_names_stand_for_the_account_that_is_set_and_the_earlier_account_stays_reachable(binary, folder):
    dev, file = Dev(binary, folder, 1).up(), folder / "machine.json"
    file.write_text(json.dumps({"StartAt": "A", "States": {"A": {"Type": "Pass", "Result": "old", "End": True}}}))
    dev.quorate("workflow", "create", "order", file)

    started(dev, "--account-id", ACCOUNT)
    home, old = f"arn:aws:states:us-east-1:{ACCOUNT}", "arn:aws:states:us-east-1:000000000000:stateMachine:order"
    file.write_text(json.dumps({"StartAt": "A", "States": {"A": {"Type": "Task", "Resource": f"{home}:activity:pack", "End": True}}}))
    assert dev.quorate("workflow", "create", "order", file).split("\n")[:2] == ["created the activity pack", "created order"]
    assert dev.quorate("workflow", "start", "order", "--name", "first").strip() == "order:first"
    dev.quorate("worker", "pack", "--count", 1, "--", "echo", '"new"')
    shown = dev[0].do("GET /v1/executions/order:first?wait=20s").json()
    assert (shown["executionArn"], shown["output"]) == (f"{home}:execution:order:first", '"new"')

    assert dev.quorate("workflow", "start", old, "--follow").strip() == '"old"'
    listed = dev[0].do("GET /v1/workflows").json()["stateMachines"]
    assert [machine["stateMachineArn"] for machine in listed] == [old, f"{home}:stateMachine:order"]


def test_a_worker_that_waits_for_its_cluster_stops_cleanly(binary, folder):
    absent = f"127.0.0.1:{Dev(binary, folder, 1)[0].port}"
    with Process(folder / "worker.log").spawn(binary, "--endpoints", absent, "--timeout", "200ms", "worker", "pack", "--", "true") as worker:
        worker.says("Trying again")
        assert worker.stop() == 0
