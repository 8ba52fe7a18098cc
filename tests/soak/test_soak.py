"""`cargo xtask lab soak --hours N`. The run ends at the first wrong answer; stalls and growth are judged at its end."""

import collections
import contextlib
import datetime
import json
import os
import random
import shutil
import time
from pathlib import Path

import pytest
from rig import TARGET, until
from rig.programs import release

from .coded import Orders
from .faults import Faults
from .judges import EVENT_MARGIN_S, SLACK, explanation, forbidden_stalls, growth, has_healthy_majority
from .products import END_WITHIN_S, Money, Web
from .record import SAMPLE_INTERVAL_S, Record
from .stage import FAKETIME, ZONES, Stage
from .store import Locks, Registers, Registry, Sentinels

#: The previous release. A cluster refuses nodes of earlier builds.
PREVIOUS = "dbda395"
#: In a shorter run, histories that are kept for five minutes still grow in the second quarter.
GROWTH_JUDGED_FROM_HOURS = 0.5
CALM_S = 5


def described(stall):
    return f"{stall.load} stalled for {stall.ended - stall.began:.1f} s from {time.strftime('%H:%M:%S', time.gmtime(stall.began))}"


def processor_ticks():
    """Of the whole machine since it started: the ticks in which it was idle, and all."""
    ticks = [int(field) for field in Path("/proc/stat").read_text().split()[1:9]]
    return ticks[3] + ticks[4], sum(ticks)


class Soak:
    def __init__(self, stage, record, seed):
        self.stage, self.record, self.faults = stage, record, Faults(stage, random.Random(seed))
        self.sentinels = Sentinels(stage, record)
        self.loads = [self.sentinels, *(load(stage, record) for load in (Registry, Registers, Locks, Money, Orders, Web))]
        self.forbidden, self.claims_judged = [], 0
        self.spans, self.counts, self.longest, self.unexplained = [], collections.Counter(), {}, []
        record.repeat(self.sample, SAMPLE_INTERVAL_S)

    def sample(self):
        stage = self.stage
        nodes = [("elder" if node is stage.elder else f"place {stage.place(node) + 1}", node.pid, node.data) for node in stage.nodes]
        self.record.sample([*nodes, ("proxy", self.loads[-1].proxy.pid, None), ("clients and judges", os.getpid(), None)])

    def run(self, hours, names):
        began, elder = time.monotonic(), self.stage.elder.pid
        until("all loads have begun", lambda: not self.record.waiting() or self.record.wrongs, END_WITHIN_S, pause_s=0.2)
        for fault in self.faults.rounds(names):
            share = (time.monotonic() - began) / (hours * 3600)
            if share >= 1 or self.record.wrongs:
                break
            self.faults.holds_level &= share < 0.25
            self.suffer(fault)
        assert self.stage.elder.pid == elder, "the elder has not run from beginning to end"

    def suffer(self, fault):
        self.stage.log_in()
        began, kind = time.time(), fault.__name__.replace("_", " ")
        members, was_upgraded = list(self.stage.nodes), self.stage.is_upgraded()
        self.faults.blamed, self.faults.is_announced = [], self.faults.chance.random() < 0.5
        whom = fault()
        healed = time.time()
        self.stage.whole()
        until("all loads go on", lambda: not self.record.waiting() or self.record.wrongs, END_WITHIN_S, pause_s=0.2)
        self.record.say(f"{kind}: {whom}; it lasted {healed - began:.0f} s, and all was well {time.time() - healed:.1f} s later")
        self.spans.append((began, healed))
        self.counts[kind] += 1
        self.faults.hold(CALM_S, CALM_S)
        while self.stage.ended:
            self.record.wrong(self.stage.ended.pop())
        for event in self.stage.get(f"events?kind=keyspace.failed&since={int(time.time() - began) + 1}s")["events"]:
            if "invariant" in event["reason"] and any(node.number == event["by"] and node.binary == self.stage.binary for node in self.stage.nodes):
                self.record.wrong(f"{event['message']}: {event['reason']}")
        self.explain_stalls(kind, began, healed)
        calls = self.record.take_calls()
        if was_upgraded:  # the previous release does not make the claim
            self.judge_claim(kind, members, calls, began)
        self.stage.announced = []

    def judge_claim(self, kind, members, calls, began):
        """While a majority is healthy, no healthy node stalls: neither in the fault, nor when the others return."""
        stage, blamed = self.stage, self.faults.blamed
        if not has_healthy_majority(dict(enumerate(ZONES)), map(stage.place, blamed)):
            return
        clients = [self.sentinels.name(node) for node in members if node not in blamed]
        clients += ["transfers"] if stage.announced == blamed else []
        self.claims_judged += 1
        for stall in forbidden_stalls({client: calls[client] for client in clients}, began, time.time()):
            self.record.say(f"    {described(stall)}: A MAJORITY WAS HEALTHY")
            self.forbidden.append(f"{described(stall)}, around `{kind}`")

    def explain_stalls(self, kind, began, healed):
        while self.record.stalls:
            stall = self.record.stalls.pop(0)
            since = f"since={int(time.time() - min(began, stall.began)) + EVENT_MARGIN_S + 1}s&limit=1000"
            listed = [event for which in ("severity=warning", "kind=network.recovered") for event in self.stage.get(f"events?{which}&{since}")["events"]]
            event = explanation(stall, [(datetime.datetime.fromisoformat(it["time"].replace("Z", "+00:00")).timestamp(), it) for it in listed], healed)
            took_s, text = round(stall.ended - stall.began, 1), described(stall)
            self.record.say(f"    {text}: {event['message'] if event else 'NO EVENT EXPLAINS IT'}")
            self.longest[kind] = max(self.longest.get(kind, (0, "")), (took_s, stall.load))
            if not event:
                self.unexplained.append(f"{text}, around `{kind}`")

    def finish(self):
        self.record.over.set()
        for thread in self.record.threads:
            thread.join()
        for load in self.loads:
            load.finish()

    def grown(self):
        """Only processes that have run all the time, since a restart hides a leak."""
        series = self.record.series()
        lasting = [(what, name) for what in SLACK for name in ("elder", "proxy", "clients and judges") if (what, name) in series]
        found = {(what, name): growth(what, [value for _, value in series[what, name]]) for what, name in lasting}
        return [f"{name}: {how}" for (_, name), how in found.items() if how]


