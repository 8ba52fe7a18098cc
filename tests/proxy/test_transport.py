"""TCP, UDP, the PROXY protocol with HAProxy in both directions, and TLS with curl and openssl."""

from __future__ import annotations

import contextlib
import os
import queue
import signal
import socket
import ssl
import struct
import subprocess
import threading

import pytest
from rig import HOST, free_port
from rig.namespaces import own_namespaces
from rig.pki import RSA, Authority

from .harness import PATIENCE_S, Haproxy, Origin, Proxy, fetch, service, until
from .layer4 import ACCESS_LOG, TcpServer, UdpEcho, ask, connect, echo, exchange, logged, read_all

TCP, UDP = 'protocol = "tcp"\n', 'protocol = "udp"\n'
HAPROXY = "global\n nbthread 1\n maxconn 100\ndefaults\n timeout connect 30s\n timeout client 30s\n timeout server 30s\n"
SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
IPV4 = bytes([192, 0, 2, 1, 192, 0, 2, 2]) + struct.pack("!HH", 1111, 443)


@pytest.fixture
def namespaces():
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(own_namespaces())
        except PermissionError:
            pytest.skip("network namespaces need root")
        yield


def is_reset(connection: socket.socket) -> bool:
    try:
        read_all(connection)
    except ConnectionResetError:
        return True
    return False


# -- TCP ------------------------------------------------------------------------------------------------------------------


def test_tcp_passes_a_half_close_on_and_logs_the_connection(binary):
    port, sent = free_port(), os.urandom(3_000_000)
    with TcpServer(lambda c: c.sendall(read_all(c)[::-1] + b"!")) as target, Proxy(binary, ACCESS_LOG + service("a", port, [target.address], TCP)) as proxy:
        assert exchange(port, sent) == sent[::-1] + b"!"
        (line,) = logged(proxy)
        assert (line["protocol"], line["target"], line["bytes_in"], line["bytes_out"]) == ("tcp", target.address, len(sent), len(sent) + 1), line
        assert not line.get("error"), line


def test_tcp_still_sends_to_a_target_that_has_half_closed(binary):
    port, received = free_port(), queue.Queue[bytes]()

    def serve(connection: socket.socket) -> None:
        connection.sendall(b"hello")
        connection.shutdown(socket.SHUT_WR)
        received.put(read_all(connection))

    with TcpServer(serve) as target, Proxy(binary, service("a", port, [target.address], TCP)):
        with connect(port) as client:
            assert read_all(client) == b"hello"
            client.sendall(b"late")
        assert received.get(timeout=PATIENCE_S) == b"late"


def test_tcp_holds_a_sender_back_while_its_receiver_does_not_read(binary):
    port, may_read, block, sent = free_port(), threading.Event(), os.urandom(1 << 20), 0

    def serve(connection: socket.socket) -> None:
        may_read.wait()
        received = read_all(connection)
        connection.sendall(b"%d %r" % (len(received), received == (block * 200)[: len(received)]))

    with TcpServer(serve) as target, Proxy(binary, service("a", port, [target.address], TCP)), connect(port) as client:
        client.settimeout(0.5)
        with contextlib.suppress(socket.timeout):
            while sent < 200 << 20:
                sent += client.send(block[sent % len(block) :])
        assert sent < 100 << 20, "more than the kernel's buffers hold"
        may_read.set()
        client.settimeout(PATIENCE_S)
        client.shutdown(socket.SHUT_WR)
        assert read_all(client) == b"%d True" % sent


def test_tcp_passes_a_reset_on(binary):
    def serve(connection: socket.socket) -> None:
        connection.recv(1)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        connection.close()

    port = free_port()
    with TcpServer(serve) as target, Proxy(binary, service("a", port, [target.address], TCP)), connect(port) as client:
        client.send(b"x")
        assert is_reset(client)


def test_tcp_ends_a_silent_connection(binary):
    port, more = free_port(), TCP + 'timeouts = { tunnel = "300ms" }'
    with TcpServer(echo) as target, Proxy(binary, ACCESS_LOG + service("a", port, [target.address], more)) as proxy, connect(port) as client:
        assert is_reset(client)
        assert "timeouts.tunnel" in logged(proxy)[0]["error"]


