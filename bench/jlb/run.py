#!/usr/bin/env python3
"""What JLB costs for a packet and for a flow, and what rejections do for latency. Needs root, clang-14, libbpf-dev and ethtool.

| part | what it measures |
| --- | --- |
| program | nanoseconds of the ingress's program for a packet of a known flow |
| hop | a packet's way into a machine and out again: by XDP, by the kernel's forwarding, and by the user-space path |
| flows | new connections a second, and the processor time of the fleet for each |
| latency | 32 hosts with two workers each, one of them slow, behind JLB |
"""

from __future__ import annotations

import argparse
import asyncio
import pathlib
import random
import resource
import socket
import sys
import time
from collections.abc import Iterator

sys.path[:0] = [str(pathlib.Path(__file__).resolve().parents[2] / folder) for folder in ("bench", "tests")]
from common import ROOT, percentile, process_cpu_seconds, say, table
from jlb.load import Traffic, frames, send_frames, serve
from jlb.network import CLIENT, SERVICE, Lab, Machine, open_lab, until

FLOW_COUNTS = (1, 10_000, 500_000)
HOSTS, WORKERS, SLOWNESS, UTILIZATION = 32, 2, 5, 0.8
#: The mean work of a light and of a heavy request, and the share of heavy ones. With shorter ones, two cores are the bottleneck.
LIGHT_S, HEAVY_S, HEAVY_SHARE = 0.08, 1.6, 0.05


def cpu_seconds(machines: list[Machine]) -> float:
    return sum(process_cpu_seconds(machine.pid) for machine in machines if machine.pid)


def stop(lab: Lab) -> None:
    for machine in lab.machines:
        machine.kill()
    lab.quorate("del quorate/jlb/fleet")


def program(lab: Lab) -> Iterator[str]:
    rows = []
    for count in FLOW_COUNTS:
        timed = frames(lab, "time", ROOT / "crates/jlb/datapath/bpf/jlb.bpf.o", count)
        own = timed["both"] - timed["driver"]
        rows.append([f"{count:,}", own, timed["driver"]])
    yield table(["flows", "ns for a packet", "the driver's, subtracted"], rows)


def hop(lab: Lab) -> Iterator[str]:
    """The sender's core does all the work, so the time of a packet that is only dropped is what sending costs."""

    def nanoseconds(machine: Machine, count: int = 1_000_000) -> float:
        runs = [send_frames(lab, machine, "udp", CLIENT, 1, count, 100_000_000, "sink") for _ in range(3)]
        assert machine.role == "drop" or all(run["arrived"] > 0.99 * count for run in runs), runs
        return float(min(run["seconds"] / run["sent"] for run in runs) * 1e9)

    dropping, forwarding = lab.prepare("drop"), lab.prepare("pass")
    forwarding.shell("echo 1 > /proc/sys/net/ipv4/ip_forward; echo 0 | tee /proc/sys/net/ipv4/conf/*/send_redirects")
    for machine in (dropping, forwarding):
        machine.shell(f"ip link set eth0 xdpdrv object {lab.home}/frames.bpf.o program {machine.role}")
    fast, slow = lab.add("ingress", "--path native-xdp"), lab.add("ingress", "--path user-space")
    lab.add("tracker")
    lab.add("host-agent", f"--path user-space --serve {SERVICE}:80/udp --udp-idle 10m")
    lab.settle()
    for ingress in (fast, slow):
        send_frames(lab, ingress, "udp", CLIENT, 1, 1, 100)
    until("both know the flow", lambda: all(lab.reports()[it.address]["flows"]["ingress"] for it in (fast, slow)))
    sending, kernel, xdp = map(nanoseconds, (dropping, forwarding, fast))
    before = cpu_seconds([slow])
    run = send_frames(lab, slow, "udp", CLIENT, 1, 300_000, 75_000, "sink")
    user = (cpu_seconds([slow]) - before) / run["arrived"] * 1e9
    yield table(["way", "ns for a packet, with the sender's", "without"], [
        ["only sent", f"{sending:.0f}", ""], ["kernel's forwarding", f"{kernel:.0f}", f"{kernel - sending:.0f}"],
        ["native XDP", f"{xdp:.0f}", f"{xdp - sending:.0f}"], ["user-space path, the process alone", "", f"{user:.0f}"],
    ]) + f"\n\nXDP is {(kernel - sending) / (xdp - sending):.1f} times as fast as the kernel's forwarding, or {kernel / xdp:.1f} times with the sender's share."


