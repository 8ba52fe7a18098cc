"""Budgets for what a request costs a node. They count, and need no clock."""

import pathlib
import re
import socket
import struct

import h2.connection
import h2.events
import pytest
from rig import Cluster, b64, run, until
from rig.callgrind import under_callgrind

#: Where Linux's `tcp_info` has `tcpi_data_segs_in`. On loopback, each small write of the other side is one segment.
DATA_SEGMENTS_IN = struct.Struct("152xI")
VALUE = "v" * 300
#: The method and the message of each call.
CALLS = {
    "Range": ("Range", b"\x0a\x01k"),
    "Put": ("Put", b"\x0a\x01k\x12\xac\x02" + VALUE.encode()),
    "Long put": ("Put", b"\x0a\x01l\x12\x80\x7d" + b"v" * 16_000),
}
#: For one of 48 calls that come together. Copies that the compiler makes inline are not counted.
BUDGETS = {
    "Put": {"system calls": 2.2, "allocations": 36, "copied bytes": 51_000},
    "Range": {"system calls": 1.4, "allocations": 29, "copied bytes": 43_000},
    "Long put": {"system calls": 7, "allocations": 46, "copied bytes": 115_000},
}


class Caller:
    """Sends calls of gRPC in one write."""

    def __init__(self, node):
        self.socket = socket.create_connection(tuple(node.address.rsplit(":", 1)), timeout=60)
        self.connection = h2.connection.H2Connection()
        self.connection.initiate_connection()

    def call(self, name, count, *headers):
        """The bytes of all answers, and each one's status."""
        method, message = CALLS[name]
        head = [(":method", "POST"), (":scheme", "http"), (":authority", "node"), (":path", f"/etcdserverpb.KV/{method}")]
        for _ in range(count):
            stream = self.connection.get_next_available_stream_id()
            self.connection.send_headers(stream, [*head, ("content-type", "application/grpc"), *headers])
            self.connection.send_data(stream, struct.pack(">xI", len(message)) + message, end_stream=True)
        self.socket.sendall(self.connection.data_to_send())
        answers, statuses = b"", []
        while len(statuses) < count:
            data = self.socket.recv(1 << 16)
            assert data, "the node has closed the connection"
            for event in self.connection.receive_data(data):
                answers += event.data if isinstance(event, h2.events.DataReceived) else b""
                statuses += [int(value) for name, value in getattr(event, "headers", ()) if name == b"grpc-status"]
        self.connection.increment_flow_control_window(len(answers) + 1)
        return answers, statuses

    def segments(self):
        return DATA_SEGMENTS_IN.unpack(self.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, DATA_SEGMENTS_IN.size))[0]


def io_bytes(node, counter):
    return int(re.findall(rf"{counter}: (\d+)", pathlib.Path(f"/proc/{node.pid}/io").read_text())[0])


def test_gets_that_come_together_are_answered_in_a_few_writes(binary, folder):
    node = Cluster(binary, folder, 1).up()[0]
    node.etcdctl("put", "k", VALUE)
    caller = Caller(node)
    assert caller.call("Range", 1, ("grpc-encoding", "gzip")) == (b"", [12])
    before = caller.segments()
    answers, statuses = caller.call("Range", 48, ("grpc-encoding", "identity"))
    assert (answers.count(VALUE.encode()), statuses) == (48, [0] * 48)
    assert 1 <= caller.segments() - before <= 6


def test_a_page_of_a_megabyte_is_read_from_the_files_once(binary, folder):
    node = Cluster(binary, folder, 1, settings="[bounds]\ncache_bytes = 65536\ncheckpoint_bytes = 1048576").up()[0]
    value = b64("v" * 20_000)
    written = [node.call("kv/put", key=b64(f"k{number:03}"), value=value) for number in range(50)][-1]

    def is_read_once(**options):
        node.call("kv/put", key=b64("later"), value="")  # the store lets go of what a checkpoint has
        before = io_bytes(node, "rchar")
        page = node.call("kv/range", key=b64("k"), range_end=b64("l"), **options)
        assert ([kv["value"] for kv in page["kvs"]], page["count"]) == ([value] * 50, "50")
        return 900_000 < io_bytes(node, "rchar") - before < 1_500_000

    for number in range(200):
        node.call("kv/put", key=b64(f"z{number}"), value=value)
    until("a checkpoint has all keys of the page", lambda: node.metric("quorate_store_checkpoint_index") > 80)
    until("the present is read once", is_read_once)
    until("so is an old revision", lambda: is_read_once(revision=written["header"]["revision"]))


