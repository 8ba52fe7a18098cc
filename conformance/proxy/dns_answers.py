#!/usr/bin/env python3
"""The proxy's DNS server, asked by dig."""

from __future__ import annotations

import os
import re
import socket
import struct
import subprocess
import sys

from harness import HOST, PATIENCE_S, Origin, Proxy, Response, free_port, program, run, service, until
from layer4 import ask, connect, read_all

PORT = free_port()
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
status = [200]


def dig(*words: str) -> str:
    command = [program("dig"), "-r", f"@{HOST}", "-p", str(PORT), "+tries=1", f"+time={PATIENCE_S}", *words]
    text = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    assert "malformed" not in text and "extra bytes" not in text, text
    return text


def short(*words: str) -> list[str]:
    return sorted(dig("+short", *words).splitlines())


def summary(*words: str) -> tuple[str, str, int, bool]:
    """The status, the flags, the number of answers, and whether an SOA record says for how long there are none."""
    text = dig(*words)
    code, flags, count = re.findall(r"status: (\w+).*?flags: ([a-z ]*);.*?ANSWER: (\d+)", text, re.DOTALL)[0]
    return code, flags, int(count), bool(re.search(r"AUTHORITY SECTION:\nlb\.test\.\s+0\s+IN\s+SOA", text))


def addresses_are_those_of_targets_that_take_requests() -> None:
    for carrier in ("+notcp", "+tcp"):
        assert short(carrier, "web.service.lb.test") == ["127.0.0.11", "127.0.0.12"]
    assert short("web.service.lb.test", "AAAA") == ["::1"]
    assert short("canary.web.service.lb.test") == ["127.0.0.12"]
    assert short("dark.web.service.lb.test") == ["127.0.0.13"]
    until("the name's address", lambda: "127.0.0.1" in short("named.service.lb.test"))
    assert re.search(r"\nWeB\.Service\.LB\.test\.\s+0\s+IN\s+A\s", dig("WeB.Service.LB.test"))


def srv_records_lead_to_addresses() -> None:
    expected = ["1 1 80 7f00000c.addr.lb.test.", "1 1 81 7f00000b.addr.lb.test.", f"1 1 82 {1:032x}.addr.lb.test.", "1 3 80 7f00000b.addr.lb.test."]
    for name in ("web.service", "_web._tcp.service", "_web._tcp"):
        assert short(f"{name}.lb.test", "SRV") == expected
    assert short("_web._canary.service.lb.test", "SRV") == expected[:1]
    additional = dig("+noall", "+additional", "web.service.lb.test", "SRV").splitlines()
    assert len(additional) == 3, additional
    for name, _, _, kind, address in map(str.split, additional):
        assert short(name, kind) == [address]


def a_target_leaves_the_answer_while_it_fails_its_check() -> None:
    assert short("checked.service.lb.test") == [HOST]
    status[0] = 500
    until("an empty answer", lambda: summary("checked.service.lb.test") == ("NOERROR", "qr aa rd", 0, True))
    status[0] = 200
    until("the target", lambda: short("checked.service.lb.test") == [HOST])


def the_order_varies() -> None:
    with connect(PORT, socket.SOCK_DGRAM) as client:
        assert len({ask(client, QUERY) for _ in range(64)}) == 2


def a_missing_name_differs_from_a_missing_record() -> None:
    for name in ("nope.service", "nope.web.service", "a.stable.web.service", "_nope._tcp.service", "7f00.addr", "web", r"canary\.web.service"):
        assert summary(f"{name}.lb.test") == ("NXDOMAIN", "qr aa rd", 0, True), name
    empty = ["web.service.lb.test TXT", "web.service.lb.test TYPE999", "empty.web.service.lb.test", "7f00000b.addr.lb.test AAAA"]
    for question in [*empty, "service.lb.test", "_tcp.service.lb.test", "lb.test"]:
        assert summary(*question.split()) == ("NOERROR", "qr aa rd", 0, True), question
    assert summary("+norecurse", "lb.test", "SOA") == ("NOERROR", "qr aa", 1, False)


def other_domains_classes_and_operations_are_refused() -> None:
    for question in ("example.com", "test", "web.service.xlb.test", ". NS", "web.service.lb.test CH TXT"):
        assert summary(*question.split()) == ("REFUSED", "qr rd", 0, False), question
    assert summary("+opcode=update", "lb.test")[0] == "NOTIMP"
    assert summary("+header-only")[0] == "FORMERR"
    assert summary("+edns=1", "+noednsnegotiation", "web.service.lb.test")[::2] == ("BADVERS", 0)


def long_answers_are_truncated_to_the_size_that_the_client_names() -> None:
    for flag, name, size_max, is_cut in (("+noedns", "n50", 512, True), ("+bufsize=700", "n50", 700, True), ("+bufsize=1232", "n50", 1232, False), ("+bufsize=4096", "n200", 1232, True)):
        text = dig("+ignore", flag, f"{name}.service.lb.test")
        assert size_max * 0.6 < int(re.findall(r"rcvd: (\d+)", text)[0]) <= size_max and (" tc " in text) == is_cut, text
        assert ("EDNS: version: 0" in text) == (flag != "+noedns")
    assert len(set(short("n200.service.lb.test"))) == 200  # dig asks again over TCP
    assert summary("+tcp", "n600.service.lb.test", "SRV")[:3] == ("NOERROR", "qr aa rd", 512)


def an_answer_or_a_fragment_gets_no_answer() -> None:
    with connect(PORT, socket.SOCK_DGRAM) as client:
        for silent in (ask(client, QUERY), QUERY[:11], b""):
            client.send(silent)
        assert ask(client, b"\0\x09" + QUERY[2:-1])[:4] == b"\0\x09\x80\x01"  # FORMERR, and nothing before it


def one_connection_carries_several_queries() -> None:
    with connect(PORT) as client:
        client.sendall((struct.pack("!H", len(QUERY)) + QUERY) * 3)
        client.shutdown(socket.SHUT_WR)
        answers = read_all(client)
        assert len(answers) == 3 * (2 + int.from_bytes(answers[:2], "big")) > 3 * len(QUERY)


CHECKS = [
    addresses_are_those_of_targets_that_take_requests, srv_records_lead_to_addresses, a_target_leaves_the_answer_while_it_fails_its_check,
    the_order_varies, a_missing_name_differs_from_a_missing_record, other_domains_classes_and_operations_are_refused,
    long_answers_are_truncated_to_the_size_that_the_client_names, an_answer_or_a_fragment_gets_no_answer, one_connection_carries_several_queries,
]

if __name__ == "__main__":
    with Origin(answer=lambda _: Response(status[0])) as origin:
        checked = service("checked", None, [origin.address], 'health = { interval = "30ms", timeout = "30s" }')
        with Proxy(os.path.abspath(sys.argv[1]), f'[proxy]\ndns = "{HOST}:{PORT}"\ndns_domain = "lb.test"\n{SERVICES}{checked}'):
            until("the first check", lambda: short("checked.service.lb.test"))
            run("proxy dns", {check.__name__: check for check in CHECKS}, at_once=3)
