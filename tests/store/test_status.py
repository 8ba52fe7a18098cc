"""The status, the alarms and the figures of all nodes, and the stream that carries several topics."""

from __future__ import annotations

import itertools
import json
import time
from collections.abc import Iterator
from contextlib import ExitStack
from http.client import HTTPResponse
from typing import Any

import pytest
from rig import Cluster, until

FRESH = "max_age=0"


def at_level_9(cluster):
    until("the nodes answer each other", lambda: all(len(get(node, f"status?{FRESH}")["nodes"]) == len(cluster) for node in cluster))
    return cluster


def get(node, path):
    return node.do(f"GET /v1/{path}").json()


def keyspace(node, name):
    return next(row for row in get(node, f"status/keyspaces?{FRESH}")["keyspaces"] if row["name"] == name)


class Stream:
    """Server-sent events. `id` is the last one that was read."""

    def __init__(self, response: HTTPResponse) -> None:
        assert response.status == 200, response.read()
        self.response, self.id = response, ""

    def __iter__(self) -> Iterator[tuple[str, Any]]:
        fields: dict[str, str] = {}
        for line in self.response:
            name, _, value = line.decode().rstrip("\n").partition(": ")
            fields[name] = value
            if not name and "data" in fields:
                self.id = fields.get("id", self.id)
                yield fields["event"], json.loads(fields.pop("data"))

    def next_of(self, topic: str) -> Any:
        return next(data for its, data in self if its == topic)


def test_one_node_tells_the_status_of_all_also_without_a_majority(cluster):
    first = at_level_9(cluster)[0]
    first.quorate("put", "a", 1)

    def members():
        return get(first, f"status?{FRESH}")["chains"][0]["members"]

    until("all have a lease and no lag", lambda: [(one["lag"], one["lease_ms"] > 0) for one in members()] == [(0, True)] * 3)
    status = get(first, "status")
    assert sorted(node["place"] for node in status["nodes"]) == ["head", "middle", "tail"]
    assert {node["revision"] for node in status["nodes"]} == {2}
    trips = get(first, "status/round-trips")
    assert sorted((trip["from"], trip["to"]) for trip in trips["round_trips"] if trip["ms"] > 0) == [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)]
    assert all(get(first, "status/round-trips?max_age=1m") == trips for _ in range(10)), "clients share one round"
    assert get(first, f"status/round-trips?{FRESH}") != trips

    cluster[2].pause()
    assert get(first, f"status?{FRESH}")["unanswered"] == [{"node": 3, "reason": "it did not answer within 1s"}]
    assert [("ms" in trip) for trip in get(first, f"status/round-trips?{FRESH}")["round_trips"]] == [True, False] * 2
    until("the chain does without it", lambda: get(first, "status")["chains"][0]["condition"] == "no_spare_copy")

    cluster[2].kill()
    cluster[1].kill()
    assert "without a majority" in first.quorate("chain", "show")
    until("gossip has no hope", lambda: not get(first, "status")["has_majority"])
    status = get(first, "status")
    assert (status["system_answered"], status["chains"][0]["condition"]) == ([1], "waiting")
    until("it knows that it does not serve", lambda: get(first, "status")["nodes"][0]["problems"])
    assert first.request("GET /v1/users").json()["code"] == "read_timed_out"


def test_a_node_that_does_not_exist_has_one_code_everywhere(node):
    answers = [node.request("GET /v1/backups?node=99"), node.request("POST /v1/chains/0/head", '{"node": 99}'), node.request("POST /v1/nodes/99/drain")]
    assert [answer.json()["code"] for answer in answers] == ["no_such_node"] * 3


