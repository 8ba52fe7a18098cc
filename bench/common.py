"""Shared code of the benchmarks: running loads, waiting for nodes, limiting CPU, and formatting figures.

A benchmark that was stopped, by Ctrl-C or SIGTERM, still ends its loads here and its nodes in its own `finally`.
"""

from __future__ import annotations

import atexit
import functools
import http.client
import json
import os
import pathlib
import platform
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any

ROOT = pathlib.Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "tests"))
from rig import Cluster, Etcd
from rig.programs import from_debian

SETTLE_WAIT_S = 60
TICKS = os.sysconf("SC_CLK_TCK")
#: A later load may read the keys of an earlier one. This is a variable and not `--keep`, which older programs would refuse.
KEEP_KEYS = {**os.environ, "QUORATE_BENCH_KEEP": "true"}
CGROUP = pathlib.Path("/sys/fs/cgroup/cpu")

signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))


# -- loads ----------------------------------------------------------------------------------------------------------------


def start(command: list[str], **options: Any) -> subprocess.Popen[Any]:
    """Starts a process that is killed when this script exits."""
    process = subprocess.Popen(command, stdout=subprocess.PIPE, **options)
    atexit.register(process.kill)  # does nothing once it has ended and was waited for
    return process


def load(binary: str, endpoints: list[str], *words: object, gives_way: bool = False) -> subprocess.Popen[bytes]:
    """Starts `quorate bench` against the endpoints; see `result`. With `gives_way`, it uses only idle CPU time."""
    command = [binary, "bench", *map(str, words), "--endpoints", ",".join(endpoints), "--output", "json"]
    return (start_idle if gives_way else start)(command, stderr=subprocess.PIPE, env=KEEP_KEYS)


def start_idle(command: list[str], **options: Any) -> subprocess.Popen[Any]:
    """Like `start`, for a process that uses only idle CPU time."""
    members = idle_group() / "cgroup.procs"
    return start(command, preexec_fn=lambda: members.write_text(str(os.getpid())), **options)


def keep_cores_awake() -> None:
    """A virtual core that halts wakes when its host has time for it, which makes a p99 vary by more than most effects."""
    for core in os.sched_getaffinity(0):
        start_idle(["taskset", "-c", str(core), "chrt", "--idle", "0", "sh", "-c", "while :; do :; done"])


@functools.cache
def idle_group() -> pathlib.Path:
    """A control group that runs only when nothing else wants to. `SCHED_IDLE` would not do: where the kernel shares the cores among
    sessions, it gives way only within its own, and each node has another."""
    holds = Holds()
    atexit.register(holds.end)
    group = holds.new_group()
    (group / "cpu.idle").write_text("1")
    return group


def result(running: subprocess.Popen[bytes], patience_s: float = 300) -> dict[str, Any]:
    """Waits for a load to end, and returns its report."""
    out, error = running.communicate(timeout=patience_s)
    if not out:
        raise RuntimeError(f"{' '.join(running.args)}: {error.decode().strip()}")
    return json.loads(out)


def failed(report: dict[str, Any]) -> int:
    return sum(report["errors"].values())


# -- nodes ----------------------------------------------------------------------------------------------------------------


def new_cluster(kind: str, folder: str | pathlib.Path, count: int = 3, binary: str | None = None, **options: Any) -> Cluster:
    """A cluster of the kind `quorate` or `etcd` on free ports. `binary` is by default our release build, or Debian's etcd."""
    if kind == "etcd":
        return Cluster(binary or from_debian("etcd", "etcd-server"), folder, count, node_type=Etcd, **options)
    return Cluster(binary or str(ROOT / "target/release/quorate"), folder, count, **options)


def get(endpoint: str, path: str, body: str | None = None) -> dict[str, Any]:
    """Sends a request to an endpoint, and returns its JSON answer."""
    connection = http.client.HTTPConnection(endpoint, timeout=5)
    try:
        connection.request("POST" if body else "GET", path, body)
        return json.loads(connection.getresponse().read())
    finally:
        connection.close()


def etcd_leader(cluster: Cluster) -> int:
    """Which node leads, counted from 0."""
    ids = {}
    for node in range(len(cluster)):
        status = get(cluster[node].address, "/v3/maintenance/status", "{}")
        ids[status["header"]["member_id"]] = node
    return ids[status["leader"]]


def is_whole(cluster: Cluster) -> bool:
    """Whether all nodes take part again."""
    try:
        if cluster.kind != "quorate":
            served = all(node.serves() for node in cluster)
            return served and (cluster.kind != "etcd" or etcd_leader(cluster) is not None)
        chains = [chain for node in range(len(cluster)) for chain in get(cluster[node].address, "/v1/chains")["chains"]]
        return all(len(chain["members"]) == len(cluster) and chain["swami"] for chain in chains)
    except (OSError, ValueError, LookupError, TypeError, http.client.HTTPException):
        return False


