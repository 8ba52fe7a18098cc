"""`.sync` tasks, and what failures of AWS's services mean for a saga, against a server whose answers each test dictates."""

from __future__ import annotations

import itertools
import json
from typing import Any

import pytest
from rig import Cluster, until

from .scripted import Refusal, Scripted
from .states import StepFunctions, sequence, task

NAMES = itertools.count()
SUBMIT, DESCRIBE, TERMINATE = "/v1/submitjob", "/v1/describejobs", "/v1/terminatejob"
BATCH = task("batch:submitJob.sync", Parameters={"JobName": "n", "JobQueue": "q", "JobDefinition": "d"})
ECS = task("ecs:runTask.sync", Parameters={"TaskDefinition": "d"})
UNDO = {"Resource": "arn:aws:states:::sqs:sendMessage", "Parameters": {"QueueUrl": "http://queue.example/1/q", "MessageBody": "undo"}}


@pytest.fixture(scope="module")
def aws():
    with Scripted() as aws:
        yield aws


@pytest.fixture(scope="module")
def cluster(binary, module_folder, aws):
    return Cluster(binary, module_folder, 1, settings=aws.settings).up()


def begin(api: StepFunctions, *states: dict[str, Any]) -> str:
    return api.begin(api.create(f"m{next(NAMES)}", sequence(*states)), "run")


def batch_job(status: str) -> dict[str, Any]:
    return {"jobs": [{"jobId": "j-1", "status": status, "startedAt": 1700000000000}]}


def container(status: str, exit_code: int = 0) -> dict[str, Any]:
    described = {"taskArn": "t", "clusterArn": "c", "lastStatus": status, "createdAt": 1700000000.5, "containers": [{"exitCode": exit_code}]}
    return {"tasks": [described], "failures": []}


def test_a_job_is_submitted_once_and_outlives_its_node_and_polls_that_fail(cluster, api, aws):
    aws.play({SUBMIT: [{"jobId": "j-1", "jobName": "n"}], DESCRIBE: [batch_job("RUNNING")]})
    execution = begin(api, BATCH)
    until("the job is polled", lambda: aws.bodies(DESCRIBE))
    cluster.kill()
    aws.answers[DESCRIBE] = [Refusal(429, "TooManyRequestsException"), Refusal(500, "ServerException"), {"jobs": []}, batch_job("SUCCEEDED")]
    cluster.up()
    assert json.loads(api.ended(execution)["output"]) == {"JobId": "j-1", "Status": "SUCCEEDED", "StartedAt": 1700000000000}
    (submitted,) = aws.bodies(SUBMIT)
    assert submitted["containerOverrides"] == {"environment": [{"name": "MANAGED_BY_AWS", "value": "STARTED_BY_STEP_FUNCTIONS"}]}
    events = api.history(execution)[2:-2]
    assert [event["type"] for event in events] == ["TaskScheduled", "TaskStarted", "TaskSubmitted", "TaskSucceeded"]
    assert set(json.loads(events[2]["taskSubmittedEventDetails"]["output"])) == {"JobId", "JobName", "SdkHttpMetadata", "SdkResponseMetadata"}


@pytest.mark.parametrize("end", ["ABORTED", "FAILED"])
def test_a_stop_or_the_failure_of_another_branch_stops_the_job_and_earlier_steps_are_undone_after_its_end(api, aws, end):
    aws.play({SUBMIT: [{"jobId": "j-1"}], DESCRIBE: [batch_job("RUNNING")], TERMINATE: [{}], "PutItem": [{}], "SendMessage": [{}]})
    first = task("dynamodb:putItem", Parameters={"TableName": "t", "Item": {}}, Compensate=UNDO)
    activity = api.call("CreateActivity", name=end)["activityArn"]
    branches = [{"StartAt": name, "States": {name: {**state, "End": True}}} for name, state in (("Job", BATCH), ("Other", task(end)))]
    execution = begin(api, first, {"Type": "Parallel", "Branches": branches})
    until("the job is polled", lambda: aws.bodies(DESCRIBE))
    if end == "ABORTED":
        api.call("StopExecution", executionArn=execution)
    else:
        api.call("SendTaskFailure", taskToken=api.call("GetActivityTask", activityArn=activity)["taskToken"], error="Broken")
    assert until("the job is terminated", lambda: aws.bodies(TERMINATE))[0]["jobId"] == "j-1"
    assert aws.bodies("SendMessage") == []
    aws.answers[DESCRIBE] = [batch_job("FAILED")]
    assert api.ended(execution)["status"] == end
    assert len(aws.bodies("SendMessage")) == 1


