"""Watched chains sleep, and their watchers miss nothing."""

import contextlib
import json
import pathlib
import time

import grpc
import pytest
from rig import Cluster, Process, b64, until

COUNT = 8
AWAKE = 4


class Watcher:
    def __init__(self, answers):
        self.answers = answers
        assert self.next()["created"]

    def next(self):
        return json.loads(self.answers.readline())["result"]

    def versions(self, count):
        """Of the key in the next events."""
        found, deadline = [], time.monotonic() + 60
        while len(found) < count:
            assert time.monotonic() < deadline, found
            answer = self.next()
            assert not answer.get("created") and not answer.get("canceled"), answer
            found += [int(event["kv"]["version"]) for event in answer.get("events", ())]
        return found


@pytest.fixture(params=[pytest.param(1, marks=pytest.mark.long), 2], ids=["one gateway", "two gateways"])
def cluster(binary, folder, request):
    settings = f"[bounds]\nprogress_ms = 200\nrequest_timeout_ms = 30000\nfailover_min_ms = 2000\ngateway_threads = {request.param}"
    cluster = Cluster(binary, folder, settings=settings).up()
    for number in range(COUNT):
        cluster[0].quorate("keyspace", "create", f"k{number}", "--prefix", f"/k{number}/")
    return cluster


@pytest.fixture
def watch(cluster):
    def watch(number, **options):
        request = {"create_request": {"key": b64(f"/k{number}/a"), **options}}
        return Watcher(streams.enter_context(cluster[0].open("POST /v3/watch", request)))

    with contextlib.ExitStack() as streams:
        yield watch


def put(node, number, value="v"):
    return node.call("kv/put", key=b64(f"/k{number}/a"), value=b64(value))["header"]["revision"]


def sleeping(node):
    return [row for row in json.loads(node.quorate("keyspace", "list", "--output", "json"))["keyspaces"] if row.get("sleeps")]


def asleep(node):
    """Waits until all loops that may end have ended. Returns their keyspaces."""
    def look():
        threads = {name.read_text().strip() for name in pathlib.Path(f"/proc/{node.pid}/task").glob("*/comm")}
        ended = [int(row["name"][1:]) for row in sleeping(node) if f"keyspace-{row['keyspace']}" not in threads]
        return len(ended) >= COUNT - AWAKE and ended

    return until("all but four keyspaces sleep", look, 120, despite=(OSError,))


def creates_around_cancels(node, key):
    """How many of two watchers are created, with many requests between them that get no answer."""
    create, cancel = bytes([0x0A, len(key) + 2, 0x0A, len(key)]) + key, b"\x12\x02\x08\x07"
    with grpc.insecure_channel(node.address, [("grpc.enable_http_proxy", 0)]) as channel:
        answers = channel.stream_stream("/etcdserverpb.Watch/Watch")(iter([create, *[cancel] * 500, create]), timeout=60)
        return sum(next(answers).endswith(b"\x18\x01") for _ in range(2))


def test_watchers_get_each_event_once_through_sleeps(cluster, watch):
    first, second, third = cluster
    watchers = [watch(number) for number in range(COUNT)]
    revisions = [put(second, number) for number in range(COUNT)]
    one, other, *_ = asleep(first)

    late = watch(one, progress_notify=True)
    assert late.next()["header"]["revision"] == revisions[one]
    assert one in asleep(first)
    assert creates_around_cancels(first, f"/k{one}/a".encode()) == 2
    assert watch(other, start_revision=revisions[other]).versions(1) == [1]

    for number in range(COUNT):
        put(third, number)
    assert [watcher.versions(2) for watcher in watchers] == [[1, 2]] * COUNT
    assert late.versions(1) == [2]

    one, *_ = asleep(first)
    first.pause()  # the chain wakes and goes on without the watcher's node
    second.insist("get", f"/k{one}/a")
    put(second, one)
    first.resume()
    assert watchers[one].versions(1) == [3]


@pytest.mark.parametrize("cluster", [1], indirect=True)
def test_a_client_that_does_not_read_keeps_no_keyspace_from_waking(cluster, watch):
    first, stuck = cluster[0], watch(0)
    for _ in range(20):
        put(first, 0, "v" * 1_000_000)
    for number in range(1, COUNT):
        watch(number)
        put(first, number)
    until("the first keyspace sleeps", lambda: 0 in asleep(first))
    revision = int(put(first, 0))
    until("this node has the put", lambda: first.metric('quorate_keyspace_revision{keyspace="k0"}') == revision)
    assert stuck.versions(21) == list(range(1, 22))


@pytest.mark.needs("strace")
@pytest.mark.parametrize("cluster", [1], indirect=True)
def test_a_watcher_that_requires_a_leader_waits_for_a_slow_wake(cluster, folder):
    first = cluster[0]
    with contextlib.ExitStack() as programs:
        def start(name, *words):
            return programs.enter_context(Process(folder / f"{name}.log").spawn(*words))

        watchers = [start(n, "etcdctl", f"--endpoints={first.url}", "watch", f"--rev={put(first, n, 'early')}", f"/k{n}/a") for n in range(COUNT)]
        until("all watch", lambda: all("early" in watcher.said() for watcher in watchers))
        one, *_ = asleep(first)
        # A keyspace locks its log and its store when it opens them.
        tracers = [start(node.pid, "strace", "-f", "-o/dev/null", "-etrace=flock", "-einject=flock:delay_enter=7s", f"-p{node.pid}") for node in cluster]
        until("all nodes are slow to open files", lambda: all("attached" in tracer.said() for tracer in tracers))
        start("waker", "etcdctl", f"--endpoints={first.url}", "get", f"/k{one}/a")
        until("the keyspace is waking", lambda: f"k{one}" not in (row["name"] for row in sleeping(first)))
        newcomer = start("newcomer", "etcdctl", f"--endpoints={first.url}", "watch", "--rev=1", f"/k{one}/a")
        first.insist("put", f"/k{one}/a", "late")
        for watcher in watchers[one], newcomer:
            until("the watcher says more", lambda watcher=watcher: "late" in watcher.said() or not watcher.pid)
            assert "late" in watcher.said()
