"""A fleet whose servers say which host they are on and then echo, and its clients."""

from __future__ import annotations

import collections
import contextlib
import os
import socket
from collections.abc import Iterator
from typing import Any

from .network import FAMILIES, SERVICE, Lab, Machine, in_background, shell, until

PATIENCE_S = 30
IP_FREEBIND, IP_MTU_DISCOVER = 15, 10


def listen(host: Machine, port: int = 80, backlog: int = 256) -> socket.socket:
    listener = host.socket(socket.AF_INET6)  # also for IPv4
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    listener.bind(("::", port))
    listener.listen(backlog)
    return listener


def accept(listener: socket.socket, number: int) -> None:
    """Sends each client the number, and then an echo."""

    def echo(connection: socket.socket) -> None:
        with connection:
            connection.sendall(bytes([number]))
            while data := connection.recv(1 << 16):
                connection.sendall(data)

    def loop() -> None:
        while True:
            in_background(echo, listener.accept()[0])

    in_background(loop)


def serve_tcp(host: Machine, port: int = 80) -> socket.socket:
    listener = listen(host, port)
    accept(listener, host.number)
    return listener


def serve_udp(host: Machine, port: int = 80, echoed_max: int = 100) -> None:
    """Each answer has the host's number, and the start of the question."""

    def answer(own: socket.socket) -> None:
        while True:
            data, client = own.recvfrom(1 << 16)
            own.sendto(bytes([host.number]) + data[:echoed_max], client)

    for family, (service, _) in FAMILIES.items():
        own = host.socket(family, socket.SOCK_DGRAM)
        own.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)  # the agent may have yet to add the address
        own.bind((service, port))
        in_background(answer, own)


def connect(lab: Lab, family: int = socket.AF_INET, port: int = 80, source: tuple[str, int] | None = None) -> tuple[socket.socket, int]:
    """A connection, and the number of its host."""
    connection = lab.client.socket(family)
    connection.settimeout(PATIENCE_S)
    if source:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        connection.bind(source)
    connection.connect((FAMILIES[family][0], port))
    return connection, connection.recv(1)[0]


def hosts_of(lab: Lab, count: int, port: int = 80) -> collections.Counter[int]:
    """Where so many short connections go. None may fail."""
    found: collections.Counter[int] = collections.Counter()
    for _ in range(count):
        connection, number = connect(lab, port=port)
        connection.close()
        found[number] += 1
    return found


def connect_to(lab: Lab, host: Machine, family: int = socket.AF_INET) -> socket.socket:
    return until("a connection to this host", lambda: next((own for own, at in [connect(lab, family)] if at == host.number), None))


def datagrams(lab: Lab, family: int = socket.AF_INET, port: int = 80) -> socket.socket:
    own = lab.client.socket(family, socket.SOCK_DGRAM)
    own.connect((FAMILIES[family][0], port))
    own.settimeout(1)
    return own


def echoes(connection: socket.socket, size: int = 1) -> None:
    data, answer = os.urandom(size), bytearray()
    in_background(connection.sendall, data)
    while len(answer) < size:
        part = connection.recv(1 << 16)
        assert part, "the connection was closed"
        answer += part
    assert answer == data


def answer_to(own: socket.socket, data: bytes) -> bytes:
    def ask() -> bytes:
        own.send(data)
        with contextlib.suppress(socket.timeout):
            return own.recv(1 << 16)
        return b""

    return until("an answer", ask)


def host_of(own: socket.socket, data: bytes = b"?") -> int:
    return answer_to(own, data)[0]


@contextlib.contextmanager
def losing(sender: Machine, receiver: Machine) -> Iterator[None]:
    """The router drops all that one machine sends to another."""
    rule = f"from {sender.address} to {receiver.address} blackhole"
    shell(f"ip rule add {rule}")
    try:
        yield
    finally:
        shell(f"ip rule delete {rule}")


class EchoFleet:
    """An ingress, two trackers, and hosts that serve port 80 over TCP."""

    def __init__(self, lab: Lab, hosts: int = 2, path: str = "user-space", host_flags: str = "", ingress_flags: str = "") -> None:
        self.lab = lab
        self.ingress = lab.add("ingress", f"--path {path} --flows-max 10000 {ingress_flags}")
        self.trackers = [lab.add("tracker") for _ in range(2)]
        self.host_flags = f"--path {path} --flows-max 10000 --serve {SERVICE}:80 --slow-start 0s {host_flags}"
        self.hosts = [lab.add("host-agent", self.host_flags) for _ in range(hosts)]
        self.listeners = {host: serve_tcp(host) for host in self.hosts}
        lab.route(self.ingress)
        lab.settle()

    def report(self, machine: Machine) -> Any:
        return self.lab.reports()[machine.address]

    def is_judged(self, host: Machine, reason: str | None) -> None:
        until(f"the verdict is {reason}", lambda: self.report(host)["unfit"].get(f"{SERVICE}:80/tcp") == reason)

    def spreads_over(self, *hosts: Machine) -> None:
        until("new flows go to these hosts", lambda: set(hosts_of(self.lab, 30)) == {host.number for host in hosts})
