"""`quorate rollout`, and the tasks with which workflows change services and read verdicts."""

from __future__ import annotations

import collections
import contextlib
import http.client
import itertools
import json
import random
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from typing import Any

import pytest
from rig import HOST, Cluster, free_port, is_listening

from .harness import Origin, Proxy, Response, fetch, until
from .test_live import register
from .test_services import Operator

#: Latency on a loaded machine is not the subject.
QUICK = "--steps 50,70 --step-time 1s --latency-margin 1m"
TASK = "arn:aws:states:::quorate:"


def flawed(name: str, every: int) -> Origin:
    """Fails one of so many requests."""
    count = itertools.count(1)
    return Origin(name, lambda _: Response(500 if next(count) % every == 0 else 200, name.encode()))


def add(operator: Operator, group: str, *origins: Origin) -> None:
    operator.do(f"service update web --group {group}=0")
    for origin in origins:
        operator.do(f"target add web {operator.enter_context(origin).address} --group {group}")


def web(operator: Operator, flags: str = "", **groups: Origin) -> int:
    port = operator.web(Origin("old"), flags=f"--group default=100 {flags}")
    for group, origin in groups.items():
        add(operator, group, origin)
    return port


def weights(operator: Operator) -> dict[str, int]:
    look = lambda: json.loads(operator.attempt("service list --output json").stdout)["services"][-1]["settings"]["groups"]
    return until("the cluster answers", look, despite=(ValueError,))


def status(operator: Operator) -> Any:
    return until("the cluster answers", lambda: json.loads(operator.attempt("rollout status web --output json").stdout), despite=(ValueError,))


def measured(operator: Operator, share: int) -> None:
    """Waits until the step with this share has a first verdict."""
    until(f"the step to {share} %", lambda: any(step["Share"] == share and "Verdict" in step for step in status(operator)["steps"]))


def watch(operator: Operator) -> tuple[int, str]:
    done = operator.attempt("rollout status web --watch")
    return done.returncode, done.stdout + done.stderr


@contextlib.contextmanager
def traffic(*ports: int) -> Iterator[list[Any]]:
    """Collects the status and body of each answer, or None with the times between which a connection broke."""
    outcomes: list[Any] = []
    is_over = threading.Event()

    def send(port: int) -> None:
        while not is_over.wait(0.001):
            began = time.monotonic()
            try:
                answer = fetch(port)
                outcomes.append((answer.status, answer.body.decode()))
            except (OSError, http.client.HTTPException):
                outcomes.append((None, (began, time.monotonic())))

    threads = [threading.Thread(target=send, args=(port,)) for port in ports]
    for thread in threads:
        thread.start()
    try:
        yield outcomes
    finally:
        is_over.set()
        for thread in threads:
            thread.join()


def head(operator: Operator) -> Any:
    """The node that makes the calls of the only shard."""
    listed = lambda: json.loads(operator.attempt("workflow shards --output json").stdout)["shards"][0]["nodes"][0]
    return operator.cluster[until("the shard has a head", listed, despite=(ValueError, IndexError)) - 1]


class Killer:
    """Keeps two proxies, each with a port of its own that leads to `web`, and kills them in turn."""

    def __init__(self, operator: Operator) -> None:
        self.operator, self.kills, self.ports = operator, [], [free_port(), free_port()]
        self.proxies: collections.deque[Proxy] = collections.deque()
        operator.do("service update web --unset listen")
        for at, port in enumerate(self.ports):
            with self.others_paused():
                operator.do(f"service create front-{at} --file -", text=f'listen = "{HOST}:{port}"\nroutes = [{{ to = "web" }}]')
                self.start(port)

    @contextlib.contextmanager
    def others_paused(self) -> Iterator[None]:
        """On one machine, they would take the port that is free."""
        others = list(self.proxies)
        for proxy in others:
            proxy.pause()
        yield
        for proxy in others:
            proxy.resume()

    def start(self, *ports: int) -> None:
        self.proxies.append(self.operator.proxy())
        until("the ports", lambda: all(map(is_listening, ports)))

    def proxy(self) -> None:
        victim = self.proxies.popleft()
        with self.others_paused():
            began = time.monotonic()
            victim.kill()
            self.start(*self.ports)
            self.kills.append((began, time.monotonic()))

    def check(self, outcomes: list[Any], *expected: tuple[int, str]) -> None:
        """No answer is the proxy's own, and a connection breaks only while a proxy is killed."""
        assert {outcome for outcome in outcomes if outcome[0]} == set(expected)
        for began, ended in (times for answer, times in outcomes if not answer):
            assert any(began <= to and since <= ended for since, to in self.kills)


@pytest.fixture
def three(binary, folder):
    with Operator(Cluster(binary, folder, 3, settings="workflows.shards = 1").up()) as operator:
        yield operator


