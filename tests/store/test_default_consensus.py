"""A cluster whose founders chose `consensus` for the default keyspace."""

from __future__ import annotations

import json
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from rig import Cluster, Dev, Process, RefusedError, attempt, b64, run, until

CONSENSUS = 'default_keyspace = "consensus"'
SUCCEEDS = json.dumps({"StartAt": "Done", "States": {"Done": {"Type": "Succeed"}}})


@pytest.fixture
def cluster(binary, folder):
    """Three founders that serve, and a fourth node that has not joined."""
    return Cluster(binary, folder, 4, founders=3, settings=CONSENSUS).up()


def patiently(look):
    return until("a node answers", lambda: [look()], despite=(RefusedError,))[0]


def status(node):
    return node.call("maintenance/status")


def leader_of(nodes):
    """The one of `nodes` that all of them call the leader."""

    def look():
        named = {status(node).get("leader") for node in nodes}
        return next((node for node in nodes if named == {str(node.number)}), None)

    return until("the nodes agree on a leader", look, despite=(RefusedError,))


def default_row(node):
    return node.do("GET /v1/keyspaces").json()["keyspaces"][0]


def until_voters(node, numbers):
    until(f"nodes {numbers} vote", lambda: sorted(default_row(node)["nodes"]) == numbers, despite=(RefusedError,))


def value(node, key):
    return node.insist("get", key, "--print-value-only")


def grant(node, ttl):
    return node.call("lease/grant", TTL=ttl)["ID"]


def renew(node, lease):
    """Whether the lease exists."""

    def look():
        answer = node.call("lease/keepalive", ID=lease)
        if "result" not in answer:
            raise RefusedError(str(answer))
        return "TTL" in answer["result"]

    return patiently(look)


def leases(node):
    return {lease["ID"] for lease in patiently(lambda: node.call("lease/leases")).get("leases", [])}


def add(node):
    node.join()
    node.start()
    until("the new node answers", lambda: node.request("GET /readyz?spare=true").status == 200)


def test_voters_and_a_spare_serve_keys_watches_locks_elections_and_workflows(cluster, folder):
    spare = cluster[3]
    add(spare)
    for node in cluster:
        key = f"key-{node.number}"
        revision = cluster[0].call("kv/put", key=b64(key), value=b64("first"))["header"]["revision"]
        with Process(folder / f"{key}.log").spawn("etcdctl", f"--endpoints={node.url}", "watch", key, f"--rev={revision}") as watch:
            node.etcdctl("put", key, "second")
            watch.says("first")
            watch.says("second")
        assert cluster[1].etcdctl("get", key, "--print-value-only") == "second"
        assert node.etcdctl("lock", "job", "echo", "held") == "held"
        lease = grant(node, 60)
        assert renew(node, lease)
        won = node.call("election/campaign", name=b64("boss"), lease=lease, value=b64(key))
        assert cluster[2].call("election/leader", name=b64("boss"))["kv"]["value"] == b64(key)
        node.call("election/resign", leader=won["leader"])
    spare.quorate("workflow", "create", "first", "-", input=SUCCEEDS)
    cluster[0].quorate("workflow", "start", "first", "--follow")
    cluster.enable_auth()
    assert cluster[1].request("GET /v1/kv/key-1", headers={"authorization": ""}).status == 401
    assert value(cluster[1], "key-1") == "second"


def test_the_tools_name_the_voters_and_refuse_what_only_a_chain_can_do(cluster):
    add(cluster[3])
    leader = leader_of(list(cluster))
    wanted = ["leader" if node is leader else "follower" for node in cluster.founders] + ["spare"]
    until("status has the places", lambda: [row["place"] for row in json.loads(cluster.quorate("status", "--output", "json"))] == wanted)
    said = cluster.quorate("status")
    assert "can lose any one node" in said and "warning" not in said, said
    assert (default_row(leader)["replication"], default_row(leader)["nodes"]) == ("consensus", [1, 2, 3])
    assert "consensus" in cluster.quorate("keyspace", "list")
    assert "nodes 1, 2, 3 keep it by consensus" in cluster.quorate("chain", "show")
    assert [member.get("isLearner", False) for member in leader.call("cluster/member/list")["members"]] == [False, False, False, True]
    assert [node.request("GET /readyz").status for node in cluster] == [200, 200, 200, 503]
    until("the metrics have the level", lambda: leader.metric("quorate_feature_level") >= 15)
    assert leader.metric("etcd_server_has_leader") == 1
    for words in ("chain resize 4", "chain copies 3", "chain lead 2", "keyspace move default --on 2,3,4"):
        # Until the new node has begun, a move to it is refused for that reason.
        until(f"`{words}` is refused", lambda words=words: "is of the kind `consensus`, and has no chain" in cluster.attempt(*words.split()).stderr)
    assert "has no chain" in leader.request("POST /v3/maintenance/transfer-leadership", {"targetID": "2"}).text

    for node in cluster[1:3]:
        node.kill()
    until("the last voter knows no leader", lambda: "leader" not in status(cluster[0]))
    assert cluster[0].request("GET /readyz").status == 503
    assert "nothing is decided without a majority" in cluster[0].quorate("status")


