"""Our requests and results in each protocol, compared with botocore's for generated values; and the table that they come from."""

from __future__ import annotations

import datetime
import importlib.util
import json
import random
import string
import urllib.parse
from typing import Any
from xml.etree import ElementTree

import botocore.auth
import botocore.awsrequest
import botocore.credentials
import botocore.model
import botocore.parsers
import botocore.serialize
import botocore.session
import pytest
from rig import ROOT, Cluster

from .aws import Reply, Request, Sdk, Service
from .states import StepFunctions

SPEC = importlib.util.spec_from_file_location("generate", ROOT / "crates/workflows/aws/table/generate.py")
generate = importlib.util.module_from_spec(SPEC)
SPEC.loader.exec_module(generate)

#: How many operations of these services are drawn. The long test has all operations of all services.
SAMPLED = {"s3": 200, "dynamodb": 20, "sqs": 10, "ecs": 20, "lambda": 40, "apigateway": 20, "bedrock-runtime": 10, "route53": 30, "sns": 20,
           "cloudformation": 20, "ec2": 40}
#: No task may call the first. botocore cannot read the answer of the second, which has two members with one name in XML.
SKIPPED = ("AssumeRole", "GetBucketNotification")
KEY = botocore.credentials.Credentials("AKIDEXAMPLE", "secret/+key", "session=token")
REGION = "eu-west-3"
#: Texts in the body, and in headers.
ODD, PLAIN = string.ascii_letters + " &<>\"'/+%=?#{}\\\n\u00e9\u20ac\U0001f600", string.ascii_lowercase + "-,"
DEPTH_MAX = 4
#: Members that would name a wrong checksum or length, and one that botocore adds to the model for its own use.
NOT_DRAWN = ("Checksum", "ContentMD5", "ContentLength", "SourceRegion")


@pytest.fixture(scope="module")
def service():
    with Service() as service:
        yield service


@pytest.fixture(scope="module")
def sdk(binary, module_folder, service):
    key = f'access_key_id = "{KEY.access_key}"\nsecret_access_key = "{KEY.secret_key}"\nsession_token = "{KEY.token}"'
    settings = f'[workflows.aws]\nendpoint = "{service.url}"\nregion = "{REGION}"\n{key}'
    return Sdk(StepFunctions(Cluster(binary, module_folder, 1, settings=settings).up()))


def draw(shape: Any, chance: random.Random, depth: int = 0, letters: str = ODD) -> Any:
    """A value of this shape, as botocore takes it."""
    if shape.serialization.get("location") in ("header", "headers"):
        letters = PLAIN
    count = chance.randrange(3) if depth < DEPTH_MAX else 0

    def text() -> str:
        return "x" + "".join(chance.choices(letters, k=chance.randrange(8)))

    if shape.type_name == "structure" and not shape.is_document_type:
        odds = 0.7 / (1 + depth) if depth < DEPTH_MAX else 0
        members = {name: it for name, it in shape.members.items() if not name.startswith(NOT_DRAWN)}
        chosen = [name for name, it in members.items() if (name in shape.required_members and depth < 8) or chance.random() < odds]
        if shape.is_tagged_union:
            chosen = [chance.choice(list(members))]
        return {name: draw(members[name], chance, depth + 1, letters) for name in chosen}
    return {
        "structure": lambda: {"any": [text(), 1.5]},
        "list": lambda: [draw(shape.member, chance, depth + 1, letters) for _ in range(count)],
        "map": lambda: {text().replace(",", ""): draw(shape.value, chance, depth + 1, letters) for _ in range(count)},
        "string": text,
        "blob": lambda: json.dumps(text().encode("ascii", "ignore").decode()).encode(),
        "boolean": lambda: chance.random() < 0.5,
        "integer": lambda: chance.randrange(-9, 1 << 31),
        "long": lambda: chance.randrange(1 << 53),
        "float": lambda: chance.randrange(1000) + 0.25,
        "double": lambda: chance.randrange(1000) + 0.125,
        "timestamp": lambda: datetime.datetime.fromtimestamp(chance.randrange(1 << 31), datetime.timezone.utc),
    }[shape.type_name]()


