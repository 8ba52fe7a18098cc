#!/usr/bin/env python3
"""Three nodes of the program OLD become nodes of NEW, one after the other, while writes and reads go on at the others.

Ends with 0 if no request failed, each write is there at every node, and the cluster's feature level rose only with the last node.
The nodes use six ports from UPGRADE_PORT on, by default 5010.
"""

from __future__ import annotations

import argparse
import base64
import http.client
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Sequence
from pathlib import Path

PORT = int(os.environ.get("UPGRADE_PORT", "5010"))
NODES = range(3)
ADDRESSES = [(PORT + 2 * at, PORT + 2 * at + 1) for at in NODES]
WRITERS = 4


def ask(node: int, method: str, path: str, body: bytes | None = None, timeout: float = 30) -> tuple[int, str]:
    connection = http.client.HTTPConnection("127.0.0.1", ADDRESSES[node][0], timeout=timeout)
    try:
        connection.request(method, path, body)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    except (OSError, http.client.HTTPException) as error:
        return 0, f"{type(error).__name__}: {error}"
    finally:
        connection.close()


def level(node: int) -> int | None:
    """The node's feature level, or None for a release without feature levels."""
    lines = ask(node, "GET", "/metrics")[1].splitlines()
    return next((int(line.split()[1]) for line in lines if line.startswith("quorate_feature_level ")), None)


class Cluster:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        members = "".join(
            f'[[member]]\nid = {at + 1}\nclient = "127.0.0.1:{client}"\npeer = "127.0.0.1:{peer}"\n'
            for at, (client, peer) in enumerate(ADDRESSES)
        )
        for at in range(len(ADDRESSES)):
            head = f'cluster = "upgraded"\nnode = {at + 1}\ndata = "{folder}/{at}"\n[bounds]\npatience_ms = 20000\n'
            (folder / f"{at}.toml").write_text(head + members)

    def start(self, at: int, binary: str, *more: str) -> None:
        with (self.folder / f"{at}.log").open("a") as log:
            command = [binary, "serve", "--config", f"{self.folder}/{at}.toml", *more]
            self.nodes[at] = subprocess.Popen(command, stdout=log, stderr=log)

    def wait(self, at: int) -> None:
        end = time.monotonic() + 60
        while ask(at, "GET", "/readyz", timeout=2)[0] != 200:
            log = (self.folder / f"{at}.log").read_text()
            assert time.monotonic() < end, f"node {at + 1} is not ready: {log[-2000:]}"
            time.sleep(0.05)

    def stop(self, at: int) -> None:
        self.nodes[at].terminate()
        self.nodes[at].wait(30)


def restore_old_snapshot(cluster: Cluster, new: str) -> None:
    assert ask(0, "PUT", "/v1/kv/saved", b"x")[0] == 200
    file, config = cluster.folder / "old.snapshot", cluster.folder / "restored.toml"
    subprocess.run([new, "snapshot", "save", file, f"--endpoints=127.0.0.1:{ADDRESSES[0][0]}"], check=True, capture_output=True)
    member = '[[member]]\nid = 1\nclient = "127.0.0.1:1"\npeer = "127.0.0.1:2"'  # this node never starts
    config.write_text(f'cluster = "restored"\nnode = 1\ndata = "{cluster.folder}/restored"\n{member}')
    said = subprocess.check_output([new, "snapshot", "restore", file, "--config", config, "--output=json"])
    assert json.loads(said)["keys"] == 1, said


class Load:
    """Clients that write new keys and read them back at the nodes in `serving`, without ever repeating a request."""

    def __init__(self, kinds: Sequence[str]) -> None:
        self.serving = list(NODES)
        self.failed: list[str] = []
        self.written: list[str] = []
        self.longest_s = 0.0
        self.stopped = threading.Event()
        prefixes = [*["load"] * WRITERS, *kinds]
        self.clients = [threading.Thread(target=self.run, args=(prefix, number), daemon=True) for number, prefix in enumerate(prefixes)]
        for client in self.clients:
            client.start()

    def run(self, prefix: str, client: int) -> None:
        count = 0
        while not self.stopped.is_set():
            count += 1
            key = f"{prefix}/{client}-{count:06}"
            if self.succeeds(count, "PUT", key, b"x"):
                self.written.append(key)
                if prefix != "gossip":  # where another node gets the key only later
                    self.succeeds(count + 1, "GET", key)

    def succeeds(self, turn: int, method: str, key: str, body: bytes | None = None) -> bool:
        serving, began = self.serving, time.monotonic()
        at = serving[turn % len(serving)]
        status, said = ask(at, method, f"/v1/kv/{key}", body)
        self.longest_s = max(self.longest_s, time.monotonic() - began)
        if status != 200:
            self.failed.append(f"{method} {key} at node {at + 1}: {status} {said}")
        return status == 200

    def stop(self) -> None:
        self.stopped.set()
        for client in self.clients:
            client.join()


