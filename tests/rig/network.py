"""A network namespace for each node, on a bridge that also connects the clients. Needs root.

| fault                                 | how                                                                                        |
|---------------------------------------|--------------------------------------------------------------------------------------------|
| `cut`, `cut_one_way`, `cut_clients`   | iproute2 alone: the sender gets a hardware address that nobody has, and so is told nothing |
| `losing` all, some or large packets   | nftables at the receiver                                                                   |
| `rejecting`                           | the same, and the sender gets a reset or an ICMP error                                     |
| `thin`                                | token buckets at both ends of a node's cable                                               |
| `flapping`                            | any fault that is a context manager, by turns on and off                                   |

All but `cut_clients` leave the way between clients and nodes alone.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor

from .process import attempt, run

NOBODY = ("lladdr", "02:00:00:00:00:01", "nud", "permanent")
#: How long a packet may wait for a thin link before it is dropped.
QUEUE_MS_MAX = 200
#: One direction between two nodes: the sender and the receiver.
Link = tuple[int, int]


def ip(*words: str) -> None:
    run("ip", *words)


def towards(senders: Iterable[int], receivers: Iterable[int]) -> list[Link]:
    """The direction from each sender to each receiver."""
    return [(sender, receiver) for sender, receiver in itertools.product(senders, receivers) if sender != receiver]


def between(some: Iterable[int], others: Iterable[int]) -> list[Link]:
    """Both directions between each of some nodes and each of the others."""
    return [link for one, other in towards(some, others) for link in ((one, other), (other, one))]


@contextlib.contextmanager
def flapping(fault: Callable[[], contextlib.AbstractContextManager[object]], broken_s: float, well_s: float) -> Iterator[None]:
    """Begins and ends a fault again and again, on a thread."""
    over = threading.Event()

    def flap() -> None:
        while not over.is_set():
            with fault():
                over.wait(broken_s)
            over.wait(well_s)

    with ThreadPoolExecutor(1) as thread:
        flaps = thread.submit(flap)
        try:
            yield
        finally:
            over.set()
        flaps.result()


class Network:
    """A context manager. Its methods take the index of a node, counted from 0. A process can have one network at a time."""

    def __init__(self, count: int = 3) -> None:
        pid = os.getpid()
        self.count, self.bridge, self.subnet = count, f"qp{pid % 100_000}", f"10.{64 + pid // 256 % 64}.{pid % 256}"
        self.tables = (f"fault{number}" for number in itertools.count())

    def __enter__(self) -> Network:  # noqa: PYI034
        ip("link", "add", self.bridge, "type", "bridge")
        ip("addr", "add", f"{self.subnet}.254/24", "dev", self.bridge)
        ip("link", "set", self.bridge, "up")
        for node in range(self.count):
            space, link = self.space(node), f"{self.bridge}n{node}"
            ip("netns", "add", space)
            ip("link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", space)
            ip("link", "set", link, "master", self.bridge, "up")
            ip("-n", space, "addr", "add", f"{self.address(node)}/24", "dev", "eth0")
            ip("-n", space, "link", "set", "eth0", "up")
            ip("-n", space, "link", "set", "lo", "up")
        return self

    def __exit__(self, *_: object) -> None:
        for node in range(self.count):
            # A namespace and its end of the link last as long as anything in it does, so delete the link explicitly.
            attempt("ip", "link", "del", f"{self.bridge}n{node}")
            attempt("ip", "netns", "del", self.space(node))
        attempt("ip", "link", "del", self.bridge)

    def space(self, node: int) -> str:
        return f"{self.bridge}-{node}"

    def address(self, node: int) -> str:
        return f"{self.subnet}.{node + 1}"

    def prefix(self, node: int) -> list[str]:
        """The words that run a command in the node's namespace."""
        return ["ip", "netns", "exec", self.space(node)]

    def cut(self, node: int) -> None:
        """Cuts the links between the node and the other nodes."""
        for here, there in self.links(node):
            ip("-n", self.space(here), "neigh", "replace", self.address(there), *NOBODY, "dev", "eth0")

    def cut_one_way(self, sender: int, receiver: int) -> None:
        """Drops what one node sends to another, and nothing in the other direction."""
        ip("-n", self.space(sender), "neigh", "replace", self.address(receiver), *NOBODY, "dev", "eth0")
        # Without this the receiver would soon stop sending too, since it gets no answers to its questions for a hardware address.
        own = run("ip", "netns", "exec", self.space(sender), "cat", "/sys/class/net/eth0/address").strip()
        ip("-n", self.space(receiver), "neigh", "replace", self.address(sender), "lladdr", own, "nud", "permanent", "dev", "eth0")

    def heal(self, node: int) -> None:
        for here, there in self.links(node):
            ip("-n", self.space(here), "neigh", "del", self.address(there), "dev", "eth0")

    def heal_link(self, one: int, other: int) -> None:
        for here, there in ((one, other), (other, one)):
            ip("-n", self.space(here), "neigh", "del", self.address(there), "dev", "eth0")

    def cut_clients(self, node: int) -> None:
        """Cuts the link from the clients to the node."""
        ip("neigh", "replace", self.address(node), *NOBODY, "dev", self.bridge)

    def heal_clients(self, node: int) -> None:
        ip("neigh", "del", self.address(node), "dev", self.bridge)

    def links(self, node: int) -> list[Link]:
        """Both directions between the node and each other node."""
        return between([node], range(self.count))

    def losing(self, links: Iterable[Link], percent: int = 100, above_bytes: int = 0) -> contextlib.AbstractContextManager[None]:
        """Drops that share of the packets that are larger than `above_bytes`."""
        by_chance = f"numgen random mod 100 < {percent}" if percent < 100 else ""
        return self.filtering(links, f"meta length > {above_bytes} {by_chance} drop")

    def rejecting(self, links: Iterable[Link]) -> contextlib.AbstractContextManager[None]:
        """Refuses packets as a firewall does. The refusals of the other side get through."""
        return self.filtering(links, "tcp flags & rst == 0 reject with tcp reset", "meta l4proto udp reject")

    @contextlib.contextmanager
    def filtering(self, links: Iterable[Link], *rules: str) -> Iterator[None]:
        """Applies rules of nftables to what arrives over the links."""
        table, links = f"ip {next(self.tables)}", list(links)
        with contextlib.ExitStack() as undo:
            for receiver in sorted({receiver for _, receiver in links}):
                senders = ", ".join(self.address(sender) for sender, to in links if to == receiver)
                lines = [f"add table {table}", f"add chain {table} arriving {{ type filter hook input priority 0; }}"]
                lines += [f"add rule {table} arriving ip saddr {{ {senders} }} {rule}" for rule in rules]
                run(*self.prefix(receiver), "nft", "; ".join(lines))
                undo.callback(run, *self.prefix(receiver), "nft", f"delete table {table}")
            yield

    @contextlib.contextmanager
    def thin(self, node: int, bits_per_s: int) -> Iterator[None]:
        """Limits what the node receives from all other nodes together, and likewise what it sends to them."""
        others = [self.address(other) for other in range(self.count) if other != node]
        with contextlib.ExitStack() as undo:
            for prefix, device, other_end in (([], f"{self.bridge}n{node}", "src"), (self.prefix(node), "eth0", "dst")):
                # The class only sorts. A bucket of its own would let the kernel's packets of 64 KB through in one piece.
                lines = [f"qdisc add dev {device} root handle 1: htb", f"class add dev {device} parent 1: classid 1:1 htb rate 10gbit quantum 60000"]
                lines += [f"qdisc add dev {device} parent 1:1 tbf rate {bits_per_s}bit burst 4k latency {QUEUE_MS_MAX}ms"]
                lines += [f"filter add dev {device} parent 1: protocol ip u32 match ip {other_end} {other} flowid 1:1" for other in others]
                run(*prefix, "tc", "-batch", "-", input="\n".join(lines) + "\n")
                undo.callback(run, *prefix, "tc", "qdisc", "del", "dev", device, "root")
            yield
