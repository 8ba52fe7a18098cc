#!/usr/bin/env python3
"""Completed workflows a second on one Quorate node, Restate, Temporal, DBOS and moto, by turns, each time on fresh data.

Needs wrk, cargo, Node.js 26 or later with npm, PostgreSQL, micromamba, and a Python with boto3 and psycopg2. Installs the peers
below target/. Everything listens on loopback, with telemetry and update checks off: on ports 2760 to 2769, and Temporal also on free ones.

There are two loads: ten Pass states, and ten steps that each run user code (add one) and are made durable
before the next begins. The systems do not do the same work:

- Quorate commits ten Pass states together, so the first load compares what a workflow costs, not what a commit costs.
  That machine is express, so that StartSyncExecution can wait for the end: as durable as a standard one, but kept for
  ten minutes. In the second load, a worker does each of a standard machine's ten activity tasks. Its process also
  starts the executions, and asks for each end. There are three such workers: one on the Rust client's library, one in
  Node.js on the same protocol, which compares best with Restate's service, and one in Node.js on that of Step Functions.
- Quorate's workflows as code do the second load as one function, which the worker replays only after a loss. The one in
  TypeScript compares with Restate's service. The one in Python runs in one process for each core, as Temporal's and DBOS do.
- Restate, Temporal and DBOS journal every step, and a step is always user code. So they run only the
  second load. Restate calls a service in Node.js. It has one partition for each core instead of its default of 24,
  because that is faster on a small machine.
- Temporal is its development server on a file of SQLite, which is not made for load: it does not show what a production
  cluster does. Each step is an activity, and the workers use its Python SDK without the sandbox.
- DBOS is a library: one Python process for each core calls the workflow from threads, without HTTP, on a PostgreSQL
  server that syncs its commits. Its SDKs for other languages are not measured.
- moto is a mock that stores nothing on disk. It has no GetActivityTask, so it misses the second load, and no
  StartSyncExecution, so its clients poll for the end.

Loads are closed, and count the workflows that succeed after a warm-up. wrk drives the Pass states in Quorate, and
Restate. Python threads drive the Python libraries and moto, with fewer clients, since more would only queue. So
p50 is the latency at full load with the number of clients shown. CPU is that of servers, database, workers and service.
The load generator shares the cores, but is counted only where it is also the application: all but wrk and moto's.
"""

from __future__ import annotations

import argparse
import json
import os
import pathlib
import platform
import statistics
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from typing import Any, NamedTuple

sys.path[:0] = [str(pathlib.Path(__file__).resolve().parents[2] / folder) for folder in ("bench", "tests")]
from common import ROOT, TICKS, say, short, spread, table
from rig import HOST, Cluster, is_listening, until, workspace
from rig.programs import from_conda, typescript_client
from workflows.databases import Database
from workflows.states import ARN, ROLE, StepFunctions, sequence, task

RESTATE, RESTATE_SDK, DBOS, MOTO = "1.7.12", "1.17.2", "3.4.0", "5.2.5"
TEMPORAL_CLI, TEMPORAL_SDK = "1.7.0", "1.35.0"
NPM_PACKAGES = [f"@restatedev/restate-server@{RESTATE}", f"@restatedev/restate-sdk@{RESTATE_SDK}"]
PIP_PACKAGES = [f"dbos=={DBOS}", f"temporalio=={TEMPORAL_SDK}", f"moto[stepfunctions]=={MOTO}", "flask==3.1.3", "flask-cors==6.0.5"]
PROGRAMS = pathlib.Path(__file__).resolve().parent / "peers"
INSTALLED = ROOT / "target/bench-workflows"
PYTHON, MODULES = INSTALLED / "python/bin/python", INSTALLED / "restate/node_modules"
TEN_STEPS = INSTALLED / "rust/release/examples/ten_steps"
QUORATE_PORT, INGRESS_PORT, ADMIN_PORT, FABRIC_PORT, SERVICE_PORT, POSTGRES_PORT, MOTO_PORT, TEMPORAL_PORT = 2760, *range(2762, 2769)
# All that the programs see of the environment, so no key or endpoint of the user's reaches them.
ENVIRONMENT = {
    "PATH": os.environ["PATH"],
    "NODE_PATH": str(MODULES),
    "PYTHONPATH": str(ROOT / "clients/python"),
    "DO_NOT_TRACK": "1",
    "RESTATE_DISABLE_TELEMETRY": "true",
    "TEMPORAL_VERSION_CHECK_DISABLED": "1",
    "AWS_ACCESS_KEY_ID": "any",
    "AWS_SECRET_ACCESS_KEY": "any",
    "AWS_EC2_METADATA_DISABLED": "true",
}
CORES = len(os.sched_getaffinity(0))
CLIENTS, PYTHON_THREADS, TEMPORAL_THREADS, MOTO_CLIENTS = 64, 8, 4, 4
RUN_OUT_S = 1  # that a load goes on after the measured time, so that its processes are there when their CPU time is read
NO_EFFECT, USER_CODE = "ten `Pass` states", "ten durable steps of user code"
PASSES = sequence(*[{"Type": "Pass"}] * 10)
ARGS = argparse.Namespace()


