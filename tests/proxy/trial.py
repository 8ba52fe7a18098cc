"""All faults at once against one proxy, while normal traffic is measured before, during and after them.

Normal traffic is sent at a fixed rate, whatever the proxy does. A request is good if it gets 200 within 1 s of the moment at which it was due.

| service | targets | normal traffic | overload |
| --- | --- | --- | --- |
| web | nine, which have capacity to spare | 200 requests a second, half of them over TLS | ten times as many more, over HTTP/2 |
| search | one, which can answer 400 requests a second | 100 requests a second, on the same port | the same, which is far too many |

The proxy cannot tell normal requests from those of the overload; only the senders can. So `web` must keep 90 % of the good requests of its
normal clients. `search` has to refuse most requests, whoever sent them, and must keep 90 % of its answers to all clients together.

The other faults all hit `web`. One target is killed and restarted by turns, one hangs (SIGSTOP), and one flaps between 200 and 503.
bad_clients.py adds slow clients, rapid resets, endless CONTINUATION frames and malformed headers. Two certificates expire: that of the normal
clients is renewed shortly before, one file at a time, and the other one is forgotten.

Clients, targets and the proxy share the cores, so latencies include the time that any of them waited for one.
"""

from __future__ import annotations

import asyncio
import collections
import concurrent.futures
import contextlib
import dataclasses
import itertools
import json
import os
import re
import signal
import ssl
import subprocess
import sys
import threading
import time
from pathlib import Path

from rig import HOST, ROOT, Authority, free_port

from .harness import Nginx, Proxy, Server, fetch, program, service, until

GOOD_WITHIN_S = 1
RECOVERY_S = 2
REQUESTS_ON_A_CONNECTION = 20
DAY_S = 86_400


@dataclasses.dataclass
class Size:
    scale: float
    slow_clients: int
    calm_s: float
    faults_s: float


SMALL, FULL = Size(0.1, 100, 0.5, 3), Size(1, 5000, 5, 24)


@dataclasses.dataclass
class Phase:
    """The normal requests that were due in one span of time. p99 is that of all requests, also of those that failed."""

    good_per_second: float
    good_share: float
    p99_ms: float
    #: How late the load generator itself began a request, at most.
    late_ms: float
    failures: collections.Counter[str]


@dataclasses.dataclass
class Result:
    due: float
    late_s: float
    took_s: float
    #: The status, or what happened instead.
    outcome: str


class Traffic:
    """Normal clients. They open a connection whenever none is free, so a stall does not slow them down."""

    def __init__(self, port: int, path: str, rate: float, tls: ssl.SSLContext | None = None) -> None:
        self.port, self.path, self.rate, self.tls = port, path, rate, tls
        self.idle: list[tuple[asyncio.StreamReader, asyncio.StreamWriter, int]] = []
        self.results: list[Result] = []

    async def send_until(self, stop: threading.Event) -> None:
        began, running = time.monotonic(), set()
        for number in itertools.count():
            due = began + number / self.rate
            await asyncio.sleep(due - time.monotonic())
            if stop.is_set():
                break
            running.add(task := asyncio.create_task(self.measure(due)))
            task.add_done_callback(running.discard)
        await asyncio.gather(*running)
        for _, writer, _ in self.idle:
            writer.transport.abort()

    async def measure(self, due: float) -> None:
        late_s = time.monotonic() - due
        try:
            outcome = await asyncio.wait_for(self.request(), GOOD_WITHIN_S - late_s)
        except asyncio.TimeoutError:
            outcome = "too slow"
        except (OSError, asyncio.IncompleteReadError) as error:
            outcome = type(error).__name__
        self.results.append(Result(due, late_s, time.monotonic() - due, outcome))

    async def request(self) -> str:
        reader, writer, used = self.idle.pop() if self.idle else (*await asyncio.open_connection(HOST, self.port, ssl=self.tls), 0)
        with contextlib.ExitStack() as unless_kept:
            unless_kept.callback(writer.transport.abort)
            writer.write(f"GET {self.path} HTTP/1.1\r\nHost: a\r\n\r\n".encode())
            head = (await reader.readuntil(b"\r\n\r\n")).lower()
            await reader.readexactly(int(re.findall(rb"content-length: (\d+)", head)[0]))
            if used + 1 < REQUESTS_ON_A_CONNECTION and b"connection: close" not in head:
                self.idle.append((reader, writer, used + 1))
                unless_kept.pop_all()
        return head.split()[1].decode()


