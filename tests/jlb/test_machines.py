"""Machines as people have them: several cards, an address on `lo`, jumbo frames, containers, and programs that tidy up the routes.

Each test has a fleet of its own, and they share the router.
"""

from __future__ import annotations

import fcntl
import json
import select
import socket
import time

import pytest

from .echo import IP_MTU_DISCOVER, EchoFleet, answer_to, connect, datagrams, echoes, host_of, hosts_of, serve_tcp, serve_udp
from .network import CLIENT, CLUSTER, FAMILIES, PATHS, SERVICE, SERVICE6, Machine, shell, until

BOTH = f"--flows-max 10000 --serve {SERVICE}:80,[{SERVICE6}]:80"


@pytest.fixture(autouse=True)
def own_fleet(lab):
    yield
    for machine in lab.machines:
        machine.kill()
    lab.quorate("del quorate/jlb/fleet")


def second_card(lab, machine):
    """Gives the machine the card eth1, in the network 10.91.n.0."""
    n, cable = machine.number, f"second-{machine.number}"
    shell(f"ip link add {cable} up type veth peer name eth1 netns {machine.holder.pid}; ethtool -K {cable} tx off")
    shell(f"ip address add 10.91.{n}.1/24 dev {cable}; ip address add 2001:db8:{n}:2::1/64 dev {cable} nodad")
    machine.shell(f"ethtool -K eth1 tx off; ip link set eth1 up; ip address add 10.91.{n}.2/24 dev eth1; ip address add 2001:db8:{n}:2::2/64 dev eth1 nodad")
    if "native-xdp" in machine.flags:
        shell(f"ip link set {cable} xdpdrv object {lab.home}/frames.bpf.o program pass")


def moves_by_xdp(lab, machines, size=300_000):
    """Connections of both families work, and XDP moves nearly all their packets."""
    for family in FAMILIES:
        echoes(connect(lab, family)[0], size)
    reports = lab.reports()
    for machine in machines:
        assert reports[machine.address]["xdp_packets"] > 5 * reports[machine.address]["user_space_packets"], reports[machine.address]


@pytest.mark.parametrize("path", PATHS[:2])
def test_clients_come_and_go_on_other_cards_than_the_fleet(lab, path):
    ingress, host = lab.prepare("ingress", f"--path {path} --flows-max 10000"), lab.prepare("host-agent", f"--path {path} {BOTH}")
    for machine in (ingress, host):
        n, machine.flags = machine.number, f"{machine.flags} --address {machine.address}"
        second_card(lab, machine)
        machine.shell(f"""
            echo 0 > /proc/sys/net/ipv4/ip_forward; echo 1 > /proc/sys/net/ipv4/conf/all/rp_filter
            ip route add 10.90.0.0/16 via 10.90.{n}.1; ip route replace default via 10.91.{n}.1; ip -6 route replace default via 2001:db8:{n}:2::1
        """)
        lab.start(machine)
    lab.add("tracker")
    serve_tcp(host)
    shell(f"ip route replace {SERVICE} via 10.91.{ingress.number}.2; ip route replace {SERVICE6} via 2001:db8:{ingress.number}:2::2")
    shell(f"ip rule add iif {host.cable} from {SERVICE} blackhole")  # the private network carries no replies
    lab.settle()
    moves_by_xdp(lab, [ingress, host])
    assert lab.reports()[ingress.address]["devices"] == {"eth0": path, "eth1": path}
    assert "Invalid argument" in ingress.shell(f"ip route get {host.address} from {CLIENT} iif eth1 2>&1 || true")  # it has not become a router


