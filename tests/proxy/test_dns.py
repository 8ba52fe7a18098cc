"""The proxy's DNS server, asked by dig."""

from __future__ import annotations

import re
import socket
import struct

import pytest
from rig import HOST, free_port, run

from .harness import PATIENCE_S, Origin, Proxy, Response, program, service, until
from .layer4 import ask, connect, read_all

#: No proxy connects to these targets: their services have neither a listener nor a health check.
SERVICES = """
[services.web]
groups = { stable = 9, canary = 1, dark = 0, empty = 1 }
targets = [
  { address = "127.0.0.11:80", group = "stable", weight = 3 }, { address = "127.0.0.11:81", group = "stable" },
  { address = "[::1]:82", group = "stable" }, { address = "127.0.0.12:80", group = "canary" },
  { address = "127.0.0.13:80", group = "dark" }, { address = "127.0.0.14:80", group = "stable", draining = true },
]
""" + service("named", None, ["localhost:80"]) + "".join(
    service(f"n{count}", None, [f"127.0.{n // 250}.{n % 250 + 1}:80" for n in range(count)]) for count in (50, 200, 600)
)
QUERY = struct.pack("!6H", 7, 0x0100, 1, 0, 0, 0) + b"\3web\7service\2lb\4test\0\0\1\0\1"


class Dns:
    """Asks the proxy on `port`. `status` is what the target of the service `checked` answers."""

    def __init__(self) -> None:
        self.port, self.status = free_port(), 200

    def dig(self, *words: str) -> str:
        text = run(program("dig"), "-r", f"@{HOST}", "-p", self.port, "+tries=1", f"+time={PATIENCE_S}", *words)
        assert "malformed" not in text and "extra bytes" not in text
        return text

    def short(self, *words: str) -> list[str]:
        return sorted(self.dig("+short", *words).splitlines())

    def summary(self, *words: str) -> tuple[str, str, int, bool]:
        """The status, the flags, the number of answers, and whether an SOA record says for how long there are none."""
        text = self.dig(*words)
        code, flags, count = re.findall(r"status: (\w+).*?flags: ([a-z ]*);.*?ANSWER: (\d+)", text, re.DOTALL)[0]
        return code, flags, int(count), bool(re.search(r"AUTHORITY SECTION:\nlb\.test\.\s+0\s+IN\s+SOA", text))


@pytest.fixture(scope="module")
def dns(binary, module_folder):
    dns = Dns()
    with Origin(answer=lambda _: Response(dns.status)) as origin:
        checked = service("checked", None, [origin.address], 'health = { interval = "30ms", timeout = "30s" }')
        with Proxy(binary, f'[proxy]\ndns = "{HOST}:{dns.port}"\ndns_domain = "lb.test"\n{SERVICES}{checked}'):
            until("the first check", lambda: dns.short("checked.service.lb.test"))
            yield dns


def test_addresses_are_those_of_targets_that_take_requests(dns):
    for carrier in ("+notcp", "+tcp"):
        assert dns.short(carrier, "web.service.lb.test") == ["127.0.0.11", "127.0.0.12"]
    assert dns.short("web.service.lb.test", "AAAA") == ["::1"]
    assert dns.short("canary.web.service.lb.test") == ["127.0.0.12"]
    assert dns.short("dark.web.service.lb.test") == ["127.0.0.13"]
    until("the name's address", lambda: "127.0.0.1" in dns.short("named.service.lb.test"))
    assert re.search(r"\nWeB\.Service\.LB\.test\.\s+0\s+IN\s+A\s", dns.dig("WeB.Service.LB.test"))


def test_srv_records_lead_to_addresses(dns):
    expected = ["1 1 80 7f00000c.addr.lb.test.", "1 1 81 7f00000b.addr.lb.test.", f"1 1 82 {1:032x}.addr.lb.test.", "1 3 80 7f00000b.addr.lb.test."]
    for name in ("web.service", "_web._tcp.service", "_web._tcp"):
        assert dns.short(f"{name}.lb.test", "SRV") == expected
    assert dns.short("_web._canary.service.lb.test", "SRV") == expected[:1]
    additional = dns.dig("+noall", "+additional", "web.service.lb.test", "SRV").splitlines()
    assert len(additional) == 3, additional
    for name, _, _, kind, address in map(str.split, additional):
        assert dns.short(name, kind) == [address]


