"""A program for each client, through which one scenario runs in all languages.

A driver reads a line of JSON such as `{"call": "key_put", "key": "a", "value": "1"}`, does that with its client, and prints
`{"value": …}` or `{"error": "Lost", "status": …, "message": …}`. It has no logic of its own, and `driver.py` is the shortest list of the calls.
Keys and values are text with one letter for each byte (Latin-1), and the id of a lease is text with its decimal digits.

A worker's activity does what its input says:

| member | the function |
| --- | --- |
| `note` | writes `begun` to this key, and `cancelled` if it learns of a cancellation |
| `sleep_ms` | takes so long, unless it is cancelled |
| `end` | with `refuse` fails as `Declined`, with `crash` by an error of its language, and with `overflow` returns too much |
| `echo` | otherwise returns this, with the operation id |
"""

from __future__ import annotations

import contextlib
import functools
import json
import select
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from rig import PATIENCE_S, ROOT, Process
from rig.programs import beside, typescript_client

HERE = Path(__file__).parent
LANGUAGES = ("python", "typescript", "rust")


class CallError(Exception):
    """The client has answered with an error."""

    def __init__(self, error: str, status: int | None = None, message: str = "") -> None:
        super().__init__(f"{error}: {message}")
        self.error, self.status = error, status


class Driver(Process):
    """A client in its own process. `driver.key_put(key="a", value="1")` is a call."""

    def __init__(self, language: str, binary: str, endpoints: str, log: Path) -> None:
        super().__init__(log)
        environment = {"QUORATE_ENDPOINTS": endpoints, "PYTHONPATH": str(ROOT / "clients/python")}
        self.spawn(*command_of(language, binary), environment=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def __getattr__(self, call: str) -> Any:
        if call.startswith("_"):
            raise AttributeError(call)
        return functools.partial(self.call, call)

    def call(self, call: str, /, **members: object) -> Any:
        self.begin(call, **members)
        return self.finish()

    def begin(self, call: str, /, **members: object) -> None:
        """Sends a call, and does not wait for its answer."""
        self.popen.stdin.write(json.dumps({"call": call, **members}).encode() + b"\n")
        self.popen.stdin.flush()

    def finish(self) -> Any:
        """The value of the call that was begun."""
        is_ready = select.select([self.popen.stdout], [], [], PATIENCE_S)[0]
        line = self.popen.stdout.readline() if is_ready else b""
        assert line, f"the driver does not answer: {self.said()[-2000:]}"
        answer = json.loads(line)
        if "error" in answer:
            raise CallError(**answer)
        return answer["value"]


def command_of(language: str, binary: str) -> list[object]:
    if language == "python":
        return [sys.executable, HERE / "driver.py"]
    if language == "typescript":
        typescript_client()
        return ["node", HERE / "driver.mjs"]
    return [beside(binary, "examples/driver")]


@contextlib.contextmanager
def fails(error: str, status: int | None = None) -> Iterator[None]:
    """Expects a call to end with this error."""
    with pytest.raises(CallError) as caught:
        yield
    assert caught.value.error == error, caught.value
    assert status is None or caught.value.status == status, caught.value