def test_tcp_tries_another_target_and_resolves_names(binary):
    port = free_port()
    with TcpServer(echo) as target, Proxy(binary, ACCESS_LOG + service("a", port, [f"{HOST}:{free_port()}", f"localhost:{target.port}"], TCP)) as proxy:
        assert [exchange(port, b"x") for _ in range(4)] == [b"x"] * 4
        assert any(line.get("retries") for line in logged(proxy, 4))


def test_tcp_closes_when_no_target_answers(binary):
    port = free_port()
    with Proxy(binary, ACCESS_LOG + service("a", port, [f"{HOST}:{free_port()}"], TCP)) as proxy:
        assert exchange(port, b"x") == b""
        assert "refused" in logged(proxy)[0]["error"]


def test_tcp_drops_a_queued_client_that_left(binary):
    port, more = free_port(), TCP + 'connections_max = 1\nqueue = { wait_max = "1h" }'
    with TcpServer(echo) as target, Proxy(binary, ACCESS_LOG + service("a", port, [target.address], more)) as proxy:
        with connect(port) as first:
            assert ask(first, b"1") == b"1"
            connect(port).close()
            assert "left the queue" in logged(proxy)[0]["error"]
            third = connect(port)
            third.send(b"3")
            third.shutdown(socket.SHUT_WR)
        with third:
            assert read_all(third) == b"3"


def test_tcp_connections_outlive_their_target_and_a_drain(binary):
    port = free_port()
    with TcpServer(echo) as target, Proxy(binary, service("a", port, [target.address], TCP)) as proxy:
        with connect(port) as client:
            assert ask(client, b"1") == b"1"
            proxy.reconfigure(service("a", port, [], TCP))
            assert ask(client, b"2") == b"2"
            proxy.signal(signal.SIGTERM)
            until("the drain", lambda: "drain" in proxy.said().lower())
            assert ask(client, b"3") == b"3"
        assert proxy.exit_status() == 0


def test_tcp_keeps_no_buffer_for_an_idle_connection(binary):
    port, block = free_port(), bytes(30_000)
    with TcpServer(echo) as target, Proxy(binary, "[proxy]\nthreads = 1\n" + service("a", port, [target.address], TCP)) as proxy, contextlib.ExitStack() as clients:

        def memory_after(count: int) -> int:
            for _ in range(count):
                client = clients.enter_context(connect(port))
                client.sendall(block)
                assert client.makefile("rb").read(len(block)) == block
            return proxy.memory_bytes("Anonymous")

        before = memory_after(20)
        each = (memory_after(300) - before) // 300
        assert each < 15_000, f"{each} bytes for each connection"  # there is room for two huge pages


# -- UDP ------------------------------------------------------------------------------------------------------------------


def test_udp_keeps_each_flow_with_its_target(binary):
    port = free_port()
    with UdpEcho(b"a") as a, UdpEcho(b"b") as b, Proxy(binary, "[proxy]\nthreads = 3\n" + service("u", port, [a.address, b.address], UDP)):
        clients = [connect(port, socket.SOCK_DGRAM) for _ in range(4)]
        names = [ask(client, b"") for client in clients]
        assert sorted(names) == [b"a", b"a", b"b", b"b"]
        for size in (1, 1500, 65_000):
            datagram = os.urandom(size)
            assert [ask(client, datagram) for client in clients] == [name + datagram for name in names]


def test_udp_keeps_the_first_datagrams_in_order_and_logs_a_flow_that_expires(binary):
    port, more = free_port(), UDP + 'timeouts = { idle = "2s" }'
    with UdpEcho() as target, Proxy(binary, ACCESS_LOG + service("u", port, [f"localhost:{target.port}"], more)) as proxy:
        client, datagrams = connect(port, socket.SOCK_DGRAM), [bytes([number]) for number in range(20)]
        for datagram in datagrams:
            client.send(datagram)
        assert [client.recv(9) for _ in datagrams] == datagrams
        (line,) = logged(proxy)
        assert (line["protocol"], line["bytes_in"], line["bytes_out"]) == ("udp", 20, 20), line
        assert ask(client, b"again") == b"again"


