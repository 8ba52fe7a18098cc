#!/usr/bin/env python3
"""One site and many on one port with TLS, next to nginx: the start, memory, CPU for a request, and how soon the change of one site is served.

Each site has its own host and one target. All name the same certificate, which each proxy reads once for each site.
"""

from __future__ import annotations

import argparse
import contextlib
import dataclasses
import json
import pathlib
import re
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator

sys.path[:0] = [str(pathlib.Path(__file__).resolve().parents[2] / folder) for folder in ("bench", "tests")]
from common import ROOT, say, short, table
from proxy.harness import Nginx, Proxy, Server, program
from proxy.layer4 import connect
from rig import HOST, Authority, Cluster, b64, free_port, until, workspace
from run import cpu_seconds

REQUESTS = 100_000
ROUNDS = 5
#: The requests go to the first site, and the changes too.
NAME = "s0.sites.test"


@dataclasses.dataclass
class Setup:
    binary: str
    home: pathlib.Path
    ca: Authority
    origin: str
    count: int
    port: int = dataclasses.field(default_factory=free_port)

    def settings(self, number: int, version: int) -> dict[str, object]:
        files = {"cert": str(self.ca.cert("sites")), "key": str(self.ca.key("sites"))}
        rules = {"response_headers": {"X-Version": str(version if number == 0 else 0)}}
        return {"hosts": f"s{number}.sites.test", "listen": f"{HOST}:{self.port}", "tls": {"certificates": [files]}, "rules": rules}

    def version(self) -> int | None:
        """What the first site serves."""
        with contextlib.suppress(OSError), self.ca.client_context("sites").wrap_socket(connect(self.port), server_hostname=NAME) as client:
            client.sendall(f"GET / HTTP/1.0\r\nHost: {NAME}\r\n\r\n".encode())
            found = re.search(rb"(?i)x-version: (\d+)", client.recv(4096))
            return int(found[1]) if found else None
        return None


#: Yields two functions. The first starts the proxy. The second prepares a version, and returns what puts it into force.
Running = Iterator[tuple[Callable[[], Server], Callable[[int], Callable[[], object]]]]


def reloading(server: Server, text: str) -> Callable[[], object]:
    def reload() -> None:
        server.write(text)
        server.signal(signal.SIGHUP)

    return reload


def with_file(setup: Setup) -> Running:
    def text(version: int) -> str:
        inline = lambda value: re.sub(r'"([\w-]+)":', r"\1 =", json.dumps(value))
        sites = ({**setup.settings(number, version), "targets": [setup.origin]} for number in range(setup.count))
        return "[services]\n" + "".join(f"s{number} = {inline(site)}\n" for number, site in enumerate(sites))

    first, started = text(0), list[Server]()

    def start() -> Server:
        started.append(Proxy(setup.binary, first, "--threads", 1, ports=[]))
        return started[0]

    yield start, lambda version: reloading(started[0], text(version))


def with_cluster(setup: Setup) -> Running:
    cluster = Cluster(setup.binary, setup.home / f"cluster-{setup.count}", 1).up()
    with contextlib.ExitStack() as stack:
        stack.callback(cluster.kill)
        for first in range(0, setup.count, 50):
            keys = {}
            for number in range(first, min(first + 50, setup.count)):
                keys |= {f"s{number}/settings": json.dumps(setup.settings(number, 0)), f"s{number}/targets/{setup.origin}": "{}"}
            cluster[0].call("kv/txn", success=[{"request_put": {"key": b64(f"quorate/services/{key}"), "value": b64(value)}} for key, value in keys.items()])
        flags = ("--threads", 1, "--endpoints", cluster.endpoints, "--state", setup.home / f"state-{setup.count}")
        yield lambda: Proxy(setup.binary, None, *flags), lambda version: lambda: cluster[0].do("PUT /v1/services/s0", setup.settings(0, version))


def with_nginx(setup: Setup) -> Running:
    site = f"listen {HOST}:{setup.port} ssl; ssl_certificate {setup.ca.cert('sites')}; ssl_certificate_key {setup.ca.key('sites')};"
    passing = 'location / { proxy_pass http://origin; proxy_http_version 1.1; proxy_set_header Connection ""; }'
    text = f"keepalive_requests 1000000000; server_names_hash_max_size 65536; upstream origin {{ server {setup.origin}; keepalive 64; }}\n"
    text += "".join(f"server {{ server_name s{number}.sites.test; add_header X-Version 0; {site} {passing} }}\n" for number in range(setup.count))
    started = list[Server]()

    def start() -> Server:
        started.append(Nginx(text))
        return started[0]

    yield start, lambda version: reloading(started[0], re.sub(r"X-Version \d+", f"X-Version {version}", started[0].file.read_text(), count=1))


def seconds_until(setup: Setup, version: int, began: float) -> float:
    until(f"version {version} is served", lambda: setup.version() == version, patience_s=300)
    return time.monotonic() - began


def cpu_us(setup: Setup, server: Server) -> float:
    before = cpu_seconds(server)
    load = [program("h2load"), "--h1", "-c", "32", "-n", str(REQUESTS), f"--connect-to={HOST}:{setup.port}", f"https://{NAME}/"]
    assert f"{REQUESTS} 2xx" in subprocess.run(load, capture_output=True, text=True, check=True).stdout
    return (cpu_seconds(server) - before) / REQUESTS * 1e6


def measure(setup: Setup, running: Running) -> list[str]:
    start, prepare = next(running)
    began = time.monotonic()
    with start() as server:
        start_s = seconds_until(setup, 0, began)
        cost_us = statistics.median(cpu_us(setup, server) for _ in range(3))
        memory_mb, changes_s = server.memory_bytes("Pss") / 1e6, []
        for version in range(1, ROUNDS + 1):
            change, began = prepare(version), time.monotonic()
            change()
            changes_s.append(seconds_until(setup, version, began))
            time.sleep(0.5)
    next(running, None)
    return [short(value) for value in (start_s, memory_mb, cost_us, statistics.median(changes_s), max(changes_s))]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default=str(ROOT / "target/release/quorate"))
    parser.add_argument("--sites", type=int, nargs="+", default=[1, 10_000])
    args = parser.parse_args()
    kinds, rows, port = {"Quorate, file": with_file, "Quorate, cluster": with_cluster, "nginx": with_nginx}, [], free_port()
    with workspace() as home, Nginx(f'keepalive_requests 1000000000; server {{ listen {HOST}:{port}; return 200 "ok"; }}'):
        ca = Authority(home / "ca", "bench")
        ca.issue("sites", hosts="DNS:*.sites.test")
        for count in args.sites:
            for name, kind in kinds.items():
                setup = Setup(args.binary, home, ca, f"{HOST}:{port}", count)
                rows.append([f"{count:,}", name, *measure(setup, kind(setup))])
                print(*rows[-1], sep=" | ", file=sys.stderr, flush=True)
    say(table(["sites", "proxy", "start, s", "memory, MB", "CPU for a request, us", "change, s", "slowest change, s"], rows))


if __name__ == "__main__":
    main()
