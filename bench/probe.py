"""Sends puts at fixed times through etcd's JSON gateway, and records how long each took.

`quorate bench` tells how long its puts took, but not when. Here each is kept, so that a pause can be seen. No put waits for another: it
is sent when it is due, by a connection that is idle or new.
"""

import asyncio
import base64
import collections
import gc
import json
import time

from rig.pauses import longest_pause

VALUE_BYTES = 256
KEYS = 2000
PATIENCE_S = 10

# When a put was sent and answered, in seconds of the monotonic clock; its endpoint; and whether it succeeded.
Put = collections.namedtuple("Put", "sent answered endpoint done")


async def ask(connection: tuple[asyncio.StreamReader, asyncio.StreamWriter], request: bytes) -> bool:
    """Whether one request was answered with success. The connection can be used again."""
    reader, writer = connection
    writer.write(request)
    head = (await reader.readuntil(b"\r\n\r\n")).lower()
    if b"transfer-encoding: chunked" in head:
        await reader.readuntil(b"0\r\n\r\n")
    else:
        await reader.readexactly(int(head.split(b"content-length:")[1].split(b"\r\n")[0]))
    return head.split()[1] == b"200"


def request(endpoint: str, prefix: str, number: int) -> bytes:
    key, value = f"{prefix}{number % KEYS:016}".encode(), b"v" * VALUE_BYTES
    body = json.dumps({"key": base64.b64encode(key).decode(), "value": base64.b64encode(value).decode()})
    head = f"POST /v3/kv/put HTTP/1.1\r\nHost: {endpoint}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n"
    return (head + body).encode()


async def put(endpoint: str, idle: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]], asked: bytes) -> Put:
    """One put, by an idle connection if there is one."""
    sent, done, connection = time.monotonic(), False, None
    try:
        async with asyncio.timeout(PATIENCE_S):
            connection = idle.pop() if idle else await asyncio.open_connection(*endpoint.split(":"))
            done = await ask(connection, asked)
        idle.append(connection)
    except (OSError, EOFError, TimeoutError, LookupError, ValueError):
        if connection:
            connection[1].close()
    return Put(sent, time.monotonic(), endpoint, done)


async def probe(endpoints: list[str], prefix: str, rate: float, seconds: float) -> list[Put]:
    """All puts, in the order in which they were sent; they go to the endpoints by turns."""
    idle = {endpoint: [] for endpoint in endpoints}
    requests = [(endpoint, request(endpoint, prefix, number)) for number in range(KEYS) for endpoint in endpoints]
    gc.disable()  # pauses of the garbage collector would be blamed on the servers
    try:
        began, puts = time.monotonic(), []
        for number in range(round(rate * seconds)):
            await asyncio.sleep(began + number / rate - time.monotonic())
            endpoint, asked = requests[number % len(requests)]
            puts.append(asyncio.create_task(put(endpoint, idle[endpoint], asked)))
        done = await asyncio.gather(*puts)
    finally:
        gc.enable()
        for connections in idle.values():
            for _, writer in connections:
                writer.close()
    return done


def longest_gap(puts: list[Put], begins: float, ends: float) -> float:
    """The longest time in which one of the endpoints owed an answer and gave none, within a span of time."""
    each = ([put for put in puts if put.endpoint == endpoint] for endpoint in {put.endpoint for put in puts})
    return max((longest_pause(owed, begins, ends).seconds for owed in each), default=0)
