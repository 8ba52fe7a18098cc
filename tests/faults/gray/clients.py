"""The clients of every node, on one thread beside the fault. They speak etcd's JSON gateway over bare sockets, which costs little CPU.

| client  | does                                                                                             |
|---------|--------------------------------------------------------------------------------------------------|
| caller  | sends puts, gets and renewals at fixed times. None waits for another, and none is repeated       |
| watcher | follows the key of one healthy node's puts                                                       |
| holder  | keeps a lock. It begins at its node, knows all endpoints, and goes to the next one after a failure |
"""

from __future__ import annotations

import asyncio
import base64
import collections
import contextlib
import itertools
import json
import re
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from rig import Node, b64
from rig.pauses import Call

from .site import PREFIX, Site

#: Each node gets these in turn, `RATE` a second.
MIX, RATE = ("put", "get", "renewal"), 30
TIMEOUT_S = 5
#: A lock's lease is shorter than a fault. Its holder renews it, and gives up on an endpoint, after `RENEW_S`.
LOCK_TERM_S, RENEW_S = 5, 1
RETRY_S = 0.05
#: Statuses that no server sends: no connection was made, or the request was sent and got no answer.
NOT_SENT, NO_ANSWER = -1, 0
#: A value begins with the number of its put. Twelve digits fill whole groups of base64, so the rest is encoded once.
NUMBER_DIGITS = 12
#: The revision and the number in an event of a watch, which may arrive in two pieces.
EVENT_START, EVENT_START_BYTES = re.compile(rb'"mod_revision":"(\d+)"[^{}]*?"value":"([A-Za-z0-9+/]{16})'), 100
STREAM_ENDS = (b"HTTP/1.1 4", b"HTTP/1.1 5", b"\r\n0\r\n\r\n", b'"canceled":true', b'"error":')


def http(request: str, body: bytes) -> bytes:
    return f"{request} HTTP/1.1\r\nHost: node\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body


def gateway(path: str, **fields: object) -> bytes:
    return http(f"POST /v3/{path}", json.dumps(fields).encode())


class Endpoint:
    """The connections to one node."""

    def __init__(self, node: Node) -> None:
        self.address = node.host, node.port
        self.idle: list[socket.socket] = []

    async def connect(self) -> socket.socket:
        while self.idle:
            connection = self.idle.pop()
            try:
                connection.recv(1, socket.MSG_PEEK)
            except BlockingIOError:
                return connection
            except OSError:
                pass
            connection.close()  # the node has closed it meanwhile
        connection = socket.socket()
        connection.setblocking(False)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        try:
            await asyncio.get_running_loop().sock_connect(connection, self.address)
        except BaseException:
            connection.close()
            raise
        return connection

    async def ask(self, request: bytes, timeout_s: float = TIMEOUT_S) -> tuple[int, bytes]:
        """The status and the body of the answer."""
        try:
            connection = await asyncio.wait_for(self.connect(), timeout_s)
        except (OSError, asyncio.TimeoutError):
            return NOT_SENT, b""
        try:
            head, body = await asyncio.wait_for(exchange(connection, request), timeout_s)
        except (OSError, asyncio.TimeoutError) as error:
            connection.close()
            return NO_ANSWER, repr(error).encode()
        if b"connection: close" in head:
            connection.close()
        else:
            self.idle.append(connection)
        return int(head.split()[1]), body


async def receive(connection: socket.socket) -> bytes:
    if piece := await asyncio.get_running_loop().sock_recv(connection, 1 << 17):
        return piece
    raise ConnectionResetError("the node has closed the connection")


async def exchange(connection: socket.socket, request: bytes) -> tuple[bytes, bytes]:
    """The head of the answer in lower case, and its body, which may still be in chunks."""
    await asyncio.get_running_loop().sock_sendall(connection, request)
    answer = b""
    while b"\r\n\r\n" not in answer:
        answer += await receive(connection)
    head, _, body = answer.partition(b"\r\n\r\n")
    head = head.lower()
    length = re.search(rb"content-length: *(\d+)", head)
    while len(body) < int(length[1]) if length else not body.endswith(b"\r\n\r\n"):
        body += await receive(connection)
    return head, body


def is_renewed(status: int, body: bytes) -> bool:
    """The answer is a stream, so its status may be 200 before a failure. A lease that has ended has no TTL."""
    return status == 200 and bool(re.search(rb'"TTL":\s*"[1-9]', body))