def phase(traffics: list[Traffic], began: float, ended: float) -> Phase:
    results = [result for traffic in traffics for result in traffic.results if began <= result.due < ended]
    failures = collections.Counter(result.outcome for result in results)
    good, latencies = failures.pop("200", 0), sorted(result.took_s for result in results) or [0]
    late_s = max((result.late_s for result in results), default=0)
    return Phase(good / (ended - began), good / max(1, len(results)), latencies[int(len(latencies) * 0.99)] * 1000, late_s * 1000, failures)


class Trial(contextlib.ExitStack):
    """The proxy with its targets and certificates. `play` leaves the measurements in the attributes."""

    def __init__(self, binary: str, home: Path, size: Size, policy: str) -> None:
        super().__init__()
        self.binary, self.home, self.size, self.policy = binary, home, size, policy
        self.port, self.tls_port = free_port(), free_port()
        self.memory: list[int] = []

    def start(self) -> None:
        (self.home / "large").write_bytes(bytes(8_000_000))
        self.ca = Authority(self.home / "ca", "faults")
        self.issue("main", DAY_S)
        self.issue("forgotten", DAY_S)
        self.issue("renewed", DAY_S)
        self.tls = ssl.create_default_context(cafile=self.ca.cert())

        *ports, search = (free_port() for _ in range(10))
        self.killed_port = ports[0]
        self.killed: Nginx | None = self.target(ports[:1])
        self.callback(lambda: self.killed and self.killed.kill())
        self.hanging = self.enter_context(self.target(ports[1:2]))
        self.enter_context(self.target(ports[2:3], f"if (-f {self.home}/down) {{ return 503; }}"))
        self.enter_context(self.target(ports[3:]))
        self.enter_context(Nginx(f"""
            limit_req_zone $server_port zone=capacity:1m rate={400 * self.size.scale:.0f}r/s;
            server {{ listen {HOST}:{search}; location / {{ limit_req zone=capacity burst=100000; empty_gif; }} }}"""))

        certificates = ", ".join(f'{{ cert = "{self.ca.cert(name)}", key = "{self.ca.key(name)}" }}' for name in ("main", "forgotten"))
        toml = service("web", self.port, [f"{HOST}:{port}" for port in ports], f"""
            policy = "{self.policy}"
            routes = [{{ path = "/search", to = "search" }}]
            health = {{ interval = "500ms", timeout = "500ms", fall = 2 }}
            timeouts = {{ response_head = "2s" }}""")
        toml += service("search", None, [f"{HOST}:{search}"], 'connections_max = 8\nqueue = { wait_max = "250ms" }')
        toml += service("secure", self.tls_port, [], f'routes = [{{ path = "/", to = "web" }}]\ntls = {{ certificates = [{certificates}] }}')
        self.proxy = self.enter_context(Proxy(self.binary, toml))
        until("the first answer", lambda: fetch(self.port).status == 200)

    def target(self, ports: list[int], rule: str = "") -> Nginx:
        return Nginx(f"""server {{
            {" ".join(f"listen {HOST}:{port} backlog=4096;" for port in ports)} {rule}
            location / {{ return 200 ok; }}
            location /large {{ root {self.home}; sendfile on; }}
            location /upload {{ proxy_pass http://{HOST}:{ports[0]}/; }}  # which makes nginx wait for the body
        }}""", connections_max=4096)

    def issue(self, name: str, lasts_s: float) -> None:
        self.ca.issue(name, hosts="DNS:forgotten.test" if name == "forgotten" else "DNS:localhost,IP:127.0.0.1", days=(-1, lasts_s / DAY_S))

    def play(self) -> None:
        size, rate, stop = self.size, 100 * self.size.scale, threading.Event()
        self.web = [Traffic(self.port, "/", rate), Traffic(self.tls_port, "/", rate, self.tls)]
        self.search = [Traffic(self.port, "/search", rate)]
        self.issue("main", 1.2 * size.calm_s + 0.75 * size.faults_s + 1)
        self.issue("forgotten", 1.2 * size.calm_s + 0.25 * size.faults_s + 2)

        async def send() -> None:
            await asyncio.gather(*(traffic.send_until(stop) for traffic in self.web + self.search))

        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            sending = pool.submit(asyncio.run, send())
            try:
                time.sleep(1.2 * size.calm_s)  # with a warm-up
                self.memory_before, self.sockets_before, began = self.proxy.memory_bytes(), self.descriptors(), time.monotonic()
                ended = self.cause_faults(began)
                time.sleep(RECOVERY_S + size.calm_s)
            finally:
                stop.set()
            sending.result()
        self.memory_after = self.proxy.memory_bytes()
        self.spans = [(began - size.calm_s, began), (began, ended), (ended + RECOVERY_S, ended + RECOVERY_S + size.calm_s)]

    def cause_faults(self, began: float) -> float:
        """Returns the moment at which the last fault has ended."""
        size, bad = self.size, Server("counts")
        command = [sys.executable, "-m", "proxy.bad_clients", self.port, self.tls_port, self.ca.cert(), size.slow_clients]
        bad.start(command, [], environment={"PYTHONPATH": str(ROOT / "tests")})
        with bad, self.overload("/", 2000) as web, self.overload("/search", 1000) as search:
            os.killpg(self.hanging.pid, signal.SIGSTOP)
            for step in range(24):
                self.set_targets(is_killed=step % 6 < 4, is_flapping=step % 2 == 0)
                if step in (8, 10):
                    file_of = self.ca.key if step == 8 else self.ca.cert
                    file_of("renewed").replace(file_of("main"))
                time.sleep(max(0, began + size.faults_s * (step + 1) / 24 - time.monotonic()))
                self.memory.append(self.proxy.memory_bytes())
            self.overloads = [answers(web), answers(search)]
            self.counts = until("each bad client to have been at work", lambda: bad.file.exists() and self.whole(json.loads(bad.file.read_text())))
        os.killpg(self.hanging.pid, signal.SIGCONT)
        return time.monotonic()

    def whole(self, counts: dict[str, int]) -> dict[str, int] | None:
        """The counts, if they show that all faults have happened, and that the proxy has cut off a flood of CONTINUATION frames of each kind."""
        slow = sum(count for name, count in counts.items() if re.match("slow.* opened", name))
        least = {"streams reset": 200, "continuation closed": 4, "malformed closed": 22, "handshakes with the expired certificate": 1}
        return counts if slow >= self.size.slow_clients and all(counts.get(name, 0) >= count for name, count in least.items()) else None

    def set_targets(self, *, is_killed: bool, is_flapping: bool) -> None:
        if is_killed and self.killed:
            self.killed.kill()
            self.killed = None
        elif not is_killed and not self.killed:
            self.killed = self.target([self.killed_port])
        if is_flapping:
            (self.home / "down").touch()
        else:
            (self.home / "down").unlink(missing_ok=True)

    def overload(self, path: str, rate: float) -> subprocess.Popen[str]:
        flags = ["-c", "20", "-m", "100", "--rps", str(rate * self.size.scale / 20), "-D", f"{self.size.faults_s:.0f}"]
        return subprocess.Popen([program("h2load"), *flags, f"http://{HOST}:{self.port}{path}"], stdout=subprocess.PIPE, text=True)

    def descriptors(self) -> int:
        return len(os.listdir(f"/proc/{self.proxy.pid}/fd"))

    def report(self) -> None:
        print("\n| normal traffic | phase | good requests a second | good | p99, ms | the sender's longest delay, ms | failures |")
        print("| --- " * 7 + "|")
        for name, traffics in (("web", self.web), ("search", self.search)):
            for title, span in zip(("before", "during", f"from {RECOVERY_S} s after"), self.spans):
                found = phase(traffics, *span)
                figures = f"{found.good_per_second:.1f} | {found.good_share:.1%} | {found.p99_ms:.1f} | {found.late_ms:.1f}"
                print(f"| {name} | {title} | {figures} | {', '.join(f'{what}: {count}' for what, count in found.failures.items())} |")
        for name, (served, refused) in zip(("web", "search"), self.overloads):
            print(f"overload of {name}, a second: {served / self.size.faults_s:.0f} served, {refused / self.size.faults_s:.0f} got 5xx")
        sizes = (self.memory_before, max(self.memory[:12]), max(self.memory[12:]), self.memory_after)
        print("resident MB: {:.1f} before, at most {:.1f} in the first half and {:.1f} in the second, {:.1f} after".format(*(n / 1e6 for n in sizes)))
        print("bad clients:", ", ".join(f"{name} {count:,}" for name, count in sorted(self.counts.items())))


def answers(h2load: subprocess.Popen[str]) -> tuple[int, int]:
    """How many answers were 2xx, and how many 5xx."""
    served, refused = re.findall(r"status codes: (\d+) 2xx.* (\d+) 5xx", h2load.communicate()[0])[0]
    return int(served), int(refused)
