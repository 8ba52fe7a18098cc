"""A cluster for one row: each node has a network namespace and a disk in memory, and the roles are at known positions."""

from __future__ import annotations

import contextlib
import random
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from rig import Cluster, Etcd, Network, Node, RefusedError, b64, until
from rig.disks import MemoryDisk, Syncs

SYSTEMS = ("etcd", "chain", "consensus")
#: All keys and locks begin with this. For `consensus`, it is the prefix of the keyspace.
PREFIX = "/load/"
#: Far more than the nodes say to each other in the time of one put.
TRACER_BYTES = 200_000
ARRANGED_WITHIN_S = 60


class Site:
    """`order` has the indexes of the nodes by position: the head first, and the tail last.

    | system      | at the first position                                   | at the position `decides`        |
    |-------------|---------------------------------------------------------|----------------------------------|
    | `chain`     | the head                                                | the node that decides on members |
    | `consensus` | the keyspace's leader and the head of the default chain | the same                         |
    | `etcd`      |                                                         | the leader                       |
    """

    def __init__(self, system: str, binary: str, folder: Path, count: int, stack: contextlib.ExitStack) -> None:
        self.system, self.network = system, stack.enter_context(Network(count))
        self.cluster = Cluster(binary, folder, count, network=self.network, node_type=Etcd if system == "etcd" else Node)
        self.disks = [stack.enter_context(MemoryDisk(folder / f"disk-{node.number}")) for node in self.cluster]
        self.syncs = [Syncs(folder / f"syncs-{node.number}") for node in self.cluster]
        stack.callback(self.cluster.kill)
        for node, disk in zip(self.cluster, self.disks):
            node.data = disk.folder / "data"
            node.configure()
        self.order = list(range(count))
        #: The times in which nothing is asked of a node: its index, a beginning and an end.
        self.absences: list[tuple[int, float, float]] = []

    def intercept_syncs(self) -> None:
        for node, syncs in zip(self.cluster, self.syncs):
            node.prefix += syncs.prefix

    def up(self, decides: int) -> None:
        self.cluster.up()
        if self.system == "etcd":
            return self.put_at(decides, self.etcd_leader())
        until("the chain is whole", self.is_whole, ARRANGED_WITHIN_S, (RefusedError,), pause_s=0.1)
        if self.system == "consensus":
            self.create_keyspace()
        until("the roles are at their positions", lambda: self.arrange(decides), ARRANGED_WITHIN_S, (RefusedError,), pause_s=0.1)

    def put_at(self, position: int, node: int) -> None:
        self.order.remove(node)
        self.order.insert(position, node)

    def etcd_leader(self) -> int:
        statuses = [node.call("maintenance/status") for node in self.cluster]
        return [status["header"]["member_id"] for status in statuses].index(statuses[0]["leader"])

    def chains(self) -> list[Any]:
        """The default chain, as each node sees it."""
        return [default_chain(node) for node in self.cluster]

    def is_whole(self) -> bool:
        has_level = all(node.metric("quorate_feature_level") for node in self.cluster)
        return has_level and all(len(chain["members"]) == len(self.cluster) and chain["swami"] and chain["own"]["serving"] for chain in self.chains())

    def members(self) -> list[int]:
        return [member["node"] - 1 for member in self.chains()[0]["members"]]

    def decider(self) -> int:
        return self.chains()[0]["swami"] - 1

    def create_keyspace(self) -> None:
        nodes = ",".join(str(node.number) for node in self.cluster)
        self.cluster[0].insist("keyspace", "create", "load", "--prefix", PREFIX, "--replication", "consensus", "--on", nodes)

    def consensus_leader(self) -> int:
        """No route names it. But it is the node that sends most for a large put, since it sends the value to all others."""
        before = [sent_bytes(node) for node in self.cluster]
        self.cluster[0].call("kv/put", key=b64(f"{PREFIX}tracer"), value=b64(bytes(TRACER_BYTES)))
        time.sleep(0.1)  # the put has waited only for a majority
        sent = [sent_bytes(node) - earlier for node, earlier in zip(self.cluster, before)]
        return sent.index(max(sent))

    def arrange(self, decides: int) -> bool:
        """Takes one step towards the wanted positions. Returns whether none was needed."""
        if not self.is_whole():
            return False
        decider, members = self.decider(), self.members()
        self.order = list(members)
        if self.system == "consensus":
            leader = self.consensus_leader()
            if (leader == decider) != (decides == 0):
                self.depose(random.choice([leader, leader, decider]), decider)
                return False
            self.put_at(0, leader)
        self.put_at(decides, decider)
        if self.order == members:
            return True
        for node in reversed(self.order[:-1]):
            if self.members()[0] != node:
                self.cluster[node].quorate("chain", "lead", node + 1)
            until("it is the head", lambda node=node: self.is_whole() and self.members()[0] == node, ARRANGED_WITHIN_S, pause_s=0.1)
        return False

    def depose(self, node: int, decider: int) -> None:
        """Stops a node until others have its roles, since no command moves them. A node that waits for a write is the first to campaign."""
        other = self.cluster[decider if decider != node else node - 1]
        self.cluster[node].stop()
        other.insist("put", f"{PREFIX}tracer", "")
        until("another node decides", lambda: default_chain(other)["swami"] not in (None, node + 1), despite=(RefusedError,))
        self.cluster[node].restart()

    @contextlib.contextmanager
    def absent(self, node: int) -> Iterator[Node]:
        """The node need not answer from now until it serves again."""
        began = time.monotonic()
        yield self.cluster[node]
        self.cluster[node].wait()
        self.absences.append((node, began, time.monotonic()))

    def revive(self) -> None:
        """Starts the nodes that have ended, as a service manager would."""
        for node in self.cluster:
            if not node.pid:
                node.start()


def default_chain(node: Node) -> Any:
    return node.do("GET /v1/chains", timeout=5).json()["chains"][0]


def sent_bytes(node: Node) -> int:
    lines = Path(f"/proc/{node.pid}/net/dev").read_text().splitlines()
    return next(int(line.split()[9]) for line in lines if line.split()[0] == "eth0:")