def test_a_conditional_put_does_not_read_the_long_value_that_it_replaces(binary, folder):
    [node] = Cluster(binary, folder, 1, settings="[bounds]\ncache_bytes = 65536\ncheckpoint_bytes = 1048576").up()
    until("all features are on", lambda: node.metric("quorate_feature_level") >= 15)
    revisions = [node.call("kv/put", key=b64(str(number)), value=b64("v" * 200_000))["header"]["revision"] for number in range(40)]
    until("a checkpoint has half of them", lambda: node.metric("quorate_store_checkpoint_index") > 30)
    node.call("kv/put", key=b64("later"), value="")  # the store lets go of what a checkpoint has
    before = io_bytes(node, "rchar")
    for number, revision in enumerate(revisions[:20]):
        update = {"compare": [{"key": b64(str(number)), "target": "MOD", "mod_revision": revision}], "success": [{"request_put": {"key": b64(str(number))}}]}
        assert [node.call("kv/txn", **update).get("succeeded") for _ in range(2)] == [True, None]
    assert io_bytes(node, "rchar") - before < 5 * 200_000


def test_a_put_searches_no_file_for_a_key_that_was_written_since_the_start(binary, folder):
    [node] = Cluster(binary, folder, 1, settings="[bounds]\ncache_bytes = 65536\ncheckpoint_bytes = 1048576").up()

    def put(numbers):
        node.call("kv/txn", success=[{"request_put": {"key": b64(f"{number:05}"), "value": b64(VALUE)}} for number in numbers])

    def reads_nothing(first):
        before = io_bytes(node, "rchar")
        put(range(first, 2_000, 20))
        return io_bytes(node, "rchar") - before < 20_000

    for first in range(0, 10_000, 100):
        put(range(first, first + 100))
    until("a checkpoint has the first keys", lambda: node.metric("quorate_store_checkpoint_index") > 50)
    until("the node says what it keeps", lambda: 2_000 * 15 < node.metric("quorate_memory_heads_bytes") < 10_000 * 40)
    assert any(reads_nothing(first) for first in range(20))  # a merge, which reads too, may run beside some


def test_a_long_value_is_written_once_to_the_log_and_once_to_the_store(binary, folder):
    [node] = Cluster(binary, folder, 1).up()
    until("all features are on", lambda: node.metric("quorate_feature_level") >= 15)
    before = io_bytes(node, "wchar")
    for turn in range(40):
        puts = [{"request_put": {"key": b64(f"{turn} {number}"), "value": b64("v" * 16_000)}} for number in range(32)]
        node.call("kv/txn", success=puts)
    value_bytes = 40 * 32 * 16_000

    def stored():
        return sum(file.stat().st_size for file in node.data.glob("store/keyspaces/*/long-values/*"))

    until("the store has half of them", lambda: stored() > value_bytes / 2)
    written = io_bytes(node, "wchar") - before
    assert stored() < 1.05 * value_bytes
    assert written - stored() < 1.1 * value_bytes


def costs_in(dump):
    def calls(function):
        return sum(map(int, re.findall(rf"^cfn={function}\ncalls=(\d+)", dump, re.MULTILINE)))

    events, totals = (re.findall(rf"^{line}: (.*)", dump, re.MULTILINE)[0].split() for line in ("events", "totals"))
    return {
        "system calls": int(dict(zip(events, totals))["sysCount"]) - calls(r"(?:\S*::)?clock_gettime(?:@.*|_via_syscall)?"),  # valgrind has no vDSO
        "allocations": calls("mi_(?:m|z|re)alloc_aligned"),
        "copied bytes": 16 * calls("copied_16_bytes"),
    }


@pytest.mark.quiet  # beside other tests, valgrind is so slow that each burst also counts work that goes by the clock
def test_puts_and_gets_stay_within_their_budgets(binary, folder):
    run("gcc", "-O1", "-fno-builtin", "-shared", "-fPIC", "-o", folder / "copies.so", pathlib.Path(__file__).with_name("copies.c"))
    [node] = cluster = Cluster(binary, folder, 1, settings="bounds.request_timeout_ms = 60000")
    node.prefix = under_callgrind(folder, "--collect-systime=yes", "--compress-strings=no", "--dump-before=accept4")
    node.environment["LD_PRELOAD"] = str(folder / "copies.so")
    caller = Caller(cluster.up()[0])

    def keeps_to_its_budget(name):
        assert caller.call(name, 48)[1] == [0] * 48
        node.do("GET /version")  # a new connection makes callgrind write its counts
        dumps = sorted(folder.glob("counts-*.*"), key=lambda dump: dump.stat().st_size)
        costs = {what: count / 48 for what, count in costs_in(dumps[-1].read_text()).items()}
        for dump in dumps:
            dump.unlink()
        print(name, costs)
        return all(0 < costs[what] <= most for what, most in BUDGETS[name].items())

    # What the node does by the clock can only add to the counts, so one burst within the budget is the proof. A pause between two would count, too.
    until("puts keep to their budget", lambda: keeps_to_its_budget("Put"), 120, pause_s=0)
    until("gets keep to their budget", lambda: keeps_to_its_budget("Range"), 120, pause_s=0)
    until("long puts keep to their budget", lambda: keeps_to_its_budget("Long put"), 120, pause_s=0)
