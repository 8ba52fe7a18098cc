"""Routes of a TCP service, which read the server's name in TLS without ending it."""

from __future__ import annotations

import contextlib
import socket
import ssl
import struct
import time

import pytest
from rig import HOST, free_port
from rig.pki import Authority

from .harness import Origin, Proxy, service, until
from .layer4 import ACCESS_LOG, TcpServer, connect, exchange, logged, read_all
from .test_transport import SIGNATURE, TCP

ROUTES = 'routes = [{ host = ["a.test", "www.a.test"], to = "a" }, { host = "*.b.test", to = "b" }]\n'


def hello(name: str | None, protocols: int = 0) -> bytes:
    """A ClientHello of OpenSSL. Many `protocols` make it long."""
    context, sent = ssl.create_default_context(), ssl.MemoryBIO()
    context.check_hostname = False
    context.set_alpn_protocols([f"{number:0200}" for number in range(protocols)])
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), sent, server_hostname=name).do_handshake()
    return sent.read()


def in_records(record: bytes, length: int) -> bytes:
    pieces = [record[at : at + length] for at in range(5, len(record), length)]
    return b"".join(record[:3] + struct.pack("!H", len(piece)) + piece for piece in pieces)


def mirror(name: bytes) -> TcpServer:
    return TcpServer(lambda connection: connection.sendall(name + read_all(connection)))


def test_a_client_shakes_hands_with_the_target_of_its_name(binary, folder):
    port, ca, contexts = free_port(), Authority(folder / "ca", "test"), {}
    for name, hosts in {"a": "DNS:a.test,DNS:www.a.test", "b": "DNS:*.b.test"}.items():
        ca.issue(name, hosts=hosts)
        contexts[name] = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        contexts[name].load_cert_chain(ca.cert(name), ca.key(name))
    with Origin("a", tls=contexts["a"]) as a, Origin("b", tls=contexts["b"]) as b:
        toml = service("front", port, [], TCP + ROUTES) + service("a", None, [a.address], TCP) + service("b", None, [b.address], TCP)
        with Proxy(binary, ACCESS_LOG + toml) as proxy:
            for name, expected in {"a.test": b"a", "WWW.a.test": b"a", "x.b.test": b"b"}.items():
                with ssl.create_default_context(cafile=ca.cert()).wrap_socket(connect(port), server_hostname=name) as client:
                    client.sendall(b"GET / HTTP/1.0\r\n\r\n")
                    assert read_all(client).endswith(b"\r\n\r\n" + expected)
            assert [exchange(port, sent) for sent in (hello("b.test"), hello(None), b"GET /")] == [b""] * 3
            until("the refusal", lambda: "no route matches b.test" in [line.get("error") for line in logged(proxy)])
            assert ("b", "x.b.test") in [(line["service"], line.get("host")) for line in logged(proxy, 6)]


def test_the_bytes_arrive_unchanged_however_they_are_split(binary):
    port = free_port()
    with mirror(b"a") as a, mirror(b"b") as b, mirror(b"own") as own:
        toml = service("front", port, [own.address], TCP + ROUTES) + service("a", None, [a.address], TCP) + service("b", None, [b.address], TCP)
        with Proxy(binary, toml):
            early = b"\x14\x03\x03\x00\x01\x01\x17\x03\x03\x00\x05early"
            for name, sent in [
                (b"a", hello("a.test") + early), (b"b", hello("x.b.test", protocols=100)), (b"b", in_records(hello("x.b.test"), 1)),
                (b"own", hello("c.test")), (b"own", hello(None)), (b"own", b"?"), (b"own", b"\x16\x03\x01\x00\x04\x01\x00\x00\x00"),
            ]:
                assert exchange(port, sent) == name + sent
            with connect(port) as client:
                client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                sent = in_records(hello("a.test"), 50)
                for at in range(0, len(sent), 23):
                    client.sendall(sent[at : at + 23])
                    time.sleep(0.002)
                client.shutdown(socket.SHUT_WR)
                assert read_all(client) == b"a" + sent


