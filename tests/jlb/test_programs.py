"""One table of packets for both paths: packet in, verdict of XDP, packet out.

The program of a running machine gets each frame by `BPF_PROG_TEST_RUN`. A twin on the user-space path gets the same packet over its cable,
and has to do the same with it. Where XDP passes a packet unchanged, the outcome is that of user space.
"""

from __future__ import annotations

import ctypes
import hmac
import json
import os
import platform
import socket
import struct
import zlib
from typing import Callable, NamedTuple

import pytest

from .echo import connect, datagrams, host_of, serve_tcp, serve_udp
from .network import CLIENT, FAMILIES, SERVICE, SERVICE6, Machine, shell, until

DROP, PASS, TX = 1, 2, 3
TCP, UDP, SYN, RST, ACK = 6, 17, 0x02, 0x04, 0x10
SYS_BPF = {"x86_64": 321, "aarch64": 280}[platform.machine()]
PROG_TEST_RUN, PROG_GET_FD_BY_ID = 10, 13
NOT_LISTENING = 6
LIBC = ctypes.CDLL(None, use_errno=True)


def bpf(command, attributes):
    buffer = ctypes.create_string_buffer(attributes, 128)
    result = LIBC.syscall(SYS_BPF, command, buffer, 128)
    assert result >= 0, os.strerror(ctypes.get_errno())
    return result, buffer.raw


def run_program(machine, packet):
    """The verdict, the packet that comes out, and whether it is tagged for TC to deliver."""
    [link] = json.loads(machine.shell("ip -json link show eth0"))
    program, _ = bpf(PROG_GET_FD_BY_ID, struct.pack("I", link["xdp"]["prog"]["id"]))
    frame = bytes(12) + ether_type(packet) + packet
    given, out = ctypes.create_string_buffer(frame), ctypes.create_string_buffer(4096)
    context = ctypes.create_string_buffer(struct.pack("6I", 0, len(frame), 0, link["ifindex"], 0, 0))
    with machine.inside():
        fields = (program, 0, len(frame), 4096, ctypes.addressof(given), ctypes.addressof(out), 1, 0, 24, 0, ctypes.addressof(context))
        _, verdict, _, length = struct.unpack_from("4I", bpf(PROG_TEST_RUN, struct.pack("4I2Q4IQ", *fields))[1])
    os.close(program)
    assert out[12:14] == ether_type(out[14:length])
    return verdict, out[14:length], out[6:10] == b"\xff" * 4


def ether_type(packet):
    return b"\x08\x00" if packet[0] >> 4 == 4 else b"\x86\xdd"


def checksum(data):
    total = sum(struct.unpack(f"!{len(data) // 2}H", data))
    return (~(total % 0xFFFF or 0xFFFF) & 0xFFFF).to_bytes(2, "big")


def ip(source, destination, protocol, payload):
    if ":" in source:
        return struct.pack("!IHBB", 6 << 28, len(payload), protocol, 64) + b"".join(socket.inet_pton(socket.AF_INET6, it) for it in (source, destination)) + payload
    head, addresses = struct.pack("!BxH2xHBB", 0x45, 20 + len(payload), 0x4000, 64, protocol), socket.inet_aton(source) + socket.inet_aton(destination)
    return head + checksum(head + addresses) + addresses + payload


def segment(source, destination, flags, data=b""):
    return ip(source[0], destination[0], TCP, struct.pack("!HHIIBB6x", source[1], destination[1], 1, 7, 0x50, flags) + data)


def datagram(source, destination, data):
    return ip(source[0], destination[0], UDP, struct.pack("!HHHxx", source[1], destination[1], 8 + len(data)) + data)


def without_hops(packet):
    """The kernel takes one from the hops of a packet that it forwards, and may number one that it sends."""
    return packet[:4] + packet[6:8] + packet[9:10] + packet[12:] if packet[0] >> 4 == 4 else packet[:7] + packet[8:]


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


