"""The lists of executions that a build without indexes has stored."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from rig import Cluster, until
from rig.programs import release
from workflows.states import StepFunctions, task

pytestmark = pytest.mark.long


def test_old_executions_are_listed_and_counted_before_while_and_after_they_get_indexes(binary, folder):
    cluster = Cluster(release("ac2646b"), folder).up()
    api = StepFunctions(cluster)
    states = {"FAILED": {"Type": "Fail"}, "RUNNING": task("pack"), "SUCCEEDED": {"Type": "Succeed"}}
    choices = [{"Variable": "$.end", "StringEquals": status, "Next": status} for status in states]
    ends = {**states, "RUNNING": {**states["RUNNING"], "End": True}}
    machine = api.create("order", {"StartAt": "Ask", "States": {"Ask": {"Type": "Choice", "Choices": choices}, **ends}}, "pack")
    statuses = {f"job-{at}": ["RUNNING", "FAILED", "FAILED", *["SUCCEEDED"] * 47][at % 50] for at in range(1500)}
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda name: api.begin(machine, name, {"end": statuses[name]}), statuses))
    large = api.begin(machine, "large", {"end": "SUCCEEDED", "text": "x" * 100_000})
    statuses["large"] = "SUCCEEDED"
    before = api.ended(large), api.history(large)
    token = api.call("GetActivityTask", activityArn=states["RUNNING"]["Resource"])["taskToken"]

    def listed(operation="ListExecutions", **filters):
        found, more = [], {}
        while True:
            page = api.call(operation, stateMachineArn=machine, maxResults=400, **filters, **more)
            found += [(one["name"], one["status"]) for one in page["executions"]]
            if not page.get("nextToken"):
                return sorted(found)
            more = {"nextToken": page["nextToken"]}

    def counted():
        [only] = api.call("Quorate.CountExecutions")["stateMachines"]
        return only["counts"]

    def look():
        """Returns whether each shard had its indexes before."""
        said = "".join(node.said() for node in cluster)
        assert listed() == sorted(statuses.items())
        assert listed(statusFilter="FAILED") == sorted(one for one in statuses.items() if one[1] == "FAILED")
        assert listed("Quorate.FindExecutions", namePrefix="job-14") == sorted(one for one in statuses.items() if one[0].startswith("job-14"))
        assert counted() == {status: list(statuses.values()).count(status) for status in states}
        return all(f"executions of shard {index} of the workflows" in said for index in range(3))

    assert listed() == sorted(statuses.items())
    for node in cluster:
        node.stop()
        node.binary = binary
    for node in cluster:
        node.start()
    until("the nodes serve", listed, despite=(Exception,))
    until("each shard has its indexes", look)
    assert before[0].items() <= api.ended(large).items() and before[1] == api.history(large)
    api.call("SendTaskSuccess", taskToken=token, output="1")
    assert len(listed(statusFilter="RUNNING")) == counted()["RUNNING"] == 29
