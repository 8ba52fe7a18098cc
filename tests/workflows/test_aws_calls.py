"""Where `aws-sdk:` tasks go, who signs them, who may use them, and what becomes of a service that misbehaves."""

from __future__ import annotations

import json

import pytest
from rig import HOST, Cluster, Dev, attempt, free_port, until

from .aws import Reply, Sdk, Service, TaskError
from .states import ROLE, StepFunctions, sequence, task

KEY = "[default]\naws_access_key_id = OTHER\naws_secret_access_key = s\n[tasks]\naws_access_key_id = {}\naws_secret_access_key = s\n"


@pytest.fixture(scope="module")
def served():
    with Service() as service:
        yield service


@pytest.fixture
def service(served):
    served.requests.clear()
    served.replies.clear()
    return served


@pytest.fixture(scope="module")
def cluster(binary, module_folder, served):
    """It has no endpoint for all services, and nothing listens at that of SNS."""
    (module_folder / "credentials").write_text(KEY.format("FIRST"))
    settings = f"""
        [workflows.aws]
        credentials_file = "{module_folder}/credentials"
        profile = "tasks"
        services.dynamodb.endpoint = "{served.url}"
        services.s3.endpoint = "{served.url}"
        services.ecs.endpoint = "{served.url}"
        services.sns.endpoint = "http://{HOST}:{free_port()}"
        services.sqs = {{ endpoint = "{served.url}/base/", region = "elasticmq", access_key_id = "OWN", secret_access_key = "s" }}
        services.kms = {{ endpoint = "{served.url}", access_key_id = "BRIEF", secret_access_key = "s", session_token = "to/ken" }}
    """
    return Cluster(binary, module_folder, 1, settings=settings).up()


@pytest.fixture
def sdk(api):
    return Sdk(api)


def error_of(sdk: Sdk, action: str, **parameters: object) -> str:
    with pytest.raises(TaskError) as failed:
        sdk(action, **parameters)
    return str(failed.value)


def test_bytes_that_a_task_has_read_are_written_unchanged(sdk, service):
    item = {"binary": {"B": "/wCA"}, "text": {"B": "dGVzdA=="}, "like that text in base64": {"B": "test"}, "set": {"BS": ["/w==", "YQ=="]}}
    service.replies.append(Reply(body=json.dumps({"Item": item}).encode()))
    read = sdk("dynamodb:getItem", TableName="old", Key={})["Item"]
    sdk("dynamodb:putItem", TableName="new", Item=read)
    assert json.loads(service.requests[-1].body)["Item"] == item and read["set"] == {"Bs": [{"Base64": "/w=="}, "a"]}
    service.replies.append(Reply(body=b"\x89PNG"))
    sdk("s3:putObject", Bucket="new", Key="k", Body=sdk("s3:getObject", Bucket="old", Key="k")["Body"])
    assert service.requests[-1].body == b"\x89PNG"


def test_only_the_settings_choose_the_server(api, sdk, service):
    with Service() as other:
        sdk("sqs:sendMessage", QueueUrl=f"{other.url}/1/queue", MessageBody="m")
        service.replies.append(Reply(307, headers={"Location": other.url}))
        assert error_of(sdk, "s3:getObject", Bucket=f"@{other.url}/", Key="k").startswith("S3.S3Exception: Temporary Redirect")
        assert not other.requests
    sent, got = service.requests
    assert sent.target == "/base/" and "Credential=OWN/" in sent.headers["Authorization"] and "/elasticmq/sqs/" in sent.headers["Authorization"]
    assert got.target.startswith("/%40http%3A%2F%2F")
    assert error_of(sdk, "ssm:getParameter", Name="n").startswith("Quorate.Unsupported: the node's configuration has no `endpoint`")
    assert "`Credentials` needs STS" in error_of(Sdk(api, Credentials={"RoleArn": ROLE}), "s3:listBuckets")
    assert len(service.requests) == 2


