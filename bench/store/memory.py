"""Whether a node with 2 GiB of memory survives clients that ask for far more, and answers all of them. Needs root.

Slow readers take 1 MB, stand still until all have begun and some puts are done, and then read on. A client of gRPC and one of JSON take
turns. The node is in a memory control group: it is killed when it wants more.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import pathlib
import socket
import struct
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence

from common import table
from rig import UNREACHABLE, Dev, Node, b64, until

VALUE_BYTES = 1_000_000
PAUSE_S = 3
WINDOW = 2**31 - 1


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--memory-gib", type=float, default=2)
    parser.add_argument("--megabytes", type=int, default=500, help="what each range finds")
    parser.add_argument("--ranges", type=int, nargs="*", default=[4], help="how many read at once")
    parser.add_argument("--slow-megabytes", type=int, default=100, help="what each slow reader asks for")
    parser.add_argument("--readers", type=int, nargs="*", default=[20, 200], help="how many read slowly at once")
    parser.add_argument("--json", action=argparse.BooleanOptionalAction, default=True, help="whether every second one asks for JSON")


def run(args: argparse.Namespace) -> Iterator[str]:
    forms, rows = (Grpc, Json) if args.json else (Grpc,), []
    with tempfile.TemporaryDirectory(prefix="bench-", dir=args.dir) as folder:
        limited = LimitedNode(os.path.abspath(args.binary), folder, int(args.memory_gib * 2**30))
        try:
            for number in range(max(args.megabytes, args.slow_megabytes)):
                limited.node.call("kv/put", key=b64(f"k/{number:06}"), value=b64(os.urandom(VALUE_BYTES)))
            limited.peak_mib()
            for count in args.ranges:
                rows.append([f"{count} ranges of {args.megabytes} MB", *load(limited, count, args.megabytes, forms, is_slow=False)])
            for count in args.readers:
                rows.append([f"{count} slow readers of {args.slow_megabytes} MB", *load(limited, count, args.slow_megabytes, forms, is_slow=True)])
        finally:
            limited.stop()
    yield table(["load", "served", "refused", "deaths", "peak MiB", "longest put ms", "s"], rows)


def load(limited: LimitedNode, clients: int, megabytes: int, forms: Sequence[type[Grpc | Json]], *, is_slow: bool) -> list[object]:
    """Lets `clients` clients read `megabytes` each at once, and returns the figures of a row."""
    end = f"k/{megabytes:06}".encode()
    served, refused, begun = [], [], threading.Barrier(clients + 1)
    go_on, began, deaths = threading.Event(), time.time(), limited.deaths()

    def client(number: int) -> None:
        has_begun = False
        try:
            reader = forms[number % len(forms)](limited.node, b"k/", end)
            if is_slow:
                reader.read(1 << 20)
            has_begun = True
            begun.wait()
            if is_slow:
                go_on.wait()
            served.append(reader.read(1 << 62))
        except UNREACHABLE as error:
            refused.append(f"{type(error).__name__}: {error}")
            if not has_begun:
                begun.wait()

    threads = [threading.Thread(target=client, args=(number,), daemon=True) for number in range(clients)]
    for thread in threads:
        thread.start()
    begun.wait()
    longest = 0.0
    for number in range(PAUSE_S * 10):
        asked = time.time()
        limited.node.request("POST /v3/kv/put", {"key": b64("other"), "value": b64(str(number))}, timeout=60)
        longest = max(longest, time.time() - asked)
        time.sleep(0.1)
    go_on.set()
    for thread in threads:
        thread.join()
    whole = sum(size >= megabytes * VALUE_BYTES for size in served if size)
    row = [whole, len(refused), limited.deaths() - deaths, f"{limited.peak_mib():,}", f"{longest * 1000:.0f}", f"{time.time() - began:.0f}"]
    for why in sorted(set(refused))[:3]:
        print(f"  {why}", file=sys.stderr)
    until("the node serves", limited.node.serves)  # `dev` starts a node again that has died
    return row


class LimitedNode:
    """A node that the kernel kills when it uses too much memory."""

    def __init__(self, binary: str, folder: str, bytes_max: int) -> None:
        v1 = pathlib.Path("/sys/fs/cgroup/memory")
        root, limit, peak = (
            (v1, "memory.limit_in_bytes", "memory.max_usage_in_bytes")
            if v1.is_dir()
            else (pathlib.Path("/sys/fs/cgroup"), "memory.max", "memory.peak")
        )
        self.group, self.peak = root / f"quorate-memory-{os.getpid()}", peak
        self.group.mkdir()
        (self.group / limit).write_text(str(bytes_max))
        self.dev = Dev(binary, folder, 1)
        self.node = self.dev[0]
        self.dev.prefix = ["sh", "-c", f'echo $$ > {self.group}/cgroup.procs; exec "$0" "$@"']
        self.dev.up()

    def deaths(self) -> int:
        return self.dev.process.said().count(" died with ")

    def peak_mib(self) -> int:
        used = int((self.group / self.peak).read_text()) >> 20
        with contextlib.suppress(OSError):
            (self.group / self.peak).write_text("0")
        return used

    def stop(self) -> None:
        self.dev.kill()
        time.sleep(0.5)
        with contextlib.suppress(OSError):
            self.group.rmdir()


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return struct.pack(">I", len(payload))[1:] + bytes([kind, flags]) + struct.pack(">I", stream) + payload


class Grpc:
    """A gRPC range request, with as little of HTTP/2 as it needs."""

    def __init__(self, node: Node, begin: bytes, end: bytes) -> None:
        key = b"\x0a" + bytes([len(begin)]) + begin + b"\x12" + bytes([len(end)]) + end

        def text(value: bytes) -> bytes:
            return bytes([len(value)]) + value

        head = b"\x83\x86\x04" + text(b"/etcdserverpb.KV/Range") + b"\x01" + text(b"a")
        head += b"\x00" + text(b"content-type") + text(b"application/grpc") + b"\x00" + text(b"te") + text(b"trailers")
        self.socket = socket.create_connection((node.host, node.port), timeout=300)
        self.socket.sendall(
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
            + frame(4, 0, 0, struct.pack(">HI", 4, WINDOW))
            + frame(8, 0, 0, struct.pack(">I", WINDOW - 65_535))
            + frame(1, 4, 1, head)
            + frame(0, 1, 1, b"\0" + struct.pack(">I", len(key)) + key)
        )
        self.file, self.taken = self.socket.makefile("rb"), 0

    def read(self, count: int) -> int | None:
        """Reads until `count` bytes of the answer have arrived. Returns the answer's length if it ended before that."""
        while self.taken < count:
            head = self.file.read(9)
            if len(head) < 9:
                raise ConnectionError("the connection ended")
            length, kind, flags = int.from_bytes(head[:3], "big"), head[3], head[4]
            payload = self.file.read(length)
            if kind == 0:
                self.taken += length
            if kind == 6 and not flags & 1:
                self.socket.sendall(frame(6, 1, 0, payload))  # answer a ping
            if kind == 3 or kind == 7:
                raise ConnectionError(f"refused with code {int.from_bytes(payload[-4 if kind == 3 else 4:][:4], 'big')}")
            if kind == 1 and flags & 1:
                if not self.taken:
                    raise ConnectionError("refused")
                return self.taken
        return None


class Json:
    """A range request over the JSON gateway."""

    def __init__(self, node: Node, begin: bytes, end: bytes) -> None:
        self.connection, self.taken = node.connect(300), 0
        self.connection.request("POST", "/v3/kv/range", json.dumps({"key": b64(begin), "range_end": b64(end)}))
        self.answer = None

    def read(self, count: int) -> int | None:
        self.answer = self.answer or self.connection.getresponse()
        if self.answer.status != 200:
            raise ConnectionError(f"refused with {self.answer.status}")
        while self.taken < count:
            part = self.answer.read(min(1 << 16, count - self.taken))
            if not part:
                return self.taken
            self.taken += len(part)
        return None
