"""targets.py PORT...: HTTP servers for requests without bodies. The first answers 500 at once, the others 200 after 10 ms."""

from __future__ import annotations

import asyncio
import sys

WORK_S = 0.01


class Failing(asyncio.Protocol):
    def connection_made(self, transport: asyncio.Transport) -> None:
        self.transport, self.received = transport, b""

    def data_received(self, data: bytes) -> None:
        *heads, self.received = (self.received + data).split(b"\r\n\r\n")
        for _ in heads:
            self.answer()

    def answer(self) -> None:
        self.transport.write(b"HTTP/1.1 500 Internal Server Error\r\nContent-Length: 0\r\n\r\n")


class Working(Failing):
    def answer(self) -> None:
        asyncio.get_running_loop().call_later(WORK_S, self.transport.write, b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")


async def serve(ports: list[int]) -> None:
    for port in ports:
        await asyncio.get_running_loop().create_server(Failing if port == ports[0] else Working, "127.0.0.1", port)
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(serve([int(port) for port in sys.argv[1:]]))