def test_udp_leaves_a_target_that_is_closed_or_removed(binary):
    port = free_port()
    with UdpEcho(b"a") as a, UdpEcho(b"b") as b, Proxy(binary, ACCESS_LOG + service("u", port, [f"{HOST}:{free_port()}"], UDP)) as proxy:
        client = connect(port, socket.SOCK_DGRAM)
        client.send(b"lost")
        assert "cannot be reached" in logged(proxy)[0]["error"]
        for target in (a, b):
            proxy.reconfigure(ACCESS_LOG + service("u", port, [target.address], UDP))
            assert ask(client, b"") == target.name


def test_udp_makes_room_for_new_flows(binary):
    port = free_port()
    with UdpEcho() as target, Proxy(binary, ACCESS_LOG + "clients_max = 8\n" + service("u", port, [target.address], UDP)) as proxy:
        busy, others = connect(port, socket.SOCK_DGRAM), [connect(port, socket.SOCK_DGRAM) for _ in range(40)]
        for other in others:
            assert ask(busy, b"x") == ask(other, b"x") == b"x"
        lines = logged(proxy, 33)
        assert all("made room" in line["error"] and line["bytes_in"] == 1 for line in lines), lines


def test_udp_relays_late_replies_in_a_drain(binary):
    port = free_port()
    with socket.socket(type=socket.SOCK_DGRAM) as target:
        target.bind((HOST, free_port()))
        target.settimeout(PATIENCE_S)
        with Proxy(binary, service("u", port, ["{}:{}".format(*target.getsockname())], UDP)) as proxy:
            client = connect(port, socket.SOCK_DGRAM)
            client.send(b"question")
            _, flow = target.recvfrom(99)
            proxy.signal(signal.SIGTERM)
            until("the drain", lambda: target.sendto(b"wait", flow) and "drain" in proxy.said().lower())
            target.sendto(b"answer", flow)
            assert set(iter(lambda: client.recv(99), b"answer")) <= {b"wait"}
            assert proxy.exit_status() == 0


@pytest.mark.usefixtures("namespaces")
@pytest.mark.parametrize("listen", ["0.0.0.0", ""], ids=["IPv4", "both families"])
def test_udp_replies_come_from_the_address_that_was_asked(binary, listen):
    """The listener needs all addresses, so the test runs in a network that has only loopback."""
    port = free_port()
    with UdpEcho() as target, Proxy(binary, service("u", None, [target.address], f'{UDP}listen = "{listen}:{port}"')):
        for host in ("127.0.0.1", "127.0.0.2", "127.0.0.3"):
            client = connect(port, socket.SOCK_DGRAM, host)  # which drops datagrams from other addresses
            assert [ask(client, sent) for sent in (b"", b"x", bytes(65_000))] == [b"", b"x", bytes(65_000)]


# -- the PROXY protocol ---------------------------------------------------------------------------------------------------


def v2(command: int, family: int, rest: bytes) -> bytes:
    return SIGNATURE + struct.pack("!BBH", 0x20 | command, family, len(rest)) + rest


def test_proxy_headers_of_haproxy_are_understood(binary):
    port, options = free_port(), ["send-proxy", "send-proxy-v2", "send-proxy-v2 proxy-v2-options crc32c,unique-id"]
    fronts = {free_port(): option for option in options}
    text = "".join(f"listen f{front}\n bind {HOST}:{front} accept-proxy\n unique-id-format id\n server s {HOST}:{port} {option}\n" for front, option in fronts.items())
    with Origin() as origin, Proxy(binary, service("a", port, [origin.address], "accept_proxy_protocol = true")), Haproxy(HAPROXY + text):
        for front in fronts:
            for family, source, destination in (("TCP4", "192.0.2.1", "192.0.2.2"), ("TCP6", "2001:db8::1", "2001:db8::2")):
                with connect(front) as client:
                    client.sendall(f"PROXY {family} {source} {destination} 1111 443\r\nGET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n".encode())
                    assert read_all(client).startswith(b"HTTP/1.1 200")
                assert origin.requests.pop().headers["X-Forwarded-For"] == source


