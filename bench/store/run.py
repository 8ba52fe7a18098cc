#!/usr/bin/env python3
"""The benchmarks of the store. Each prints Markdown tables; `run.py NAME --help` has its method and its options.

A benchmark is a module with `add_options`, and with `run`, which yields the parts of its result.
"""

from __future__ import annotations

import argparse
import importlib
import pathlib
import sys

sys.path.insert(1, str(pathlib.Path(__file__).resolve().parents[1]))
from common import ROOT, say
from shared import MissedError

NAMES = [
    "kinds", "reads", "locks", "encryption", "paging", "failover", "busy", "pause", "reconfiguration", "returning",
    "neighbour", "rate", "nodes", "idle", "memory", "deletion", "hashing", "gossip",
]


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(required=True, metavar="NAME")
    for name in NAMES:
        module = importlib.import_module(name)
        command = commands.add_parser(name, help=module.__doc__.splitlines()[0], description=module.__doc__, formatter_class=parser.formatter_class)
        command.set_defaults(run=module.run)
        module.add_options(command)
        command.add_argument("--binary", default=str(ROOT / "target/release/quorate"), help="our program, which also makes the load")
        command.add_argument("--dir", help="where the nodes keep their files; by default a temporary folder")
        command.add_argument("--out", type=pathlib.Path, help="a file for the result, besides the terminal")
    return parser.parse_args()


def main() -> None:
    args, parts = parse(), []
    try:
        for part in args.run(args):
            parts.append(part)  # noqa: PERF402
    except MissedError as missed:
        sys.exit(str(missed))
    finally:
        if parts:
            say("\n\n".join(parts), args.out)


if __name__ == "__main__":
    main()
