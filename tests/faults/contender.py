"""One contender for locks: it acquires a lock, writes under it, and releases it. `test_locks.py` starts, pauses and kills contenders.

Whenever the contender is sure that it holds the lock, it prints the time on a clock that all processes of the machine share.
"""

import argparse
import base64
import json
import pathlib
import random
import sys
import threading
import time
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).parents[2] / "clients/python"))
import quorate

# `faketime`, which sets the wall clock, breaks `time.sleep`.
time.sleep = lambda seconds: threading.Event().wait(seconds)

USES = 8
PAUSE_S = 0.01


class Ours:
    """Quorate's lock: the holder checks the lock before each write, and writes under its fence."""

    def __init__(self, client: quorate.Client, name: str, duration: float) -> None:
        self.client, self.lock = client, client.lock(name, duration)

    def acquire(self) -> None:
        self.lock.acquire()
        self.fence = self.lock.fence

    def is_held(self) -> bool:
        return self.lock.remaining() > 0

    def write(self, key: str, value: str) -> bool:
        status, _ = self.client.request("PUT", f"/v1/kv/{key}", value, headers={"quorate-fence": self.lock.token})
        return status == 200

    def release(self) -> None:
        self.lock.release()


class Recipe:
    """etcd's recipe, as its clients implement it: a renewed lease, a lock that is held until it is released, and plain writes."""

    def __init__(self, client: quorate.Client, name: str, duration: float) -> None:
        self.client, self.name, self.ttl = client, name, max(2, round(duration))

    def ask(self, path: str, **body: str) -> dict[str, Any]:
        status, answer = self.client.request("POST", f"/v3/{path}", json.dumps(body), timeout=10)
        if status != 200:
            raise quorate.Refused(answer)
        return answer

    def acquire(self) -> None:
        self.lease = self.ask("lease/grant", TTL=str(self.ttl))["ID"]
        self.over = threading.Event()
        threading.Thread(target=self.renew, args=(self.over,), daemon=True).start()
        answer = self.ask("lock/lock", name=base64.b64encode(self.name.encode()).decode(), lease=self.lease)
        found = self.ask("kv/range", key=answer["key"])
        self.key, self.fence = answer["key"], int(found["kvs"][0]["create_revision"])

    def renew(self, over: threading.Event) -> None:
        while not over.wait(self.ttl / 3):
            try:
                self.ask("lease/keepalive", ID=self.lease)
            except quorate.Error:
                pass

    def is_held(self) -> bool:
        return True  # the recipe cannot tell that the lock is lost

    def write(self, key: str, value: str) -> bool:
        encoded = [base64.b64encode(text.encode()).decode() for text in (key, value)]
        self.ask("kv/put", key=encoded[0], value=encoded[1])
        return True

    def release(self) -> None:
        self.over.set()
        self.ask("lock/unlock", key=self.key)


def turn(args: argparse.Namespace, client: quorate.Client, number: int) -> None:
    name = f"locks/{random.randrange(args.locks)}"
    lock = (Ours if args.kind == "quorate" else Recipe)(client, name, args.duration)
    lock.acquire()
    try:
        for use in range(USES):
            at = time.monotonic_ns()
            if not lock.is_held():
                break
            print(json.dumps({"lock": name, "fence": lock.fence, "who": args.name, "at": at}), flush=True)
            lock.write(name.replace("locks", "files"), f"{lock.fence} {args.name} {number} {use}")
            time.sleep(PAUSE_S)
    finally:
        lock.release()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kind", choices=["quorate", "etcd"], required=True)
    parser.add_argument("--endpoints", required=True)
    parser.add_argument("--locks", type=int, required=True)
    parser.add_argument("--duration", type=float, required=True)
    parser.add_argument("--name", required=True)
    args = parser.parse_args()
    endpoints = args.endpoints.split(",")
    random.seed(args.name)
    random.shuffle(endpoints)
    client, number = quorate.Client(endpoints), 0
    while True:
        number += 1
        try:
            turn(args, client, number)
        except (quorate.Error, KeyError):
            time.sleep(0.1)  # the lock was lost, or no node answers at present


if __name__ == "__main__":
    main()