def test_a_target_leaves_the_answer_while_it_fails_its_check(dns):
    assert dns.short("checked.service.lb.test") == [HOST]
    dns.status = 500
    until("an empty answer", lambda: dns.summary("checked.service.lb.test") == ("NOERROR", "qr aa rd", 0, True))
    dns.status = 200
    until("the target", lambda: dns.short("checked.service.lb.test") == [HOST])


def test_the_order_varies(dns):
    with connect(dns.port, socket.SOCK_DGRAM) as client:
        assert len({ask(client, QUERY) for _ in range(64)}) == 2


def test_a_missing_name_differs_from_a_missing_record(dns):
    for name in ("nope.service", "nope.web.service", "a.stable.web.service", "_nope._tcp.service", "7f00.addr", "web", r"canary\.web.service"):
        assert dns.summary(f"{name}.lb.test") == ("NXDOMAIN", "qr aa rd", 0, True), name
    empty = ["web.service.lb.test TXT", "web.service.lb.test TYPE999", "empty.web.service.lb.test", "7f00000b.addr.lb.test AAAA"]
    for question in [*empty, "service.lb.test", "_tcp.service.lb.test", "lb.test"]:
        assert dns.summary(*question.split()) == ("NOERROR", "qr aa rd", 0, True), question
    assert dns.summary("+norecurse", "lb.test", "SOA") == ("NOERROR", "qr aa", 1, False)


def test_other_domains_classes_and_operations_are_refused(dns):
    for question in ("example.com", "test", "web.service.xlb.test", ". NS", "web.service.lb.test CH TXT"):
        assert dns.summary(*question.split()) == ("REFUSED", "qr rd", 0, False), question
    assert dns.summary("+opcode=update", "lb.test")[0] == "NOTIMP"
    assert dns.summary("+header-only")[0] == "FORMERR"
    assert dns.summary("+edns=1", "+noednsnegotiation", "web.service.lb.test")[::2] == ("BADVERS", 0)


def test_long_answers_are_truncated_to_the_size_that_the_client_names(dns):
    for flag, name, size_max, is_cut in (("+noedns", "n50", 512, True), ("+bufsize=700", "n50", 700, True), ("+bufsize=1232", "n50", 1232, False), ("+bufsize=4096", "n200", 1232, True)):
        text = dns.dig("+ignore", flag, f"{name}.service.lb.test")
        assert size_max * 0.6 < int(re.findall(r"rcvd: (\d+)", text)[0]) <= size_max and (" tc " in text) == is_cut, text
        assert ("EDNS: version: 0" in text) == (flag != "+noedns")
    assert len(set(dns.short("n200.service.lb.test"))) == 200  # dig asks again over TCP
    assert dns.summary("+tcp", "n600.service.lb.test", "SRV")[:3] == ("NOERROR", "qr aa rd", 512)


def test_an_answer_or_a_fragment_gets_no_answer(dns):
    with connect(dns.port, socket.SOCK_DGRAM) as client:
        for silent in (ask(client, QUERY), QUERY[:11], b""):
            client.send(silent)
        assert ask(client, b"\0\x09" + QUERY[2:-1])[:4] == b"\0\x09\x80\x01"  # FORMERR, and nothing before it


def test_one_connection_carries_several_queries(dns):
    with connect(dns.port) as client:
        client.sendall((struct.pack("!H", len(QUERY)) + QUERY) * 3)
        client.shutdown(socket.SHUT_WR)
        answers = read_all(client)
        assert len(answers) == 3 * (2 + int.from_bytes(answers[:2], "big")) > 3 * len(QUERY)
