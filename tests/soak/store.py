"""The loads on the store. All run as the user `app`."""

from __future__ import annotations

import collections
import contextlib
import functools
import itertools
import json
import random
import threading
import time
from typing import Any

import quorate
from rig import Node, attempt, b64, until
from rig.programs import beside

from .caller import Caller, Resident
from .judges import Holders, Objects, count_of, require
from .record import Record
from .stage import APP, ROOT, Stage

OBJECT_COUNT, OBJECT_BYTES = 200, 1000
#: The informer compares its cache with a list after so many changes.
LIST_EVERY = 1000
#: Registers get new keys after this time, and the history of the old ones is judged.
ROUND_S = 60
#: The statuses after which a write has certainly not been done.
NOT_DONE = (401, 412, 429, 507)
#: A sentinel asks again after this time, so one request that a fault has swallowed is no stall of 2 s yet.
SENTINEL_TIMEOUT_S = 1


def client_of(stage: Stage) -> quorate.Client:
    addresses = random.sample(stage.cluster.addresses, len(stage.cluster))
    return quorate.Client(addresses, tls=stage.tls, user=APP[0], password=APP[1])


class Registry:
    """What Kubernetes does: controllers update objects by compare-and-set, events have leases, and an informer lists and watches."""

    def __init__(self, stage: Stage, record: Record) -> None:
        self.record, self.ids, self.client = record, itertools.count(), client_of(stage)
        self.judge = Objects(self.client.entries("/registry/").revision)
        self.watch = self.client.watch("/registry/", prefix=True, after=self.judge.revision)
        threading.Thread(target=self.inform, args=(Caller(stage, APP),), daemon=True).start()
        for _ in range(4):
            record.repeat(functools.partial(self.update, Caller(stage, APP)), 0.25)
        record.repeat(functools.partial(self.add_event, Caller(stage, APP)), 1)

    def update(self, caller: Caller) -> None:
        key, began = f"/registry/pods/{int(OBJECT_COUNT * random.random() ** 3)}", time.time()
        floor = self.judge.floors[key]
        found = caller.ask(f"GET /v1/kv/{key}", accept="application/json")
        if found.status == 200:
            entry = found.json()
            self.judge.on_answer(key, entry["value"], entry["revision"], floor)
            count, condition = count_of(entry["value"]), {"if_match": str(entry["revision"])}
        elif found.status == 404:
            require(floor == 0, f"{key} is gone, and had revision {floor}")
            count, condition = 0, {"if_none_match": "*"}
        else:
            return
        value = f"{count + 1} {next(self.ids)} ".ljust(OBJECT_BYTES, "x")
        answer = caller.ask(f"PUT /v1/kv/{key}", value.encode(), **condition)
        if answer.status == 200:
            self.judge.on_answer(key, value, answer.json()["revision"])
            self.record.success("objects", began)
        elif answer.status in NOT_DONE:
            self.judge.on_refusal(value)

    def add_event(self, caller: Caller) -> None:
        granted, number = caller.ask("POST /v1/leases", {"term_ms": 20_000}), next(self.ids)
        if granted.status == 200:
            caller.ask(f"PUT /v1/kv//registry/events/{number}?lease={granted.json()['lease']}", f"1 {number}".encode())

    def inform(self, caller: Caller) -> None:
        try:
            for change in self.watch:
                self.judge.on_change(change.key.decode(), change.entry and change.entry.value.decode(), change.revision)
                self.record.counts["changes heard"] += 1
                if change.entry and change.revision % LIST_EVERY == 0:
                    answer = caller.ask(f"GET /v1/kv?prefix=/registry/&limit=1000&revision={change.revision}")
                    if answer.status == 200:
                        self.judge.on_listing({row["key"]: (row["value"], row["revision"]) for row in answer.json()["keys"]})
        except Exception as error:  # noqa: BLE001
            self.record.wrong(f"the informer: {error!r}")

    def finish(self) -> None:
        until("the watch has brought every acknowledged write", lambda: not self.judge.told or self.record.wrongs)
        self.watch.close()