def test_parameters_that_make_no_request_are_named_and_nothing_is_sent(sdk, service):
    for action, parameters, words in [
        ("dynamodb:getItem", {"TabelName": "t"}, "has no field 'TabelName': write 'TableName'"),
        ("dynamodb:getItem", {"Key": {"id": {"L": [{"BOOL": 3}]}}}, "Key.id.L[0].BOOL of dynamodb:getItem must be true or false"),
        ("dynamodb:scan", {"Limit": 1.5}, "must be an integer"),
        ("s3:deleteObject", {"Bucket": "b"}, "needs the field 'Key'"),
        ("s3:deleteObject", {"Bucket": "b", "Key": ""}, "Key of s3:deleteObject must not be ''"),
        ("s3:putObject", {"Bucket": "b", "Key": "k", "Metadata": {"a": "b\r\nHost: c"}}, "must be one line of ASCII"),
    ]:
        error = error_of(sdk, action, **parameters)
        assert error.startswith("States.Runtime") and words in error, error
    assert not service.requests


def test_a_service_that_misbehaves_fails_the_task_and_is_asked_once(sdk, service):
    slow = b"<Error><Code>SlowDown</Code><Message>Reduce your rate.</Message><RequestId>r</RequestId></Error>"
    replies = {
        "S3.S3Exception: Reduce your rate. (Service: S3, Status Code: 503, Request ID: r, Extended Request ID: h)":
            Reply(503, slow, {"x-amz-id-2": "h"}),
        "S3.S3Exception: Reduce your rate. (Service: S3, Status Code: 200": Reply(200, b'<?xml version="1.0"?>\n  ' + slow),
        "S3.S3Exception: <h1>Bad gateway": Reply(502, b"<h1>Bad gateway"),
        "S3.SdkClientException: the answer to s3:copyObject cannot be read": Reply(200, b"<CopyObjectResult><ETag>"),
        "S3.SdkClientException: Unable to execute HTTP request: no answer": Reply(0),
    }
    for start, reply in replies.items():
        service.replies.append(reply)
        assert error_of(sdk, "s3:copyObject", Bucket="b", Key="k", CopySource="b/é").startswith(start)
    assert [request.headers["x-amz-copy-source"] for request in service.requests] == ["b/%C3%A9"] * len(replies)
    assert error_of(sdk, "sns:listTopics").startswith("Sns.SdkClientException: Unable to execute HTTP request: cannot connect")


def test_a_cause_does_not_have_the_session_token(sdk, service):
    service.replies.append(Reply(403, b'{"message": "The canonical string has x-amz-security-token:to/ken"}'))
    assert "x-amz-security-token:(hidden) " in error_of(sdk, "kms:listKeys")
    assert service.requests[0].headers["x-amz-security-token"] == "to/ken"


def test_no_role_is_assumed_while_a_node_could_forget_it(binary, folder, service):
    cluster = Cluster(binary, folder, 1, settings=f'feature_level_max = 9\n[workflows.aws]\nendpoint = "{service.url}"').up()
    error = error_of(Sdk(StepFunctions(cluster), Credentials={"RoleArn": ROLE}), "s3:listBuckets")
    assert error.startswith("Quorate.Unsupported: `Credentials` needs feature level 10") and not service.requests


def test_a_throttled_task_is_retried_with_its_operation_id_as_the_token(api, service):
    service.replies.append(Reply(400, b'{"__type": "com.amazonaws.dynamodb.v20120810#ProvisionedThroughputExceededException"}'))
    retry = [{"ErrorEquals": ["DynamoDb.ProvisionedThroughputExceededException"]}]
    write = task("aws-sdk:dynamodb:transactWriteItems", Parameters={"TransactItems": []}, OperationId="order-17", Retry=retry)
    long = task("aws-sdk:dynamodb:transactWriteItems", Parameters={"TransactItems": []}, OperationId="order-" * 10)
    own = task("aws-sdk:ecs:runTask", Parameters={"TaskDefinition": "d", "ClientToken": "mine"})
    assert api.ended(api.begin(api.create("tokens", sequence(write, long, own)), "run"))["status"] == "SUCCEEDED"
    first, second, fitted, given = (json.loads(request.body) for request in service.requests)
    assert (first["ClientRequestToken"], second["ClientRequestToken"], given["clientToken"]) == ("order-17", "order-17", "mine")
    assert len(fitted["ClientRequestToken"]) == 36