def in_sdk_form(shape: Any, value: Any, is_parameter: bool) -> Any:
    """One of botocore's values as a task has it."""
    if shape.type_name == "structure" and not shape.is_document_type:
        given = {name: member for name, member in shape.members.items() if name in value}
        return {generate.sdk_name(name): in_sdk_form(member, value[name], is_parameter) for name, member in given.items()}
    if shape.type_name == "list":
        return [in_sdk_form(shape.member, item, is_parameter) for item in value]
    if shape.type_name == "map":
        return {key: in_sdk_form(shape.value, item, is_parameter) for key, item in value.items()}
    if shape.type_name == "blob" and isinstance(value, bytes):
        return json.loads(value) if is_parameter and shape.serialization.get("streaming") else value.decode()
    if shape.type_name == "timestamp":
        return value.astimezone(datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")
    if shape.serialization.get("jsonvalue") and shape.serialization.get("location") == "header":
        return json.dumps(value, separators=(",", ":"))
    return value


def xml_tree(element: ElementTree.Element) -> Any:
    return [element.tag, element.attrib, element.text or "", [xml_tree(child) for child in element]]


def parsed(body: bytes | dict, protocol: str) -> Any:
    if protocol in ("query", "ec2"):
        return {name: str(value) for name, value in body.items()} if isinstance(body, dict) else dict(pairs(body.decode()))
    if body.startswith(b"<"):
        return xml_tree(ElementTree.fromstring(body))
    return json.loads(body) if body.startswith(b"{") else body


def pairs(query: str) -> list[tuple[str, str]]:
    return sorted(urllib.parse.parse_qsl(query, keep_blank_values=True))


def check_request(ours: Request, operation: Any, parameters: dict, protocol: str) -> None:
    theirs = botocore.serialize.create_serializer(protocol, include_validation=False).serialize_to_request(parameters, operation)
    (path, _, query), (their_path, _, fixed) = ours.target.partition("?"), theirs["url_path"].partition("?")
    assert (ours.method, path) == (theirs["method"], their_path)
    assert pairs(query) == pairs(f"{fixed}&{urllib.parse.urlencode(theirs['query_string'] or {}, doseq=True)}")
    # For a body that is absent, botocore sends an empty object, and Smithy's specification nothing.
    if ours.body or theirs["body"] != b"{}" or "payload" not in operation.input_shape.serialization:
        assert parsed(ours.body, protocol) == parsed(theirs["body"], protocol)
        assert {name: ours.headers[name] for name in theirs["headers"]} == theirs["headers"]
    signed = ours.headers["Authorization"].split("SignedHeaders=")[1].split(",")[0].split(";")
    headers = {name: ours.headers[name] for name in signed}
    assert headers["x-amz-security-token"] == KEY.token
    request = botocore.awsrequest.AWSRequest(ours.method, f"http://{headers['host']}{ours.target}", headers, ours.body)
    request.context["timestamp"] = headers["x-amz-date"]
    name = operation.service_model.signing_name
    signer = (botocore.auth.S3SigV4Auth if name == "s3" else botocore.auth.SigV4Auth)(KEY, name, REGION)
    assert ours.headers["Authorization"].endswith(signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request))


