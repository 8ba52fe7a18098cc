"""Plays each file in scenarios/ with varnishtest, whose scripted clients and servers say and expect exact bytes and frames.

Each scenario gets a proxy of its own, with one thread, and these macros:

| macro | what it is |
| --- | --- |
| `${serve} 'TOML'` | a command that starts the proxy, or reconfigures it; the text continues `[services.web]` |
| `${await} 'REGEX'` | a command that waits until the proxy's /report matches |
| `${signal} TERM` | a command that sends the proxy a signal |
| `${web}`, `${other}` | the address of the service `web`, and a free one for another service |
| `${a}`, `${b}`, `${c}` | targets that answer any number of requests with their name and a newline |
| `${closed}` | an address that refuses connections |
| `${pong}` | the answer to the PING with which the proxy tests a new HTTP/2 connection to a target |
| `${get} URL...` | curl; `/[1-9]` in a URL makes nine requests on one connection |

HTTP/2 scenarios begin without waiting for the acknowledgement of their SETTINGS, since a WINDOW_UPDATE may come before it.
"""

from __future__ import annotations

import contextlib
import re
import signal
import subprocess
from pathlib import Path

import pytest
from rig import HOST, free_port

from .harness import Origin, Proxy, Request, Response, fetch, program, until

CURL = "curl --silent --show-error --noproxy '*'"
#: A PING frame with ACK, and the payload that the h2 crate uses.
PONG = "0000080601000000003b7cdb7a0b8716b4"


class Scenario(contextlib.ExitStack):
    """Carries out the commands of one scenario, which reach it over HTTP."""

    def __init__(self, binary: str) -> None:
        super().__init__()
        self.binary, self.web, self.admin = binary, f"{HOST}:{free_port()}", free_port()
        self.proxy: Proxy | None = None

    def play(self, file: Path) -> None:
        control = self.enter_context(Origin(answer=self.on_command))
        macros = {name: f"{CURL} --fail-with-body http://{control.address}/{name} --data-raw" for name in ("serve", "await", "signal")}
        macros.update(web=self.web, other=f"{HOST}:{free_port()}", closed=f"{HOST}:{free_port()}", get=CURL, pong=PONG)
        for name in set(re.findall(r"\$\{([abc])\}", file.read_text())):
            macros[name] = self.enter_context(Origin(name + "\n")).address
        command = [program("varnishtest"), "-t", "60", "-b", "8M", *(f"-D{name}={value}" for name, value in macros.items()), file]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace", check=False)
        lines = [line[:200] for line in done.stdout.splitlines() if not line.startswith("**** dT")]
        failure = next((number for number, line in enumerate(lines) if line.startswith("----")), len(lines))
        assert done.returncode == 0 and " passed " in done.stdout, "\n".join(["", *lines[max(0, failure - 20):failure + 1]])

    def on_command(self, request: Request) -> Response:
        text = request.body.decode()
        try:
            if request.path == "/serve":
                self.serve(f'[proxy]\nthreads = 1\nadmin = "{HOST}:{self.admin}"\n[services.web]\nlisten = "{self.web}"\n{text}\n')
            elif request.path == "/await":
                until(f"{text} in the report", lambda: re.search(text, fetch(self.admin, "/report").body.decode()))
            else:
                self.proxy.signal(signal.Signals["SIG" + text])
        except (AssertionError, OSError) as error:
            return Response(500, str(error).encode())
        return Response()

    def serve(self, toml: str) -> None:
        if self.proxy:
            self.proxy.reconfigure(toml)
        else:
            self.proxy = self.enter_context(Proxy(self.binary, toml))


@pytest.mark.parametrize("file", sorted(Path(__file__).with_name("scenarios").glob("*.vtc")), ids=lambda file: file.stem)
def test_scenario(binary, file):
    with Scenario(binary) as scenario:
        scenario.play(file)
