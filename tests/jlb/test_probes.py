"""Firewalls and MTUs between the card and the server: the fleet works in spite of them, or gives up the machine and names the cause."""

import time

import pytest

from .conftest import lab_or_skip
from .echo import echoes, listen, serve_tcp
from .network import CLIENT, SERVICE, SERVICE6, shell, until
from .switch import LOCAL, LOCAL6, FileFleet, connect, firewall, hosts_of

#: As Docker and ufw have it.
NO_FORWARDING = ("forward", "policy drop;")
#: As firewalld has it.
REVERSE_PATH = ("prerouting", "meta nfproto ipv6 meta l4proto != ipv6-icmp fib saddr . iif oif missing drop")
#: Counts the last packets of a host's probes.
PROBE_ENDS = "ip saddr 192.0.0.8 tcp sport 16384-32767 tcp flags & fin == fin counter"


@pytest.fixture
def lab(binary, folder):
    with lab_or_skip(binary) as lab:
        yield lab


def pair(lab, path):
    return FileFleet(lab, flags=f"--path {path} --probe-every 1s")


def all_carry_data(fleet, address):
    left = {machine.number for machine in fleet.machines}
    while left:
        connection, number = connect(fleet.lab.client, address)
        echoes(connection, 100_000)
        left.discard(number)


@pytest.mark.parametrize("wall", [NO_FORWARDING, REVERSE_PATH], ids=["forward", "reverse path"])
def test_with_xdp_a_pair_works_behind_a_firewall(lab, wall):
    fleet = pair(lab, "generic-xdp")
    with firewall(fleet.machines[0], *wall), firewall(fleet.machines[1], *wall):
        for address in (LOCAL, LOCAL6):
            all_carry_data(fleet, address)


def test_a_host_with_xdp_works_behind_a_reverse_path_filter(lab):
    ingress = lab.add("ingress", "--also tracker --path generic-xdp")
    host = lab.add("host-agent", f"--path generic-xdp --serve [{SERVICE6}]:80")
    serve_tcp(host)
    lab.route(ingress)
    lab.settle()
    with firewall(host, *REVERSE_PATH):
        echoes(connect(lab.client, SERVICE6)[0], 100_000)


def test_an_ingress_that_cannot_forward_leaves_its_addresses_to_the_other_one(lab):
    fleet = pair(lab, "user-space")
    walled, other = fleet.machines
    with firewall(walled, *NO_FORWARDING):
        fleet.has_problem(f"{walled.address} has failed the probe of its entry")
        fleet.wait("the other one holds both", lambda: fleet.holders(LOCAL) == fleet.holders(LOCAL6) == [other])
        fleet.wait("its routes are gone", lambda: fleet.report(walled)["announced"] == [])
        fleet.spreads_over(walled, other)
        with firewall(other, *NO_FORWARDING):
            fleet.has_problem(f"{other.address} has failed the probe of its entry")
            fleet.wait("with no better one, both have their routes", lambda: all(row["announced_by"] == 2 for row in fleet.status()["services"]))
    fleet.settle()
    fleet.wait("no problem is left", lambda: fleet.status()["problems"] == [])


@pytest.mark.parametrize(
    ("rule", "cause"),
    [("tcp dport 80 drop", "Let the firewall accept the port"), ("tcp dport 80 meta length > 1200 drop", "a packet of 1460 bytes is lost")],
    ids=["port", "size"],
)
@pytest.mark.parametrize("path", ["generic-xdp", "user-space"])
def test_a_host_that_clients_do_not_reach_gives_up_its_flows(lab, path, rule, cause):
    fleet = pair(lab, path)
    walled, other = fleet.machines
    # Until a probe has had an answer, only clients can show that a host is unfit.
    with firewall(walled, "input", PROBE_ENDS):
        fleet.wait("a probe has had an answer", lambda: "counter packets 0 " not in walled.shell("nft list table inet wall"))
    with firewall(walled, "input", rule):
        fleet.has_problem(cause)
        fleet.wait("it is unfit", lambda: fleet.report(walled)["unfit"].get(f"{LOCAL}:80/tcp") == "probe")
        assert hosts_of(lab.client) == {other.number}
    fleet.wait("no problem is left", lambda: fleet.status()["problems"] == [])
    fleet.spreads_over(walled, other)