class Twin:
    """An ingress, a host and an egress of one path, with a known connection and a known UDP flow of each family.

    A further machine has all roles but the tracker's. It has flows of its own, and knows the UDP flows of the host.
    """

    def __init__(self, lab, path, port):
        self.lab, self.port = lab, port
        flags = f"--path {path} --flows-max 10000"
        services = ",".join(f"{address}:{port}{udp}" for address in (SERVICE, f"[{SERVICE6}]") for udp in ("", "/udp"))
        self.ingress = lab.add("ingress", f"{flags} --probe-every 0s")
        self.host = lab.add("host-agent", f"{flags} --serve {services},{SERVICE}:{port + 1} --udp-idle 10m")
        self.egress = lab.add("egress", flags)
        serve_tcp(self.host, port)
        serve_udp(self.host, port)
        self.whole = lab.add("host-agent", f"{flags} --also ingress --probe-every 0s --udp-idle 10m --serve {services.replace(f':{port}', f':{port + 2}')}")
        serve_tcp(self.whole, port + 2)
        serve_udp(self.whole, port + 2)

    def open_flows(self, tracker):
        self.tracker, self.secret = tracker, self.lab.cluster[0].do("GET /v1/kv/quorate/jlb/fleet").json()["secret"].encode()
        self.lab.route(self.ingress)
        self.sockets = {(family, TCP): connect(self.lab, family, self.port)[0] for family in FAMILIES}
        self.sockets.update({(family, UDP): datagrams(self.lab, family, self.port) for family in FAMILIES})
        for family in FAMILIES:
            host_of(self.sockets[family, UDP])
            self.egress.shell(f"ip neighbour replace {self.router(family)} dev eth0 lladdr {self.router_mac()}")
        self.lab.route(self.whole)
        self.own = {(family, TCP): connect(self.lab, family, self.port + 2)[0] for family in FAMILIES}
        self.own.update({(family, UDP): datagrams(self.lab, family, self.port + 2) for family in FAMILIES})
        for family in FAMILIES:
            host_of(self.own[family, UDP])
            host_of(self.sockets[family, UDP])

    def own_ends(self, family, protocol):
        """The client and the service of a flow at the machine with all roles."""
        return self.own[family, protocol].getsockname()[:2], (FAMILIES[family][0], self.port + 2)

    def router(self, family):
        return f"10.90.{self.egress.number}.1" if family == socket.AF_INET else f"2001:db8:{self.egress.number}::1"

    def router_mac(self):
        return json.loads(shell(f"ip -json link show {self.egress.cable}"))[0]["address"]

    def ends(self, family, protocol):
        """The client and the service of a known flow."""
        return self.sockets[family, protocol].getsockname()[:2], (FAMILIES[family][0], self.port)

    def token(self, purpose):
        return hmac.digest(self.secret, purpose.encode(), "sha256")

    def gue(self, purpose, inner):
        return bytes([2, 4 if inner[0] >> 4 == 4 else 41, 0, 0]) + self.token(purpose)[:8] + inner

    def to(self, machine, payload, sender=None):
        return datagram(((sender or self.tracker).address, 6080), (machine.address, 6080), payload)

    def offer(self, port):
        """As a tracker sends it. Its ballot is old, so that the agent reserves nothing."""
        service = b"\4" + socket.inet_aton(SERVICE) + struct.pack("<HB", port, TCP)
        body = b"\x09\4" + socket.inet_aton(CLIENT) + struct.pack("<H", 9) + service + b"\0\0\0"
        number = zlib.crc32(service)
        signature = hmac.digest(self.token("signature"), socket.inet_aton(self.tracker.address) + socket.inet_aton(self.host.address) + body, "sha256")
        return self.to(self.host, b"\x24\xff\0\0" + self.token("control")[:8] + struct.pack("<II", 1, number) + body + signature[:16])


