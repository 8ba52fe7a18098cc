"""Watches: each change of some keys, once and in order, whichever nodes fail.

`/v1/watch` marks the last change of each revision with that revision. The watch hands on only whole revisions, and asks the next node for
what follows the last one. So a stream that breaks within a revision repeats nothing.
"""

from __future__ import annotations

import collections
import contextlib
import dataclasses
import json
import threading
import time
import urllib.parse
from collections.abc import Generator
from types import TracebackType
from typing import TYPE_CHECKING, Any

from .election import OUTAGE_MAX_S, POLL_INTERVAL_S
from .errors import Compacted, Unreachable, error_of
from .keys import Entry, as_bytes, bytes_of, entry_of
from .node import EVENT_STREAM, EventStream

if TYPE_CHECKING:
    from typing_extensions import Self

    from .client import Client


@dataclasses.dataclass(frozen=True)
class Change:
    """A key was written or deleted."""

    key: bytes
    revision: int
    #: The key after the change; None if it was deleted.
    entry: Entry | None


class Watch:
    """The changes of keys, for a `for` loop. `with` closes the watch at its end.

    Raises `Compacted` if changes that it has not seen are forgotten. Raises `Unreachable` when no node has answered for 10 seconds; the watch
    can be used again after that, and misses nothing.
    """

    def __init__(self, client: Client, key: str | bytes, prefix: bool, after: int | None) -> None:
        self._client = client
        self._path = f"/v1/watch?{'prefix' if prefix else 'key'}={urllib.parse.quote(as_bytes(key))}"
        self._after = after
        self._changes: collections.deque[Change] = collections.deque()
        self._closed = threading.Event()
        self._stream: EventStream
        self._events: Generator[dict[str, str], None, None]
        self._connect()
        self._receive()  # the first event names the revision at which the watch begins

    def close(self) -> None:
        """Ends the watch, and with it a loop over it, also one in another thread."""
        self._closed.set()
        self._stream.interrupt()
        with contextlib.suppress(ValueError):  # another thread is reading, and closes the connection when it wakes
            self._events.close()

    def _connect(self) -> None:
        path = self._path if self._after is None else f"{self._path}&after={self._after}"
        status, answer = self._client.request("GET", path, headers={"accept": EVENT_STREAM})
        if status != 200:
            raise error_of(status, answer)
        self._stream = answer
        self._events = answer.events()
        if self._closed.is_set():
            answer.interrupt()

    def _receive(self) -> None:
        """Reads up to the end of the next revision."""
        changes: list[Change] = []
        for event in self._events:
            data = json.loads(event.get("data", "null"))
            if event.get("event") == "error":
                self._events.close()
                # Unless history is missing, the answer to the next request says whether the watch can go on.
                raise Compacted(data["error"]) if "compacted" in data else Unreachable(data["error"])
            if data:
                changes.append(change_of(data))
            if "id" in event:
                self._after = int(event["id"])
                self._changes.extend(changes)
                return
        raise Unreachable("the stream has ended")

    def _reconnect(self) -> None:
        until = time.monotonic() + OUTAGE_MAX_S
        while not self._closed.wait(POLL_INTERVAL_S):
            try:
                return self._connect()
            except Unreachable:
                if time.monotonic() >= until:
                    raise

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        while not self._closed.is_set():
            if self._changes:
                return self._changes.popleft()
            try:
                self._receive()
            except Unreachable:
                self._reconnect()
        raise StopIteration

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.close()


def change_of(row: dict[str, Any]) -> Change:
    entry = entry_of(row) if row["type"] == "put" else None
    return Change(bytes_of(row, "key"), row["revision"], entry)
