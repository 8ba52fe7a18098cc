"""`quorate dev --demo` and `quorate tour`."""

import json
import os
import re
import signal
import urllib.request

from rig import PATIENCE_S, Dev, Process, until

from .processes import states_in_session


def demo(binary, folder):
    """Linux shares the cores among sessions. The demo has some twenty processes in one, and other tests have one for each process."""
    dev = Dev(binary, folder, flags=["--demo"])
    dev.prefix = ["/bin/sh", "-c", '{ echo -10 >/proc/self/autogroup; } 2>/dev/null; exec "$@"', "demo"]
    return dev.up()


def listed(dev, *words):
    return json.loads(dev.quorate(*words, "--output", "json"))


def test_each_claim_of_the_tour_holds_and_one_can_fail(binary, folder):
    dev = demo(binary, folder)
    done = dev.attempt("tour", timeout=3 * PATIENCE_S)
    assert done.returncode == 0 and done.stdout.endswith("All claims have held.\n"), done.stdout + done.stderr
    steps = dev[2].do("GET /v1/dev/tour").json()["steps"]
    assert [(step["name"], step["state"]) for step in steps] == [(name, "passed") for name in ("head", "cut", "lock", "saga", "canary")]
    for step in steps:
        claims = [evidence for evidence in step["evidence"] if evidence["holds"]]
        assert len(claims) >= 2 and all(claim["answer"] and f"holds  {claim['says']}" in done.stdout for claim in claims)
    assert dev.quorate("fault", "list") == "there are no faults"

    # A ledger that answers on both sides of a cut is no consensus.
    dev[0].insist("keyspace", "delete", "ledger", "--yes")
    until("the shop has written to the default keyspace instead", lambda: dev[0].insist("get", "ledger/tills/", "--prefix"))
    dev[0].insist("keyspace", "create", "ledger", "--prefix", "ledger/", "--replication", "gossip", "--hide-existing")
    done = dev.attempt("tour", "cut", "--output", "json")
    last = json.loads(done.stdout)["evidence"][-1]
    assert done.returncode == 1 and "a claim has failed, in: cut" in done.stderr
    assert last["holds"] is False and "consensus has no majority" in last["says"] and "old-" in last["answer"]
    assert dev.quorate("fault", "list") == "there are no faults"


def test_the_demo_has_every_system_ends_all_of_it_and_starts_again(binary, folder):
    dev = demo(binary, folder)
    session = dev.process.pid
    assert "A sample is left out" not in dev.process.said()
    kinds = {keyspace["replication"] for keyspace in listed(dev, "keyspace", "list")["keyspaces"]}
    assert kinds == {"chain", "consensus", "quorum", "gossip", "local"}
    until("a lock is held", lambda: "indexer-" in dev.quorate("lock", "list"))
    until("an order is shipped", lambda: "SUCCEEDED" in dev.quorate("workflow", "list", "order"))
    until("the report is written", lambda: "catalog/" in dev.quorate("get", "reports/latest"))
    if os.geteuid() == 0 and os.path.exists("/dev/net/tun"):
        assert "JLB has 9 machines" in dev.process.said()
        until("all machines answer", lambda: [machine["state"] for machine in dev[1].do("GET /v1/jlb").json()["machines"]] == ["up"] * 9)

    # The tour outlasts a silence of all the nodes that it knows.
    tour = Process(folder / "tour.log").spawn(binary, "tour", "lock", "--endpoints", dev[0].address, "--timeout", "2s")
    tour.says("A process takes the lock")
    paused = dev[0].pid
    os.kill(paused, signal.SIGSTOP)
    tour.says("No node answers")
    os.kill(paused, signal.SIGCONT)
    tour.says("In the console: #/locks")

    dev[1].insist("put", "config/features/gift-wrap", "off")
    dev[1].insist("role", "delete", "observer")  # its user stays, and cannot be made again
    dev.quorate("workflow", "create", "restock", "-", input=json.dumps({"StartAt": "Mine", "States": {"Mine": {"Type": "Succeed"}}}))
    dev.quorate("fault", "pause", 3)
    assert dev.process.stop() == 0 and "does not stop" not in dev.process.said()
    until("all has ended", lambda: not states_in_session(session))

    dev.up(environment={"PATH": str(folder / "no-programs")})
    assert "JLB is left out: " in dev.process.said()
    assert dev.quorate("get", "config/features/gift-wrap", "--print-value-only") == "off"
    assert "Mine" in dev.quorate("workflow", "show", "restock")
    assert "observer" in dev.quorate("user", "show", "dashboard")
    shop = re.search(r"the shop: (\S+)", dev.process.said())[1]
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(shop) as answer:
        assert answer.read() == b"hello from shop 1.4\n"
    session = dev.process.pid
    dev.kill()
    until("all has died with it", lambda: not states_in_session(session))
