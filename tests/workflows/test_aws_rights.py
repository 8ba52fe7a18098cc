"""Where a node gets its key for AWS, and with whose rights and in which region a task calls. Each issuer is a stand-in on loopback."""

from __future__ import annotations

import datetime
import json
import re
from urllib.parse import parse_qsl

import boto3
import pytest
from rig import Cluster, until

from .aws import Reply, Sdk, Service, TaskError
from .scripted import Scripted
from .states import ROLE, StepFunctions, sequence, task

LIST = task("aws-sdk:dynamodb:listTables", Parameters={})


@pytest.fixture
def issuer():
    with Service() as service:
        yield service


@pytest.fixture
def aws():
    with Service() as service:
        yield service


@pytest.fixture
def start(binary, folder, issuer, aws):
    def start(settings, **variables):
        cluster = Cluster(binary, folder, 1, settings=f'[workflows.aws]\nendpoint = "{aws.url}"\nservices.sts.endpoint = "{issuer.url}"\n{settings}')
        cluster[0].environment = {"AWS_EC2_METADATA_SERVICE_ENDPOINT": issuer.url, "AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{issuer.url}/key", **variables}
        return StepFunctions(cluster.up())

    return start


def expiry(seconds):
    return (datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=seconds)).strftime("%Y-%m-%dT%H:%M:%SZ")


def in_json(key, seconds=3600):
    return Reply(body=json.dumps({"AccessKeyId": key, "SecretAccessKey": "s", "Token": f"token of {key}", "Expiration": expiry(seconds)}).encode())


def in_xml(action, key):
    members = f"<AccessKeyId>{key}</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>{expiry(3600)}</Expiration>"
    return Reply(body=f"<{action}Response><{action}Result><Credentials>{members}</Credentials></{action}Result></{action}Response>".encode())


def signer(request):
    """The key and the region of a signature."""
    return re.search(r"Credential=(\w+)/\d+/([\w-]+)/", request.headers["Authorization"]).groups()


def key_of_a_call(api, aws):
    Sdk(api)("dynamodb:listTables")
    return signer(aws.requests[-1])[0]


def test_no_issuer_is_asked_unless_the_settings_name_it(start, issuer, aws):
    Sdk(start(""))("dynamodb:listTables")
    assert (len(aws.requests), issuer.requests) == (1, [])


def test_the_key_of_an_instance_needs_a_session_and_is_kept(start, issuer, aws):
    api = start('credentials = "instance"')
    issuer.replies += [Reply(404), Reply(body=b"session"), Reply(body=b"node\n"), in_json("INSTANCE")]
    with pytest.raises(TaskError, match="the node gets no key for AWS.*404"):
        key_of_a_call(api, aws)
    assert [key_of_a_call(api, aws) for _ in range(2)] == ["INSTANCE"] * 2
    roles = "/latest/meta-data/iam/security-credentials/"
    asked = [(it.method, it.target, it.headers["X-aws-ec2-metadata-token"]) for it in issuer.requests[1:]]
    assert asked == [("PUT", "/latest/api/token", None), ("GET", roles, "session"), ("GET", roles + "node", "session")]
    assert aws.requests[-1].headers["X-Amz-Security-Token"] == "token of INSTANCE"


def test_the_key_of_a_container_is_renewed_before_its_end_although_a_renewal_fails(start, issuer, aws, folder):
    (folder / "token").write_text("first\n")
    api = start('credentials = "container"', AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=str(folder / "token"))
    issuer.replies += [in_json("OLD", 12), Reply(500), in_json("NEW")]
    assert key_of_a_call(api, aws) == "OLD"
    (folder / "token").write_text("second\n")
    until("the key is new, and no call has failed", lambda: key_of_a_call(api, aws) == "NEW")
    assert [it.headers["Authorization"] for it in issuer.requests] == ["first", "second", "second"]


