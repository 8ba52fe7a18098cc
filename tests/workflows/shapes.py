"""boto3 clients that check every raw answer against botocore's model.

boto3 itself forgives much: it drops members that it does not know, and checks neither required members nor enumerations nor lengths.
Other SDKs are stricter, so the check looks at the JSON as it was sent.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from typing import Any

import botocore.config
import botocore.model
import botocore.session

# Members that Quorate adds to AWS's answers.
OWN_MEMBERS = {"GetActivityTaskOutput": {"operationId"}, "DescribeExecutionOutput": {"activeStates", "compensation"}}
# Exceptions that the model leaves out, because any operation may answer them.
COMMON_EXCEPTIONS = {"ValidationException", "SerializationException", "ThrottlingException", "AccessDeniedException"}
TYPES = {
    "structure": (dict,), "map": (dict,), "list": (list,), "string": (str,), "boolean": (bool,),
    "integer": (int,), "long": (int,), "float": (int, float), "double": (int, float), "timestamp": (int, float),
}

SESSION = botocore.session.get_session()
SESSION_LOCK = threading.Lock()


class ShapeError(AssertionError):
    """An answer that the model does not allow."""


def flaws(value: Any, shape: botocore.model.Shape, place: str) -> Iterator[str]:
    """Each way in which a value differs from its shape."""
    if type(value) not in TYPES[shape.type_name]:
        yield f"{place} is not a {shape.type_name}: {value!r:.80}"
        return
    limits = shape.metadata
    size = len(value) if isinstance(value, (str, list, dict)) else value
    if not limits.get("min", size) <= size <= limits.get("max", size):
        yield f"{place} is out of range: {size}"
    if "enum" in limits and value not in limits["enum"]:
        yield f"{place} is not one of its values: {value}"
    if shape.type_name == "timestamp" and not 1e9 < value < 1e11:
        yield f"{place} is not in seconds: {value}"
    if shape.type_name == "structure":
        yield from (f"{place}.{name} is missing" for name in shape.required_members if name not in value)
        for name, member in value.items():
            if name in shape.members:
                yield from flaws(member, shape.members[name], f"{place}.{name}")
            elif name not in OWN_MEMBERS.get(shape.name, ()):
                yield f"{place}.{name} is not in the model"
    elif shape.type_name == "list":
        for index, item in enumerate(value):
            yield from flaws(item, shape.member, f"{place}[{index}]")
    elif shape.type_name == "map":
        for key, item in value.items():
            yield from flaws(item, shape.value, f"{place}.{key}")


def check(http_response: Any, model: botocore.model.OperationModel, **_: Any) -> None:
    """Raises ShapeError unless the model allows this answer to this operation."""
    body = json.loads(http_response.content)
    if http_response.status_code == 200:
        found = list(flaws(body, model.output_shape, model.name))
    else:
        name = body.pop("__type")
        shape = next((shape for shape in model.error_shapes if shape.name == name), None)
        if shape:
            found = list(flaws(body, shape, name))
        else:
            found = [] if name in COMMON_EXCEPTIONS else [f"{model.name} cannot answer {name}: {body}"]
    if found:
        raise ShapeError("; ".join(found[:5]))


def client(endpoint: str, region: str = "us-east-1", **options: Any) -> Any:
    """A client of Step Functions that checks each answer, and repeats no request."""
    config = botocore.config.Config(inject_host_prefix=False, read_timeout=70, retries={"total_max_attempts": 1}, proxies={}, **options)
    with SESSION_LOCK:
        made = SESSION.create_client(
            "stepfunctions", region_name=region, endpoint_url=endpoint, config=config, aws_access_key_id="any", aws_secret_access_key="any"
        )
    made.meta.events.register("after-call", check)
    return made
