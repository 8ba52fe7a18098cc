"""What JLB does with packets, in one fleet that has all three paths: each ingress and each host uses another.

The tests follow each other in that fleet, and change it. So one of the last can check that all of them together leave no state.
"""

from __future__ import annotations

import errno
import json
import os
import socket
import struct
import threading
import time
from collections.abc import Callable
from typing import Any

import pytest
from rig import Cluster, Process

from .echo import PATIENCE_S, connect, datagrams, echoes, host_of, serve_tcp, serve_udp
from .load import send_frames
from .network import CLIENT, CLIENT6, CLUSTER, FAMILIES, PATHS, SERVICE, SERVICE6, Lab, Machine, are_all_up, shell, until

#: Of the service on port 81, which only the hosts with a limit have.
LIMIT = 3


def serve(host: Machine, port: int) -> None:
    serve_tcp(host, port)
    serve_udp(host, port)


class Fleet:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.ingresses = [lab.add("ingress", f"--path {path} --probe-every 0s") for path in PATHS]
        self.trackers = [lab.add("tracker") for _ in range(3)]
        services = f"--serve {SERVICE}:80,[{SERVICE6}]:80,{SERVICE}:80/udp,[{SERVICE6}]:80/udp --udp-idle 2s --slow-start 0s"
        self.hosts = [lab.add("host-agent", f"--path {path} {services} --quic-server-id 0000000{at}") for at, path in enumerate(PATHS)]
        self.egresses = [lab.add("egress", f"--path {path}") for path in PATHS]
        for host in self.hosts:
            serve(host, 80)
        lab.route(*self.ingresses)
        lab.settle()
        until("all hosts are fit", lambda: not any(report["unfit"] for report in lab.reports().values()))

    def connect(self, family: int = socket.AF_INET, port: int = 80) -> tuple[socket.socket, int]:
        return connect(self.lab, family, port)

    def one_for_each_host(self, family: int = socket.AF_INET) -> list[socket.socket]:
        found: dict[int, socket.socket] = {}

        def has_all() -> bool:
            connection, host = self.connect(family)
            found[host] = connection
            return len(found) == len(self.hosts)

        until("a connection to each host", has_all)
        return [found[host.number] for host in self.hosts]

    def datagrams(self, family: int = socket.AF_INET) -> socket.socket:
        return datagrams(self.lab, family)

    def sightings(self, own: socket.socket) -> list[Any]:
        """Of this socket's flow. The command also shows that of the other transport, if its client has the same port."""
        transport = "/tcp" if own.type == socket.SOCK_STREAM else "/udp"
        return [it for it in self.lab.quorate(f"jlb flow {CLIENT}:{own.getsockname()[1]}")["sightings"] if it["service"].endswith(transport)]

    def dropped(self, machine: Machine, why: str) -> int:
        return int(self.lab.reports()[machine.address]["dropped"].get(why, 0))


@pytest.fixture(scope="module")
def fleet(lab):
    return Fleet(lab)


def test_connections_keep_their_hosts_over_every_path_in_both_families(lab, fleet):
    connections = [connection for family in FAMILIES for connection in fleet.one_for_each_host(family)]
    connections += [fleet.connect(family)[0] for family in FAMILIES for _ in range(15)]  # so that each egress has some
    for ingress in fleet.ingresses:
        lab.route(ingress)
        for at, connection in enumerate(connections):
            echoes(connection, 300_000 if at < 6 else 3000)
    reports = lab.reports()
    for machines in (fleet.ingresses, fleet.hosts, fleet.egresses):
        for machine, path in zip(machines, PATHS):
            report = reports[machine.address]
            assert report["path"] == path and (report["xdp_packets"] > 0) == (path != "user-space"), report
    assert all(len(reports[ingress.address]["hosts"]) == 3 and len(reports[ingress.address]["services"]) == 2 for ingress in fleet.ingresses), reports


def test_the_flow_command_names_the_host_and_the_tracker(lab, fleet):
    connection, host = fleet.connect()
    same_port = lab.client.socket(kind=socket.SOCK_DGRAM)
    same_port.bind(connection.getsockname())
    same_port.connect((SERVICE, 80))
    same_port.settimeout(1)
    other = host_of(same_port)
    assert {it["host"] for it in fleet.sightings(same_port)} == {f"10.90.{other}.2"}
    seen = {it["role"]: it for it in fleet.sightings(connection)}
    assert {it["host"] for it in seen.values()} == {f"10.90.{host}.2"} and seen["host"]["decided_by"] == seen["secondary"]["machine"], seen
    assert abs(seen["host"]["since_ms"] / 1000 - time.time()) < PATIENCE_S and {"ingress", "primary"} < set(seen), seen


