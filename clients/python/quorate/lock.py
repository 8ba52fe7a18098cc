"""A lock and its holder's side of it: it is renewed by a thread, and ends here before it ends at the cluster."""

from __future__ import annotations

import json
import secrets
import threading
import time
import urllib.parse
from types import TracebackType
from typing import TYPE_CHECKING, Any

from .clock import chip_clock
from .errors import Held, Lost, Unreachable, error_of, refusal
from .keys import Fenced
from .node import ANSWER_WITHIN_S
from .renewal import Renewed

if TYPE_CHECKING:
    from typing_extensions import Self

    from .client import Client

#: How long a node is asked to wait for a lock at a time, in seconds: one that is dead is noticed then.
WAIT_MAX_S = 20.0
#: So many times in a row no node answers before a lock is given up that was not held yet.
UNANSWERED_MAX = 5
#: How long to try to give a lock back that would otherwise last, in seconds.
GIVEN_BACK_WITHIN_S = 60.0


class Lock(Renewed):
    """A lock. Use it in a `with` statement, which raises `Lost` at its end if the lock was lost, or call `acquire` and `release`."""

    def __init__(self, client: Client, name: str, duration: float, wish: dict[str, Any]) -> None:
        lasts = duration if wish["when_cut_off"] == "release" else float("inf")
        super().__init__(client, lasts, every=min(duration / 6, 2))
        self._wish = wish
        self._lease: str | None = None
        self.name = name
        #: Where `Client.request` finds it.
        self.path = "/v1/locks/" + urllib.parse.quote(name)
        #: Grows with each grant of the lock.
        self.fence: int | None = None
        #: For the header `quorate-fence`: writes with it are refused once the lock is lost.
        self.token: str | None = None

    def acquire(self, wait: float | None = None) -> Self:
        """Waits for the lock: as long as it takes, or `wait` seconds. Raises `Held`, `Refused` or `Unreachable`.

        If no node can say whether the lock is free, that is tried for 5 seconds more than `wait`.
        """
        return self._acquire(self._new_lease(), wait, threading.Event())

    def _new_lease(self) -> str:
        if self._lease is not None:
            raise RuntimeError("this lock is held or waited for already: make another one of the same name")
        lease = self._lease = f"{secrets.randbits(62) | 1:x}"
        self._why = None
        return lease

    def _acquire(self, lease: str, wait: float | None, cancelled: threading.Event) -> Self:
        try:
            return self._wait(lease, wait, cancelled)
        except BaseException as error:
            # A place in the queue may be left. It ends by itself after its duration; of a lock that blocks it does not.
            self._lease = None
            if isinstance(error, Unreachable) or not self._is_given_back(lease):
                is_daemon = self._duration < float("inf")
                threading.Thread(target=self._give_back, args=(lease,), daemon=is_daemon, name=f"leave {self.name}").start()
            raise

    def _wait(self, lease: str, wait: float | None, cancelled: threading.Event) -> Self:
        until = None if wait is None else chip_clock() + wait
        silent = 0
        while not cancelled.is_set():
            asked = chip_clock()
            left = WAIT_MAX_S if until is None else max(0.0, min(WAIT_MAX_S, until - asked))
            body = json.dumps({**self._wish, "lease": lease, "wait_ms": round(left * 1000)})
            try:
                status, answer = self._client.request("POST", self.path, body, left + ANSWER_WITHIN_S)
                silent, why = 0, "no node answers in time"
            except Unreachable as error:
                status, answer, silent, why = 503, {}, silent + 1, str(error)
            if status == 200 and chip_clock() - asked < self._usable() - self._every:
                self._hold(lease, answer, asked)
                return self
            if status < 500 and status not in (200, 429):
                if status != 409 or "holders" not in answer:
                    raise error_of(status, answer)
                if until is not None and chip_clock() >= until:
                    raise Held(answer["error"])
                continue
            # It took long to get, so a fresh proof is asked for; or the node has too much to do, or does not know what came of it.
            if silent == UNANSWERED_MAX or (until is not None and chip_clock() >= until + ANSWER_WITHIN_S):
                raise Unreachable(why if silent else refusal(answer, status, why))
            if status != 200:
                cancelled.wait(self._every)
        raise Held("the wait was cancelled")

    def _hold(self, lease: str, answer: dict[str, Any], asked: float) -> None:
        self.fence, self.token = answer["fence"], f"{answer['fence']}@{urllib.parse.quote(answer['key'])}"
        self._start_renewing(f"lock {self.name}", asked, lambda timeout: self._prove(lease, timeout))

    def _prove(self, lease: str, timeout: float) -> None:
        status, answer = self._client.request("PUT", f"{self.path}?lease={lease}&fence={self.fence}", timeout=timeout)
        if status == 404:
            raise Lost(refusal(answer, status))
        if status != 200:
            raise error_of(status, answer)

    def fenced(self) -> Fenced:
        """Writes that the cluster refuses once the lock is lost, however late they arrive."""
        if self.token is None:
            raise RuntimeError("this lock was never held: acquire it first")
        return Fenced(self._client, self.token)

    def confirm(self) -> None:
        """Asks the cluster whether the lock is still held, and raises `Lost` if not. When no node answers, what was known stands.

        A lock that somebody broke is told with the next renewal at the latest. This is for whoever has to know before.
        """
        lease = self._lease
        if lease is not None and self.remaining() > 0:
            self._ask_again(self._over, lambda timeout: self._prove(lease, timeout))
        self.check()

    def release(self) -> None:
        """Gives the lock back, and waits until the cluster has heard it, or for as long as it would have lasted."""
        with self._guard:
            self._over.set()
        if self._lease is not None:
            self._give_back(self._lease)
            self._lease = None

    def _give_back(self, lease: str) -> None:
        # A lock that is lost ends at the cluster by itself, and soon.
        until = chip_clock() + (0 if self._why else min(self._duration, GIVEN_BACK_WITHIN_S))
        while not self._is_given_back(lease) and chip_clock() < until:
            time.sleep(self._every / 4)

    def _is_given_back(self, lease: str) -> bool:
        """Whether the cluster has heard it; or it refuses, and so gave no such lock."""
        try:
            status, _ = self._client.request("DELETE", f"{self.path}?lease={lease}")
        except Unreachable:
            return False
        return status < 500 and status != 429

    def __enter__(self) -> Self:
        return self.acquire()

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        try:
            if kind is None and (self._lease is not None or self._why):
                self.confirm()
        finally:
            self.release()
