"""Notices a workflow's function that blocks, as in `time.sleep` or an endless loop, and so would hold its execution without a word.

It counts its own looks, and not the time, so a process that was suspended is not taken for one that blocks.
Rejected: a further thread for each decision, which would make every step dearer.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
import sys
import threading
import traceback
from collections.abc import Callable, Iterator

from .failures import places

#: The pause between two looks, in seconds, and at how many in a row a function must be busy with the same outcome.
LOOK_EVERY_S, LOOKS_MAX = 1.0, 10


class Blocked(BaseException):
    """Is raised within a function that was given up."""


@dataclasses.dataclass
class _Watched:
    activity: Callable[[], object]
    give_up: Callable[[str], None]
    seen: object = None
    look_count: int = 0
    is_given_up: bool = False


class Watchdog:
    """Does nothing unless a thread calls `run`."""

    def __init__(self) -> None:
        self._threads: dict[int, _Watched] = {}
        self._guard = threading.Lock()

    @contextlib.contextmanager
    def watch(self, activity: Callable[[], object], give_up: Callable[[str], None]) -> Iterator[None]:
        """Watches the calling thread. `activity` is None unless the function runs, and changes when it has waited. `give_up` gets its stack."""
        self._threads[threading.get_ident()] = _Watched(activity, give_up)
        try:
            yield
        finally:
            with self._guard:
                self._threads.pop(threading.get_ident(), None)

    def run(self, has_ended: threading.Event) -> None:
        """Looks until the event is set."""
        while not has_ended.wait(LOOK_EVERY_S):
            with self._guard:
                for thread, it in list(self._threads.items()):
                    activity = it.activity()
                    it.look_count = it.look_count + 1 if activity is not None and activity == it.seen else 0
                    it.seen = activity
                    if it.look_count == LOOKS_MAX and not it.is_given_up:
                        it.is_given_up = True
                        it.give_up(places(traceback.extract_stack(sys._current_frames()[thread])).rstrip())
                    if it.is_given_up and activity is not None:
                        _interrupt(thread)


def _interrupt(thread: int) -> None:
    """An endless loop would slow down all other threads for ever. A thread in a system call gets the exception when that returns.

    Python's own modules are left alone, since an exception at the wrong place would leave one of their locks held, such as that of `logging`.
    """
    with contextlib.suppress(ImportError, AttributeError):  # only CPython can do it
        import ctypes

        if os.path.dirname(os.__file__) not in sys._current_frames()[thread].f_code.co_filename:
            ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), ctypes.py_object(Blocked))
