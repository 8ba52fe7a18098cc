"""Debian's ZooKeeper: its servers as a cluster, and a load by its own client."""

import json
import pathlib
import shutil
import socket
import subprocess
import sys
from typing import Any

from common import Cluster, start
from rig import Node, free_port

JAR = pathlib.Path("/usr/share/java/zookeeper.jar")
# The heap sizes that ZooKeeper's own scripts give a server and a client.
SERVER_HEAP, CLIENT_HEAP = "-Xmx1000m", "-Xmx256m"
PACKAGE = "the Debian package `zookeeper`, and `javac`"


def is_there() -> bool:
    return JAR.exists() and shutil.which("javac") is not None


class Server(Node):
    """It has the configuration that the package has as its example, so it syncs its log before it answers."""

    kind = "zookeeper"

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.election_port = free_port()

    def command(self) -> list[str]:
        self.data.mkdir(parents=True, exist_ok=True)
        (self.data / "myid").write_text(str(self.number))
        lines = ["tickTime=2000", "initLimit=10", "syncLimit=5", f"dataDir={self.data}", f"clientPort={self.port}",
                 f"clientPortAddress={self.host}", "admin.enableServer=false"]
        lines += [f"server.{member.number}={member.peer}:{member.election_port}" for member in self.cluster]
        config = self.given_config.with_suffix(".cfg")
        config.write_text("\n".join(lines) + "\n")
        return [self.binary, SERVER_HEAP, "-cp", str(JAR), "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(config)]

    def found(self, *flags: object) -> None:
        self.start(*flags)

    def serves(self) -> bool:
        """Whether the server follows or leads."""
        try:
            with socket.create_connection((self.host, self.port), timeout=2) as connection:
                connection.sendall(b"srvr")
                return b"Mode:" in b"".join(iter(lambda: connection.recv(4096), b""))
        except OSError:
            return False


class Load:
    """The client of `ZooKeeperLoad.java`, which stays for all rounds: a new one would be measured while Java compiles it."""

    def __init__(self, cluster: Cluster, home: pathlib.Path, clients: int, connections: int, keys: int, value_bytes: int) -> None:
        source = pathlib.Path(__file__).with_name("ZooKeeperLoad.java")
        subprocess.run(["javac", "-cp", str(JAR), "-d", str(home), str(source)], check=True)
        numbers = map(str, (clients, connections, keys, value_bytes))
        command = ["java", CLIENT_HEAP, "-cp", f"{JAR}:{home}", "ZooKeeperLoad", cluster.endpoints, *numbers]
        self.process = start(command, stdin=subprocess.PIPE, text=True)

    def run(self, kind: str, seconds: float) -> dict[str, float]:
        """Runs a workload. Returns the answers per second, their p99 in ms, their number, and the number of errors."""
        self.process.stdin.write(f"{kind} {seconds}\n")
        self.process.stdin.flush()
        line = self.process.stdout.readline()
        if not line:
            sys.exit("the load on ZooKeeper ended: see above")
        return json.loads(line)
