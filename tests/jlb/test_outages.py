"""No single machine or path stops new flows, with the cluster or without it; and connections are reset only when they are lost."""

from __future__ import annotations

import json
import re
import socket

import pytest
from rig import ROOT, Client

from .echo import EchoFleet, connect, connect_to, datagrams, echoes, hosts_of, losing, serve_tcp
from .network import SERVICE, shell, until

MONITORING = ROOT / "packaging/monitoring"


@pytest.fixture(scope="module")
def fleet(lab):
    fleet = EchoFleet(lab, path="generic-xdp", host_flags="--metrics 0.0.0.0:6081", ingress_flags="--metrics 0.0.0.0:6081")
    fleet.egresses = [lab.add("egress", "--path generic-xdp --flows-max 16") for _ in range(2)]
    lab.settle()
    return fleet


def metrics(machine):
    return Client("", f"{machine.address}:6081").do("GET /metrics").text


def has(machine, line):
    until(f"{machine.address} exports {line}", lambda: re.search(f"^{line}$", metrics(machine), re.MULTILINE), despite=(OSError,))


@pytest.mark.parametrize("way", ["ingress tracker", "tracker ingress", "tracker other", "ingress host", "host tracker", "host egress"])
def test_flows_go_around_a_path_that_loses_all(lab, fleet, way):
    named = {"ingress": fleet.ingress, "tracker": fleet.trackers[0], "other": fleet.trackers[1], "host": fleet.hosts[0], "egress": fleet.egresses[0]}
    sender, receiver = map(named.get, way.split())
    connections = [connect(lab)[0] for _ in range(10)]
    with losing(sender, receiver):
        until("a detour", lambda: receiver.address in (lab.reports().get(sender.address) or {}).get("detours", ()))
        fleet.spreads_over(*fleet.hosts)
        for connection in connections:
            echoes(connection, 5000)
        until("the status says so", lambda: any(f"reaches {receiver.address} only through" in it for it in lab.quorate("jlb status")["problems"]))
    lab.settle()
    until("the direct way", lambda: not any(report["detours"] for report in lab.reports().values()))


def test_flows_open_and_roles_restart_while_the_cluster_and_a_tracker_are_down(lab, fleet):
    connections = [connect_to(lab, host) for host in fleet.hosts]
    lab.cluster.kill()
    fleet.trackers[0].kill()
    assert sum(hosts_of(lab, 40).values()) == 40
    has(fleet.ingress, r"quorate_jlb_amendments [1-9]\d*")

    for machine in (fleet.hosts[0], fleet.ingress, fleet.trackers[1]):
        machine.kill()
        lab.start(machine).says("starts with the last known fleet")
        fleet.spreads_over(*fleet.hosts)
    lab.start(fleet.trackers[0]).says("the deputy has")
    fleet.trackers[1].kill()
    fleet.spreads_over(*fleet.hosts)

    lab.cluster[0].start()
    lab.start(fleet.trackers[1])
    lab.settle()
    fleet.spreads_over(*fleet.hosts)
    for connection in connections:
        echoes(connection)


def test_another_machine_is_the_deputy_after_the_first_has_stopped(lab, fleet):
    second = lab.add("ingress", "--path user-space")
    lab.settle()
    lab.route(second)
    assert fleet.ingress.stop() == 0
    until("all know that", lambda: len({report["revision"] for report in lab.reports().values() if report}) == 1)
    lab.cluster.kill()
    fleet.trackers[0].kill()
    fleet.spreads_over(*fleet.hosts)
    lab.cluster[0].start()
    second.kill()
    for machine in (fleet.ingress, fleet.trackers[0]):
        lab.start(machine)
    until("it is removed", lambda: lab.attempt(f"jlb remove {second.address}").returncode == 0)
    lab.route(fleet.ingress)
    lab.settle()


