"""Nodes that are drained or removed, or that lose their folders, and what the tools say about it."""

import json
import shutil
import time

import pytest
from rig import Cluster, Network, RefusedError, attempt, until


def membership(asked, node):
    return json.loads(asked.quorate("node", "show", node.number, "--output=json"))["wanted"]


def voters(node):
    return sorted(node.do("GET /v1/chains").json()["system"])


def members(node):
    return node.do("GET /v1/keyspaces/default").json()["keyspaces"][0]["nodes"]


def settled(cluster):
    nodes = cluster.up().founders
    until("the cluster has its level", lambda: all(node.metric("quorate_feature_level") >= 14 for node in nodes))
    until("the chain is whole", lambda: len(members(nodes[0])) == len(nodes))
    return cluster


def add(node):
    node.join()
    node.start()
    until("it has begun", lambda: not node.cluster[0].do("GET /v1/nodes").json()["unstarted"])


def advice(node, cause):
    until(f"the cause is {cause}", lambda: (node.do("GET /v1/status?max_age=0").json()["can_lose"] or {}).get("cause") == cause, 30)
    return until("the status warns", lambda: node.quorate("status").partition("has no copy to spare. ")[2])


@pytest.mark.parametrize("fault", ["deleted", "replaced", "store deleted"])
def test_a_node_ends_when_its_folder_is_gone_and_copies_the_data_at_its_next_start(cluster, folder, fault):
    first, second, _ = cluster
    first.insist("put", "a", 1)
    if fault == "replaced":
        second.pause()
        second.data.rename(folder / "moved")
        shutil.copytree(folder / "moved", second.data, ignore=shutil.ignore_patterns("*.sock*"))
        second.resume()
    else:
        shutil.rmtree(second.data / "store" if fault == "store deleted" else second.data, ignore_errors=True)
    assert second.exit_status(10) == 1
    assert "was deleted or replaced while this node ran" in second.said()
    shutil.rmtree(second.data, ignore_errors=True)
    second.restart()
    assert second.insist("get", "a", "--print-value-only") == "1"


def test_a_node_with_an_old_copy_of_its_folder_says_that_it_repairs_itself(binary, folder):
    first, _, last = cluster = settled(Cluster(binary, folder, settings="bounds.failover_min_ms = 2000"))
    first.quorate("chain", "copies", 3)  # so the node is still a member when it returns
    last.pause()
    shutil.copytree(last.data, folder / "old", ignore=shutil.ignore_patterns("*.sock*"))
    last.resume()
    for value in range(20):
        first.insist("put", "a", value)
    last.kill()
    shutil.rmtree(last.data)
    (folder / "old").rename(last.data)
    last.start()

    def has_the_value():
        answer = last.request("GET /v1/kv/a", timeout=1)
        assert "corrupt" not in answer.text
        return answer == (200, "19")

    until("it answers", has_the_value)
    last.says("needs no operator")
    assert cluster[1].insist("get", "a", "--print-value-only") == "19"


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_a_healthy_node_is_not_removed_while_another_is_down_but_that_one_is(binary, folder, fault):
    first, second, last = settled(Cluster(binary, folder))
    getattr(last, fault)()
    with pytest.raises(RefusedError, match="etcdserver: unhealthy cluster"):
        first.call("cluster/member/remove", ID=2)
    for flags in ([], ["--lost"]):
        with pytest.raises(RefusedError, match="too few members of the `_system` log would be up. Down, or still copying: node 3"):
            first.quorate("node", "remove", 2, *flags)
    assert membership(first, second) == "in service"

    first.call("cluster/member/remove", ID=3)
    until("node 3 has no vote", lambda: voters(first) == [1, 2])
    first.call("cluster/member/remove", ID=2)
    second.kill()  # as tools do that manage etcd
    assert voters(first) == [1]
    first.insist("put", "a", 1)


def test_a_node_is_not_removed_while_a_keyspace_needs_it_for_its_majority(binary, folder):
    cluster = settled(Cluster(binary, folder, 5))
    first = cluster[0]
    first.insist("keyspace", "create", "votes", "--prefix", "votes/", "--replication", "consensus", "--on", "1,2,3")
    missing = 'quorate_keyspace_copies_missing{keyspace="votes"}'
    until("it lacks no copy", lambda: first.metric(missing) == 0, 30)
    cluster[2].kill()
    refused = first.request("DELETE /v1/nodes/2")
    assert refused.status == 409 and "the keyspace with the number 1" in refused.text
    until("it lacks a copy", lambda: first.metric(missing) == 1)
    assert "`quorate node remove 3 --lost`" in advice(first, "replaceable")
    first.quorate("node", "remove", 3, "--lost")
    until("it has its copies again", lambda: first.metric(missing) == 0)


