#!/usr/bin/env python3
"""`quorate proxy` next to HAProxy, nginx and Envoy, by turns, with the same origin (nginx) and the same load generator (h2load).

| part | what it measures |
| --- | --- |
| speed | CPU for a request, requests a second, p50 and p99, after a warm-up that opens all connections |
| rules | CPU for a request with typical rules, next to nginx with the same |
| idle | memory with idle HTTP/1.1 connections, each of which has made one request |
| failing | client errors when one of ten targets answers 500 at once, and the others 200 after 10 ms |

The proxy has the last cores to itself, and the origin and the load generator share the others. With as many threads as cores, all share all.
A full run takes about 6 minutes. For tuning: run.py --parts speed --proxies quorate haproxy --protocols h1 --sizes 100 --connections 64
"""

from __future__ import annotations

import argparse
import contextlib
import dataclasses
import functools
import itertools
import os
import pathlib
import re
import resource
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
import proxies
from common import ROOT, percentile, say, short, spread, start, table
from proxies import Setup
from proxy.harness import Nginx, Server, program
from rig import HOST, Authority, free_port, workspace

PROTOCOLS = {"h1": "HTTP/1.1", "h2": "HTTP/2", "h1-tls": "HTTP/1.1, TLS", "h2-tls": "HTTP/2, TLS"}
NAMES = {"quorate": "Quorate", "before": "Quorate before", "haproxy": "HAProxy", "nginx": "nginx", "envoy": "Envoy"}
#: The same algorithms for all proxies, whatever they prefer.
TLS = ["--tls13-ciphers=TLS_AES_128_GCM_SHA256", "--groups=X25519"]
CORES = sorted(os.sched_getaffinity(0))
#: So many of the idle connections make their request at the same time.
OPENED_AT_ONCE = 50


@dataclasses.dataclass
class Measurement:
    cpu_us: float
    per_second: float
    p50_ms: float
    p99_ms: float
    errors: int


