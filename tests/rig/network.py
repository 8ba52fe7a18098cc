"""A network namespace for each node, on a bridge that also connects the clients. Needs root.

A link is cut with iproute2 alone: the sender gets a hardware address for the receiver that nobody has, and so is told nothing.
"""

from __future__ import annotations

import os

from .process import attempt, run

NOBODY = ("lladdr", "02:00:00:00:00:01", "nud", "permanent")


def ip(*words: str) -> None:
    run("ip", *words)


class Network:
    """A context manager. Its methods take the index of a node, counted from 0. A process can have one network at a time."""

    def __init__(self, count: int = 3) -> None:
        pid = os.getpid()
        self.count, self.bridge, self.subnet = count, f"qp{pid % 100_000}", f"10.{64 + pid // 256 % 64}.{pid % 256}"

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

    def links(self, node: int) -> list[tuple[int, int]]:
        """Both directions between the node and each other node."""
        return [pair for other in range(self.count) if other != node for pair in ((node, other), (other, node))]
