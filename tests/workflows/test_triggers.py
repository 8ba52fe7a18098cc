"""What starts executions: changes of keys, messages of a queue, and schedules."""

from __future__ import annotations

import datetime
import json

import pytest
from rig import Cluster, RefusedError, b64, until
from rig.moto import Moto

from .states import ARN, sequence, task

PASS = sequence({"Type": "Pass"})
FOREVER = sequence(task("quorate:waitForSignal", Parameters={"Name": "never"}))


@pytest.fixture(scope="module")
def moto():
    return Moto()


@pytest.fixture(scope="module")
def cluster(binary, module_folder, moto):
    return Cluster(binary, module_folder, settings=moto.toml).up()


def executions(api, machine):
    return api.call("ListExecutions", stateMachineArn=f"{ARN}:stateMachine:{machine}", maxResults=1000)["executions"]


def inputs(api, machine, count):
    until(f"{count} executions start", lambda: len(executions(api, machine)) >= count)
    return [json.loads(api.ended(it["executionArn"])["input"]) for it in executions(api, machine)]


def trigger(cluster, machine):
    return cluster[0].do(f"GET /v1/workflows/{machine}/triggers").json()["triggers"][0]


def test_each_change_under_a_prefix_starts_one_execution_while_each_node_is_killed(api, cluster):
    api.create("changes", PASS)
    cluster.quorate("put", "in/before", "1")
    cluster.quorate("workflow", "trigger", "create", "changes", "files", "--prefix", "in/")
    expected = []
    for node in cluster:
        puts = [{"request_put": {"key": b64(f"in/{at}"), "value": b64(str(node.number))}} for at in range(20)]
        revision = int(node.call("kv/txn", success=puts)["header"]["revision"])
        expected += [{"type": "PUT", "revision": revision, "key": f"in/{at}", "value": str(node.number)} for at in range(20)]
        node.restart()
    cluster.quorate("put", "outside", "1")
    revision = int(cluster[0].call("kv/deleterange", key=b64("in/0"))["header"]["revision"])
    expected.append({"type": "DELETE", "revision": revision, "key": "in/0"})
    until("the last change arrives", lambda: expected[-1] in inputs(api, "changes", len(expected)))
    assert sorted(map(json.dumps, inputs(api, "changes", len(expected)))) == sorted(map(json.dumps, expected))


def test_a_paused_trigger_goes_on_where_it_was_and_says_what_a_compaction_took(api, cluster):
    api.create("paused", PASS)
    api.call("Quorate.PutTrigger", stateMachineArn=f"{ARN}:stateMachine:paused", name="files", prefix="later/", paused=True)
    for key, value in (("a", "old"), ("a", "new"), ("b", "only")):
        revision = cluster[0].call("kv/put", key=b64(f"later/{key}"), value=b64(value))["header"]["revision"]
    cluster[0].call("kv/compaction", revision=revision)
    assert executions(api, "paused") == []
    cluster.quorate("workflow", "trigger", "resume", "paused", "files")
    until("the gap shows", lambda: "overwritten values got none" in cluster.quorate("workflow", "trigger", "list", "paused"))
    cluster.quorate("put", "later/c", "after")
    assert sorted(it["value"] for it in inputs(api, "paused", 3)) == ["after", "new", "only"]


def test_each_message_starts_one_execution_although_it_comes_again_and_nodes_are_killed(api, cluster, moto):
    sqs = moto.client("sqs")
    url = sqs.create_queue(QueueName="orders", Attributes={"VisibilityTimeout": "0"})["QueueUrl"]
    api.create("messages", PASS)
    cluster.quorate("workflow", "trigger", "create", "messages", "orders", "--queue", url)
    sent = []
    for node in cluster:
        entries = [{"Id": str(at), "MessageBody": "the same text"} for at in range(10)]
        sent += [it["MessageId"] for it in sqs.send_message_batch(QueueUrl=url, Entries=entries)["Successful"]]
        node.restart()
    counts = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"]
    until("the queue is empty", lambda: set(sqs.get_queue_attributes(QueueUrl=url, AttributeNames=counts)["Attributes"].values()) == {"0"})
    records = [record for [record] in inputs(api, "messages", len(sent))]
    assert sorted(record["messageId"] for record in records) == sorted(sent)
    assert (records[0]["body"], records[0]["eventSourceARN"]) == ("the same text", "arn:aws:sqs:us-east-1:123456789012:orders")


