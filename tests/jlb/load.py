"""Load for a lab: connections (traffic.c) and generated frames (frames.c)."""

from __future__ import annotations

import contextlib
import json
import os
import pathlib
import subprocess
from typing import Any

from rig.process import processes

from .network import HERE, SERVICE, Lab, Machine, shell


def program(lab: Lab, name: str, libraries: str = "") -> str:
    out = lab.home / name
    if not out.exists():
        shell(f"gcc -O2 -Wall -Wextra -Werror {HERE}/{name}.c -o {out} {libraries}")
    return str(out)


def serve(lab: Lab, host: Machine) -> None:
    lab.run("servers", [*host.enter, program(lab, "traffic"), "serve", str(host.number)])


class Traffic:
    """Lasting connections that each ask once in an interval, and new ones."""

    def __init__(self, lab: Lab, connections: int, interval_s: float, new_per_second: int, service: str = SERVICE) -> None:
        command = [*lab.client.enter, program(lab, "traffic"), "ask", service, str(connections), str(interval_s), str(new_per_second)]
        self.process = lab.run("clients", command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)
        assert self.process.popen.stdout.readline() == "ready\n"
        opened = self.tally()["lasting"]
        assert opened["broken"] == 0, f"{opened['broken']} connections did not open"

    def tally(self) -> Any:
        """What has happened since the last call."""
        self.process.popen.stdin.write("\n")
        return json.loads(self.process.popen.stdout.readline())

    def stop(self) -> None:
        self.process.kill()


def leave_a_core_to_frames() -> None:
    """Moves all other processes of the lab away from it. A flood from outside would neither take their time nor be slowed by them.

    Clients and servers then go first, since they would otherwise measure how long they wait for the core that they share with the fleet.
    """
    cores = os.sched_getaffinity(0)
    for pid in filter(None, (process.pid for process in processes)):
        for thread in pathlib.Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(ProcessLookupError, FileNotFoundError):
                os.sched_setaffinity(int(thread.name), cores - {min(cores)} or cores)
                if (thread / "comm").read_text() == "traffic\n":
                    os.setpriority(os.PRIO_PROCESS, int(thread.name), -10)


def frames(lab: Lab, *words: object) -> Any:
    core = min(os.sched_getaffinity(0))
    return json.loads(shell(f"taskset --cpu-list {core} {program(lab, 'frames', '-lbpf')} {lab.home}/frames.bpf.o " + " ".join(map(str, words))))


def send_frames(lab: Lab, to: Machine, protocol: str, client: str, flows: int, count: int, rate: int, *more: str) -> Any:
    """From the router straight to a machine."""
    shell("ip link show copier || { ip link add originals up type veth peer name copier; ip link set copier up; }")
    if "native-xdp" not in to.flags:  # what XDP sends into a veth pair arrives only if the other end polls
        to.shell("ethtool -K eth0 gro on")
    mac = json.loads(to.shell("ip -json link show eth0"))[0]["address"]
    return frames(lab, "send", to.cable, mac, protocol, client, SERVICE, flows, count, rate, *more)