def drawn_reply(operation: Any, protocol: str, chance: random.Random) -> Reply:
    """botocore writes no answers, so this is the request of a REST operation that takes the result."""
    shape = operation.output_shape
    wrapper = shape.serialization.get("resultWrapper") if protocol == "query" else None
    reverse = {"name": "Reverse", "http": {"method": "POST", "requestUri": "/"}, "input": {"shape": shape.name, "locationName": wrapper or "Root"}}
    reverse = botocore.model.OperationModel(reverse, operation.service_model)
    value = {name: member for name, member in draw(shape, chance).items() if shape.members[name].serialization.get("location") != "statusCode"}
    payload = shape.serialization.get("payload")
    if payload:
        value[payload] = draw(shape.members[payload], chance)
        reverse.input_shape.members[payload].serialization.setdefault("name", payload)
    serializer = botocore.serialize.create_serializer("rest-json" if "json" in protocol else "rest-xml", include_validation=False)
    request = serializer.serialize_to_request(value, reverse)
    body = b"<Response>%s</Response>" % (request["body"] or f"<{wrapper}/>".encode()) if wrapper else request["body"] or b""
    return Reply(200, body or (b"<Root/>" if "json" not in protocol else b""), request["headers"])


def compare(sdk: Sdk, service: Service, name: str, count: int | None, chance: random.Random) -> None:
    model = botocore.session.get_session().get_service_model(name)
    protocol = next(it for it in generate.PROTOCOLS if it in model.metadata.get("protocols", [model.protocol]))
    ours = generate.name_of(name)
    actions = [it["name"] for it in json.loads(generate.unpack(generate.TABLE.read_bytes())[ours])["actions"] if it["name"] not in SKIPPED]
    for action in chance.sample(actions, min(count or len(actions), len(actions))):
        operation = model.operation_model(action)
        parameters, shape = {}, operation.input_shape
        if shape:
            labels = [name for name, member in shape.members.items() if member.serialization.get("location") == "uri"]
            parameters = {**{name: draw(shape.members[name], chance) for name in labels + operation.idempotent_members}, **draw(shape, chance)}
            parameters = {name: parameters[name] for name in shape.members if name in parameters}
        reply = drawn_reply(operation, protocol, chance) if operation.output_shape else Reply()
        if operation.http["method"] == "HEAD":
            reply.body = b""
        service.replies[:] = [reply]
        print(name, action)
        result = sdk(f"{ours}:{action[0].lower()}{action[1:]}", **(in_sdk_form(shape, parameters, True) if shape else {}))
        check_request(service.requests.pop(), operation, parameters, protocol)
        if operation.output_shape:
            headers = botocore.awsrequest.HeadersDict({**reply.headers, "Content-Length": str(len(reply.body))})
            response = {"status_code": 200, "headers": headers, "body": reply.body}
            theirs = botocore.parsers.create_parser(protocol).parse(response, operation.output_shape)
            assert result == in_sdk_form(operation.output_shape, theirs, False)


@pytest.mark.parametrize("name", SAMPLED)
def test_requests_and_results_are_those_of_botocore(sdk, service, chance, name):
    compare(sdk, service, name, SAMPLED[name], chance)


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name in generate.SERVICES if name != "stepfunctions"])
def test_each_operation_in_the_table_agrees_with_botocore(sdk, service, chance, name):
    compare(sdk, service, name, None, chance)


def test_the_table_is_that_of_the_pinned_botocore():
    stored, generated = generate.unpack(generate.TABLE.read_bytes()), generate.tables()
    changed = [name for name in {**stored, **generated} if stored.get(name) != generated.get(name)]
    assert not changed, f"run {generate.__file__}"


def test_names_follow_the_sdk_for_java():
    members = {"DBInstanceArn": "DbInstanceArn", "ETag": "ETag", "MD5OfMessageBody": "Md5OfMessageBody", "ChecksumCRC32": "ChecksumCRC32",
               "SSEKMSKeyId": "SsekmsKeyId", "ARN": "Arn", "taskArn": "TaskArn", "equals": "EqualsValue", "BOOL": "Bool"}
    assert {member: generate.sdk_name(member) for member in members} == members
    services = {"DynamoDB": "DynamoDb", "SESv2": "SesV2", "Config Service": "Config", "ACM PCA": "AcmPca", "forecast": "Forecast"}
    assert {name: generate.error_prefix(name) for name in services} == services
    assert generate.exception_name("DBInstanceNotFoundFault") == "DbInstanceNotFoundException"
