"""AWS's optimized integrations against moto, and what `validate` and `create` say about tasks that cannot run."""

from __future__ import annotations

import json
import uuid
from typing import Any

import pytest
from rig import Cluster, RefusedError, attempt, until

from .scripted import Refusal, Scripted
from .states import ARN, StepFunctions, sequence, task


@pytest.fixture(scope="module")
def models():
    with Scripted() as models:
        yield models


@pytest.fixture(scope="module")
def cluster(binary, module_folder, moto, models):
    """One node that reaches some services, and neither Batch nor Lambda."""
    urls = dict.fromkeys(["athena", "dynamodb", "ecs", "emr", "eventbridge", "glue", "s3", "sns", "sqs"], moto.url)
    urls["bedrockruntime"] = models.url
    settings = "".join(f'[workflows.aws.services.{service}]\nendpoint = "{url}"\n' for service, url in urls.items())
    return Cluster(binary, module_folder, 1, settings=settings).up()


@pytest.fixture
def name() -> str:
    return f"n{uuid.uuid4().hex}"


def run(api: StepFunctions, *states: dict[str, Any]) -> Any:
    """The output of an execution, or its error and cause."""
    ended = api.ended(api.begin(api.create(uuid.uuid4().hex, sequence(*states)), "run"))
    return json.loads(ended["output"]) if ended["status"] == "SUCCEEDED" else f"{ended.get('error')}: {ended.get('cause')}"


def call(api: StepFunctions, resource: str, **parameters: Any) -> Any:
    return run(api, task(resource, Parameters=parameters))


def queue(moto, name: str) -> tuple[str, str]:
    url = moto.client("sqs").create_queue(QueueName=name)["QueueUrl"]
    return url, moto.client("sqs").get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]


def received(moto, url: str) -> Any:
    return json.loads(until("a message arrives", lambda: moto.client("sqs").receive_message(QueueUrl=url).get("Messages"))[0]["Body"])


def test_items_are_written_changed_read_and_deleted(api, moto, name):
    moto.client("dynamodb").create_table(
        TableName=name,
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )
    key = {"id": {"S": "a"}}
    item = {**key, "lower": {"M": {"ok": {"BOOL": True}, "none": {"NULL": True}, "set": {"SS": ["x"]}, "bytes": {"B": "AP8="}}}}
    put = {"TableName": name, "Item": item, "ConditionExpression": "attribute_not_exists(id)"}
    result = call(api, "dynamodb:putItem", **put)
    assert result["SdkHttpMetadata"]["HttpStatusCode"] == 200 and result["SdkResponseMetadata"]["RequestId"]
    refusal = call(api, "dynamodb:putItem", **put)
    assert refusal.startswith(
        "DynamoDB.ConditionalCheckFailedException: The conditional request failed (Service: AmazonDynamoDBv2; Status Code: 400;"
    )
    call(api, "dynamodb:updateItem", TableName=name, Key=key, UpdateExpression="SET n = :n", ExpressionAttributeValues={":n": {"N": "1"}})
    assert call(api, "dynamodb:getItem", TableName=name, Key=key)["Item"] == {**item, "n": {"N": "1"}}
    call(api, "dynamodb:putItem", TableName=name, Item={"id": "a", "map": {"M": {"list": {"L": ["x"]}}}})
    call(api, "dynamodb:updateItem", TableName=name, Key={"id": "a"}, UpdateExpression="SET n = :n", ExpressionAttributeValues={":n": "1"})
    typed = {**key, "map": {"M": {"list": {"L": [{"S": "x"}]}}}, "n": {"S": "1"}}
    assert call(api, "dynamodb:getItem", TableName=name, Key={"id": "a"})["Item"] == typed
    call(api, "dynamodb:deleteItem", TableName=name, Key=key)
    assert "Item" not in call(api, "dynamodb:getItem", TableName=name, Key=key)


