"""One row on one system: a calm second, the fault, and the time in which the node returns. All of it but the first second is judged."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import math
import statistics
import time
from pathlib import Path

from rig.namespaces import own_namespaces
from rig.pauses import Call, Pause, longest_pause

from .clients import NO_ANSWER, Clients
from .rows import Row
from .site import Site

BEFORE_S, AFTER_S = 1, 3
KINDS = ("put", "get", "renewal", "watch")
#: A node is out if it takes no write for this share of the fault.
OUT_SHARE = 0.75


@dataclasses.dataclass
class Outcome:
    """What the clients saw. Nodes are named by their numbers."""

    #: By position.
    nodes: list[int]
    healthy: list[int]
    #: When the fault began, in UTC as in the nodes' logs, and how long it lasted.
    began: str
    fault_s: float
    #: For each kind and node, also a blamed one: the longest pause, and how long after the fault's beginning it began.
    pauses: dict[str, dict[int, Pause]]
    #: Of the puts at the healthy nodes in the second half of the fault. None if most of them failed.
    median_put_ms: float | None
    #: Requests at healthy nodes.
    failed: int
    #: Puts at any node of which the client cannot tell whether they were done. Only for planned stops.
    unknown: int | None
    lost_locks: list[int]
    lag_s: float

    def pause_s(self, kind: str, without: list[int] | None = None) -> float:
        """The longest at a healthy node."""
        return max(self.pauses[kind][node].seconds for node in self.healthy if node not in (without or []))

    def out(self) -> list[int]:
        """The healthy nodes that took no writes, while a majority did."""
        out = [node for node in self.healthy if self.pauses["put"][node].seconds > OUT_SHARE * self.fault_s]
        return out if len(self.healthy) - len(out) > len(self.nodes) / 2 else []

    def breaches(self, pause_s_max: float) -> list[str]:
        """How the outcome falls short of the claim."""
        found = []
        for kind, at_nodes in self.pauses.items():
            (seconds, began), node = max((at_nodes[node], node) for node in self.healthy)
            if seconds > pause_s_max:
                found.append(f"no {kind} at node {node} for {seconds:.2f} s, from {began:.2f} s into the fault")
        found += [f"the holder that began at node {node} lost its lock" for node in self.lost_locks]
        return found + [f"{self.unknown} puts have an unknown outcome"] * bool(self.unknown)


def perform(row: Row, system: str, binary: str, folder: Path, seconds: float) -> Outcome:
    """Leaves the logs of the nodes in `folder`, and the requests that failed in `clients.log`."""
    with own_namespaces(), contextlib.ExitStack() as stack:
        site = Site(system, binary, folder, row.count, stack)
        if row.intercepts_syncs:
            site.intercept_syncs()
        site.up(row.decides)
        healthy = [node for at, node in enumerate(site.order) if at not in row.blames]
        clients = Clients(site, row.value_bytes, watched=healthy[0])
        clients.uses_own_api = row.is_planned and system != "etcd"
        with clients.running():
            time.sleep(BEFORE_S)
            began = time.monotonic()
            with row.fault(site):
                time.sleep(0 if row.is_planned else seconds)
                healed = time.monotonic()
            site.revive()
            time.sleep(AFTER_S)
            ended = time.monotonic()
    lines = (json.dumps([round(sent - began, 3), kind, node + 1, *answer]) + "\n" for sent, kind, node, *answer in sorted(clients.failures))
    (folder / "clients.log").write_text("".join(lines))
    return judge(row, clients, healthy, (began, healed, ended))


def judge(row: Row, clients: Clients, healthy: list[int], times: tuple[float, float, float]) -> Outcome:
    site, (began, healed, ended) = clients.site, times

    def is_owed(node: int, sent: float, answered: float) -> bool:
        return not any(node == absent and sent < back and answered > left for absent, left, back in site.absences)

    def owed(kind: str, node: int) -> list[Call]:
        calls = clients.watch_calls(node) if kind == "watch" else clients.calls[kind, node]
        return [call for call in calls if is_owed(node, call.sent, call.answered)]

    def pause(kind: str, node: int) -> Pause:
        """An absence ends a pause, since nothing is owed in it."""
        edges = [began, *(edge for absent, *span in site.absences if absent == node for edge in span), ended]
        spans = zip(edges[::2], edges[1::2])
        seconds, at = max(longest_pause([call for call in owed(kind, node) if call.answered > start], start, end) for start, end in spans)
        return Pause(round(seconds, 3), round(at - began, 3))

    later = [call for node in healthy for call in owed("put", node) if (began + healed) / 2 < call.sent < healed]
    median_s = statistics.median(call.answered - call.sent if call.done else math.inf for call in later)
    is_unknown = (lambda status: status in (NO_ANSWER, 504)) if clients.uses_own_api else (lambda status: status == NO_ANSWER or status >= 500)
    return Outcome(
        nodes=[node + 1 for node in site.order],
        healthy=[node + 1 for node in healthy],
        began=time.strftime("%H:%M:%S", time.gmtime(wall := time.time() - time.monotonic() + began)) + f"{wall % 1:.3f}"[1:],
        fault_s=round(healed - began, 1),
        pauses={kind: {node + 1: pause(kind, node) for node in site.order} for kind in KINDS},
        median_put_ms=round(median_s * 1000, 1) if median_s < math.inf else None,
        failed=sum(not call.done for kind in KINDS if kind != "watch" for node in healthy for call in owed(kind, node)),
        unknown=sum(kind == "put" and is_unknown(status) for _, kind, _, status, _ in clients.failures) if row.is_planned else None,
        lost_locks=sorted(node + 1 for node in clients.lost_locks),
        lag_s=round(clients.lag_s, 3),
    )