@pytest.mark.parametrize("fault", ["kill", "stop", "pause"])
def test_a_failed_leader_loses_no_lease_and_no_lock(cluster, fault):
    voters = cluster.founders
    leader = leader_of(voters)
    others = [node for node in voters if node is not leader]
    term = int(status(leader)["raftTerm"])
    cluster[0].quorate("keyspace", "create", "orders", "--prefix", "/orders/")
    kept, abandoned = grant(leader, 5), grant(leader, 5)
    held = leader.call("lock/lock", name=b64("job"), lease=kept)["key"]
    leader.call("kv/put", key=b64("/orders/1"), value=b64("tea"), lease=kept)
    time.sleep(2)
    renewed_at = time.monotonic()
    assert renew(leader, abandoned) and renew(leader, kept)

    getattr(leader, fault)()
    assert int(status(leader_of(others))["raftTerm"]) > term
    until("the abandoned lease ends", lambda: not (renew(others[0], kept) and abandoned in leases(others[1])), pause_s=0.1)
    assert time.monotonic() - renewed_at >= 5

    leader.resume() if fault == "pause" else leader.start()
    until("the old leader serves", lambda: not renew(others[0], kept) or leader.serves())
    assert renew(leader, kept) and not renew(leader, abandoned)
    assert leader.call("kv/range", key=held)["count"] == "1" and value(leader, "/orders/1") == "tea"
    until("the keys end with their lease", lambda: "kvs" not in leader.call("kv/range", key=held) and "kvs" not in leader.call("kv/range", key=b64("/orders/1")))


def test_a_deposed_leader_ends_no_lease_that_the_next_one_has_renewed(cluster):
    """The leader loses its majority while leases run out one after the other. So its last revocations reach nobody until it returns."""

    def strand_revocations():
        leader = leader_of(cluster.founders)
        others = [node for node in cluster.founders if node is not leader]
        granted = []
        for _ in range(100):
            granted.append(grant(leader, 5))
            time.sleep(0.01)
        until("the first lease ends", lambda: granted[0] not in leases(leader))
        for node in others:
            node.signal(9)
        for node in others:
            node.kill()
        until("the leader gives up", lambda: "leader" not in status(leader))
        stranded = int(status(leader)["raftIndex"]) - int(status(leader)["raftAppliedIndex"])
        leader.pause()
        for node in others:
            node.start()
        successor = leader_of(others)
        renewed = {lease for lease in granted if renew(successor, lease)}
        leader.resume()
        with ThreadPoolExecutor(1) as pool:
            # The old leader's node sends its revocations again before this write, and perhaps once more after it.
            written = pool.submit(lambda: [leader.insist("put", "a", 1), time.sleep(2)])
            while not written.done():
                assert all(renew(successor, lease) for lease in renewed)
        return stranded > 1 and renewed

    until("revocations were stranded", strand_revocations)


def test_everything_survives_the_crash_of_all_nodes_and_the_loss_of_a_disk(cluster):
    lease = grant(cluster[0], 600)
    cluster[0].call("kv/put", key=b64("a"), value=b64("1"), lease=lease)
    cluster.kill()
    cluster.configure("")  # the folders remember the kind
    cluster.up()
    assert value(cluster[2], "a") == "1" and renew(cluster[1], lease)

    lost = cluster[0]
    lost.kill()
    shutil.rmtree(lost.data)
    lost.start()
    assert lost.exit_status() and 'write default_keyspace = "consensus" into its configuration' in lost.said()
    shutil.rmtree(lost.data)
    lost.configure(CONSENSUS)
    lost.restart()
    until("the node has recalled its promises", lambda: lost.restart() or not (lost.data / "lost").exists())
    cluster[1].kill()
    lost.insist("put", "b", 2)
    assert value(lost, "a") == "1" and renew(lost, lease)


def test_voters_are_replaced_while_a_lease_and_writes_go_on(cluster):
    lease = grant(cluster[0], 600)
    cluster[0].quorate("put", "a", 1)
    add(cluster[3])
    leader = leader_of(cluster.founders)
    rest = [node for node in cluster if node is not leader]
    rest[0].etcdctl("member", "remove", leader.number)
    until("the leader is forgotten", lambda: rest[0].insist("put", "b", 2) and len(rest[0].call("cluster/member/list")["members"]) == 3)
    leader.kill()
    until_voters(rest[0], [node.number for node in rest])
    cluster[3].wait()

    rest[0].kill()
    assert value(cluster[3], "a") == "1" and renew(cluster[3], lease)
    cluster[3].insist("node", "remove", rest[0].number)
    until_voters(cluster[3], [node.number for node in rest[1:]])
    for node in rest[1:]:
        node.kill()
    for node in rest[1:]:
        node.start()
    assert value(cluster[3], "b") == "2"