def test_an_endless_or_unfinished_hello_reaches_no_target(binary):
    quick, patient = free_port(), free_port()
    with Origin() as origin:
        more = TCP + 'routes = [{ host = "a.test", to = "a" }]\ntimeouts.request_head = '
        toml = service("quick", quick, [origin.address], more + '"100ms"') + service("patient", patient, [origin.address], more + '"1h"')
        with Proxy(binary, toml + service("a", None, [origin.address], TCP)) as proxy, connect(quick) as client:
            client.sendall(hello("a.test")[:-1])
            assert read_all(client) == b""
            assert exchange(patient, in_records(b"\x16\x03\x01..\x01\x00\xff\x00" + bytes(60_000), 20)) == b""
            until("the reason", lambda: "longer than 64 KiB" in proxy.said())
            assert not origin.connections


def test_the_proxy_protocol_passes_in_and_out_with_the_name(binary):
    port, sent = free_port(), hello("a.test")
    with mirror(b"") as a:
        toml = service("front", port, [], TCP + 'accept_proxy_protocol = true\nroutes = [{ host = "a.test", to = "a" }]')
        with Proxy(binary, toml + service("a", None, [a.address], TCP + 'send_proxy_protocol = "v2"')):
            addresses = bytes([192, 0, 2, 1, 192, 0, 2, 2]) + struct.pack("!HH", 1111, 443)
            header = SIGNATURE + b"\x21\x11\x00\x15" + addresses + b"\x02\x00\x06a.test"
            assert exchange(port, b"PROXY TCP4 192.0.2.1 192.0.2.2 1111 443\r\n" + sent) == header + sent


def test_the_guards_of_both_services_and_of_the_route_apply(binary):
    port, closed, deny = free_port(), free_port(), f'rules.deny = ["{HOST}"]'
    routes = f'routes = [{{ host = "a.test", to = "a" }}, {{ host = "b.test", to = "b" }}, {{ host = "c.test", to = "a", {deny} }}]\n'
    with mirror(b"a") as a:
        toml = service("front", port, [], TCP + routes) + service("closed", closed, [], TCP + routes + deny)
        with Proxy(binary, toml + service("a", None, [a.address], TCP) + service("b", None, [a.address], TCP + deny)):
            ways = [(port, "a.test"), (port, "b.test"), (port, "c.test"), (closed, "a.test")]
            assert [exchange(at, hello(name))[:1] for at, name in ways] == [b"a", b"", b"", b""]


def test_a_hello_that_cannot_be_read_does_not_get_round_the_guard_of_a_route(binary):
    guarded, plain, sent = free_port(), free_port(), hello("a.test")
    odd = in_records(sent[:5] + b"\x63" + sent[6:], len(sent))
    with mirror(b"own") as own:
        toml = service("guarded", guarded, [own.address], TCP + f'routes = [{{ host = "a.test", rules.deny = ["{HOST}"] }}]')
        toml += service("plain", plain, [own.address], TCP + 'routes = [{ host = "a.test", to = "a" }]')
        with Proxy(binary, toml + service("a", None, [own.address], TCP)):
            ways = [(guarded, odd), (guarded, hello("b.test")), (guarded, b"SSH-2.0"), (plain, odd)]
            assert [exchange(port, first)[:3] for port, first in ways] == [b"", b"own", b"own", b"own"]


@pytest.mark.parametrize(
    ("route", "other", "why"),
    [
        ('{ host = "a.test", path = "/", to = "a" }', TCP, "only the name in TLS"),
        ('{ to = "a" }', TCP, "needs a host"),
        ('{ host = "a.test", to = "a" }', "", "route to a tcp service"),
        ('{ host = "a.test", to = "a" }', TCP + f'listen = "{HOST}:1"\ntls.certificates = [{{ cert = "a", key = "b" }}]', "would not apply"),
    ],
)
def test_a_route_that_cannot_work_is_refused(binary, route, other, why):
    toml = service("front", free_port(), [], f"{TCP}routes = [{route}]") + service("a", None, [f"{HOST}:2"], other)
    with Proxy(binary, toml, "--check", ports=[]) as proxy:
        assert proxy.exit_status() != 0 and why in proxy.said(), proxy.said()