class Figures(NamedTuple):
    clients: int
    rate: float
    p50_ms: float
    cpu_ms: float


class Rig(ExitStack):
    """A fresh folder, and processes that are killed before it is removed."""

    def __init__(self) -> None:
        super().__init__()
        self.home = self.enter_context(workspace())
        self.log = self.enter_context((self.home / "log").open("a"))
        self.processes: list[subprocess.Popen[str]] = []

    def start(self, *words: object, is_load: bool = False) -> subprocess.Popen[str]:
        streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE if is_load else self.log, "stderr": self.log}
        process = self.enter_context(subprocess.Popen(list(map(str, words)), env=ENVIRONMENT, cwd=self.home, text=True, **streams))
        self.callback(process.kill)
        self.processes.append(process)
        return process

    def require(self, holds: object, otherwise: str) -> None:
        if not holds:
            sys.exit(f"{otherwise}\n{(self.home / 'log').read_text(errors='replace')[-3000:]}")

    def post(self, port: int, path: str, body: Any) -> None:
        """Repeats a request until a server that is starting accepts it."""
        request = urllib.request.Request(f"http://{HOST}:{port}{path}", json.dumps(body).encode(), {"Content-Type": "application/json"})

        def is_accepted() -> bool:
            self.require(all(process.poll() is None for process in self.processes), "a server has ended")
            with suppress(OSError), urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30):
                return True
            return False

        until(f"port {port} accepts {path}", is_accepted)

    def wrk(self, port: int, path: str, body: Any, expected: str, pids: list[int]) -> Figures:
        """Each connection has a thread of its own, or the script could not tell which request an answer belongs to."""
        begin = time.time() + ARGS.warm_up
        duration = ARGS.warm_up + ARGS.seconds + RUN_OUT_S
        flags = [f"-t{CLIENTS}", f"-c{CLIENTS}", f"-d{duration}s", "--timeout=60s", f"--script={PROGRAMS / 'load.lua'}"]
        load = self.start("wrk", *flags, f"http://{HOST}:{port}{path}", "--", begin, begin + ARGS.seconds, json.dumps(body), expected, is_load=True)
        return self.measure([load], begin, CLIENTS, pids)

    def program(self, loads: list[subprocess.Popen[str]], each: int, pids: list[int]) -> Figures:
        """Runs loads that talk as peers/closed_load.py does, with `each` clients in each."""
        self.require(all(load.stdout.readline() == "ready\n" for load in loads), "a load did not start")
        begin = time.time() + ARGS.warm_up
        for load in loads:
            print(each, begin, begin + ARGS.seconds, begin + ARGS.seconds + RUN_OUT_S, file=load.stdin, flush=True)
        return self.measure(loads, begin, each * len(loads), pids)

    def measure(self, loads: list[subprocess.Popen[str]], begin: float, clients: int, pids: list[int]) -> Figures:
        """A load's last line has the milliseconds of each workflow that ended in the measured time, and the count of failures."""
        used = []
        for moment in (begin, begin + ARGS.seconds):
            time.sleep(max(0, moment - time.time()))
            used.append(family_cpu_seconds(pids))
        outputs = [load.communicate(timeout=120)[0] for load in loads]
        self.require(all(load.returncode == 0 for load in loads), "a load has failed")
        reports = [json.loads(output.splitlines()[-1]) for output in outputs]
        self.require(not any(report["failed"] for report in reports), "workflows have failed")
        times = [ms for report in reports for ms in report["ms"]]
        self.require(times, "no workflow ended in the measured time: raise --seconds")
        return Figures(clients, len(times) / ARGS.seconds, statistics.median(times), (used[1] - used[0]) * 1e3 / len(times))


def family_cpu_seconds(pids: list[int]) -> float:
    """User and system time of these processes and their descendants, living or ended."""
    stats = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(FileNotFoundError, ProcessLookupError):
            stats[int(pid)] = pathlib.Path(f"/proc/{pid}/stat").read_bytes().rsplit(b")", 1)[1].split()
    family = list(pids)
    for parent in family:
        family += [pid for pid, fields in stats.items() if int(fields[1]) == parent]
    return sum(int(ticks) for pid in family for ticks in stats[pid][11:15]) / TICKS