def test_a_queue_that_is_missing_is_refused_and_one_that_goes_is_reported(api, cluster, moto):
    sqs = moto.client("sqs")
    url = sqs.create_queue(QueueName="brief")["QueueUrl"]
    machine = api.create("brief", PASS)
    with pytest.raises(RefusedError, match="getQueueAttributes fails"):
        api.call("Quorate.PutTrigger", stateMachineArn=machine, name="queue", queueUrl=url + "ly")
    api.call("Quorate.PutTrigger", stateMachineArn=machine, name="queue", queueUrl=url)
    sqs.delete_queue(QueueUrl=url)
    until("it fails", lambda: "problem" in trigger(cluster, "brief") and any(node.metric("quorate_workflow_triggers_failing") for node in cluster))
    assert "no execution" in cluster.quorate("status")
    cluster.quorate("workflow", "trigger", "pause", "brief", "queue")
    sqs.create_queue(QueueName="brief")
    cluster.quorate("workflow", "trigger", "resume", "brief", "queue")
    sqs.send_message(QueueUrl=url, MessageBody="again")
    assert inputs(api, "brief", 1)[0][0]["body"] == "again"
    until("it works again", lambda: "problem" not in trigger(cluster, "brief"))


def test_ten_long_messages_start_their_executions_and_one_that_is_too_long_stays(api, cluster, moto):
    sqs = moto.client("sqs")
    url = sqs.create_queue(QueueName="long")["QueueUrl"]
    for length in [240_000] * 10 + [262_100]:
        sqs.send_message(QueueUrl=url, MessageBody="x" * length)
    api.call("Quorate.PutTrigger", stateMachineArn=api.create("long", sequence({"Type": "Pass", "Result": 1})), name="queue", queueUrl=url)
    until("it is reported", lambda: "too long" in trigger(cluster, "long").get("problem", ""))
    assert [len(record["body"]) for [record] in inputs(api, "long", 10)] == [240_000] * 10


def test_a_schedule_in_the_form_of_aws_ticks_in_its_time_zone(api):
    machine = api.create("zoned", PASS)
    put = api.call("Quorate.PutSchedule", stateMachineArn=machine, name="mondays", cron="cron(30 9 ? * 2 *)", timeZone="Asia/Kolkata")
    tick = datetime.datetime.fromtimestamp(put["nextDate"], datetime.timezone.utc)
    assert tick.strftime("%a %H:%M") == "Mon 04:00"
    with pytest.raises(RefusedError, match="Europe/Atlantis"):
        api.call("Quorate.PutSchedule", stateMachineArn=machine, name="lost", cron="0 9 * * *", timeZone="Europe/Atlantis")


def test_ticks_skip_or_replace_an_execution_that_runs_and_a_pause_has_none(api, cluster):
    for rule in ("skip", "replace", "allow"):
        api.create(rule, FOREVER)
        cluster.quorate("workflow", "schedule", "create", rule, "often", "--every", "1s", "--overlap", rule)
    until("there were three ticks", lambda: len(executions(api, "replace")) >= 3)
    assert len(executions(api, "skip")) == 1
    assert {it["status"] for it in executions(api, "replace")[1:]} == {"ABORTED"}

    def two_ticks_pass():
        ticks = len(executions(api, "allow"))
        until("two more ticks come", lambda: len(executions(api, "allow")) >= ticks + 2)

    cluster.quorate("workflow", "schedule", "pause", "replace", "often")
    assert "stays paused" in cluster.quorate("workflow", "schedule", "create", "replace", "often", "--every", "1s", "--overlap", "replace")
    two_ticks_pass()
    before = len(executions(api, "replace"))
    two_ticks_pass()
    assert len(executions(api, "replace")) == before and "paused" in cluster.quorate("workflow", "schedule", "list", "replace")
    cluster.quorate("workflow", "schedule", "resume", "replace", "often")
    api.call("StopExecution", executionArn=executions(api, "skip")[0]["executionArn"])
    until("both go on", lambda: len(executions(api, "replace")) > before and len(executions(api, "skip")) == 2)