def test_proxy_headers_are_understood_by_haproxy(binary):
    back = free_port()
    text = f'frontend f\n mode http\n bind {HOST}:{back} accept-proxy\n http-request return status 200 content-type text/plain lf-string "%[src] %[src_port] %[dst] %[dst_port]"'
    ports = {free_port(): f'protocol = "{protocol}"\nsend_proxy_protocol = "{version}"' for protocol in ("tcp", "http") for version in ("v1", "v2")}
    more = '\naccept_proxy_protocol = true\nhealth = { interval = "100ms" }'  # checks need a header too
    toml = "".join(service(f"s{port}", port, [f"{HOST}:{back}"], settings + more) for port, settings in ports.items())
    with Haproxy(HAPROXY + text), Proxy(binary, toml) as proxy:
        for port, settings in ports.items():
            for family, source, destination in (("TCP4", "192.0.2.1", "192.0.2.2"), ("TCP4", "192.0.2.3", "192.0.2.2"), ("TCP6", "2001:db8::1", "2001:db8::2")):
                with connect(port) as client:
                    client.sendall(f"PROXY {family} {source} {destination} 1111 443\r\nGET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n".encode())
                    answer = read_all(client)
                    assert answer.endswith(f"\r\n\r\n{source} 1111 {destination} 443".encode()), (settings, answer)
        assert "check fails" not in proxy.said()


def test_proxy_headers_are_read_as_the_specification_says(binary):
    port, named = free_port(), b"PROXY TCP4 192.0.2.1 192.0.2.2 1111 443\r\n"
    own = [b"PROXY UNKNOWN\r\n", b"PROXY UNKNOWN a b c d e f g\r\n", v2(0, 0, b""), v2(0, 0x11, IPV4), v2(0, 0xFF, b"?"), v2(1, 0, b""), v2(1, 0x31, bytes(216))]
    passed = [named, v2(1, 0x11, IPV4), v2(1, 0x11, IPV4 + b"\xe0\x00\x02hi"), v2(1, 0x11, IPV4 + b"\x04\x0f\xe1" + bytes(4065))]
    refused = [
        b"GET / HTTP/1.1\r\n\r\n", named.lower(), named[:-2] + b"\n", named.replace(b"1111", b"01111"), named.replace(b"1111", b"65536"),
        named.replace(b"TCP4", b"TCP6"), named.replace(b" 443", b""), named.replace(b" 443", b" 443 1"), b"PROXY UNKNOWN " + b"x" * 92 + b"\r\n",
        v2(2, 0x11, IPV4), v2(0x11, 0x11, IPV4), v2(1, 0x41, IPV4), v2(1, 0x13, IPV4), v2(1, 0x11, IPV4[:11]), v2(1, 0x21, IPV4),
        v2(1, 0x11, IPV4 + b"\xe0\x00\x03hi"), v2(1, 0x11, IPV4 + b"\x04\x0f\xe2" + bytes(4066)),
    ]
    more = TCP + 'accept_proxy_protocol = true\nsend_proxy_protocol = "v1"\n'
    hasty = free_port()
    with TcpServer(echo) as target, Proxy(binary, service("a", port, [target.address], more) + service("b", hasty, [target.address], more + 'timeouts = { request_head = "200ms" }')):
        for header in own:
            answer = exchange(port, header + b"rest")
            assert answer.startswith(b"PROXY TCP4 127.0.0.1 127.0.0.1 ") and answer.endswith(b" %d\r\nrest" % port), (header, answer)
        for header in passed:
            assert exchange(port, header + b"rest") == named + b"rest", header
        for header in refused:
            assert exchange(port, header + b"rest") == b"", header
        for header in passed[:3]:
            with connect(port) as client:
                client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                for byte in header + b"rest":
                    client.send(bytes([byte]))
                    os.sched_yield()
                client.shutdown(socket.SHUT_WR)
                assert read_all(client) == named + b"rest"
        with connect(hasty) as client, contextlib.suppress(ConnectionResetError):
            client.send(named[:-1])
            assert read_all(client) == b""


# -- TLS ------------------------------------------------------------------------------------------------------------------


