"""Real QUIC connections through JLB, while their clients change port, address and ingress."""

from __future__ import annotations

import socket
import sys

import pytest
from rig import ROOT, Authority

from .network import FAMILIES, PATHS, SERVICE, SERVICE6
from .quic import PLAIN_PORT, PORT, Client


@pytest.fixture(scope="module")
def ingresses(lab):
    """By path. The fleet also has two trackers, and for each path a host with a server id and a host without."""
    ingresses = {path: lab.add("ingress", f"--path {path}") for path in PATHS}
    for _ in range(2):
        lab.add("tracker")
    hosts = []
    for path in PATHS:
        host = lab.prepare("host-agent", f"--path {path} --serve {SERVICE}:{PORT}/udp,[{SERVICE6}]:{PORT}/udp")
        host.flags += f" --quic-server-id {host.number:08x}"
        hosts += [lab.start(host), lab.add("host-agent", f"--path {path} --serve {SERVICE}:{PLAIN_PORT}/udp")]
    ca = Authority(lab.home / "ca", "ca")
    ca.issue("echo")
    servers = []
    for host in hosts:
        command = [*host.enter, sys.executable, "-m", "jlb.quic", host.number, ca.cert("echo"), ca.key("echo")]
        servers.append(lab.run(f"server-{host.number}", command, environment={"PYTHONPATH": str(ROOT / "tests")}))
    for server in servers:
        server.says("listening")
    lab.route(*ingresses.values())
    lab.settle()
    return ingresses


@pytest.fixture(scope="module")
def clients(lab, ingresses):
    return [Client(lab, family) for family in FAMILIES for _ in range(10)]


def assert_all_stay(clients: list[Client], size: int = 100) -> None:
    for client in clients:
        assert client.host and client.ask(size) == client.host


def test_connections_open_on_several_hosts_and_carry_100_kb(clients):
    assert len({client.host for client in clients}) > 1
    assert_all_stay(clients, 100_000)


@pytest.mark.parametrize("path", PATHS)
def test_they_go_on_over_each_ingress_and_there_from_a_new_port_as_behind_nat(lab, ingresses, clients, path):
    lab.route(ingresses[path])
    assert_all_stay(clients)
    for client in clients:
        client.move()
    assert_all_stay(clients)


def test_they_migrate_to_a_new_address_with_a_new_connection_id_also_at_a_drained_host(lab, clients):
    lab.quorate(f"jlb drain 10.90.{clients[0].host}.2")
    for client in clients:
        client.connection.change_connection_id()
        client.move("192.0.2.11" if client.family == socket.AF_INET else "")
    assert_all_stay(clients, 10_000)


@pytest.mark.usefixtures("ingresses")
def test_without_a_server_id_connections_open_and_some_break_when_they_move(lab):
    clients = [Client(lab, socket.AF_INET, PLAIN_PORT) for _ in range(15)]
    assert_all_stay(clients)
    for client in clients:
        client.move()
    assert any(client.ask(patience_s=2) is None for client in clients)