def test_a_removal_is_taken_back_until_it_is_complete(binary, folder):
    first, _, last = settled(Cluster(binary, folder))
    first.insist("keyspace", "create", "mine", "--prefix", "mine/", "--replication", "local", "--on", 3)
    first.insist("put", "mine/a", 1)
    last.kill()  # so it cannot hand its keyspace over
    first.quorate("node", "remove", 3)
    until("it has no vote", lambda: voters(first) == [1, 2])
    assert membership(first, last) == "leaving"
    first.quorate("node", "undrain", 3)
    last.restart()
    until("it has its places again", lambda: voters(first) == sorted(members(first)) == [1, 2, 3])
    assert first.insist("get", "mine/a", "--print-value-only") == "1"


def test_the_advice_for_a_node_that_was_replaced_is_to_remove_it(binary, folder):
    first, _, last, new = settled(Cluster(binary, folder, 4, founders=3))
    last.kill()
    assert advice(first, "down").startswith("Node 3 is down or cut off. Start")
    add(new)
    assert "`quorate node remove 3 --lost`" in advice(first, "replaceable")
    first.quorate("node", "remove", 3, "--lost")
    until("the advice has helped", lambda: "can lose any one node" in first.quorate("status"))


def test_the_command_and_an_event_say_when_a_drain_is_done(binary, folder):
    first, second, _, new = settled(Cluster(binary, folder, 4, founders=3))
    second.quorate("node", "drain", 1)
    assert " draining " in second.quorate("node", "list") and not second.events("node.drained")
    add(new)
    assert second.quorate("node", "drain", 1, "--wait") == "node 1 is drained, and can be stopped"
    assert voters(second) == sorted(members(second)) == [2, 3, 4]
    assert " drained " in second.quorate("node", "list")
    [event] = until("it is an event", lambda: second.events("node.drained"))
    assert event["node"] == first.number


def test_a_drain_of_one_of_five_voters_ends(binary, folder):
    first, *_ = cluster = Cluster(binary, folder, 5).up()
    first.insist("chain", "resize", 3)
    assert first.quorate("node", "drain", 2, "--wait") == "node 2 is drained, and can be stopped"
    assert voters(first) == [1, 3, 4, 5]
    first.quorate("node", "undrain", 2)
    until("it votes again", lambda: len(voters(first)) == len(cluster))


def test_a_drain_leaves_a_majority_when_two_of_five_voters_have_just_stopped(binary, folder):
    cluster = settled(Cluster(binary, folder, 5))
    leader = cluster[until("one leads", lambda: cluster[0].do("GET /v1/chains").json()["chains"][0]["swami"]) - 1]
    drained, _, *stopped = (node for node in cluster if node is not leader)
    for node in stopped:
        node.pause()
    leader.insist("node", "drain", drained.number)
    until("decisions go on", lambda: len(members(leader)) <= 3, 30)
    leader.insist("node", "undrain", drained.number)
    assert voters(leader) == [1, 2, 3, 4, 5]


def test_a_drain_leaves_a_majority_while_two_of_five_voters_have_lost_their_folders(binary, folder):
    first, _, _, *wiped = settled(Cluster(binary, folder, 5))
    for node in wiped:
        node.kill()
    for node in wiped:
        shutil.rmtree(node.data)
        node.start()
    until("they gossip, and have no vote", lambda: first.do("GET /v1/status?max_age=0").json()["system_lost"] == [4, 5], 30)
    first.insist("node", "drain", 2)
    time.sleep(3)
    assert voters(first) == [1, 2, 3, 4, 5]
    first.quorate("node", "undrain", 2)
    first.quorate("node", "remove", 5)
    until("the other has its vote back", lambda: first.do("GET /v1/status?max_age=0").json()["system_answered"] == [1, 2, 3, 4], 30)


def test_the_status_says_that_nothing_is_decided_while_one_node_is_down_and_another_has_lost_its_folder(cluster):
    """The leader of the `_system` log loses its folder. No other is elected without a majority, so nobody tells that node of the chains."""
    first, second, last = settled(cluster)
    last.kill()
    until("it has left", lambda: sorted(members(first)) == sorted(members(second)) == [1, 2])
    wiped, intact = (first, second) if first.do("GET /v1/chains").json()["chains"][0]["swami"] == 1 else (second, first)
    wiped.kill()
    shutil.rmtree(wiped.data)
    wiped.start()
    until("the status says so", lambda: f"Node {wiped.number} has lost its data" in intact.attempt("status").stdout)
    status = intact.do("GET /v1/status?max_age=0").json()
    assert (status["system_answered"], status["system_lost"], status["chains"][0]["condition"]) == ([intact.number], [wiped.number], "waiting")
    last.start()
    until("all is well", lambda: "can lose any one node" in intact.attempt("status").stdout, 30)


def test_a_node_that_has_lost_its_vote_counts_for_no_majority_although_it_has_heard_of_the_chains(binary, folder):
    first, _, third, wiped, last = settled(Cluster(binary, folder, 5))
    last.kill()  # the node needs its answer to vote again
    wiped.kill()
    shutil.rmtree(wiped.data)
    wiped.start()
    until("it has heard of the chains", lambda: wiped.do("GET /v1/chains").json()["revision"], despite=(RefusedError,))
    third.kill()
    until("the status says so", lambda: "Node 4 has lost its data" in first.attempt("status").stdout)
    status = first.do("GET /v1/status?max_age=0").json()
    assert (status["system_answered"], status["system_lost"]) == ([1, 2], [4])


