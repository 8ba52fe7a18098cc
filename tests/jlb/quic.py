"""A QUIC server whose connection ids name its host, and a client that can move. Both use aioquic.

    python3 -m jlb.quic HOST_NUMBER CERTIFICATE KEY
"""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import ssl
import sys
import time
import types

from aioquic.buffer import Buffer
from aioquic.quic import connection as aioquic_connection
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection
from aioquic.quic.events import StreamDataReceived
from aioquic.quic.packet import pull_quic_header

from .network import FAMILIES, Lab, in_background

PORT, ID_BYTES, PATIENCE_S = 443, 11, 20
#: The hosts of the service on this port tell JLB nothing about their connection ids.
PLAIN_PORT = 444


class Server:
    """Answers each stream with the number of its host, and an echo."""

    #: The one that runs in this process.
    number = 0

    def __init__(self, own: socket.socket, certificate: str, key: str) -> None:
        self.socket, self.connections = own, dict[bytes, QuicConnection]()
        self.configuration = QuicConfiguration(is_client=False, alpn_protocols=["echo"], connection_id_length=ID_BYTES)
        self.configuration.load_cert_chain(certificate, key)

    @classmethod
    def random_bytes(cls, count: int) -> bytes:
        """aioquic has no setting for its connection ids, and draws nothing else of their length."""
        drawn = os.urandom(count)
        return drawn[:1] + cls.number.to_bytes(4, "big") + drawn[5:] if count == ID_BYTES else drawn

    def run(self) -> None:
        self.socket.settimeout(0.02)
        while True:
            with contextlib.suppress(socket.timeout):
                self.on_datagram(*self.socket.recvfrom(2000))
            for connection in set(self.connections.values()):
                for event in turn(connection):
                    connection.send_stream_data(event.stream_id, event.data + bytes([self.number] * event.end_stream), event.end_stream)
                for datagram, client in connection.datagrams_to_send(time.monotonic()):
                    self.socket.sendto(datagram, client)

    def on_datagram(self, datagram: bytes, client: tuple[str, int]) -> None:
        name = pull_quic_header(Buffer(data=datagram), ID_BYTES).destination_cid
        if name not in self.connections and datagram[0] & 0x80:
            self.connections[name] = QuicConnection(configuration=self.configuration, original_destination_connection_id=name)
        if connection := self.connections.get(name):
            connection.receive_datagram(datagram, client, time.monotonic())
            self.connections.update((own.cid, connection) for own in connection._host_cids)


def turn(connection: QuicConnection) -> list[StreamDataReceived]:
    if (connection.get_timer() or float("inf")) <= time.monotonic():
        connection.handle_timer(time.monotonic())
    return [event for event in iter(connection.next_event, None) if isinstance(event, StreamDataReceived)]


def serve(number: int, certificate: str, key: str) -> None:
    """In a process of its own, since the connection ids depend on the host."""
    Server.number = number
    aioquic_connection.os = types.SimpleNamespace(urandom=Server.random_bytes)
    for family, (service, _) in FAMILIES.items():
        for port in (PORT, PLAIN_PORT):
            own = socket.socket(family, socket.SOCK_DGRAM)
            own.setsockopt(socket.IPPROTO_IP, 15, 1)  # IP_FREEBIND, since the agent has yet to add the address
            own.bind((service, port))
            in_background(Server(own, certificate, key).run)
    print("listening", flush=True)
    signal.pause()


class Client:
    def __init__(self, lab: Lab, family: int, port: int = PORT) -> None:
        self.lab, self.family, self.service = lab, family, (FAMILIES[family][0], port)
        self.connection = QuicConnection(configuration=QuicConfiguration(alpn_protocols=["echo"], verify_mode=ssl.CERT_NONE))
        self.connection.connect(self.service, time.monotonic())
        self.sockets: list[socket.socket] = []
        self.move()
        self.host = self.ask()

    def move(self, address: str = "") -> None:
        """To a port that no client has had: the earlier ones stay bound."""
        self.socket = self.lab.client.socket(self.family, socket.SOCK_DGRAM)
        self.sockets.append(self.socket)
        self.socket.bind((address, 0))
        self.socket.settimeout(0.02)

    def ask(self, size: int = 100, patience_s: float = PATIENCE_S) -> int | None:
        """The number of the host that has answered."""
        data, answer, deadline = os.urandom(size), b"", time.monotonic() + patience_s
        self.connection.send_stream_data(self.connection.get_next_available_stream_id(), data, end_stream=True)
        while len(answer) <= size and time.monotonic() < deadline:
            for datagram, _ in self.connection.datagrams_to_send(time.monotonic()):
                self.socket.sendto(datagram, self.service)
            with contextlib.suppress(socket.timeout):
                self.connection.receive_datagram(self.socket.recv(2000), self.service, time.monotonic())
            answer += b"".join(event.data for event in turn(self.connection))
        return answer[-1] if answer[:-1] == data else None


if __name__ == "__main__":
    serve(int(sys.argv[1]), sys.argv[2], sys.argv[3])
