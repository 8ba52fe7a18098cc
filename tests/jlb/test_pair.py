"""Two machines and a switch: all roles on each, an address of the local network, one file and no cluster."""

import contextlib
import signal
import socket
import struct
import time

import pytest

from .conftest import lab_or_skip
from .echo import IP_FREEBIND, answer_to, echoes, serve_tcp
from .network import CLIENT, CLUSTER, PATHS, Machine, in_background, shell, until
from .switch import LOCAL, LOCAL6, ROUTER, WEB, FileFleet, connect, firewall, hosts_of, plug


@pytest.fixture
def lab(binary, folder):
    with lab_or_skip(binary) as lab:
        yield lab


def connections_to(client, host, address=LOCAL, count=5):
    """Those to other hosts stay open meanwhile, since a host takes no more than its share."""
    opened = []
    while sum(number == host.number for _, number in opened) < count:
        assert len(opened) < 200, "the host gets no connections"
        opened.append(connect(client, address))
    return [connection for connection, number in opened if number == host.number]


def serve_datagrams(host, port):
    own = host.socket(kind=socket.SOCK_DGRAM)
    own.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
    own.bind((LOCAL, port))

    def answer():
        while True:
            own.sendto(bytes([host.number]), own.recvfrom(2000)[1])

    in_background(answer)


def host_of_datagram(client, port):
    with client.socket(kind=socket.SOCK_DGRAM) as own:
        own.settimeout(1)
        own.connect((LOCAL, port))
        return {answer_to(own, b"?")[0] for _ in range(3)}


@pytest.mark.parametrize("path", PATHS)
def test_each_machine_has_all_roles_and_is_a_client_too(lab, path):
    fleet = FileFleet(lab, flags=f"--path {path}")
    neighbour, numbers = plug(lab), {machine.number for machine in fleet.machines}
    for client in (lab.client, neighbour, *fleet.machines):
        for address in (LOCAL, LOCAL6):
            assert hosts_of(client, 30, address) == numbers
            for host in fleet.machines:
                echoes(connections_to(client, host, address, 1)[0], 100_000)
    assert fleet.holders(LOCAL) != fleet.holders(LOCAL6), "two addresses spread over two machines"
    assert fleet.status()["problems"] == []
    if path != "user-space":
        before = [fleet.report(machine)["user_space_packets"] for machine in fleet.machines]
        for host in fleet.machines:
            echoes(connections_to(lab.client, host, LOCAL, 1)[0], 5_000_000)
        after = [fleet.report(machine)["user_space_packets"] for machine in fleet.machines]
        assert sum(after) - sum(before) < 1000, "the kernel moves the 14,000 packets of known flows"


@pytest.mark.parametrize("path", ["native-xdp", "user-space"])
def test_either_machine_goes_on_alone_and_no_connection_to_it_breaks(lab, path):
    fleet = FileFleet(lab, flags=f"--path {path}")
    for lost, other in (fleet.machines, reversed(fleet.machines)):
        kept = [connection for address in (LOCAL, LOCAL6) for connection in connections_to(lab.client, other, address)]
        lost.lose_power()
        for connection in kept:
            echoes(connection)
        assert hosts_of(lab.client) == hosts_of(lab.client, address=LOCAL6) == {other.number}
        lost.mend_cable()
        fleet.start(lost)
        fleet.settle()
        for connection in kept:
            echoes(connection)
            connection.close()
        fleet.spreads_over(lost, other)


@pytest.mark.parametrize("path", ["generic-xdp", "user-space"])
def test_no_connection_breaks_when_the_processes_restart_or_the_switch_is_cut_and_heals(lab, path):
    fleet = FileFleet(lab, flags=f"--path {path}")
    kept = [connection for host in fleet.machines for connection in connections_to(lab.client, host)]
    for machine, how in zip(fleet.machines, (signal.SIGQUIT, signal.SIGKILL)):
        machine.signal(how)
        machine.exit_status()
        fleet.start(machine)
        fleet.settle()
        for connection in kept:
            echoes(connection)
    for machine in fleet.machines:
        before = machine.said().count("the fleet is now")
        machine.cut_cable()
        machine.says("the fleet is now", before + 1)
        for connection in kept:
            connection.sendall(b"x")
        time.sleep(1.5)  # an ingress would have reset them by now
        machine.mend_cable()
        assert [connection.recv(1) for connection in kept] == [b"x"] * len(kept)
        fleet.settle()
        fleet.spreads_over(*fleet.machines)


