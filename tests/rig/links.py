"""Delays every IP packet between nodes that have network namespaces of their own.

Each node gets a TUN device, and a route through it to each node that is far away. A process reads the packets from the devices, holds
them for half a round trip, and writes them to the receiver's device. So handshakes, acknowledgements and datagrams are all delayed, and
clients and nodes that are near each other keep the bridge. Rejected: `tc netem`, because many kernels of virtual machines lack it.
"""

from __future__ import annotations

import collections
import contextlib
import fcntl
import multiprocessing
import os
import select
import socket
import struct
import time
from collections.abc import Iterable, Iterator

from .network import Network, ip

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
PACKET_BYTES_MAX = 2048
DESTINATION = slice(16, 20)


def open_device(network: Network, node: int) -> int:
    name, space = f"far{node}", network.space(node)
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
    ip("link", "set", name, "netns", space)
    ip("-n", space, "link", "set", name, "txqueuelen", "10000", "up")
    return device


def carry(devices: dict[bytes, int], one_way_s: float) -> None:
    """Moves packets for ever. All have the same delay, so they are due in the order in which they came."""
    with contextlib.suppress(PermissionError):
        os.nice(-10)  # or a busy machine would add to the delay
    sources, under_way = list(devices.values()), collections.deque()
    while True:
        wait = max(0, under_way[0][0] - time.monotonic()) if under_way else None
        for source in select.select(sources, [], [], wait)[0]:
            packet = os.read(source, PACKET_BYTES_MAX)
            if packet[0] >> 4 == 4 and packet[DESTINATION] in devices:
                under_way.append((time.monotonic() + one_way_s, packet))
        while under_way and under_way[0][0] <= time.monotonic():
            packet = under_way.popleft()[1]
            os.write(devices[packet[DESTINATION]], packet)


@contextlib.contextmanager
def delayed(network: Network, distant: Iterable[int], round_trip_ms: float) -> Iterator[None]:
    """Gives that round trip to all links of the `distant` nodes, also to connections that are open."""
    nodes = range(network.count)
    devices = {socket.inet_aton(network.address(node)): open_device(network, node) for node in nodes}
    carrier = multiprocessing.Process(target=carry, args=(devices, round_trip_ms / 2000), daemon=True)
    carrier.start()
    try:
        pairs = {pair for far in distant for other in nodes if other != far for pair in [(far, other), (other, far)]}
        for here, there in pairs if round_trip_ms else []:
            ip("-n", network.space(here), "route", "add", network.address(there), "dev", f"far{here}", "src", network.address(here))
        yield
        for node in nodes:
            ip("-n", network.space(node), "route", "flush", "dev", f"far{node}")
        time.sleep(round_trip_ms / 1000)  # or the end of the delay would lose the packets that are under way
    finally:
        carrier.kill()
        carrier.join()
        for device in devices.values():
            os.close(device)
