#!/usr/bin/env python3
"""Lets one machine or link half fail, in etcd, a chain and a consensus keyspace, and prints a Markdown table of the pauses. Needs root.

    bench/gray/run.py                                            every row, on all three systems
    bench/gray/run.py --systems chain --rows flap-mt 'five-*'    some of them; --list has the names
    bench/gray/run.py --seconds 25 --side-by-side 2 --json gray.json

Ends with 1 if a healthy node of Quorate paused for more than 0.5 s (2 s beside a disk that hangs), if a holder lost its lock, or if a
planned stop left a put with an unknown outcome. The logs of those trials are kept. README.md has the method.
"""

from __future__ import annotations

import argparse
import dataclasses
import fnmatch
import json
import multiprocessing
import multiprocessing.connection
import pathlib
import shutil
import signal
import sys
import traceback
from typing import NamedTuple

HERE = pathlib.Path(__file__).resolve().parent
sys.path[1:1] = [str(HERE.parent), str(HERE.parent / "etcd")]
from common import say, short, table
from faults.gray.rows import ROWS, Row
from faults.gray.site import SYSTEMS
from faults.gray.trial import KINDS, Outcome, perform
from rig import TARGET, workspace
import peer

#: A cell says so if the clients themselves stood still for longer than this.
LAG_S_MAX = 0.2
LEGEND = """Each cell has the longest time in which a healthy node answered no put / no get, in seconds. Renewals and watches are named where they
paused for longer than both, and than the row allows. "Out" counts healthy nodes that took no put while a majority did."""


class Trial(NamedTuple):
    row: str
    system: str

    def logs(self, args: argparse.Namespace) -> pathlib.Path:
        return args.logs / f"{self.row}-{self.system}"


def breaches(trial: Trial, outcome: Outcome | None) -> list[str]:
    if outcome is None:
        return ["the trial could not be carried out"]
    return [] if trial.system == "etcd" else outcome.breaches(ROWS[trial.row].pause_s_max)


def cell(row: Row, outcome: Outcome | None) -> str:
    if outcome is None:
        return "no result"
    out = outcome.out()
    pauses = {kind: outcome.pause_s(kind, without=out) for kind in KINDS}
    parts = [f"{pauses['put']:.2f} / {pauses['get']:.2f}"]
    shown_above = max(row.pause_s_max, pauses["put"] + 0.1, pauses["get"] + 0.1)
    parts += [f"{kind} {pauses[kind]:.2f}" for kind in ("renewal", "watch") if pauses[kind] > shown_above]
    if row.shows_median:
        parts.append("most puts fail" if outcome.median_put_ms is None else f"median put {short(outcome.median_put_ms)} ms")
    if row.is_planned:
        parts.append(f"{outcome.unknown} unknown")
    parts += [f"{len(out)} out"] if out else [f"{outcome.failed} failed"] if outcome.failed else []
    parts += [f"{len(outcome.lost_locks)} of {len(outcome.nodes)} locks lost"] if outcome.lost_locks else []
    parts += [f"clients lagged {outcome.lag_s:.1f}"] if outcome.lag_s > LAG_S_MAX else []
    return ", ".join(parts)


def carry_out(trial: Trial, args: argparse.Namespace, parent: multiprocessing.connection.Connection) -> None:
    """Runs in a process of its own, and sends the outcome."""
    outcome, logs = None, trial.logs(args)
    shutil.rmtree(logs, ignore_errors=True)
    with workspace() as folder:
        try:
            outcome = perform(ROWS[trial.row], trial.system, args.etcd if trial.system == "etcd" else args.binary, folder, args.seconds)
        except Exception:  # noqa: BLE001
            print(f"{trial.row} on {trial.system}: {traceback.format_exc()}", file=sys.stderr)
        finally:
            for stop in (signal.SIGTERM, signal.SIGINT):
                signal.signal(stop, signal.SIG_IGN)  # nothing may interrupt the cleaning up
        if args.keep_logs or breaches(trial, outcome):
            logs.mkdir(parents=True)
            for log in folder.glob("*.log"):
                shutil.copy(log, logs)
            (logs / "outcome.json").write_text(json.dumps(outcome and dataclasses.asdict(outcome)))
    parent.send(outcome)


