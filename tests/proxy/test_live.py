"""What nodes know of proxies: their events, their live figures, and how a node asks for those."""

from __future__ import annotations

import json
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from typing import Any

import pytest
from rig import HOST, free_port

from .harness import Origin, Response, fetch, until
from .layer4 import TcpServer
from .test_services import Operator, load


def events(operator: Operator, flags: str = "--source proxy") -> list[dict[str, Any]]:
    return json.loads(operator.do(f"events --limit 1000 --output json {flags}"))["events"]


def told(operator: Operator, kind: str, reason: str, flags: str = "") -> dict[str, Any]:
    found = lambda: [event for event in events(operator, f"--kind {kind} {flags}") if reason in event["reason"]]
    return until(f"the event {kind}", found)[0]


def register(operator: Operator, name: str, admin: str) -> None:
    operator.do(f"put quorate/proxies/{name}", json.dumps({"host": socket.gethostname(), "admin": admin, "token": "secret"}))


def test_events_say_why_a_service_has_lost_its_targets_and_when_it_has_one_again(operator):
    first = Origin("a")
    port = operator.web(first, flags="--set retries=0 --set outliers.errors=3 --set outliers.ejection=100ms")
    operator.do("service create unused")
    operator.proxy()
    first.stop()
    assert {fetch(port).status for _ in range(3)} == {502}
    ejected = told(operator, "target.ejected", "3 requests in a row failed; the last: cannot connect to the target: Connection refused")
    assert ejected["message"] == f"target {first.address} of service web is ejected"
    assert ejected["source"] == "proxy/" + operator.api("GET /v1/proxies")[1]["proxies"][0]["name"]
    assert ejected["source"] in operator.do("events --service web")
    told(operator, "service.unavailable", "1 ejected")

    health = Response()
    with Origin("a", lambda request: health if request.path == "/up" else Response(), port=first.port):
        until("the trial", lambda: fetch(port).status == 200)
        operator.do("service update web --health /up --set health.interval=100ms --set health.fall=2")
        until("the first check", lambda: "/up" in operator.do("service list --output json") and fetch(port).status == 200)
        health.status = 500
        told(operator, "target.down", "500")
        told(operator, "service.unavailable", "1 down")
        health.status = 200
        told(operator, "target.back", "passed")
        with Origin("squatter") as squatter:
            operator.refuses(f"service update web --listen {squatter.address}", "refuses it")
            told(operator, "service.refused", "cannot listen")
        told(operator, "service.accepted", "is gone")
    kinds = [event["kind"] for event in events(operator)]
    lost, back = ["service.unavailable"], ["target.back", "service.available"]
    assert kinds[:10] == ["target.ejected", *lost, *back, "target.down", *lost, *back, "service.refused", "service.accepted"]
    assert events(operator, "--service unused") == events(operator, "--source jlb") == events(operator, "--node 1 --kind target") == []


def test_an_agent_withdraws_a_target_and_a_group_without_weight_does_not_stand_in(operator):
    line = [b"ready\n"]
    with TcpServer(lambda connection: connection.send(line[0])) as agent:
        port = operator.web(Origin("a"), flags=f"--set agent.port={agent.port} --set agent.interval=50ms")
        operator.do(f"service create blue --listen {HOST}:{free_port()} --to {HOST}:{free_port()} --group default=1,green=0 --health tcp")
        operator.do(f"target add blue {agent.address} --group green")
        operator.proxy()
        until("the target", lambda: fetch(port).status == 200)
        line[0] = b"drain\n"
        told(operator, "target.withdrawn", 'its agent answers "drain"')
        told(operator, "service.unavailable", "1 not-ready", "--service web")
        line[0] = b"ready\n"
        told(operator, "target.back", 'its agent answers "ready"')
        told(operator, "service.available", "gets requests", "--service web")
        told(operator, "service.unavailable", "1 down", "--service blue")
        [blue] = until("the states", lambda: [one for one in operator.api("GET /v1/live-services")[1]["services"] if one["states"] == {"up": 1, "down": 1}])
        assert blue["unavailable"]


def test_the_event_of_a_refused_service_quotes_none_of_its_values(operator):
    pasted = {"listen": f"{HOST}:{free_port()}", "tls": {"certificates": [{"cert": "private", "key": "private"}]}}
    assert operator.api("PUT /v1/services/pasted", pasted)[0] == 200
    operator.do("put quorate/services/typo/settings", json.dumps({"routes": [{"headers": "x-key: private", "to": "typo"}]}))
    operator.proxy()
    for name, reason in ("pasted", "its setting `tls`"), ("typo", "one of its keys"):
        assert "private" not in json.dumps(told(operator, "service.refused", reason, f"--service {name}"))
        assert "private" in operator.do(f"service show {name} --over 50ms")