def test_a_machine_has_its_address_on_lo_and_jumbo_frames(lab):
    machines = [lab.prepare(role, f"--path native-xdp {flags}") for role, flags in (("ingress", "--flows-max 10000"), ("host-agent", BOTH), ("egress", ""))]
    for machine in (*machines, lab.client):
        shell(f"ip link set {machine.cable} xdpdrv off; ip link set {machine.cable} mtu 9000; ethtool -K {machine.cable} gro on")
        machine.shell("ip link set eth0 mtu 9000")
    own = [f"10.92.0.{machine.number}" for machine in machines]
    for machine, address in zip(machines, own):
        machine.shell(f"ip address add {address}/32 dev lo")
        shell(f"ip route add {address} via {machine.address}")
        machine.flags += f" --address {address}"
        lab.start(machine)
    lab.add("tracker")
    serve_tcp(machines[1])
    lab.route(machines[0])
    try:
        until("all are up", lambda: [it["state"] for it in json.loads(lab.attempt("jlb status --output json").stdout or '{"machines": []}')["machines"]] == ["up"] * 4)
        until("the host uses the egress", lambda: echoes(connect(lab)[0]) or lab.reports()[own[2]]["xdp_packets"])
        for family in FAMILIES:
            connection, _ = connect(lab, family)
            echoes(connection, 3_000_000)
            assert connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) > 8000
        for report in map(lab.reports().get, own):
            assert report["path"] == "native-xdp" and report["xdp_packets"] > 5 * report["user_space_packets"], report
    finally:
        lab.client.shell("ip link set eth0 mtu 1500")
        shell(f"ip link set {lab.client.cable} mtu 1500")


def test_the_status_says_why_a_faster_path_was_not_taken(lab):
    ingress = lab.add("ingress")
    lab.settle()
    assert f"{ingress.address} takes a slower path: no XDP: eth0 is a veth device" in lab.attempt("jlb status").stdout
    assert "no device eth7" in lab.plug().shell(f"{lab.binary} egress --devices eth7 --endpoints {CLUSTER}:2379 2>&1 || true")


def test_rules_and_routes_that_another_program_removes_come_back(lab):
    fleet = EchoFleet(lab, hosts=1)
    [host] = fleet.hosts
    for machine in (host, fleet.ingress):
        state = "ip rule | sort; ip route show table 6080; ip route show dev quorate-up 2>&1 || true; ip -4 -brief address show dev quorate0"
        if machine is fleet.ingress:
            until("the route", lambda: fleet.report(fleet.ingress)["announced"])
        before = machine.shell(state)
        machine.shell("""
            while ip rule delete preference 6079 || ip rule delete preference 6080; do :; done
            ip route flush table 6080; ip route flush dev quorate-up || true; ip -4 address flush dev quorate0
        """)
        until("all is back", lambda machine=machine, state=state, before=before: machine.shell(state) == before)
    echoes(connect(lab)[0])


def test_a_host_answers_no_arp_for_the_service(lab):
    [host] = EchoFleet(lab, hosts=1).hosts
    shell(f"ip route replace {SERVICE} dev {host.cable}")
    with pytest.raises(OSError, match="No route to host"):  # which the router says when nobody answers its ARP requests
        socket.create_connection((SERVICE, 9), timeout=30)