@pytest.mark.parametrize("has_configuration", [True, False])
def test_the_only_member_of_a_chain_never_passes_its_emptied_folder_for_the_data(cluster, has_configuration):
    """`node join` writes a configuration in which the node is the whole first chain. By the third start, the node knows its promises."""
    settled(cluster)[0].quorate("put", "a", 1)
    cluster[0].quorate("chain", "resize", 1)
    until("one member is left", lambda: all(len(members(node)) == 1 for node in cluster))
    wiped = cluster[members(cluster[0])[0] - 1]
    other = next(node for node in cluster if node is not wiped)
    wiped.kill()
    shutil.rmtree(wiped.data)
    if not has_configuration:
        until("it is registered again", lambda: wiped.join() is None, despite=(RefusedError,))
    for _ in range(3):
        wiped.start()
        until("it votes", lambda: other.do("GET /v1/status?max_age=0").json()["system_answered"] == [1, 2, 3], 30)
        assert wiped.request("GET /v1/kv/a", timeout=2).status != 404
        until("the status names the loss", lambda: "No member has the data" in other.quorate("status"))
        assert "chain resize" not in other.quorate("status")
        wiped.kill()


def test_the_only_member_of_a_chain_serves_again_when_its_files_are_put_back(binary, folder):
    _, _, only = cluster = Cluster(binary, folder, settings="chain = [3]")
    for node in cluster:
        node.found()
    only.insist("put", "a", 1)
    only.kill()
    for name in ("log", "store"):
        (only.data / name).rename(folder / name)
    only.start()
    only.says("serves clients on")
    only.kill()
    for name in ("log", "store"):
        shutil.rmtree(only.data / name)
        (folder / name).rename(only.data / name)
    only.start()
    assert only.insist("get", "a", "--print-value-only") == "1"


def test_a_removed_node_misleads_nobody_about_the_others(binary, folder):
    first, second, _, last = settled(Cluster(binary, folder, 4))
    first.quorate("chain", "resize", 3)
    first.quorate("node", "remove", last.number)
    until("it knows", lambda: "hears of no change" in last.quorate("node", "list"))
    until("it has no vote", lambda: voters(first) == [1, 2, 3])
    first.quorate("node", "drain", second.number)
    both = f"{last.address},{first.address}"
    until("the list is the newest", lambda: " draining " in attempt(binary, "--endpoints", both, "node", "list").stdout)
    assert last.do("GET /v1/status?max_age=0").json()["can_lose"] is None


@pytest.mark.root
def test_the_status_shows_one_tail_although_a_node_has_not_heard_that_it_has_left(binary, folder):
    with Network(3) as network:
        cluster = settled(Cluster(binary, folder, network=network))
        until("node 3 is the tail", lambda: members(cluster[2]) == [1, 2, 3])
        network.cut(2)
        until("node 3 has left", lambda: members(cluster[0]) == members(cluster[1]) == [1, 2])
        assert [row["place"] for row in json.loads(cluster.quorate("status", "--output=json"))] == ["head", "tail", "spare"]


@pytest.mark.parametrize("kind", ["chain", "quorum", "gossip"])
def test_a_full_keyspace_is_an_alarm_and_shows_its_size_and_quota(binary, folder, kind):
    first, *_ = settled(Cluster(binary, folder))
    first.insist("keyspace", "create", "small", "--prefix", "small/", "--replication", kind, "--on", "2,3")
    first.insist("put", "small/a", 1)
    first.quorate("settings", "set", "quota_bytes", 20_000, "--keyspace", "small")
    keys = iter(range(1_000_000))
    until("it is full", lambda: first.request(f"PUT /v1/kv/small/{next(keys)}", "x" * 3_000).status == 507)
    assert first.metric("quorate_requests_over_quota_total") == 1
    until("the list has it", lambda: "keyspace small is full" in first.quorate("alarm", "list"), 30)
    assert " 20000 " in first.quorate("keyspace", "show", "small")
    [shown] = json.loads(first.quorate("keyspace", "show", "small", "--output=json"))["keyspaces"]
    assert shown["bytes"] > shown["quota_bytes"] == 20_000
    assert first.serves() and not first.etcdctl("alarm", "list")
    first.quorate("settings", "set", "quota_bytes", 20_000_000, "--keyspace", "small")
    until("it is over", lambda: first.quorate("alarm", "list") == "no alarm is raised")


def test_a_removed_node_says_so_and_cannot_be_taken_back(cluster):
    first, _, last = settled(cluster)
    first.quorate("node", "remove", last.number)
    until("it knows", lambda: "was removed from its cluster" in last.request("GET /readyz").text)
    assert "no leader" not in last.request("GET /readyz").text
    refusal = until("it refuses", lambda: last.request("PUT /v1/kv/a", "1").json().get("code"))
    assert refusal == "node_removed"
    assert attempt(last.binary, "--endpoints", f"{last.address},{first.address}", "put", "a", "1").returncode == 0
    assert "has to join as a new one" in first.attempt("node", "undrain", last.number).stderr