@pytest.mark.parametrize("resource", ["sqs:sendMessage", "aws-sdk:sqs:sendMessage", "sns:publish", "events:putEvents"])
def test_a_token_travels_as_json_and_its_holder_ends_the_task(api, moto, name, resource):
    url, arn = queue(moto, name)
    message = {"token.$": "$$.Task.Token"}
    parameters: dict[str, Any] = {"QueueUrl": url, "MessageBody": message}
    if resource == "sns:publish":
        topic = moto.client("sns").create_topic(Name=name)["TopicArn"]
        moto.client("sns").subscribe(TopicArn=topic, Protocol="sqs", Endpoint=arn, Attributes={"RawMessageDelivery": "true"})
        parameters = {"TopicArn": topic, "Message": message}
    if resource == "events:putEvents":
        moto.client("events").put_rule(Name=name, EventPattern=json.dumps({"source": [name]}))
        moto.client("events").put_targets(Rule=name, Targets=[{"Id": "queue", "Arn": arn}])
        parameters = {"Entries": [{"Source": name, "DetailType": "asked", "Detail": message}]}
    execution = api.begin(api.create(name, sequence(task(f"{resource}.waitForTaskToken", Parameters=parameters))), "run")
    body = received(moto, url)
    if resource == "events:putEvents":
        assert body["resources"] == [f"{ARN}:stateMachine:{name}", execution]
    api.call("SendTaskSuccess", taskToken=body.get("detail", body)["token"], output="7")
    assert api.ended(execution)["output"] == "7"
    assert [event["type"] for event in api.history(execution)[4:6]] == ["TaskSubmitted", "TaskSucceeded"]


def test_results_and_errors_have_the_names_of_aws(api, moto, name):
    url, _ = queue(moto, name)
    assert set(call(api, "sqs:sendMessage", QueueUrl=url, MessageBody="x")) >= {"MD5OfMessageBody", "MessageId", "SdkHttpMetadata"}
    assert call(api, "sqs:sendMessage", QueueUrl=f"{url}-not", MessageBody="x").startswith("SQS.QueueDoesNotExistException: ")
    assert call(api, "sns:publish", TopicArn="arn:aws:sns:us-east-1:123456789012:none", Message="x").startswith("SNS.NotFoundException: ")
    assert call(api, "events:putEvents", Entries=[{"Source": name, "DetailType": "t", "Detail": "{"}]).startswith("EventBridge.FailedEntry: ")
    assert call(api, "glue:startJobRun.sync", JobName=name).startswith("Glue.EntityNotFoundException: ")
    assert call(api, "ecs:runTask", Cluster=name, TaskDefinition=name).startswith("ECS.ClusterNotFoundException: ")


def test_jobs_of_athena_glue_and_emr_are_awaited(api, moto, name):
    query = call(api, "athena:startQueryExecution.sync", QueryString="SELECT 1", ResultConfiguration={"OutputLocation": f"s3://{name}/"})
    assert query["QueryExecution"]["Status"]["State"] == "SUCCEEDED"
    assert "ResultSet" in call(api, "athena:getQueryResults", QueryExecutionId=query["QueryExecution"]["QueryExecutionId"])

    moto.client("glue").create_job(Name=name, Role="role", Command={"Name": "glueetl"})
    job = call(api, "glue:startJobRun.sync", JobName=name)
    assert (job["JobName"], job["JobRunState"], type(job["StartedOn"])) == (name, "SUCCEEDED", int)

    instances = {"InstanceCount": 1, "MasterInstanceType": "m5.large", "SlaveInstanceType": "m5.large", "KeepJobFlowAliveWhenNoSteps": True}
    cluster = call(api, "elasticmapreduce:createCluster.sync", Name=name, Instances=instances, ServiceRole="r", JobFlowRole="r")["ClusterId"]
    assert call(api, "elasticmapreduce:addStep", ClusterId=cluster, Step={"Name": "s", "HadoopJarStep": {"Jar": "j"}})["StepId"]
    assert call(api, "elasticmapreduce:terminateCluster.sync", ClusterId=cluster)["Cluster"]["Status"]["State"] == "TERMINATED"


