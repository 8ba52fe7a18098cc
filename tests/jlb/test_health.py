"""A host takes new flows by the real state of its server. The tests share one fleet, and leave it as they have found it."""

from __future__ import annotations

import os
import select
import signal
import socket
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from rig import Authority, Process

from .echo import EchoFleet, accept, connect, connect_to, datagrams, echoes, host_of, hosts_of, listen, serve_tcp, serve_udp
from .network import CLIENT, SERVICE, until

SERVED = f"{SERVICE}:80/tcp"


@pytest.fixture(scope="module")
def fleet(lab):
    return EchoFleet(lab, hosts=3, path="generic-xdp", ingress_flags="--probe-every 1s")


def stop_server(fleet, host):
    fleet.listeners[host].shutdown(socket.SHUT_RDWR)
    fleet.listeners[host].close()


def probe(lab, service=SERVED):
    return next(row["probe"] for row in lab.quorate("jlb status")["services"] if row["service"] == service)


def new_probe(lab):
    """One that begins after now. Each is told from the one before by its microseconds, and the next to end may be under way already."""
    last = probe(lab)
    for _ in range(2):
        last = until("another probe ends", lambda last=last: next((it for it in [probe(lab)] if it != last), None))
    return last


def test_no_flow_is_refused_while_one_server_is_left(lab, fleet):
    *dead, last = fleet.hosts
    for host in dead:
        stop_server(fleet, host)
        fleet.is_judged(host, "not_listening")
    assert set(hosts_of(lab, 40)) == {last.number}
    assert f"{dead[0].address} wants no new flows of {SERVED}: no server listens" in lab.quorate("jlb status")["problems"]
    assert new_probe(lab)["error"] is None  # an earlier one may have met a server between its stop and the verdict

    stop_server(fleet, last)
    with pytest.raises(ConnectionRefusedError):
        connect(lab)
    until("the probe fails", lambda: (probe(lab) or {}).get("error") == "it was refused")
    until("an event says why", lambda: "no server listens" in lab.cluster.quorate("events", "--kind", "jlb.unfit"))
    fleet.listeners = {host: serve_tcp(host) for host in fleet.hosts}
    fleet.spreads_over(*fleet.hosts)
    until("the probe is answered", lambda: probe(lab)["error"] is None)


def test_a_server_with_a_full_accept_queue_gets_no_flows_until_it_accepts_again(lab, fleet):
    host, *others = fleet.hosts
    stop_server(fleet, host)
    fleet.listeners[host] = listen(host, backlog=2)
    with host.inside():
        waiting = [socket.create_connection(("127.0.0.1", 80)) for _ in range(2)]
    fleet.is_judged(host, "queue")
    assert set(hosts_of(lab, 40)) <= {other.number for other in others}
    accept(fleet.listeners[host], host.number)
    fleet.spreads_over(*fleet.hosts)
    assert waiting


def test_a_failing_check_keeps_flows_away(lab, fleet):
    class Health(BaseHTTPRequestHandler):
        status = 503

        def do_GET(self):
            self.send_response_only(Health.status if self.path == "/health" else 404)
            self.end_headers()

    host = lab.prepare("host-agent", f"{fleet.host_flags} --check http://127.0.0.1:8080/health")
    with host.inside():
        threading.Thread(target=HTTPServer(("127.0.0.1", 8080), Health).serve_forever, daemon=True).start()
    serve_tcp(host)
    lab.start(host)
    lab.settle()
    fleet.is_judged(host, "check")
    assert host.number not in hosts_of(lab, 40)
    Health.status = 200
    fleet.spreads_over(host, *fleet.hosts)
    assert host.stop() == 0


def test_a_check_over_https_names_its_host(lab, fleet):
    class Health(BaseHTTPRequestHandler):
        healthy_host = None

        def do_GET(self):
            self.send_response_only(200 if self.headers["Host"] == Health.healthy_host == names[-1] else 404)
            self.end_headers()

    ca, context, names = Authority(lab.home / "ca", "checks"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), []
    ca.issue("server")
    context.load_cert_chain(ca.cert("server"), ca.key("server"))
    context.sni_callback = lambda _socket, name, _context: names.append(name)
    host = lab.prepare("host-agent", f"{fleet.host_flags} --check https://localhost/health --check-host shop.test")
    with host.inside():
        server = HTTPServer(("127.0.0.1", 443), Health)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    serve_tcp(host)
    lab.start(host)
    lab.settle()
    fleet.is_judged(host, "check")
    Health.healthy_host = "shop.test"
    fleet.spreads_over(host, *fleet.hosts)
    assert host.stop() == 0


def busy_host(lab, fleet):
    """A host whose agent shares one core with a program that never waits."""
    host = lab.prepare("host-agent", f"{fleet.host_flags} --cpu-max 90")
    serve_tcp(host)
    lab.start(host)
    lab.settle()
    core = max(os.sched_getaffinity(0))
    os.sched_setaffinity(host.pid, {core})
    return host, Process(lab.home / "busy.log").spawn("taskset", "--cpu-list", core, "sh", "-c", "while :; do :; done")


def test_a_host_without_cpu_gets_no_flows(lab, fleet):
    host, busy = busy_host(lab, fleet)
    with busy:
        fleet.is_judged(host, "cpu")
        fleet.spreads_over(*fleet.hosts)
    assert host.stop() == 0


@pytest.mark.long
@pytest.mark.quiet  # other tests would keep the core busy
def test_a_host_gets_flows_again_when_it_has_cpu(lab, fleet):
    host, busy = busy_host(lab, fleet)
    with busy:
        fleet.is_judged(host, "cpu")
    fleet.spreads_over(host, *fleet.hosts)
    assert host.stop() == 0