def test_a_web_identity_is_traded_for_a_key_without_a_signature(start, issuer, aws, folder):
    (folder / "token").write_text("a.b+c")
    api = start('credentials = "web_identity"', AWS_ROLE_ARN=ROLE, AWS_WEB_IDENTITY_TOKEN_FILE=str(folder / "token"))
    issuer.replies.append(in_xml("AssumeRoleWithWebIdentity", "POD"))
    assert key_of_a_call(api, aws) == "POD"
    [asked] = issuer.requests
    assert {"RoleArn": ROLE, "WebIdentityToken": "a.b+c"}.items() <= dict(parse_qsl(asked.body.decode())).items()
    assert "Authorization" not in asked.headers


def test_a_task_has_the_role_of_its_machine_and_assumes_another_one_from_there(start, issuer, aws):
    api = start('assume_machine_role = true\naccess_key_id = "NODE"\nsecret_access_key = "s"')
    issuer.replies += [in_xml("AssumeRole", key) for key in ("MACHINE", "STATE", "OTHER")]
    foreign = "arn:aws:iam::111111111111:role/foreign"
    machines = [api.create("one", sequence(LIST, {**LIST, "Credentials": {"RoleArn": foreign}})), api.create("other", sequence(LIST))]
    assert [api.ended(api.begin(machine, "run"))["status"] for machine in machines] == ["SUCCEEDED"] * 2
    forms = [(signer(it)[0], dict(parse_qsl(it.body.decode()))) for it in issuer.requests]
    assumed = [(key, form["RoleArn"], form["ExternalId"]) for key, form in forms]
    assert assumed == [("NODE", ROLE, machines[0]), ("MACHINE", foreign, machines[0]), ("NODE", ROLE, machines[1])]
    assert [signer(it)[0] for it in aws.requests] == ["MACHINE", "STATE", "OTHER"]


@pytest.mark.parametrize(("setting", "region"), [("", "eu-west-1"), ('region = "ap-south-1"', "ap-south-1")])
def test_a_call_goes_to_the_region_of_its_machine_unless_one_is_fixed(start, aws, setting, region):
    api = start(setting)
    client = boto3.Session("any", "any", region_name="eu-west-1").client("stepfunctions", endpoint_url=api.cluster[0].url)
    machine = client.create_state_machine(name="abroad", definition=json.dumps(sequence(LIST)), roleArn=ROLE)["stateMachineArn"]
    api.ended(api.begin(machine, "run"))
    assert signer(aws.requests[-1])[1] == region


def test_a_machine_that_stays_on_aws_is_started_awaited_and_stopped_there(binary, folder):
    remote = "arn:aws:states:us-east-1:123456789012:stateMachine:legacy-bill"
    run = remote.replace("stateMachine", "execution") + ":1"
    with Scripted() as aws, StepFunctions(Cluster(binary, folder, 1, settings=aws.settings + 'remote_machines = ["legacy-*"]').up()) as api:
        machine = api.create("parent", sequence(task("states:startExecution.sync:2", Parameters={"StateMachineArn": remote, "Input": {"n": 1}})))
        started = {"StartExecution": [{"executionArn": run, "startDate": 1}], "StopExecution": [{"stopDate": 2}]}
        aws.play({**started, "DescribeExecution": [{"executionArn": run, "status": "SUCCEEDED", "output": '{"n": 2}'}]})
        assert json.loads(api.ended(api.begin(machine, "first"))["output"])["Output"] == {"n": 2}
        assert [json.loads(it["input"]) for it in aws.bodies("StartExecution")] == [{"n": 1}]

        aws.play({**started, "DescribeExecution": [{"executionArn": run, "status": "RUNNING"}]})
        second = api.begin(machine, "second")
        until("it is polled", lambda: aws.bodies("DescribeExecution"))
        api.call("StopExecution", executionArn=second)
        assert until("it is stopped", lambda: aws.bodies("StopExecution"))[0]["executionArn"] == run