def test_a_bad_release_goes_back_and_a_good_one_gets_all_while_nodes_and_proxies_die(three):
    web(three, bad=flawed("bad", 20), good=Origin("good"))
    killer = Killer(three)
    # Without requests a step waits, so each kill meets a running rollout.
    three.do(f"rollout start web bad {QUICK} --detach")
    measured(three, 50)
    (first := head(three)).kill()
    with traffic(*killer.ports) as outcomes:
        killer.proxy()
        code, said = watch(three)
    assert code == 3 and "went back: bad fails " in said, said
    assert weights(three) == {"default": 100, "bad": 0, "good": 0}
    killer.check(outcomes, (200, "old"), (200, "bad"), (500, "bad"))

    first.restart()
    until("the proxies have gone back", lambda: {fetch(port).body for port in killer.ports * 20} == {b"old"})
    three.do(f"rollout start web good {QUICK} --detach")
    measured(three, 50)
    head(three).kill()
    with traffic(*killer.ports) as outcomes:
        killer.proxy()
        code, said = watch(three)
        until("all requests go there", lambda: {fetch(port).body for port in killer.ports * 20} == {b"good"})
    assert code == 0 and "done: good has all requests of web" in said, said
    assert weights(three) == {"default": 0, "bad": 0, "good": 100}
    killer.check(outcomes, (200, "old"), (200, "good"))
    listed = json.loads(three.do("rollout list --output json"))["rollouts"]
    assert [(one["group"], one["state"]) for one in listed] == [("good", "done"), ("bad", "went-back")]
    assert [step["Share"] for step in listed[0]["steps"]] == [50, 70, 100]


@pytest.mark.long
def test_releases_come_to_the_right_end_however_often_nodes_and_proxies_die(three):
    web(three)
    chance, kills = random.Random(33), collections.Counter()
    killer, expected = Killer(three), {"default": 100}
    with traffic(*killer.ports) as outcomes:
        for number in range(6):
            group, is_good = f"v{number}", number % 2 == 1
            add(three, group, *(Origin("good") if is_good else flawed("bad", 20) for _ in range(2)))
            three.do(f"rollout start web {group} --step-time 4s --latency-margin 1m --detach")
            while status(three)["state"] in ("starting", "running", "going-back"):
                node, fault = head(three) if chance.random() < 0.7 else chance.choice(three.cluster.nodes), chance.randrange(3)
                if fault == 0:
                    killer.proxy()
                elif fault == 1:
                    node.restart()
                else:
                    node.pause()
                    time.sleep(3)
                    node.resume()
                kills[("proxies killed", "nodes killed", "nodes paused")[fault]] += 1
                time.sleep(chance.uniform(2, 4))
            expected = {**dict.fromkeys(expected, 0), group: 100} if is_good else {**expected, group: 0}
            assert (status(three)["state"], weights(three)) == ("done" if is_good else "went-back", expected)
    killer.check(outcomes, (200, "old"), (200, "good"), (200, "bad"), (500, "bad"))
    print(dict(kills), collections.Counter(outcome if outcome[0] else "broken" for outcome in outcomes))


def test_a_release_whose_responses_break_off_goes_back_although_a_page_is_gone_and_a_group_is_added(operator, folder):
    count, page = itertools.count(), folder / "503.html"
    cut = Response(200, b"bad", {"Content-Length": 9, "Connection": "close"})
    page.write_text("sorry")
    port = web(operator, f"--set rules.error_pages.503.file={page}", bad=Origin("bad", lambda _: Response(200, b"bad") if next(count) % 4 else cut))
    operator.proxy().wait_for_port(port)
    operator.do(f"rollout start web bad {QUICK} --detach")
    measured(operator, 50)
    page.unlink()
    add(operator, "next")
    with traffic(port):
        code, said = watch(operator)
    assert code == 3 and "went back: bad fails 2" in said, said
    until("the proxy has gone back", lambda: {fetch(port).body for _ in range(40)} == {b"old"}, despite=(http.client.HTTPException,))


@pytest.mark.parametrize(
    ("answer", "verb"),
    [(Response(404), "refuses"), (Response(200, headers={"grpc-status": 12}), "refuses"), (Response(302, headers={"Location": "/login"}), "redirects")],
    ids=["404", "unimplemented", "302"],
)
def test_a_release_that_serves_nothing_without_an_error_goes_back(operator, answer, verb):
    port = web(operator, bad=Origin("bad", lambda _: answer))
    operator.proxy().wait_for_port(port)
    operator.do(f"rollout start web bad {QUICK} --detach")
    measured(operator, 50)
    with traffic(port):
        code, said = watch(operator)
    assert code == 3 and f"went back: bad {verb} " in said, said


