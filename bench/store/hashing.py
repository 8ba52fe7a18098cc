"""The hottest shard's share of one day's load, with keys like database/date/name.

A store that splits its keys in their order has grown for 29 days and is split into shards that hold equally many. Then comes day 30,
with 10,000 new keys. Nothing here is left to chance: every run has the same figures.
"""

from __future__ import annotations

import argparse
import bisect
import collections
from collections.abc import Iterator, Sequence

import rig
from common import table

DAYS = 30
KEYS_A_DAY = 10_000
DATABASES = ["orders", "invoices", "parcels", "visits"]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--shards", type=int, default=8)


def run(args: argparse.Namespace) -> Iterator[str]:
    def hashed(keys: list[str], *options: object) -> list[str]:
        return rig.run(args.binary, "key", "hash", *options, "-", input="\n".join(keys)).splitlines()

    shards, rows = args.shards, []
    for databases in (1, len(DATABASES)):
        before = [key for number in range(1, DAYS) for key in day(number, databases)]
        today = day(DAYS, databases)
        plain = in_order(before, today, shards)
        prefixed = in_order(hashed(before, "--prefix-len", 2), hashed(today, "--prefix-len", 2), shards)
        sharded = [line.split("\t")[0] for line in hashed(today, "--shards", shards)]
        rows.append([databases, *(f"{hottest(places):.1%}" for places in (plain, prefixed, sharded))])
    yield table(["databases", "plain keys in order", "behind 2 digits of a hash, in order", f"`--shards {shards}`"], rows)
    moved = sum(now != then for now, then in zip(hashed(today, "--shards", shards), hashed(today, "--shards", shards + 1))) / len(today)
    yield f"A fair share is {1 / shards:.1%}. With one more shard {moved:.1%} of the keys move; {1 / (shards + 1):.1%} must."


def day(number: int, databases: int) -> list[str]:
    """The keys of one day, from 1."""
    return [
        f"{DATABASES[name % databases]}/2026-11-{number:02}/{name:05}" for name in range(KEYS_A_DAY)
    ]


def hottest(places: Sequence[int | str]) -> float:
    """The share of the shard that occurs most often in `places`."""
    return max(collections.Counter(places).values()) / len(places)


def in_order(before: list[str], today: list[str], shards: int) -> list[int]:
    """The shard of each of today's keys, in a store that is split into key ranges."""
    before = sorted(before)
    borders = [before[len(before) * shard // shards] for shard in range(1, shards)]
    return [bisect.bisect_right(borders, key) for key in today]
