"""Waiting for a condition, with a limit."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

PATIENCE_S = 120
PAUSE_S = 0.02
T = TypeVar("T")


def until(what: str, look: Callable[[], T], patience_s: float = PATIENCE_S, despite: tuple[type[Exception], ...] = (), pause_s: float = PAUSE_S) -> T:
    """Waits until `look` returns something true, and returns that. The errors in `despite` mean "not yet"."""
    __tracebackhide__ = True
    deadline = time.monotonic() + patience_s
    while True:
        try:
            if found := look():
                return found
            last = repr(found)
        except despite as error:
            last = repr(error)
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {patience_s} s in vain until {what}; the last look gave {last}")
        time.sleep(pause_s)