def quorate(rig: Rig) -> StepFunctions:
    return StepFunctions(Cluster(ARGS.binary, rig.home, 1, base_port=QUORATE_PORT).up())


def quorate_passes(rig: Rig) -> Figures:
    api = quorate(rig)
    machine = api.call("CreateStateMachine", name="ten", definition=json.dumps(PASSES), roleArn=ROLE, type="EXPRESS")["stateMachineArn"]
    return rig.wrk(QUORATE_PORT, "/", {"stateMachineArn": machine, "input": "0"}, '"status":"SUCCEEDED"', [api.cluster[0].pid])


def quorate_worker(rig: Rig, *command: object) -> Figures:
    api = quorate(rig)
    api.create("ten", sequence(*[task("step")] * 10), "step")
    load = rig.start(*command, is_load=True)
    return rig.program([load], CLIENTS, [api.cluster[0].pid, load.pid])


def quorate_library(rig: Rig) -> Figures:
    return quorate_worker(rig, TEN_STEPS, f"{HOST}:{QUORATE_PORT}", ARGS.warm_up)


def quorate_exchanges(rig: Rig) -> Figures:
    return quorate_worker(rig, "node", PROGRAMS / "quorate_exchanges.js", QUORATE_PORT)


def quorate_activities(rig: Rig) -> Figures:
    return quorate_worker(rig, "node", PROGRAMS / "quorate_activities.js", QUORATE_PORT, f"{ARN}:stateMachine:ten", f"{ARN}:activity:step")


def quorate_typescript(rig: Rig) -> Figures:
    node = quorate(rig).cluster[0]
    load = rig.start("node", PROGRAMS / "quorate_code.mjs", f"{HOST}:{QUORATE_PORT}", is_load=True)
    return rig.program([load], CLIENTS, [node.pid, load.pid])


def quorate_python(rig: Rig) -> Figures:
    node = quorate(rig).cluster[0]
    loads = [rig.start(sys.executable, PROGRAMS / "quorate_code.py", f"{HOST}:{QUORATE_PORT}", is_load=True) for _ in range(CORES)]
    return rig.program(loads, PYTHON_THREADS, [node.pid, *(load.pid for load in loads)])


def restate(rig: Rig) -> Figures:
    config = rig.home / "restate.toml"
    config.write_text(f"""listen-mode = "tcp"
bind-ip = "{HOST}"
advertised-host = "{HOST}"
bind-port = {FABRIC_PORT}
disable-telemetry = true
log-filter = "warn"
default-num-partitions = {CORES}
ingress.bind-address = "{HOST}:{INGRESS_PORT}"
admin.bind-address = "{HOST}:{ADMIN_PORT}"
admin.disable-web-ui = true
""")
    binary = MODULES / f"@restatedev/restate-server-linux-{'arm64' if platform.machine() == 'aarch64' else 'x64'}/bin/restate-server"
    pids = [rig.start(binary, "--no-logo", "--config-file", config).pid, rig.start("node", PROGRAMS / "restate_service.js", SERVICE_PORT).pid]
    rig.post(ADMIN_PORT, "/deployments", {"uri": f"http://{HOST}:{SERVICE_PORT}"})
    rig.post(INGRESS_PORT, "/Bench/ten", 0)
    return rig.wrk(INGRESS_PORT, "/Bench/ten", 0, "^10$", pids)


def temporal(rig: Rig) -> Figures:
    flags = ["--ip", HOST, "--port", TEMPORAL_PORT, "--headless", "--db-filename", rig.home / "temporal.db", "--log-level", "error"]
    flags += ["--disable-config-file", "--env-file", rig.home / "none.yaml", "--dynamic-config-value", "frontend.enableServerVersionCheck=false"]
    server = rig.start(temporal_program(), "server", "start-dev", *flags)
    until("Temporal listens", lambda: is_listening(TEMPORAL_PORT) or server.poll() is not None)
    loads = [rig.start(PYTHON, PROGRAMS / "temporal_load.py", f"{HOST}:{TEMPORAL_PORT}", f"queue-{at}", is_load=True) for at in range(CORES)]
    return rig.program(loads, TEMPORAL_THREADS, [server.pid, *(load.pid for load in loads)])


def temporal_program() -> str:
    return from_conda("temporal", f"temporalio-cli={TEMPORAL_CLI}")


def dbos(rig: Rig) -> Figures:
    database = Database(rig.home / "postgres", port=POSTGRES_PORT)
    url = f"postgresql://postgres@{HOST}:{POSTGRES_PORT}/postgres"
    loads = [rig.start(PYTHON, PROGRAMS / "dbos_load.py", url, at, is_load=True) for at in range(CORES)]
    return rig.program(loads, PYTHON_THREADS, [database.pid, *(load.pid for load in loads)])