def carry_out_all(trials: list[Trial], args: argparse.Namespace) -> dict[Trial, Outcome | None]:
    outcomes, waiting, running = dict.fromkeys(trials), list(trials), {}
    try:
        while waiting or running:
            if waiting and len(running) < args.side_by_side:
                ours, theirs = multiprocessing.Pipe(duplex=False)
                process = multiprocessing.Process(target=carry_out, args=(waiting[0], args, theirs))
                process.start()
                running[process.sentinel] = waiting.pop(0), process, ours
            for ended in multiprocessing.connection.wait(running, timeout=1):  # a start takes the processor, so starts are a second apart
                trial, process, ours = running.pop(ended)
                process.join()
                outcomes[trial] = ours.recv() if process.exitcode == 0 else None
                print(f"{trial.row} on {trial.system}: {cell(ROWS[trial.row], outcomes[trial])}", file=sys.stderr)
    finally:
        for _, process, _ in running.values():
            process.terminate()
            process.join()
    return outcomes


def report(outcomes: dict[Trial, Outcome | None], args: argparse.Namespace) -> None:
    def shown(trial: Trial) -> str:
        text = cell(ROWS[trial.row], outcomes[trial])
        return f"**{text}**" if breaches(trial, outcomes[trial]) else text

    rows = [[ROWS[name].title, *(shown(Trial(name, system)) for system in args.systems)] for name in dict.fromkeys(trial.row for trial in outcomes)]
    say(f"{LEGEND}\n\n{table([f'fault, for {args.seconds:g} s', *args.systems], rows)}", args.out)
    if args.json:
        records = [{**trial._asdict(), **(dataclasses.asdict(it) if it else {}), "breaches": breaches(trial, it)} for trial, it in outcomes.items()]
        args.json.write_text("[\n" + ",\n".join(map(json.dumps, records)) + "\n]\n")


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", nargs="+", default=["*"], metavar="NAME", help="names of rows, with * for any text")
    parser.add_argument("--list", action="store_true", help="only print the names of the rows")
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=list(SYSTEMS))
    parser.add_argument("--seconds", type=float, default=8, help="how long a fault lasts")
    parser.add_argument("--side-by-side", type=int, default=4, help="how many clusters run at once")
    parser.add_argument("--binary", default=str(TARGET / "release/quorate"))
    parser.add_argument("--etcd", help="etcd's program; by default 3.5 from Debian's archive")
    parser.add_argument("--logs", type=pathlib.Path, default=TARGET / "bench/gray", help="the folder that gets the logs of each trial that failed")
    parser.add_argument("--keep-logs", action="store_true", help="also those of the other trials")
    parser.add_argument("--out", type=pathlib.Path, help="a file for the table, besides the terminal")
    parser.add_argument("--json", type=pathlib.Path, help="a file for all figures, of each node and kind of request")
    args = parser.parse_args()
    if args.list:
        parser.exit(print("\n".join(f"{row.name:18}{row.title}" for row in ROWS.values())))
    if unknown := [pattern for pattern in args.rows if not fnmatch.filter(ROWS, pattern)]:
        parser.error(f"no row is called {unknown[0]}: see --list")
    if args.seconds < 1 or args.side_by_side < 1:
        parser.error("--seconds and --side-by-side must be at least 1")
    if "etcd" in args.systems:
        args.etcd = args.etcd or peer.server()
    for system in args.systems:
        program, flag = (args.etcd, "--etcd") if system == "etcd" else (args.binary, "--binary")
        if not shutil.which(program):
            parser.error(f"there is no program {program}: name it with {flag}, or leave {system} out of --systems")
    return args


def main() -> int:
    args = parse()
    multiprocessing.set_start_method("fork")  # the carrier of packets inherits its devices
    names = [name for name in ROWS if any(fnmatch.fnmatch(name, pattern) for pattern in args.rows)]
    outcomes = carry_out_all([Trial(name, system) for name in names for system in args.systems], args)
    report(outcomes, args)
    bad = {trial: found for trial, outcome in outcomes.items() if (found := breaches(trial, outcome))}
    for trial, found in bad.items():
        outcome = outcomes[trial]
        setting = f"the order was {outcome.nodes}, and the fault began at {outcome.began}; " if outcome else ""
        print(f"FAILED {trial.row} on {trial.system}: {'; '.join(found)}\n    {setting}the logs are in {trial.logs(args)}")
    print(f"gray: {len(outcomes) - len(bad)} passed, {len(bad)} failed")
    return int(bool(bad))


if __name__ == "__main__":
    sys.exit(main())