def test_a_container_that_fails_is_retried_with_another_client_token(api, aws):
    no_room = {"tasks": [], "failures": [{"reason": "RESOURCE:MEMORY"}]}
    aws.play({"RunTask": [no_room, container("PENDING")], "DescribeTasks": [container("STOPPED", 3)]})
    retry = [{"ErrorEquals": ["AmazonECS.Unknown", "States.TaskFailed"], "MaxAttempts": 2, "BackoffRate": 1}]
    ended = api.ended(begin(api, {**ECS, "Retry": retry}))
    cause = json.loads(ended["cause"])
    assert (ended["error"], cause["Containers"], cause["CreatedAt"]) == ("States.TaskFailed", [{"ExitCode": 3}], 1700000000500)
    assert len({body["clientToken"] for body in aws.bodies("RunTask")}) == 3
    assert aws.bodies("RunTask")[0]["startedBy"] == "AWS Step Functions"
    assert aws.bodies("StopTask") == []


def test_a_container_that_never_started_fails_its_task(api, aws):
    stopped = container("STOPPED")
    stopped["tasks"][0].update(stopCode="EssentialContainerExited", containers=[{"exitCode": 0}, {"reason": "CannotStartContainerError"}])
    aws.play({"RunTask": [container("PENDING")], "DescribeTasks": [stopped]})
    assert api.ended(begin(api, ECS))["error"] == "States.TaskFailed"


def test_no_job_is_submitted_while_a_node_of_the_previous_release_may_take_over(binary, folder, aws):
    aws.play({SUBMIT: [{"jobId": "j-1"}], DESCRIBE: [batch_job("SUCCEEDED")], "PutItem": [{}], "SendMessage": [{}]})
    held = Cluster(binary, folder, 1, settings=f"feature_level_max = 9\n{aws.settings}").up()
    first = task("dynamodb:putItem", Parameters={"TableName": "t", "Item": {}}, Compensate=UNDO)
    job = {**BATCH, "Compensate": {**UNDO, "Unknown": "UNDO_ANYWAY"}, "Catch": [{"ErrorEquals": ["States.ALL"], "Next": "S2"}]}
    with StepFunctions(held) as api:
        ended = api.ended(begin(api, first, job, {"Type": "Succeed"}))
    assert ended["error"] == "Quorate.Unsupported"
    assert "needs feature level 10" in ended["cause"]
    assert [request.action for request in aws.received] == ["PutItem", "SendMessage"], "only the first step is done and undone"


def test_a_name_from_the_input_cannot_leave_its_bucket_or_its_path(api, aws):
    aws.play({})
    for wrong in ({"Input": {"S3Uri": "s3://b/../other/k"}}, {"Input": {"S3Uri": "s3://../k"}}, {"ModelId": "..", "Body": {}}):
        assert api.ended(begin(api, task("bedrock:invokeModel", Parameters={"ModelId": "m", **wrong})))["error"] == "States.Runtime"
    assert aws.received == []


def test_a_build_is_described_as_one_build(api, aws):
    aws.play({"StartBuild": [{"build": {"id": "b:1"}}], "BatchGetBuilds": [{"builds": [{"id": "b:1", "buildStatus": "SUCCEEDED"}]}]})
    ended = api.ended(begin(api, task("codebuild:startBuild.sync", Parameters={"ProjectName": "b"})))
    assert json.loads(ended["output"])["Build"] == {"Id": "b:1", "BuildStatus": "SUCCEEDED"}