@pytest.mark.parametrize("path", PATHS[1:])
def test_a_server_in_a_container_is_judged_keeps_idle_connections_and_replies_through_the_egress(lab, path):
    fleet = EchoFleet(lab, hosts=0, path=path)
    host, container = lab.prepare("host-agent", f"{fleet.host_flags} --serve {SERVICE}:80/udp,[{SERVICE6}]:80/udp"), Machine(99, lab.home)
    host.shell(f"""
        ip link add c0 up type veth peer name eth0 netns {container.holder.pid}; ip address add 172.17.0.1/16 dev c0; echo 1 > /proc/sys/net/ipv4/ip_forward
        ip address add fd17::1/64 dev c0 nodad; echo 1 > /proc/sys/net/ipv6/conf/all/forwarding
        nft 'add table inet nat; add chain inet nat pre {{ type nat hook prerouting priority -100; }}
             add rule inet nat pre fib daddr type local meta l4proto {{ tcp, udp }} th dport 80 dnat ip to 172.17.0.2:8080
             add rule inet nat pre fib daddr type local udp dport 80 dnat ip6 to [fd17::2]:8080'
    """)
    container.shell("""
        ip link set eth0 up; ip address add 172.17.0.2/16 dev eth0; ip route add default via 172.17.0.1
        ip address add fd17::2/64 dev eth0 nodad; ip route add default via fd17::1
    """)
    shell(f"ip rule add iif {host.cable} from {SERVICE} blackhole")
    lab.start(host)
    egress = lab.add("egress", "--path user-space")
    lab.settle()
    fleet.is_judged(host, "not_listening")
    listener = serve_tcp(container, 8080)
    until("all services are fit", lambda: fleet.report(host)["unfit"] == {})
    connection, number = connect(lab)
    echoes(connection, 100_000)
    exchanges_large_datagrams(lab, container)
    time.sleep(6)  # a flow without a socket ends after 4 s
    echoes(connection)
    egress.stop()
    shell(f"ip rule delete iif {host.cable} from {SERVICE} blackhole")
    echoes(connection, 100_000)
    assert number == container.number
    listener.shutdown(socket.SHUT_RDWR)
    fleet.is_judged(host, "not_listening")


@pytest.mark.parametrize("path", PATHS[1:])
def test_datagrams_of_any_size_pass_both_ways_and_need_no_flow(lab, path):
    services = f"--serve {SERVICE}:80/udp,[{SERVICE6}]:80/udp"
    fleet = EchoFleet(lab, path=path, host_flags=f"{services} --affinity none", ingress_flags="--probe-every 0s")
    lab.add("egress", f"--path {path} --flows-max 16")
    for host in fleet.hosts:
        serve_udp(host, echoed_max=60_000)
    lab.settle()
    until("the hosts are fit", lambda: not any(fleet.report(host)["unfit"] for host in fleet.hosts))
    for family in FAMILIES:
        for size in (1432, 1472, 3000, 30_000):
            own = datagrams(lab, family)
            own.setsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER, 0)
            question = (bytes(range(251)) * 120)[:size]
            # IPv6 is cut up only by its sender, which learns the MTU from its first datagram.
            assert until("an answer", lambda own=own, question=question: answer_to(own, question), despite=(OSError,))[1:] == question
    before = fleet.report(fleet.ingress)["xdp_packets"]
    until("both hosts answer", lambda: {host_of(datagrams(lab, family)) for family in FAMILIES for _ in range(20)} == {host.number for host in fleet.hosts})
    assert not any(any(report["flows"].values()) for report in lab.reports().values())
    assert (fleet.report(fleet.ingress)["xdp_packets"] > before) == (path != "user-space")
    lab.client.shell("ip route flush cache; ip -6 route flush cache")


def test_a_udp_server_on_another_port_of_its_host_is_fit_and_keeps_its_route_while_drained(lab):
    fleet = EchoFleet(lab, hosts=1, host_flags=f"--serve {SERVICE}:53/udp")
    [host] = fleet.hosts
    serve_udp(host, 5353)
    host.shell(f"nft 'add table ip nat; add chain ip nat pre {{ type nat hook prerouting priority -100; }}; add rule ip nat pre udp dport 53 dnat to {SERVICE}:5353'")
    until("it is fit", lambda: fleet.report(host)["unfit"] == {})
    flow = datagrams(lab, port=53)
    host_of(flow)
    time.sleep(1.5)  # until a sweep has seen the flow
    lab.quorate(f"jlb drain {host.address}")
    time.sleep(1.5)  # a useless route goes after 0.5 s
    assert fleet.report(fleet.ingress)["announced"] == [SERVICE] and host_of(flow) == host.number