def test_a_model_gets_its_body_from_the_state_or_from_s3(api, moto, models, name):
    path, large = "/model/m-v1%3A0/invoke", {"image": "x" * 300_000}
    models.play({path: [{"text": "hi"}, large, Refusal(429, "ThrottlingException")]})
    assert call(api, "bedrock:invokeModel", ModelId="m-v1:0", Body={"prompt": 1}) == {"Body": {"text": "hi"}, "ContentType": "application/json"}
    s3 = moto.client("s3")
    s3.create_bucket(Bucket=name)
    s3.put_object(Bucket=name, Key="in put", Body=json.dumps(large))
    places = {"Input": {"S3Uri": f"s3://{name}/in put"}, "Output": {"S3Uri": f"s3://{name}/a/out"}}
    assert call(api, "bedrock:invokeModel", ModelId="m-v1:0", **places)["Body"] == f"s3://{name}/a/out"
    assert models.bodies(path) == [{"prompt": 1}, large]
    assert json.load(s3.get_object(Bucket=name, Key="a/out")["Body"]) == large
    assert call(api, "bedrock:invokeModel", ModelId="m-v1:0", Body={}).startswith("Bedrock.ThrottlingException: ")


def test_a_map_reads_a_file_or_a_listing_and_writes_its_results(api, moto, name):
    def each(action: str, config: dict[str, Any], parameters: dict[str, Any], **more: Any) -> Any:
        reader = {"Resource": f"arn:aws:states:::s3:{action}", "ReaderConfig": config, "Parameters": {"Bucket": name, **parameters}}
        processor = {"StartAt": "P", "States": {"P": {"Type": "Succeed"}}, "ProcessorConfig": {"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"}}
        return run(api, {"Type": "Map", "ItemReader": reader, "ItemProcessor": processor, **more})

    s3 = moto.client("s3")
    s3.create_bucket(Bucket=name)
    s3.put_object(Bucket=name, Key="rows.csv", Body="\ufeffa,b\r\n1,2\r\n3,4\r\n".encode())
    writer = {"Resource": "arn:aws:states:::s3:putObject", "Parameters": {"Bucket": name, "Prefix": "out"}}
    result = each("getObject", {"InputType": "CSV"}, {"Key": "rows.csv"}, ResultWriter=writer)
    manifest = json.load(s3.get_object(**result["ResultWriterDetails"])["Body"])
    assert manifest["MapRunArn"] == result["MapRunArn"]
    children = json.load(s3.get_object(Bucket=name, Key=manifest["ResultFiles"]["SUCCEEDED"][0]["Key"])["Body"])
    assert [json.loads(child["Output"]) for child in children] == [{"a": "1", "b": "2"}, {"a": "3", "b": "4"}]
    assert "NoSuchKey" in each("getObject", {"InputType": "CSV"}, {"Key": "none"})

    keys = [f"many/{at:03}" for at in range(201)]  # more than a page
    for key in keys:
        s3.put_object(Bucket=name, Key=key, Body=b"x")
    (batch,) = each("listObjectsV2", {}, {"Prefix": "many/"}, ItemBatcher={"MaxItemsPerBatch": 1000})
    assert [item["Key"] for item in batch["Items"]] == keys
    assert set(batch["Items"][0]) == {"Etag", "Key", "LastModified", "Size", "StorageClass"}


