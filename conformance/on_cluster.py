#!/usr/bin/env python3
"""Starts three nodes on loopback, ours or etcd's, and runs a suite with their endpoints as its last argument and with KIND set.

    conformance/on_cluster.py conformance/tooz/run.sh
    conformance/on_cluster.py --kind etcd conformance/tooz/run.sh
"""

import argparse
import os
import signal
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))
from rig import TARGET, Cluster, Etcd, workspace
from rig.programs import from_debian


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kind", choices=["quorate", "etcd"], default="quorate")
    parser.add_argument("--binary", default=TARGET / "release/quorate", help="our program")
    parser.add_argument("--port", type=int, default=2379, help="of the first node; the others are 20000 and 30000 above it")
    parser.add_argument("--flag", action="append", default=[], help="for each node, like --flag=--auth-token-ttl=3")
    parser.add_argument("suite", nargs=argparse.REMAINDER)
    args = parser.parse_args()
    if not args.suite:
        parser.error("name the command of a suite")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with workspace() as folder:
        if args.kind == "etcd":
            cluster = Cluster(from_debian("etcd", "etcd-server"), folder, base_port=args.port, flags=args.flag, node_type=Etcd)
        else:
            cluster = Cluster(args.binary, folder, base_port=args.port, flags=args.flag)
        status = subprocess.call([*args.suite, cluster.up().endpoints], env={**os.environ, "KIND": args.kind})
        for node in cluster if status else ():
            print(f"-- the end of the log of node {node.number}", *node.said().splitlines()[-10:], sep="\n")
        return status


if __name__ == "__main__":
    sys.exit(main())