def test_calls_share_a_connection_and_numbers_keep_their_digits(api, sdk, service):
    service.replies.append(Reply(200, b'{"Table": {"ItemCount": 9007199254740993, "CreationDateTime": 1.8000000001E9, "New": 1}}'))
    assert sdk("dynamodb:describeTable") == {"Table": {"CreationDateTime": "2027-01-15T08:00:00.100Z", "ItemCount": 9007199254740993}}
    for _ in range(20):
        sdk("dynamodb:listTables")
    assert len({request.port for request in service.requests}) < 10


def test_a_renewed_key_is_used_without_a_restart(sdk, service, module_folder):
    def signer() -> str:
        sdk("s3:listBuckets")
        return service.requests[-1].headers["Authorization"].split("=")[1].split("/")[0]

    assert signer() == "FIRST"
    (module_folder / "credentials").write_text(KEY.format("SECOND"))
    until("the new key signs", lambda: signer() == "SECOND")


def test_only_authors_with_a_named_role_use_the_key(binary, folder, service):
    settings = f'[workflows.aws]\nendpoint = "{service.url}"\nroles = ["shop"]\nservices.s3.roles = ["archive"]'
    cluster = Cluster(binary, folder, 1, settings=f"auth.bcrypt_cost = 4\n{settings}").up()
    api, clients = StepFunctions(cluster), {}
    definitions = {name: sequence(task(f"aws-sdk:{name}", Parameters={})) for name in ("dynamodb:listTables", "s3:listBuckets")}
    old = api.create("old", definitions["s3:listBuckets"])
    for user in ("root", "shop", "archive"):
        for words in (f"role add {user}", f"user add {user}:secret", f"user grant-role {user} {user}", f"role grant {user} change workflow *"):
            cluster.quorate(*words.split())
        key = json.loads(cluster.quorate("user", "add-key", user, "--output=json"))
        clients[user] = api.boto3(key=(key["id"], key["secret"]))
    cluster.quorate("auth", "enable")

    def error(machine: str) -> str | None:
        """The author counts, and not the user that starts it."""
        arn = clients["root"].start_execution(stateMachineArn=machine)["executionArn"]
        until("it ends", lambda: clients["root"].describe_execution(executionArn=arn)["status"] != "RUNNING")
        return clients["root"].describe_execution(executionArn=arn).get("error")

    def create(user: str, name: str) -> str:
        definition = json.dumps(definitions[name])
        return clients[user].create_state_machine(name=f"{user}-{name[:2]}", definition=definition, roleArn=ROLE)["stateMachineArn"]

    errors = {user: [error(create(user, name)) for name in definitions] for user in clients}
    assert errors == {"root": [None, None], "shop": [None, "States.Permissions"], "archive": ["States.Permissions", None]}
    assert error(old) == "States.Permissions"
    assert len(service.requests) == 4


@pytest.mark.parametrize(("setting", "words"), [
    ("aws.endpoint=localhost:5000", "`endpoint` must be"),
    ("aws.services.dynamdb.endpoint=http://127.0.0.1:1", "such as `dynamodb`"),
    ("aws.services.s3.region=eu-west-1", "[workflows.aws.services.s3]: `endpoint` is missing"),
    ("aws.access_key_id=A", "give either"),
])
def test_wrong_settings_are_refused_at_the_start(binary, folder, setting, words):
    done = attempt(binary, "dev", "--ephemeral", f"--port={Dev(binary, folder)[0].port}", "--set", setting, cwd=folder)
    assert done.returncode and words in done.stderr, done.stderr