class Row(NamedTuple):
    machine: Machine
    packet: bytes
    verdict: int
    #: Whether a packet that leaves the machine, or reaches its sockets, is the right one. Or the reason for which the packet is dropped.
    outcome: Callable[[bytes], bool] | str
    #: Whether XDP passes it on to a socket, and not to the process.
    is_delivered: bool = False


def is_same(packet):
    return lambda out: without_hops(out) == without_hops(packet)


def forwarded(twin, packet, ingress=None):
    ingress = ingress or twin.ingress

    def is_wrapped(out):
        addresses = socket.inet_aton(ingress.address) + socket.inet_aton(twin.host.address)
        is_outer = out[12:20] == addresses and out[22:26] == struct.pack("!HH", 6080, len(out) - 20) and checksum(out[:20]) == bytes(2)
        return is_outer and out[28:40] == twin.gue("request", packet)[:12] and is_same(packet)(out[40:])

    return Row(ingress, packet, TX, is_wrapped)


def unwrapped(twin, machine, purpose, packet, verdict):
    return Row(machine, twin.to(machine, twin.gue(purpose, packet)), verdict, is_same(packet), verdict == PASS)


def kept(twin, packet, *, is_delivered=True):
    return Row(twin.whole, packet, PASS, is_same(packet), is_delivered)


def stranger(family):
    return FAMILIES[family][1], 9


def is_reset(out):
    return len(out) in (40, 60) and out[-7] == RST | ACK


def is_too_big(out):
    return out[20:22] == b"\3\4" and out[26:28] == struct.pack("!H", 1460) or out[40:41] == b"\2" and out[44:48] == struct.pack("!I", 1460)


def is_rejected_as_not_listening(out):
    """XDP turns the offer back with a note, and the agent writes a message."""
    return out[40:48] == struct.pack("<II", 2, NOT_LISTENING << 28) or out[48:49] == b"\x0b" and out[:-16][-1] == varint(NOT_LISTENING << 28)[-1]


OF_EACH_FAMILY = {
    "a segment of a known flow": lambda it, family: forwarded(it, segment(*it.ends(family, TCP), ACK, b"data")),
    "a datagram of a known flow": lambda it, family: forwarded(it, datagram(*it.ends(family, UDP), b"odd")),
    "the largest datagram": lambda it, family: forwarded(it, datagram(*it.ends(family, UDP), bytes(1432 if family == socket.AF_INET else 1412))),
    "one byte more": lambda it, family: Row(it.ingress, datagram(*it.ends(family, UDP), bytes(1433 if family == socket.AF_INET else 1413)), PASS, is_too_big),
    "a SYN of a known flow": lambda it, family: forwarded(it, segment(*it.ends(family, TCP), SYN))._replace(verdict=PASS, outcome=lambda out: out[-7] == SYN),
    "a segment of no flow": lambda it, family: Row(it.ingress, segment(stranger(family), it.ends(family, TCP)[1], ACK), PASS, "no_flow"),
    "a SYN for no service": lambda it, family: Row(it.ingress, segment(stranger(family), (FAMILIES[family][0], 79), SYN), PASS, is_reset),
    "half a header": lambda it, family: Row(it.ingress, ip(FAMILIES[family][1], FAMILIES[family][0], TCP, bytes(10)), PASS, "malformed"),
    "a request of an open flow": lambda it, family: unwrapped(it, it.host, "request", datagram(*it.ends(family, UDP), b"in"), PASS),
    "a request of no open flow": lambda it, family: Row(it.host, it.to(it.host, it.gue("request", segment(stranger(family), it.ends(family, TCP)[1], ACK))), PASS, lambda out: out[48:49] == b"\x0d"),
    "a reply": lambda it, family: unwrapped(it, it.egress, "reply", datagram(*reversed(it.ends(family, UDP)), b"out"), TX),
    "all roles: a segment of an own flow": lambda it, family: kept(it, segment(*it.own_ends(family, TCP), ACK, b"data")),
    "all roles: a datagram of an own flow": lambda it, family: kept(it, datagram(*it.own_ends(family, UDP), b"own")),
    "all roles: a SYN of an own flow": lambda it, family: kept(it, segment(*it.own_ends(family, TCP), SYN), is_delivered=False),
    "all roles: a datagram of another host's flow": lambda it, family: forwarded(it, datagram(*it.ends(family, UDP), b"far"), it.whole),
    "all roles: a segment of no flow": lambda it, family: Row(it.whole, segment(stranger(family), it.own_ends(family, TCP)[1], ACK), PASS, "no_flow"),
    "all roles: a request of an own flow": lambda it, family: unwrapped(it, it.whole, "request", datagram(*it.own_ends(family, UDP), b"in"), PASS),
    "all roles: a request of another host's flow": lambda it, family: Row(it.whole, it.to(it.whole, it.gue("request", datagram(*it.ends(family, UDP), b"in"))), PASS, lambda out: out[48:49] == b"\x0d"),
}
OTHERS = {
    "GUE from a stranger": lambda it, _: Row(it.host, it.to(it.host, bytes(40), it.lab.client), DROP, "unknown_sender"),
    "GUE without the token": lambda it, _: Row(it.host, it.to(it.host, b"\2\4" + bytes(40)), DROP, "forged"),
    "GUE that is too short": lambda it, _: Row(it.egress, it.to(it.egress, b"\2"), DROP, "malformed"),
    "an offer for a server that does not listen": lambda it, _: Row(it.host, it.offer(it.port + 1), TX, is_rejected_as_not_listening),
    "an offer for a fit server": lambda it, _: Row(it.host, it.offer(it.port), PASS, lambda out: out[48:49] == b"\x0b" and not is_rejected_as_not_listening(out)),
}
TABLE = [pytest.param(row, family, id=f"{name}, {family.name}") for name, row in OF_EACH_FAMILY.items() for family in FAMILIES]
TABLE += [pytest.param(row, None, id=name) for name, row in OTHERS.items()]


