"""Writes `services.bin` from botocore's models. Run it with the Python of the tests, which has the pinned botocore.

The file has, for each of AWS's services, a line `NAME LENGTH` and so many bytes of zlib. They hold the JSON that `src/table.rs` describes.
The length is 0 for a service that is not in SERVICES: its name only tells it from a misspelled one.

Step Functions calls services with the SDK for Java 2, so the names of services, members and errors follow the rules of that SDK.
The models are Copyright Amazon.com, Inc. or its affiliates, under the Apache License 2.0; see NOTICE.
"""

from __future__ import annotations

import gzip
import json
import re
import statistics
import string
import zlib
from pathlib import Path
from typing import Any

import botocore
from botocore.endpoint_provider import EndpointProvider

Json = dict[str, Any]

TABLE = Path(__file__).with_name("services.bin")
MODELS = Path(botocore.__file__).with_name("data")
#: By botocore's names.
SERVICES = """
    account acm acm-pca apigateway apigatewayv2 appconfig appconfigdata appflow application-autoscaling apprunner appsync athena autoscaling
    backup batch bedrock bedrock-agent bedrock-agent-runtime bedrock-data-automation-runtime bedrock-runtime budgets ce cloudcontrol
    cloudformation cloudfront cloudtrail cloudwatch codebuild codecommit codedeploy codepipeline cognito-idp comprehend comprehendmedical config
    databrew datasync dms docdb dynamodb dynamodbstreams ebs ec2 ecr ecs efs eks elasticache elbv2 emr emr-containers emr-serverless events
    firehose fis forecast forecastquery glue guardduty iam identitystore inspector2 iot kafka kendra kinesis kms lakeformation lambda
    logs macie2 mediaconvert neptune omics opensearch organizations personalize personalize-runtime pipes polly ram rds rds-data redshift
    redshift-data redshift-serverless rekognition resource-groups resourcegroupstaggingapi route53 s3 sagemaker sagemaker-runtime scheduler schemas
    secretsmanager securityhub service-quotas servicecatalog servicediscovery ses sesv2 sns sqs ssm sso-admin stepfunctions sts support
    textract transcribe transfer translate wafv2 xray
""".split()  # noqa: SIM905
#: In the order of our preference.
PROTOCOLS = ["json", "rest-json", "rest-xml", "query", "ec2"]
#: How the regions of a partition begin, and two of them.
PARTITIONS = {
    "cn-": ("cn-north-1", "cn-northwest-1"),
    "us-gov-": ("us-gov-west-1", "us-gov-east-1"),
    "": ("us-west-2", "eu-west-1"),
}
#: The other actions of STS would hand the node's credentials to a definition. `AssumeRole` serves a state's `Credentials`.
STS_ACTIONS = {"AssumeRole", "DecodeAuthorizationMessage", "GetAccessKeyInfo", "GetCallerIdentity"}
SCALARS = {"string": "String", "integer": "Integer", "long": "Integer", "float": "Float", "double": "Float", "boolean": "Boolean",
           "blob": "Blob", "timestamp": "Timestamp"}
PLACES = {"uri": "Path", "querystring": "Query", "header": "Header", "headers": "Headers", "statusCode": "Status"}
TIME_FORMATS = {"iso8601": "Iso", "rfc822": "Http", "unixTimestamp": "Seconds"}
#: What cannot be the name of a method in Java.
RESERVED = {"abstract", "boolean", "case", "class", "continue", "default", "double", "enum", "equals", "final", "float", "import", "int",
            "interface", "long", "native", "new", "null", "package", "private", "protected", "public", "return", "short", "static", "switch"}
#: The longest token for a member whose model has no limit. EC2 documents this one.
TOKEN_LENGTH_MAX = 64
UUIDS = ("0a1b2c3d-0a1b-4c3d-8a1b-0a1b2c3d4e5f", "f0e1d2c3-f0e1-42c3-b0e1-f0e1d2c3b4a5")


def pascal_case(name: str) -> str:
    """`DBInstanceNotFound` becomes `DbInstanceNotFound`, and `SESv2` becomes `SesV2`."""
    name = re.sub(r"([^a-z]{2,})v(\d+)", r"\1 v\2 ", name)
    name = re.sub(r"(?<=[a-z])(?=[A-Z][A-Za-z\d])|(?<=[A-Z])(?=[A-Z][a-z])|(?<=\d)(?=[A-Za-z])", " ", name)
    return "".join(word.capitalize() for word in re.findall(r"[A-Za-z\d]+", name))


def error_prefix(service_id: str) -> str:
    return re.sub(r"^(Amazon|Aws)|Service$", "", pascal_case(service_id))


def exception_name(shape: str) -> str:
    return pascal_case(re.sub(r"(Fault|Exception)$", "", shape)) + "Exception"


def sdk_name(member: str) -> str:
    """Only the capitals at the start change: `DBInstanceARN` becomes `DbInstanceARN`."""
    if member == "NULL":
        return "Nul"
    start = re.match(r".(?:[A-Z](?![a-z]))*", member)
    assert start
    return start[0].capitalize() + member[start.end() :] + ("Value" if member.lower() in RESERVED else "")


