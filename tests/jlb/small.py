"""The smallest fleet that has no problem: an ingress, two trackers and two hosts, on the user-space path."""

from __future__ import annotations

import contextlib
import socket

from rig import PATIENCE_S

from .network import SERVICE, Lab, Machine, in_background


class SmallFleet:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.ingress = lab.add("ingress", "--path user-space")
        self.trackers = [lab.add("tracker") for _ in range(2)]
        self.hosts = [lab.add("host-agent", f"--path user-space --serve {SERVICE}:80 --limit 5000") for _ in range(2)]
        for at, host in enumerate(self.hosts):
            with host.inside():
                in_background(greet, socket.create_server(("", 80)), at)
        lab.route(self.ingress)
        lab.settle()

    def connect(self) -> tuple[socket.socket, Machine]:
        """A connection to the service, and its host."""
        connection = self.lab.client.socket()
        connection.settimeout(PATIENCE_S)
        connection.connect((SERVICE, 80))
        return connection, self.hosts[connection.recv(1)[0]]


def greet(listener: socket.socket, number: int) -> None:
    """Sends each client the host's number, and keeps the connection open."""
    connections = []
    while True:
        connections.append(listener.accept()[0])
        with contextlib.suppress(ConnectionError):  # a probe whose reset was late
            connections[-1].sendall(bytes([number]))
