"""What a run writes down in its folder, while it runs: `samples.csv`, `run.log`, and at its end `report.json` and `soak.png`."""

from __future__ import annotations

import collections
import csv
import os
import threading
import time
import traceback
from collections.abc import Callable, Iterable
from pathlib import Path

from matplotlib.figure import Figure
from rig.pauses import Call

from .judges import SLACK, Stall

#: A load stalls when none of its requests succeeds for longer than this.
STALL_S = 5
SAMPLE_INTERVAL_S = 10
LATENCY = "p99_ms"
LOADS = ("objects", "chain", "consensus", "quorum", "locks", "transfers", "proxy")


class Record:
    """All threads of a run report here."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.began = folder, time.time()
        self.guard, self.over = threading.Lock(), threading.Event()
        self.threads: list[threading.Thread] = []
        self.counts: collections.Counter[str] = collections.Counter()
        self.wrongs: list[str] = []
        self.stalls: list[Stall] = []
        #: For each load: when it last succeeded, and the durations of its requests since the last sample.
        self.succeeded: dict[str, float] = dict.fromkeys(LOADS, 0)
        self.durations: dict[str, list[float]] = collections.defaultdict(list)
        #: For each client that the claim about healthy nodes covers: its requests since `take_calls`.
        self.calls: dict[str, list[Call]] = collections.defaultdict(list)
        (folder / "samples.csv").write_text("minute,of,what,value\n")

    def say(self, text: str) -> None:
        line = f"{(time.time() - self.began) / 60:6.1f} min  {time.strftime('%H:%M:%S', time.gmtime())}  {text}"
        print(line, flush=True)
        with (self.folder / "run.log").open("a") as log:
            log.write(line + "\n")

    def wrong(self, what: str) -> None:
        self.say(f"WRONG: {what}")
        self.wrongs.append(what)

    def repeat(self, step: Callable[[], object], pause_s: float) -> None:
        """Takes the step again and again on a thread, until the run is over. Whatever it raises is wrong."""

        def loop() -> None:
            try:
                while not self.over.wait(pause_s):
                    step()
            except Exception:  # noqa: BLE001
                self.wrong(traceback.format_exc(limit=-3))

        self.threads.append(threading.Thread(target=loop, daemon=True))
        self.threads[-1].start()

    def success(self, load: str, began: float) -> None:
        now = time.time()
        with self.guard:
            self.counts[load] += 1
            self.durations[load].append(now - began)
            if self.succeeded[load] and now - self.succeeded[load] > STALL_S:
                self.stalls.append(Stall(load, self.succeeded[load], now))
            self.succeeded[load] = now

    def call(self, client: str, sent: float, *, done: bool = True) -> None:
        with self.guard:
            self.calls[client].append(Call(sent, time.time(), done))

    def take_calls(self) -> dict[str, list[Call]]:
        with self.guard:
            calls, self.calls = self.calls, collections.defaultdict(list)
        return calls

    def waiting(self) -> list[str]:
        """The loads that have not succeeded just now."""
        return [load for load, at in list(self.succeeded.items()) if time.time() - at > 3]

    def sample(self, processes: Iterable[tuple[str, int | None, Path | None]]) -> None:
        """Each process has a name, an id if it runs, and perhaps a data folder."""
        with self.guard:
            durations, self.durations = self.durations, collections.defaultdict(list)
        rows = [(load, LATENCY, 1000 * sorted(took)[len(took) * 99 // 100]) for load, took in durations.items()]
        for name, pid, data in processes:
            rows += [(name, what, value) for what, value in resources(pid, data).items()]
        with (self.folder / "samples.csv").open("a") as file:
            file.writelines(f"{(time.time() - self.began) / 60:.2f},{name},{what},{value:.1f}\n" for name, what, value in rows)

    def series(self) -> dict[tuple[str, str], list[tuple[float, float]]]:
        """The samples, by what was measured and of whom."""
        found = collections.defaultdict(list)
        with (self.folder / "samples.csv").open() as file:
            for row in csv.DictReader(file):
                found[row["what"], row["of"]].append((float(row["minute"]), float(row["value"])))
        return found

    def draw(self, faults: list[tuple[float, float]]) -> None:
        figure = Figure(figsize=(12, 12), layout="constrained")
        panels = dict(zip([*SLACK, LATENCY], figure.subplots(len(SLACK) + 1, sharex=True)))
        for (what, name), points in sorted(self.series().items()):
            panels[what].plot(*zip(*points), label=name, linewidth=1.8 if name == "elder" else 0.7)
        for began, ended in faults:
            panels[LATENCY].axvspan((began - self.began) / 60, (ended - self.began) / 60, color="0.92", linewidth=0)
        for what, panel in panels.items():
            panel.set_ylabel(what.replace("_mib", ", MiB").replace("_ms", ", ms"))
            panel.set_yscale("log") if what == LATENCY else panel.set_ylim(bottom=0)
            panel.legend(loc="center left", bbox_to_anchor=(1, 0.5), fontsize="small")
        panels[LATENCY].set_xlabel("minutes; a fault lasts while the background is grey")
        figure.savefig(self.folder / "soak.png", dpi=80)


def resources(pid: int | None, data: Path | None) -> dict[str, float]:
    """Nothing if the process has ended."""
    try:
        status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
        used = {"memory_mib": int(status["VmRSS"].split()[0]) / 1024, "threads": int(status["Threads"]), "files": len(os.listdir(f"/proc/{pid}/fd"))}
        if data:
            used["disk_mib"] = sum(path.stat().st_blocks for path in data.rglob("*")) / 2048
    except (OSError, KeyError):
        return {}
    return used