def test_events_of_an_outage_arrive_once_and_need_no_further_right(operator):
    port = free_port()
    for line in (
        f"service create web --listen {HOST}:{port} --to {HOST}:{free_port()} --set outliers.errors=2",
        "user add root:secret", "user grant-role root root", "user add proxy:secret", "role add proxy", "user grant-role proxy proxy",
        "role grant-permission proxy read quorate/services/ --prefix", "role grant-permission proxy readwrite quorate/proxies/ --prefix", "auth enable",
    ):
        operator.do(line)
    proxy = operator.proxy("--user", "proxy:secret")
    operator.cluster.kill()
    assert {fetch(port).status for _ in range(5)} == {502}
    proxy.says("events wait here")
    operator.cluster[0].start()
    root = "--user root:secret"
    until("the node serves", lambda: operator.attempt(f"events {root}").returncode == 0)
    late = told(operator, "service.unavailable", "1 ejected", root)
    happened_s, arrived_s = datetime.fromisoformat(late["time"].replace("Z", "+00:00")).timestamp(), late["number"] / 1e6
    assert arrived_s - happened_s > 0.02, "it has the time at which it happened"
    assert [event["kind"] for event in events(operator, f"--source proxy {root}")] == ["target.ejected", "service.unavailable"]


def test_a_proxy_sends_its_events_past_a_node_that_is_paused(cluster):
    with Operator(cluster) as operator:
        port = free_port()
        operator.do(f"service create web --listen {HOST}:{port} --to {HOST}:{free_port()} --set outliers.errors=2")
        operator.proxy("--timeout", "2s")
        cluster[0].pause()
        assert {fetch(port).status for _ in range(3)} == {502}
        kinds = lambda node: [event["kind"] for event in node.do("GET /v1/events?source=proxy").json()["events"]]
        until("the events", lambda: len(kinds(cluster[1])) == 2)
        cluster[0].resume()
        until("all nodes have them", lambda: all(len(kinds(node)) >= 2 for node in cluster))
        assert [kinds(node) for node in cluster] == [["target.ejected", "service.unavailable"]] * 3


def test_a_daemon_can_neither_speak_for_a_node_nor_repeat_itself_nor_flood(cluster):
    def submit(node, serials, kind="target.down"):
        sent = [{"serial": serial, "severity": "error", "kind": kind, "message": f"a\nb {serial}", "node": 2, "by": 2} for serial in serials]
        return node.request("POST /v1/events", {"source": {"daemon": "proxy", "name": "noisy"}, "events": sent})

    for node in cluster:
        until("the feature level", lambda node=node: submit(node, []).status == 200)
    assert [submit(cluster[0], [1], kind).status for kind in ("member.left", "jlb.removed", "target")] == [400] * 3
    assert submit(cluster[0], range(101)).status == 400
    with ThreadPoolExecutor() as pool:
        assert [answer.status for answer in pool.map(lambda node: submit(node, range(100)), cluster)] == [200] * 3
    for node in cluster:
        listed = until("all nodes answer", lambda node=node: (one := node.do("GET /v1/events?source=proxy&limit=1000").json())["unreached"] == [] and one)
        assert sorted(event["serial"] for event in listed["events"]) == list(range(100))
        assert all("node" not in event and event["message"].startswith("a b") for event in listed["events"])
    assert 429 in [submit(cluster[0], range(first, first + 100)).status for first in (100, 200, 300)]


def test_a_node_measures_services_and_finds_a_bad_canary(operator):
    with Origin("canary", lambda _: Response(500)) as canary:
        port = operator.web(Origin("a"), flags="--group default=1,canary=1 --set outliers.errors=0")
        operator.do(f"target add web {canary.address} --group canary")
        operator.do(f"service create dead --to {HOST}:{free_port()} --health tcp")
        operator.do("service create front --file -", text='routes = [{ path = "/", to = "web" }]')
        operator.proxy()
        live = lambda query="": operator.api(f"GET /v1/services/web/live{query}")[1]
        verdicts = lambda query="": [group["comparison"] and group["comparison"]["verdict"] for group in (live(query)["experiment"] or {}).get("groups", [])]
        listed = lambda query="": operator.api(f"GET /v1/live-services{query}")[1]
        with load(port):
            until("the verdict", lambda: listed() and verdicts() == ["worse", None])
            assert verdicts("?baseline=canary") == [None, "better"] and "has no group" in live("?baseline=other")["error"]
            bad = next(target for target in live()["targets"] if target["group"] == "canary")
            assert bad["requests"] == bad["errors"] > 0 and bad["states"] == {"up": 1}
            web = until("the sums", lambda: [one for one in listed(f"?search={port}")["services"] if one["requests"]])[0]
        assert 0 < web["errors"] < web["requests"] and web["p50_ms"] > 0 and web["states"] == {"up": 2}
    troubled = listed("?troubled=true")
    assert [(one["name"], one["unavailable"], one["states"]) for one in troubled["services"]] == [("dead", True, {"down": 1})]
    assert (troubled["total"], troubled["troubled"], troubled["proxies"][0]["service_count"]) == (3, 1, 3)
    assert [one["name"] for one in operator.api("GET " + listed("?limit=2")["next"])[1]["services"]] == ["web"]
    assert [one["name"] for one in operator.api("GET /v1/services?to=web")[1]["services"]] == ["front"]