class Bench:
    def __init__(self, args: argparse.Namespace, home: pathlib.Path) -> None:
        self.args, self.home = args, home
        self.ca = Authority(home / "ca", "bench")
        self.ca.issue("proxy")
        self.starters: dict[str, Callable[..., Server]] = {
            "quorate": functools.partial(proxies.quorate, args.binary), "haproxy": proxies.haproxy, "nginx": proxies.nginx, "envoy": proxies.envoy,
            "before": functools.partial(proxies.quorate, args.before),
        }
        self.proxy_cores, self.other_cores = CORES[-args.threads:], CORES[:-args.threads] or CORES
        os.sched_setaffinity(0, self.other_cores)

    def proxy(self, name: str, targets: list[str], connections: int, protocol: str = "h1", *options: str, has_rules: bool = False) -> tuple[Server, Setup]:
        setup = Setup(targets, self.args.threads, connections, self.ca, protocol, not self.args.bare, has_rules)
        os.sched_setaffinity(0, self.proxy_cores)
        try:
            return self.starters[name](setup, *options), setup
        finally:
            os.sched_setaffinity(0, self.other_cores)

    @contextlib.contextmanager
    def origin(self) -> Iterator[str]:
        """nginx, which answers /N with N bytes."""
        for size in self.args.sizes:
            (self.home / str(size)).write_bytes(b"x" * size)
        port = free_port()
        with Nginx(f"""
            keepalive_requests 1000000000; keepalive_timeout 600; sendfile on; open_file_cache max=16;
            server {{
                listen {HOST}:{port} backlog=4096; root {self.home};
                location = /100 {{ return 200 "{"x" * 100}"; }}
            }}""", len(self.other_cores), 16_000):
            yield f"{HOST}:{port}"

    def h2load(self, setup: Setup, path: object, *flags: object) -> subprocess.Popen[str]:
        version = ["--h1"] if setup.protocol.startswith("h1") else ["-m", self.args.streams]
        url = f"{'https' if setup.is_tls else 'http'}://{HOST}:{setup.port}{'/api' if setup.has_rules else ''}/{path}"
        words = [program("h2load"), *version, "-c", setup.connections, *TLS, *flags, url]
        return start(list(map(str, words)), text=True)

    def by_turns(self, names: list[str]) -> Iterator[str]:
        """Each round begins with another proxy."""
        for turn in range(self.args.rounds):
            yield from names[turn % len(names):] + names[:turn % len(names)]

    # -- speed ------------------------------------------------------------------------------------------------------------

    def speed(self) -> str:
        summary, details = [], []
        for protocol, size, connections in itertools.product(self.args.protocols, self.args.sizes, self.args.connections):
            case = [PROTOCOLS[protocol], f"{size // 1000} KB" if size >= 1000 else f"{size} B", f"{connections:,}"]
            found = self.compare(self.args.proxies, protocol, size, connections)
            cpu = {name: statistics.median(run.cpu_us for run in runs) for name, runs in found.items()}
            best = min((cpu[name] for name in ("haproxy", "nginx") if name in cpu), default=None)
            summary.append([*case, *map(short, cpu.values()), f"{cpu['quorate'] / best:.2f}" if best and "quorate" in cpu else ""])
            print(*summary[-1], sep=" | ", file=sys.stderr, flush=True)
            for name, runs in found.items():
                cpu_us, per_second, p50, p99, errors = zip(*map(dataclasses.astuple, runs))
                medians = [short(statistics.median(values)) for values in (per_second, p50, p99)]
                details.append([*case, NAMES[name], spread(cpu_us), *medians, sum(errors)])
        heads = ["protocol", "body", "connections"]
        return "\n\n".join([
            f"CPU of the proxy for a request, in us (user and system; the median of {self.args.rounds} runs of {self.args.duration_s} s):",
            table([*heads, *(NAMES[name] for name in self.args.proxies), "Quorate / the better of HAProxy and nginx"], summary),
            table([*heads, "proxy", "CPU, us", "requests a second", "p50, ms", "p99, ms", "errors"], details),
        ])

    def rules(self) -> str:
        rows = []
        for protocol in self.args.protocols:
            found = self.compare(["quorate", "nginx"], protocol, self.args.sizes[0], self.args.connections[0], has_rules=True)
            ours, theirs = ([run.cpu_us for run in runs] for runs in found.values())
            errors = sum(run.errors for runs in found.values() for run in runs)
            rows.append([PROTOCOLS[protocol], spread(ours), spread(theirs), f"{statistics.median(ours) / statistics.median(theirs):.2f}", errors])
        text = f"CPU for a request in us with the rules of `proxies.py`, for {self.args.sizes[0]} B on {self.args.connections[0]} connections:"
        return f"{text}\n\n{table(['protocol', 'Quorate', 'nginx', 'Quorate / nginx', 'errors'], rows)}"

    def compare(self, names: list[str], protocol: str, size: int, connections: int, has_rules: bool = False) -> dict[str, list[Measurement]]:
        found: dict[str, list[Measurement]] = {name: [] for name in names}
        with contextlib.ExitStack() as stack:
            origin, running = stack.enter_context(self.origin()), {}
            for name in found:
                running[name] = self.proxy(name, [origin], connections, protocol, has_rules=has_rules)
                stack.enter_context(running[name][0])
            for name in self.by_turns(names):
                found[name].append(self.measure(*running[name], size))
        return found

    def measure(self, server: Server, setup: Setup, size: int, warm_up_factor: int = 1) -> Measurement:
        """Reads the proxy's CPU time when h2load says that it starts and stops counting. A run that still gathers speed is repeated."""
        log = self.home / "requests"
        log.unlink(missing_ok=True)
        warm_up_ms = (250 + setup.connections * (2 if setup.is_tls else 0.4)) * warm_up_factor
        flags = ["--warm-up-time", f"{warm_up_ms:.0f}ms", "-D", f"{self.args.duration_s * 1000:.0f}ms", "--log-file", log]
        load, marks, output = self.h2load(setup, size, *flags), [], ""
        for line in load.stdout:
            output += line
            if line.startswith("Main benchmark duration is"):
                marks.append((time.time(), cpu_seconds(server)))
        load.wait()
        assert len(marks) == 2, output
        (began, cpu_before), (ended, cpu_after) = marks
        requests = [list(map(int, line.split())) for line in log.read_text().splitlines()]
        latencies = [took_us / 1000 for _, status, took_us in requests if status == 200]
        early = sum(sent_us + took_us < (began + ended) / 2 * 1e6 for sent_us, _, took_us in requests)
        if early <= 0.35 * len(requests) and warm_up_factor < 4:
            print(f"only {early} of {len(requests)} answers came in the first half: again, with a longer warm-up", file=sys.stderr)
            return self.measure(server, setup, size, 2 * warm_up_factor)
        assert latencies, f"no request succeeded:\n{output}\n{server.said()}"
        succeeded, failed = map(int, re.findall(r"(\d+) succeeded, (\d+) failed", output)[0])
        per_second = succeeded / self.args.duration_s
        cpu_us = (cpu_after - cpu_before) / (ended - began) / per_second * 1e6
        return Measurement(cpu_us, per_second, percentile(latencies, 0.5), percentile(latencies, 0.99), failed)

    # -- idle connections -------------------------------------------------------------------------------------------------

    def idle(self) -> str:
        rows, count = [], self.args.idle_connections
        for name in self.args.proxies:
            with self.origin() as origin, contextlib.ExitStack() as stack:
                server, setup = self.proxy(name, [origin], count)
                stack.enter_context(server)
                open_idle(stack, setup.port, 1)
                before = server.memory_bytes("Pss")
                clients = []
                while len(clients) < count:
                    clients += open_idle(stack, setup.port, min(OPENED_AT_ONCE, count - len(clients)))
                time.sleep(2)
                after, resident = server.memory_bytes("Pss"), server.memory_bytes()
                sizes = [short(size / 1e6) for size in (resident, server.memory_bytes("Anonymous"), before, after)]
                rows.append([NAMES[name], *sizes, f"{(after - before) / count:,.0f}", f"{sum(map(is_open, clients)):,}"])
        heads = ["proxy", "resident, MB", "of that not from files, MB", "PSS before, MB", "PSS, MB", "bytes for a connection", "still open"]
        return f"Memory 2 s after {count:,} connections have made one request each, without the kernel's for sockets:\n\n{table(heads, rows)}"

    # -- a target that fails fast -----------------------------------------------------------------------------------------

    def failing(self) -> str:
        kinds = {
            "Quorate, two-choices": ("quorate", "two-choices"),
            "Quorate, least-connections": ("quorate", "least-connections"),
            "HAProxy, leastconn": ("haproxy", "leastconn"),
            "HAProxy, leastconn, check observe layer7": ("haproxy", "leastconn", "check observe layer7 on-error mark-down"),
            "nginx, least_conn": ("nginx", "least_conn;"),
            "Envoy, LEAST_REQUEST": ("envoy", "LEAST_REQUEST"),
        }
        errors: dict[str, list[int]] = {title: [] for title, kind in kinds.items() if kind[0] in self.args.proxies}
        ports = [free_port() for _ in range(10)]
        with Server("none") as targets:
            targets.start([sys.executable, pathlib.Path(__file__).resolve().with_name("targets.py"), *ports], ports)
            for title in self.by_turns(list(errors)):
                server, setup = self.proxy(kinds[title][0], [f"{HOST}:{port}" for port in ports], 64, "h1", *kinds[title][1:])
                with server:
                    output = self.h2load(setup, "", "-n", self.args.requests).communicate()[0]
                errors[title].append(self.args.requests - int(re.findall(r"status codes: (\d+) 2xx", output)[0]))
        anchor = statistics.median(errors.get("HAProxy, leastconn", [0]))
        rows = [
            [title, spread(counts, "{:,.0f}".format), f"{statistics.median(counts) / anchor:.4f}" if anchor else ""] for title, counts in errors.items()
        ]
        text = f"Errors among the first {self.args.requests:,} requests of a new proxy, from 64 clients, when one of ten targets fails fast:"
        return f"{text}\n\n{table(['proxy', 'errors', 'share of the errors of leastconn'], rows)}"


