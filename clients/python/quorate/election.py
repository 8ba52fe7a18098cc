"""Observes an election: reads the leader, then waits until the leader's key changes."""

from __future__ import annotations

import base64
import contextlib
import dataclasses
import json
import threading
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING

from .errors import Unreachable, error_of, refusal
from .keys import as_base64, path_of

if TYPE_CHECKING:
    from .client import Client

#: etcd's Election service has no status for an election without candidates, only this text.
NO_LEADER = "election: no leader"
#: How long one request waits for a change, in seconds.
WAIT_S = 5
#: How often to ask while nobody leads, or no node answers, in seconds.
POLL_INTERVAL_S = 0.2
#: How long an observer goes on while no node answers, in seconds.
OUTAGE_MAX_S = 10.0


@dataclasses.dataclass(frozen=True)
class Leader:
    """The leader of an election. A candidate is a lock with a `value`."""

    #: What it proclaims, such as its address.
    value: bytes
    #: Grows with each new leader.
    fence: int
    #: The key that exists as long as it leads.
    key: bytes


def read(client: Client, name: str) -> tuple[Leader | None, int]:
    """The leader, and the revision at which it was read."""
    status, answer = client.request("POST", "/v3/election/leader", json.dumps({"name": as_base64(name)}))
    if status == 200:
        kv = answer["kv"]
        leader = Leader(base64.b64decode(kv.get("value", "")), int(kv["create_revision"]), base64.b64decode(kv["key"]))
        return leader, int(answer["header"]["revision"])
    if refusal(answer, status) == NO_LEADER:
        return None, 0
    raise error_of(status, answer)


def observe(client: Client, name: str, stop: threading.Event) -> Iterator[Leader | None]:
    """The present leader and then each change, until `stop` is set."""
    leader, revision = read_patiently(client, name)
    yield leader
    wait_from = time.monotonic()
    while not stop.wait(max(0.0, wait_from - time.monotonic())):
        wait_from = time.monotonic() + POLL_INTERVAL_S
        if leader:
            with contextlib.suppress(Unreachable):  # however the wait ends, the next read says what is true
                client.request("GET", f"{path_of(leader.key)}?after={revision}&wait={WAIT_S}", timeout=2 * WAIT_S)
        before = leader
        leader, revision = read_patiently(client, name)
        if leader != before:
            yield leader


def read_patiently(client: Client, name: str) -> tuple[Leader | None, int]:
    """The same as `read`, across a short outage."""
    until = time.monotonic() + OUTAGE_MAX_S
    while time.monotonic() < until:
        with contextlib.suppress(Unreachable):
            return read(client, name)
        time.sleep(POLL_INTERVAL_S)
    return read(client, name)