def test_a_node_asks_only_for_reports_and_shows_nothing_else(operator):
    operator.do("service create web")
    report = json.dumps({"instance": "0123abcd", "problems": ["private"]}).encode()
    is_over = threading.Event()
    elsewhere = operator.enter_context(Origin("elsewhere", lambda _: Response(body=report)))
    answers = {
        "error": lambda _: Response(418, b'{"error": "private"}'), "json": lambda _: Response(body=b'{"problems": ["private"]}'),
        "redirect": lambda _: Response(302, report, {"Location": f"http://{elsewhere.address}/report"}), "text": lambda _: Response(body=b"private"),
        "long": lambda _: Response(body=report + b" " * (17 << 20)), "slow": lambda _: is_over.wait() and None,
    }
    servers = [operator.enter_context(Origin(name, answer)) for name, answer in answers.items()]
    operator.callback(is_over.set)
    for server in servers:
        register(operator, server.name, server.address)
    assert operator.api("GET /v1/services/web/live")[1]["pending"], "it does not wait for the slow one"
    shown = [operator.api(f"GET /v1/{path}")[1] for path in ("proxies", "services/web/reports")]
    shown.append(until("the sample", lambda: operator.api("GET /v1/services/web/live")[1]["proxies"]))
    assert not any(word in json.dumps(shown) for word in ("private", "secret", "teapot", "Found")), shown
    whys = {name: why.split(": ", 1)[1] for name, why in shown[1]["silent"].items()}
    assert whys.pop("slow") == "it does not answer" and "more than" in whys.pop("long") and len(whys) == 4 and len(set(whys.values())) == 1, whys
    assert {(request.method, request.path) for server in servers for request in server.requests} == {("GET", "/report"), ("GET", "/report?service=web")}
    assert elsewhere.requests == []
    first = operator.api("GET /v1/proxies?limit=2")[1]
    assert [one["name"] for one in operator.api("GET " + first["next"])[1]["proxies"]] == ["long", "redirect"]


def test_many_readers_cost_a_proxy_no_more_than_one(operator):
    operator.do("service create web")
    report = json.dumps({"instance": "0123abcd", "services": {"web": {}}}).encode()
    with Origin("proxy", lambda _: Response(body=report)) as proxy, ThreadPoolExecutor(10) as pool:
        register(operator, "mock", proxy.address)
        began = time.monotonic()
        read = lambda: until("figures", lambda: operator.api("GET /v1/services/web/live")[1]["seconds"] > 0)
        for reader in [pool.submit(read) for _ in range(10)]:
            reader.result()
        assert 2 <= len(proxy.requests) <= time.monotonic() - began + 1


def test_a_node_measures_only_so_many_services_and_still_lists_all(operator):
    paths = [f"/v1/services/s{number}" for number in range(33)]
    with ThreadPoolExecutor(11) as pool:
        assert set(pool.map(lambda path: operator.api(f"PUT {path}", {})[0], paths)) == {200}
        statuses = list(pool.map(lambda path: operator.api(f"GET {path}/live")[0], paths))
    assert sorted(statuses) == [200] * 32 + [429]
    assert operator.api("GET /v1/live-services")[1]["total"] == 33
    assert operator.api(f"GET {paths[statuses.index(200)]}/live")[0] == 200


def test_a_wait_for_the_node_does_not_change_the_rate_that_a_command_shows(operator):
    operator.do("service create web")
    asked_at, is_over = [], threading.Event()

    def report(request):
        if request.path == "/report?service=web":
            asked_at.append(time.monotonic())
        else:
            is_over.wait()
        return Response(body=json.dumps({"instance": "0123abcd", "services": {"web": {}}}).encode())

    with Origin("proxy", report) as proxy, ThreadPoolExecutor(4) as pool:
        register(operator, "mock", proxy.address)
        others = [pool.submit(operator.api, "GET /v1/proxies") for _ in range(4)]
        until("all turns are taken", lambda: len(proxy.requests) == 4 or all(other.done() for other in others))
        try:
            seconds = operator.show()["seconds"]
        finally:
            is_over.set()
    assert seconds == pytest.approx(asked_at[-1] - asked_at[0], abs=0.7)


def test_a_command_asks_through_a_node_and_itself_where_the_node_gets_no_report(operator):
    operator.do("service create web")
    # Only a command takes an answer of this length.
    report = json.dumps({"instance": "0123abcd", "services": {"web": {}}}).encode()
    with Origin("near", lambda _: Response(body=report)) as near, Origin("far", lambda _: Response(body=report + b" " * (17 << 20))) as far:
        register(operator, "near", near.address)
        register(operator, "far", far.address)
        assert [proxy["serves"] for proxy in operator.show()["proxies"]] == [True, True]
        assert [proxy["services"] for proxy in json.loads(operator.do("proxy list --output json"))["proxies"]] == [["web"], ["web"]]
        assert (len(near.requests), len(far.requests)) == (3, 6)
