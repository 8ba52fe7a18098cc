"""`quorate fault`: each fault is real, the events tell which one it was, and only an administrator of `quorate dev` has it."""

import json
import os
import re
import shutil
import signal
import sys
import time

import pytest
from events.test_events import assert_tells, members, sentences, settled, told
from rig import Dev, until

from .processes import states_in_session

NOBODY = 65534
KILL_2 = {"kind": "kill", "node": 2}
#: Like the first process of a container, it adopts the orphans of its session. Then the kernel does not wake those that are paused.
ADOPTER = """
import ctypes, signal, subprocess, sys
PR_SET_CHILD_SUBREAPER = 36
assert ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0
child = subprocess.Popen(sys.argv[1:])
signal.signal(signal.SIGUSR1, lambda *_: child.kill())
child.wait()
signal.pause()
"""


@pytest.fixture
def dev(binary, folder):
    """Not as root, even if the tests are."""
    if os.geteuid() != 0:
        return settled(Dev(binary, folder).up())
    os.chown(folder, NOBODY, NOBODY)
    return settled(Dev(shutil.copy(binary, folder), folder).up(user=NOBODY, group=NOBODY, extra_groups=[]))


def faults(node):
    return [shown["fault"] for shown in json.loads(node.quorate("fault", "list", "--output", "json"))["faults"]]


def test_a_killed_node_stays_dead_until_it_is_healed_though_it_took_the_request(dev):
    assert dev[0].quorate("fault", "kill", 1) == "node 1 is killed"
    assert dev[0].pid is None
    assert_tells(dev[1], "killed")
    told(dev[1], "node 1 left the chain of default")
    assert dev[0].pid is None and faults(dev[2]) == [{"kind": "kill", "node": 1}]
    assert dev[1].quorate("fault", "heal", 1) == "there are no faults"
    told(dev[1], "node 1 started.* it was killed")
    until("the chain is whole", lambda: len(members(dev[1])) == 3)


def test_a_pause_ends_by_itself_and_does_not_outlast_dev(binary, folder):
    dev = Dev(binary, folder)
    dev.prefix = [sys.executable, "-c", ADOPTER]
    settled(dev.up())
    session, pid = dev.process.pid, dev[2].pid
    dev[0].quorate("fault", "pause", 3, "--for", "2s")
    told(dev[0], r"node 3 did not run for [1-9]\d*(\.\d)?s", "--kind", "node.paused")
    assert faults(dev[0]) == [] and dev[2].pid == pid

    dev[0].quorate("fault", "pause", 3)
    until("it stands still", lambda: states_in_session(session)[pid] == "T")
    dev.process.signal(signal.SIGUSR1)
    until("all nodes have ended", lambda: list(states_in_session(session)) == [session])


def test_a_slow_disk(dev):
    dev[0].quorate("fault", "slow-disk", 3, "--by", "300ms")

    def is_told():
        dev[0].attempt("put", "a", 1)
        return re.search(r"node 3 .*a sync takes [3-9]\d\d ms", "\n".join(sentences(dev[0], "--node", 3)))

    until("the disk is told", is_told)
    assert_tells(dev[0], "slow")


def test_a_cut_in_one_direction(binary, folder):
    """With a third node, messages would go around the cut."""
    dev = settled(Dev(binary, folder, 2).up())
    assert dev[1].quorate("fault", "cut", 1, "--peer", 2, "--only", "outgoing") == "nothing from node 1 reaches node 2"
    told(dev[0], "node 1 cannot reach node 2: its datagrams arrive")
    told(dev[1], "node 2 cannot reach node 1: nothing arrives")
    assert_tells(dev[0], "one way")
    assert not [line for line in sentences(dev[0]) if "reach node 2: nothing arrives" in line]
    dev[1].quorate("fault", "heal")
    told(dev[0], "node 1 reaches node 2 again")


def test_a_slow_network_is_told_and_so_is_its_end(binary, folder):
    dev = settled(Dev(binary, folder, 2).up())
    time.sleep(3)  # nothing shows that the nodes have timed their usual round trip, which they do each second
    dev[0].quorate("fault", "slow-network", 2, "--by", "150ms")
    slow = told(dev[0], r"from node 1 to node 2 and back is slow: it takes (\d+) ms", "--kind", "network.slow")
    assert int(slow[1]) >= 300
    dev[0].quorate("fault", "heal")
    told(dev[0], "from node 1 to node 2 and back is quick again", "--kind", "network.recovered")