@pytest.mark.parametrize("deaf", [(0,), (1,), (0, 1)])
def test_machines_that_do_not_hear_each_other_leave_each_address_to_one_of_them(lab, deaf):
    fleet = FileFleet(lab)
    with contextlib.ExitStack() as walls:
        for at in deaf:
            walls.enter_context(firewall(fleet.machines[at], "input", "iifname eth0 udp dport 6080 drop"))
        fleet.has_problem("the fleet is split")
        fleet.has_problem(f"leaves {LOCAL} to the card")
        fleet.has_problem(f"leaves {LOCAL6} to the card")
        for address in (LOCAL, LOCAL6):
            [holder] = fleet.holders(address)
            assert hosts_of(lab.client, 10, address) == {holder.number}
    fleet.settle()
    fleet.spreads_over(*fleet.machines)


def test_the_address_of_a_stranger_is_taken_only_when_that_lets_it_go(lab):
    fleet, stranger, address = FileFleet(lab), plug(lab), "10.91.0.101"
    stranger.shell(f"ip address add {address}/24 dev eth0")
    fleet.write(f'{WEB}[services.next]\nserve = ["{address}:80"]')
    fleet.has_problem(f"leaves {address} to the card")
    assert fleet.holders(address) == []
    stranger.shell(f"ip address delete {address}/24 dev eth0")
    fleet.settle()
    fleet.spreads_over(*fleet.machines, address=address)


def test_a_spare_card_on_the_switch_does_not_answer_for_the_address(lab):
    fleet = FileFleet(lab, count=1)
    [machine] = fleet.machines
    machine.kill()
    shell(f"ip link add spare up master switch type veth peer name eth1 netns {machine.holder.pid}")
    machine.shell("ip link set eth1 up")
    fleet.start(machine)
    fleet.settle()
    assert hosts_of(lab.client, 3) == {machine.number}


@pytest.mark.parametrize("path", ["generic-xdp", "user-space"])
def test_servers_in_containers_share_the_flows(lab, path):
    fleet = FileFleet(lab, services=WEB.replace(":80", ":81"), flags=f"--path {path}", is_served=False)
    containers = [Machine(90 + at, lab.home) for at in range(2)]
    for machine, container in zip(fleet.machines, containers):
        machine.shell(f"""
            ip link add docker0 up type bridge; ip link add c0 up master docker0 type veth peer name eth0 netns {container.holder.pid}
            ip address add 172.17.0.1/16 dev docker0; ip address add fd17::1/64 dev docker0 nodad; echo 1 > /proc/sys/net/ipv4/ip_forward
            nft 'add table inet nat; add chain inet nat pre {{ type nat hook prerouting priority -100; }}
                 add rule inet nat pre fib daddr type local tcp dport 81 dnat ip to 172.17.0.2:80
                 add rule inet nat pre fib daddr type local tcp dport 81 dnat ip6 to [fd17::2]:80'
        """)
        container.shell("""
            ip link set eth0 up; ip address add 172.17.0.2/16 dev eth0; ip route add default via 172.17.0.1
            ip address add fd17::2/64 dev eth0 nodad; ip route add default via fd17::1
        """)
        serve_tcp(container)
    fleet.settle()
    for address in (LOCAL, LOCAL6):
        fleet.spreads_over(*containers, address=address, port=81)
        echoes(connect(lab.client, address, 81)[0], 100_000)


def test_the_address_of_the_router_is_refused_and_one_that_leaves_the_file_is_free_again(lab):
    fleet, neighbour = FileFleet(lab), plug(lab)
    serve_tcp(neighbour)
    fleet.write(f'{WEB}[services.slip]\nserve = ["{ROUTER}:80", "{neighbour.address}:80"]')
    fleet.has_problem(f"cannot serve {ROUTER}: it is the address of a router")
    assert all(f" {ROUTER}/" not in machine.shell("ip address show dev quorate0") for machine in fleet.machines)
    fleet.spreads_over(*fleet.machines)
    fleet.write()
    for machine in fleet.machines:
        until("its route is gone", lambda machine=machine: " dev eth0 " in machine.shell(f"ip route get {neighbour.address}"))
        assert connect(machine, neighbour.address)[1] == neighbour.number


def test_a_machine_that_has_been_stopped_is_a_client_like_any_other(lab):
    fleet = FileFleet(lab, flags="--path generic-xdp")
    stopped, other = fleet.machines
    assert stopped.stop() == 0
    assert hosts_of(stopped, 5) == hosts_of(stopped, 5, LOCAL6) == {other.number}