def test_a_release_that_hangs_until_its_clients_leave_goes_back(operator):
    port = web(operator, bad=(hanging := Origin("bad", lambda _: time.sleep(60))))
    operator.proxy().wait_for_port(port)
    operator.do(f"rollout start web bad {QUICK} --detach")
    measured(operator, 50)

    def give_up() -> bool:
        before = len(hanging.requests)
        with contextlib.ExitStack() as clients:
            for _ in range(80):
                clients.enter_context(socket.create_connection((HOST, port))).sendall(b"GET / HTTP/1.1\r\nHost: web\r\n\r\n")
            until("some requests hang", lambda: len(hanging.requests) > before or weights(operator)["bad"] == 0)
        return status(operator)["state"] == "went-back"

    until("the rollout goes back", give_up)
    assert "bad does not answer 100.00 %" in status(operator)["reason"]


def test_a_start_says_what_is_missing_and_people_can_abort_or_take_over(operator):
    operator.refuses("rollout start web v2", "there is no service web")
    port = operator.web(Origin("old"), flags="--sticky cookie:group")
    operator.refuses("rollout start web v2", "--group default=100 --group v2=0")
    operator.do("service update web --group default=7 --group v2=0")
    operator.refuses("rollout start web v2", "quorate target add web ADDRESS --group v2")
    operator.refuses("rollout start web default", "has all requests of web already")
    operator.refuses("rollout start web v2 --steps 50,10", "must rise")
    operator.refuses("rollout status web", "has had no rollout")
    operator.refuses("rollout abort web", "no rollout of web runs")
    add(operator, "v2", Origin("new"))
    operator.proxy()
    of_v2 = lambda: fetch(port, headers={"Cookie": "group=v2"}).body

    command = [operator.cluster.binary, "rollout", "start", "web", "v2", "--endpoints", operator.cluster.endpoints]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as follower:
        assert "5 %, 25 %, 50 %, 100 %" in follower.stdout.readline()
        until("a sticky client gets there", lambda: of_v2() == b"new")
        follower.send_signal(signal.SIGINT)
        assert "the rollout goes on" in follower.communicate()[1] and follower.returncode == 130
    assert status(operator)["execution"] in operator.do("lock show quorate/services/web/rollout")
    operator.refuses("rollout start web v2", "runs already")
    operator.do("service update web --set retries=1")
    assert "went back: not today" in operator.do("rollout abort web --reason", "not today")
    assert operator.api("GET /v1/services/web")[1]["settings"].items() >= {"groups": {"default": 7, "v2": 0}, "retries": 1}.items()
    until("the sticky client is back", lambda: of_v2() == b"old")

    operator.do("rollout start web v2 --detach")
    until("the first step", lambda: weights(operator)["v2"] == 5)
    operator.do("service update web --group v2=60")
    code, said = watch(operator)
    assert code == 3 and "left the weights as they are: the groups of web were changed from default=95,v2=5 to default=95,v2=60" in said
    assert weights(operator) == {"default": 95, "v2": 60}


@pytest.mark.long
def test_without_requests_a_rollout_goes_back_unless_it_is_told_to_proceed(operator):
    web(operator, v2=Origin("new"))
    operator.proxy()
    quiet = "rollout start web v2 --steps 10 --step-time 100ms --wait-max 200ms"
    done = operator.attempt(quiet)
    assert done.returncode == 3 and "went back: no verdict after" in done.stdout, done
    assert "done" in operator.do(f"{quiet} --if-quiet proceed --definition -", text=operator.do("rollout definition"))


def test_no_request_fails_when_the_new_targets_die_and_a_target_that_is_ejected_is_noticed(operator):
    port = web(operator)
    dying = [Origin("new") for _ in range(3)]
    add(operator, "dying", *dying)
    operator.proxy()
    operator.do("rollout start web dying --steps 50 --detach")
    until("the first step", lambda: fetch(port).body == b"new")
    for origin in dying:
        origin.stop()
    with traffic(port) as outcomes:
        code, said = watch(operator)
    assert code == 3 and "went back: " in said and "dying" in said.splitlines()[-1], said
    assert set(outcomes) == {(200, "old")}
    for origin in dying:
        operator.enter_context(Origin("mended", port=origin.port))
    with traffic(port):
        assert "done" in operator.do("rollout start web dying --steps 50 --step-time 1s --rule-out 20 --latency-margin 1m")

    add(operator, "mixed", Origin("new"), flawed("broken", 1))
    operator.do("rollout start web mixed --steps 50 --detach")
    with traffic(port):
        code, said = watch(operator)
    assert code == 3 and "1 of 2 targets of mixed were ejected or down" in said, said


