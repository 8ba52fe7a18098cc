#!/usr/bin/env python3
"""Whether the proxy's latency is back 2 s after all faults at once, in the trial of tests/proxy/trial.py.

The aim is a p99 at most twice as high as before the faults, or 2 ms higher.
"""

from __future__ import annotations

import argparse
import pathlib
import sys

sys.path[:0] = [str(pathlib.Path(__file__).resolve().parents[2] / folder) for folder in ("bench", "tests")]
from common import ROOT, say, short, table
from proxy.trial import FULL, RECOVERY_S, SMALL, Trial, phase
from rig import workspace


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default=str(ROOT / "target/release/quorate"))
    parser.add_argument("--policy", default="round-robin", help="of the service `web`")
    parser.add_argument("--small", action="store_true", help="with a light load, to check the rig")
    args = parser.parse_args()
    with workspace() as home, Trial(args.binary, home, SMALL if args.small else FULL, args.policy) as trial:
        trial.start()
        trial.play()
    rows = []
    for name, traffics in (("web", trial.web), ("search", trial.search)):
        before, during, after = (phase(traffics, *span).p99_ms for span in trial.spans)
        rows.append([name, *map(short, (before, during, after, after / before))])
    say(table(["normal traffic", "p99 before, ms", "during the faults", f"from {RECOVERY_S} s after", "times that before"], rows))


if __name__ == "__main__":
    main()
