"""Status events reach EventBridge in AWS's form, and a webhook, at least once."""

from __future__ import annotations

import json

from rig import Cluster, until
from rig.moto import Moto

from .callee import Callee, Handler
from .states import FICKLE, StepFunctions


class Webhook(Callee):
    def __init__(self):
        self.is_up, self.events = False, {}
        super().__init__(Receive)


class Receive(Handler):
    def answer(self, body, repetition):
        is_up = self.server.is_up
        if is_up:
            self.server.events[self.headers["Idempotency-Key"]] = json.loads(body)
        self.send_response(204 if is_up else 503)
        self.end_headers()


def test_a_rule_of_eventbridge_matches_a_failure(binary, folder):
    moto = Moto()
    sqs, events = moto.client("sqs"), moto.client("events")
    url = sqs.create_queue(QueueName="alarms")["QueueUrl"]
    pattern = {"source": ["quorate.states"], "detail-type": ["Step Functions Execution Status Change"], "detail": {"status": ["FAILED"]}}
    events.put_rule(Name="failures", EventPattern=json.dumps(pattern))
    events.put_targets(Rule="failures", Targets=[{"Id": "1", "Arn": "arn:aws:sqs:us-east-1:123456789012:alarms"}])
    with StepFunctions(Cluster(binary, folder, 1, settings=moto.toml + '[workflows.status_events]\nbus = "default"').up()) as api:
        machine = api.create("fickle", FICKLE)
        api.begin(machine, "good")
        failed = api.ended(api.begin(machine, "bad", True))
        [message] = until("the rule matches", lambda: sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10).get("Messages"))
    event = json.loads(message["Body"])
    assert event["resources"] == [failed["executionArn"]]
    expected = {"stateMachineArn": machine, "name": "bad", "input": "true", "stopDate": round(failed["stopDate"] * 1000), "redriveStatus": "REDRIVABLE"}
    assert expected.items() <= event["detail"].items()


def test_events_wait_for_a_webhook_that_is_down_while_all_nodes_are_killed(binary, folder):
    with Webhook() as hook:
        cluster = Cluster(binary, folder, settings=f'[workflows.status_events]\nwebhook = "{hook.url}/hook"').up()
        with StepFunctions(cluster) as api:
            machine = api.create("fickle", FICKLE)
            executions = [api.begin(machine, str(number), number == 0) for number in range(20)]
            api.call("RedriveExecution", executionArn=executions[0])
        failures = 'quorate_workflow_notices_total{audience="webhook",outcome="failed"}'
        until("a delivery fails", lambda: any(node.metric(failures) for node in cluster))
        assert "the webhook does not take" in cluster.quorate("status")
        cluster.kill()
        hook.is_up = True
        cluster.up()
        until("all arrive", lambda: len(hook.events) >= 42)
    expected = [(str(number), 0, status) for number in range(1, 20) for status in ("RUNNING", "SUCCEEDED")]
    expected += [("0", redrives, status) for redrives in (0, 1) for status in ("RUNNING", "FAILED")]
    details = [event["detail"] for event in hook.events.values()]
    assert sorted((it["name"], it["redriveCount"], it["status"]) for it in details) == sorted(expected)
    assert all(event["id"] == key for key, event in hook.events.items())