def test_the_fleet_moves_only_when_all_reach_the_cluster_and_then_a_machine_may_change_its_roles(lab):
    fleet = FileFleet(lab)
    first, second = fleet.machines
    second.shell(f"ip route add prohibit {CLUSTER}")
    fleet.write(head=f'cluster = ["{CLUSTER}:2379"]')
    for machine in fleet.machines:
        fleet.has_problem(f"{machine.address} has not moved into its cluster")
    fleet.spreads_over(first, second)
    second.shell(f"ip route delete prohibit {CLUSTER}")
    for machine in fleet.machines:
        machine.says("has moved into the cluster")
    fleet.write(f'{WEB}affinity = "flow"', head=f'cluster = ["{CLUSTER}:2379"]')
    fleet.has_problem("has other services than the cluster")
    assert fleet.jlb("apply") == "changed web"
    kept = connections_to(lab.client, second)
    first.kill()
    first.role, first.flags = "ingress", "--also tracker --path user-space"
    lab.start(first)
    fleet.wait("it is an ingress", lambda: fleet.status()["machines"][0]["roles"] == ["ingress", "tracker"] and fleet.holders() == [first])
    fleet.spreads_over(second)
    for connection in kept:
        echoes(connection)
    assert fleet.report(first)["faults"] == []


def test_a_machine_resets_nothing_while_its_setup_is_removed(lab):
    fleet = FileFleet(lab, count=1)
    [machine] = fleet.machines
    assert hosts_of(lab.client, 3) == {machine.number}  # the router now sends the address's packets to this machine
    machine.kill()
    machine.spawn(*machine.enter, lab.binary, "jlb", "clean", "--file", fleet.file, "--pins", lab.home / "pins")
    while machine.pid:
        with pytest.raises(OSError, match="timed out|No route to host"):
            connect(lab.client, port=81, patience_s=0.001)
    assert "quorate0" not in machine.shell("ip link show")


def test_a_machine_gives_up_the_addresses_while_their_device_still_has_its_routes(lab):
    of_links_and_addresses, new_link, deleted_address, is_up = 0x11, 16, 21, 1
    fleet = FileFleet(lab, count=1)
    [machine] = fleet.machines
    machine.kill()
    with machine.socket(socket.AF_NETLINK, socket.SOCK_RAW) as changes:
        changes.bind((0, of_links_and_addresses))
        changes.settimeout(5)
        machine.shell(f"{lab.binary} jlb clean --file {fleet.file} --pins {lab.home}/pins")
        while True:
            change = changes.recv(8192)
            kind, flags = struct.unpack_from("=4xH18xI", change)
            if kind == deleted_address and socket.inet_aton(LOCAL) in change:
                break
            assert not (kind == new_link and b"quorate0" in change) or flags & is_up, "the device went down first"


def test_a_rule_for_local_addresses_that_an_operator_has_moved_stays_where_it_is(lab):
    fleet = FileFleet(lab, count=1)
    [machine] = fleet.machines
    machine.kill()
    clean = f"{lab.binary} jlb clean --file {fleet.file} --pins {lab.home}/pins"
    machine.shell(f"{clean}; ip rule add preference 100 lookup local; ip rule delete preference 0")
    before = machine.shell("ip rule list")
    fleet.start(machine)
    fleet.settle()
    assert hosts_of(machine, 3) == hosts_of(lab.client, 3) == {machine.number}
    assert machine.shell("ip rule list").count("lookup local") == 1
    machine.kill()
    assert machine.shell(f"{clean} >&2; ip rule list") == before


def test_the_holder_answers_a_ping(lab):
    FileFleet(lab)
    with lab.client.socket(kind=socket.SOCK_RAW, protocol=socket.IPPROTO_ICMP) as own:
        own.settimeout(10)
        own.sendto(struct.pack("!BBHHH", 8, 0, 0xF7FD, 1, 1), (LOCAL, 0))
        answer, (source, _) = own.recvfrom(100)
    assert (source, answer[20], answer[24:28]) == (LOCAL, 0, b"\0\1\0\1")