@pytest.mark.parametrize("path", ["generic-xdp", "user-space"])
def test_the_machines_follow_the_mtu_of_their_cards(lab, path):
    fleet = pair(lab, path)
    for machine in fleet.machines:
        machine.shell("ip link set eth0 mtu 1400")
        shell(f"ip link set {machine.cable} mtu 1400")
    for machine in fleet.machines:
        until("packets shrink", lambda machine=machine: "mtu 1360" in machine.shell("ip link show quorate0"))
    for address in (LOCAL, LOCAL6):
        all_carry_data(fleet, address)


def test_a_firewall_that_admits_only_the_clients_costs_no_host_its_flows(lab):
    fleet = FileFleet(lab, services=f'[services.db]\nserve = ["{LOCAL}:81"]\ncheck = "tcp://127.0.0.1:80"\nrequire_check = true', is_served=False)
    wall = ("input", f"tcp dport 81 ip saddr != {CLIENT} drop")
    with firewall(fleet.machines[0], *wall), firewall(fleet.machines[1], *wall):
        for machine in fleet.machines:
            serve_tcp(machine, 81)
        for machine in fleet.machines:
            fleet.has_problem(f"{machine.address} has failed the probe of {LOCAL}:81")
        time.sleep(3)  # for a second failure
        kept = [connect(lab.client, port=81) for _ in range(30)]
        assert {number for _, number in kept} == {machine.number for machine in fleet.machines}
        fleet.wait("both are fit, and say nothing of the probe", lambda: not any(fleet.report(it)["unfit"] or fleet.report(it)["faults"] for it in fleet.machines))


def test_the_address_leaves_a_holder_whose_card_towards_the_clients_is_dead(lab):
    address = "10.91.1.100"
    fleet = FileFleet(lab, services=f'[services.web]\nserve = ["{address}:80"]', flags="--path user-space --probe-every 1s", is_served=False)
    shell("ip link add front up type bridge; ip address add 10.91.1.1/24 dev front")
    for machine in fleet.machines:
        shell(f"ip link add front-{machine.number} up master front type veth peer name eth1 netns {machine.holder.pid}")
        machine.shell(f"ip address add 10.91.1.{machine.number}/24 dev eth1; ip link set eth1 up")
    fleet.settle()
    fleet.wait("no problem is left", lambda: fleet.status()["problems"] == [])
    [holder] = fleet.holders(address)
    shell(f"ip link set front-{holder.number} nomaster")
    fleet.has_problem("has failed the probe of its entry at 10.91.1.")
    assert hosts_of(lab.client, address=address)
    shell(f"ip link set front-{holder.number} master front")
    fleet.wait("it holds the address alone again", lambda: fleet.holders(address) == [holder])


def test_a_server_sees_a_probe_as_a_connection_without_a_byte(lab):
    lab.add("ingress", "--also tracker --path generic-xdp")
    host = lab.add("host-agent", f"--path generic-xdp --serve {SERVICE}:80")
    with listen(host) as listener:
        listener.settimeout(30)
        connection, (client, *_) = listener.accept()
    assert (client, connection.recv(1)) == ("::ffff:192.0.0.8", b"")


def test_a_host_behind_a_narrow_link_gets_no_flows(lab):
    ingress = lab.add("ingress", "--also tracker --path generic-xdp")
    narrow, other = (lab.add("host-agent", f"--path generic-xdp --serve {SERVICE}:80 --probe-every 1s") for _ in range(2))
    for host in (narrow, other):
        serve_tcp(host)
    lab.route(ingress)
    lab.settle()
    shell(f"ip link set {narrow.cable} mtu 1400")
    until("it is unfit", lambda: lab.reports()[narrow.address]["unfit"] == {f"{SERVICE}:80/tcp": "probe"})
    assert "--mtu" in lab.attempt("jlb status").stdout
    assert hosts_of(lab.client, address=SERVICE) == {other.number}


@pytest.mark.parametrize("path", ["generic-xdp", "user-space"])
def test_a_host_reaches_each_port_of_its_address_through_an_ingress(lab, path):
    ingress = lab.add("ingress", f"--also tracker --path {path}")
    web, database = (lab.add("host-agent", f"--path {path} --serve {SERVICE}:{port},[{SERVICE6}]:{port}") for port in (80, 5432))
    serve_tcp(web)
    serve_tcp(database, 5432)
    lab.route(ingress)
    lab.settle()
    for address in (SERVICE, SERVICE6):
        for port, host in ((80, web), (5432, database)):
            connection, number = connect(web, address, port)
            echoes(connection, 100_000)
            assert number == host.number