def cpu_seconds(server: Server) -> float:
    """From the processes' CPU clocks (clock_getcpuclockid), since /proc counts only in steps of 10 ms."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in server.pids())


def open_idle(stack: contextlib.ExitStack, port: int, count: int) -> list[socket.socket]:
    clients = [stack.enter_context(socket.create_connection((HOST, port), timeout=30)) for _ in range(count)]
    for client in clients:
        client.sendall(b"GET /100 HTTP/1.1\r\nHost: bench\r\n\r\n")
    for client in clients:
        answer = b""
        while not answer.endswith(b"x" * 100):
            answer += (more := client.recv(4096))
            assert more, f"the connection ended after {answer!r}"
    return clients


def is_open(client: socket.socket) -> bool:
    client.setblocking(False)
    try:
        client.recv(1)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def versions(names: list[str]) -> str:
    found = []
    for name in names:
        if name not in ("quorate", "before"):
            command = [proxies.envoy_program(), "--version"] if name == "envoy" else [program(name), "-v"]
            said = subprocess.check_output(command, stderr=subprocess.STDOUT, text=True)
            found.append(NAMES[name] + " " + re.findall(r"\d+\.\d+\.\d+", said)[0])
    return ", ".join(found)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", nargs="?", type=os.path.abspath, default=str(ROOT / "target/release/quorate"))
    parser.add_argument("--parts", nargs="+", choices=["speed", "rules", "idle", "failing"], default=["speed", "rules", "idle", "failing"])
    parser.add_argument("--proxies", nargs="+", choices=NAMES, default=[name for name in NAMES if name != "before"])
    parser.add_argument("--before", type=os.path.abspath, help="another build of Quorate, which runs as the proxy `before`")
    parser.add_argument("--protocols", nargs="+", choices=PROTOCOLS, default=["h1", "h2", "h1-tls"], help="between clients and the proxy")
    parser.add_argument("--sizes", nargs="+", type=int, default=[100, 100_000], help="of the response's body, in bytes")
    parser.add_argument("--connections", nargs="+", type=int, default=[64, 1000])
    parser.add_argument("--streams", type=int, default=1, help="requests in flight on each HTTP/2 connection")
    parser.add_argument("--threads", type=int, default=max(1, len(CORES) // 2), help="of each proxy; by default, half of the cores")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--duration-s", type=float, default=1.2)
    parser.add_argument("--idle-connections", type=int, default=10_000)
    parser.add_argument("--requests", type=int, default=20_000, help="of each run with the failing target")
    parser.add_argument("--bare", action="store_true", help="the other proxies add no headers, while Quorate still does")
    parser.add_argument("--out", type=pathlib.Path)
    args = parser.parse_args()
    if ("before" in args.proxies) != bool(args.before):
        parser.error("--before BINARY and the name `before` in --proxies belong together")

    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    heading = f"Threads of each proxy: {args.threads}. Next to: {versions(args.proxies) or 'nothing'}."
    with workspace() as home:
        bench = Bench(args, home)
        say("\n\n".join([heading, *(getattr(bench, part)() for part in args.parts)]), args.out)


if __name__ == "__main__":
    main()
