"""Five nodes in three zones, each with a network namespace, a disk and a wall clock of its own. They use TLS on both ports, and have users."""

from __future__ import annotations

import contextlib
import json
import shutil
import ssl
from pathlib import Path
from typing import Any

from rig import Authority, Cluster, Network, Node, RefusedError, until
from rig.disks import Disk, Syncs
from workflows.databases import Database, settings

#: One place is free for the next node that joins.
ZONES, NODE_COUNT = "abcabc", 5
KEYSPACES = {"registry": "chain", "jobs": "chain", "consensus": "consensus", "quorum": "quorum"}
#: What the user `app` may read and write: those keyspaces, and a prefix in the default one.
PREFIXES = [f"/{name}/" for name in [*KEYSPACES, "chain"]]
ROOT, APP = ("root", "opensesame"), ("app", "swordfish")
FAKETIME = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
WHOLE_WITHIN_S = 180
#: The least budget. Caches that fill a larger one grow for most of a run, and would hide a leak.
BOUNDS = f"[bounds]\nmemory_bytes = {64 << 20}\n"


class Stage:
    """`nodes` are those that belong to the cluster now. The first, the elder, runs as one process from beginning to end, so leaks add up there."""

    def __init__(self, binary: str, previous: str, folder: Path, stack: contextlib.ExitStack) -> None:
        self.binary, self.previous, self.folder = binary, previous, folder
        self.network = stack.enter_context(Network(len(ZONES)))
        self.cluster = Cluster(binary, folder, len(ZONES), founders=NODE_COUNT, network=self.network, name="soak")
        self.disks = {node: stack.enter_context(Disk(folder / f"disk-{node.number}")) for node in self.cluster}
        self.syncs = {node: Syncs(folder / f"syncs-{node.number}") for node in self.cluster}
        stack.callback(self.cluster.kill)
        self.nodes: list[Node] = list(self.cluster.founders)
        self.elder = self.nodes[0]
        self.source, self.target = [self.database(name) for name in ("source", "target")]
        self.ca = Authority(folder / "ca", "soak")
        self.ca.issue("server", hosts=",".join(f"IP:{node.host}" for node in self.cluster))
        self.tls = ssl.create_default_context(cafile=self.ca.cert())
        #: The nodes whose processes have ended without being asked to, with their last words.
        self.ended: list[str] = []
        #: The nodes that are about to fail or are failing, if clients are told of it.
        self.announced: list[Node] = []
        for node in self.cluster:
            self.prepare(node)
        self.cluster.up()
        self.furnish()

    def database(self, name: str) -> Database:
        database = Database(self.folder / name)
        database.set(listen_addresses=f"127.0.0.1,{self.network.subnet}.254")
        with (database.folder / "pg_hba.conf").open("a") as rules:
            rules.write(f"host all all {self.network.subnet}.0/24 trust\n")
        database.kill()
        database.start()
        return database

    def sections(self) -> str:
        """What each node has in its file, and `node join` does not copy."""
        strings = {name: getattr(self, name).address.replace("127.0.0.1", f"{self.network.subnet}.254") for name in ("source", "target")}
        return f'[backup]\nto = "{self.folder / "backups"}"\ninterval_ms = "2m"\nkeep = 2\n{settings(**strings)}'

    def place(self, node: Node) -> int:
        return self.cluster.nodes.index(node)

    def is_upgraded(self) -> bool:
        return all(node.binary == self.binary for node in self.nodes)

    def prepare(self, node: Node) -> None:
        node.flags.remove("--insecure")
        node.use_tls(self.ca)
        node.prefix += self.syncs[node].prefix
        node.data = self.disks[node].folder / "data"
        node.binary = self.binary if node is self.elder else self.previous
        node.configure(f'zone = "{ZONES[self.place(node)]}"\npeer_tls.secret = "{"5" * 64}"\n{BOUNDS}{self.sections()}')
        self.set_clock(node, 0)
        node.environment = {"LD_PRELOAD": str(FAKETIME), "FAKETIME_TIMESTAMP_FILE": str(self.clock_of(node))}
        node.environment.update(FAKETIME_CACHE_DURATION="1", FAKETIME_DONT_FAKE_MONOTONIC="1", NO_FAKE_STAT="1")

    def clock_of(self, node: Node) -> Path:
        return self.folder / f"clock-{self.place(node)}"

    def set_clock(self, node: Node, ahead_s: int) -> None:
        draft = self.folder / "clock"
        draft.write_text(f"{ahead_s:+}")
        draft.replace(self.clock_of(node))

    def furnish(self) -> None:
        self.cluster.enable_auth(ROOT[1])
        self.log_in()
        self.order("user", "create", ":".join(APP))
        self.order("role", "create", "app")
        self.order("user", "grant-role", "app", "app")
        for prefix in PREFIXES:
            self.order("role", "grant-permission", "app", "readwrite", prefix, "--prefix")
        for name, kind in KEYSPACES.items():
            self.order("keyspace", "create", name, "--prefix", f"/{name}/", "--replication", kind)
        self.order("chain", "resize", 3)
        self.order("settings", "set", "auto_compaction_retention", "5m")
        self.order("settings", "set", "workflows.retention_ms", "5m")
        self.whole()

    def log_in(self) -> None:
        """The operator gets a new token. After an hour, a node that has just started would refuse the last one."""
        self.elder.log_in(*ROOT)
        for node in self.cluster:
            node.user, node.token = self.elder.user, self.elder.token

    def order(self, *words: object) -> str:
        """An operator's command, which is repeated until it succeeds."""
        return self.elder.insist(*words)

    def get(self, path: str) -> Any:
        def fetch() -> Any:
            answer = self.elder.request(f"GET /v1/{path}", timeout=15)
            return answer.json() if answer.status == 200 else None

        return until(f"/v1/{path} answers", fetch)

    def join(self, node: Node) -> None:
        """Empties the node's disk and lets it join with a ticket: as a new node, or as the node that had its addresses."""
        shutil.rmtree(node.data, ignore_errors=True)

        def redeem() -> Any:
            flags = ["--data", node.data, "--client", node.address, "--peer", node.peer, "--zone", ZONES[self.place(node)], "--output", "json"]
            return json.loads(self.elder.quorate("node", "join", self.elder.peer, "--ticket", self.order("node", "ticket"), *flags))

        node.number = until("the node is registered", redeem, despite=(RefusedError,))["node"]
        before, after = node.config.read_text().split("[bounds]\n")
        node.config.write_text(before + BOUNDS + after + self.sections())
        node.start()

    def look_after(self) -> None:
        """Starts the nodes that have ended by themselves, as a service manager would."""
        for node in self.nodes:
            if node.group and not node.pid:
                self.ended.append(f"node {node.number} ended with {node.exit_status()}: {node.said()[-400:]}")
                node.start()

    def missing(self) -> str | None:
        """How the cluster differs from one that has recovered."""
        self.look_after()
        numbers = {node.number for node in self.nodes}
        alive = {row["node"] for row in self.get("nodes")["nodes"] if row["standing"] == "alive"}
        if not numbers <= alive:
            return f"the nodes {numbers - alive} are not alive"
        known = self.get("chains")
        for chain in known["chains"]:
            members = {member["node"] for member in chain["members"]}
            if len(members) != chain["wanted"] or not members <= numbers or chain.get("joiner"):
                return f"the chain {chain['keyspace']} has the members {members} and the joiner {chain.get('joiner')}; unfit: {known.get('unfit')}"
        for node in self.nodes:
            for prefix in PREFIXES:
                answer = node.request(f"GET /v1/kv/{prefix}absent", timeout=10)
                if answer.status != 404:
                    return f"node {node.number} answers a read in {prefix} with {answer}"
        return None

    def whole(self) -> None:
        missing = None

        def is_whole() -> bool:
            nonlocal missing
            missing = self.missing()
            return missing is None

        try:
            until("the cluster is whole", is_whole, WHOLE_WITHIN_S, pause_s=0.5)
        except TimeoutError:
            raise AssertionError(f"the cluster has not recovered in {WHOLE_WITHIN_S} s: {missing}") from None