@pytest.mark.long
@pytest.mark.root
@pytest.mark.timeout(0)
def test_all_products_hold_under_one_fault_after_the_other(binary, folder, pytestconfig):
    assert FAKETIME, "clock jumps need Debian's package `faketime`"
    hours, seed = pytestconfig.getoption("hours"), pytestconfig.getoption("seed") or 1
    previous = pytestconfig.getoption("previous") or release(PREVIOUS)
    results = TARGET / f"soak/seed-{seed}"
    shutil.rmtree(results, ignore_errors=True)
    results.mkdir(parents=True)
    (folder / "bin").mkdir()  # a build during the run must not change the programs
    for name in ("quorate", "quorate-chaos"):
        shutil.copy(os.path.join(os.path.dirname(binary), name), folder / "bin")
    with contextlib.ExitStack() as stack:
        program = str(folder / "bin/quorate")
        stage = Stage(program, program if os.path.samefile(previous, binary) else previous, folder, stack)
        record = Record(results)
        stack.callback(record.over.set)
        soak = Soak(stage, record, seed)
        record.say(f"{hours} hours with seed {seed}; the results go to {results}")
        before = processor_ticks()
        try:
            soak.run(hours, pytestconfig.getoption("faults"))
            idle, ticks = (now - then for now, then in zip(processor_ticks(), before, strict=True))
            soak.finish()
        finally:
            record.draw(soak.spans)
            (results / "events.json").write_text(stage.elder.request("GET /v1/events?limit=1000").text)
        report = {"hours": hours, "seed": seed, "faults": soak.counts, "successes": record.counts, "longest_stalls_s": soak.longest}
        report.update(wrong=record.wrongs, unexplained=soak.unexplained, growing=soak.grown() if hours >= GROWTH_JUDGED_FROM_HOURS else None)
        report.update(faults_with_a_healthy_majority=soak.claims_judged, stalls_at_healthy_nodes=soak.forbidden, idle_percent=round(100 * idle / ticks))
        (results / "report.json").write_text(json.dumps(report, indent=2))
        print(json.dumps(report, indent=2))
        assert not (report["wrong"] or report["unexplained"] or soak.forbidden or report["growing"]), (
            f"see {results}; the processors were idle for {report['idle_percent']} % of the time"
        )