def test_the_way_back_waits_while_the_old_group_has_no_target(operator):
    port = web(operator, v2=Origin("new"))
    [old] = (address for address, target in operator.targets().items() if "group" not in target)
    operator.proxy()
    operator.do("rollout start web v2 --detach")
    until("the first step", lambda: weights(operator)["v2"] == 5)
    operator.do(f"target drain web {old}")
    operator.do(f"workflow stop {status(operator)['execution']}")
    until("it waits", lambda: "as soon as another group than v2 has a working target" in operator.do("rollout status web"))
    assert fetch(port).body == b"new"
    operator.do(f"target undrain web {old}")
    assert "went back" in watch(operator)[1] and weights(operator) == {"default": 100, "v2": 0}


def run_task(operator: Operator, task: str, flags: str = "", **arguments: object) -> Any:
    """The result of one task, or what the command says of its failure."""
    definition = {"StartAt": "Task", "States": {"Task": {"Type": "Task", "Resource": TASK + task, "Parameters": arguments, "End": True}}}
    operator.do(f"workflow create own - {flags}", text=json.dumps(definition))
    done = operator.attempt(f"workflow start own --follow {flags}")
    return json.loads(done.stdout) if done.returncode == 0 else done.stderr


def test_a_workflow_changes_a_service_with_the_rights_of_its_author(operator):
    operator.do(f"service create web --to {HOST}:1")
    operator.do(f"service create db --listen {HOST}:{(taken := free_port())}")
    change = lambda flags="", **arguments: run_task(operator, "changeService", flags, **{"Service": "web", **arguments})
    swap = {"IfGroups": {}, "Settings": {"groups": {"v2": 1}}, "Targets": {f"{HOST}:1": None, f"{HOST}:2": {"group": "v2"}}}
    assert change(**swap)["Groups"] == change(**swap)["Groups"] == {"v2": 1}, "a repetition finds its own work"
    assert {address: target["group"] for address, target in operator.targets().items()} == {f"{HOST}:2": "v2"}
    assert "Quorate.Service.Changed" in change(IfGroups={"v2": 5})
    assert "Quorate.Service.Invalid" in change(Settings={"retries": 99})
    assert "Quorate.Service.Conflict" in change(Settings={"listen": f"{HOST}:{taken}"})
    assert "Quorate.Service.Missing" in change(Service="other")
    assert "Quorate.Service.NoTargets" in change(Settings={"groups": {"v2": 0, "v3": 1}}, KeepServing=True)
    change(Settings={"groups": {"v3": 1}})
    assert run_task(operator, "readVerdict", Service="web", Group="v3", Seconds=0)["Reason"] == "no proxy runs"

    for line in (
        "user add root:secret", "user grant-role root root", "user add ann:secret", "role add web", "user grant-role ann web",
        "role grant-permission web readwrite quorate/services/web/ --prefix", "role grant web change workflow own", "auth enable",
    ):
        operator.do(line)
    assert "Revision" in change("--user ann:secret", Settings={"retries": 1})
    assert "States.Permissions" in change("--user ann:secret", Service="db")
    assert "States.Permissions" in run_task(operator, "readVerdict", "--user ann:secret", Service="web", Group="v3", Seconds=0)


@pytest.mark.long
def test_a_node_that_wakes_up_in_an_earlier_step_changes_nothing(three):
    """The first change waits for a proxy that does not answer, and its node is paused meanwhile."""
    web(three, v2=Origin("new"))
    asked, may_answer = threading.Event(), threading.Event()
    slow = three.enter_context(Origin("slow", lambda _: (asked.set(), may_answer.wait(), None)[2]))
    register(three, "slow", slow.address)
    step = lambda weight, **more: {"Type": "Task", "Resource": TASK + "changeService", "Parameters": {"Service": "web", "Settings": {"groups": {"v2": weight}}, **more}}
    states = {"First": {**step(1, KeepServing=True), "Next": "Second"}, "Second": {**step(2), "End": True}}
    three.do("workflow create late -", text=json.dumps({"StartAt": "First", "States": states}))
    late = head(three)
    three.do("workflow start late")
    until("the first step asks the proxy", asked.is_set)
    late.pause()
    may_answer.set()
    other = next(node for node in three.cluster if node is not late)
    groups = lambda: other.request("GET /v1/services/web").json()["settings"]["groups"]
    until("the second step", lambda: groups()["v2"] == 2, despite=(KeyError, ValueError))
    late.resume()
    late.wait()
    time.sleep(3)
    assert groups()["v2"] == 2


@pytest.mark.long
def test_the_tasks_wait_for_an_upgrade_of_all_nodes(binary, folder):
    with Operator(Cluster(binary, folder, 1, settings="feature_level_max = 10").up()) as operator:
        web(operator, v2=Origin("new"))
        operator.proxy()
        operator.refuses("rollout start web v2", "need feature level 11: upgrade all nodes")
        assert "Quorate.Unsupported" in run_task(operator, "changeService", Service="web", Settings={"groups": {"v2": 1}})
        assert weights(operator) == {"default": 100, "v2": 0}