def test_drains_settings_and_flows_need_no_cluster(lab):
    fleet = FileFleet(lab)
    drained, other = fleet.machines
    [kept] = connections_to(lab.client, drained, count=1)
    assert f"is at {drained.address}" in fleet.jlb(f"flow {CLIENT}:{kept.getsockname()[1]}")
    fleet.jlb(f"set {other.address} --weight 70")
    fleet.jlb(f"drain {drained.address}")
    fleet.spreads_over(other)
    echoes(kept)
    for machine in fleet.machines:
        machine.kill()
        fleet.start(machine)
        fleet.settle()
    assert [row["state"] for row in fleet.status()["machines"]] == ["draining", "up"]
    assert fleet.report(other)["weight"] == 70 and hosts_of(lab.client) == {other.number}
    fleet.jlb(f"undrain {drained.address}")
    fleet.spreads_over(drained, other)

    assert "runs: stop it first" in fleet.attempt(f"remove {drained.address}").stderr
    drained.lose_power()
    assert "only a machine that runs" in fleet.attempt(f"drain {drained.address}").stderr
    fleet.wait("it is missed", lambda: fleet.status()["missing"] == [drained.address])
    fleet.jlb(f"remove {drained.address}")
    with pytest.raises(ConnectionResetError):
        echoes(kept)


def test_a_file_with_another_secret_changes_nothing(lab):
    fleet = FileFleet(lab)
    other = lab.home / "other.toml"
    other.write_text(fleet.file.read_text().replace("0123", "3210"))
    done = lab.cluster.attempt("jlb", "drain", fleet.machines[0].address, "--file", other)
    assert done.returncode and "another fleet" in done.stderr
    fleet.spreads_over(*fleet.machines)


def test_a_machine_that_leaves_the_file_takes_no_new_flows_and_is_named_until_it_is_stopped(lab):
    fleet = FileFleet(lab, count=3)
    left = fleet.machines.pop()
    left.signal(signal.SIGHUP)
    fleet.write()
    fleet.has_problem(f"{left.address} is in the fleet, and not in this file")
    fleet.spreads_over(*fleet.machines)
    assert "runs: stop it first" in fleet.attempt(f"remove {left.address}").stderr
    assert left.stop() == 0
    fleet.wait("no problem is left", lambda: fleet.status()["problems"] == [])


def test_a_file_with_a_fault_is_reported_and_the_last_one_goes_on(lab):
    fleet = FileFleet(lab)
    good, fleet.file = fleet.file, lab.home / "copy.toml"
    fleet.file.write_text(good.read_text())
    for text, words in ((good.read_text() + "alow = []\n", 'unknown key "alow"'), ("", "list the machines")):
        good.write_text(text)
        fleet.has_problem(words)
        fleet.spreads_over(*fleet.machines)
    good.write_bytes(b"\xef\xbb\xbf" + fleet.file.read_bytes().replace(b"\n", b"\r\n"))
    fleet.wait("no problem is left", lambda: fleet.status()["problems"] == [])


def test_a_service_that_requires_its_check_has_only_the_primary(lab):
    fleet = FileFleet(lab)
    first, second = fleet.machines
    primary = serve_tcp(first, 8008)
    for machine in fleet.machines:
        serve_tcp(machine, 5432)
    services = f'{WEB}[services.db]\nserve = ["{LOCAL}:5432"]\ncheck = "tcp://{LOCAL}:8008"\n'
    fleet.write(services)
    fleet.wait("the replica has failed its check", lambda: fleet.report(second)["unfit"].get(f"{LOCAL}:5432/tcp") == "check")
    fleet.wait("one host is fit", lambda: [row["fit_hosts"] for row in fleet.status()["services"] if row["name"] == "db"] == [1])
    assert hosts_of(lab.client, port=5432) == hosts_of(second, port=5432) == {first.number}
    primary.shutdown(socket.SHUT_RDWR)
    fleet.has_problem(f"{first.address} wants no new flows of {LOCAL}:5432/tcp")
    fleet.spreads_over(first, second, port=5432)
    fleet.write(f"{services}require_check = true")
    fleet.has_problem("passes the check that it requires")
    fleet.wait("both follow the file", lambda: not any("other services" in problem for problem in fleet.status()["problems"]))
    fleet.settle()
    for _ in range(10):
        with pytest.raises(ConnectionRefusedError):
            connect(lab.client, port=5432)
    fleet.spreads_over(first, second)
    serve_tcp(second, 8008)

    def is_served():
        with contextlib.suppress(ConnectionRefusedError):
            return hosts_of(lab.client, port=5432)

    fleet.wait("flows open again", is_served)
    assert hosts_of(lab.client, port=5432) == {second.number}