def restart(cluster: Cluster, load: Load, at: int, binary: str) -> int:
    """Restarts a node as an operator does. Returns the highest feature level that a node had just before."""
    time.sleep(1)
    load.serving = [other for other in NODES if other != at]
    time.sleep(0.5)
    highest = max(level(other) or 0 for other in NODES)
    cluster.stop(at)
    cluster.start(at, binary)
    cluster.wait(at)
    load.serving = list(NODES)
    return highest


def risen_level(before: int) -> int:
    end = time.monotonic() + 30
    while len(set(levels := [level(at) or 0 for at in NODES])) > 1 or levels[0] <= before:
        assert time.monotonic() < end, f"the feature level does not rise above {before}: {levels}"
        time.sleep(0.1)
    return levels[0]


def keys_at(at: int, prefix: str) -> set[str]:
    start, end = (base64.b64encode(f"{prefix}{last}".encode()).decode() for last in "/0")
    request = {"key": start, "range_end": end, "keys_only": True, "serializable": prefix == "gossip"}
    status, said = ask(at, "POST", "/v3/kv/range", json.dumps(request).encode())
    assert status == 200, f"node {at + 1} does not list {prefix}/: {said}"
    return {base64.b64decode(pair["key"]).decode() for pair in json.loads(said).get("kvs", [])}


def count_missing(written: list[str], kinds: Sequence[str]) -> int:
    """How many writes the nodes lack together. Only gossip gets time to spread them."""
    missing, end = 0, time.monotonic() + 30
    for prefix in ["load", *kinds]:
        wanted = {key for key in written if key.startswith(f"{prefix}/")}
        for at in NODES:
            while (lacks := wanted - keys_at(at, prefix)) and prefix == "gossip" and time.monotonic() < end:
                time.sleep(0.5)
            missing += len(lacks)
    return missing


def upgrade(cluster: Cluster, old: str, new: str, kinds: Sequence[str] = ()) -> int:
    for at in NODES:
        cluster.start(at, old, "--found")
    for at in NODES:
        cluster.wait(at)
    restore_old_snapshot(cluster, new)
    for kind in kinds:
        create = [old, "keyspace", "create", kind, "--prefix", f"{kind}/", "--replication", kind]
        subprocess.run([*create, f"--endpoints=127.0.0.1:{ADDRESSES[0][0]}"], check=True, stdout=subprocess.DEVNULL)
    load = Load(kinds)
    while_mixed = [restart(cluster, load, at, new) for at in NODES]
    risen = risen_level(while_mixed[0])
    restart(cluster, load, 0, new)  # its log has records of both levels now
    time.sleep(1)
    load.stop()
    missing = count_missing(load.written, kinds)
    print(f"{len(load.written)} writes, {len(load.failed)} failed requests, {missing} missing", *load.failed[:5], sep="\n  ")
    print(f"longest request {load.longest_s:.2f} s; feature levels before each restart {while_mixed}, and then {risen}")
    good = load.written and not load.failed and not missing and len(set(while_mixed)) == 1
    print(f"upgrade: {int(bool(good))} passed, {int(not good)} failed")
    return int(not good)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old", type=Path)
    parser.add_argument("new", type=Path)
    parser.add_argument("--kinds", nargs="+", choices=["consensus", "quorum", "gossip"], default=[], help="keyspaces besides the default chain")
    parser.add_argument("--logs", type=Path, help="a folder that gets the logs of the nodes")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="upgrade-") as folder:
        cluster = Cluster(Path(folder))
        try:
            return upgrade(cluster, str(args.old.resolve()), str(args.new.resolve()), args.kinds)
        finally:
            for node in cluster.nodes.values():
                node.kill()
                node.wait()
            if args.logs:
                args.logs.mkdir(parents=True, exist_ok=True)
                for log in Path(folder).glob("*.log"):
                    shutil.copy(log, args.logs)


if __name__ == "__main__":
    sys.exit(main())
