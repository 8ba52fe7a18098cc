"""Load for a lab: connections (traffic.c) and generated frames (frames.c)."""

from __future__ import annotations

import json
import subprocess
from typing import Any

from network import HERE, SERVICE, Lab, Machine, shell


def program(lab: Lab, name: str, libraries: str = "") -> str:
    out = lab.home / name
    if not out.exists():
        shell(f"gcc -O2 -Wall -Wextra -Werror {HERE}/{name}.c -o {out} {libraries}")
    return str(out)


def serve(lab: Lab, host: Machine) -> None:
    lab.run("servers", [*host.enter, program(lab, "traffic"), "serve", str(host.number)])


class Traffic:
    """Lasting connections that each ask once in an interval, and new ones."""

    def __init__(self, lab: Lab, connections: int, interval_s: float, new_per_second: int) -> None:
        command = [*lab.client.enter, program(lab, "traffic"), "ask", SERVICE, str(connections), str(interval_s), str(new_per_second)]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)
        assert self.process.stdout and self.process.stdout.readline() == "ready\n"
        opened = self.tally()["lasting"]
        assert opened["broken"] == 0, f"{opened['broken']} connections did not open"

    def tally(self) -> Any:
        """What has happened since the last call."""
        assert self.process.stdin and self.process.stdout
        self.process.stdin.write("\n")
        return json.loads(self.process.stdout.readline())

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()


def frames(lab: Lab, *words: object) -> Any:
    return json.loads(shell(f"chrt --idle 0 {program(lab, 'frames', '-lbpf')} {lab.home}/frames.bpf.o " + " ".join(map(str, words))))


def send_frames(lab: Lab, to: Machine, protocol: str, client: str, flows: int, count: int, rate: int, *more: str) -> Any:
    """From the router straight to a machine."""
    mac = json.loads(to.shell("ip -json link show eth0"))[0]["address"]
    return frames(lab, "send", to.cable, mac, protocol, client, SERVICE, flows, count, rate, *more)