class Registers:
    """Reads and blind writes of a few keys in a keyspace of each linearizable kind. `quorate-chaos` judges each round."""

    def __init__(self, stage: Stage, record: Record) -> None:
        self.stage, self.record, self.values = stage, record, itertools.count(1)
        self.rounds: dict[int, list[dict[str, Any]]] = {}
        self.judged, self.cleaner = self.round() - 1, Caller(stage, APP)
        for kind in ("chain", "consensus", "quorum") * 2:
            record.repeat(functools.partial(self.call, Caller(stage, APP), kind), 0.2)
        record.repeat(lambda: self.judge(self.round() - 2), 5)

    def round(self) -> int:
        return int(time.time() // ROUND_S)

    def call(self, caller: Caller, kind: str) -> None:
        number, began = self.round(), time.time()
        key = f"/{kind}/{number}/{random.randrange(2)}"
        call: dict[str, Any] = {"key": key, "node": caller.node.number, "invoked": time.monotonic_ns()}
        if random.random() < 0.5:
            call["write"] = next(self.values)
            answer = caller.ask(f"PUT /v1/kv/{key}", str(call["write"]).encode())
            call["returned"] = time.monotonic_ns() if answer.status == 200 else None
            if answer.status == 200:
                self.record.success(kind, began)
        else:
            answer = caller.ask(f"GET /v1/kv/{key}")
            if answer.status not in (200, 404):
                return
            call.update(read=int(answer.text) if answer.status == 200 else None, returned=time.monotonic_ns())
        self.rounds.setdefault(number, []).append(call)

    def judge(self, last: int) -> None:
        for number in range(self.judged + 1, last + 1):
            calls, history = self.rounds.pop(number, []), self.record.folder / "registers.jsonl"
            history.write_text("".join(json.dumps(call) + "\n" for call in calls))
            if calls:
                verdict = attempt(beside(self.stage.binary, "quorate-chaos"), "judge", "--promise", "linearizable", history)
                require(verdict.returncode == 0, f"{history} is not linearizable: {verdict.stdout}{verdict.stderr}")
            for key in {call["key"] for call in calls}:
                self.cleaner.ask(f"DELETE /v1/kv/{key}")
            self.judged = number

    def finish(self) -> None:
        self.judge(self.round())


class Locks:
    """Two contenders for each of two locks, with the Python client."""

    def __init__(self, stage: Stage, record: Record) -> None:
        self.record = record
        for name in ("/jobs/nightly", "/chain/leader"):
            judge = Holders()
            for _ in range(2):
                record.repeat(functools.partial(self.hold, client_of(stage), name, judge), 1)

    def hold(self, client: quorate.Client, name: str, judge: Holders) -> None:
        lock, began, key = client.lock(name), time.time(), f"{name}-count"
        with contextlib.suppress(quorate.Error):
            lock.acquire(wait=10)
            try:
                for _ in range(2):
                    if not judge.on_holding(lock.fence, lambda: lock.remaining() > 0):
                        return
                    floor, entry = judge.count, client.entry(key)
                    count = int(entry.value) if entry else 0
                    judge.on_read(count, entry.version if entry else 0, floor)
                    lock.fenced().put(key, str(count + 1))
                    judge.on_written(count + 1)
                self.record.success("locks", began)
            finally:
                lock.release()

    def finish(self) -> None:
        """Each holder has judged what the one before it did."""


class Sentinels:
    """A client that stays at each node. It writes and reads in each kind of keyspace, renews a lease and takes a lock, and goes on only after a success."""

    def __init__(self, stage: Stage, record: Record) -> None:
        self.stage, self.record = stage, record
        lease = stage.elder.do("POST /v1/leases", {"term_ms": 3_600_000}).json()["lease"]
        for node in stage.cluster:
            keys = [f"/v1/kv//{name}/sentinel-{stage.place(node)}" for name in ("chain", "jobs", "consensus", "quorum")]
            lock = f"/jobs/sentinel-lock-{stage.place(node)}"
            requests: list[tuple[str, Any]] = [step for key in keys for step in ((f"PUT {key}", b"here"), (f"GET {key}", None))]
            requests += [
                (f"POST /v1/leases/{lease}/renew", None),
                ("POST /v3/lock/lock", {"name": b64(lock), "lease": str(int(lease, 16))}),
                ("POST /v3/lock/unlock", {"key": b64(f"{lock}/{int(lease, 16):x}")}),
            ]
            record.repeat(functools.partial(self.call, Resident(stage, APP, node, SENTINEL_TIMEOUT_S), collections.deque(requests)), 0.05)

    def name(self, node: Node) -> str:
        return f"the sentinel at {node.host}"

    def call(self, caller: Caller, requests: collections.deque[tuple[str, Any]]) -> None:
        if caller.node not in self.stage.nodes:
            return
        sent = time.time()
        done = caller.ask(*requests[0]).status == 200
        self.record.call(self.name(caller.node), sent, done=done)
        if done:
            requests.rotate(-1)

    def finish(self) -> None:
        """The calls are judged after each fault."""


def write_ballast(stage: Stage) -> None:
    """A large write to each log whose condition never holds, so that it takes room and changes nothing."""
    caller = Caller(stage, ROOT)
    for prefix in ("/chain/", "/jobs/", "/registry/", "/consensus/"):
        caller.ask("POST /v1/txn", {"if": [f"version({prefix}ballast) = 7"], "then": [f"put {prefix}ballast {'x' * (1 << 19)}"]})