def tls(ca: Authority, *names: str, more: str = "") -> str:
    pairs = ", ".join(f'{{ cert = "{ca.cert(name)}", key = "{ca.key(name)}" }}' for name in names)
    return f"tls = {{ certificates = [{pairs}]{more} }}\n"


def output(*command: object) -> str:
    done = subprocess.run(list(map(str, command)), stdin=subprocess.DEVNULL, capture_output=True, timeout=PATIENCE_S, check=False)
    return done.stdout.decode(errors="replace")


def shown(port: int, *flags: str) -> str:
    """The common name of the certificate that openssl gets."""
    return output("openssl", "s_client", "-connect", f"{HOST}:{port}", *flags).partition("subject=CN")[2].partition("\n")[0].strip(" =")


def test_tls_chooses_the_certificate_by_name(binary, ca):
    port = free_port()
    for name, hosts in (("first", "DNS:first.test"), ("wild", "DNS:*.a.test"), ("exact", "DNS:x.test,DNS:www.a.test")):
        ca.issue(name, hosts=hosts)
    ca.key_kind = RSA
    ca.issue("rsa", hosts="DNS:x.test")
    with Proxy(binary, service("a", port, [], tls(ca, "first", "wild", "exact", "rsa"))):
        assert shown(port, "-servername", "x.test", "-sigalgs", "rsa_pss_rsae_sha256") == "rsa"
        expected = {"x.test": "exact", "WWW.A.test": "exact", "b.a.test": "wild", "c.b.a.test": "first", "a.test": "first"}
        assert {name: shown(port, "-servername", name) for name in expected} == expected
        assert shown(port, "-noservername") == "first"
        assert "Temp Key: X25519" in output("openssl", "s_client", "-connect", f"{HOST}:{port}", "-groups", "X25519:P-256:P-384")
        assert shown(port, "-tls1_2", "-servername", "x.test") == "exact"


def test_tls_agrees_on_the_protocol_and_demands_client_certificates(binary, ca):
    port, closed = free_port(), free_port()
    with Origin() as origin:
        ca.self_sign("stranger")
        toml = service("a", port, [origin.address], tls(ca, "server")) + service("b", closed, [origin.address], tls(ca, "server", more=f', client_ca = "{ca.cert()}"'))

        def curl(port: int, *flags: object) -> str:
            return output("curl", "-s", "--noproxy", "*", "--cacert", ca.cert(), "-w", " %{http_version}", *flags, f"https://{HOST}:{port}/")

        with Proxy(binary, ACCESS_LOG + toml) as proxy:
            assert [curl(port, flag) for flag in ("--http2", "--http1.1", "--no-alpn")] == ["origin 2", "origin 1.1", "origin 1.1"]
            assert curl(closed, "--cert", ca.cert("client"), "--key", ca.key("client")) == "origin 2"
            assert "origin" not in curl(closed) + curl(closed, "--cert", ca.cert("stranger"), "--key", ca.key("stranger"))
            assert len(origin.requests) == 4
            assert "it sent no certificate" in str(logged(proxy, 6))


def test_tls_certificates_are_replaced_only_by_good_ones(binary, ca):
    port = free_port()
    with TcpServer(echo) as target:
        ca.issue("live", "old", days=(-80, 3))
        ca.issue("forgotten", hosts="DNS:forgotten.test", days=(-9, -1))
        ca.issue("expired", days=(-9, -1))
        ca.issue("new")
        with Proxy(binary, service("a", port, [target.address], TCP + tls(ca, "live", "forgotten"))) as proxy:
            client = ssl.create_default_context(cafile=ca.cert()).wrap_socket(connect(port), server_hostname=HOST)
            until("the warnings", lambda: "live.crt of service a expires on" in proxy.said() and "forgotten.crt of service a expired on" in proxy.said())
            new_cert, new_key = ca.cert("new").read_bytes(), ca.key("new").read_bytes()
            for cert, key, complaint in (
                (new_cert[:300], new_key, "cut off"),
                (new_cert, ca.key("live").read_bytes(), "does not match"),
                (ca.cert("expired").read_bytes(), ca.key("expired").read_bytes(), "its certificate expired"),
            ):
                ca.cert("live").write_bytes(cert)
                ca.key("live").write_bytes(key)
                until(complaint, lambda complaint=complaint: complaint in proxy.said())
                proxy.reconfigure(service("a", port, [target.address], TCP + tls(ca, "live", "forgotten") + f"retries = {len(complaint) % 9}"))
                assert shown(port) == "old"
            ca.cert("live").write_bytes(new_cert)
            ca.key("live").write_bytes(new_key)
            until("the new certificate", lambda: "uses the new" in proxy.said() and shown(port) == "new")
            assert ask(client, b"still here") == b"still here"


