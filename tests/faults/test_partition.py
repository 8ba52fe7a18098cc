"""Cuts one of three nodes off, with a keyspace of every kind. Checks which nodes answer, and that the answers are correct.

Each node has a network namespace of its own. In each keyspace one writer counts up a key at node 1, a second one another key at node 3,
which is cut off from the others and not from its clients, and readers at all nodes look at both. Each call is written down, and
`quorate-chaos judge` says whether a store that keeps the promise of that kind could have answered so.
"""

import itertools
import json
import threading
import time
from types import SimpleNamespace

import pytest
from rig import TARGET, UNREACHABLE, Cluster, Network, run
from rig.programs import beside

pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.quiet]

# For each kind: its guarantee, and whether nodes 1 and 3 answer while node 3 is cut off. The local keyspace is on node 3.
KINDS = {
    "chain": ("linearizable", True, False),
    "consensus": ("linearizable", True, False),
    "quorum": ("linearizable", True, False),
    "gossip": ("convergent", True, True),
    "local": ("linearizable", False, True),
}
CUT_S = 10
WRITERS = (1, 3)
PATIENCE_S = 1
# A client's pause after a request that got no answer.
PAUSE_S = 0.02
# How long clients run before the cut, and after the cluster has recovered.
CALM_S = 2
WHOLE_WITHIN_S = 30


class Recorder:
    """Sends requests to one node, counted from 1, and records each call for `quorate-chaos judge` (`tests/chaos/src/promise.rs`)."""

    def __init__(self, cluster, node, calls):
        self.node, self.calls = node, calls
        self.connection = cluster[node - 1].connect(PATIENCE_S)

    def write(self, key, value):
        invoked = time.monotonic_ns()
        status, _ = self.ask("PUT", key, str(value))
        return self.note(key, invoked, status == 200, write=value)

    def read(self, key):
        invoked = time.monotonic_ns()
        status, body = self.ask("GET", key)
        return self.note(key, invoked, status in (200, 404), read=int(body) if status == 200 else None)

    def ask(self, method, key, body=None):
        """The status and the body; no status if no answer comes in time."""
        try:
            self.connection.request(method, f"/v1/kv/{key}", body)
            response = self.connection.getresponse()
            return response.status, response.read()
        except UNREACHABLE:
            self.connection.close()  # the next request opens it again
            return None, b""

    def note(self, key, invoked, answered, **asked):
        """Records a call. After an error or without an answer, it is unknown whether a write took effect or still will."""
        returned = time.monotonic_ns() if answered else None
        call = {"key": key, "node": self.node, **asked, "invoked": invoked, "returned": returned}
        self.calls.append(call)
        if not answered:
            time.sleep(PAUSE_S)
        return call


class Keyspace:
    """The clients of one keyspace, and the calls that they recorded."""

    def __init__(self, cluster, kind):
        self.kind, self.keys = kind, [f"/{kind}/{node}" for node in WRITERS]
        self.nodes = range(1, len(cluster) + 1)
        # All calls, and the last answered read for each key and node.
        self.calls, self.last = [], {}
        self.written, self.ended = threading.Event(), threading.Event()
        self.writers = [self.start(self.write, key, Recorder(cluster, node, self.calls)) for key, node in zip(self.keys, WRITERS)]
        self.readers = [self.start(self.read, Recorder(cluster, node, self.calls)) for node in self.nodes]

    @staticmethod
    def start(work, *args):
        thread = threading.Thread(target=work, args=args, daemon=True)
        thread.start()
        return thread

    def write(self, key, client):
        """Counts up, also after a write without an answer: no value is written twice."""
        for value in itertools.count(1):
            if self.written.is_set():
                return
            client.write(key, value)

    def read(self, client):
        while not self.ended.is_set():
            for key in self.keys:
                call = client.read(key)
                if call["returned"]:
                    self.last[key, client.node] = call

    def end_writes(self):
        self.written.set()
        for thread in self.writers:
            thread.join()

    def end(self):
        self.end_writes()
        self.ended.set()
        for thread in self.readers:
            thread.join()

    def is_whole(self, since):
        """Whether each node has answered reads sent after `since`; for gossip, also whether all nodes returned the same values."""
        for key in self.keys:
            reads = [self.last.get((key, node)) for node in self.nodes]
            if any(read is None or read["invoked"] < since for read in reads):
                return False
            if self.kind == "gossip" and len({read["read"] for read in reads}) > 1:
                return False
        return True

    def answered(self, ask, node, since, until):
        """When reads or writes at a node were answered."""
        calls = [call for call in self.calls if ask in call and call["node"] == node and call["returned"]]
        return [call["returned"] for call in calls if since <= call["returned"] < until]


