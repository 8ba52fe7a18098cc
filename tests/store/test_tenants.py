"""Rates and quotas of keyspaces and users, and nodes with roles."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from rig import Client, Cluster, RefusedError, b64, until

LEVEL = 13
SUCCEEDS = json.dumps({"StartAt": "End", "States": {"End": {"Type": "Succeed"}}})


def create(node, *names):
    until("the cluster has the level", lambda: node.metric("quorate_feature_level") >= LEVEL)
    for name in names:
        node.quorate("keyspace", "create", name, "--prefix", f"{name}/")
        node.insist("put", f"{name}/first", 1)


def add_user(node, name, prefix):
    node.quorate("user", "create", f"{name}:secret")
    node.quorate("role", "create", name)
    node.quorate("role", "grant-permission", name, "readwrite", prefix, "--prefix")
    node.quorate("user", "grant-role", name, name)


def client(node, name):
    user = Client(node.binary, node.address)
    user.log_in(name, "secret")
    return user


def refusal(node, request, body=None):
    """Repeats the request until it is refused for a rate. Returns the headers and the text of that answer."""

    def refused():
        with node.open(request, body) as answer:
            return answer.status == 429 and (answer.headers, answer.read().decode())

    return until(f"{request} is refused", refused, pause_s=0)


def test_a_keyspace_gets_its_rate_and_each_api_says_when_to_try_again(cluster):
    node = cluster[0]
    create(node, "noisy", "calm")
    node.quorate("settings", "set", "requests_per_second", 5, "--keyspace", "noisy")
    for request, body in [("PUT /v1/kv/noisy/a", "x"), ("POST /v3/kv/range", {"key": b64("noisy/a")}), ("GET /v1/kv?prefix=", None)]:
        headers, text = refusal(node, request, body)
        assert headers["retry-after"] == "1" and "keyspace noisy may have 5 requests a second at this node" in text, text
    wait_ms = int(text.partition("try again in ")[2].split()[0])
    time.sleep(wait_ms / 1000)
    node.do("GET /v1/kv/noisy/first")

    began, answers = time.monotonic(), {}
    for number in range(300):
        answers[f"noisy/{number}"] = node.request(f"PUT /v1/kv/noisy/{number}", "x").status
        node.do(f"PUT /v1/kv/calm/{number}", "x")
    done = {key for key, status in answers.items() if status == 200}
    assert set(answers.values()) <= {200, 429} and len(done) <= 5 * (time.monotonic() - began + 1)
    assert node.metric("quorate_requests_over_rate_total") >= 300 - len(done)
    flood = node.attempt("bench", "put", "--prefix", "noisy/", "--duration-s", 1, "--keep", "--output", "json")
    assert len(json.loads(flood.stdout)["errors"]) == 1, "the benchmark counts all refusals as one kind"

    node.quorate("settings", "unset", "requests_per_second", "--keyspace", "noisy")
    assert set(node.insist("get", "--prefix", "noisy/", "--keys-only").split()) & set(answers) == done, "a refusal does nothing"
    assert node.said().count("may have 5 requests a second") <= 12, "the log merges the refusals"


def test_a_lock_counts_once_and_no_rate_keeps_its_holder_from_renewing_or_releasing_it(node):
    create(node, "jobs")
    node.quorate("settings", "set", "requests_per_second", 1)
    refusal(node, "GET /v1/kv/jobs/first")
    refusal(node, "POST /v1/locks/jobs/other", {"duration_ms": 200})
    time.sleep(1)
    held = node.do("POST /v1/locks/jobs/nightly", {"when_cut_off": "block"}).json()
    refusal(node, "GET /v1/locks?prefix=jobs/")
    for _ in range(3):
        node.do(f"PUT /v1/locks/jobs/nightly?lease={held['lease']}&fence={held['fence']}")
    node.do(f"DELETE /v1/locks/jobs/nightly?lease={held['lease']}")
    node.quorate("settings", "unset", "requests_per_second")
    until("no refusal has left a lease behind", lambda: node.request("GET /v1/leases").json().get("leases") == [])


def test_a_command_waits_for_a_lock_for_as_long_as_a_rate_refuses_it(node):
    create(node, "jobs")
    node.quorate("settings", "set", "requests_per_second", 1, "--keyspace", "jobs")
    refusal(node, "GET /v1/kv/jobs/first")
    with ThreadPoolExecutor() as pool:
        locking = pool.submit(node.quorate, "lock", "jobs/nightly", "--duration", "1s", "--", "echo", "mine")
        flooded_until = time.monotonic() + 3
        while time.monotonic() < flooded_until:
            node.request("GET /v1/kv/jobs/first")
        assert locking.result() == "mine"


def test_a_user_has_one_rate_for_all_keyspaces_and_can_always_give_a_lease_back(node):
    create(node)
    add_user(node, "shop", "shop/")
    add_user(node, "other", "shop/")
    node.quorate("role", "grant", "shop", "change", "workflow", "*")
    node.cluster.enable_auth()
    shop, other = client(node, "shop"), client(node, "other")
    shop.quorate("workflow", "create", "first", "-", input=SUCCEEDS)
    lease = shop.do("POST /v1/leases", {"term_ms": 600_000}).json()["lease"]
    assert node.quorate("settings", "set", "requests_per_second", 1, "--for-user", "shop") == "requests_per_second of user shop is 1"
    assert "user shop may have 1 requests" in refusal(shop, "PUT /v1/kv/shop/a", "x")[1]
    shop.do(f"POST /v1/leases/{lease}/renew")
    shop.do(f"DELETE /v1/leases/{lease}")
    for _ in range(5):
        other.do("PUT /v1/kv/shop/a", "x")
    start = {"stateMachineArn": "arn:aws:states:us-east-1:000000000000:stateMachine:first"}
    until("a start is throttled", lambda: "ThrottlingException" in shop.request("POST /", start, {"x-amz-target": "AWSStepFunctions.StartExecution"}).text)


def test_the_keyspaces_of_a_user_share_a_quota_at_every_node_and_a_backup_keeps_it(cluster, folder):
    node = cluster[0]
    create(node)
    for name, place in (("a", 1), ("b", 2)):
        node.quorate("keyspace", "create", name, "--prefix", f"shop/{name}/", "--on", place)
    add_user(node, "shop", "shop/")
    cluster.enable_auth()
    shop = client(cluster[2], "shop")  # this node holds neither
    node.quorate("settings", "set", "quota_bytes", 300_000, "--for-user", "shop")
    for name in "ab":
        shop.insist("put", f"shop/{name}/large", "x" * 100_000)
    until("the sizes are known", lambda: " in a, b" in (shown := node.quorate("settings", "show")) and " 200" in shown)
    shop.do("PUT /v1/kv/shop/b/more", "x" * 150_000)
    refused = until("a put is refused", lambda: (answer := shop.request("PUT /v1/kv/shop/a/small", "x")).status != 200 and answer)
    assert refused.status == 507 and "the user's quota" in refused.text
    [raised] = until("an event says so", lambda: node.events("alarm.raised"))
    assert raised["message"].startswith("user shop has used up the quota") and "the quota is 300000" in raised["reason"]
    shop.do("PUT /v1/kv/shop/in-the-default-keyspace", "x")
    node.do("PUT /v1/kv/shop/a/of-root", "x")

    revision = shop.do("DELETE /v1/kv/shop/b/more").json()["revision"]
    cluster.nodes[1].quorate("keyspace", "compact", "b", revision)
    until("puts go on", lambda: shop.request("PUT /v1/kv/shop/a/small", "x").status == 200)
    until("an event says so", lambda: [event["message"] for event in node.events("alarm.lowered")] == ["user shop can add data again"])

    node.quorate("snapshot", "save", folder / "saved.db")
    [restored] = Cluster(node.binary, folder / "restored", 1)
    restored.quorate("snapshot", "restore", folder / "saved.db", "--config", restored.config)
    restored.start()
    restored.log_in("root", "root")
    assert "300000" in restored.insist("settings", "show")


def test_a_wrong_limit_says_what_is_wrong(binary, folder, node):
    create(node)
    [held] = Cluster(binary, folder / "held", 1, settings=f"feature_level_max = {LEVEL - 1}").up()
    for asked, words, why in [
        (node, ["requests_per_second", "1.5"], "a whole number like 500"),
        (node, ["requests_per_second", 5, "--for-user", "nobody"], "there is no user nobody"),
        (node, ["compare_ms", 5, "--for-user", "nobody"], "only `quota_bytes` and `requests_per_second`"),
        (held, ["requests_per_second", 5], f"from feature level {LEVEL} on"),
    ]:
        with pytest.raises(RefusedError, match=why):
            asked.quorate("settings", "set", *words)


def runs_workflows(node):
    return "workflows\n" in [(task / "comm").read_text() for task in Path(f"/proc/{node.pid}/task").iterdir()]


def test_workflows_leave_the_nodes_of_the_store_for_nodes_of_their_own(binary, folder):
    cluster = Cluster(binary, folder, 5, founders=3).up()
    stores, runners = cluster[:3], cluster[3:]
    create(stores[0])
    stores[0].quorate("workflow", "create", "first", "-", input=SUCCEEDS)
    for node in runners:
        node.quorate("node", "join", "--endpoints", stores[0].url, "--data", node.data, "--client", node.address, "--peer", node.peer, "--roles", "workflow")
        node.start()
    for node in stores:
        node.configure('roles = ["store"]')
        node.restart()

    def shards():
        return [row["nodes"] for row in json.loads(runners[0].insist("workflow", "shards", "--output", "json"))["shards"]]

    until("each shard has both new nodes", lambda: all({4, 5} <= set(nodes) for nodes in shards()))
    for at in range(3):
        stores[0].insist("chain", "resize", 2, "--keyspace", f"@workflows-{at}".removesuffix("-0"))
    until("the shards have left the store's nodes", lambda: all(set(nodes) == {4, 5} for nodes in shards()))
    create(stores[0], "orders")  # so the node has stored that it left, which was decided before
    stores[0].restart()
    assert cluster.quorate("workflow", "start", "first", "--follow") == "{}", "the command goes on to a node with the role"
    with pytest.raises(RefusedError, match="this node does not have the role `workflow`; ask one that has, like node 4"):
        stores[0].quorate("workflow", "start", "first")
    with pytest.raises(RefusedError, match="node 4 does not have the role"):
        stores[0].quorate("keyspace", "move", "orders", "--on", "1,2,4")
    assert [runs_workflows(node) for node in (stores[0], runners[0])] == [False, True]
    assert sorted(stores[0].do("GET /v1/chains").json()["system"]) == [1, 2, 3]
    assert [runners[0].request(f"GET /readyz{query}").status for query in ("", "?spare=true")] == [503, 200]
