#!/usr/bin/env python3
"""Builds the profile `dist` with profile-guided optimization, as target/optimized/quorate.

It builds a program that counts its branches, trains it on loopback as a store, a workflow engine and a proxy, and builds again with the counts.
It needs boto3, adds rustup's component `llvm-tools`, and fetches nginx and h2load from Debian.
"""

from __future__ import annotations

import argparse
import os
import pathlib
import shutil
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "tests"))
from proxy.harness import Nginx, Proxy, program, service
from rig import HOST, ROOT, TARGET, Authority, Cluster, Process, free_port, run, workspace
from workflows.states import StepFunctions, sequence

FOLDER = TARGET / "optimized"
COUNTS = FOLDER / "counts"
STORE_LOADS = (
    "put --clients 1", "put --clients 64 --connections 3", "put --clients 500 --keys 1000000 --value-bytes 1024", "get --connections 3",
    "mixed", "cas", "range --clients 16", "watch",
)


def build(name: str, flag: str) -> str:
    """With `--target`, the flag does not reach build scripts."""
    host = run("rustc", "--print", "host-tuple", cwd=ROOT).strip()
    command = ["cargo", "build", "--locked", "--profile", "dist", "--target", host, "--target-dir", FOLDER / name]
    subprocess.run(command, cwd=ROOT, env={**os.environ, "CARGO_ENCODED_RUSTFLAGS": flag}, check=True)
    return str(FOLDER / name / host / "dist/quorate")


def collect_counts(process: Process) -> None:
    """A process writes its counts as it ends."""
    if process.stop() != 0:
        sys.exit(f"the training did not end cleanly:\n{process.said()}")


def train_nodes(binary: str, home: pathlib.Path) -> None:
    cluster = Cluster(binary, home, settings="bounds.failover_min_ms = 2000").up()
    for load in STORE_LOADS:
        print(f"training: {load}", flush=True)
        cluster.quorate("bench", *load.split(), "--duration", "4s", "--keep", environment={"LLVM_PROFILE_FILE": str(home / "load.profraw")})
    api = StepFunctions(cluster)
    machine = api.create("passes", sequence(*[{"Type": "Pass"}] * 10))
    for execution in [api.begin(machine, f"e{number}") for number in range(1000)]:
        api.ended(execution)
    for node in cluster:
        collect_counts(node)


def train_proxy(binary: str, home: pathlib.Path) -> None:
    print("training: the proxy", flush=True)
    ca, (origin, plain, secure) = Authority(home / "ca", "training"), (free_port() for _ in range(3))
    ca.issue("proxy")
    tls = f'tls = {{ certificates = [{{ cert = "{ca.cert("proxy")}", key = "{ca.key("proxy")}" }}] }}\n'
    services = service("plain", plain, [f"{HOST}:{origin}"]) + service("secure", secure, [f"{HOST}:{origin}"], tls)
    with Nginx(f"server {{ listen {HOST}:{origin}; root {home}; }}"), Proxy(binary, services) as proxy:
        for size, count in ((300, 30_000), (60_000, 3000)):
            (home / str(size)).write_bytes(b"x" * size)
            for url in (f"http://{HOST}:{plain}/{size}", f"https://{HOST}:{secure}/{size}"):
                for version in ("--h1", "-m2"):
                    report = run(program("h2load"), version, "-c50", f"-n{count}", url)
                    assert f"{count} 2xx" in report, report
        collect_counts(proxy)


def main() -> None:
    argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter).parse_args()
    run("rustup", "component", "add", "llvm-tools", cwd=ROOT, timeout=600)
    tools = pathlib.Path(run("rustc", "--print", "target-libdir", cwd=ROOT).strip()).with_name("bin")
    os.environ.pop("LLVM_PROFILE_FILE", None)
    for name in ("nginx", "h2load"):
        program(name)  # a failure should come before the first build
    counting = build("build", f"-Cprofile-generate={COUNTS}")
    shutil.rmtree(COUNTS, ignore_errors=True)
    for train in (train_nodes, train_proxy):
        with workspace() as home:
            train(counting, home)
    run(tools / "llvm-profdata", "merge", "-o", FOLDER / "merged.profdata", COUNTS)
    shutil.rmtree(FOLDER / "guided", ignore_errors=True)  # cargo would keep libraries that it built with older counts
    print(shutil.copy(build("guided", f"-Cprofile-use={FOLDER}/merged.profdata"), FOLDER))


if __name__ == "__main__":
    main()