def test_datagrams_stay_at_their_host_and_quic_finds_it_from_a_new_port(lab, fleet):
    flows = [fleet.datagrams(family) for family in FAMILIES for _ in range(5)]
    hosts = [host_of(flow) for flow in flows]
    for ingress in fleet.ingresses:
        lab.route(ingress)
        assert [host_of(flow) for flow in flows] == hosts
    for at, host in enumerate(fleet.hosts):
        short_header = b"\x41\0" + at.to_bytes(4, "big") + os.urandom(30)
        assert {host_of(fleet.datagrams(family), short_header) for family in FAMILIES for _ in range(4)} == {host.number}


def test_packet_too_big_reaches_the_host_of_the_flow(lab, fleet):
    connections = [connection for family in FAMILIES for connection in fleet.one_for_each_host(family)]
    shell(f"ip route add {CLIENT} via {lab.client.address} mtu lock 1300; ip route replace {CLIENT6} via 2001:db8:1::2 mtu lock 1300")
    for connection, ingress in zip(connections, fleet.ingresses * 2):
        lab.route(ingress)
        echoes(connection, 100_000)
    for host in fleet.hosts:
        assert all("mtu 1300" in host.shell(f"ip route get {client} from {service}") for service, client in FAMILIES.values())
    shell(f"ip route delete {CLIENT}; ip route replace {CLIENT6} via 2001:db8:1::2")


def test_a_packet_that_does_not_fit_into_gue_is_answered_with_the_mtu(lab, fleet):
    for ingress in fleet.ingresses:
        lab.route(ingress)
        for family, header in ((socket.AF_INET, 28), (socket.AF_INET6, 48)):
            lab.client.shell("ip route flush cache; ip -6 route flush cache")
            own = fleet.datagrams(family)
            host_of(own, bytes(1460 - header))
            with pytest.raises(OSError) as refusal:
                host_of(own, bytes(1461 - header))
            assert refusal.value.errno == errno.EMSGSIZE
    lab.client.shell("ip route flush cache; ip -6 route flush cache")


def test_forged_malformed_and_fragmented_packets_are_dropped_and_counted(lab, fleet):
    def is_counted(machine: Machine, why: str, send: Callable[[], object]) -> None:
        before = fleet.dropped(machine, why)
        until(f"{machine.address} counts {why}", lambda: send() and fleet.dropped(machine, why) > before)

    stranger, insider = (machine.socket(kind=socket.SOCK_DGRAM) for machine in (lab.client, fleet.trackers[0]))
    for machine in [*fleet.hosts, *fleet.egresses, *fleet.ingresses, fleet.trackers[1]]:
        for sender, why, data in ((stranger, "unknown_sender", bytes(60)), (insider, "forged", b"\2\4" + bytes(58)), (insider, "malformed", b"\2")):
            is_counted(machine, why, lambda sender=sender, data=data, to=machine.address: sender.sendto(data, (to, 6080)))
    raw = lab.client.socket(kind=socket.SOCK_RAW, protocol=socket.IPPROTO_RAW)
    for ingress in fleet.ingresses:
        lab.route(ingress)
        for why, fragment, protocol, payload in (
            ("fragment", 0x2000, 6, struct.pack("!HH8xBB10x", 1, 80, 0x50, 2)), ("malformed", 0, 6, struct.pack("!HH8xBB6x", 1, 80, 0x10, 2)),
            ("no_flow", 0, 6, struct.pack("!HH8xBB6x", 1, 80, 0x50, 16)), ("no_service", 0, 6, struct.pack("!HH8xBB6x", 1, 79, 0x50, 2)),
            ("other_protocol", 0, 132, bytes(20)),
        ):
            packet = struct.pack("!B5xHBBxx", 0x45, fragment, 64, protocol) + socket.inet_aton(CLIENT) + socket.inet_aton(SERVICE) + payload
            is_counted(ingress, why, lambda packet=packet: raw.sendto(packet, (SERVICE, 0)))
    echoes(fleet.connect()[0])