def test_a_role_that_restarts_into_an_emptied_cluster_keeps_the_secret(lab, fleet):
    def secret():
        return lab.cluster[0].do("GET /v1/kv/quorate/jlb/fleet").json()["secret"]

    before, restarted = secret(), fleet.trackers[0]
    rules = [f"from {machine.address} ipproto tcp dport 2379 prohibit" for machine in lab.machines if machine.pid and machine is not restarted]
    shell("ip rule add preference 10 lookup local; ip rule delete preference 0\n" + "\n".join(f"ip rule add preference 5 {rule}" for rule in rules))
    restarted.kill()
    lab.quorate("del quorate/jlb/fleet")
    lab.start(restarted).says(f"tracker at {restarted.address}")
    assert secret() == before
    shell("\n".join(f"ip rule delete preference 5 {rule}" for rule in rules))
    lab.settle()


def test_a_host_that_was_only_cut_off_keeps_its_connections(lab, fleet):
    host = fleet.hosts[1]
    connection = connect_to(lab, host)
    shell(f"ip rule add preference 1 from {host.address} blackhole; ip rule add preference 1 to {host.address} blackhole")
    until("it is missing", lambda: json.loads(lab.attempt("jlb status --output json").stdout)["missing"] == [host.address])
    before = fleet.report(fleet.ingress)["dropped"].get("no_flow", 0)
    connection.sendall(b"x")
    until("the client has tried again and again", lambda: fleet.report(fleet.ingress)["dropped"].get("no_flow", 0) >= before + 4)
    shell("ip rule delete preference 1; ip rule delete preference 1")
    assert connection.recv(1) == b"x"
    lab.settle()


def test_the_connections_of_a_host_that_has_lost_them_are_reset(lab, fleet):
    host = fleet.hosts[0]
    connection = connect_to(lab, host)
    host.kill()
    lab.clean(host)  # without the service's address, the host cannot tell the client itself
    host.shell("ss --kill --tcp state established > /dev/null")
    lab.start(host)
    with pytest.raises(ConnectionResetError):
        echoes(connection)
    has(fleet.ingress, r"quorate_jlb_resets_total [1-9]\d*")


def test_a_port_that_nobody_serves_is_refused(lab, fleet):
    lab.settle()
    with pytest.raises(ConnectionRefusedError):
        connect(lab, port=79)

    def is_refused():
        with datagrams(lab, port=79) as own:
            own.send(b"?")
            with pytest.raises((ConnectionRefusedError, socket.timeout)) as outcome:
                own.recv(1)
        return outcome.type is ConnectionRefusedError

    until("a datagram is refused", is_refused)


def test_the_secret_changes_without_a_lost_connection(lab, fleet):
    def stored():
        return lab.cluster[0].do("GET /v1/kv/quorate/jlb/fleet").json()

    connections, before = [connect_to(lab, host) for host in fleet.hosts], stored()
    rotation = lab.run("rotation", [lab.binary, "jlb", "rotate-secret", "--endpoints", lab.cluster.endpoints])
    while rotation.pid:
        hosts_of(lab, 3)
        for connection in connections:
            echoes(connection)
    assert rotation.exit_status() == 0, rotation.said()
    assert stored()["secret"] != before["secret"] and "other_secret" not in stored()
    assert not any(report["dropped"].get("forged") for report in lab.reports().values())
    fleet.spreads_over(*fleet.hosts)


def test_the_machines_export_every_metric_of_the_alerts_and_the_dashboard(lab, fleet):
    host = lab.add("host-agent", f"{fleet.host_flags} --serve {SERVICE}:82")  # no server listens there
    serve_tcp(host)
    lab.settle()
    queries = [target["expr"] for panel in json.loads((MONITORING / "jlb-dashboard.json").read_text())["panels"] for target in panel["targets"]]
    for name in sorted(set(re.findall(r"\bquorate_jlb\w+", " ".join(queries) + (MONITORING / "jlb-rules.yml").read_text()))):
        until(f"{name} is exported", lambda name=name: re.search(rf"^{name}\b", metrics(fleet.ingress) + metrics(host), re.MULTILINE))
    has(fleet.ingress, rf'quorate_jlb_probe_success\{{service="{SERVICE}:82/tcp"\}} 0')
