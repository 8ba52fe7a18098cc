"""How a change spreads by gossip among up to 10,000 simulated nodes. Needs cargo.

The checker's example `gossip_spread` simulates the shipped members in virtual time, with seeded chance, so every machine gets the same figures.
"""

from __future__ import annotations

import argparse
import pathlib
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator

from common import ROOT


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--members-max", type=int, default=10_000, help="leaves out the larger ones of 10, 100, 1,000 and 10,000")
    parser.add_argument("--plot", type=pathlib.Path, help="a file for the plot")


def run(args: argparse.Namespace) -> Iterator[str]:
    with tempfile.TemporaryDirectory(prefix="bench-", dir=args.dir) as folder:
        example = ["cargo", "run", "--release", "-p", "quorate-checker", "--example", "gossip_spread"]
        subprocess.run([*example, "--", folder, str(args.members_max)], cwd=ROOT, stdout=sys.stderr, check=True)
        yield pathlib.Path(folder, "results.md").read_text().strip()
        if args.plot:
            shutil.copy(pathlib.Path(folder, "spread.svg"), args.plot)
