"""Runs fifty contenders for five locks under every fault. Checks for one holder at a time, and for no late write.

Three nodes, each in a network namespace of its own. Contenders stand still (SIGSTOP) for longer than their locks last, are killed, are cut
off from nodes, and have their wall clocks set (with the Debian package `faketime`); nodes are killed and cut off from each other.

Each contender reports when it was sure to hold a lock. If the times of two holders interleave, that is an *overlap*. A holder writes its
fence to the lock's file (a key); a fence that is lower than an earlier one is a *late write* that was accepted.
"""

import base64
import collections
import json
import random
import re
import sys
import time
import warnings
from pathlib import Path

import pytest
from rig import Cluster, Etcd, Network, Process
from rig.programs import from_debian

pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.quiet]

CONTENDERS = 50
LOCKS = 5
DURATION_S = 2
SEED = 1
FAKETIME = next(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"), None)


class Contest:
    """Contenders for the locks of a cluster, and the faults that meet both."""

    def __init__(self, cluster, network):
        self.cluster, self.network, self.chance = cluster, network, random.Random(SEED)
        self.wall_clock = cluster.folder / "wall-clock"
        self.wall_clock.write_text("+0")
        self.contenders = [Process(cluster.folder / f"contender-{number}.log") for number in range(CONTENDERS)]
        for contender in self.contenders:
            self.start(contender)

    def start(self, contender):
        faked = {"LD_PRELOAD": str(FAKETIME), "FAKETIME_TIMESTAMP_FILE": str(self.wall_clock)}
        faked.update(FAKETIME_NO_CACHE="1", FAKETIME_DONT_FAKE_MONOTONIC="1")
        contender.spawn(
            sys.executable, Path(__file__).with_name("contender.py"), "--kind", self.cluster.kind, "--endpoints", self.cluster.endpoints,
            "--locks", LOCKS, "--duration", DURATION_S, "--name", f"{contender.log.stem}.{time.monotonic_ns()}",
            environment=faked if FAKETIME else {},
        )

    def run(self, minutes):
        """Returns how often each fault came."""
        faults = [self.standstill, self.kill_contenders, self.kill_node, self.cut_node, self.cut_clients, self.set_wall_clocks]
        counts, end = collections.Counter(), time.monotonic() + minutes * 60
        time.sleep(2)
        while time.monotonic() < end:
            fault = self.chance.choice(faults)
            fault()
            counts[fault.__name__] += 1
            time.sleep(self.chance.uniform(0.5, 2))
        time.sleep(DURATION_S * 2 + 2)
        for contender in self.contenders:
            contender.kill()
        return counts

    def heard(self):
        """The moments at which a contender was sure to hold a lock. One that was killed may have left half a line."""
        reports = (re.findall(r'\{"lock": [^{}]*\}', contender.log.read_text()) for contender in self.contenders)
        return [json.loads(report) for of_one in reports for report in of_one]

    def standstill(self):
        paused = self.chance.sample(self.contenders, 5)
        for contender in paused:
            contender.pause()
        time.sleep(DURATION_S * 2)
        for contender in paused:
            contender.resume()

    def kill_contenders(self):
        for contender in self.chance.sample(self.contenders, 5):
            contender.kill()
            self.start(contender)

    def kill_node(self):
        node = self.chance.choice(self.cluster)
        node.kill()
        time.sleep(DURATION_S)
        node.start()

    def cut_node(self):
        node = self.chance.randrange(len(self.cluster))
        self.network.cut(node)
        time.sleep(DURATION_S * 2)
        self.network.heal(node)

    def cut_clients(self):
        """Cuts all contenders off from two nodes, or from all nodes."""
        nodes = self.chance.sample(range(len(self.cluster)), self.chance.choice([2, 3]))
        for node in nodes:
            self.network.cut_clients(node)
        time.sleep(DURATION_S * 2)
        for node in nodes:
            self.network.heal_clients(node)

    def set_wall_clocks(self):
        self.wall_clock.write_text(self.chance.choice(["+1h", "-1h", "+10d", "+0"]))


def overlaps(heard):
    """Counts how often a contender was sure to hold a lock between two moments at which another was. Also returns the number of tenures."""
    tenures = collections.defaultdict(list)
    for use in heard:
        tenures[use["lock"], use["who"], use["fence"]].append(use["at"])
    by_lock = collections.defaultdict(list)
    for (lock, _, _), at in tenures.items():
        by_lock[lock].append((min(at), max(at)))
    count = 0
    for spans in by_lock.values():
        latest = 0
        for begins, ends in sorted(spans):
            count += begins < latest
            latest = max(latest, ends)
    return count, len(tenures)


def late_writes(lines):
    """Counts all writes, and those under a lock that another contender held by then."""
    newest, count, late = {}, 0, 0
    for line in lines:
        for event in json.loads(line).get("Events") or []:
            kv = event["kv"]
            if "value" not in kv:
                continue
            fence = int(base64.b64decode(kv["value"]).split()[0])
            count += 1
            late += fence < newest.get(kv["key"], 0)
            newest[kv["key"]] = max(fence, newest.get(kv["key"], 0))
    return count, late


def history(cluster):
    """All writes under locks, read with one watch from the first revision. It has them all when it has been silent for 3 s."""
    watch = ["etcdctl", "--endpoints", cluster.endpoints, "watch", "--prefix", "files/", "--rev", 1, "-w", "json"]
    with Process(cluster.folder / "writes.log").spawn(*watch) as watcher:
        watcher.says("Events")
        size = 0
        while size < (size := watcher.log.stat().st_size):
            time.sleep(3)
    return [line for line in watcher.said().splitlines() if line.startswith('{"Header"')]


def contend(cluster, network, minutes):
    """Returns the numbers of overlaps and of late writes."""
    if not FAKETIME:
        warnings.warn("wall clocks are not set: that needs the Debian package `faketime`", stacklevel=1)
    contest = Contest(cluster.up(), network)
    faults = contest.run(minutes)
    overlap_count, tenures = overlaps(contest.heard())
    writes, late = late_writes(history(cluster))
    print(f"{cluster.kind}, {minutes} minutes, faults: {dict(faults)}")
    print(f"{tenures} times a lock was held, {overlap_count} overlaps; {writes} writes accepted, {late} of them late")
    assert tenures >= 100 and writes >= 100, "too little happened to say anything"
    return overlap_count, late


@pytest.fixture
def network():
    with Network() as network:
        yield network


def test_one_holds_a_lock_at_a_time_and_nobody_writes_late(binary, folder, network):
    assert contend(Cluster(binary, folder, network=network), network, minutes=10) == (0, 0)


def test_the_same_faults_show_overlaps_and_late_writes_with_the_recipe_of_etcd(folder, network):
    etcd = Cluster(from_debian("etcd", "etcd-server"), folder, network=network, node_type=Etcd)
    assert min(contend(etcd, network, minutes=3)) > 0
