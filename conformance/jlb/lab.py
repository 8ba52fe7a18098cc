#!/usr/bin/env python3
"""A fleet of JLB under real TCP, while its machines die: 2 ingresses, 3 trackers, 3 hosts and an egress behind a router with ECMP.

Within two seconds an ingress loses power, a tracker is killed, a host is added, a host is drained, and the ingress returns without its
flows and gets a route again. Then a flood of forged SYNs, ten times the size of the flow table, hits one ingress, while 100 real connections open in each second.

With --small the load is light, and nothing that depends on speed is judged.
"""

from __future__ import annotations

import argparse
import json
import random
import sys
import time
from typing import Any

from load import Traffic, leave_a_core_to_frames, send_frames, serve
from network import SERVICE, Lab, enter_namespaces, shell

#: After so long, traffic.c calls an unanswered request broken.
BROKEN_AFTER_S = 5.5


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--small", action="store_true")
    parser.add_argument("--seed", type=int, default=random.randrange(1000), help="chooses which machines die")
    parser.add_argument("--path", default="native-xdp", choices=["native-xdp", "generic-xdp", "user-space"])
    parser.add_argument("--json", action="store_true")
    args = parser.parse_args()
    enter_namespaces("jlb-lab")
    connections, rate, table, flood_rate = (500, 100, 5000, 50_000) if args.small else (10_000, 2000, 500_000, 1_050_000)
    chance, lab, verdicts = random.Random(args.seed), Lab(args.binary), {}
    flags = f"--path {args.path} --flows-max {table}"
    ingresses = [lab.add("ingress", flags + " --new-flows-max 2000" * args.small) for _ in range(2)]
    trackers = [lab.add("tracker") for _ in range(3)]
    hosts = [lab.prepare("host-agent", f"{flags} --serve {SERVICE}:80") for _ in range(4)]
    lab.add("egress", flags)
    for host in hosts:
        serve(lab, host)
    for host in hosts[:3]:
        lab.start(host)
    lab.route(*ingresses)
    lab.settle()
    traffic, phases = Traffic(lab, connections, 2, rate), {}

    def measure(name: str, seconds: float) -> Any:
        time.sleep(seconds)
        phases[name] = traffic.tally()
        for kind, it in phases[name].items():
            it["hosts"] = {f"10.90.{number}.2": count for number, count in enumerate(it["hosts"]) if count}
            figures = f"p50 {it['p50_ms']:.2f} ms, p99 {it['p99_ms']:.2f} ms, at most {it['max_ms']:.0f} ms, {it['over_300_ms']} over 300 ms"
            if it["answers"] or it["broken"]:
                print(f"{name:8} {kind:8} {it['answers']:6} answers, {it['broken']} broken; {figures}", file=sys.stderr if args.json else sys.stdout, flush=True)
        return phases[name]

    measure("calm", 1 if args.small else 4)
    (dying, staying), drained, began = chance.sample(ingresses, 2), chance.choice(hosts[:3]), time.monotonic()

    def at(seconds: float) -> None:
        time.sleep(max(0, began + seconds - time.monotonic()))

    shell(f"ip link set {dying.cable} down")  # the router notices at once, and spreads all flows anew
    dying.kill()
    died = time.monotonic()
    lab.clean(dying)
    at(0.4)
    chance.choice(trackers).kill()
    at(0.8)
    lab.start(hosts[3])
    lab.route(staying)
    shell(f"ip link set {dying.cable} up; ip address replace 2001:db8:{dying.number}::1/64 dev {dying.cable}")
    lab.start(dying)
    at(1.2)
    lab.quorate(f"jlb drain {drained.address}")
    at(1.6)
    lab.settle()
    lab.route(dying, staying)
    took = time.monotonic() - began
    faults, after = measure("faults", BROKEN_AFTER_S), measure("after", 1)
    verdicts["no connection breaks"] = not any(it["broken"] for phase in phases.values() for it in phase.values())
    verdicts["every lasting connection has answered since"] = faults["lasting"]["answers"] >= 2 * connections
    verdicts["new flows go to the new host, and not to the drained one"] = set(after["new"]["hosts"]) == {it.address for it in hosts if it is not drained}
    verdicts["the drained host keeps its flows"] = drained.address in after["lasting"]["hosts"]
    if not args.small:
        verdicts[f"the faults came within 2 s ({took:.1f} s)"] = took <= 2
        verdicts["no lasting connection stalls for 300 ms"] = faults["lasting"]["over_300_ms"] == 0
        # A SYN that is inside the ingress when it dies is lost, and TCP sends it again after a second.
        stalled, (first, last) = faults["new"]["over_300_ms"], faults["new"]["stalls_began"]
        verdicts[f"no new one does, but for {stalled} that began as the ingress died"] = not stalled or (began - 0.1 < first and last < died)

    if args.path != "user-space":
        traffic.stop()
        traffic = Traffic(lab, connections, 2, 100)
        leave_a_core_to_frames()
        measure("settling", 1 if args.small else 6)
        calm = measure("no flood", 1 if args.small else 4)
        sent = send_frames(lab, staying, "tcp", "198.18.0.0", 10 * table, 10 * table, flood_rate)
        flood, late = measure("flood", 0), measure("after it", BROKEN_AFTER_S)
        dropped = lab.reports()[staying.address]["dropped"].get("over_budget", 0)
        per_second = sent["sent"] / sent["seconds"]
        verdicts[f"all connections survive {sent['sent']:,} SYNs"] = not any(it["broken"] for phase in (flood, late) for it in phase.values())
        verdicts[f"the ingress has counted {dropped:,} SYNs as dropped"] = dropped > (0 if args.small else 0.99 * sent["sent"])
        if not args.small:
            ratio = flood["lasting"]["p99_ms"] / calm["lasting"]["p99_ms"]
            verdicts[f"a million came in a second ({per_second:,.0f})"] = per_second >= 1_000_000
            verdicts[f"the p99 of the lasting connections at most doubles ({ratio:.1f} times)"] = ratio <= 2
    failed = sum(not holds for holds in verdicts.values())
    if args.json:
        print(json.dumps({"seed": args.seed, "phases": phases, "verdicts": verdicts}))
    else:
        print("".join(f"{'ok ' if holds else 'FAILED'} {claim}\n" for claim, holds in verdicts.items()) + (lab.logs() if failed else ""), end="")
        print(f"seed {args.seed}\njlb-lab: {len(verdicts) - failed} passed, {failed} failed, 0 skipped")
    sys.exit(failed > 0)


if __name__ == "__main__":
    main()
