"""WebSocket: the Autobahn cases of groups 1 to 7 get the same verdicts through the proxy as without it.

The cases come with the package `kosoku`, and the origin is an echo server of the package `websockets`.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import threading

import pytest
from proxy.harness import Proxy, service, until
from rig import HOST, attempt, free_port, is_listening, new_folder
from websockets.asyncio.server import ServerConnection, serve
from websockets.exceptions import ConnectionClosed

#: Some verdicts depend on how the bytes fall into reads, also without a proxy. A case differs if no two of this many runs agree.
RUNS_MAX = 5
#: How many cases each section has.
SECTIONS = {
    "1.1": 8, "1.2": 8, "2": 11, "3": 7, "4.1": 5, "4.2": 5, "5": 20, "6.1": 3, "6.2": 4, "6.3": 2, "6.4": 4, "6.5": 5, "6.6": 11, "6.7": 4,
    "6.8": 2, "6.9": 4, "6.10": 3, "6.11": 5, "6.12": 8, "6.13": 5, "6.14": 10, "6.15": 1, "6.16": 3, "6.17": 5, "6.18": 5, "6.19": 5,
    "6.20": 7, "6.21": 8, "6.22": 34, "6.23": 7, "7.1": 6, "7.3": 6, "7.5": 1, "7.7": 13, "7.9": 9, "7.13": 2,
}
CASES = [f"{section}.{number}" for section, count in SECTIONS.items() for number in range(1, count + 1)]
#: How a case behaved, and how it closed.
Verdict = tuple[str, str]


async def echo(connection: ServerConnection) -> None:
    with contextlib.suppress(ConnectionClosed):
        async for message in connection:
            await connection.send(message)


@pytest.fixture(scope="module")
def origin(module_folder):
    """The port of the echo server."""
    port, is_over = free_port(), threading.Event()

    async def run() -> None:
        async with serve(echo, HOST, port, max_size=None, compression=None, ping_interval=None):
            await asyncio.to_thread(is_over.wait)

    logging.getLogger("websockets").disabled = logging.getLogger("websockets.server").disabled = True
    thread = threading.Thread(target=lambda: asyncio.run(run()), daemon=True)
    thread.start()
    until("the echo server listens", lambda: is_listening(port))
    yield port
    is_over.set()
    thread.join()


def play(port: int, cases: list[str]) -> dict[str, Verdict]:
    folder = new_folder("report")
    done = attempt("kosoku", *(f"--include={case}" for case in cases), "-p", 8, "-o", folder, f"{HOST}:{port}", timeout=300)
    assert (folder / "index.json").exists(), done
    (results,) = json.loads((folder / "index.json").read_text()).values()
    return {case: (result["behavior"], result["behaviorClose"]) for case, result in results.items()}


@pytest.fixture(scope="module")
def verdicts(binary, origin):
    """For each case, its verdicts without the proxy and those through it, one for each run."""
    port, direct, proxied = free_port(), {}, {}
    cases = [f"{group}.*" for group in range(1, 8)]
    with Proxy(binary, service("echo", port, [f"{HOST}:{origin}"])):
        for _ in range(RUNS_MAX):
            for at, found in ((origin, direct), (port, proxied)):
                for case, verdict in play(at, cases).items():
                    found.setdefault(case, []).append(verdict)
            cases = [case for case in direct if set(direct[case]).isdisjoint(proxied[case])]
            if not cases:
                break
    return {case: (direct[case], proxied[case]) for case in direct}


def test_all_cases_are_played_and_most_pass_without_the_proxy(verdicts):
    assert set(verdicts) == set(CASES)
    assert sum(("OK", "OK") in direct for direct, _ in verdicts.values()) > 200


@pytest.mark.parametrize("case", CASES)
def test_the_proxy_does_not_change_the_verdict(verdicts, case, record_property):
    direct, proxied = verdicts[case]
    if len(direct) > 1:
        record_property("retried", f"without the proxy {direct}, through it {proxied}")
    assert set(direct) & set(proxied)