def settle(cluster: Cluster) -> None:
    """Waits until all nodes take part."""
    deadline = time.monotonic() + SETTLE_WAIT_S
    while not is_whole(cluster):
        if time.monotonic() > deadline:
            raise TimeoutError(f"{cluster.kind} is not whole {SETTLE_WAIT_S} s after its nodes started: see {cluster.folder}")
        time.sleep(0.05)


def create_keyspace(cluster: Cluster, name: str, replication: str) -> None:
    """Gives the keys that begin with /NAME/ a keyspace of their own."""
    words = ["keyspace", "create", name, "--prefix", f"/{name}/", "--replication", replication]
    subprocess.run([cluster.binary, *words, "--endpoints", cluster[0].address], check=True, stdout=subprocess.DEVNULL)


# -- the processor --------------------------------------------------------------------------------------------------------


def process_cpu_seconds(pid: int) -> float:
    """User and system time that a process has used."""
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / TICKS


def cpu_seconds(cluster: Cluster) -> float:
    """User and system time of all nodes together."""
    return sum(process_cpu_seconds(node.pid) for node in cluster)


class Holds:
    """Limits processes or threads to a share of a core, each with its own control group (v1)."""

    def __init__(self) -> None:
        if not os.access(CGROUP, os.W_OK):
            sys.exit(f"cannot limit the CPU time of a process: {CGROUP} cannot be written. Run as root, with cgroup v1")
        self.groups = []

    def new_group(self) -> pathlib.Path:
        self.groups.append(pathlib.Path(tempfile.mkdtemp(prefix="bench-", dir=CGROUP)))
        return self.groups[-1]

    def hold(self, number: int, percent: float, period_us: int = 20_000, what: str = "cgroup.procs") -> None:
        """Limits the process with the id `number`, or the thread if `what` is `tasks`."""
        group = self.new_group()
        (group / "cpu.cfs_period_us").write_text(str(period_us))
        (group / "cpu.cfs_quota_us").write_text(str(round(period_us * percent / 100)))
        (group / what).write_text(str(number))

    def end(self) -> None:
        """Removes the groups. Retries, because the kernel releases a group only a moment after its processes have died."""
        deadline = time.monotonic() + 5
        while self.groups:
            try:
                self.groups[-1].rmdir()
                self.groups.pop()
            except OSError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.01)


# -- figures --------------------------------------------------------------------------------------------------------------


def percentile(values: Sequence[float], share: float) -> float:
    return sorted(values)[min(len(values) - 1, int(len(values) * share))]


def short(value: float) -> str:
    """Formats a figure with its significant digits."""
    return f"{value:,.0f}" if value >= 100 else f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def spread(values: Sequence[float], write: Callable[[float], str] = short) -> str:
    """The median, and the least and the greatest if there are several."""
    middle = write(statistics.median(values))
    return f"{middle} ({write(min(values))} to {write(max(values))})" if len(values) > 1 else middle


def table(heads: list[str], rows: Iterable[Sequence[object]]) -> str:
    """Formats a Markdown table."""
    lines = [heads, ["---"] * len(heads), *rows]
    return "\n".join("| " + " | ".join(map(str, line)) + " |" for line in lines)


def machine() -> str:
    cpu = next((line.split(":")[1].strip() for line in pathlib.Path("/proc/cpuinfo").read_text().splitlines()
                if line.startswith("model name")), platform.machine())
    memory = int(pathlib.Path("/proc/meminfo").read_text().split()[1]) / 2**20
    return f"{os.cpu_count()} cores of {cpu}, {memory:.0f} GiB of memory, Linux {platform.release().split('-')[0]}"


def commit() -> str:
    """The commit of this checkout, with `-dirty` if it has changes."""
    line = ["git", "-C", str(ROOT), "describe", "--always", "--dirty", "--exclude=*"]
    return subprocess.run(line, text=True, capture_output=True, check=False).stdout.strip() or "unknown"


def say(text: str, out: pathlib.Path | None = None) -> None:
    """Prints the result with the commit, the machine and the command, and writes it to a file if one is named."""
    here = pathlib.Path(sys.argv[0]).resolve()
    command = " ".join([str(here.relative_to(ROOT)), *sys.argv[1:]])
    setting = f"Machine: {machine()}, which the load shares with the nodes. Command: `{command}`."
    text = f"Measured at commit {commit()}.\n\n{setting}\n\n{text}\n"
    print(text)
    if out:
        out.write_text(text)