def flows(lab: Lab) -> Iterator[str]:
    ingress = lab.add("ingress", "--path generic-xdp")
    trackers = [lab.add("tracker") for _ in range(3)]
    hosts = [lab.add("host-agent", f"--path generic-xdp --serve {SERVICE}:80") for _ in range(3)]
    for host in hosts:
        serve(lab, host)
    lab.route(ingress)
    lab.settle()
    rows = []
    for rate in (1000, 2000, 3000, 4000):
        groups, traffic = ([ingress], trackers, hosts), Traffic(lab, 0, 1, rate)
        before = [cpu_seconds(group) for group in groups]
        time.sleep(4)
        new = traffic.tally()["new"]
        used = [f"{(cpu_seconds(group) - earlier) / new['answers'] * 1e6:.0f}" for group, earlier in zip(groups, before)]
        traffic.stop()
        rows.append([f"{rate:,}", f"{new['answers'] / 4:,.0f}", f"{new['p50_ms']:.1f}", f"{new['p99_ms']:.1f}", *used])
    yield table(["connections a second", "answered", "p50, ms", "p99, ms", "us of the ingress for one", "of both trackers", "of the host agent"], rows)


async def requests(lab: Lab, listeners: list[socket.socket], seconds: float) -> list[float]:
    """Sends the same requests each time, at random moments and each on a new connection. Returns their latencies."""

    async def work(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, workers: asyncio.Semaphore, factor: int) -> None:
        needed = float(await reader.readline())
        async with workers:
            await asyncio.sleep(needed * factor)
        writer.write(b"!")
        writer.close()

    async def ask(needed: float, due: float) -> float:
        reader, writer = await asyncio.open_connection(SERVICE, 81)
        writer.write(b"%f\n" % needed)
        assert await reader.read(1) == b"!"
        writer.close()
        return time.monotonic() - due

    servers = []
    for at, listener in enumerate(listeners):
        state = (asyncio.Semaphore(WORKERS), SLOWNESS if at == 0 else 1)
        servers.append(await asyncio.start_server(lambda reader, writer, state=state: work(reader, writer, *state), sock=listener.dup()))
    chance, tasks, due = random.Random(1), [], time.monotonic()
    rate = UTILIZATION * HOSTS * WORKERS / (LIGHT_S * (1 - HEAVY_SHARE) + HEAVY_S * HEAVY_SHARE)
    with lab.client.inside():
        for _ in range(int(rate * seconds)):
            due += chance.expovariate(rate)
            await asyncio.sleep(due - time.monotonic())
            needed = chance.expovariate(1 / (HEAVY_S if chance.random() < HEAVY_SHARE else LIGHT_S))
            tasks.append(asyncio.create_task(ask(needed, due)))
        latencies = await asyncio.gather(*tasks)
    for server in servers:
        server.close()
    return sorted(latencies)


def latency(lab: Lab) -> Iterator[str]:
    hosts = [lab.add("host-agent", f"--path generic-xdp --flows-max 10000 --serve {SERVICE}:81 --limit {WORKERS}") for _ in range(HOSTS)]
    lab.route(*(lab.add("ingress", "--path generic-xdp") for _ in range(2)))
    for _ in range(3):
        lab.add("tracker", "--hops-max 6")
    listeners = [host.socket() for host in hosts]
    for listener in listeners:
        listener.bind(("", 81))
    lab.settle()
    latencies = asyncio.run(requests(lab, listeners, 30))
    figures = [f"{percentile(latencies, share) * 1e3:,.0f}" for share in (0.5, 0.99, 0.999)]
    yield table([f"{len(latencies):,} requests, ms", "p50", "p99", "p99.9"], [["JLB", *figures]])


def main() -> None:
    parts = {part.__name__: part for part in (program, hop, flows, latency)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default=str(ROOT / "target/release/quorate"))
    parser.add_argument("--parts", nargs="+", choices=parts, default=list(parts))
    args = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    texts = []
    with open_lab(args.binary) as lab:
        for name in args.parts:
            texts += parts[name](lab)
            print(texts[-1], file=sys.stderr, flush=True)
            stop(lab)
    say("\n\n".join(texts))


if __name__ == "__main__":
    main()