def test_weights_limits_and_services_change_without_a_restart(lab, fleet):
    heavy, limited, _ = fleet.hosts
    lab.quorate(f"jlb set {heavy.address} --weight 2000")
    until("the heavy host gets most", lambda: hosts_of(lab, 50)[heavy.number] > 35)
    lab.quorate(f"jlb set {limited.address} --limit 0")
    lab.quorate(f"jlb set {heavy.address} --reset")
    fleet.spreads_over(heavy, fleet.hosts[2])
    # Once its load is known, it is offered only few flows.
    until("it has rejected an offer", lambda: hosts_of(lab, 50) and fleet.report(limited)["rejections"].get("limit"))

    serve_tcp(limited, 81)
    lab.quorate(f"jlb set {limited.address} --limit none --serve {SERVICE}:80-81")
    lab.settle()
    until("the new service", lambda: connect(lab, port=81)[1] == limited.number, despite=(ConnectionRefusedError,))
    limited.kill()
    lab.start(limited)
    lab.settle()
    assert connect(lab, port=81)[1] == limited.number
    lab.quorate(f"jlb set {limited.address} --reset")
    until("the service is gone", lambda: [row["service"] for row in lab.quorate("jlb status")["services"]] == [SERVED])
    lab.quorate(f"jlb set {heavy.address} --serve 203.0.113.9:80")
    until("it has only the new address", lambda: heavy.shell("ip -4 -brief address show dev quorate0").split()[2:] == ["203.0.113.9/32"])
    lab.quorate(f"jlb set {heavy.address} --reset")
    fleet.spreads_over(*fleet.hosts)
    for line, why in ((f"{fleet.ingress.address} --weight 5", "no host"), (f"{heavy.address} --weight 0", "drain"), (f"{heavy.address} --serve {limited.address}:80", "address of a machine")):
        assert why in lab.attempt(f"jlb set {line}").stderr


def test_a_new_host_starts_slowly(lab, fleet):
    host = lab.add("host-agent", fleet.host_flags.replace("--slow-start 0s", "--slow-start 1h"))
    serve_tcp(host)
    lab.settle()
    fleet.is_judged(host, None)
    assert fleet.report(host)["weight"] == 10 and hosts_of(lab, 200)[host.number] < 30
    assert host.stop() == 0


def test_an_agent_that_is_told_to_stop_drains_and_leaves(lab, fleet):
    host = lab.add("host-agent", fleet.host_flags)
    serve_tcp(host)
    lab.settle()
    with connect_to(lab, host) as connection:
        host.signal(signal.SIGTERM)
        fleet.is_judged(host, "stopping")
        assert host.number not in hosts_of(lab, 40)
        echoes(connection)
    assert host.exit_status() == 0
    assert host.address not in lab.reports() and lab.quorate("jlb status")["missing"] == []


def test_a_server_hears_nothing_of_the_probes_of_ingresses_and_of_knocks(lab, fleet):
    host = lab.add("host-agent", f"--path user-space --serve {SERVICE}:84,{SERVICE}:84/udp --probe-every 0s")
    lab.settle()
    with listen(host, 84) as listener, host.socket(kind=socket.SOCK_DGRAM) as datagram_server:
        datagram_server.bind((SERVICE, 84))
        for service in (f"{SERVICE}:84/tcp", f"{SERVICE}:84/udp"):
            until("the probe is answered", lambda service=service: (probe(lab, service) or {"error": 1})["error"] is None)
        assert select.select([listener, datagram_server], [], [], 0.3)[0] == []
    assert host.stop() == 0


def test_failing_probes_do_not_keep_an_agent_from_stopping(lab, fleet):
    host = lab.add("host-agent", f"--path user-space --serve {SERVICE}:83 --stop-timeout 1h")
    lab.settle()
    until("probes have come", lambda: fleet.report(host)["load"])
    assert host.stop() == 0 and host.address not in lab.reports()


def test_a_drain_ends_for_a_reused_port_at_once_and_for_all_at_its_deadline(lab, fleet):
    def from_one_port():
        connection, number = connect(lab, source=(CLIENT, 20000))  # below the ports that the kernel hands out
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, bytes([1, 0, 0, 0, 0, 0, 0, 0]))
        connection.close()
        return number

    for host in fleet.hosts:
        serve_udp(host)
        lab.quorate(f"jlb set {host.address} --serve {SERVICE}:80,{SERVICE}:80/udp")
    lab.settle()
    until("UDP is probed", lambda: (probe(lab, f"{SERVICE}:80/udp") or {"error": 1})["error"] is None)
    first = from_one_port()
    [host] = (host for host in fleet.hosts if host.number == first)
    connection = connect_to(lab, host)
    talking = until("a UDP flow at this host", lambda: (flow := datagrams(lab)) and host_of(flow) == host.number and flow)
    from_one_port()
    lab.quorate(f"jlb drain {host.address}")
    lab.settle()
    assert host.number not in [from_one_port() for _ in range(5)]
    time.sleep(0.3)
    echoes(connection)
    assert host_of(talking) == host.number

    lab.quorate(f"jlb drain {host.address} --deadline 1s")
    with pytest.raises(ConnectionResetError):
        connection.recv(1)
    until("the UDP flow has moved", lambda: host_of(talking) != host.number)
    until("the host is empty", lambda: fleet.report(host)["flows"] == {"host-agent": 0})
    lab.quorate(f"jlb undrain {host.address}")
    fleet.spreads_over(*fleet.hosts)
