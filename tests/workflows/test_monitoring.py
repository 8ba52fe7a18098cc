"""A machine that fails and a queue without workers show in the metrics and in the status, whichever nodes took the steps."""

from __future__ import annotations

import json

import pytest
from rig import Cluster, until

from .states import ARN, FICKLE, ROLE, sequence, task

HOME = 'region="us-east-1",account="000000000000"'


@pytest.fixture(scope="module")
def cluster(binary, module_folder):
    return Cluster(binary, module_folder, settings="[workflows]\nstuck_after_ms = 2000").up()


def of_machine(cluster, metric, machine, more=""):
    return sum(node.metric(f'quorate_workflow_{metric}{{machine="{machine}",{HOME}{more}}}') or 0 for node in cluster)


def of_queue(node, metric, activity):
    return node.metric(f'quorate_workflow_queue_{metric}{{activity="{activity}",{HOME}}}')


def ends(cluster, machine):
    statuses = ("succeeded", "failed", "timed_out", "aborted")
    return [of_machine(cluster, "executions_ended_total", machine, f',status="{status}"') for status in statuses]


def troubles(node, field, arn):
    return [row for row in node.do("GET /v1/status?max_age=0").json()[field] if arn in row.values()]


def test_a_machine_is_failing_once_more_than_a_quarter_fails_at_all_nodes_together(api, cluster):
    machine = api.create("fickle", FICKLE)

    def run(node, fails):
        api.boto3(node).start_execution(stateMachineArn=machine, input=json.dumps(fails))

    for node, fails in ((0, True), (1, False), (1, False), (2, False)):
        run(node, fails)
    assert ends(cluster, "fickle") == [3, 1, 0, 0]
    assert troubles(cluster[0], "failing_machines", machine) == []
    run(2, True)
    assert troubles(cluster[1], "failing_machines", machine) == [{"machine": machine, "ended": 5, "failed": 2}]
    metrics = ("executions_started_total", "executions_recently_ended", "executions_recently_failed", "execution_duration_seconds_count")
    assert [of_machine(cluster, metric, "fickle") for metric in metrics] == [5, 5, 2, 5]
    assert "the workflow fickle fail or time out: 2 of 5 in the last 15 minutes. `quorate workflow list fickle`" in cluster.quorate("status")


def test_retries_redrives_timeouts_and_stops_each_count_once(api, cluster):
    machine = api.create("retried", sequence(task("retried", Retry=[{"ErrorEquals": ["States.ALL"], "MaxAttempts": 1}])), "retried")

    def answer(operation, **fields):
        api.call(operation, taskToken=api.call("GetActivityTask", activityArn=f"{ARN}:activity:retried")["taskToken"], **fields)

    execution = api.begin(machine, "first")
    answer("SendTaskFailure", error="Down")
    answer("SendTaskFailure", error="Down")
    assert ends(cluster, "retried") == [0, 1, 0, 0]
    within = [of_machine(cluster, "execution_duration_seconds_bucket", "retried", f',le="{seconds}"') for seconds in ("0.3", "600")]
    assert within == [0, 1], "the retry waits for a second"
    api.call("RedriveExecution", executionArn=execution)
    answer("SendTaskSuccess", output="{}")
    stopped = api.begin(machine, "second")
    for _ in range(2):
        api.call("StopExecution", executionArn=stopped)
    assert ends(cluster, "retried") == [1, 1, 0, 1]
    assert [of_machine(cluster, metric, "retried") for metric in ("executions_started_total", "retries_total")] == [2, 1]

    api.begin(api.create("late", sequence({"Type": "Wait", "Seconds": 60}, TimeoutSeconds=1)), "first")
    until("the timeout counts", lambda: ends(cluster, "late") == [0, 0, 1, 0])
    assert of_machine(cluster, "executions_recently_failed", "late") == 1


def test_express_executions_count_and_children_of_a_map_run_do_not(api, cluster):
    quick = api.call("CreateStateMachine", name="quick", type="EXPRESS", definition=json.dumps(FICKLE), roleArn=ROLE)["stateMachineArn"]
    api.call("StartSyncExecution", stateMachineArn=quick, input="true")
    assert ends(cluster, "quick") == [0, 1, 0, 0]

    processor = {**FICKLE, "ProcessorConfig": {"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"}}
    spread = api.create("spread", sequence({"Type": "Map", "ItemProcessor": processor, "ToleratedFailurePercentage": 100}))
    api.begin(spread, "first", [True, True, False])
    until("the parent counts", lambda: ends(cluster, "spread") == [1, 0, 0, 0])
    assert of_machine(cluster, "executions_started_total", "spread") == 1
    assert not any('machine="spread/' in node.do("GET /metrics").text for node in cluster)


def test_a_queue_is_reported_until_a_worker_asks_at_any_node(api, cluster):
    activity, machine = f"{ARN}:activity:lonely", api.create("lonely", sequence(task("lonely")), "lonely")
    for number in range(3):
        api.begin(machine, f"number-{number}")
    [row] = until("it is reported", lambda: [row for row in troubles(cluster[0], "unserved_queues", activity) if row["tasks"] == 3])
    assert row["age_ms"] >= 2000
    assert "no worker asks for tasks of the activity lonely: its queue has 3" in cluster.quorate("status")
    until("each node sees the tasks", lambda: all(of_queue(node, "tasks", "lonely") == 3 for node in cluster))
    assert of_queue(cluster[0], "age_seconds", "lonely") >= 2
    assert of_queue(cluster[2], "last_poll_age_seconds", "lonely") is None

    worker = api.boto3(2)
    worker.get_activity_task(activityArn=activity)
    assert troubles(cluster[0], "unserved_queues", activity) == []
    assert of_queue(cluster[2], "last_poll_age_seconds", "lonely") is not None
    api.work("lonely", lambda *_: {})
    until("the worker is idle", lambda: sum(of_queue(node, "idle_workers", "lonely") or 0 for node in cluster) == 1)
