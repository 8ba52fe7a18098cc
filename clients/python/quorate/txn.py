"""Transactions: conditions and operations at one revision. They use etcd's JSON API, which takes any bytes and leases."""

from __future__ import annotations

import base64
import dataclasses
import json
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Literal, Union

from .keys import Entry, as_base64, as_bytes, call

if TYPE_CHECKING:
    from .client import Client

#: The target and the field of a comparison in etcd's API, by the field of `Entry` that is compared.
TARGETS = {
    "value": ("VALUE", "value"),
    "revision": ("MOD", "mod_revision"),
    "created": ("CREATE", "create_revision"),
    "version": ("VERSION", "version"),
    "lease": ("LEASE", "lease"),
}
RESULTS = {"=": "EQUAL", "!=": "NOT_EQUAL", "<": "LESS", ">": "GREATER"}


@dataclasses.dataclass(frozen=True)
class Compare:
    """A condition on a field of a key's `Entry`. If the key does not exist, its numbers are 0, and no condition on its value holds."""

    key: str | bytes
    field: Literal["value", "revision", "created", "version", "lease"]
    operator: Literal["=", "!=", "<", ">"]
    operand: str | bytes | int


@dataclasses.dataclass(frozen=True)
class Get:
    """Reads a key, or all keys that begin with it. Its answer is a list of `Entry`."""

    key: str | bytes
    prefix: bool = False


@dataclasses.dataclass(frozen=True)
class Put:
    """Writes a key, which ends with the lease if one is given. Its answer is None."""

    key: str | bytes
    value: str | bytes
    lease: int | None = None


@dataclasses.dataclass(frozen=True)
class Delete:
    """Deletes a key, or all keys that begin with it. Its answer is how many there were."""

    key: str | bytes
    prefix: bool = False


Operation = Union[Get, Put, Delete]


@dataclasses.dataclass(frozen=True)
class Outcome:
    """What a transaction did."""

    #: Whether all conditions held.
    succeeded: bool
    revision: int
    #: An answer for each operation that was done.
    answers: list[Any]


def commit(client: Client, when: Iterable[Compare], then: Iterable[Operation], otherwise: Iterable[Operation]) -> Outcome:
    """Sends a transaction."""
    request = {
        "compare": [comparison(condition) for condition in when],
        "success": [request_of(operation) for operation in then],
        "failure": [request_of(operation) for operation in otherwise],
    }
    done = call(client, "POST", "/v3/kv/txn", json.dumps(request))
    answers = [answer_of(response) for response in done.get("responses", [])]
    return Outcome(done.get("succeeded", False), int(done["header"].get("revision", 0)), answers)


def delete(client: Client, keys: Delete) -> int:
    """Deletes keys outside a transaction, and returns how many there were."""
    done = call(client, "POST", "/v3/kv/deleterange", json.dumps(span(keys)))
    return int(done.get("deleted", 0))


def comparison(condition: Compare) -> dict[str, Any]:
    if condition.field not in TARGETS or condition.operator not in RESULTS:
        raise ValueError(f"a condition compares one of {', '.join(TARGETS)} by one of {' '.join(RESULTS)}")
    operand = condition.operand
    if isinstance(operand, int) == (condition.field == "value"):
        raise TypeError("a value is compared with str or bytes, and the other fields with int")
    target, field = TARGETS[condition.field]
    written = operand if isinstance(operand, int) else as_base64(operand)
    return {"key": as_base64(condition.key), "target": target, "result": RESULTS[condition.operator], field: written}


def request_of(operation: Operation) -> dict[str, Any]:
    if isinstance(operation, Put):
        return {"request_put": {"key": as_base64(operation.key), "value": as_base64(operation.value), "lease": operation.lease or 0}}
    if isinstance(operation, Get):
        return {"request_range": span(operation)}
    if isinstance(operation, Delete):
        return {"request_delete_range": span(operation)}
    raise TypeError(f"an operation is a Get, a Put or a Delete, not {type(operation).__name__}")


def span(operation: Get | Delete) -> dict[str, str]:
    key = as_bytes(operation.key)
    if not key:
        raise ValueError("a key or a prefix cannot be empty")
    if not operation.prefix:
        return {"key": as_base64(key)}
    # The first key after all that have the prefix. If there is none, a zero byte stands for the end of all keys.
    stem = key.rstrip(b"\xff")
    end = stem[:-1] + bytes([stem[-1] + 1]) if stem else b"\0"
    return {"key": as_base64(key), "range_end": as_base64(end)}


def answer_of(response: dict[str, Any]) -> list[Entry] | int | None:
    if "response_range" in response:
        return [entry_of(kv) for kv in response["response_range"].get("kvs", [])]
    if "response_delete_range" in response:
        return int(response["response_delete_range"].get("deleted", 0))
    return None


def entry_of(kv: dict[str, str]) -> Entry:
    """A key as etcd's API writes it, without the fields that are zero or empty."""
    return Entry(
        key=base64.b64decode(kv["key"]),
        value=base64.b64decode(kv.get("value", "")),
        revision=int(kv.get("mod_revision", 0)),
        created=int(kv.get("create_revision", 0)),
        version=int(kv.get("version", 0)),
        lease=int(kv.get("lease", 0)) or None,
    )