@pytest.mark.parametrize("path", ["user-space", "generic-xdp"])
def test_a_udp_sender_that_never_pauses_leaves_a_server_that_has_ended(lab, path):
    fleet = EchoFleet(lab, path=path, host_flags=f"--serve {SERVICE}:514/udp")
    ending, staying = fleet.hosts
    with ending.socket(kind=socket.SOCK_DGRAM) as server, lab.client.socket(kind=socket.SOCK_DGRAM) as sender:
        server.bind((SERVICE, 514))
        until("it is fit", lambda: fleet.report(ending)["unfit"] == {})
        arrives = lambda at: sender.sendto(b"line", (SERVICE, 514)) and select.select([at], [], [], 0.1)[0]
        until("the first server gets the lines", lambda: arrives(server))
        with staying.socket(kind=socket.SOCK_DGRAM) as other:
            other.bind((SERVICE, 514))
            until("the other is fit", lambda: fleet.report(staying)["unfit"] == {})
            assert not any(arrives(other) for _ in range(15))
            server.close()
            until("the other server gets the lines", lambda: arrives(other), patience_s=30)


def test_a_busy_lock_does_not_cost_a_machine_its_state_file(lab):
    fleet = EchoFleet(lab, hosts=1, host_flags=f"--serve {SERVICE}:80 --state {lab.home}/state")
    [host] = fleet.hosts
    file = lab.home / f"state/fleet-{host.address}.json"
    until("it has a state file", file.exists)
    with open(file.with_name(f".{file.name}.lock")) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        before = file.read_text()
        lab.quorate(f"jlb set {host.address} --weight 7")
        host.says("so this role waits")
        assert file.read_text() == before
    until("the change is stored", lambda: file.read_text() != before)


def test_flows_open_at_once_after_a_death_in_a_fleet_of_trackers_only(lab):
    dying, staying = (lab.add("host-agent", f"--also tracker --path user-space --serve {SERVICE}:80") for _ in range(2))
    lab.route(lab.add("ingress", "--also tracker --path user-space"))
    serve_tcp(staying)
    lab.settle()
    dying.kill()
    assert set(hosts_of(lab, 10)) == {staying.number}
    assert dying.address in lab.reports(), "the flows have waited for the removal of the host"


def test_with_affinity_all_flows_of_a_client_go_to_one_host(lab):
    fleet = EchoFleet(lab, hosts=3, host_flags=f"--serve {SERVICE}:3000-3009 --affinity client")
    for host in fleet.hosts:
        serve_tcp(host, 3005)  # the other ports of the range stay closed, as those of FTP do
        fleet.is_judged(host, None)

    def homes():
        found = [{connect(lab, port=port, source=(f"192.0.2.{last}", 0))[1] for port in (80, 3005, 80)} for last in range(10, 40)]
        return all(len(hosts) == 1 for hosts in found) and [min(hosts) for hosts in found]

    before, drained = until("each client has one host", homes), fleet.hosts[0]
    assert set(before) == {host.number for host in fleet.hosts}
    lab.quorate(f"jlb drain {drained.address}")
    lab.settle()
    until("only the drained host's clients have moved", lambda: all((old == new) == (old != drained.number) for old, new in zip(before, homes() or before)))


def exchanges_large_datagrams(lab, container):
    with container.socket(socket.AF_INET6, socket.SOCK_DGRAM) as server:
        server.bind(("::", 8080))
        server.settimeout(1)
        for family in (socket.AF_INET6, socket.AF_INET):
            own, question = datagrams(lab, family), bytes([family]) * 3000

            def arrives(own=own, question=question):
                own.send(question)
                data, sender = server.recvfrom(1 << 16)
                return data == question and sender

            client = until("a question in pieces arrives", arrives, despite=(OSError,))
        server.sendto(b"x" * 1470, client)
        own.settimeout(30)
        assert own.recv(1 << 16) == b"x" * 1470, "the first answer near the MTU is not lost"
    lab.client.shell("ip route flush cache; ip -6 route flush cache")