class Clients:
    def __init__(self, site: Site, value_bytes: int, watched: int) -> None:
        """`watched` is the node whose puts the watchers follow."""
        self.site, self.watched = site, watched
        self.endpoints = [Endpoint(node) for node in site.cluster]
        self.filler = b"v" * (value_bytes - NUMBER_DIGITS)
        self.encoded_filler = base64.b64encode(self.filler)
        #: Our own API says of each failure whether it was done. etcd's has one status for both.
        self.uses_own_api = False
        #: By kind and node.
        self.calls: dict[tuple[str, int], list[Call]] = collections.defaultdict(list)
        #: The kind, the node, the status and the text of each failure, with the time at which it was sent.
        self.failures: list[tuple[float, str, int, int, str]] = []
        #: By number: when each put of the watched key was acknowledged, and for each node when its watcher heard of it.
        self.acknowledged: dict[int, float] = {}
        self.heard: list[dict[int, float]] = [{} for _ in site.cluster]
        #: The nodes at which the holders began that have lost their locks.
        self.lost_locks: set[int] = set()
        #: The most that a request was sent too late. A pause means little if the machine stood still for as long.
        self.lag_s = 0.0
        self.goes_on = True

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor(1) as thread:
            clients = thread.submit(asyncio.run, self.run())
            try:
                while not (self.calls or clients.done()):
                    time.sleep(RETRY_S)
                yield
            finally:
                self.goes_on = False
            clients.result()

    async def run(self) -> None:
        nodes = range(len(self.endpoints))
        lease = self.site.cluster[0].call("lease/grant", TTL=3600)["ID"]
        holders = [asyncio.create_task(self.hold(node, *self.acquire(node))) for node in nodes]
        watchers = [asyncio.create_task(self.watch(node)) for node in nodes]
        began, calls = time.monotonic(), []
        for number, (kind, node) in enumerate(itertools.cycle(itertools.product(MIX, nodes))):
            due = began + number / RATE / len(nodes)
            await asyncio.sleep(due - time.monotonic())
            self.lag_s = max(self.lag_s, time.monotonic() - due)
            if not self.goes_on:
                break
            calls.append(asyncio.create_task(self.call(kind, node, self.request(kind, node, number, lease), number)))
        await asyncio.gather(*calls, *holders)
        for watcher in watchers:
            watcher.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await watcher
        for endpoint in self.endpoints:
            while endpoint.idle:
                endpoint.idle.pop().close()

    def request(self, kind: str, node: int, number: int, lease: str) -> bytes:
        key, start = f"{PREFIX}{node}", b"%0*d" % (NUMBER_DIGITS, number)
        if kind == "get":
            return gateway("kv/range", key=b64(key), keys_only=True)
        if kind == "renewal":
            return gateway("lease/keepalive", ID=lease)
        if self.uses_own_api:
            return http(f"PUT /v1/kv/{key}", start + self.filler)
        return http("POST /v3/kv/put", b'{"key":"%s","value":"%s%s"}' % (b64(key).encode(), base64.b64encode(start), self.encoded_filler))

    async def call(self, kind: str, node: int, request: bytes, number: int) -> None:
        sent = time.monotonic()
        status, body = await self.endpoints[node].ask(request)
        done = is_renewed(status, body) if kind == "renewal" else status == 200
        self.calls[kind, node].append(Call(sent, time.monotonic(), done))
        if not done:
            self.failures.append((sent, kind, node, status, body[:300].decode(errors="replace")))
        elif (kind, node) == ("put", self.watched):
            self.acknowledged[number] = time.monotonic()

    async def watch(self, node: int) -> None:
        """When the node refuses or ends the stream, the watcher asks again from the last revision that it has heard."""
        revision = 0
        while True:
            with contextlib.suppress(OSError), await Endpoint(self.site.cluster[node]).connect() as connection:
                wish = {"key": b64(f"{PREFIX}{self.watched}"), "start_revision": revision}
                await asyncio.get_running_loop().sock_sendall(connection, gateway("watch", create_request=wish))
                text = b""
                while not any(end in text for end in STREAM_ENDS):
                    text = text[-EVENT_START_BYTES:] + await receive(connection)
                    for heard, start in EVENT_START.findall(text):
                        revision = int(heard)
                        self.heard[node].setdefault(int(base64.b64decode(start)), time.monotonic())
            await asyncio.sleep(RETRY_S)

    def watch_calls(self, node: int) -> list[Call]:
        """A node owes its watcher each put from the moment of its acknowledgement."""
        heard = self.heard[node]
        return [Call(min(at, heard.get(number, at)), heard.get(number, at), number in heard) for number, at in self.acknowledged.items()]

    def acquire(self, node: int) -> tuple[Any, str]:
        """The lease and the key of a new lock."""
        client = self.site.cluster[node]
        lease = client.call("lease/grant", TTL=LOCK_TERM_S)["ID"]
        return lease, client.call("lock/lock", name=b64(f"{PREFIX}lock-{node}"), lease=lease)["key"]

    async def hold(self, first: int, lease: str, key: str) -> None:
        """The lock is lost if no renewal succeeds for a term, as etcd's client counts it, or if its key is gone in the end."""
        endpoints = collections.deque(self.endpoints)
        endpoints.rotate(-first)
        renewed = time.monotonic()
        while time.monotonic() < renewed + LOCK_TERM_S:
            if self.goes_on:
                if is_renewed(*await endpoints[0].ask(gateway("lease/keepalive", ID=lease), RENEW_S)):
                    renewed = time.monotonic()
                    await asyncio.sleep(RENEW_S)
                    continue
            else:
                status, body = await endpoints[0].ask(gateway("kv/range", key=key), RENEW_S)
                if status == 200 and b'"kvs"' not in body:
                    break
                if status == 200 or time.monotonic() > renewed + LOCK_TERM_S - RENEW_S:
                    return  # a node that does not answer is a pause, and no proof that the lock is gone
            endpoints.rotate(-1)
            await asyncio.sleep(RETRY_S)
        self.lost_locks.add(first)
