"""One large request never stops all nodes, nor ends them again at each start. The nodes' memory is bounded where cgroups allow that."""

import itertools
import os
import threading
import time
import warnings
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from rig import Dev, b64, until

pytestmark = pytest.mark.quiet

MEMORY_BYTES = 6 << 30  # three nodes, 2 GiB each
PAUSE_S_MAX = 2.0
SMALL_KEYS = {"key": b64("k/"), "range_end": b64("k0")}
PUTS_AT_ONCE = 128


@pytest.fixture
def dev(binary, folder):
    dev, group = Dev(binary, folder), Path(f"/sys/fs/cgroup/memory/quorate-large-requests-{os.getpid()}")
    try:
        group.mkdir()
        (group / "memory.limit_in_bytes").write_text(str(MEMORY_BYTES))
        dev.prefix = ["sh", "-c", f'echo $$ > {group}/cgroup.procs; exec "$0" "$@"']
    except OSError:
        warnings.warn("no memory cgroup: the memory of the nodes is not bounded", stacklevel=1)
    try:
        yield dev.up()
    finally:
        dev.kill()
        until("the cgroup is empty", lambda: not group.exists() or group.rmdir(), despite=(OSError,))


def put(key, value):
    return {"requestPut": {"key": b64(key), "value": b64(value)}}


def fill(dev, count):
    def write(first):
        keys = range(first, min(count, first + PUTS_AT_ONCE))
        dev[first % 3].call("kv/txn", success=[put(f"k/{key:08}", "v" * 256) for key in keys])

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(write, range(0, count, PUTS_AT_ONCE)))


def longest_pause_s(dev, call, body):
    """Sends the request, which may be refused, beside one put after the other at all nodes. Returns the longest time without a put."""
    stop, times = threading.Event(), [time.monotonic()]

    def keep_putting():
        for node in itertools.cycle(dev):
            if node.request("POST /v3/kv/put", {"key": b64("beside"), "value": b64("1")}, timeout=5).status == 200:
                times.append(time.monotonic())
            if stop.wait(0.01):
                return

    beside = threading.Thread(target=keep_putting, daemon=True)
    beside.start()
    time.sleep(1)
    answer = dev[0].request(f"POST /v3/{call}", body)
    print(f"answered {answer.status} {answer.text[:120]!r}")
    time.sleep(3)  # the other nodes apply it later
    stop.set()
    beside.join()
    times.append(time.monotonic())
    return max(after - before for before, after in zip(times, times[1:]))


def assert_harmless(dev, call, body):
    pause_s = longest_pause_s(dev, call, body)
    assert " died with " not in dev.process.said()
    assert pause_s <= PAUSE_S_MAX


def test_no_node_gathers_the_answer_to_100_ranges_over_200_mb(dev):
    for key in range(200):
        dev[0].call("kv/put", key=b64(f"big/{key:04}"), value=b64(os.urandom(1_000_000)))
    everything = {"requestRange": {"key": b64("big/"), "range_end": b64("big0")}}
    assert_harmless(dev, "kv/txn", {"success": [put("a", "b"), *[everything] * 100]})


def test_3600_ranges_over_20000_keys_stop_no_writes(dev):
    fill(dev, 20_000)
    one = {"requestRange": {**SMALL_KEYS, "limit": 1}}
    assert_harmless(dev, "kv/txn", {"success": [put("a", "b"), *[{"requestTxn": {"success": [one] * 60}}] * 60]})


def test_a_deletion_of_100000_keys_stops_no_writes(dev):
    fill(dev, 100_000)
    assert_harmless(dev, "kv/deleterange", SMALL_KEYS)
