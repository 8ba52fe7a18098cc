#!/usr/bin/env python3
"""What JLB costs for a packet and for a flow, and what rejections do for latency. Needs root, clang-14, libbpf-dev and ethtool.

| part | what it measures |
| --- | --- |
| program | nanoseconds of the ingress's program for a packet of a known flow |
| hop | a packet's way into a machine and out again: by XDP, by the kernel's forwarding, and by the user-space path |
| flows | new connections a second, and the processor time of the fleet for each |
| latency | eight hosts with four workers each, one of them slow, behind JLB and behind HAProxy |
| health | how soon a host with default flags gets no flows after its server has died, stalled or run out of CPU, and how soon again |
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import pathlib
import random
import resource
import socket
import statistics
import sys
import time
from collections.abc import Iterator

sys.path[:0] = [str(pathlib.Path(__file__).resolve().parents[2] / folder) for folder in ("bench", "tests")]
from common import ROOT, percentile, process_cpu_seconds, say, table
from jlb.echo import EchoFleet, accept, listen, serve_tcp
from jlb.load import Traffic, frames, send_frames, serve
from jlb.network import CLIENT, SERVICE, Lab, Machine, in_background, open_lab, until
from rig import Process
from rig.programs import from_debian

FLOW_COUNTS = (1, 10_000, 500_000)
HOSTS, WORKERS, SLOWNESS, UTILIZATION = 8, 4, 10, 0.5
#: The mean work of a request. With a shorter one, two cores are the bottleneck.
WORK_S = 0.05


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

    def nanoseconds(machine: Machine, flows: int = 1, count: int = 1_000_000) -> float:
        runs = [send_frames(lab, machine, "udp", CLIENT, flows, count, 100_000_000, "sink") for _ in range(3)]
        assert machine.role == "drop" or all(run["arrived"] > 0.99 * count for run in runs), runs
        return float(min(run["seconds"] / run["sent"] for run in runs) * 1e9)

    dropping, forwarding = lab.prepare("drop"), lab.prepare("pass")
    forwarding.shell("echo 1 > /proc/sys/net/ipv4/ip_forward; echo 0 | tee /proc/sys/net/ipv4/conf/*/send_redirects")
    for machine in (dropping, forwarding):
        machine.shell(f"ip link set eth0 xdpdrv object {lab.home}/frames.bpf.o program {machine.role}")
    fast, slow = lab.add("ingress", "--path native-xdp"), lab.add("ingress", "--path user-space")
    lab.add("tracker")
    host = lab.add("host-agent", f"--path user-space --serve {SERVICE}:80/udp --udp-idle 10m")
    lab.settle()
    for ingress in (fast, slow):
        send_frames(lab, ingress, "udp", CLIENT, 1, 1, 100)
    until("both know the flow", lambda: all(lab.reports()[it.address]["flows"]["ingress"] for it in (fast, slow)))
    sending, kernel, xdp = map(nanoseconds, (dropping, forwarding, fast))
    before = cpu_seconds([slow])
    run = send_frames(lab, slow, "udp", CLIENT, 1, 300_000, 75_000, "sink")
    user = (cpu_seconds([slow]) - before) / run["arrived"] * 1e9
    host.kill()
    host.flags += " --affinity none"
    lab.start(host)
    lab.settle()
    time.sleep(1)  # until the ingress has its table of hosts
    flowless = nanoseconds(fast, flows=1_000_000)
    yield table(["way", "ns for a packet, with the sender's", "without"], [
        ["only sent", f"{sending:.0f}", ""], ["kernel's forwarding", f"{kernel:.0f}", f"{kernel - sending:.0f}"],
        ["native XDP", f"{xdp:.0f}", f"{xdp - sending:.0f}"],
        ["native XDP, `--affinity none`, each from a new port", f"{flowless:.0f}", f"{flowless - sending:.0f}"], ["user-space path, the process alone", "", f"{user:.0f}"],
    ]) + f"\n\nWith the sender's share, XDP is {kernel / xdp:.1f} times as fast as the kernel's forwarding."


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


async def requests(lab: Lab, listeners: list[socket.socket], address: str, seconds: float, seed: int) -> list[tuple[float, bool]]:
    """Sends the requests of a seed, at random moments and each on a new connection. Returns their latencies, and which met the slow host."""

    async def work(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, workers: asyncio.Semaphore, factor: int) -> None:
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            if needed := await reader.readline():  # checks and probes send nothing
                async with workers:
                    await asyncio.sleep(float(needed) * factor)
                writer.write(bytes([factor]))

    async def ask(needed: float, due: float) -> tuple[float, bool]:
        reader, writer = await asyncio.open_connection(address, 81)
        writer.write(b"%f\n" % needed)
        [factor] = await reader.read(1)
        writer.close()
        return time.monotonic() - due, factor > 1

    servers = []
    for at, listener in enumerate(listeners):
        state = (asyncio.Semaphore(WORKERS), SLOWNESS if at == 0 else 1)
        servers.append(await asyncio.start_server(lambda reader, writer, state=state: work(reader, writer, *state), sock=listener.dup()))
    await asyncio.sleep(1)
    chance, tasks, due = random.Random(seed), [], time.monotonic()
    rate = UTILIZATION * HOSTS * WORKERS / WORK_S
    with lab.client.inside():
        for _ in range(int(rate * seconds)):
            due += chance.expovariate(rate)
            await asyncio.sleep(due - time.monotonic())
            tasks.append(asyncio.create_task(ask(chance.expovariate(1 / WORK_S), due)))
        outcomes = await asyncio.gather(*tasks)
    for server in servers:
        server.close()
    return sorted(outcomes)


def haproxy(lab: Lab, machine: Machine, hosts: list[Machine], limit: int | None) -> Process:
    servers = "".join(f"  server h{host.number} {host.address}:81 check {f'maxconn {limit}' if limit else ''}\n" for host in hosts)
    timeouts = "".join(f"  timeout {name} 60s\n" for name in ("connect", "client", "server", "queue"))
    (lab.home / "haproxy.cfg").write_text(f"listen all\n  mode tcp\n  bind :81\n  balance leastconn\n{timeouts}{servers}")
    return lab.run("haproxy", [*machine.enter, from_debian("haproxy", "haproxy"), "-db", "-f", f"{lab.home}/haproxy.cfg"])


def latency(lab: Lab) -> Iterator[str]:
    hosts = [lab.add("host-agent", f"--path generic-xdp --serve {SERVICE}:81 --cpu-max 90") for _ in range(HOSTS)]
    lab.route(*(lab.add("ingress", "--path generic-xdp") for _ in range(2)))
    for _ in range(2):
        lab.add("tracker")
    listeners, balancer, rows = [listen(host, 81) for host in hosts], lab.plug(), []
    lab.settle()
    until("the slow start is over", lambda: all(lab.reports()[host.address]["weight"] == 100 for host in hosts))

    def measure(address: str, seed: int) -> list[tuple[float, bool]]:
        return asyncio.run(requests(lab, listeners, address, 20, seed))

    def row(name: str, outcomes: list[tuple[float, bool]]) -> list[str]:
        figures = [f"{percentile(sorted(seconds for seconds, _ in outcomes), share) * 1e3:,.0f}" for share in (0.5, 0.99, 0.999)]
        return [name, *figures, f"{statistics.mean(is_slow for _, is_slow in outcomes):.1%}"]

    # One round has only about 130 requests at the slow host, which decide the p99.
    for limit, rounds in ((None, 5), (WORKERS, 1)):
        for host in hosts if limit else ():
            lab.quorate(f"jlb set {host.address} --limit {limit}")
        own, of_peer = [], []
        for seed in range(1, rounds + 1):
            own += measure(SERVICE, seed)
            with haproxy(lab, balancer, hosts, limit):
                of_peer += measure(balancer.address, seed)
        rows.append(row(f"JLB, `--limit {limit}`" if limit else "JLB", own))
        rows.append(row(f"HAProxy, `maxconn {limit}`" if limit else "HAProxy", of_peer))
    yield table(["ms", "p50", "p99", "p99.9", "requests at the slow host"], rows)


def health(lab: Lab) -> Iterator[str]:
    """A client connects every 10 ms. A connection that fails or waits for 0.3 s is the faulty host's."""
    fleet = EchoFleet(lab, hosts=3, path="generic-xdp", host_flags="--cpu-max 90")
    host, seen, core = fleet.hosts[0], [], max(os.sched_getaffinity(0))

    def ask() -> None:
        began, number = time.monotonic(), None
        with lab.client.socket() as own, contextlib.suppress(OSError, IndexError):
            own.settimeout(0.3)
            own.connect((SERVICE, 80))
            number = own.recv(1)[0]
        seen.append((began, number))

    def watch(numbers: tuple[int | None, ...]) -> list[float]:
        began = time.monotonic()
        while time.monotonic() < began + 2.5:
            in_background(ask)
            time.sleep(0.01)
        time.sleep(0.4)
        return sorted(at - began for at, number in seen if at > began and number in numbers)

    @contextlib.contextmanager
    def dead() -> Iterator[None]:
        fleet.listeners[host].shutdown(socket.SHUT_RDWR)
        yield
        fleet.listeners[host] = serve_tcp(host)

    @contextlib.contextmanager
    def stalled() -> Iterator[None]:
        fleet.listeners[host].shutdown(socket.SHUT_RDWR)
        fleet.listeners[host] = listen(host)
        yield
        accept(fleet.listeners[host], host.number)

    @contextlib.contextmanager
    def busy() -> Iterator[None]:
        os.sched_setaffinity(host.pid, {core})
        with lab.run("busy", ["taskset", "--cpu-list", str(core), "sh", "-c", "while :; do :; done"]):
            yield

    rows = []
    for name, fault in (("has died", dead), ("accepts no more", stalled), ("has no CPU left", busy)):
        fleet.spreads_over(*fleet.hosts)
        with fault():
            last = max(watch((host.number, None)), default=0)
        rows.append([name, f"{last:.2f}", f"{watch((host.number,))[0]:.2f}"])
    yield table(["one of three servers", "its last new flow, s later", "its first after the recovery, s"], rows)


def main() -> None:
    parts = {part.__name__: part for part in (program, hop, flows, latency, health)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default=str(ROOT / "target/release/quorate"))
    parser.add_argument("--parts", nargs="+", choices=parts, default=list(parts))
    args = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    if "latency" in args.parts:
        from_debian("haproxy", "haproxy")  # the lab has no way out
    texts = []
    with open_lab(args.binary) as lab:
        for name in args.parts:
            texts += parts[name](lab)
            print(texts[-1], file=sys.stderr, flush=True)
            stop(lab)
    say("\n\n".join(texts))


if __name__ == "__main__":
    main()