def test_tls_files_that_are_pipes_hold_nothing_up(binary, ca):
    port = free_port()
    ca.issue("server", hosts="DNS:a.test")
    with Proxy(binary, service("a", port, [], tls(ca, "server"))) as proxy:
        os.mkfifo(proxy.home / "pipe")
        proxy.write(service("a", port, [], 'target_tls = { ca = "pipe" }'))
        until("the refusal", lambda: "pipe is not a regular file" in proxy.said())
        os.replace(proxy.home / "pipe", ca.key("server"))
        until("the warning", lambda: f"{ca.key('server')} is not a regular file" in proxy.said())
        assert proxy.stop() == 0


def test_tls_to_targets_checks_both_sides(binary, ca):
    ca.issue("target", hosts="DNS:localhost,DNS:target.test")
    ca.issue("proxy")
    ca.self_sign("stranger")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca.cert())
    context.load_cert_chain(ca.cert("target"), ca.key("target"))
    context.verify_mode = ssl.CERT_REQUIRED
    trust, own, name = f'ca = "{ca.cert()}"', f'cert = "{ca.cert("proxy")}", key = "{ca.key("proxy")}"', 'server_name = "target.test"'
    cases = [
        (HOST, f"{trust}, {own}, {name}", 200), ("localhost", f"{trust}, {own}", 200), (HOST, f"{trust}, {own}", 502),
        (HOST, f"{trust}, {name}", 502), (HOST, f'ca = "{ca.cert("stranger")}", {own}, {name}', 502), (HOST, f"{own}, {name}", 502),
    ]
    ports = [free_port() for _ in cases]
    with Origin(tls=context) as origin:
        toml = "".join(service(f"s{port}", port, [f"{host}:{origin.port}"], f"target_tls = {{ {keys} }}") for port, (host, keys, _) in zip(ports, cases))
        with Proxy(binary, toml):
            assert [fetch(port).status for port in ports] == [status for _, _, status in cases]


def test_a_target_whose_own_certificate_is_trusted_may_have_any_name(binary, ca):
    ca.issue("target", hosts="DNS:elsewhere.test")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(ca.cert("target"), ca.key("target"))
    trusted = {free_port(): file for file in (ca.cert("target"), ca.cert(), ca.cert("server"))}
    with Origin(tls=context) as origin:
        toml = "".join(service(f"s{port}", port, [origin.address], f'target_tls.ca = "{file}"') for port, file in trusted.items())
        with Proxy(binary, toml):
            assert [fetch(port).status for port in trusted] == [200, 502, 502]


def test_tls_on_both_sides_of_tcp_carries_everything_and_the_server_name(binary, ca):
    outer, middle, inner, sent = free_port(), free_port(), free_port(), os.urandom(2_000_000)
    with TcpServer(lambda c: c.sendall(read_all(c))) as target:
        ca.issue("server", hosts="DNS:a.test")
        encrypt = f'send_proxy_protocol = "v2"\ntarget_tls = {{ ca = "{ca.cert()}", server_name = "a.test" }}'
        decrypt = 'accept_proxy_protocol = true\nsend_proxy_protocol = "v2"\n' + tls(ca, "server")
        toml = service("outer", outer, [f"{HOST}:{middle}"], TCP + encrypt) + service("middle", middle, [f"{HOST}:{inner}"], TCP)
        with Proxy(binary, toml + service("inner", inner, [target.address], TCP + decrypt)):
            answer = exchange(outer, sent)
            assert answer.startswith(SIGNATURE) and answer[26:37] == struct.pack("!H", outer) + b"\x02\x00\x06a.test", answer[:40]
            assert answer[37:] == sent