def newest(service: str, name: str) -> Path:
    return max((MODELS / service).glob(f"*/{name}.json*"))


def read(path: Path, length: int = -1) -> bytes:
    with gzip.open(path) if path.suffix == ".gz" else path.open("rb") as file:
        return file.read(length)


def name_of(service: str) -> str:
    """The name in `aws-sdk:NAME:action`."""
    found = re.search(rb'"serviceId" ?: ?"([^"]+)"', read(newest(service, "service-2"), 8192))
    assert found, service
    return error_prefix(found[1].decode()).lower()


def without_defaults(members: Json) -> Json:
    return {name: value for name, value in members.items() if value is not None and value is not False}


def host_choice(operation: Json, rules: Json) -> tuple[tuple[str, str], ...]:
    """What an operation adds to the rules of a service that has several hosts in each region."""
    needed = [name for name, parameter in rules["parameters"].items() if parameter.get("required") and "default" not in parameter]
    return tuple((name, given["value"]) for name, given in operation.get("staticContextParams", {}).items() if name in needed)


def hosts(rules: Json, choice: Json) -> list[Json]:
    """The public host in each partition. A global service has one host, and a region to sign for."""
    provider = EndpointProvider(rules, json.loads(read(MODELS / "partitions.json")))
    found = []
    for start, regions in PARTITIONS.items():
        one, other = (provider.resolve_endpoint(Region=region, **choice) for region in regions)
        host = one.url.removeprefix("https://")
        if one.url == other.url:
            found.append({"regions": start, "host": host, "region": one.properties["authSchemes"][0]["signingRegion"]})
        elif one.url.replace(*regions) == other.url:
            found.append({"regions": start, "host": host.replace(regions[0], "{region}")})
        else:
            assert start, (one, other)  # only these partitions have no further regions
            found += [{"regions": region, "host": it.url.removeprefix("https://")} for region, it in zip(regions, (one, other))]
    return found


def token_rule(member: str, shape: Json) -> Json:
    """Which texts an idempotency token may be, and whether a hash must have the form of a UUID or be plain digits."""
    shortest, longest = max(shape.get("min", 1), 1), shape.get("max", TOKEN_LENGTH_MAX)
    pattern = shape.get("pattern", ".*")
    if re.search(r"\\[pP]|\\uD", pattern):  # Python lacks Java's classes and surrogates, which only serve to allow more than this
        pattern = "[a-zA-Z0-9-]*"

    def fits(text: str) -> bool:
        return shortest <= len(text) <= longest and bool(re.fullmatch(pattern, text))

    letters = string.ascii_letters + string.digits + string.punctuation
    alphabet = "".join(letter for letter in letters if fits(letter * shortest) and fits(letter * min(longest, 128)))
    is_uuid = all(map(fits, UUIDS))
    assert is_uuid or all(fits((uuid.replace("-", "") * 2)[:longest]) for uuid in UUIDS), (member, shape)
    return {"member": member, "shortest": shortest, "longest": min(longest, 128), "alphabet": alphabet, "is_uuid": is_uuid}


class Shapes:
    """The shapes that a service's operations use. Each scalar type is there once."""

    def __init__(self, models: Json, protocol: str) -> None:
        self.models, self.protocol = models, protocol
        self.numbers: dict[str, int] = {}
        self.listed: list[Any] = []

    def number(self, name: str) -> int:
        model = self.models[name]
        scalar = "Document" if model.get("document") else SCALARS.get(model["type"])
        if scalar == "Blob" and model.get("streaming"):
            scalar = "Stream"
        key = f"#{scalar}" if scalar else name
        if key not in self.numbers:
            self.numbers[key] = len(self.listed)
            self.listed.append(scalar)
            if not scalar:
                self.listed[self.numbers[key]] = self.compound(model)
        return self.numbers[key]

    def compound(self, model: Json) -> Json:
        if model["type"] == "list":
            return {"List": self.member("member", model["member"])}
        if model["type"] == "map":
            return {"Map": [self.member("key", model["key"]), self.member("value", model["value"])]}
        return {"Structure": [self.member(name, reference, model) for name, reference in model["members"].items()]}

    def member(self, name: str, reference: Json, parent: Json | None = None) -> Json:
        traits, parent = {**self.models[reference["shape"]], **reference}, parent or {}
        is_streamed = bool(reference.get("streaming")) and traits["type"] == "blob"
        if is_streamed:
            self.models["#stream"] = {"type": "blob", "streaming": True}
        wire = traits.get("locationName", name)
        if traits.get("flattened") and traits["type"] == "list":
            wire = traits["member"].get("locationName", wire)
        query = traits.get("queryName", wire[:1].upper() + wire[1:]) if self.protocol == "ec2" and parent else name
        place = "Payload" if parent.get("payload") == name else "Attribute" if traits.get("xmlAttribute") else None
        namespace = traits.get("xmlNamespace") if self.protocol == "rest-xml" else None
        namespace = {"uri": namespace} if isinstance(namespace, str) else namespace
        return without_defaults({
            "name": name,
            "shape": self.number("#stream" if is_streamed else reference["shape"]),
            "sdk": sdk_name(name) if parent and sdk_name(name) != name else None,
            "wire": wire if wire != name else None,
            "ec2": query if query != name else None,
            "place": (PLACES.get(traits.get("location", "")) or place) if self.protocol.startswith("rest") else None,
            "time": TIME_FORMATS.get(traits.get("timestampFormat", "")),
            "namespace": namespace and [":".join(filter(None, ["xmlns", namespace.get("prefix")])), namespace["uri"]],
            "is_flat": bool(traits.get("flattened")),
            "is_json": bool(traits.get("jsonvalue")),
            "is_required": name in parent.get("required", []),
        })