def test_figures_and_sizes_are_those_of_all_nodes_and_wake_no_keyspace(cluster):
    first, second, third = at_level_9(cluster)
    first.quorate("keyspace", "create", "far", "--prefix", "far/", "--on", "2,3")
    for number in range(20):
        second.insist("put", f"far/{number % 5}", "value")
        third.do("GET /v1/kv/far/0")

    def rates():
        third.do("PUT /v1/kv/far/0", "value")
        third.do("GET /v1/kv/far/0")
        far = keyspace(first, "far")
        # The keyspace's rate of writes may come from the second node, before the third has sampled one of its own.
        [own] = get(third, "figures/own")["nodes"]
        return far["reads_per_s"] and far["writes_per_s"] and {"read_ms", "write_ms", "sync_ms"} <= {name for sample in own["samples"] for name in sample}

    until("it has rates", rates)
    figures = get(first, f"figures?{FRESH}")
    samples = {one["node"]: one["samples"] for one in figures["nodes"]}
    assert [any(sample["reads_per_s"] for sample in samples[node]) for node in (2, 3)] == [False, True]
    for name in ("read_ms", "write_ms", "sync_ms"):
        assert any(0 < sample[name]["p50"] <= sample[name]["p99"] for sample in samples[3] if name in sample), name
    assert all(sample["memory_bytes"] > 1 << 20 and sample["time_ms"] % figures["interval_ms"] == 0 for sample in samples[1])
    assert third.metric('quorate_gateway_request_duration_seconds_count{kind="read"}') == third.metric("etcd_mvcc_range_total") > 20

    # Each look asks all nodes, and the keyspace falls asleep nevertheless.
    until("it sleeps", lambda: keyspace(first, "far").get("sleeps") and keyspace(second, "far")["writes_per_s"] == 0)
    far = keyspace(first, "far")
    assert far["sleeps"] and far["keys"] == 5 and far["bytes"] > 0

    later = get(second, f"figures?after={figures['cursor']}")["nodes"]
    assert all(one["samples"][0]["time_ms"] > samples[one["node"]][-1]["time_ms"] for one in later), "a cursor holds at any node"
    third.kill()
    figures = get(first, f"figures?{FRESH}")
    assert [silent["node"] for silent in figures["unanswered"]] == [3]
    assert figures["nodes"][2]["samples"] == samples[3], "what was fetched outlives the node"


def test_an_alarm_is_listed_and_disarmed_and_counts_as_refusals(node):
    for member, alarm in ((1, "NOSPACE"), (7, "NOSPACE")):
        node.call("maintenance/alarm", action="ACTIVATE", memberID=member, alarm=alarm)
    raised = [{"node": 1, "alarm": "NOSPACE"}, {"node": 7, "alarm": "NOSPACE"}]
    assert get(node, "alarms") == json.loads(node.quorate("alarm", "list", "--output=json")) == {"alarms": raised}
    assert get(node, "status")["alarms"] == [{"keyspace": 0, **alarm} for alarm in raised]
    assert node.request("PUT /v1/kv/a", "1").status == 507
    until("the refusal is counted", lambda: any(one["refusals_per_s"] for one in get(node, "figures/own")["nodes"][0]["samples"]))

    assert node.do("DELETE /v1/alarms?alarm=CORRUPT").json() == {"alarms": []}
    assert node.do("DELETE /v1/alarms?node=7").json() == {"alarms": raised[1:]}
    assert node.quorate("alarm", "disarm") == "disarmed NOSPACE of node 1"
    node.do("PUT /v1/kv/a", "1")

    for request, why in (
        ("DELETE /v1/alarms?alarm=FIRE", "NOSPACE"), ("GET /v1/status?max_age=soon", "max_age"), ("GET /v1/figures?after=x", "no cursor"),
        ("GET /v1/stream", "topics=events,"), ("GET /v1/stream?topics=weather", "no topic"),
        ("GET /v1/stream?topics=nodes&locks.prefix=a", "no parameter"),
        ("GET /v1/stream?topics=events&events.wait=9s", "no parameter"), ("GET /v1/stream?topics=nodes,events&events.kind=x", "topic `events`"),
    ):
        answer = node.request(request)
        assert answer.status == 400 and why in answer.text, request


