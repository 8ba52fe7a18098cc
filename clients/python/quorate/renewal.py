"""The holder's side of a lock or a lease: a thread renews it, and it ends here before it ends at the cluster.

It lasts for its duration from each proof that it is held, counted on a clock that nobody can set, from before the proof was asked for. The
last fifth is not used, so that work under it has stopped before the cluster ends it.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import TYPE_CHECKING

from .clock import chip_clock
from .errors import Error, Lost

if TYPE_CHECKING:
    from .client import Client

#: How long a node may take for a renewal before the next one is asked, in seconds.
RENEWED_WITHIN_S = 2.0

#: Asks for a renewal, with a timeout for each node. Raises `Lost` if the cluster has ended the right, and another `Error` if it cannot say.
Prove = Callable[[float], None]


class Renewed:
    """A right that lasts while it is renewed."""

    def __init__(self, client: Client, duration: float, every: float) -> None:
        self._client = client
        self._duration = duration
        self._every = every
        self._proven: float | None = None  # the reading of our clock before the newest proof was asked for
        self._guard = threading.Lock()
        self._over = threading.Event()
        self._callback: Callable[[str], object] | None = None
        self._why: str | None = None

    def on_failure(self, callback: Callable[[str], object]) -> None:
        """Has `callback(why)` called when it is lost: before the cluster lets it expire, unless this machine stands still."""
        with self._guard:
            self._callback, why = callback, self._why
        if why:
            callback(why)

    def staleness(self) -> float | None:
        """The age of the newest proof that it is held, in seconds; None if it is not held."""
        return None if self._over.is_set() or self._proven is None else chip_clock() - self._proven

    def remaining(self) -> float:
        """How long it may be used if no node answers any more, in seconds. Look before each use."""
        staleness = self.staleness()
        return 0.0 if staleness is None else max(0.0, self._usable() - staleness)

    def check(self) -> None:
        """Raises `Lost` if it is lost, as far as is known here."""
        if self.remaining() <= 0:
            raise Lost(self._why or "no node answered for too long")

    def _usable(self) -> float:
        return self._duration * 4 / 5

    def _start_renewing(self, name: str, asked: float, prove: Prove) -> None:
        self._proven = asked
        self._over = threading.Event()
        threading.Thread(target=self._renew, args=(self._over, prove), daemon=True, name=name).start()
        threading.Thread(target=self._expire, args=(self._over,), daemon=True, name=f"expiry of {name}").start()

    def _renew(self, over: threading.Event, prove: Prove) -> None:
        while not over.wait(self._every) and self.remaining() > 0:
            self._ask_again(over, prove)

    def _expire(self, over: threading.Event) -> None:
        """Reports the loss in time, however long a renewal takes with its handshake and its login."""
        while not over.wait(min(self._every, self.remaining())):
            if self.remaining() <= 0:
                self._lose(over, "no node answered for too long")

    def _ask_again(self, over: threading.Event, prove: Prove) -> None:
        asked = chip_clock()
        # All nodes may be silent, and the time be over with the last of them.
        timeout = max(0.02, min(RENEWED_WITHIN_S, self.remaining() / self._client.node_count))
        try:
            prove(timeout)
        except Lost as why:
            self._lose(over, str(why))
        except Error:
            pass  # the last proof stands until it is too old
        else:
            with self._guard:
                self._proven = max(self._proven or asked, asked)

    def _lose(self, over: threading.Event, why: str) -> None:
        with self._guard:
            if over.is_set():
                return  # it was given back, and perhaps taken again
            over.set()
            self._why, callback = why, self._callback
        if callback:
            callback(why)