def test_a_spare_finds_the_log_after_all_voters_that_it_knew_have_left(binary, folder):
    cluster = Cluster(binary, folder, 3, founders=1, settings=CONSENSUS).up()
    first, second, third = cluster
    first.quorate("put", "a", 1)
    add(second)
    third.join()  # it knows only node 1 as a voter, and does not count before it has run
    first.quorate("node", "drain", 1)
    until_voters(second, [2])
    assert value(first, "a") == "1", "a former voter forwards"
    third.start()
    assert value(third, "a") == "1"
    second.quorate("node", "remove", 1)
    until("node 1 is forgotten", lambda: len(second.call("cluster/member/list")["members"]) == 2)
    first.kill()
    second.quorate("node", "drain", 2)
    until_voters(third, [3])
    assert value(third, "a") == "1"


@pytest.mark.parametrize(("saved", "setting", "kind"), [(CONSENSUS, "", "consensus"), ("", CONSENSUS, "consensus"), (CONSENSUS, 'default_keyspace = "chain"', "chain")])
def test_a_restored_cluster_has_the_saved_kind_unless_its_file_names_one_and_grows(binary, folder, saved, setting, kind):
    [old] = Cluster(binary, folder / "old", 1, settings=saved).up()
    lease = grant(old, 600)
    old.call("kv/put", key=b64("a"), value=b64("1"), lease=lease)
    old.quorate("snapshot", "save", folder / "saved.db")
    old.kill()
    new = Cluster(binary, folder / "new", 3, founders=1, settings=setting)
    run(binary, "snapshot", "restore", folder / "saved.db", "--config", new[0].config)
    new[0].restart()
    assert default_row(new[0])["replication"] == kind and value(new[0], "a") == "1" and renew(new[0], lease)
    if kind == "consensus":
        add(new[1])
        add(new[2])
        until_voters(new[0], [1, 2, 3])
        new[0].kill()
        assert value(new[2], "a") == "1" and renew(new[1], lease)


def test_a_survivor_recovers_the_keyspace(cluster, binary):
    survivor = leader_of(cluster.founders)
    survivor.quorate("put", "a", 1)
    cluster.kill()
    cluster.configure("")
    run(binary, "recover", "--config", survivor.config, "--new-cluster", "again")
    survivor.restart()
    assert value(survivor, "a") == "1" and renew(survivor, grant(survivor, 60))
    assert (default_row(survivor)["replication"], default_row(survivor)["nodes"]) == ("consensus", [survivor.number])


def test_a_founder_that_disagrees_is_refused(binary, folder):
    cluster = Cluster(binary, folder, 3, settings=CONSENSUS)
    cluster[2].configure("")
    for node in cluster:
        node.found()
    cluster[0].insist("put", "a", 1)
    cluster[2].says("founded the cluster with default_keyspace = ")
    assert not cluster[2].serves()


def test_a_setting_that_cannot_have_its_effect_is_refused(binary, folder):
    def refusal(node):
        done = attempt(*node.command(), "--found")
        assert done.returncode
        return done.stderr

    assert "list a third member" in refusal(Cluster(binary, folder / "two", 2, settings=CONSENSUS)[0])
    assert "needs feature level 15" in refusal(Cluster(binary, folder / "held", 1, settings=f"{CONSENSUS}\nfeature_level_max = 14")[0])
    assert "expected `chain` or `consensus`" in refusal(Cluster(binary, folder / "odd", 1, settings='default_keyspace = "gossip"')[0])
    [node] = Cluster(binary, folder / "chain", 1).up()
    node.kill()
    node.configure(CONSENSUS)
    assert "founded with a default keyspace of the kind `chain`" in refusal(node)


def test_dev_keeps_the_kind_that_its_first_start_chose(binary, folder):
    dev = Dev(binary, folder, 1, flags=["--default-keyspace", "consensus"]).up()
    dev[0].quorate("put", "a", 1)
    dev.process.stop()
    refused = attempt(binary, "dev", "--nodes", 1, "--port", dev[0].port, "--data", dev.data, "--default-keyspace", "chain")
    assert refused.returncode and "is of the kind `consensus`" in refused.stderr
    Dev(binary, folder, 1, base_port=dev[0].port).up()
    assert value(dev[0], "a") == "1" and default_row(dev[0])["replication"] == "consensus"