def test_a_slow_network_delays_writes_also_with_tls(binary, folder):
    dev = Dev(binary, folder, 2, flags=["--tls"]).up()
    environment = dict(re.findall(r"export (ETCDCTL_(?:CACERT|CERT|KEY))=(.*)", dev.process.said()))

    def seconds_of_a_put():
        began = time.monotonic()
        return time.monotonic() - began if dev.attempt("put", "a", "x" * 100_000, environment=environment).returncode == 0 else 0

    dev.quorate("chain", "copies", 2, environment=environment)
    dev.quorate("fault", "slow-network", 2, "--by", "250ms", environment=environment)
    assert until("a write succeeds", seconds_of_a_put) >= 0.5
    dev.quorate("fault", "heal", environment=environment)
    until("a write is quick", lambda: 0 < seconds_of_a_put() < 0.5)
    assert dev.quorate("get", "a", "--print-value-only", environment=environment) == "x" * 100_000


def test_a_wrong_fault_is_refused(binary, folder):
    [node] = Dev(binary, folder, 1).up()
    for fault, status, why in [
        ({"kind": "kill", "node": 2}, 400, "its nodes are 1 to 1"),
        ({"kind": "burn", "node": 1}, 400, "slow-disk"),
        ({"kind": "kill", "node": 1, "duration": 5}, 400, "duration_ms"),
        ({"kind": "kill", "node": 1, "duration_ms": 2**64 - 1}, 400, "a day"),
        ({"kind": "slow-disk", "node": 1}, 400, "need `delay_ms`"),
        ({"kind": "slow-disk", "node": 1, "delay_ms": 10_001}, 400, "10 s"),
        ({"kind": "cut", "node": 1, "peer": 1}, 400, "itself"),
        ({"kind": "pause", "node": 1}, 409, "no node would be left"),
    ]:
        answer = node.request("POST /v1/dev/faults", fault)
        assert answer.status == status and why in answer.json()["error"], answer
    assert faults(node) == []
    assert node.request("GET /v1/dev/tour").status == 404
    assert "no demo" in node.attempt("tour").stderr


def test_serve_has_no_controls(node):
    for request in ("GET /v1/dev/faults", "POST /v1/dev/faults", "DELETE /v1/dev/faults", "GET /v1/dev/tour", "POST /v1/dev/tour/head"):
        answer = node.request(request, {"kind": "kill", "node": 1, "duration_ms": 1000} if "POST" in request else None)
        assert answer.status == 404 and "openapi.json" in answer.json()["error"], answer
    assert "dev" not in node.do("GET /v1/whoami").json()
    assert "/v1/dev" not in node.do("GET /v1/openapi.json").text
    assert not re.search(r"\bfault|demo", node.quorate("serve", "--help"))
    assert "only a cluster of `quorate dev`" in node.attempt("fault", "kill", 1).stderr
    refused = node.attempt("dev-node", "--config", node.config, input="")
    assert refused.returncode == 1 and "only `quorate dev` starts this" in refused.stderr


def test_faults_need_an_administrator_and_the_own_origin(dev):
    node = dev[0]
    for origin in ("http://elsewhere.example", dev[1].url, "null"):
        assert node.request("POST /v1/dev/faults", KILL_2, {"Origin": origin}).status == 403
    node.insist("user", "create", "operator:secret")
    node.quorate("role", "create", "operators")
    node.quorate("role", "grant", "operators", "change", "node", "*")
    node.quorate("user", "grant-role", "operator", "operators")
    dev.enable_auth()
    requests = [("GET /v1/dev/faults", None), ("POST /v1/dev/faults", KILL_2), ("DELETE /v1/dev/faults", None), ("POST /v1/dev/tour/head", {})]
    node.token = ""
    assert [node.request(*request).status for request in requests] == [401, 401, 401, 401]
    node.log_in("operator", "secret")
    assert [node.request(*request).status for request in requests] == [200, 403, 403, 403]
    assert faults(node) == []

    node.log_in("root", "root")
    node.do("POST /v1/dev/faults", {"kind": "cut", "node": 1}, {"Origin": node.url})
    until("it has no majority", lambda: node.request("GET /v1/kv/a", timeout=1).status != 404)
    root = node.token
    node.log_in("operator", "secret")
    assert node.request("DELETE /v1/dev/faults", timeout=2).status != 200
    node.token = root
    assert len(node.do("GET /v1/dev/faults").json()["faults"]) == 1
    assert node.do("DELETE /v1/dev/faults").json()["faults"] == []