def test_a_stream_sends_changes_and_goes_on_at_another_node(cluster):
    first, second, _ = at_level_9(cluster)
    request = "GET /v1/stream?topics=events,figures,keyspaces,locks,nodes,chains,status&events.kind=keyspace.created&locks.prefix=jobs/"

    def created(stream, last):
        names = []
        while last not in names:
            names += [event["keyspace"] for event in stream.next_of("events")["events"]]
        return names

    with first.open(request) as response:
        stream = Stream(response)
        firsts = dict(message for _, message in zip(range(7), stream))
        assert len(firsts) == 7 and firsts["locks"] == {"locks": []}
        for name in ("other/a", "jobs/a"):
            second.do(f"POST /v1/locks/{name}", {"duration_ms": 600_000})
        assert [lock["name"] for lock in stream.next_of("locks")["locks"]] == ["jobs/a"]
        topics = [topic for _, (topic, _) in zip(range(3), stream)]
        assert "locks" not in topics and "figures" in topics, "the time that a holder has left is no news"
        second.quorate("keyspace", "create", "one", "--prefix", "one/")
        assert created(stream, "one") == ["one"]

    first.kill()
    second.insist("keyspace", "create", "two", "--prefix", "two/", "--on", "2,3")
    with second.open(request, headers={"last-event-id": stream.id}) as response:
        stream = Stream(response)
        assert created(stream, "two") == ["two"]
        until("it says that the node is dead", lambda: stream.next_of("nodes")["nodes"][0]["standing"] == "dead")


def test_a_topic_ends_with_its_permission(binary, folder):
    cluster = Cluster(binary, folder, 1, settings="auth.bcrypt_cost = 4").up()
    cluster.enable_auth()
    [node] = cluster
    for command in (
        "role create ops", "role grant ops see node *", "role grant-permission ops read jobs/ --prefix",
        "user create ann:pw", "user grant-role ann ops",
    ):
        node.quorate(*command.split())
    ann = {"authorization": node.call("auth/authenticate", name="ann", password="pw")["token"]}
    with node.open("GET /v1/stream?topics=nodes,locks&locks.prefix=jobs/", headers=ann) as response:
        stream = Stream(response)
        node.quorate("role", "revoke", "ops", "see", "node", "*")
        error = stream.next_of("error")
        assert (error["topic"], error["status"], error["ended"]) == ("nodes", 403, True)
        node.do("POST /v1/locks/jobs/a", {})
        assert stream.next_of("locks")["locks"], "the other topic goes on"
        node.call("auth/user/changepw", name="ann", password="other")
        assert [(topic, data["status"]) for topic, data in stream] == [("error", 401)], "the last topic ends the stream"


def test_a_node_limits_its_streams_and_frees_the_place_of_a_client_that_leaves(node):
    request = "GET /v1/stream?topics=keyspaces"

    def status():
        with node.open(request) as response:
            return response.status

    with ExitStack() as streams:
        assert {streams.enter_context(node.open(request)).status for _ in range(255)} == {200}
        with node.open(request) as last:
            assert (last.status, status()) == (200, 429)
            node.do("GET /v1/keyspaces")
        until("the place is free", lambda: status() == 200)


@pytest.mark.long
def test_a_reader_that_stalls_costs_nothing_and_then_gets_the_newest_state(node):
    numbers = itertools.count()

    def take(owner):
        node.do(f"POST /v1/locks/jobs/{next(numbers):03}", {"duration_ms": 600_000, "owner": owner})

    def reads_during_three_changes():
        before = node.metric("etcd_mvcc_range_total")
        for _ in range(3):
            take("x")
            time.sleep(1)
        return node.metric("etcd_mvcc_range_total") - before

    for _ in range(60):  # nearly a full page, of which the sockets hold a few
        take("x" * 15_000)
    with node.open("GET /v1/stream?topics=locks&locks.limit=1000") as response:
        until("the sockets are full", lambda: reads_during_three_changes() == 0, patience_s=60)
        assert reads_during_three_changes() == 0
        stream, taken, seen = Stream(response), next(numbers), [0]
        while seen[-1] < taken:
            seen.append(len(stream.next_of("locks")["locks"]))
        assert seen[-1] - seen[-2] >= 6, "the states in between were skipped"