@pytest.fixture(scope="module")
def twins(lab):
    tracker, both = lab.add("tracker"), (Twin(lab, "generic-xdp", 80), Twin(lab, "user-space", 90))
    lab.settle()
    for twin in both:
        until("only one service is unfit", lambda twin=twin: len(lab.reports()[twin.host.address]["unfit"]) == 1)
        twin.open_flows(tracker)
    return both


@pytest.mark.parametrize(("row", "family"), TABLE)
def test_xdp_does_what_the_table_says(twins, row, family):
    machine, packet, verdict, outcome, is_delivered = row(twins[0], family)
    seen, out, is_tagged = run_program(machine, packet)
    assert seen == verdict
    assert is_tagged == (is_delivered and (machine is twins[0].whole or family == socket.AF_INET6))
    is_left_to_user_space = verdict == PASS and not is_delivered
    assert out == packet if verdict == DROP or is_left_to_user_space else outcome(out), out.hex()


@pytest.mark.parametrize(("row", "family"), TABLE)
def test_user_space_does_what_the_table_says(lab, twins, row, family):
    machine, packet, _, outcome, _ = row(twins[1], family)
    mac = bytes.fromhex(json.loads(machine.shell("ip -json link show eth0"))[0]["address"].replace(":", ""))
    before = isinstance(outcome, str) and lab.reports()[machine.address]["dropped"].get(outcome, 0)
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as cable, machine.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(3)) as tap:
        cable.sendto(packet, (machine.cable, int.from_bytes(ether_type(packet), "big"), 0, 0, mac))
        if isinstance(outcome, str):
            until(f"it counts {outcome}", lambda: lab.reports()[machine.address]["dropped"].get(outcome, 0) > before)
            return

        def has_come_out():
            out, (device, _, kind, *_) = tap.recvfrom(1 << 16)
            return (kind == socket.PACKET_OUTGOING) == (device == "eth0") and outcome(out)

        until("the right packet comes out", lambda: any(has_come_out() for _ in range(20)), patience_s=20)