def is_callable(operation: Json, models: Json) -> bool:
    """Not if it streams events, or if a parameter would choose the host."""
    sides = [models[operation[side]["shape"]] for side in ("input", "output") if side in operation]
    has_events = any(models[member["shape"]].get("eventstream") for side in sides for member in side["members"].values())
    return not has_events and "{" not in operation.get("endpoint", {}).get("hostPrefix", "")


def action(operation: Json, shapes: Shapes) -> Json:
    members = shapes.models[operation["input"]["shape"]]["members"] if "input" in operation else {}
    tokens = [token_rule(name, shapes.models[member["shape"]]) for name, member in members.items() if member.get("idempotencyToken")]
    checksum = operation.get("httpChecksum", {})
    needs_checksum = operation.get("httpChecksumRequired") or checksum.get("requestChecksumRequired")
    http = operation["http"]
    return without_defaults({
        "name": operation["name"],
        "http": [http["method"], http["requestUri"]] if shapes.protocol.startswith("rest") else None,
        "input": shapes.member("input", operation["input"]) if "input" in operation else None,
        "output": shapes.number(operation["output"]["shape"]) if "output" in operation else None,
        "wrapper": operation.get("output", {}).get("resultWrapper") if shapes.protocol == "query" else None,
        "host_prefix": operation.get("endpoint", {}).get("hostPrefix"),
        "token": tokens[0] if tokens else None,
        "needs_checksum": bool(needs_checksum),
        "takes_checksum": "requestAlgorithmMember" in checksum,
    })


def table_of(service: str) -> Json:
    model = json.loads(read(newest(service, "service-2")))
    about, models = model["metadata"], model["shapes"]
    protocol = next(protocol for protocol in PROTOCOLS if protocol in about.get("protocols", [about["protocol"]]))
    shapes = Shapes(models, protocol)
    if service == "s3":
        models["Expires"]["type"] = "timestamp"  # the SDKs have it so, and the model does not
    # Within CloudFront's operations, the name ends with the version of the API.
    operations = [{**operation, "name": name} for name, operation in model["operations"].items() if service != "sts" or name in STS_ACTIONS]
    rules = json.loads(read(newest(service, "endpoint-rule-set-1")))
    choice = statistics.mode(host_choice(operation, rules) for operation in operations)
    operations = [operation for operation in operations if host_choice(operation, rules) == choice]
    actions = [action(operation, shapes) for operation in operations if is_callable(operation, models)]
    errors = sorted({error["shape"] for operation in operations for error in operation.get("errors", [])})
    codes = {code: exception_name(error) for error in errors for code in (error, models[error].get("error", {}).get("code", error))}
    return {
        "error_prefix": error_prefix(about["serviceId"]),
        "protocol": pascal_case(protocol),
        "version": about["jsonVersion"] if protocol == "json" else about["apiVersion"],
        "target": about.get("targetPrefix", ""),
        "has_query_errors": "awsQueryCompatible" in about and protocol == "json",
        "signing_name": about.get("signingName", about["endpointPrefix"]),
        "hosts": hosts(rules, dict(choice)),
        "exceptions": codes,
        "actions": actions,
        "shapes": shapes.listed,
    }


def tables() -> dict[str, bytes]:
    """What the file holds for each name, before compression."""
    named = {name_of(path.name): b"" for path in sorted(MODELS.iterdir()) if path.is_dir()}
    named.update((name_of(service), json.dumps(table_of(service), separators=(",", ":")).encode()) for service in SERVICES)
    return dict(sorted(named.items()))


def pack(unpacked: dict[str, bytes]) -> bytes:
    packed = {name: table and zlib.compress(table, 9) for name, table in unpacked.items()}
    return b"".join(f"{name} {len(table)}\n".encode() + table for name, table in packed.items())


def unpack(file: bytes) -> dict[str, bytes]:
    unpacked = {}
    while file:
        line, _, file = file.partition(b"\n")
        name, length = line.decode().split()
        table, file = file[: int(length)], file[int(length) :]
        unpacked[name] = table and zlib.decompress(table)
    return unpacked


if __name__ == "__main__":
    TABLE.write_bytes(pack(tables()))