def pause_ms(times, since, until):
    """The longest time without an answer."""
    times = [since, *times, until]
    return max(after - before for before, after in zip(times, times[1:])) / 1e6


def wait_until_whole(keyspaces, healed):
    """For each kind, how many ms after healing its keyspace had recovered. Kinds that did not recover in time are left out."""
    whole = {}
    while len(whole) < len(keyspaces) and time.monotonic_ns() < healed + WHOLE_WITHIN_S * 10**9:
        for keyspace in keyspaces:
            if keyspace.kind not in whole and keyspace.is_whole(healed):
                whole[keyspace.kind] = (time.monotonic_ns() - healed) / 1e6
        time.sleep(0.002)
    return whole


@pytest.fixture(scope="module")
def partition(binary, module_folder):
    """Cuts and heals. Gives the keyspaces with their calls, the times of the cut and the healing, and when each keyspace recovered."""
    with Network() as network:
        cluster = Cluster(binary, module_folder, network=network).up()
        for kind in KINDS:
            cluster[2].quorate("keyspace", "create", kind, "--prefix", f"/{kind}/", "--replication", kind, *(["--on", 3] if kind == "local" else []))
        keyspaces = {kind: Keyspace(cluster, kind) for kind in KINDS}
        time.sleep(CALM_S)
        cut = time.monotonic_ns()
        network.cut(2)
        time.sleep(CUT_S)
        keyspaces["gossip"].end_writes()  # gossip converges only after writes end
        healed = time.monotonic_ns()
        network.heal(2)
        whole_ms = wait_until_whole(keyspaces.values(), healed)
        time.sleep(CALM_S)
        for keyspace in keyspaces.values():
            keyspace.end()
        cluster.kill()
    return SimpleNamespace(keyspaces=keyspaces, cut=cut, healed=healed, whole_ms=whole_ms)


@pytest.mark.parametrize("kind", KINDS)
def test_a_keyspace_answers_where_it_must_and_nowhere_else(partition, kind):
    keyspace, cut, healed = partition.keyspaces[kind], partition.cut, partition.healed
    settled = cut + PATIENCE_S * 10**9  # requests in flight at the cut may still be answered just after it
    counts = [len(keyspace.answered(ask, node, settled, healed)) for node in WRITERS for ask in ("write", "read")]
    pause = pause_ms(keyspace.answered("write", 1, cut, healed), cut, healed)
    print(f"{kind}: writes and reads at node 1 {counts[:2]}, at node 3 {counts[2:]}; longest pause of writes at node 1 {pause:.0f} ms")
    _, at_1, at_3 = KINDS[kind]
    assert [count > 0 for count in counts] == [at_1, at_1, at_3, at_3]


@pytest.mark.parametrize("kind", KINDS)
def test_a_keyspace_is_whole_after_healing(partition, kind):
    assert kind in partition.whole_ms
    print(f"{kind}: whole {partition.whole_ms[kind]:.0f} ms after healing")


@pytest.mark.parametrize("kind", KINDS)
def test_a_history_keeps_the_promise_of_its_kind(binary, partition, kind):
    history = TARGET / f"partition/{kind}.jsonl"
    history.parent.mkdir(exist_ok=True)
    history.write_text("".join(json.dumps(call) + "\n" for call in partition.keyspaces[kind].calls))
    run(beside(binary, "quorate-chaos"), "judge", "--promise", KINDS[kind][0], history)