PUT = task("dynamodb:putItem", Parameters={"TableName": "t", "Item": {}})
EVENTS = task("events:putEvents", Parameters={"Entries": [{"Detail": {}}, {"Detail": {}}]})
BAD, GOOD = {"ErrorCode": "InternalFailure"}, {"EventId": "e"}


@pytest.mark.parametrize(
    ("state", "answer", "error", "is_undone"),
    [
        (PUT, Refusal(400, "ProvisionedThroughputExceededException"), "DynamoDB.ProvisionedThroughputExceededException", False),
        (PUT, Refusal(400, "ValidationException"), "DynamoDB.AmazonDynamoDBException", False),
        (PUT, Refusal(503, "ServiceUnavailable"), "DynamoDB.AmazonDynamoDBException", True),
        (EVENTS, {"FailedEntryCount": 2, "Entries": [BAD, BAD]}, "EventBridge.FailedEntry", False),
        (EVENTS, {"FailedEntryCount": 1, "Entries": [BAD, GOOD]}, "EventBridge.FailedEntry", True),
        ({**PUT, "Resource": "arn:aws:states:::aws-sdk:dynamodb:putItem"}, Refusal(400, "Unheard"), "DynamoDb.DynamoDbException", False),
        ({**PUT, "Resource": "arn:aws:states:::aws-sdk:dynamodb:putItem"}, Refusal(500, "Unheard"), "DynamoDb.DynamoDbException", True),
    ],
)
def test_only_a_request_that_may_have_had_an_effect_is_undone(api, aws, state, answer, error, is_undone):
    aws.play({"PutItem": [answer], "PutEvents": [answer], "SendMessage": [{}]})
    ended = api.ended(begin(api, {**state, "Compensate": {**UNDO, "Unknown": "UNDO_ANYWAY"}}))
    assert (ended["error"], bool(aws.bodies("SendMessage"))) == (error, is_undone)


def test_an_api_is_called_at_the_configured_endpoint_and_signed_only_on_request(api, aws):
    def invoke(**more: Any) -> dict[str, Any]:
        given = {"ApiEndpoint": "abc1.execute-api.us-east-1.amazonaws.com", "Method": "POST", "Stage": "prod", "Path": "/pets/a b"}
        return api.ended(begin(api, task("apigateway:invoke", Parameters={**given, **more})))

    aws.play({"/prod/pets/a%20b?k=1&k=2": [{"id": 7}]})
    for auth in ("NO_AUTH", "IAM_ROLE"):
        result = json.loads(invoke(QueryParameters={"k": ["1", "2"]}, RequestBody={"a": 1}, Headers={"Tag": ["x"]}, AuthType=auth)["output"])
        assert (result["ResponseBody"], result["StatusCode"], result["StatusText"]) == ({"id": 7}, 200, "OK")
    plain, signed = aws.received
    assert (plain.body, plain.headers["Tag"], plain.headers["x-apigw-api-id"], plain.headers["Authorization"]) == ({"a": 1}, "x", "abc1", None)
    assert "/execute-api/aws4_request" in signed.headers["Authorization"]
    assert invoke()["error"] == "ApiGateway.404"
    for wrong in ({"ApiEndpoint": aws.url}, {"Headers": {"Host": ["other"]}}, {"Path": "../other"}):
        assert invoke(**wrong)["error"] == "States.Runtime"
    assert len(aws.received) == 3


def test_a_job_can_end_its_task_with_the_token(api, aws):
    aws.play({SUBMIT: [{"jobId": "j-1", "jobName": "n"}], DESCRIBE: [batch_job("RUNNING")], TERMINATE: [{}]})
    execution = begin(api, {**BATCH, "Parameters": {**BATCH["Parameters"], "Parameters": {"token.$": "$$.Task.Token"}}})
    until("the job is polled", lambda: aws.bodies(DESCRIBE))
    api.call("SendTaskSuccess", taskToken=aws.bodies(SUBMIT)[0]["parameters"]["token"], output='"early"')
    assert api.ended(execution)["output"] == '"early"'
