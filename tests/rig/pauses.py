"""Pauses: the times in which a node owed an answer and gave none.

A request that failed was owed, and its failure is no answer. The time between two requests is no pause, so the figure does not depend on
the rate of a load that succeeds. A node that is only slow, and answers a stream of requests late, does not pause either.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple


class Call(NamedTuple):
    """When a request was sent, when it was answered or given up, and whether it succeeded."""

    sent: float
    answered: float
    done: bool


class Pause(NamedTuple):
    seconds: float
    began: float


def pauses(calls: Iterable[Call], begins: float, ends: float) -> Iterator[Pause]:
    """The pause before each success and the one after the last, as far as they lie within a span of time."""
    owed = sorted(calls, key=lambda call: call.answered)
    since = [ends] * (len(owed) + 1)  # for each index, the earliest send time of the calls from that index on
    for at in reversed(range(len(owed))):
        since[at] = min(since[at + 1], owed[at].sent)
    silent = max(begins, since[0])
    for at, call in enumerate(owed):
        if call.done:
            yield Pause(max(0, min(call.answered, ends) - silent), silent)
            silent = max(begins, call.answered, since[at + 1])
    yield Pause(max(0, ends - silent), silent)


def longest_pause(calls: Iterable[Call], begins: float, ends: float) -> Pause:
    return max(pauses(calls, begins, ends))