@pytest.mark.parametrize(
    ("resource", "severity", "words"),
    [
        ("quorate:tx", "ERROR", "are quorate:txn, quorate:commit"),
        ("dynamodb:putitem", "ERROR", "Did you mean dynamodb:putItem?"),
        ("dynamodb:PutItem", "ERROR", "Did you mean dynamodb:putItem?"),
        ("dynamodb:Query", "ERROR", "Did you mean aws-sdk:dynamodb:query?"),
        ("aws-sdk:logs:putLogEvents", "ERROR", "Did you mean aws-sdk:cloudwatchlogs:putLogEvents?"),
        ("aws-sdk:s4:getObject", "ERROR", "Did you mean aws-sdk:s3:getObject?"),
        ("aws-sdk:s3:GetObject", "WARNING", "Did you mean aws-sdk:s3:getObject?"),
        ("dynamdb:putItem", "ERROR", "Did you mean dynamodb:putItem?"),
        ("dynamodb:query", "ERROR", "Did you mean aws-sdk:dynamodb:query?"),
        ("eventbridge:putEvents", "ERROR", "Did you mean events:putEvents?"),
        ("aws-sdk:s3:getObjet", "ERROR", "Did you mean aws-sdk:s3:getObject?"),
        ("aws-sdk:dynamodbb:scan", "ERROR", "Did you mean aws-sdk:dynamodb:scan?"),
        ("sqs:sendMessage.sync", "ERROR", "starts no job"),
        ("eks:runJob.sync", "WARNING", "Quorate cannot call"),
        ("aws-sdk:dlm:getLifecyclePolicies", "WARNING", "Quorate cannot call"),
        ("batch:submitJob.sync", "WARNING", "workflows.aws"),
        ("lambda:invoke", "WARNING", "lambda_endpoint"),
        ("http:invoke", "WARNING", "http_allowed"),
    ],
)
def test_a_task_that_cannot_run_is_refused_or_warned_about(cluster, api, name, resource, severity, words):
    definition = sequence(task("sqs:sendMessage"), task(resource))
    (found,) = cluster[0].do("POST /v1/definitions/validate", {"definition": definition}).json()["diagnostics"]
    assert (found["severity"], found["location"]) == (severity, "/States/S1/Resource") and words in found["message"], found
    done = cluster[0].attempt("workflow", "validate", "-", input=json.dumps(definition))
    assert done.returncode == (severity == "ERROR") and words in done.stderr, done.stderr
    if severity == "ERROR":
        with pytest.raises(RefusedError, match=r"InvalidDefinition.*is not recognized"):
            api.create(name, definition)
    else:
        assert cluster[0].do(f"PUT /v1/workflows/{name}", {"definition": definition}).json()["diagnostics"] == [found]


def test_warnings_come_with_create_on_request_of_aws_clients_and_as_far_as_possible_without_a_cluster(binary, cluster, api, name):
    text = json.dumps(sequence(task("batch:submitJob"), task("eks:call")))
    assert cluster[0].attempt("workflow", "create", name, "-", input=text).stderr.count("warning at /States/") == 2
    assert "diagnostics" not in api.call("UpdateStateMachine", stateMachineArn=f"{ARN}:stateMachine:{name}", definition=text)
    assert api.call("ValidateStateMachineDefinition", definition=text)["diagnostics"] == []
    answer = api.call("ValidateStateMachineDefinition", definition=text, severity="WARNING")
    assert (answer["result"], len(answer["diagnostics"])) == ("OK", 2)
    alone = attempt(binary, "workflow", "validate", "-", "--output", "json", input=text)
    assert [found["code"] for found in json.loads(alone.stdout)["diagnostics"]] == ["TASK_NOT_SUPPORTED"]


def test_only_a_catcher_that_names_it_takes_a_task_that_cannot_run(api):
    def caught_by(error: str) -> Any:
        failing = task("batch:submitJob", Parameters={}, Catch=[{"ErrorEquals": [error], "Next": "S1"}])
        return run(api, failing, {"Type": "Pass", "Result": "caught"})

    assert caught_by("States.ALL").startswith("Quorate.Unsupported: ")
    assert caught_by("States.TaskFailed").startswith("Quorate.Unsupported: ")
    assert caught_by("Quorate.Unsupported") == "caught"


def test_a_retrier_for_all_errors_takes_a_task_that_cannot_run(api):
    failing = task("batch:submitJob", Parameters={}, Retry=[{"ErrorEquals": ["States.ALL"], "MaxAttempts": 1}])
    execution = api.begin(api.create("retried", sequence(failing)), "run")
    assert api.ended(execution)["error"] == "Quorate.Unsupported"
    assert [event["type"] for event in api.history(execution)].count("TaskFailed") == 2
