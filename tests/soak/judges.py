"""What the loads must find. Each judge forgets what it has judged, so its memory does not grow with the run. `test_judges.py` misleads them."""

from __future__ import annotations

import collections
import statistics
import threading
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from rig.pauses import Call, pauses

#: How many changes a watcher may be ahead of the client that made one, and how many refused writes are remembered.
WINDOW = 20_000
#: How much a resource may grow from the second quarter of a run to the last one: by this factor, and then by its slack.
GROWTH_MAX = 1.25
SLACK = {"memory_mib": 10, "files": 20, "threads": 4, "disk_mib": 50}
#: An event may come this long before the stall that it explains, or after its end.
EVENT_MARGIN_S = 3
#: No event excuses a stall that goes on for longer than this after the end of the fault.
RECOVERY_S_MAX = 20
#: A network that has been slow for a while makes requests slow, and explains no longer stall than this.
SLOW_STALL_S_MAX = 10
#: While a majority is healthy, no event excuses a longer stall at a healthy node.
HEALTHY_STALL_S_MAX = 2


class WrongError(AssertionError):
    """No correct system could have done this."""


def require(is_so: object, otherwise: str) -> None:
    if not is_so:
        raise WrongError(otherwise)


class Objects:
    """Judges compare-and-set against a watch that hears every change of the keyspace. A value is `COUNT ID …`, with a count that each write raises."""

    def __init__(self, revision: int) -> None:
        self.guard = threading.Lock()
        #: The last revision that the watch has brought, and the value and revision of each key at that one.
        self.revision = revision
        self.cache: dict[str, tuple[str, int]] = {}
        #: The newest revision of each key that any client was told.
        self.floors: dict[str, int] = collections.defaultdict(int)
        #: The writer of each recent revision; and of each later one that a client was told.
        self.heard: dict[int, str] = {}
        self.told: dict[int, str] = {}
        self.refused: dict[str, None] = {}

    def on_answer(self, key: str, value: str, revision: int, floor: int = 0) -> None:
        """A write was acknowledged, or a read has found this. `floor` is what `floors` had for the key before the request was sent."""
        with self.guard:
            require(revision >= floor, f"a read of {key} found revision {revision} after a client had been told {floor}")
            self.floors[key] = max(self.floors[key], revision)
            known = self.told.setdefault(revision, id_of(value)) if revision > self.revision else self.heard.get(revision, id_of(value))
            require(known == id_of(value), f"revision {revision} is write {id_of(value)} for one client, and {known} for another")

    def on_refusal(self, value: str) -> None:
        with self.guard:
            require(id_of(value) not in self.heard.values(), f"write {id_of(value)} was refused, and took effect")
            remember(self.refused, id_of(value), None)

    def on_change(self, key: str, value: str | None, revision: int) -> None:
        """The watch brings a change; `value` is None for a deletion. Only keys with a lease are deleted, and their count is always 1."""
        with self.guard:
            is_next = revision == self.revision + 1 or (revision == self.revision and value is None)
            require(is_next, f"the watch went from revision {self.revision} to {revision}")
            self.revision, written = revision, "a deletion" if value is None else id_of(value)
            told = self.told.pop(revision, written)
            require(told == written, f"write {told} is lost: revision {revision} is {written}")
            require(written not in self.refused, f"write {written} was refused, and took effect")
            remember(self.heard, revision, written)
            before = self.cache.pop(key, None)
            if value is None:
                return require(before, f"{key} was deleted twice")
            require(count_of(value) == (count_of(before[0]) if before else 0) + 1, f"{key} went from {before!r:.40} to {value!r:.40}")
            self.cache[key] = (value, revision)

    def on_listing(self, listed: dict[str, tuple[str, int]]) -> None:
        """A list of all keys at `revision`."""
        differing = [key for key in {*listed, *self.cache} if listed.get(key) != self.cache.get(key)]
        require(not differing, f"at revision {self.revision}, a list and the watch differ in {differing[:5]}")


def count_of(value: str) -> int:
    return int(value.split()[0])


def id_of(value: str) -> str:
    return value.split()[1]


def remember(recent: dict[Any, Any], key: object, value: object) -> None:
    recent[key] = value
    if len(recent) > WINDOW:
        del recent[next(iter(recent))]


class Holders:
    """Judges one lock. A holder counts up a key under its fence, without any condition, so only the lock keeps counts from being lost."""

    def __init__(self) -> None:
        self.guard, self.fence, self.count = threading.Lock(), 0, 0

    def on_holding(self, fence: int, is_held: Any) -> bool:
        """Asks `is_held()` at a moment at which no other holder reports."""
        with self.guard:
            if not is_held():
                return False
            require(fence >= self.fence, f"the holder with the fence {fence} is still sure of the lock after the one with {self.fence}")
            self.fence = fence
            return True

    def on_read(self, count: int, version: int, floor: int) -> None:
        require(count == version, f"a key was written {version} times under its lock, and counts {count}")
        require(count >= floor, f"a key counts {count} after {floor} was acknowledged")

    def on_written(self, count: int) -> None:
        with self.guard:
            self.count = max(self.count, count)


class Stall(NamedTuple):
    """No request of a load succeeded between these times of the wall clock."""

    load: str
    began: float
    ended: float


def explanation(stall: Stall, events: Sequence[tuple[float, dict[str, Any]]], healed: float) -> dict[str, Any] | None:
    """The first warning or error in the time of the stall. A load that was not held up by a fault has no such event.

    `events` are those since the fault began. A node says only once that a way is slow, and that holds until it says that the way has recovered.
    """

    def holds_until(time: float, event: dict[str, Any]) -> float:
        if event["kind"] != "network.slow" or stall.ended - stall.began > SLOW_STALL_S_MAX:
            return time
        ends = (at for at, later in events if later["kind"] == "network.recovered" and (later["by"], later["node"]) == (event["by"], event["node"]))
        return max(time, min([healed, *(at for at in ends if at >= time)]))

    if stall.ended > healed + RECOVERY_S_MAX:
        return None
    within = (event for time, event in events if stall.began - EVENT_MARGIN_S <= holds_until(time, event) and time <= stall.ended + EVENT_MARGIN_S)
    return next((event for event in within if event["severity"] != "info"), None)


def has_healthy_majority(zones: Mapping[int, str], blamed: Iterable[int]) -> bool:
    """`zones` has the zone of each node. Each keyspace is spread over three zones, so it has a healthy majority if the trouble is in one."""
    return len({zones[node] for node in blamed}) <= 1


def forbidden_stalls(calls: Mapping[str, Sequence[Call]], began: float, ended: float) -> list[Stall]:
    """The stalls that break the claim. `calls` has the requests of each client that was at healthy nodes from `began` to `ended`."""
    found = ((client, pause) for client, its in calls.items() for pause in pauses([call for call in its if call.answered > began], began, ended))
    return [Stall(client, pause.began, pause.began + pause.seconds) for client, pause in found if pause.seconds > HEALTHY_STALL_S_MAX]


def growth(resource: str, samples: Sequence[float]) -> str | None:
    """Says how a resource keeps growing, if it does. The first quarter fills caches and histories, and does not count."""
    quarter = len(samples) // 4
    early, late = statistics.median(samples[quarter : 2 * quarter]), statistics.median(samples[3 * quarter :])
    return f"{resource} grew from {early:.0f} to {late:.0f}" if late > early * GROWTH_MAX + SLACK[resource] else None