def moto(rig: Rig) -> Figures:
    server = rig.start(PYTHON, "-m", "moto.server", "--host", HOST, "--port", MOTO_PORT)
    rig.post(MOTO_PORT, "/moto-api/config", {"stepfunctions": {"execute_state_machine": True}})
    load = rig.start(PYTHON, PROGRAMS / "moto_load.py", MOTO_PORT, json.dumps(PASSES), is_load=True)
    return rig.program([load], MOTO_CLIENTS, [server.pid])


# The system, its load, and how it is measured.
RUNS: list[tuple[str, str, Callable[[Rig], Figures]]] = [
    ("Quorate", NO_EFFECT, quorate_passes),
    (f"Restate {RESTATE}", USER_CODE, restate),
    ("Quorate, code in TypeScript", USER_CODE, quorate_typescript),
    ("Quorate, Rust library", USER_CODE, quorate_library),
    ("Quorate, own protocol from Node.js", USER_CODE, quorate_exchanges),
    ("Quorate, Step Functions' protocol from Node.js", USER_CODE, quorate_activities),
    ("Quorate, code in Python", USER_CODE, quorate_python),
    (f"Temporal's development server, of its CLI {TEMPORAL_CLI}", USER_CODE, temporal),
    (f"DBOS {DBOS}", USER_CODE, dbos),
    (f"moto {MOTO} (not durable)", NO_EFFECT, moto),
]


def install(measures: list[Callable[[Rig], Figures]]) -> None:
    """Installs and builds what these runs need."""
    if restate in measures:
        # Restate's only install script reports the installation to its makers.
        flags = ["--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier"]
        install_once("npm", NPM_PACKAGES, ["npm", "install", "--prefix", MODULES.parent, *flags, *NPM_PACKAGES])
    if quorate_typescript in measures:
        typescript_client()
    if temporal in measures:
        temporal_program()
    if {temporal, dbos, moto} & {*measures}:
        pip = [PYTHON, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", *PIP_PACKAGES]
        install_once("pip", PIP_PACKAGES, [sys.executable, "-m", "venv", PYTHON.parents[1]], pip)
    if quorate_library in measures:
        build = ["cargo", "build", "--quiet", "--release", "--target-dir", TEN_STEPS.parents[2], "-p", "quorate-client", "--example", "ten_steps"]
        subprocess.run(build, check=True, cwd=ROOT)


def install_once(name: str, packages: list[str], *commands: list[Any]) -> None:
    ready, wanted = INSTALLED / f"{name}.ready", " ".join(packages)
    if ready.exists() and ready.read_text() == wanted:
        return
    for command in commands:
        subprocess.run(command, check=True, stdout=sys.stderr)
    ready.write_text(wanted)


def rows(results: list[list[Figures]]) -> Iterator[list[object]]:
    for load in (NO_EFFECT, USER_CODE):
        systems = {name: rounds for (name, own, _), rounds in zip(RUNS, results) if own == load and rounds}
        for name in sorted(systems, key=lambda name: not name.startswith("Quorate")):
            clients, rate, p50_ms, cpu_ms = zip(*systems[name])
            yield [load, name, clients[0], spread(rate), spread(p50_ms), spread(cpu_ms)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="target/release/quorate")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=5, help="that each load is measured")
    parser.add_argument("--warm-up", type=int, default=4, help="seconds that each load runs before that")
    parser.add_argument("--only", nargs="+", default=[""], metavar="TEXT", help="run only the systems whose names have one of these texts")
    parser.add_argument("--out", type=pathlib.Path, help="a file for the result")
    parser.parse_args(namespace=ARGS)
    if min(ARGS.rounds, ARGS.seconds, ARGS.warm_up) < 1:
        parser.error("--rounds, --seconds and --warm-up must be at least 1")
    measures = [measure for name, _, measure in RUNS if any(text in name for text in ARGS.only)]
    install(measures)
    results: list[list[Figures]] = [[] for _ in RUNS]
    for _ in range(ARGS.rounds):
        for (name, load, measure), rounds in zip(RUNS, results):
            if measure not in measures:
                continue
            with Rig() as rig:
                rounds.append(measure(rig))
            print(f"{name}, {load}: {short(rounds[-1].rate)} a second", file=sys.stderr)
    heads = ["load", "system", "clients", "completed a second", "p50, ms", "CPU for a workflow, ms"]
    say(table(heads, rows(results)), ARGS.out)


if __name__ == "__main__":
    main()
