"""Waiting for a condition, with a limit."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

PATIENCE_S = 120
#: A look often starts a program, and all tests share two cores. So the pause between two looks grows with the wait.
PAUSE_SHARE, PAUSE_S_MIN, PAUSE_S_MAX = 0.05, 0.02, 0.5
T = TypeVar("T")


def until(what: str, look: Callable[[], T], patience_s: float = PATIENCE_S, despite: tuple[type[Exception], ...] = (), pause_s: float | None = None) -> T:
    """Waits until `look` returns something true, and returns that. The errors in `despite` mean "not yet".

    It may notice the change a twentieth of the wait late, unless `pause_s` fixes the time between two looks.
    """
    __tracebackhide__ = True
    began = time.monotonic()
    while True:
        try:
            if found := look():
                return found
            last = repr(found)
        except despite as error:
            last = repr(error)
        waited_s = time.monotonic() - began
        if waited_s > patience_s:
            raise TimeoutError(f"waited {patience_s} s in vain until {what}; the last look gave {last}")
        time.sleep(min(max(waited_s * PAUSE_SHARE, PAUSE_S_MIN), PAUSE_S_MAX) if pause_s is None else pause_s)
