"""The faults. A row names nodes by their positions: H, M and T are head, middle and tail of three, and five count from 1.

A node is healthy unless its row blames it. A broken link blames nobody if each of its ends is still part of a majority whose nodes reach
each other.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from rig.links import delayed
from rig.network import Link, between, flapping

from .site import Site

H, M, T = 0, 1, 2
PAUSE_S_MAX, HANGING_PAUSE_S_MAX = 0.5, 2
#: Gives a context in which the fault lasts.
Fault = Callable[[Site], contextlib.AbstractContextManager[object]]


class Row(NamedTuple):
    name: str
    title: str
    fault: Fault
    blames: Sequence[int] = ()
    count: int = 3
    #: The position of the node that decides on members, or of etcd's leader.
    decides: int = H
    value_bytes: int = 100
    pause_s_max: float = PAUSE_S_MAX
    intercepts_syncs: bool = False
    shows_median: bool = False
    #: The fault is a series of planned stops. It takes its own time, and no write may end with an unknown outcome.
    is_planned: bool = False


def links(site: Site, some: Sequence[int], others: Sequence[int] | None = None) -> list[Link]:
    """Both directions between positions; by default to all other positions."""
    return between([site.order[at] for at in some], site.order if others is None else [site.order[at] for at in others])


def cut(some: Sequence[int], others: Sequence[int] | None = None, **which: int) -> Fault:
    return lambda site: site.network.losing(links(site, some, others), **which)


def cut_one_way(senders: Sequence[int], receiver: int) -> Fault:
    return lambda site: site.network.losing([(site.order[sender], site.order[receiver]) for sender in senders])


def flaps(fault: Fault, broken_s: float = 3, well_s: float = 2) -> Fault:
    return lambda site: flapping(lambda: fault(site), broken_s, well_s)


def large_packets_lost(at: int) -> Fault:
    return cut([at], above_bytes=1400)


def thin(at: int) -> Fault:
    return lambda site: site.network.thin(site.order[at], 1_000_000)


def slow_syncs(at: int, seconds: float) -> Fault:
    return lambda site: site.syncs[site.order[at]].slow(seconds)


def hanging_syncs(at: int) -> Fault:
    return lambda site: site.syncs[site.order[at]].hanging()


def distant(at: int) -> Fault:
    return lambda site: delayed(site.network, [site.order[at]], 150)


def paused(at: int) -> Fault:
    return lambda site: site.cluster[site.order[at]].paused()


def restart(site: Site, at: int) -> None:
    with site.absent(site.order[at]) as node:
        node.stop()
        node.start()


@contextlib.contextmanager
def rolling_restart(site: Site) -> Iterator[None]:
    for at in (H, M, T):
        restart(site, at)
        time.sleep(2)
    yield


@contextlib.contextmanager
def stop_after_pause(site: Site) -> Iterator[None]:
    with site.absent(site.order[M]) as node, node.paused():
        time.sleep(0.7)
    time.sleep(6)
    restart(site, T)
    yield


LARGE = {"value_bytes": 6000}
SYNCS = {"intercepts_syncs": True}
HANGS = {**SYNCS, "pause_s_max": HANGING_PAUSE_S_MAX}
ROWS = {row.name: row for row in [
    Row("cut-hm", "link H-M cut", cut([H], [M])),
    Row("cut-ht", "link H-T cut", cut([H], [T])),
    Row("cut-mt", "link M-T cut", cut([M], [T])),
    Row("reject-mt", "link M-T cut by reject", lambda site: site.network.rejecting(links(site, [M], [T]))),
    Row("one-way-mt", "link cut from M to T only", cut_one_way([M], T)),
    Row("one-way-tm", "link cut from T to M only", cut_one_way([T], M)),
    Row("cut-hm-t-decides", "link H-M cut, while T decides", cut([H], [M]), decides=T),
    Row("cut-ht-m-decides", "link H-T cut, while M decides", cut([H], [T]), decides=M),
    Row("flap-mt", "link M-T flaps, 3 s off and 2 s on", flaps(cut([M], [T]))),
    Row("isolated-h", "H wholly cut", cut([H]), [H]),
    Row("isolated-m", "M wholly cut", cut([M]), [M]),
    Row("isolated-t", "T wholly cut", cut([T]), [T]),
    Row("deaf-h", "H receives nothing", cut_one_way([M, T], H), [H]),
    Row("loss-5-t", "T loses 5 % of packets", cut([T], percent=5), [T]),
    Row("loss-25-t", "T loses 25 % of packets", cut([T], percent=25), [T]),
    Row("large-t", "T loses packets over 1,400 bytes; values of 6 KB", large_packets_lost(T), [T], **LARGE),
    Row("large-h", "H loses packets over 1,400 bytes; values of 6 KB", large_packets_lost(H), [H], **LARGE),
    Row("thin-t", "1 Mbit/s to T; values of 6 KB", thin(T), [T], **LARGE),
    Row("thin-h", "1 Mbit/s to H; values of 6 KB", thin(H), [H], **LARGE),
    # A log has room in the files that it has allocated ahead, and large values use that up within two seconds.
    Row("full-m", "the disk of M is full; values of 50 KB", lambda site: site.disks[site.order[M]].full(), [M], value_bytes=50_000),
    Row("eio-m", "the disk of M returns EIO", lambda site: site.syncs[site.order[M]].failing(), [M], **SYNCS),
    Row("sync-500-t", "syncs of 500 ms at T", slow_syncs(T, 0.5), [T], **SYNCS),
    Row("sync-500-h", "syncs of 500 ms at H", slow_syncs(H, 0.5), [H], **SYNCS),
    Row("sync-40-t", "syncs of 40 ms at T", slow_syncs(T, 0.04), [T], shows_median=True, **SYNCS),
    Row("hang-t", "the disk of T hangs", hanging_syncs(T), [T], **HANGS),
    Row("hang-h", "the disk of H hangs", hanging_syncs(H), [H], **HANGS),
    Row("far-t", "T is 150 ms away", distant(T), [T], shows_median=True),
    Row("far-h", "H is 150 ms away", distant(H), [H], shows_median=True),
    Row("paused-t", "T is paused for 2 s of every 4", flaps(paused(T), 2, 2), [T]),
    Row("paused-h", "H is paused for 2 s of every 4", flaps(paused(H), 2, 2), [H]),
    Row("rolling", "rolling restart by SIGTERM", rolling_restart, is_planned=True),
    Row("stop-after-pause", "SIGTERM to T, 6 s after M paused for 0.7 s", stop_after_pause, is_planned=True),
    Row("five-cut", "five nodes: link 2-3 cut", cut([1], [2]), count=5),
    Row("five-flap", "five nodes: link 2-3 flaps", flaps(cut([1], [2])), count=5),
    Row("five-split", "five nodes: 2 and 3 do not reach 4 and 5", cut([1, 2], [3, 4]), count=5),
    Row("five-reaches-one", "five nodes: 5 reaches only 1", cut([4], [1, 2, 3]), [4], count=5),
    Row("five-large", "five nodes: 5 loses large packets; values of 6 KB", large_packets_lost(4), [4], count=5, **LARGE),
]}
