#!/usr/bin/env python3
"""How much a flood of forged SYNs slows the lasting connections, in the trial of tests/jlb/trial.py. Needs what run.py needs.

The aim is a p99 at most twice that without the flood. The flood takes one core, so two cores seldom reach it.
"""

from __future__ import annotations

import argparse
import pathlib
import random
import sys

sys.path[:0] = [str(pathlib.Path(__file__).resolve().parents[2] / folder) for folder in ("bench", "tests")]
from common import ROOT, say, short, table
from jlb.network import open_lab
from jlb.trial import FULL, SMALL, Size, Trial
from rig.programs import from_debian


def row(binary: str, size: Size, seed: int) -> list[object]:
    with open_lab(binary) as lab:
        trial = Trial(lab, size, "native-xdp")
        trial.cause_faults(random.Random(seed))
        trial.flood()
    p99s = [short(trial.phases[phase]["lasting"]["p99_ms"]) for phase in ("no flood", "flood")]
    return [seed, short(trial.syns_per_second), *p99s, short(trial.p99_ratio), trial.broken("flood", "after it")]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default=str(ROOT / "target/release/quorate"))
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--small", action="store_true", help="with a light load, to check the rig")
    args = parser.parse_args()
    for name in ("bird", "birdc"):
        from_debian(name, "bird2")  # a lab has no way out
    rows = [row(args.binary, SMALL if args.small else FULL, seed) for seed in range(args.rounds)]
    say(table(["seed", "SYNs a second", "p99 without the flood, ms", "with it", "times as high", "broken connections"], rows))


if __name__ == "__main__":
    main()
