"""Real nodes on one machine: ours, or etcd's, on which a test can prove itself.

    cluster = Cluster(binary, folder, 3, settings="bounds.failover_min_ms = 2000").up()
    cluster[0].quorate("put", "a", 1)
    cluster[0].kill()
    assert cluster[1].insist("get", "a", "--print-value-only") == "1"
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import ssl
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, TypeVar

from .client import Client
from .leniency import with_patience
from .network import Network
from .pki import Authority
from .ports import HOST, free_port, is_listening
from .process import Process, RefusedError, output, run
from .waiting import until

C = TypeVar("C", bound="Cluster")
#: `dev` adds up to 30,000 to its port, which must stay below the ports for outgoing connections.
#: Browsers refuse 1720, and no other even port of this range.
DEV_PORTS = [port for port in range(1500, 2370, 2) if port != 1720]
#: The ports of `dev`'s three nodes, and those of a fourth node that a test may add.
DEV_OFFSETS = [node + side for node in (0, 10_000, 20_000, 30_000) for side in (0, 1)]


class Node(Client, Process):
    """`quorate serve`. Its port for other nodes is the one after `port`. Changes of the attributes count from the next start."""

    kind = "quorate"

    def __init__(self, cluster: Cluster, number: int, host: str, port: int) -> None:
        Client.__init__(self, cluster.binary, f"{host}:{port}")
        Process.__init__(self, cluster.folder / f"node-{number}.log")
        #: `number` counts from 1, as in the configuration.
        self.cluster, self.number, self.host, self.port = cluster, number, host, port
        self.peer = f"{host}:{port + 1}"
        self.data = cluster.folder / f"node-{number}"
        self.given_config = cluster.folder / f"node-{number}.toml"
        #: Words before the program, like `ip netns exec NAME`, and flags after it.
        self.prefix: list[str] = []
        self.flags: list[str] = []
        self.environment: dict[str, str] = {}

    @property
    def config(self) -> Path:
        """A join, a restore or a recovery writes a configuration into the data folder, which replaces the given one."""
        own = self.data / "quorate.toml"
        return own if own.exists() else self.given_config

    def configure(self, settings: str = "", members: Sequence[Node] | None = None) -> None:
        """Writes the given configuration. `settings` is TOML, and `members` are by default the founders."""
        settings = with_patience(settings)
        rows = [f'{{ id = {one.number}, client = "{one.address}", peer = "{one.peer}" }}' for one in members or self.cluster.founders]
        lines = [f'cluster = "{self.cluster.name}"', f"node = {self.number}", f'data = "{self.data}"', f"member = [{', '.join(rows)}]", settings]
        self.given_config.write_text("\n".join(lines) + "\n")

    def command(self) -> list[str]:
        return [self.binary, "serve", "--config", str(self.config), *self.flags]

    def start(self, *flags: object) -> None:
        """Starts the node, and does not wait for it."""
        self.spawn(*self.prefix, *self.command(), *flags, environment=self.environment)

    def found(self, *flags: object) -> None:
        """Starts the node with `--found`, unless it has run before."""
        self.start(*flags, *([] if (self.data / "begun").exists() else ["--found"]))

    def restart(self, *flags: object) -> None:
        """Kills the node if it runs, starts it, and waits until it serves."""
        self.kill()
        self.start(*flags)
        self.wait()

    def join(self) -> None:
        """Registers the node with those that run. It is not started."""
        others = ",".join(node.url for node in self.cluster if node.pid)
        self.quorate("node", "join", "--endpoints", others, "--data", self.data, "--client", self.address, "--peer", self.peer)

    def serves(self) -> bool:
        """Whether the node passes a linearizable health check."""
        return '"true"' in self.request("GET /health", timeout=2).text

    def wait(self) -> None:
        self.wait_until(f"node {self.number} serves", self.serves)

    def use_tls(self, ca: Authority, server: str = "server", client: str | None = None) -> None:
        """Lets the node speak TLS to clients with the certificate `server`. With `client`, it demands certificates, and we show that one."""
        if client:
            self.flags += ca.server_flags(server)
            self.context, self.certificates = ca.client_context(client), ca.client_flags(client)
        else:
            self.flags += [f"--cert-file={ca.cert(server)}", f"--key-file={ca.key(server)}"]
            self.context, self.certificates = ssl.create_default_context(cafile=ca.cert()), [f"--cacert={ca.cert()}"]


class Etcd(Node):
    """A member of a real etcd. The cluster's `binary` is etcd's program."""

    kind = "etcd"

    @property
    def peer_url(self) -> str:
        has_tls = any(flag.startswith("--peer-cert-file") for flag in self.flags)
        return f"{'https' if has_tls else 'http'}://{self.peer}"

    def identity(self) -> list[str]:
        """The flags that `etcdctl snapshot restore` needs too."""
        members = ",".join(f"n{one.number}={one.peer_url}" for one in self.cluster.founders)
        return [
            f"--name=n{self.number}", f"--data-dir={self.data}", f"--initial-advertise-peer-urls={self.peer_url}",
            f"--initial-cluster={members}", f"--initial-cluster-token={self.cluster.name}",
        ]

    def command(self) -> list[str]:
        urls = [f"--listen-client-urls={self.url}", f"--advertise-client-urls={self.url}", f"--listen-peer-urls={self.peer_url}"]
        return [self.binary, *self.identity(), *urls, *self.flags]

    def found(self, *flags: object) -> None:
        self.start(*flags)


class Cluster:
    """A sequence of `count` nodes, which are configured but not started. The first `founders` of them found the cluster, by default all.

    The nodes get free ports on loopback, or follow `base_port` as in etcd's examples (2379, 22379, 32379, …), or live in a `network`.
    """

    def __init__(
        self,
        binary: str,
        folder: str | Path,
        count: int = 3,
        *,
        founders: int | None = None,
        name: str | None = None,
        settings: str = "",
        flags: Iterable[str] = (),
        base_port: int | None = None,
        network: Network | None = None,
        node_type: type[Node] = Node,
    ) -> None:
        self.binary, self.folder, self.kind = str(binary), Path(folder), node_type.kind
        self.folder.mkdir(parents=True, exist_ok=True)
        self.nodes = [node_type(self, at + 1, *place(at, base_port, network)) for at in range(count)]
        self.founders = self.nodes[:founders]
        self.name = name or f"rig-{self.nodes[0].port}"
        for at, node in enumerate(self.nodes):
            node.flags += flags
            if network:
                node.prefix = network.prefix(at)
                node.flags += ["--insecure"] if self.kind == "quorate" else []
        self.configure(settings)

    def __getitem__(self, at: Any) -> Any:
        return self.nodes[at]

    def __iter__(self) -> Iterator[Node]:
        return iter(self.nodes)

    def __len__(self) -> int:
        return len(self.nodes)

    @property
    def addresses(self) -> list[str]:
        return [node.address for node in self]

    @property
    def endpoints(self) -> str:
        """The value for `--endpoints` and QUORATE_ENDPOINTS."""
        return ",".join(node.url if node.context else node.address for node in self)

    def configure(self, settings: str) -> None:
        for node in self:
            node.configure(settings)

    def use_tls(self, ca: Authority, server: str = "server", client: str | None = None) -> None:
        for node in self:
            node.use_tls(ca, server, client)

    def up(self: C) -> C:  # noqa: PYI019
        """Starts the founders that do not run, and waits until each founder serves."""
        for node in self.founders:
            if not node.pid:
                node.found()
        for node in self.founders:
            node.wait()
        return self

    def kill(self) -> None:
        for node in self:
            node.kill()

    def down(self) -> None:
        """Kills the nodes and deletes their data, so that `up` founds a new cluster."""
        self.kill()
        for node in self:
            shutil.rmtree(node.data, ignore_errors=True)

    def enable_auth(self, password: str = "root") -> None:
        """Adds the user root, switches authentication on, and logs in at each founder."""
        first = self.nodes[0]
        # A new cluster takes users only when all nodes have agreed on its feature level.
        until("root is added", lambda: first.call("auth/user/add", name="root", password=password), despite=(RefusedError,))
        first.call("auth/role/add", name="root")
        first.call("auth/user/grant", user="root", role="root")
        first.call("auth/enable")
        for node in self.founders:
            node.log_in("root", password)

    def attempt(self, *words: object, environment: dict[str, str] | None = None, **options: Any) -> subprocess.CompletedProcess[str]:
        """Runs `quorate WORDS` with all nodes as its endpoints."""
        return self.nodes[0].attempt(*words, environment={"QUORATE_ENDPOINTS": self.endpoints, **(environment or {})}, **options)

    def quorate(self, *words: object, **options: Any) -> str:
        """Like `attempt`, but the command must succeed. Returns what it printed."""
        return output(self.attempt(*words, **options))


def place(at: int, base_port: int | None, network: Network | None) -> tuple[str, int]:
    """The host and the port of a node."""
    if network:
        return network.address(at), 2379
    if base_port:
        return HOST, base_port + (at + 1) * 10_000 if at else base_port
    return HOST, free_port((0, 1))


class DevNode(Node):
    """A node that `quorate dev` starts, and starts again when it dies."""

    @property
    def pid(self) -> int | None:
        found = re.search(r"pid=(\d+)", run("ss", "-Hltnp", f"sport = :{self.port}"))
        pid = int(found[1]) if found else None
        return pid if pid and os.getsid(pid) == self.cluster.process.pid else None

    def configure(self, settings: str = "", members: Sequence[Node] | None = None) -> None:
        """`dev` writes the configuration."""

    def crash(self) -> None:
        self.signal(signal.SIGKILL)


class Dev(Cluster):
    """`quorate dev`, which is `process`."""

    def __init__(self, binary: str, folder: str | Path, count: int = 3, *, flags: Iterable[object] = (), base_port: int | None = None) -> None:
        super().__init__(binary, folder, count, base_port=base_port or free_port(DEV_OFFSETS, DEV_PORTS), node_type=DevNode)
        self.process = Process(self.folder / "dev.log")
        self.data, self.flags = self.folder / "data", list(flags)
        #: Words before the program.
        self.prefix: list[str] = []

    def up(self, **options: Any) -> Dev:
        """`options` are those of `Process.spawn`."""
        count = [] if "--demo" in self.flags else ["--nodes", len(self)]  # the demo has three
        command = [self.binary, "dev", *count, "--port", self[0].port, "--data", self.data, *self.flags]
        environment = {"TMPDIR": str(self.folder), **options.pop("environment", {})}  # a `dev` that is killed cannot tidy up
        self.process.spawn(*self.prefix, *command, environment=environment, **options)
        self.process.says("Ctrl-C stops")
        return self

    def kill(self) -> None:
        """The nodes die with `dev`, but a moment later. Afterwards their ports are free."""
        ports = [node.port + side for node in self for side in (0, 1)] if self.process.pid else []
        self.process.kill()
        until("the nodes of `dev` have ended", lambda: not any(map(is_listening, ports)))