def test_flows_go_on_while_a_process_is_dead_and_its_successor_adopts_them(lab, fleet):
    for ingress, at in zip(fleet.ingresses, range(3)):
        lab.route(ingress)
        connection, host = fleet.one_for_each_host()[at], fleet.hosts[at]
        echoes(connection)
        for machine in (ingress, host):
            machine.kill()
            if PATHS[at] != "user-space":
                echoes(connection, 10_000)
            lab.start(machine)
            lab.settle()
            echoes(connection, 10_000)
        lab.route(fleet.ingresses[at - 1])
        echoes(connection)


def test_an_idle_udp_flow_and_a_drain_survive_a_restart(lab, fleet):
    host = fleet.hosts[0]
    flow = until("a flow at this host", lambda: (flow := fleet.datagrams()) and host_of(flow) == host.number and flow)
    lab.quorate(f"jlb drain {host.address}")
    host.kill()
    lab.start(host)
    lab.settle()
    assert flow and host_of(flow) == host.number and all(fleet.connect()[1] != host.number for _ in range(20))
    lab.quorate(f"jlb undrain {host.address}")


def test_a_paused_machine_loses_only_its_role_as_a_tracker(lab, fleet):
    machine = lab.add("ingress", "--also tracker --path generic-xdp")
    lab.settle()
    lab.route(machine)
    connection = fleet.one_for_each_host()[0]
    echoes(connection)

    def roles() -> object:
        return json.loads(lab.attempt("get quorate/jlb/fleet").stdout.splitlines()[-1])["machines"][machine.address]["roles"]

    machine.pause()
    until("it is no tracker", lambda: roles() == ["ingress"])
    echoes(connection)
    machine.resume()
    until("it is one again", lambda: roles() == ["ingress", "tracker"])
    machine.stop()
    lab.quorate(f"jlb remove {machine.address}")


def test_a_host_that_was_taken_for_dead_gets_back_the_flows_that_no_other_has(lab, fleet):
    lab.route(fleet.ingresses[0])
    for at, host in enumerate(fleet.hosts):
        connection = fleet.one_for_each_host()[at]
        moving = until("a flow at this host", lambda number=host.number: (flow := fleet.datagrams()) and host_of(flow) == number and flow)
        host.pause()
        lab.quorate(f"jlb remove {host.address}")
        until("the flow has started over", lambda flow=moving, number=host.number: host_of(flow) != number)
        other = host_of(moving)
        if at == 1:
            host.kill()
            lab.start(host)
        else:
            host.resume()
        lab.settle()
        echoes(connection, 10_000)
        assert host_of(moving) == other
        sightings = fleet.sightings(moving)
        assert {it["host"] for it in sightings} == {f"10.90.{other}.2"}, sightings


@pytest.mark.quiet  # the clients race the flood, which takes a core
def test_a_client_gets_in_during_a_flood(lab, fleet):
    ingress = lab.add("ingress", "--path native-xdp --new-flows-max 8")
    lab.settle()
    lab.route(ingress)
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(cores)})  # each core has its own budget
    flood = threading.Thread(target=send_frames, args=(lab, ingress, "tcp", "198.18.0.0", 160_000, 160_000, 20_000))
    flood.start()
    try:
        until("the flood", lambda: fleet.dropped(ingress, "over_budget"))
        for family in FAMILIES:
            echoes(fleet.connect(family)[0])
        for _ in range(2):
            own = fleet.datagrams()
            own.send(b"?")
            assert own.recv(200)  # the first one passes
        assert flood.is_alive(), "the clients had to wait for the end of the flood"
    finally:
        os.sched_setaffinity(0, cores)
        flood.join()
        ingress.kill()
        lab.quorate(f"jlb remove {ingress.address}")
        lab.route(*fleet.ingresses)


def test_new_trackers_learn_the_flows_from_the_hosts(lab, fleet):
    lab.route(fleet.ingresses[0])
    connections = [fleet.connect()[0] for _ in range(100)]
    for tracker in fleet.trackers:
        tracker.kill()
    fleet.trackers = [lab.add("tracker") for _ in range(2)]
    lab.settle()
    lab.route(fleet.ingresses[1])
    for connection in connections:
        echoes(connection)


