"""Lets the scenarios use the Python client. `drivers.py` has the protocol."""

from __future__ import annotations

import dataclasses
import json
import ssl
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import quorate


class Calls:
    """Each public method is a call."""

    def __init__(self) -> None:
        self.client = quorate.Client()
        self.watches: dict[str, quorate.Watch] = {}
        self.locks: dict[str, quorate.Lock] = {}
        self.observers: dict[str, Any] = {}

    def connect(self, endpoints: str, ca: str | None = None, user: str | None = None, password: str = "") -> None:
        self.client = quorate.Client(endpoints, tls=ssl.create_default_context(cafile=ca) if ca else None, user=user, password=password)

    def key_entry(self, key: str) -> Any:
        return self.client.entry(raw(key))

    def key_entries(self, key: str) -> Any:
        return self.client.entries(raw(key))

    def key_put(self, key: str, value: str) -> Any:
        return self.client.put(raw(key), raw(value))

    def key_compare_and_set(self, key: str, value: str, revision: int) -> Any:
        return self.client.compare_and_set(raw(key), raw(value), revision)

    def key_delete(self, key: str) -> Any:
        return self.client.delete(raw(key))

    def key_delete_prefix(self, key: str) -> Any:
        return self.client.delete_prefix(raw(key))

    def key_fenced_put(self, token: str, key: str, value: str) -> Any:
        return self.client.fenced(token).put(raw(key), raw(value))

    def key_transaction(self, when: Any = (), then: Any = (), otherwise: Any = ()) -> Any:
        conditions = [quorate.Compare(raw(key), field, operator, raw(it) if field == "value" else it) for key, field, operator, it in when]
        return self.client.transaction(conditions, [operation_of(*it) for it in then], [operation_of(*it) for it in otherwise])

    def watch_open(self, key: str, prefix: bool = False, after: int | None = None) -> None:
        self.watches[key] = self.client.watch(raw(key), prefix=prefix, after=after)

    def watch_next(self, key: str) -> Any:
        change = next(self.watches[key])
        return [change.key, change.entry and change.entry.value, change.revision]

    def lease_grant(self, seconds: int) -> Any:
        self.lease = self.client.lease(seconds)
        return str(self.lease.id)

    def lease_put(self, key: str, value: str) -> Any:
        return self.client.put(raw(key), raw(value), self.lease.id)

    def lease_await_loss(self) -> None:
        await_loss(self.lease)

    def lease_revoke(self) -> None:
        self.lease.revoke()

    def lock_acquire(self, name: str, duration_ms: int, wait_ms: int | None = None, **options: Any) -> Any:
        lock = self.locks[name] = self.client.lock(name, duration_ms / 1000, **options).acquire(None if wait_ms is None else wait_ms / 1000)
        return {"fence": lock.fence, "token": lock.token}

    def lock_put(self, name: str, key: str, value: str) -> Any:
        return self.locks[name].fenced().put(raw(key), raw(value))

    def lock_times(self, name: str) -> Any:
        return [self.locks[name].staleness(), self.locks[name].remaining()]

    def lock_confirm(self, name: str) -> None:
        self.locks[name].confirm()

    def lock_await_loss(self, name: str) -> None:
        await_loss(self.locks[name])

    def lock_release(self, name: str) -> None:
        self.locks[name].release()

    def election_leader(self, name: str) -> Any:
        return self.client.leader(name)

    def election_next(self, name: str) -> Any:
        return next(self.observers.setdefault(name, self.client.observe(name)))

    def worker_start(self, name: str) -> None:
        self.worker = quorate.Worker(self.client, concurrency=4)
        self.worker.activity(name)(self._obey)
        self.running = ThreadPoolExecutor().submit(self.worker.run)

    def worker_stop(self) -> None:
        self.worker.stop()
        self.running.result()

    def workflow_start(self, workflow: str, payload: Any, name: str | None = None, labels: dict[str, str] | None = None, priority: int = 0) -> Any:
        return self.client.start(workflow, payload, name=name, labels=labels, priority=priority).name

    def workflow_result(self, workflow: str, name: str) -> Any:
        return self.client.execution(workflow, name).result()

    def workflow_describe(self, workflow: str, name: str) -> Any:
        execution = self.client.execution(workflow, name)
        described = execution.describe()
        return {"status": described["status"], "unread": described.get("unreadSignals", []), "state": execution.state()}

    def workflow_signal(self, workflow: str, name: str, signal: str, payload: Any, **options: Any) -> None:
        self.client.execution(workflow, name).signal(signal, payload, **options)

    def workflow_stop(self, workflow: str, name: str, cause: str) -> None:
        self.client.execution(workflow, name).stop(cause)

    def target_register(self, service: str, address: str, seconds: int, **options: Any) -> None:
        self.target = self.client.register(service, address, duration=seconds, **options)

    def target_leave(self) -> None:
        self.target.leave()

    def _obey(self, order: Any, task: quorate.Task) -> Any:
        """The activity, which does what its input says."""
        if "note" in order:
            self.client.put(order["note"], "begun")
        if task.cancelled.wait(order.get("sleep_ms", 0) / 1000):
            self.client.put(order["note"], "cancelled")
        if order.get("end") == "refuse":
            raise quorate.Failure("Declined", "as asked")
        if order.get("end") == "crash":
            raise RuntimeError("as asked")
        return "x" * 300_000 if order.get("end") == "overflow" else {"echo": order.get("echo"), "operation_id": task.operation_id}


def raw(letters: str) -> bytes:
    return letters.encode("latin-1")


def operation_of(verb: str, key: str, value: str = "") -> Any:
    if verb == "put":
        return quorate.Put(raw(key), raw(value))
    return (quorate.Get if verb.startswith("get") else quorate.Delete)(raw(key), prefix=verb.endswith("_prefix"))


def await_loss(held: quorate.Lock | quorate.Lease) -> None:
    lost = threading.Event()
    held.on_failure(lambda _: lost.set())
    lost.wait()


def plain(value: Any) -> Any:
    """What the protocol has for a value without JSON."""
    if isinstance(value, bytes):
        return value.decode("latin-1")
    if isinstance(value, quorate.Leader):
        return [value.value, value.fence]
    fields = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    return {**fields, "lease": value.lease and str(value.lease)} if isinstance(value, quorate.Entry) else fields


def main() -> None:
    calls = Calls()
    for line in sys.stdin:
        members = json.loads(line)
        try:
            answer = {"value": getattr(calls, members.pop("call"))(**members)}
        except (quorate.Error, quorate.ExecutionFailed) as error:
            answer = {"error": type(error).__name__, "status": getattr(error, "status", None), "message": str(error)}
        print(json.dumps(answer, default=plain), flush=True)


if __name__ == "__main__":
    main()
