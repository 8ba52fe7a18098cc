"""WebSocket: the Autobahn cases of groups 1 to 7 get the same verdicts through the proxy as without it.

The cases come with the package `kosoku`, and the origin is an echo server of the package `websockets`.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import os
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

from harness import HOST, Proxy, free_port, is_listening, run, service, until
from websockets.asyncio.server import ServerConnection, serve
from websockets.exceptions import ConnectionClosed

#: Some verdicts depend on how the bytes fall into reads, also without a proxy. A case differs if no two of this many runs agree.
RUNS_MAX = 5
Verdicts = dict[str, tuple[str, str]]


async def echo(connection: ServerConnection) -> None:
    with contextlib.suppress(ConnectionClosed):
        async for message in connection:
            await connection.send(message)


async def origin(port: int) -> None:
    async with serve(echo, HOST, port, max_size=None, compression=None, ping_interval=None) as server:
        await server.serve_forever()


def verdicts(port: int, cases: list[str]) -> Verdicts:
    """How each case behaved, and how it closed."""
    with tempfile.TemporaryDirectory() as folder:
        command = [Path(sys.executable).with_name("kosoku"), *(f"--include={case}" for case in cases), "-p", "8", "-o", folder, f"{HOST}:{port}"]
        done = subprocess.run(command, capture_output=True, timeout=300, check=False)
        assert Path(folder, "index.json").exists(), done
        (results,) = json.loads(Path(folder, "index.json").read_text()).values()
    return {case: (result["behavior"], result["behaviorClose"]) for case, result in results.items()}


def main(binary: str) -> None:
    logging.getLogger("websockets").disabled = logging.getLogger("websockets.server").disabled = True
    direct, proxied = free_port(), free_port()
    threading.Thread(target=lambda: asyncio.run(origin(direct)), daemon=True).start()
    until("the echo server", lambda: is_listening(direct))
    seen: dict[int, dict[str, set[tuple[str, str]]]] = {direct: {}, proxied: {}}
    cases = [f"{group}.*" for group in range(1, 8)]
    with Proxy(binary, service("echo", proxied, [f"{HOST}:{direct}"])):
        for _ in range(RUNS_MAX):
            for port, found in seen.items():
                for case, verdict in verdicts(port, cases).items():
                    found.setdefault(case, set()).add(verdict)
            if not (cases := [case for case in seen[direct] if not seen[direct][case] & seen[proxied][case]]):
                break
            print(f"once more: {cases}")
    assert sum(("OK", "OK") in found for found in seen[direct].values()) > 200, "the cases do not work without the proxy"

    def agree(case: str) -> None:
        assert case not in cases, f"direct: {seen[direct][case]}, through the proxy: {seen[proxied][case]}"

    run("websocket", {case: lambda case=case: agree(case) for case in seen[direct]})


if __name__ == "__main__":
    main(os.path.abspath(sys.argv[1]))