def test_each_service_has_its_own_hosts_sources_and_affinity(lab):
    fleet, neighbour = FileFleet(lab, flags="--path generic-xdp"), plug(lab)
    first, second = fleet.machines
    for machine in fleet.machines:
        for port in (21, 22, 23):
            serve_tcp(machine, port)
        for port in (53, 54, 55):
            serve_datagrams(machine, port)
    fleet.write(f"""{WEB}
        [services.ftp]
        serve = ["{LOCAL}:21"]
        affinity = "client"
        [services.ssh]
        serve = ["{LOCAL}:22"]
        hosts = ["{second.address}"]
        [services.inside]
        serve = ["{LOCAL}:23", "{LOCAL}:54/udp"]
        allow = ["{neighbour.address}", "198.51.100.0/24"]
        affinity = "none"
        [services.dns]
        serve = ["{LOCAL}:53/udp"]
        affinity = "none"
        [services.game]
        serve = ["{LOCAL}:55/udp"]
    """)
    fleet.wait("all are fit", lambda: [row["fit_hosts"] for row in fleet.status()["services"]] == [2, 1, 2, 2, 2, 2, 2, 2])
    fleet.settle()
    assert len(hosts_of(lab.client, port=21)) == 1
    assert hosts_of(lab.client, port=22) == hosts_of(first, port=22) == {second.number}
    assert hosts_of(neighbour, port=23) == {first.number, second.number}
    for client, port in ((lab.client, 53), (neighbour, 54), (lab.client, 55)):
        until("both hosts answer", lambda client=client, port=port: len(set().union(*(host_of_datagram(client, port) for _ in range(30)))) == 2)
    assert all(len(host_of_datagram(lab.client, 55)) == 1 for _ in range(30))
    with pytest.raises(TimeoutError):
        connect(lab.client, port=23, patience_s=0.5)
    with lab.client.socket(kind=socket.SOCK_DGRAM) as own, pytest.raises(TimeoutError):
        own.settimeout(0.5)
        own.sendto(b"?", (LOCAL, 54))
        own.recv(1)
    assert fleet.report(fleet.holders()[0])["dropped"]["not_allowed"] >= 2


def test_the_fleets_own_network_may_be_ipv6(lab):
    fleet = FileFleet(lab, flags="", family=socket.AF_INET6)
    first, second = fleet.machines
    for address in (LOCAL, LOCAL6):
        for host in fleet.machines:
            echoes(connections_to(lab.client, host, address, 1)[0], 100_000)
    fleet.jlb(f"drain {first.address6}")
    fleet.spreads_over(second)
    fleet.write(head='cluster = ["10.90.0.1:2379"]')
    for machine in fleet.machines:
        machine.says("has moved into the cluster")
    fleet.jlb(f"undrain {first.address6}")
    fleet.spreads_over(first, second)
    second.lose_power()
    fleet.wait("the cluster has one tracker", lambda: sum("tracker" in row["roles"] for row in fleet.status()["machines"]) == 1)
    assert hosts_of(lab.client, address=LOCAL6) == {first.number}


def test_clean_leaves_the_rules_that_the_kernel_began_with(lab):
    fleet, untouched = FileFleet(lab, count=1), plug(lab)
    [machine] = fleet.machines
    machine.shell("ip rule flush; ip rule add preference 32766 lookup main; ip rule add preference 32767 lookup default")
    machine.shell("ip rule delete preference 0 fwmark 6080")
    until("the rules are back", lambda: "6080" in machine.shell("ip rule list preference 6080") and "goto" in machine.shell("ip rule list").splitlines()[0])
    assert hosts_of(lab.client, 3) == {machine.number}
    assert machine.stop() == 0
    machine.shell(f"{lab.binary} jlb clean --file {fleet.file} --pins {lab.home}/pins")
    rules = "ip -4 rule list; ip -6 rule list; ip link show quorate0 || true"
    assert machine.shell(rules) == untouched.shell(rules)
    assert shell(f"ls {lab.home}/pins | grep quorate || true") == ""


def test_a_host_finds_its_limit_unless_a_host_has_been_given_one(lab):
    fleet = FileFleet(lab)
    first, second = fleet.machines
    kept = [connect(lab.client) for _ in range(40)]
    assert 15 <= sum(number == first.number for _, number in kept) <= 25
    fleet.wait("it is a quarter above the mean", lambda: fleet.report(first)["found_limit"] in range(25, 34))
    fleet.jlb(f"set {second.address} --limit 0")
    fleet.wait("the other host has none", lambda: fleet.report(first)["found_limit"] is None)
    fleet.spreads_over(first)
