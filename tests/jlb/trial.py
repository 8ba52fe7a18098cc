"""A fleet of JLB under real TCP, while its machines die: 2 ingresses, 3 trackers, 3 hosts and an egress behind a router with ECMP, which
learns its routes from BIRD.

Within two seconds an ingress is killed and loses its programs, a tracker is killed, a host is added, a host is drained, and the ingress returns without its
flows and gets a route again. Then a flood of forged SYNs, ten times the size of the flow table, hits one ingress, while 100 real connections open in each second.
"""

from __future__ import annotations

import random
import signal
import time
from typing import Any, NamedTuple

from .load import Traffic, leave_a_core_to_frames, send_frames, serve
from .network import SERVICE, Lab
from .routing import announce_by_bird, learn_routes, routes_to, seconds_until_rerouted

#: After so long, traffic.c calls an unanswered request broken.
BROKEN_AFTER_S = 5.5


class Size(NamedTuple):
    connections: int
    new_per_second: int
    flows_max: int
    syns_per_second: int
    #: For how long the calm phases are measured, and how long the connections get to settle before the flood.
    calm_s: float
    settling_s: float
    ingress_flags: str


SMALL = Size(500, 100, 5000, 50_000, 1, 1, "--new-flows-max 2000")
FULL = Size(10_000, 2000, 500_000, 1_050_000, 4, 6, "")


class Trial:
    """The fleet under load. `phases` has what the clients saw in each phase."""

    def __init__(self, lab: Lab, size: Size, path: str) -> None:
        self.lab, self.size = lab, size
        flags = f"--path {path} --flows-max {size.flows_max}"
        self.ingresses = [lab.add("ingress", f"{flags} {size.ingress_flags}") for _ in range(2)]
        self.trackers = [lab.add("tracker") for _ in range(3)]
        self.hosts = [lab.prepare("host-agent", f"{flags} --serve {SERVICE}:80 --slow-start 0s") for _ in range(4)]
        lab.add("egress", flags)
        for host in self.hosts:
            serve(lab, host)
        for host in self.hosts[:3]:
            lab.start(host)
        learn_routes(lab, self.ingresses, has_bfd=False)  # the flood would starve it
        for ingress in self.ingresses:
            announce_by_bird(lab, ingress)
        lab.settle()
        routes_to(*self.ingresses)
        self.traffic = Traffic(lab, size.connections, 2, size.new_per_second)
        self.phases: dict[str, Any] = {}

    def measure(self, phase: str, seconds: float) -> None:
        time.sleep(seconds)
        self.phases[phase] = self.traffic.tally()
        for tally in self.phases[phase].values():
            tally["hosts"] = {f"10.90.{number}.2": count for number, count in enumerate(tally["hosts"]) if count}

    def cause_faults(self, chance: random.Random) -> None:
        def at(seconds: float) -> None:
            time.sleep(max(0, self.began + seconds - time.monotonic()))

        lab = self.lab
        self.measure("calm", self.size.calm_s)
        dying, self.staying = chance.sample(self.ingresses, 2)
        self.drained = chance.choice(self.hosts[:3])
        self.began = time.monotonic()
        self.withdrawn_after_s = seconds_until_rerouted(lambda: dying.signal(signal.SIGKILL))
        dying.kill()
        self.died = time.monotonic()
        lab.clean(dying)
        at(0.4)
        chance.choice(self.trackers).kill()
        at(0.8)
        lab.start(self.hosts[3])
        lab.start(dying)
        at(1.2)
        lab.quorate(f"jlb drain {self.drained.address}")
        at(1.6)
        lab.settle()
        routes_to(dying, self.staying)
        self.took_s = time.monotonic() - self.began
        self.measure("faults", BROKEN_AFTER_S)
        self.measure("after", 4)  # one late answer keeps flows from a host for a second
        self.wait_for_flows_at_every_host()

    def wait_for_flows_at_every_host(self) -> None:
        """Beside an empty host, a busy one may get one new flow in 257, so that a few hundred flows can miss it."""
        self.taking = set(self.phases["after"]["new"]["hosts"])
        self.later: list[str] = []
        while len(self.taking) < 3 and len(self.later) < 30:
            self.later.append(f"later {len(self.later) + 1}")
            self.measure(self.later[-1], 2)
            self.taking.update(self.phases[self.later[-1]]["new"]["hosts"])

    def flood(self) -> None:
        lab, size = self.lab, self.size
        self.traffic.stop()
        self.traffic = Traffic(lab, size.connections, 2, 100)
        leave_a_core_to_frames()
        self.measure("settling", size.settling_s)
        self.measure("no flood", size.calm_s)
        sent = send_frames(lab, self.staying, "tcp", "198.18.0.0", 10 * size.flows_max, 10 * size.flows_max, size.syns_per_second)
        self.measure("flood", 0)
        self.measure("after it", BROKEN_AFTER_S)
        self.syns, self.syns_per_second = sent["sent"], sent["sent"] / sent["seconds"]
        self.dropped = lab.reports()[self.staying.address]["dropped"].get("over_budget", 0)
        self.p99_ratio = self.phases["flood"]["lasting"]["p99_ms"] / self.phases["no flood"]["lasting"]["p99_ms"]

    def broken(self, *phases: str) -> int:
        return sum(tally["broken"] for phase in phases for tally in self.phases[phase].values())

    def report(self) -> None:
        for phase, tallies in self.phases.items():
            for kind, it in tallies.items():
                figures = f"p50 {it['p50_ms']:.2f} ms, p99 {it['p99_ms']:.2f} ms, at most {it['max_ms']:.0f} ms, {it['over_300_ms']} over 300 ms"
                if it["answers"] or it["broken"]:
                    print(f"{phase:8} {kind:8} {it['answers']:6} answers, {it['broken']} broken; {figures}")
        print(f"the faults came within {self.took_s:.1f} s, and the killed ingress's route went after {self.withdrawn_after_s:.3f} s")
        if "flood" in self.phases:
            print(f"{self.syns:,} SYNs, {self.syns_per_second:,.0f} a second, {self.dropped:,} dropped; p99 {self.p99_ratio:.1f} times as high")