def test_a_deleted_fleet_is_written_again(lab, fleet):
    connection, _ = fleet.connect()
    lab.quorate("del quorate/jlb/fleet")
    lab.settle()
    lab.route(fleet.ingresses[2])
    echoes(connection)


def test_a_host_at_its_limit_rejects_and_no_flow_is_refused(lab, fleet):
    hosts = [lab.add("host-agent", f"--path {path} --serve {SERVICE}:81 --limit {LIMIT} --slow-start 0s") for path in PATHS]
    for host in hosts:
        serve(host, 81)
    lab.settle()

    def fills_evenly() -> bool:
        """Each host gets its limit, and beyond it the last offers go to the least loaded."""
        until("no load", lambda: not any(lab.reports()[host.address]["load"] for host in hosts))
        held = [fleet.connect(port=81) for _ in range(3 * (LIMIT + 4))]
        numbers = [number for _, number in held]
        for connection, _ in held:
            connection.close()
        return all(numbers[: 3 * each].count(host.number) == each for host in hosts for each in (LIMIT, LIMIT + 4))

    until("an even spread", fills_evenly)  # on a busy machine, a host may answer late and be left out for a moment
    assert all(lab.reports()[host.address]["rejected"] > 0 for host in hosts)
    shell(f"ip link set {hosts[0].cable} down")
    hosts[0].kill()
    assert all(fleet.connect(port=81)[1] != hosts[0].number for _ in range(10))
    lab.settle()


def test_without_an_egress_hosts_reply_themselves(fleet):
    connections = [connection for family in FAMILIES for connection in fleet.one_for_each_host(family)]
    for egress in fleet.egresses:
        assert egress.stop() == 0
        shell(f"ip link set {egress.cable} down")
    for connection in connections:
        echoes(connection, 100_000)


def test_closed_and_idle_flows_leave_no_state(lab, fleet):
    lab.client.shell("ss --kill --tcp > /dev/null || true")
    others = [machine.address for machine in fleet.ingresses + fleet.trackers + fleet.hosts]

    def are_empty() -> bool:
        left = {name: report["flows"] for name, report in lab.reports().items() if name in others and any(report["flows"].values())}
        assert not left, f"{left}, and these sockets: {[it.shell('ss -Htano sport le :81') for it in lab.machines if it.pid]}"
        return True

    until("empty tables", are_empty, patience_s=120, despite=(AssertionError,))


def test_a_node_can_have_a_role_and_clean_removes_all(lab):
    machine = lab.plug()
    [node] = Cluster(lab.binary, lab.home / "own", 1, base_port=2379)
    node.prefix = machine.enter
    role = f"host-agent --also tracker,egress --serve {SERVICE}:80 --path generic-xdp --pins {lab.home}/pins --state {lab.home}/state"
    node.found("--jlb", role)

    def status() -> Any:
        found = json.loads(machine.shell(f"{lab.binary} jlb status --output json || true") or '{"machines": []}')
        return found["machines"] if are_all_up(found) else []

    [own] = until("the role", status)
    assert (own["roles"], own["report"]["path"], own["draining"]) == (["tracker", "host-agent", "egress"], "generic-xdp", False)
    assert node.stop() == 0 and "xdp" in machine.shell("ip link")
    lab.clean(machine)
    until("nothing is left", lambda: not any(word in machine.shell("ip link; ip rule") for word in ("xdp", "quorate0", "6080")))


def test_mistakes_are_explained(lab, fleet):
    for line, why in (
        ("host-agent", "--serve"), (f"host-agent --serve {SERVICE}", "port"), (f"tracker --serve {SERVICE}:80", "host-agent"),
        ("ingress --also host-agent", "--serve"), ("tracker --address 10.90.250.2", "address of this machine"),
        (f"host-agent --address {CLUSTER} --serve {fleet.trackers[0].address}:80", "address of a machine"), ("jlb drain 10.90.250.2", "no machine"),
        (f"jlb drain {fleet.trackers[0].address}", "no host"), ("jlb flow 192.0.2.99:1", "no machine knows"),
    ):
        done = lab.attempt(line)
        assert done.returncode and why in done.stderr, (line, done.stderr)


def test_dev_forwards_a_connection(lab):
    dev = Process(lab.home / "dev.log").spawn(lab.binary, "dev", "--jlb", cwd=lab.home)
    dev.says("was answered: hello")
    assert dev.stop() == 0
