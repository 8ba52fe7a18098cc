"""The clients that misbehave in test_faults.py, which starts this process against its own proxy on loopback.

    python3 -m proxy.bad_clients PORT TLS_PORT CA_FILE SLOW_CLIENTS

Each client connects again when the proxy has closed its connection. Ten times a second, the counts so far are written to `counts` in the
current folder. The floods are paced, because they share the cores with the proxy and with the traffic that is measured.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
import itertools
import json
import socket
import ssl
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path

from rig import HOST

PACE_S = 0.01
TRICKLE_S = 2
HEADERS, RST_STREAM, SETTINGS, CONTINUATION = 1, 3, 4, 9
END_STREAM, END_HEADERS, ACK = 1, 4, 1
CANCEL = (8).to_bytes(4, "big")
#: GET, http, / and the authority `a`, in HPACK.
GET = b"\x82\x86\x84\x01\x01a"
MALFORMED = [
    b"Bad Name: 1", b"Name : 1", b"No-Colon", b": 1", b"Name: a\x00b", b"Name: a\rb", b"Host: second", b"Content-Length: -1",
    b"Content-Length: 1\r\nContent-Length: 2", b"Transfer-Encoding: chunked, nonsense", b"Name: " + b"x" * 200_000,
]
Reader, Writer = asyncio.StreamReader, asyncio.StreamWriter
counts: collections.Counter[str] = collections.Counter()


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + payload


async def trickle(reader: Reader, writer: Writer, start: bytes) -> None:
    writer.write(start)
    while not reader.at_eof():
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(reader.read(), TRICKLE_S)
        writer.write(b"x")


async def slow_head(reader: Reader, writer: Writer) -> None:
    await trickle(reader, writer, b"GET / HTTP/1.1\r\nHost: a\r\nName: ")


async def slow_body(reader: Reader, writer: Writer) -> None:
    await trickle(reader, writer, b"POST /upload HTTP/1.1\r\nHost: a\r\nContent-Length: 100000\r\n\r\n")


async def slow_reader(reader: Reader, writer: Writer) -> None:
    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
    writer.write(b"GET /large HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
    while await reader.read(1000):
        await asyncio.sleep(TRICKLE_S)


async def flood(reader: Reader, writer: Writer, start: bytes, name: str, frames_of: Callable[[int], bytes]) -> None:
    """Sends batches of 100 over HTTP/2, until the proxy closes the connection."""
    writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0))
    await reader.read(9)
    writer.write(frame(SETTINGS, ACK, 0) + start)
    for first in itertools.count(1, 200):
        writer.write(b"".join(map(frames_of, range(first, first + 200, 2))))
        counts[name] += 100
        await writer.drain()
        await asyncio.sleep(PACE_S)
        with contextlib.suppress(asyncio.TimeoutError):
            if not await asyncio.wait_for(reader.read(65536), 0.001):
                return


async def rapid_reset(reader: Reader, writer: Writer) -> None:
    def request_and_reset(stream: int) -> bytes:
        return frame(HEADERS, END_STREAM | END_HEADERS, stream, GET) + frame(RST_STREAM, 0, stream, CANCEL)

    await flood(reader, writer, b"", "streams reset", request_and_reset)


async def continuation(reader: Reader, writer: Writer) -> None:
    """Connections alternate between empty frames and frames with a header."""
    more = frame(CONTINUATION, 0, 1, b"\x00\x01n\x64" + b"v" * 100 if counts["continuation closed"] % 2 else b"")
    await flood(reader, writer, frame(HEADERS, END_STREAM, 1, GET), "CONTINUATION frames", lambda _: more)


async def malformed(reader: Reader, writer: Writer) -> None:
    counts["malformed requests"] += 1
    writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n" + MALFORMED[counts["malformed requests"] % len(MALFORMED)] + b"\r\n\r\n")
    counts["malformed requests served"] += (await reader.readline()).startswith(b"HTTP/1.1 2")


async def keep_doing(port: int, behaviour: Callable[[Reader, Writer], Awaitable[None]], delay_s: float = 0) -> None:
    await asyncio.sleep(delay_s)
    name = behaviour.__name__
    while True:
        with contextlib.suppress(OSError):
            reader, writer = await asyncio.open_connection(HOST, port)
            counts[f"{name} opened"] += 1
            try:
                await behaviour(reader, writer)
            finally:
                counts[f"{name} closed"] += 1
                writer.transport.abort()
        await asyncio.sleep(PACE_S)


async def ask_for_the_forgotten_name(port: int, ca_file: str) -> None:
    context = ssl.create_default_context(cafile=ca_file)
    while True:
        try:
            (await asyncio.open_connection(HOST, port, ssl=context, server_hostname="forgotten.test"))[1].transport.abort()
        except OSError as error:
            counts["handshakes with the expired certificate"] += isinstance(error, ssl.SSLCertVerificationError)
        await asyncio.sleep(5 * PACE_S)


async def publish_counts() -> None:
    while True:
        Path("next").write_text(json.dumps(counts))
        Path("next").replace("counts")
        await asyncio.sleep(0.1)


async def main(port: int, tls_port: int, ca_file: str, slow_clients: int) -> None:
    kinds = [slow_reader] + [slow_body] * 4 + [slow_head] * 45
    slow = [keep_doing(port, kinds[number % len(kinds)], number / 2500) for number in range(slow_clients)]
    floods = [keep_doing(port, behaviour) for behaviour in (rapid_reset, continuation, malformed) * 2]
    await asyncio.gather(publish_counts(), ask_for_the_forgotten_name(tls_port, ca_file), *floods, *slow)


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3], int(sys.argv[4])))
